//! Snapshots and garbage collection under conditions that only remote stores have.

use std::num::NonZeroUsize;
use std::sync::atomic::AtomicBool;

use druid_common::clock;
use druid_store::credentials::StoreRole;
use druid_store::flags::{Provider, StoreFlags};
use druid_store::location::Location;
use druid_store::put::put_bytes;
use druid_store::timeouts::Timeouts;
use test_support::stores::proxy::{Act, Proxy};
use test_support::stores::scripted::{Scripted, error, request_lines, version, versions};
use test_support::stores::{S3_SECRET, S3Server, retention, s3_variables};

use super::*;
use crate::collect::Collector;

const OLD: &str = "p/v2/Full-00000000-00000010-1700000000.gz";
const NEW: &str = "p/v2/Full-00000000-00000020-1700000100.gz";

const KEEP_NEWEST: Policy = Policy {
    fulls: FullSnapshotPolicy::LimitBased(NonZeroUsize::MIN),
    deltas: SignedDuration::ZERO,
    window: SignedDuration::ZERO,
};

/// Opens an S3 store with three attempts and a short backoff.
fn open(variables: Vec<(String, String)>, deadline: Duration) -> Location {
    let flags = StoreFlags {
        provider: Some(Provider::S3),
        prefix: "p".to_owned(),
        ..StoreFlags::named(StoreRole::Main)
    };
    let timeouts = Timeouts {
        deadline,
        tries: 3,
        backoff: Backoff::from_millis(10, 20),
    };
    flags
        .open_with(&variables.into_iter().collect(), timeouts)
        .unwrap()
}

#[tokio::test]
async fn locked_objects_are_not_retried_in_every_run() {
    let server = Scripted::start(|head, _| match head.split(' ').next() {
        Some("DELETE") => error("403 Forbidden", "AccessDenied"),
        Some("HEAD") => (
            "200 OK",
            "x-amz-object-lock-retain-until-date: 2999-01-08T00:00:00Z\r\n".to_owned(),
            String::new(),
        ),
        _ => {
            let parts = (1..=50).map(|it| version(&format!("{OLD}/{it:010}"), "a", 1));
            versions(&[version(OLD, "a", 1), parts.collect()])
        }
    })
    .await;
    let credentials = tempfile::tempdir().unwrap();
    let location = open(
        s3_variables(credentials.path(), &server.url, S3_SECRET),
        TIMEOUT,
    );
    let mut collector = Collector::new(KEEP_NEWEST, Parts::Copied, std::env::temp_dir());
    for _ in 0..3 {
        let round = collector
            .run(&location, "2026-01-02T00:00:00Z".parse().unwrap())
            .await
            .unwrap();
        assert_eq!((round.immutable, round.error), (50, None));
    }
    assert_eq!(request_lines(&server, "DELETE").len(), 1);
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn garbage_collection_waits_for_the_lock_to_expire() {
    let server = S3Server::start_locked();
    let store = open(server.variables(), TIMEOUT).store;
    put_bytes(&*store, OLD, "corrupt".into()).await.unwrap();
    let intact = include_bytes!(
        "../../../../druid/tests/data/store/v2/Full-00000000-00000101-1795355041.gz"
    );
    put_bytes(&*store, NEW, intact[..].into()).await.unwrap();
    let round = async || {
        let now = clock::now();
        Collector::new(KEEP_NEWEST, Parts::Copied, std::env::temp_dir())
            .run(&open(server.variables(), TIMEOUT), now)
            .await
            .unwrap()
    };
    let locked = round().await;
    assert_eq!(
        (locked.immutable, locked.deleted.len()),
        (1, 0),
        "{locked:?}"
    );
    assert_eq!((locked.failed.len(), &locked.error), (0, &None));

    let until = clock::now() + SignedDuration::from_secs(2);
    let bypass = [("x-amz-bypass-governance-retention", "true")];
    server.ask("PUT", OLD, "retention=", &bypass, &retention(until));
    tokio::time::sleep(Duration::from_secs(3)).await;
    let free = round().await;
    assert_eq!(
        (free.immutable, free.deleted.values().sum::<u64>()),
        (0, 1),
        "{free:?}"
    );
    // The object is permanently deleted: another client that lists versions finds none.
    let left = open(server.variables(), TIMEOUT)
        .store
        .list("p/")
        .await
        .unwrap();
    assert_eq!(
        left.iter().map(|it| it.key.as_str()).collect::<Vec<_>>(),
        [NEW]
    );
}

mod timing {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "tools: object store servers"]
    async fn unresponsive_bucket_is_reported_and_retried_without_data_loss() {
        let (server, mute) = (S3Server::start(), Arc::new(AtomicBool::new(false)));
        let is_mute = Arc::clone(&mute);
        let proxy = Proxy::start(&server, move |_| {
            if is_mute.load(Ordering::SeqCst) {
                Act::Hang
            } else {
                Act::Pass
            }
        })
        .await;
        let location = open(
            server.variables_for(&proxy.url(), S3_SECRET),
            Duration::from_millis(200),
        );
        let cluster = Cluster::start(&[Release::V3_5_27]);
        let etcd = Client::new(cluster.nodes[0].client_url.parse().unwrap(), None).unwrap();
        let root = tempfile::tempdir().unwrap();
        let mut options = options(root.path());
        options.prefix = location.prefix.clone();
        options.config.delta_limit = 4000;
        let (handle, task) = start(options, always(&etcd), Arc::clone(&location.store));
        handle.set_leadership(Leadership::Leader).await;
        let mut state = handle.state();
        let based = state.wait_for(|it| it.base.is_some());
        tokio::time::timeout(TIMEOUT, based).await.unwrap().unwrap();

        mute.store(true, Ordering::SeqCst);
        for i in 0..150 {
            put(&etcd, &format!("k{i}"), &"x".repeat(100)).await;
        }
        let Answer::Refused(denial) = handle.delta(TIMEOUT).await else {
            panic!("a delta without a store");
        };
        assert!(denial.to_string().contains("timed out after"), "{denial}");
        let before = proxy.count(|_| true);
        let failing = state.wait_for(|it| matches!(it.health, Health::Failing { .. }));
        let failing = tokio::time::timeout(TIMEOUT, failing)
            .await
            .unwrap()
            .unwrap();
        let says = failing.health.to_string();
        drop(failing);
        assert!(
            says.contains("timed out after") && says.contains("Incr-"),
            "{says}"
        );
        tokio::time::sleep(Duration::from_secs(2)).await;
        // Each upload makes three attempts of 200 ms, with up to 1 s of backoff between uploads.
        let tries = proxy.count(|_| true) - before;
        assert!((3..=16).contains(&tries), "{tries}");

        mute.store(false, Ordering::SeqCst);
        let last = put(&etcd, "last", "x").await;
        let healthy = state.wait_for(|it| it.health.is_healthy());
        tokio::time::timeout(TIMEOUT, healthy)
            .await
            .unwrap()
            .unwrap();
        handle.stop(TIMEOUT).await;
        tokio::time::timeout(TIMEOUT, task).await.unwrap().unwrap();
        let chain = location.listing().await.unwrap().newest().unwrap();
        assert_eq!((chain.to.get(), chain.superfluous.len()), (last, 0));
        assert_eq!(chain.base.key.name.last(), Revision::FIRST);
    }
}
