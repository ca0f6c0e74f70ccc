//! Fingerprints the parts of an Etcd's spec that affect its pods.

use std::fmt::Write as _;

use druid_api::EtcdSpec;
use druid_upgrade::etcd::member_template::TemplateHash;
use druid_util::sha256::Sha256;
use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::Value;

use crate::render::RESTORE_WINDOW;

/// Spec fields that require no restart: they concern other objects or the replica count, or are immutable.
const IGNORED_FIELDS: [&[&str]; 12] = [
    &["replicas"],
    &["persistentVolumeClaimRetentionPolicy"],
    &["upgrade"],
    &["maintenance"],
    // The Secret references that it expands to are part of the fingerprint.
    &["tls"],
    &["selector"],
    &["storageClass"],
    &["storageCapacity"],
    &["volumeClaimTemplate"],
    &["etcd", "clientService"],
    &["backup", "snapshotCompaction"],
    &["backup", "verificationSchedule"],
];

/// The length of a fingerprint, in hexadecimal digits.
const DIGITS: usize = 16;

/// Returns the fingerprint of the spec fields that affect pods. It ignores the rendered objects, because a new image
/// vector or druid version alone must not restart members.
///
/// # Errors
/// Fails if the spec cannot be serialized.
pub fn template_hash(spec: &EtcdSpec) -> Result<TemplateHash, serde_json::Error> {
    let mut fields = serde_json::to_value(spec)?;
    for path in IGNORED_FIELDS {
        remove(&mut fields, path);
    }

    // With `spec.auth`, this name is a flag of the sidecar.
    if spec.auth.is_some()
        && let Some(tls) = &spec.tls
        && let Some(name) = &tls.client_common_name
    {
        fields["clientCommonName"] = name.as_str().into();
    }
    Ok(TemplateHash(fingerprint(&fields)))
}

/// Returns the fingerprint of the pod spec in a StatefulSet as the API server stores it, with its images and with
/// whatever mutating webhooks have added. It ignores the configuration checksum, which changes with the number of
/// members. It also ignores the limits of etcd's readiness probe and the default restore window, which do not justify a
/// restart.
pub fn pod_spec_hash(set: &StatefulSet) -> Result<String, serde_json::Error> {
    let mut pod = set.spec.as_ref().and_then(|it| it.template.spec.clone());

    let mut containers = pod.iter_mut().flat_map(|pod| &mut pod.containers);
    let etcd = containers.find(|container| container.name == "etcd");
    if let Some(probe) = etcd.and_then(|container| container.readiness_probe.as_mut()) {
        // The fingerprints that earlier versions have stored contain these values.
        probe.failure_threshold = Some(5);
        probe.timeout_seconds = Some(1);
    }

    let containers = pod.iter_mut().flat_map(|pod| &mut pod.containers);
    for variables in containers.filter_map(|container| container.env.as_mut()) {
        variables.retain(|variable| variable.name != RESTORE_WINDOW);
    }

    Ok(fingerprint(&serde_json::to_value(pod)?))
}

fn fingerprint(value: &Value) -> String {
    let mut digest = Sha256::new();
    feed(value, &mut digest);
    let digest = digest.finalize();
    let mut text = String::new();
    for byte in digest.iter().take(DIGITS / 2) {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    text
}

fn remove(value: &mut Value, path: &[&str]) {
    let Some((last, parents)) = path.split_last() else {
        return;
    };
    let inner = parents
        .iter()
        .try_fold(value, |value, name| value.get_mut(*name));
    if let Some(Value::Object(object)) = inner {
        object.remove(*last);
    }
}

/// Hashes a value with its keys sorted.
fn feed(value: &Value, digest: &mut Sha256) {
    match value {
        Value::Object(object) => {
            let mut sorted: Vec<_> = object.iter().filter(|(_, it)| !it.is_null()).collect();
            sorted.sort_by_key(|(name, _)| *name);
            digest.update(b"{");
            for (name, value) in sorted {
                digest.update(Value::from(name.as_str()).to_string());
                feed(value, digest);
            }
            digest.update(b"}");
        }
        Value::Array(list) => {
            digest.update(b"[");
            for value in list {
                feed(value, digest);
                digest.update(b",");
            }
            digest.update(b"]");
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            digest.update(value.to_string());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of(spec: Value) -> TemplateHash {
        template_hash(&serde_json::from_value(spec).unwrap()).unwrap()
    }

    fn plain() -> Value {
        json!({
            "replicas": 3, "labels": { "a": "b" }, "etcd": { "quota": "8Gi" }, "backup": {},
        })
    }

    #[test]
    fn ignored_fields_keep_the_hash() {
        let base = of(plain());
        assert_eq!(base.0.len(), DIGITS);
        for (path, value) in [
            ("/replicas", json!(1)),
            (
                "/persistentVolumeClaimRetentionPolicy",
                json!({ "whenScaled": "Delete" }),
            ),
            ("/upgrade", json!({ "paused": true })),
            ("/storageCapacity", json!("25Gi")),
            ("/storageClass", json!("fast")),
            ("/volumeClaimTemplate", json!("data")),
            ("/etcd/clientService", json!({ "labels": { "c": "d" } })),
            (
                "/backup/snapshotCompaction",
                json!({ "eventsThreshold": 5 }),
            ),
        ] {
            let mut spec = plain();
            let (parent, name) = path.rsplit_once('/').unwrap();
            spec.pointer_mut(parent).unwrap()[name] = value;
            assert_eq!(of(spec), base, "{path}");
        }
    }

    #[test]
    fn new_probe_limits_keep_the_stored_fingerprint() {
        let pod = |failures: i32, timeout: i32| {
            let probe = json!({ "failureThreshold": failures, "timeoutSeconds": timeout });
            json!({ "containers": [{ "name": "etcd", "readinessProbe": probe }] })
        };
        let stored = fingerprint(&pod(5, 1));

        let set = json!({ "spec": { "selector": {}, "template": { "spec": pod(2, 3) } } });
        let set = serde_json::from_value(set).unwrap();
        assert_eq!(pod_spec_hash(&set).unwrap(), stored);
    }

    #[test]
    fn pod_settings_change_the_hash() {
        let base = of(plain());
        for (path, value) in [
            ("/labels/a", json!("c")),
            ("/annotations", json!({ "x": "y" })),
            ("/etcd/quota", json!("9Gi")),
            ("/etcd/image", json!("other:v3.5.27")),
            ("/etcd/resources", json!({ "requests": { "cpu": "1" } })),
            ("/backup/deltaSnapshotPeriod", json!("1m")),
            ("/priorityClassName", json!("high")),
            ("/runAsRoot", json!(true)),
        ] {
            let mut spec = plain();
            let (parent, name) = path.rsplit_once('/').unwrap();
            spec.pointer_mut(parent).unwrap()[name] = value;
            assert_ne!(of(spec), base, "{path}");
        }
    }

    #[test]
    fn the_default_restore_window_restarts_no_member() {
        let hash = |names: &[&str]| {
            let env: Vec<_> = names
                .iter()
                .map(|name| serde_json::json!({ "name": name }))
                .collect();
            let pod =
                serde_json::json!({ "containers": [{ "name": "backup-restore", "env": env }] });
            let set = serde_json::json!({ "spec": { "template": { "spec": pod } } });
            pod_spec_hash(&serde_json::from_value(set).unwrap()).unwrap()
        };
        assert_eq!(hash(&["A"]), hash(&["A", RESTORE_WINDOW]));
        assert_ne!(hash(&["A"]), hash(&["A", "B"]));
    }
}
