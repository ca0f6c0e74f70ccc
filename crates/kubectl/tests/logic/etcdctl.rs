//! Tests which member and which certificate `kubectl druid etcdctl` selects.
#![allow(clippy::unwrap_used, reason = "a test that cannot read fails")]

use druid_kubectl::logic::etcdctl::{ClientAccess, EtcdctlProblem};
use druid_upgrade::problem::Diagnostic as _;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

fn access(edit: impl FnOnce(&mut Value)) -> Result<ClientAccess, EtcdctlProblem> {
    let mut etcd = json!({
        "metadata": { "name": "main", "namespace": "shoot", "uid": "u" },
        "spec": { "labels": { "a": "b" }, "replicas": 3, "etcd": {}, "backup": {} },
    });
    edit(&mut etcd);
    ClientAccess::from_etcd(&etcd.into())
}

fn files(access: ClientAccess) -> [String; 3] {
    let files = access.tls.unwrap().files;
    files.map(|file| format!("{} {}/{}", file.flag, file.secret, file.key))
}

fn pod(name: &str, ready: &str) -> Pod {
    let status = json!({ "conditions": [{ "type": "Ready", "status": ready }] });
    serde_json::from_value(json!({ "metadata": { "name": name }, "status": status })).unwrap()
}

#[test]
fn connections_take_turns_on_the_ready_members() {
    let access = access(|_| ()).unwrap();
    let pods = [
        pod("main-0", "False"),
        pod("main-1", "True"),
        pod("main-2", "True"),
        pod("main-query-abcde", "True"),
    ];

    let selected = [0, 1, 2].map(|connection| access.select_pod(&pods, connection).unwrap());
    assert_eq!(selected, ["main-1", "main-2", "main-1"]);

    let refusal = access.select_pod(&pods[..1], 0).unwrap_err();
    assert_eq!(refusal.code(), "NoReadyMember");
}

#[test]
fn managed_tls_uses_the_certificate_of_applications_and_never_that_of_druids_user() {
    let access = access(|etcd| {
        etcd["spec"]["tls"] = json!({ "managed": true });
        etcd["spec"]["auth"] = json!({ "rootPasswordSecretRef": { "name": "root" } });
    });

    let expected = [
        "cacert main-client-tls/ca.crt",
        "cert main-client-tls/tls.crt",
        "key main-client-tls/tls.key",
    ];
    assert_eq!(files(access.unwrap()), expected);
}

#[test]
fn own_certificates_come_from_the_referenced_secrets() {
    let access = access(|etcd| {
        etcd["spec"]["etcd"]["clientUrlTls"] = json!({
            "tlsCASecretRef": { "name": "ca", "dataKey": "bundle.crt" },
            "serverTLSSecretRef": { "name": "server" },
            "clientTLSSecretRef": { "name": "client" },
        });
    });

    let expected = [
        "cacert ca/bundle.crt",
        "cert client/tls.crt",
        "key client/tls.key",
    ];
    assert_eq!(files(access.unwrap()), expected);
}

#[test]
fn pending_tls_setting_is_not_used() {
    let access = access(|etcd| {
        etcd["status"] = json!({ "observedGeneration": 1, "observedSpec": etcd["spec"] });
        etcd["metadata"]["generation"] = json!(2);
        etcd["spec"]["tls"] = json!({ "managed": true });
    });
    assert_eq!(access.unwrap().scheme(), "http");
}

#[test]
fn hibernated_etcd_is_refused() {
    let access = access(|etcd| etcd["spec"]["replicas"] = json!(0));
    assert_eq!(access.unwrap_err().code(), "Hibernated");
}
