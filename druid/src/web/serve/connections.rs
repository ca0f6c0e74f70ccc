//! The connections that a server has. Whoever opens many of them and says nothing, or reads slowly, keeps nobody
//! else out: its own are closed first.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::{AbortHandle, JoinSet};

/// With so many, one that waits for a request is closed for each that comes.
const MANY: usize = 128;
/// More are not accepted until one ends.
const MOST: usize = 1024;

/// Whether a request of a connection is being answered.
#[derive(Clone, Debug, Default)]
pub(super) struct Busy(Arc<AtomicBool>);

/// As long as there is one, it is.
pub(super) struct BusyGuard(Busy);

/// As long as there is one, it is not, though it will be.
pub(super) struct Waiting(Busy);

impl Busy {
    pub(super) fn begin(&self) -> BusyGuard {
        self.0.store(true, Ordering::Relaxed);
        BusyGuard(self.clone())
    }

    /// The rest of a request is waited for.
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

/// All of them, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Connections {
    tasks: JoinSet<()>,
    all: Vec<Connection>,
}

impl Connections {
    /// Serves one more.
    pub(super) fn begin<F>(&mut self, peer: IpAddr, serve: impl FnOnce(Busy) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let busy = Busy::default();
        let task = self.tasks.spawn(serve(busy.clone()));
        self.all.push(Connection { peer, busy, task });
    }

    /// Sees that there is room for one more.
    pub(super) async fn make_room(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        self.all.retain(|it| !it.task.is_finished());
        if self.all.len() >= MANY
            && let Some(idle) = self.idle()
        {
            self.all.remove(idle).task.abort();
        } else if self.all.len() >= MOST {
            let _ = self.tasks.join_next().await;
        }
    }

    /// The oldest that waits for a request, of the peer that has the most of them.
    fn idle(&self) -> Option<usize> {
        let idle = |it: &Connection| !it.busy.0.load(Ordering::Relaxed);
        let mut peers = BTreeMap::<IpAddr, usize>::new();
        for connection in self.all.iter().filter(|it| idle(it)) {
            *peers.entry(connection.peer).or_default() += 1;
        }
        let (peer, _) = peers.into_iter().max_by_key(|(_, many)| *many)?;
        self.all.iter().position(|it| it.peer == peer && idle(it))
    }

    /// When all have ended.
    pub(super) async fn ended(&mut self) {
        while self.tasks.join_next().await.is_some() {}
    }
}
