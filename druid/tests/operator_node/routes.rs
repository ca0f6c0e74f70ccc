//! Calls every route of a member with managed TLS from outside its pod.

use druid_util::routes::{Access, Listener, ROUTES};
use serde_json::json;
use test_support::operator::namespace::Namespace;
use test_support::operator::{Operator, eventually};

use super::docs::Shell;

#[test]
fn a_caller_without_a_certificate_reaches_only_the_open_routes() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "routes");
    let mut spec = ns.single("main");
    spec["tls"] = json!({ "managed": true });
    ns.ready("main", &spec);

    let shell = Shell::new(&ns);
    let ip = ns.operator.cluster.pod(ns.name, "main-0");
    let post = |port: u16, path: &str, flags: &str| {
        shell.output(&format!(
            "curl --noproxy '*' -sk -o /dev/null -w '%{{http_code}}' -X POST {flags} https://{ip}:{port}{path}"
        ))
    };
    let restarts = || {
        let etcd = "{.status.containerStatuses[?(@.name=='etcd')].restartCount}";
        ns.kubectl(&["get", "pod", "main-0", "-o", &format!("jsonpath={etcd}")])
    };

    for route in ROUTES {
        let port = match route.listener {
            Listener::Sidecar => 8080,
            Listener::StartEtcd => 9095,
            Listener::Operator | Listener::Webhook | Listener::Snapshot => continue,
        };
        let status = post(port, route.path, "");
        assert_ne!(status, "404", "{route:?} has no handler");
        assert_eq!(
            status == "403",
            route.access != Access::Anyone,
            "{route:?}: {status}"
        );
    }
    assert_eq!(post(8080, "/debug/pprof", ""), "404");
    assert_eq!(restarts(), "0");

    for file in ["crt", "key"] {
        let get =
            format!("kubectl get secret main-client-tls -o jsonpath='{{.data.tls\\.{file}}}'");
        shell.run(&format!("{get} | base64 -d >tls.{file}"), 0);
    }
    assert_eq!(post(9095, "/stop", "--cert tls.crt --key tls.key"), "200");
    eventually("etcd has restarted", || (restarts() == "1").then_some(()));
}
