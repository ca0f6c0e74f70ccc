//! Tests the condition `AuthenticationReady`.

use druid_sidecar_core::auth::{AuthProgress, AuthReport};
use serde_json::json;

use super::*;
use crate::render::Spec;

fn spec() -> Spec {
    let etcd = json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
        "metadata": { "name": "e", "namespace": "n", "uid": "u" },
        "spec": {
            "labels": {}, "etcd": {}, "backup": {}, "replicas": 3,
            "auth": { "rootPasswordSecretRef": { "name": "root" } },
        },
    });
    Spec::parse(&serde_json::from_value(etcd).unwrap()).unwrap()
}

/// Stores the condition at `second`, and returns its status.
fn update(inputs: &mut StatusInputs, second: i64) -> String {
    let mut status = inputs.previous.clone();
    auth::note(&spec(), None, inputs, &mut status, at(second));
    inputs.previous = status;

    let condition = find(&inputs.previous, Kind::AuthenticationReady);
    condition.unwrap().status.clone()
}

#[test]
fn member_that_becomes_ready_has_time_for_its_first_report() {
    let mut inputs = inputs();
    for name in ["e-0", "e-1"] {
        inputs.leases.get_mut(&name.into()).unwrap().auth = Some(AuthReport {
            desired: Some(true),
            version: Version::new(3, 5, 27),
            has_users: true,
            empty_passwords: None,
            progress: AuthProgress::Applied,
        });
    }
    inputs.pods.get_mut("e-2").unwrap().is_ready = false;
    assert_eq!(update(&mut inputs, 0), "True");

    let last = inputs.pods.get_mut("e-2").unwrap();
    last.is_ready = true;
    last.readiness_changed_at = Some(at(5));

    assert_eq!(update(&mut inputs, 6), "True");
    assert_eq!(update(&mut inputs, 40), "Unknown");
}
