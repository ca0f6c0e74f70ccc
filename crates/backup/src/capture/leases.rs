//! Caches the granted TTLs of etcd leases.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_etcd::{Client, Event};
use tokio::time::Instant;

/// etcd is queried once per lease, when the lease first appears.
#[derive(Debug, Default)]
pub(super) struct Leases {
    known: BTreeMap<i64, Option<i64>>,
    /// After a failure, queries are suspended until this time.
    retry_at: Option<Instant>,
}

const MAX_CACHED_LEASES: usize = 100_000;
/// Total time for the queries of one watch response, during which the watch waits.
const QUERY_BUDGET: Duration = Duration::from_secs(2);
const FAILURE_BACKOFF: Duration = Duration::from_secs(10);

impl Leases {
    /// Queries the TTLs of new leases. Failures are tolerated: a missing TTL is better than a missing backup.
    pub(super) async fn learn(&mut self, client: &Client, events: &[Event]) {
        let until = Instant::now() + QUERY_BUDGET;
        for event in events {
            let Event::Put(kv) = event else { continue };
            let backing_off = self.retry_at.is_some_and(|it| Instant::now() < it);
            if kv.lease == 0 || backing_off || self.known.contains_key(&kv.lease) {
                continue;
            }
            let budget = until.saturating_duration_since(Instant::now());
            match client.lease_granted_ttl(kv.lease, budget).await {
                Ok(granted) => {
                    if self.known.len() >= MAX_CACHED_LEASES {
                        self.known.clear();
                    }
                    self.known.insert(kv.lease, granted);
                }
                Err(error) => {
                    tracing::warn!(lease = kv.lease, %error, "lease TTL query failed");
                    self.retry_at = Some(Instant::now() + FAILURE_BACKOFF);
                }
            }
        }
    }

    /// Returns the granted TTL in seconds, if known.
    pub(super) fn granted(&self, lease: i64) -> Option<i64> {
        self.known.get(&lease).copied().flatten()
    }
}
