//! A client that keeps writing through the client Service, and records when its writes are acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use druid_etcd::{Client, Endpoint};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::bench::Result;

const INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct WriteProbe {
    is_running: Arc<AtomicBool>,
    acknowledged: JoinHandle<Vec<Instant>>,
}

impl WriteProbe {
    pub(super) fn start(runtime: &Runtime, endpoint: Endpoint) -> Self {
        let is_running = Arc::new(AtomicBool::new(true));
        let acknowledged = runtime.spawn(write(endpoint, Arc::clone(&is_running)));
        Self {
            is_running,
            acknowledged,
        }
    }

    pub(super) fn stop(self, runtime: &Runtime) -> Result<Vec<Instant>> {
        self.is_running.store(false, Ordering::Relaxed);
        Ok(runtime.block_on(self.acknowledged)?)
    }
}

/// Each write has a new connection, so it succeeds only while the Service has a ready member.
async fn write(endpoint: Endpoint, is_running: Arc<AtomicBool>) -> Vec<Instant> {
    let mut acknowledged = Vec::new();
    while is_running.load(Ordering::Relaxed) {
        if let Ok(client) = Client::new(endpoint.clone(), None)
            && client.put(b"probe", b"1", None, TIMEOUT).await.is_ok()
        {
            acknowledged.push(Instant::now());
        }
        tokio::time::sleep(INTERVAL).await;
    }
    acknowledged
}
