//! Tests how a member catches up with the writes that it missed during a restart.

use druid_upgrade::etcd::version::Version;
use tokio::task::JoinSet;

use super::*;
use crate::lab::tests::{V35, until};

/// More than the 5,000 entries that etcd keeps for a lagging member by default, and fewer than druid's default.
const MISSED_WRITES: usize = 12_000;
const WRITERS: usize = 100;

async fn write(client: Client) {
    for _ in 0..MISSED_WRITES / WRITERS {
        client.put(b"k", b"v", None, 10 * DEADLINE).await.unwrap();
    }
}

async fn receives_database_after_restart(version: Version) -> bool {
    let here = LabPlatform::start(spec(Size::Three, version)).await;
    let leader = here.leader().await;
    let mut names = here.clients.iter().map(|(name, _)| name);
    let follower = names.find(|name| **name != leader).unwrap();

    here.lab.hold_down(follower).await.unwrap();
    let writers = (0..WRITERS).map(|_| write(here.client(&leader).clone()));
    writers.collect::<JoinSet<()>>().join_all().await;
    here.lab.release(follower).await.unwrap();

    // A member responds to a write only after it has applied all earlier ones.
    let client = here.client(follower);
    until(|| async { client.put(b"k", b"v", None, DEADLINE).await.ok() }).await;
    let has_received = client.http().has_received_database(DEADLINE).await.unwrap();

    here.lab.shutdown().await;
    has_received
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn member_catches_up_from_the_raft_log_if_its_version_has_the_setting() {
    assert!(!receives_database_after_restart(V35).await);
    assert!(receives_database_after_restart(V34).await);
}
