//! Members that serve only gRPC on their client URLs, as in k3s and RKE2.

use test_support::etcd::Release::{self, V3_4_34, V3_5_34, V3_6_15};
use test_support::etcd::{Cluster, free_ports, http_get};
use test_support::wait::{eventually, until};

use super::ask;

/// Returns the cluster and its HTTP URLs.
fn start(releases: &[Release], minor: &str) -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::prepare(releases, "http", &[]);
    let ports = free_ports(releases.len()).into_iter();
    let urls: Vec<_> = ports
        .map(|port| format!("http://127.0.0.1:{port}"))
        .collect();
    for (node, url) in cluster.nodes.iter_mut().zip(&urls) {
        node.extra = vec![format!("--listen-client-http-urls={url}")];
    }

    cluster.spawn_all();
    let decided = format!("\"etcdcluster\":\"{minor}");
    for url in &urls {
        until("the cluster has its version", || {
            http_get(url, "/version").is_some_and(|it| it.contains(&decided))
        });
    }
    (cluster, urls)
}

#[test]
fn etcd_3_4_needs_its_http_endpoint() {
    let (cluster, http) = start(&[V3_4_34], "3.4");
    let url = cluster.endpoints();

    assert!(
        ask(&url, "3.5.27", &[])
            .unknown()
            .contains("--http-endpoints")
    );
    ask(&url, "3.5.27", &["--http-endpoints", &http[0]]).allowed();
    let two = format!("{0},{0}", http[0]);
    assert_eq!(ask(&url, "3.5.27", &["--http-endpoints", &two]).exit, 64);
}

#[test]
fn http_of_another_member_does_not_count() {
    let (cluster, http) = start(&[V3_5_34; 3], "3.5");
    let local = [http[0].as_str(); 3].join(",");

    let flags = ["--http-endpoints", &local];
    let output = eventually("there is no blocker, such as an election", || {
        Some(ask(&cluster.endpoints(), "3.6.15", &flags)).filter(|output| output.exit != 3)
    });
    assert_eq!(
        output.unknown(),
        r#"["m1 does not report its database quota","m2 does not report its database quota"]"#
    );
}

#[test]
fn grpc_suffices_from_etcd_3_6_on() {
    let (cluster, _) = start(&[V3_6_15], "3.6");
    let output = ask(&cluster.endpoints(), "3.7.2", &[]);

    output.allowed();
    assert!(
        output.json["warnings"]
            .to_string()
            .contains("only gRPC reaches m0")
    );
}
