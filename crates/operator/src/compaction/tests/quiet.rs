//! Tests that idle Etcds cause no API requests.

use std::time::{Duration, Instant};

use super::namespace::{TestNamespace, a_while};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn etcds_without_new_snapshots_cause_no_requests() {
    let ns = TestNamespace::new("quiet").await;
    for index in 0..10 {
        ns.etcd(&format!("etcd-{index}"), 1, 50).await;
    }
    let created = ns.fixture.requests("create", "");
    let patched = ns.fixture.requests("patch", "");
    let gets = || ns.fixture.requests("get", "/etcds/");
    let before = gets();
    let _operator = ns.operator();
    // Startup can be slow on a busy machine.
    let began = Instant::now();
    while gets() - before < 10 && began.elapsed() < Duration::from_secs(30) {
        a_while().await;
    }
    a_while().await;
    // At most one GET per snapshot Lease.
    assert!((10..=20).contains(&(gets() - before)), "{}", gets());
    let before = gets();
    for _ in 0..3 {
        for index in 0..10 {
            // Renew the Lease with an unchanged revision.
            ns.snapshot(&format!("etcd-{index}"), "delta", 1050).await;
        }
    }
    a_while().await;
    assert_eq!(gets(), before);
    assert_eq!(ns.fixture.requests("get", "/jobs/"), 0);
    assert_eq!(ns.fixture.requests("list", "/etcdopstasks"), 0);
    assert_eq!(ns.fixture.requests("create", ""), created);
    assert_eq!(
        ns.fixture.requests("patch", ""),
        patched + 30,
        "those of the test"
    );
    assert_eq!(ns.fixture.requests("delete", ""), 0);
    // One new snapshot causes one reconcile.
    ns.snapshot("etcd-3", "delta", 1051).await;
    a_while().await;
    assert_eq!(gets(), before + 1);
}
