//! Each kind of TLS works with and without the others, and with the least that a spec and a certificate may contain.

use druid_common::web::{HttpClient, Trust};
use serde_json::{Value, json};

use super::managed::read;
use super::{names, secret};
use crate::operator_node::docs::Shell;
use test_support::ca::Authority;
use test_support::operator::Operator;
use test_support::operator::etcd::block;
use test_support::operator::namespace::{Namespace, condition};
use test_support::wait::TIMEOUT;

const LOCAL_NAME: &str = "main-local";

/// Creates a CA and a server certificate, and returns a TLS field without `clientTLSSecretRef`.
fn minimal_tls(ns: &Namespace, kind: &str, hosts: &[String]) -> Value {
    let authority = Authority::new();
    let (certificate, key) = authority.issue(hosts);
    let ca = format!("{kind}-ca");
    let data_key = format!("{kind}.pem");
    ns.operator.cluster.apply(&[
        secret(ns, &ca, &[(&data_key, &authority.pem)]),
        secret(ns, kind, &[("tls.crt", &certificate), ("tls.key", &key)]),
    ]);

    json!({
        "tlsCASecretRef": { "name": ca, "dataKey": data_key },
        "serverTLSSecretRef": { "name": kind },
    })
}

/// Returns a spec with the settings that the name of the namespace lists.
fn spec(ns: &Namespace) -> Value {
    let mut spec = ns.spec("main");
    for setting in ns.name.split('-').skip(1) {
        match setting {
            "client" => spec["etcd"]["clientUrlTls"] = minimal_tls(ns, setting, &names(ns.name)),
            "peer" => spec["etcd"]["peerUrlTls"] = minimal_tls(ns, setting, &names(ns.name)),
            // kcp's certificate has no name that resolves outside the pod.
            "backup" => {
                spec["backup"]["tls"] = minimal_tls(ns, setting, &[LOCAL_NAME.to_owned()]);
            }
            "serveronly" => spec["etcd"]["serverOnlyTLS"] = json!(true),
            "single" => spec["replicas"] = json!(1),
            other => panic!("unknown setting {other}"),
        }
    }
    spec
}

fn check_backups(ns: &Namespace, has_tls: bool) {
    ns.until("main", "has a scheduled backup", |etcd| {
        (condition(etcd, "BackupReady") == "True").then_some(())
    });

    let shell = Shell::new(ns);
    shell.run("kubectl druid snapshot main --full --wait", 0);
    shell.run(
        "kubectl druid restore-plan main -o json | grep 'restoredSize.: *[0-9]'",
        0,
    );
    let findings = shell.output("kubectl druid doctor main -o json || true");
    assert!(
        findings.contains("verdict") && !findings.contains("CertificateName"),
        "{findings}"
    );

    // The followers forward the request.
    let scheme = if has_tls { "https" } else { "http" };
    let trust = if has_tls {
        sidecar_trust(ns)
    } else {
        Trust::default()
    };
    for pod in ns.pods("main").keys() {
        let address = ns.operator.cluster.pod(ns.name, pod);
        let url = format!("{scheme}://{address}:8080/snapshot/full");
        let client = HttpClient::for_server(&trust, LOCAL_NAME, LOCAL_NAME).unwrap();
        let response = block(client.get(&url, TIMEOUT)).unwrap();
        let snapshot = String::from_utf8_lossy(&response.body);
        assert!(snapshot.contains(r#""kind":"Full""#), "{snapshot}");
    }
}

/// The operator's manifests make the sidecars require a client certificate.
fn sidecar_trust(ns: &Namespace) -> Trust {
    let own = read(ns, "backup");
    Trust {
        ca: read(ns, "backup-ca")("backup.pem").into(),
        pair: Some((own("tls.crt").into(), own("tls.key").into())),
    }
}

#[test]
#[ignore = "slow: etcd and the sidecars complete real handshakes with each combination of TLS flags"]
fn each_combination_of_tls_fields_starts_and_takes_backups() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();

    // The clusters of a batch start together. A batch has at most five members, to leave CPU time for other tests.
    let batches: [&[&str]; 3] = [
        &["tls-client", "tls-single-peer"],
        &["tls-backup", "tls-single-client-peer-serveronly"],
        &[
            "tls-client-peer-backup-serveronly",
            "tls-single-client-backup",
            "tls-single-peer-backup",
        ],
    ];
    for batch in batches {
        let mut started = Vec::new();
        for name in batch {
            let ns = Namespace::new(operator.clone(), name);
            let spec = spec(&ns);
            ns.create("main", &spec);
            started.push((ns, spec));
        }

        for (ns, spec) in started {
            ns.await_ready("main");
            check_backups(&ns, spec["backup"]["tls"].is_object());
        }
    }
}
