//! Tests of TLS between the operator and the sidecars.

use std::path::{Path, PathBuf};
use std::time::Duration;

use druid_common::web::serve::tls::Certificates;
use druid_common::web::{HttpClient, Trust};
use druid_operator_core::render::CLIENT_CA;
use http::StatusCode;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};

use super::fixture::{Fixture, codes};
use super::scripted::{Scripted, SnapshotBehavior};
use super::sidecar::Sidecar;
use crate::sidecar_client::Sidecars;
use test_support::etcd::free_ports;

/// Returns a CA in PEM format, and the paths of a certificate for `name` and its key.
fn certificates(directory: &Path, name: &str) -> (String, [PathBuf; 2]) {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let pem = params.self_signed(&key).unwrap().pem();
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new([name.to_owned()]).unwrap();
    let certificate = params.signed_by(&key, &issuer).unwrap();
    let (cert, private) = (directory.join("crt"), directory.join("key"));
    std::fs::write(&cert, certificate.pem()).unwrap();
    std::fs::write(&private, key.serialize_pem()).unwrap();
    (pem, [cert, private])
}

async fn stateful_set(fixture: &Fixture, volumes: Value) {
    let object: StatefulSet = serde_json::from_value(json!({
        "metadata": { "name": "main" },
        "spec": {
            "serviceName": "main-peer", "selector": { "matchLabels": { "a": "b" } },
            "template": {
                "metadata": { "labels": { "a": "b" } },
                "spec": {
                    "containers": [{ "name": "etcd", "image": "etcd" }], "volumes": volumes,
                },
            },
        },
    }))
    .unwrap();
    let api = fixture.api::<StatefulSet>();
    let _ = api.delete("main", &DeleteParams::default()).await;
    api.create(&PostParams::default(), &object).await.unwrap();
}

async fn secret(fixture: &Fixture, name: &str, data: &[(&str, &str)]) {
    let data: serde_json::Map<_, _> = data
        .iter()
        .map(|(key, value)| ((*key).to_owned(), json!(value)))
        .collect();
    let object: Secret = serde_json::from_value(json!({
        "metadata": { "name": name }, "stringData": data,
    }))
    .unwrap();
    let api = fixture.api::<Secret>();
    api.create(&PostParams::default(), &object).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn sidecar_is_verified_with_the_ca_of_its_pods() {
    let fixture = Fixture::new("tls").await;
    let directory = tempfile::tempdir().unwrap();
    let (ca, [cert, key]) = certificates(directory.path(), "main-client.tls");
    let flags = [
        format!("--server-cert={}", cert.display()),
        format!("--server-key={}", key.display()),
    ];
    let trust = Trust {
        ca: ca.clone().into_bytes(),
        pair: None,
    };
    let http_client = HttpClient::for_server(&trust, "main-client.tls", "main-local").unwrap();
    let sidecar = Sidecar::start(&http_client, "https", &flags).await;
    let backup = json!({
        "store": { "prefix": "p" },
        "tls": {
            "tlsCASecretRef": { "name": "of-the-spec" },
            "serverTLSSecretRef": { "name": "server" },
        },
    });
    fixture.etcd_with("main", sidecar.port, backup).await;
    let _operator = fixture.operator();
    let elsewhere = tempfile::tempdir().unwrap();
    let (other, _) = certificates(elsewhere.path(), "main-client.tls");
    secret(&fixture, "live", &[("ca.crt", &ca)]).await;
    secret(&fixture, "odd", &[("bundle.crt", "no certificate")]).await;
    secret(&fixture, "keyless", &[("tls.crt", &ca)]).await;
    secret(&fixture, "others", &[("bundle.crt", &other)]).await;
    let of =
        |name: &str| json!([{ "name": "backup-restore-ca", "secret": { "secretName": name } }]);

    for (name, volumes, state, code) in [
        ("no-volume", json!([]), "Failed", Some("ERR_GET_CA_SECRET")),
        (
            "missing",
            of("missing"),
            "Failed",
            Some("ERR_GET_CA_SECRET"),
        ),
        (
            "keyless",
            of("keyless"),
            "Failed",
            Some("ERR_CA_DATA_KEY_NOT_FOUND"),
        ),
        ("odd", of("odd"), "Failed", Some("ERR_APPEND_CA_CERTS")),
        (
            "others",
            of("others"),
            "Failed",
            Some("ERR_EXECUTE_HTTP_REQUEST"),
        ),
        ("live", of("live"), "Succeeded", None),
    ] {
        stateful_set(&fixture, volumes).await;
        let delta = json!({ "type": "delta", "timeoutSecondsDelta": 10 });
        fixture.snapshot(name, "main", delta).await;
        let status = fixture
            .when(name, |it| it["status"]["state"] == state)
            .await["status"]
            .clone();

        assert_eq!(last_cause(&status), code, "{name}: {status:#}");
    }
}

/// Returns the code of the last error, apart from the timeout that follows it if the deadline interrupts an attempt.
fn last_cause(status: &Value) -> Option<&str> {
    let is_timeout = |error: &Value| {
        let description = error["description"].as_str().unwrap();
        description.contains("timed out after")
    };

    let errors = status["lastErrors"].as_array()?;
    errors.iter().rfind(|error| !is_timeout(error))?["code"].as_str()
}

/// Creates a pod with the fields that sidecar discovery reads.
async fn pod(fixture: &Fixture, name: &str, address: &str) {
    let set = fixture.api::<StatefulSet>().get("main").await.unwrap();
    let template = set.spec.as_ref().unwrap().template.spec.as_ref();
    let object: Pod = serde_json::from_value(json!({
        "metadata": {
            "name": name, "labels": druid_operator_core::render::owner_labels("main"),
            "ownerReferences": [{
                "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "main",
                "uid": set.uid().unwrap(), "controller": true,
            }],
        },
        "spec": {
            "containers": [{
                "name": "backup-restore", "image": "etcd",
                "env": [{ "name": CLIENT_CA, "value": "ca.crt" }],
            }],
            "volumes": template.unwrap().volumes,
            "automountServiceAccountToken": false,
        },
    }))
    .unwrap();
    let api = fixture.api::<Pod>();
    api.create(&PostParams::default(), &object).await.unwrap();
    let status = json!({ "status": { "podIP": address, "podIPs": [{ "ip": address }] } });
    let (params, patch) = (PatchParams::default(), Patch::Merge(&status));
    api.patch_status(name, &params, &patch).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn only_the_leaders_sidecar_gets_the_request() {
    let fixture = Fixture::new("leading").await;
    let directory = tempfile::tempdir().unwrap();
    // As with kcp, the certificate lacks the name of the client Service.
    let (ca, [cert, key]) = certificates(directory.path(), "main-local");
    let port = free_ports(1)[0];
    // The response of a sidecar that cannot verify the leader's certificate.
    let no = [SnapshotBehavior::Says(405, "BadSignature")];
    let takes = [SnapshotBehavior::Takes(Duration::ZERO)];
    let sidecar = |address: &str, leads, does| {
        let certificates = Certificates::read(&cert, &key).unwrap();
        let address = format!("{address}:{port}");
        async move { Scripted::at(&address, Some(certificates), leads, does).await }
    };
    let follower = sidecar("127.0.0.2", false, &no[..]).await;
    let leader = sidecar("127.0.0.3", true, &takes[..]).await;
    let backup = json!({
        "store": { "prefix": "p" }, "port": port,
        "tls": {
            "tlsCASecretRef": { "name": "own" }, "serverTLSSecretRef": { "name": "server" },
        },
    });
    fixture.etcd_with("main", port, backup).await;
    secret(&fixture, "own", &[("ca.crt", &ca)]).await;
    let own = json!([{ "name": "backup-restore-ca", "secret": { "secretName": "own" } }]);
    stateful_set(&fixture, own).await;
    pod(&fixture, "main-0", "127.0.0.2").await;
    pod(&fixture, "main-1", "127.0.0.3").await;
    let _operator = fixture.operator_that_finds(Sidecars::pods());
    for name in ["one", "two", "three"] {
        fixture
            .snapshot(name, "main", json!({ "type": "full" }))
            .await;
        let status = fixture.state(name, "Succeeded").await;
        assert_eq!(codes(&status), Vec::<&str>::new(), "{status:#}");
    }
    assert_eq!((leader.posts(), follower.posts()), (3, 0));

    // Without a leader, no snapshot is requested, and the error lists each sidecar's role.
    leader.set_leader(false);
    fixture
        .snapshot("nobody", "main", json!({ "type": "full" }))
        .await;
    let status = fixture
        .when("nobody", |it| it["status"]["failedAttempts"] == 1)
        .await;
    let text = status["status"]["lastErrors"][0]["description"].as_str();
    let text = text.unwrap();
    assert!(
        text.contains("main-0 is not the leader, main-1 is not the leader"),
        "{text}"
    );
    leader.set_leader(true);
    fixture.state("nobody", "Succeeded").await;
    assert_eq!((leader.posts(), follower.posts()), (4, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn sidecar_with_client_authentication_accepts_the_operator() {
    let fixture = Fixture::new("known").await;
    let directory = tempfile::tempdir().unwrap();
    let (ca, [cert, key]) = certificates(directory.path(), "main-client.known");
    let clients = directory.path().join("ca.crt");
    std::fs::write(&clients, &ca).unwrap();
    let flags = [
        format!("--server-cert={}", cert.display()),
        format!("--server-key={}", key.display()),
        format!("--server-client-ca={}", clients.display()),
    ];
    let elsewhere = tempfile::tempdir().unwrap();
    let (_, [other, its_key]) = certificates(elsewhere.path(), "main-client.known");
    let read = |path: &Path| std::fs::read(path).unwrap();
    let unknown_member = |pair| {
        let ca = ca.clone().into_bytes();
        HttpClient::for_server(&Trust { ca, pair }, "main-client.known", "main-local").unwrap()
    };
    let nobody = unknown_member(None);
    let sidecar = Sidecar::start(&nobody, "https", &flags).await;
    let base = format!("https://127.0.0.1:{}", sidecar.port);
    for http_client in [
        &nobody,
        &unknown_member(Some((read(&other), read(&its_key)))),
    ] {
        for (path, status) in [
            ("/snapshot/full", StatusCode::FORBIDDEN),
            ("/snapshot/delta", StatusCode::FORBIDDEN),
            ("/snapshot/latest", StatusCode::OK),
            // The etcd wrapper runs in the same pod and has no client certificate.
            ("/initialization/status", StatusCode::OK),
        ] {
            let answer = http_client
                .get(&format!("{base}{path}"), Duration::from_secs(10))
                .await;
            assert_eq!(answer.unwrap().status, status, "{path}");
        }
    }
    assert_eq!(sidecar.fulls().len(), 1);

    let backup = json!({
        "store": { "prefix": "p" }, "port": sidecar.port,
        "tls": {
            "tlsCASecretRef": { "name": "own" }, "serverTLSSecretRef": { "name": "server" },
            "clientTLSSecretRef": { "name": "client" },
        },
    });
    fixture.etcd_with("main", sidecar.port, backup).await;
    secret(&fixture, "own", &[("ca.crt", &ca)]).await;
    let [cert, key] = [&cert, &key].map(|it| String::from_utf8(read(it)).unwrap());
    secret(&fixture, "client", &[("tls.crt", &cert), ("tls.key", &key)]).await;
    let volume = |name: &str, of: &str| json!({ "name": name, "secret": { "secretName": of } });
    let volumes = [
        volume("backup-restore-ca", "own"),
        volume("backup-restore-client-tls", "client"),
    ];
    stateful_set(&fixture, json!(volumes)).await;
    pod(&fixture, "main-0", "127.0.0.2").await;
    let _operator = fixture.operator_that_finds(Sidecars::pods());
    fixture
        .snapshot("one", "main", json!({ "type": "full" }))
        .await;
    fixture.state("one", "Succeeded").await;
}
