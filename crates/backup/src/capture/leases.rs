//! Caches the granted TTLs of etcd leases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use druid_etcd::{Client, Event};
use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;

const MAX_CACHED_LEASES: usize = 100_000;
/// A response of a backlog can have thousands of new leases, and the watch waits for their TTLs.
const MAX_CONCURRENT_QUERIES: usize = 64;
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
const FAILURE_BACKOFF: Duration = Duration::from_secs(10);
/// The TTL in seconds that is recorded for a lease that has ended before the query. Its holder is gone, so a restore must not
/// block a lock for long. A minute lets the user read the keys of a lease that was revoked by mistake.
const ENDED_LEASE_TTL: i64 = 60;

/// etcd is queried once per lease, when the lease first appears.
#[derive(Debug, Default)]
pub(super) struct Leases {
    known: BTreeMap<i64, i64>,
    /// After a failure, queries are suspended until this time.
    retry_at: Option<Instant>,
}

impl Leases {
    /// Queries the TTLs of new leases. Failures are tolerated: a missing TTL is better than a missing backup.
    pub(super) async fn learn(&mut self, client: &Client, events: &[Event]) {
        if self.retry_at.is_some_and(|it| Instant::now() < it) {
            return;
        }
        // The cache is cleared only here, because it must keep every lease of these events.
        if self.known.len() >= MAX_CACHED_LEASES {
            self.known.clear();
        }

        let leases = events.iter().filter_map(attached_lease);
        let new: BTreeSet<_> = leases.filter(|id| !self.known.contains_key(id)).collect();
        let mut answers = stream::iter(new)
            .map(|id| async move { (id, client.lease_granted_ttl(id, QUERY_TIMEOUT).await) })
            .buffer_unordered(MAX_CONCURRENT_QUERIES);

        while let Some((lease, answer)) = answers.next().await {
            match answer {
                Ok(granted) => {
                    self.known.insert(lease, granted.unwrap_or(ENDED_LEASE_TTL));
                }
                Err(error) => {
                    tracing::warn!(lease, %error, "lease TTL query failed");
                    self.retry_at = Some(Instant::now() + FAILURE_BACKOFF);
                    return;
                }
            }
        }
    }

    /// Returns the TTL in seconds, if known.
    pub(super) fn granted(&self, lease: i64) -> Option<i64> {
        self.known.get(&lease).copied()
    }
}

fn attached_lease(event: &Event) -> Option<i64> {
    match event {
        Event::Put(kv) if kv.lease != 0 => Some(kv.lease),
        Event::Put(_) | Event::Delete { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use druid_etcd::Kv;
    use test_support::etcd::{Cluster, Release};

    use super::*;

    fn put_with(lease: i64) -> Event {
        Event::Put(Kv {
            key: b"key".to_vec(),
            value: Vec::new(),
            create_revision: 2,
            mod_revision: 2,
            version: 1,
            lease,
        })
    }

    #[tokio::test]
    async fn every_lease_of_a_backlog_gets_a_ttl_and_an_ended_one_a_short_one() {
        let cluster = Cluster::start(&[Release::V3_5_27]);
        let client = Client::new(cluster.endpoints().parse().unwrap(), None).unwrap();
        let live = client.lease_grant(86_400, QUERY_TIMEOUT).await.unwrap();

        let ended = 1..=10_000;
        let events: Vec<_> = ended.clone().chain([live]).map(put_with).collect();
        let mut leases = Leases::default();
        leases.learn(&client, &events).await;

        assert_eq!(leases.granted(live), Some(86_400));
        assert!(
            ended
                .into_iter()
                .all(|id| leases.granted(id) == Some(ENDED_LEASE_TTL))
        );
    }
}
