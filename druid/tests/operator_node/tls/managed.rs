//! Managed certificates, from the perspective of an application that has only the generated Secret.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::operator_node::docs::Shell;
use test_support::docs::blocks;
use test_support::operator::etcd::{self, Address, Tls};
use test_support::operator::namespace::{Namespace, TASKS, condition, text};
use test_support::operator::writer::Writer;
use test_support::operator::{Operator, eventually};
use test_support::wait::poll;

const TWO_ROLLING_UPDATES: Duration = Duration::from_mins(7);
const PAUSE: Duration = Duration::from_millis(500);

/// Returns the value under a key of a Secret, once the Secret exists.
pub(crate) fn read(ns: &Namespace, name: &str) -> impl Fn(&str) -> String + use<> {
    let secret = eventually(name, || {
        ns.list("secrets")
            .into_iter()
            .find(|it| it["metadata"]["name"] == name)
    });
    move |key| String::from_utf8(STANDARD.decode(text(&secret["data"][key])).unwrap()).unwrap()
}

pub(crate) fn credentials(ns: &Namespace, secret: &str) -> Tls {
    let value = read(ns, secret);
    Tls {
        ca: value("ca.crt"),
        certificate: value("tls.crt"),
        key: value("tls.key"),
        name: format!("main-client.{}.svc", ns.name),
    }
}

/// Returns the managed certificate of the applications of any Etcd.
pub(crate) fn client_credentials(ns: &Namespace, etcd: &str) -> Tls {
    Tls {
        name: format!("{etcd}-client.{}.svc", ns.name),
        ..credentials(ns, &format!("{etcd}-client-tls"))
    }
}

pub(crate) fn address(ns: &Namespace, tls: Tls) -> Address {
    Address {
        ip: ns.client("main"),
        tls: Some(tls),
    }
}

/// A changed pod makes kubelet refresh its volumes, which otherwise takes up to 90 seconds.
pub(crate) fn refresh_volumes(ns: &Namespace, marker: &str) {
    ns.kubectl(&["annotate", "pods", "--all", &format!("{marker}=true")]);
}

/// Asserts that at most one member is down, and that no container has restarted outside the rolling update.
fn assert_quorum(ns: &Namespace) {
    let pods = ns.member_pods();
    let ready = pods.iter().filter(|it| {
        condition(it, "Ready") == "True" && it["metadata"]["deletionTimestamp"].is_null()
    });
    let pods = ns.pods("main");
    assert!(
        ready.count() >= 2 && pods.values().all(|it| it.restarts == 0),
        "{pods:?}"
    );
}

/// Waits until three members are updated, and the member list has the expected scheme.
pub(crate) fn await_peer_tls(ns: &Namespace, is_enabled: bool) {
    poll(TWO_ROLLING_UPDATES, PAUSE, "peer TLS is switched", || {
        assert_quorum(ns);
        let leases = ns.list("leases");
        let reported = leases.iter().filter_map(|it| {
            it["metadata"]["annotations"][druid_api::names::PEER_TLS_ENABLED].as_str()
        });
        let switched = reported.filter(|it| it.parse() == Ok(is_enabled)).count();
        (switched == 3 && ns.etcd("main")["status"]["lastOperation"]["state"] == "Succeeded")
            .then_some(())
    });
}

/// Rotates the CAs while the writer follows its Secret. Calls `on_step` whenever the stored rotation changes.
pub(crate) fn rotate(
    ns: &Namespace,
    mut writer: Writer,
    client_wait: &str,
    mut on_step: impl FnMut(&str),
) -> Writer {
    let (old, since) = (credentials(ns, "main-client-tls"), ns.mark());
    let (mut loaded, mut step) = (old.clone(), String::new());
    Shell::new(ns).run(
        &format!("kubectl druid rotate-ca main --client-wait {client_wait}"),
        0,
    );
    while let Some(changed) = poll(TWO_ROLLING_UPDATES, PAUSE, "the rotation advances", || {
        assert_quorum(ns);
        let task = ns
            .list(TASKS)
            .into_iter()
            .find(|it| it["spec"]["config"]["rotateCA"].is_object())?;
        let state = text(&task["status"]["state"]);
        assert!(state != "Failed" && state != "Rejected", "{task:#}");
        let (secret, stored) = (
            credentials(ns, "main-client-tls"),
            read(ns, "main-ca-keys")("rotation.json"),
        );
        let is_changed = secret.ca != loaded.ca || secret.key != loaded.key || stored != step;
        (is_changed || state == "Succeeded").then(|| is_changed.then_some((secret, stored)))
    }) {
        if changed.1 != step {
            on_step(&changed.1);
        }
        writer.check_gap(&changed.1);
        writer = writer.move_to(address(ns, changed.0.clone()));
        if changed.0.key != loaded.key {
            refresh_volumes(ns, "reissued");
        }
        (loaded, step) = changed;
    }
    assert!(!loaded.ca.contains(&old.ca));
    assert!(
        etcd::version(&address(
            ns,
            Tls {
                ca: loaded.ca,
                ..old
            }
        ))
        .is_err()
    );
    assert_eq!(
        ns.restarts_since(since).into_values().collect::<Vec<_>>(),
        [2; 3]
    );
    writer
}

#[test]
fn a_client_with_the_generated_secret_loses_no_write_during_a_renewal_and_a_ca_rotation() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "tls-managed");
    let mut spec = ns.spec("main");
    spec["tls"] = json!({ "managed": true });
    ns.ready("main", &spec);
    let client = credentials(&ns, "main-client-tls");
    let writer = Writer::start(address(&ns, client.clone()));
    let peer = Tls {
        ca: client.ca.clone(),
        ..credentials(&ns, "main-peer-tls")
    };
    for refused in [Address::plain(ns.client("main")), address(&ns, peer)] {
        assert!(etcd::version(&refused).is_err());
    }

    let before = ns.pods("main");
    ns.kubectl(&[
        "annotate",
        "secrets",
        "--all",
        "druid.gardener.cloud/issued-for-",
    ]);
    eventually("the client certificate is renewed", || {
        (credentials(&ns, "main-client-tls").key != client.key).then_some(())
    });
    ns.patch(
        "main",
        &json!({ "spec": { "tls": { "dnsNames": ["etcd.example.org"] } } }),
    );
    ns.await_ready("main");
    refresh_volumes(&ns, "renewed");
    let renewed = Tls {
        name: "etcd.example.org".to_owned(),
        ..credentials(&ns, "main-client-tls")
    };
    let writer = writer.move_to(address(&ns, renewed));
    assert_eq!(ns.pods("main"), before);

    rotate(&ns, writer, "0s", |_| {}).finish();
    Shell::new(&ns).run("kubectl druid snapshot main --full --wait", 0);
    check_access_without_a_certificate(&ns);
}

/// Prometheus and the plugin have no client certificate.
fn check_access_without_a_certificate(ns: &Namespace) {
    let shell = Shell::new(ns);
    let get = format!(
        "kubectl get --raw /api/v1/namespaces/{}/pods/https:main-0:8080/proxy",
        ns.name
    );
    shell.run(
        &format!("{get}/member/metrics | grep '^etcd_server_has_leader 1'"),
        0,
    );
    let refusal = shell.output(&format!("! {get}/backup/restorable 2>&1"));
    assert!(refusal.contains("ClientCertificate"), "{refusal}");
    let plan = shell.output("kubectl druid restore-plan main -o json");
    let plan: serde_json::Value = serde_json::from_str(&plan).unwrap();
    assert!(plan["restoredSize"].is_u64(), "{plan:#}");
}

#[test]
#[ignore = "slow: a CA rotation waits until the kubelet has refreshed the Secret volumes on its own"]
fn a_single_member_gets_certificates_and_a_rotation_replaces_lost_ca_keys() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "tls-lost-ca");
    ns.ready("main", &ns.single("main"));
    let writer = Writer::start(Address::plain(ns.client("main")));

    let shell = Shell::new(&ns);
    let enable_managed_tls = blocks("guides/tls.md").into_iter().next();
    shell.follow(enable_managed_tls);
    let writer = writer.move_to(address(&ns, credentials(&ns, "main-client-tls")));

    ns.kubectl(&["delete", "secret", "main-ca-keys", "--wait=false"]);
    ns.kubectl(&[
        "patch",
        "secret",
        "main-ca-keys",
        "--type=merge",
        "-p",
        r#"{"metadata":{"finalizers":null}}"#,
    ]);
    ns.until("main", "reports the loss", |it| {
        it["status"]["lastErrors"]
            .to_string()
            .contains("rotate-ca")
            .then_some(())
    });

    let since = ns.mark();
    shell.run(
        "kubectl druid rotate-ca main --client-wait 0s --limit 6m --wait",
        0,
    );
    assert_eq!(ns.restarts_since(since)["main-0"], 2);
    writer
        .move_to(address(&ns, credentials(&ns, "main-client-tls")))
        .finish();
}
