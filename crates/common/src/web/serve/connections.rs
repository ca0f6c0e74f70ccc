//! Limits a server's connections. The peer with the most idle or slow connections is evicted first, so it cannot block
//! other clients.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::{AbortHandle, JoinSet};

/// From this number on, each new connection evicts an idle connection.
const EVICTION_THRESHOLD: usize = 128;
/// At this number, accepting pauses until a connection closes.
const MAX_CONNECTIONS: usize = 1024;

/// Whether a connection is handling a request.
#[derive(Clone, Debug, Default)]
pub(super) struct Busy(Arc<AtomicBool>);

/// Marks a connection as busy until dropped.
pub(super) struct BusyGuard(Busy);

/// Marks a busy connection as idle until dropped.
pub(super) struct Waiting(Busy);

impl Busy {
    pub(super) fn begin(&self) -> BusyGuard {
        self.0.store(true, Ordering::Relaxed);
        BusyGuard(self.clone())
    }

    /// Marks the connection as idle while the request body is read.
    pub(super) fn wait(&self) -> Waiting {
        self.0.store(false, Ordering::Relaxed);
        Waiting(self.clone())
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Relaxed);
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.0.store(false, Ordering::Relaxed);
    }
}

#[derive(Debug)]
struct Connection {
    peer: IpAddr,
    busy: Busy,
    task: AbortHandle,
}

/// The open connections, oldest first.
#[derive(Debug, Default)]
pub(super) struct Connections {
    tasks: JoinSet<()>,
    all: Vec<Connection>,
}

impl Connections {
    /// Spawns the task for a new connection.
    pub(super) fn begin<F>(&mut self, peer: IpAddr, serve: impl FnOnce(Busy) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let busy = Busy::default();
        let task = self.tasks.spawn(serve(busy.clone()));
        self.all.push(Connection { peer, busy, task });
    }

    /// Evicts or waits until another connection can be accepted.
    pub(super) async fn make_room(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        self.all.retain(|it| !it.task.is_finished());
        if self.all.len() >= EVICTION_THRESHOLD
            && let Some(idle) = self.idle()
        {
            self.all.remove(idle).task.abort();
        } else if self.all.len() >= MAX_CONNECTIONS {
            let _ = self.tasks.join_next().await;
        }
    }

    /// Returns the oldest idle connection of the peer with the most idle connections.
    fn idle(&self) -> Option<usize> {
        let idle = |it: &Connection| !it.busy.0.load(Ordering::Relaxed);
        let mut peers = BTreeMap::<IpAddr, usize>::new();
        for connection in self.all.iter().filter(|it| idle(it)) {
            *peers.entry(connection.peer).or_default() += 1;
        }
        let (peer, _) = peers.into_iter().max_by_key(|(_, many)| *many)?;
        self.all.iter().position(|it| it.peer == peer && idle(it))
    }

    /// Waits until all connections are closed.
    pub(super) async fn ended(&mut self) {
        while self.tasks.join_next().await.is_some() {}
    }
}
