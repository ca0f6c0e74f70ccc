//! Tests of the observations on real etcd members.

use std::collections::BTreeSet;

use druid_etcd::{Keys, Tls};
use druid_sidecar_core::maintenance::comparison::Groups;
use serde_json::json;
use test_support::etcd::{Cluster, Release, alter_database};

use super::*;

const D: Duration = Duration::from_secs(20);

fn clients(cluster: &Cluster, index: usize) -> Clients {
    Clients::new(
        cluster.nodes[index].client_url.parse().unwrap(),
        Vec::new(),
        Tls::default(),
        None,
    )
    .unwrap()
}

fn sidecars(cluster: &Cluster) -> Delegate {
    Delegate {
        clients: Arc::new(clients(cluster, 0)),
        port: 1,
        certificate: None,
        own: None,
        deadline: D,
    }
}

async fn conclusive(sidecars: &Delegate) -> Groups {
    let started = tokio::time::Instant::now();
    loop {
        match Box::pin(comparison::compare(sidecars, Duration::from_millis(50))).await {
            Ok(groups) => return groups.unwrap(),
            Err(why) => assert!(started.elapsed() < 3 * D, "{why}"),
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn only_an_altered_member_differs(release: Release) {
    let mut cluster = Cluster::start(&[release; 3]);
    let own = sidecars(&cluster);
    let local = own.clients.local();
    local
        .put(b"marker", b"original-value", None, D)
        .await
        .unwrap();
    // Compacting at a deletion is the case in which etcd versions have computed wrong hashes.
    let churn = async || {
        local.put(b"k", b"v", None, D).await.unwrap();
        let (_, revision) = local.delete(Keys::One(b"k"), D).await.unwrap();
        local.compact(revision, false, D).await.unwrap();
    };
    for _ in 0..5 {
        let ((), groups) = tokio::join!(churn(), conclusive(&own));
        assert_eq!(groups.len(), 1, "{release:?}");
    }
    cluster.nodes[1].stop();
    cluster.restart(1, release);
    assert_eq!(conclusive(&own).await.len(), 1, "{release:?}");

    let altered = clients(&cluster, 2).local().status(D).await.unwrap().id;
    alter_database(&cluster.nodes[2].data, "original-value");
    local.put(b"later", b"v", None, D).await.unwrap();
    let groups = conclusive(&own).await;
    assert!(
        groups.len() == 2 && groups.contains(&BTreeSet::from([altered])),
        "{release:?}: {groups:?}"
    );
}

async fn reports_the_alarm_and_the_prefixes(release: Release) {
    let cluster = Cluster::start(&[release]);
    let local = clients(&cluster, 0).local();
    for (prefix, size) in [("/a/small/", 89), ("/b/large/", 989)] {
        let pairs: Vec<_> = (10..40)
            .map(|it| (format!("{prefix}{it}").into_bytes(), vec![0; size]))
            .collect();
        local.txn_put(&pairs, D).await.unwrap();
    }
    local
        .alarm_raise(local.status(D).await.unwrap().id, D)
        .await
        .unwrap();
    let expected = json!([
        { "prefix": "/b/large/", "keys": 30, "bytes": 30_000 }, { "prefix": "/a/small/", "keys": 30, "bytes": 3000 },
    ]);
    assert_eq!(
        json!(prefixes::largest(&local).await.unwrap()),
        expected,
        "{release:?}"
    );

    let (monitor, mut heartbeat, status) = (
        Monitor::new(DataDir::new(&cluster.nodes[0].data).unwrap()),
        json!({}),
        local.status(D).await.unwrap(),
    );
    monitor.quota.send_replace(local.quota(D).await.unwrap());
    monitor.capacity.send_replace(Some(Capacity::default()));
    monitor.copy.send_replace(Some(CopyReport::Copied));
    monitor.renewed(&status, &json!({}));
    monitor.report(&status, &mut heartbeat).await;
    assert!(
        ["noSpace", "neededGib", "copied"]
            .iter()
            .all(|it| heartbeat.to_string().contains(it)),
        "{release:?}: {heartbeat}"
    );
}

#[tokio::test]
#[ignore = "long: waits for real etcd"]
async fn observes_etcd_3_4() {
    only_an_altered_member_differs(Release::V3_4_34).await;
    reports_the_alarm_and_the_prefixes(Release::V3_4_34).await;
}

#[tokio::test]
#[ignore = "slow: etcd 3.5, 3.6 and 3.7 report the hashes, alarms and keys that the sidecar reads"]
async fn observes_later_versions_and_compares_no_mixed_cluster() {
    for release in [Release::V3_5_27, Release::V3_6_15, Release::V3_7_2] {
        only_an_altered_member_differs(release).await;
        reports_the_alarm_and_the_prefixes(release).await;
    }
    let mixed = Cluster::start(&[Release::V3_4_34, Release::V3_5_27, Release::V3_5_27]);
    assert!(
        Box::pin(comparison::compare(&sidecars(&mixed), Duration::ZERO))
            .await
            .is_err()
    );
}
