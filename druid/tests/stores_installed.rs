//! The object stores of other tests can be had from what `druid/tests/stores` pins. The check runs this first, when the
//! processors have nothing else to do: on a new machine it takes minutes.

use test_support::stores::{AzureServer, OpenStack};

#[test]
fn those_in_go_are_built() {
    testbed::cluster::versitygw().unwrap();
    testbed::cluster::alibaba().unwrap();
    testbed::cluster::fake_gcs_server().unwrap();
}

#[test]
fn those_of_npm_and_pip_are_installed() {
    let azurite = AzureServer::installed().map(|it| it.join("node_modules/azurite"));
    let swift = OpenStack::installed().map(|it| it.join("bin/swift-proxy-server"));
    for path in azurite.iter().chain(&swift) {
        assert!(path.exists(), "{}", path.display());
    }
}
