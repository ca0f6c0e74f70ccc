//! Tests the remedies that change the input of `druid preflight`. `src/upgrade/engine/tests/remedies.rs` covers the
//! others.

use super::{GOOD_CONFIG, UP, ask, put, write};
use test_support::etcd::Cluster;
use test_support::etcd::Release::V3_4_34;

#[test]
fn corrected_endpoints_and_configuration_are_allowed() {
    let cluster = Cluster::start(&[V3_4_34]);
    cluster.await_cluster_version("3.4");
    let url = cluster.endpoints();
    put(&url, "key", "value");

    let twice = format!("{url},{}", url.replace("127.0.0.1", "localhost"));
    let output = ask(&twice, UP, &[]);
    let remedy = output.refused_only("MemberCountMismatch")["remedy"].to_string();
    assert!(remedy.contains("client URL"), "{remedy}");
    ask(&url, UP, &[]).allowed();

    let dir = tempfile::tempdir().unwrap();
    let with_config = |text: &str| ask(&url, UP, &["--config", &write(&dir, "etcd.yaml", text)]);
    let output = with_config(&GOOD_CONFIG.replace("zap", "capnslog"));
    let remedy = &output.refused_only("ConfigKeyUnsupported")["remedy"];
    assert_eq!(remedy, "set `logger` to `zap`");
    with_config(GOOD_CONFIG).allowed();
}
