//! Snapshotter behavior under failures that only remote stores have.

use std::sync::atomic::AtomicBool;

use super::*;
use crate::store::tests::faults::behind;
use test_support::stores::S3Server;
use test_support::stores::proxy::{Act, Proxy};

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
        let location = behind(&proxy, &server, Duration::from_millis(200));
        let cluster = Cluster::start(&[Release::V3_5_27]);
        let etcd = Client::new(cluster.nodes[0].client_url.parse().unwrap(), None).unwrap();
        let root = tempfile::tempdir().unwrap();
        let mut options = options(root.path());
        options.prefix = location.prefix.clone();
        options.config.delta_limit = 4000;
        let (handle, task) = start(options, always(&etcd), Arc::clone(&location.store));
        handle.lead(Leadership::Led).await;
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
        let healthy = state.wait_for(|it| it.health.is_good());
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
