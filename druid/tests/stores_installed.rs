//! Installs the object stores pinned in `druid/tests/stores`. This takes minutes on a new machine, so the test suite
//! starts it early.

use test_support::stores::{AzureServer, OpenStack};

#[test]
fn go_servers_are_built() {
    testbed::cluster::versitygw().unwrap();
    testbed::cluster::alibaba().unwrap();
    testbed::cluster::fake_gcs_server().unwrap();
}

#[test]
fn npm_and_pip_servers_are_installed() {
    let azurite = AzureServer::installed().map(|it| it.join("node_modules/azurite"));
    let swift = OpenStack::installed().map(|it| it.join("bin/swift-proxy-server"));
    for path in azurite.iter().chain(&swift) {
        assert!(path.exists(), "{}", path.display());
    }
}
