//! TLS for clients, peers and sidecars, each with its own CA. Only the leader's sidecar receives snapshot requests.
//! During a rolling update, Secrets are deleted and then recreated with new certificates from the same CA.

mod combinations;
pub(crate) mod managed;

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::edits::{held, upgrade};
use super::gate::assert_snapshot_came_first;
use test_support::ca::Authority;
use test_support::operator::etcd::{Address, Tls};
use test_support::operator::namespace::{Namespace, condition};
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
#[ignore = "slow: real members keep serving while their mounted Secrets are added, rotated and deleted"]
fn own_secrets_are_added_rotated_and_recreated_during_an_upgrade() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "tls");
    let mut spec = ns.spec("main");
    ns.ready("main", &spec);
    let writer = Writer::start(Address::plain(ns.client("main")));

    let (old_ca, tls) = on_all_paths(&ns, &mut spec);
    ns.patch("main", &json!({ "spec": spec }));
    let writer = writer.move_to(managed::address(&ns, tls));
    managed::await_peer_tls(&ns, true);
    await_expiries(&ns);

    let mut new_ca = Authority::new();
    assert_untrusted_certificate_is_reported(&ns, &old_ca, &new_ca);

    let (before, since) = (ns.pods("main"), ns.mark());
    new_ca.pem += &old_ca.pem;
    roll_out_client_ca_bundle(&ns, &new_ca.pem);
    let tls = path(&ns, "client", &new_ca);
    let writer = writer.move_to(managed::address(&ns, tls.clone()));
    ns.restarted_once("main", &before, since);

    assert_upgrade_waits_for_deleted_secrets(&ns, &new_ca, &tls, &writer);
    writer.finish();
}

fn assert_untrusted_certificate_is_reported(
    ns: &Namespace,
    trusted: &Authority,
    untrusted: &Authority,
) {
    let await_handshakes = |status| {
        ns.until("main", "reports handshakes", |it| {
            (condition(it, "TLSHandshakeSucceeded") == status).then_some(())
        });
    };

    let (certificate, key) = untrusted.issue(&["client".to_owned()]);
    let data = [("tls.crt", certificate.as_str()), ("tls.key", key.as_str())];
    ns.operator
        .cluster
        .apply(&[secret(ns, "client-client", &data)]);
    await_handshakes("False");

    path(ns, "client", trusted);
    await_handshakes("True");
}

/// etcd reads its CAs only at startup, so the operator replaces every pod.
fn roll_out_client_ca_bundle(ns: &Namespace, bundle: &str) {
    let since = ns.mark();
    ns.operator
        .cluster
        .apply(&[secret(ns, "client-ca", &[("ca.crt", bundle)])]);

    for pods in 1..=3 {
        eventually("a pod is replaced", || {
            (ns.restarts_since(since).len() >= pods).then_some(())
        });
    }
    managed::await_peer_tls(ns, true);
}

fn assert_upgrade_waits_for_deleted_secrets(
    ns: &Namespace,
    client_ca: &Authority,
    tls: &Tls,
    writer: &Writer,
) {
    assert_eq!(ns.versions("main", Some(tls)), [OLD.to_owned()].into());
    let (before, since) = (ns.pods("main"), ns.mark());
    let last = held(ns, &before, Some(tls));

    for name in ["client-client", "client-server"] {
        delete_referenced_secret(ns, name);
    }
    ns.patch("main", &upgrade(&json!({ "holdLast": false })));
    writer.await_more();
    std::thread::sleep(Duration::from_secs(3));
    writer.await_more();
    assert_eq!(ns.pods("main")[&last], before[&last]);

    // The previous client certificate remains valid.
    path(ns, "client", client_ca);
    ns.await_release("main", NEW);
    ns.restarted_once("main", &before, since);
    assert_eq!(ns.versions("main", Some(tls)), [NEW.to_owned()].into());
    assert_snapshot_came_first(ns, &ns.etcd("main")["status"]["upgrade"], since);
}

/// Deletes a Secret of `clientUrlTls`, and waits until the status names it.
fn delete_referenced_secret(ns: &Namespace, name: &str) {
    // A finalizer protects the Secret while an Etcd references it.
    ns.kubectl(&["delete", "secret", name, "--wait=false"]);
    let no_finalizers = r#"{"metadata":{"finalizers":null}}"#;
    ns.kubectl(&["patch", "secret", name, "--type=merge", "-p", no_finalizers]);

    let missing = format!("Secret `{name}`, referenced by spec.etcd.clientUrlTls.");
    ns.until("main", "reports the missing Secret", |it| {
        let errors = it["status"]["lastErrors"].to_string();
        errors.contains(&missing).then_some(())
    });
}
