//! TLS for clients, peers and sidecars, each with its own CA. Only the leader's sidecar receives snapshot requests.
//! During a rolling update, Secrets are deleted and then recreated with new certificates from the same CA.

mod combinations;
pub(crate) mod managed;

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::edits::{held, upgrade};
use test_support::ca::Authority;
use test_support::operator::etcd::{Address, Tls};
use test_support::operator::namespace::{Namespace, condition, enabled};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, eventually};

/// Returns all host names of the members, including those in the target Etcds of a move.
fn names(namespace: &str) -> Vec<String> {
    let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
    for etcd in ["main", "next", "trial"] {
        names.push(format!("{etcd}-local"));
        for service in [format!("{etcd}-client"), format!("*.{etcd}-peer")] {
            for domain in ["", ".svc", ".svc.cluster.local"] {
                names.push(format!("{service}.{namespace}{domain}"));
            }
            names.push(service);
        }
    }
    names
}

fn secret(ns: &Namespace, name: &str, data: &[(&str, &str)]) -> Value {
    let data: serde_json::Map<_, _> = data
        .iter()
        .map(|(key, value)| ((*key).to_owned(), json!(STANDARD.encode(value))))
        .collect();
    json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": { "name": name, "namespace": ns.name },
        "data": data,
    })
}

/// Creates the Secrets for one kind of connection, and returns client credentials.
fn path(ns: &Namespace, path: &str, authority: &Authority) -> Tls {
    let server = authority.issue(&names(ns.name));
    let client = authority.issue(&["client".to_owned()]);
    let pair = |name: &str, (certificate, key): &(String, String)| {
        secret(
            ns,
            &format!("{path}-{name}"),
            &[("tls.crt", certificate), ("tls.key", key)],
        )
    };
    ns.operator.cluster.apply(&[
        secret(ns, &format!("{path}-ca"), &[("ca.crt", &authority.pem)]),
        pair("server", &server),
        pair("client", &client),
    ]);
    Tls {
        ca: authority.pem.clone(),
        certificate: client.0,
        key: client.1,
        name: "localhost".to_owned(),
    }
}

/// Creates all TLS Secrets and references them in `spec`. Returns the client CA and client credentials.
pub(crate) fn on_all_paths(ns: &Namespace, spec: &mut Value) -> (Authority, Tls) {
    let clients = Authority::new();
    let tls = path(ns, "client", &clients);
    path(ns, "backup", &Authority::new());
    path(ns, "peer", &Authority::new());
    let of = |path: &str| {
        let name = |it: &str| json!({ "name": format!("{path}-{it}") });
        json!({
            "tlsCASecretRef": name("ca"),
            "serverTLSSecretRef": name("server"),
            "clientTLSSecretRef": name("client"),
        })
    };
    spec["etcd"] = json!({ "clientUrlTls": of("client"), "peerUrlTls": of("peer") });
    spec["backup"]["tls"] = of("backup");
    (clients, tls)
}

/// Waits until the metrics expose the expiry of each certificate.
fn await_expiries(ns: &Namespace) {
    // Peers use the server certificate as their client certificate.
    let certificates = [
        ("backup-ca", "ca.crt"),
        ("backup-client", "tls.crt"),
        ("backup-server", "tls.crt"),
        ("client-ca", "ca.crt"),
        ("client-client", "tls.crt"),
        ("client-server", "tls.crt"),
        ("peer-ca", "ca.crt"),
        ("peer-server", "tls.crt"),
    ];
    eventually("metrics report certificate expiry", || {
        let metrics = ns.operator.metrics()?;
        let reported = |(secret, key): &(&str, &str)| {
            metrics.contains(&format!(
                "druid_certificate_expiry_timestamp_seconds{{etcd_namespace=\"tls\",\
                 etcd=\"main\",secret=\"{secret}\",key=\"{key}\"}}"
            ))
        };
        certificates.iter().all(reported).then_some(())
    });
}

#[test]
#[ignore = "slow: real members keep serving while the kubelet delivers certificates of another CA"]
fn own_secrets_are_added_to_a_running_cluster_and_their_ca_is_rotated() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "tls-own-ca");
    let mut spec = ns.spec("main");
    ns.ready("main", &spec);
    let writer = Writer::start(Address::plain(ns.client("main")));
    let (old, tls) = on_all_paths(&ns, &mut spec);
    let address = |tls| Address {
        ip: ns.client("main"),
        tls: Some(tls),
    };
    ns.patch("main", &json!({ "spec": spec }));
    let writer = writer.move_to(address(tls));
    managed::await_peer_tls(&ns, true);

    let mut new = Authority::new();
    let (certificate, key) = new.issue(&["client".to_owned()]);
    let untrusted = secret(
        &ns,
        "client-client",
        &[("tls.crt", &certificate), ("tls.key", &key)],
    );
    ns.operator.cluster.apply(&[untrusted]);
    let handshakes = |status| {
        ns.until("main", "reports handshakes", |it| {
            (condition(it, "TLSHandshakeSucceeded") == status).then_some(())
        });
    };
    handshakes("False");
    path(&ns, "client", &old);
    handshakes("True");

    let (before, since) = (ns.pods("main"), ns.mark());
    new.pem += &old.pem;
    ns.operator
        .cluster
        .apply(&[secret(&ns, "client-ca", &[("ca.crt", &new.pem)])]);
    for pods in 1..=3 {
        eventually("a pod is replaced", || {
            (ns.restarts_since(since).len() >= pods).then_some(())
        });
    }
    managed::await_peer_tls(&ns, true);
    writer.move_to(address(path(&ns, "client", &new))).finish();
    ns.restarted_once("main", &before, since);
}

#[test]
#[ignore = "slow: real members keep serving while their mounted Secrets are deleted and reissued"]
fn upgrade_and_rollback_succeed_with_tls_on_all_connections() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "tls");

    let mut spec = ns.spec("main");
    let (clients, tls) = on_all_paths(&ns, &mut spec);
    ns.ready("main", &spec);
    assert_eq!(ns.versions("main", Some(&tls)), [OLD.to_owned()].into());
    let writer = Writer::start(Address {
        ip: ns.client("main"),
        tls: Some(tls.clone()),
    });
    await_expiries(&ns);

    let (before, since) = (ns.pods("main"), ns.mark());
    let last = held(&ns, &before, Some(&tls));
    for name in ["client-client", "client-server"] {
        // A finalizer protects the Secret while an Etcd references it.
        ns.kubectl(&["delete", "secret", name, "--wait=false"]);
        let insist = r#"{"metadata":{"finalizers":null}}"#;
        ns.kubectl(&["patch", "secret", name, "--type=merge", "-p", insist]);
        let missing = format!("Secret `{name}`, referenced by spec.etcd.clientUrlTls.");
        ns.until("main", "reports the missing Secret", |it| {
            let errors = it["status"]["lastErrors"].to_string();
            errors.contains(&missing).then_some(())
        });
    }
    ns.patch("main", &upgrade(&json!({ "holdLast": false })));
    writer.await_more();
    std::thread::sleep(Duration::from_secs(3));
    writer.await_more();
    assert_eq!(ns.pods("main")[&last], before[&last]);
    // The previous client certificate remains valid.
    path(&ns, "client", &clients);
    let upgraded = ns.await_phase("main", 1, NEW, "Succeeded");
    ns.restarted_once("main", &before, since);
    assert_eq!(ns.versions("main", Some(&tls)), [NEW.to_owned()].into());
    super::gate::assert_snapshot_came_first(&ns, &upgraded, since);

    let (before, since) = (ns.pods("main"), ns.mark());
    ns.patch("main", &enabled(false));
    ns.await_phase("main", 2, OLD, "Succeeded");
    ns.restarted_once("main", &before, since);
    assert_eq!(ns.versions("main", Some(&tls)), [OLD.to_owned()].into());
    writer.finish();
}
