//! Handles what server-side apply cannot repair: Service ports, owner references and immutable StatefulSet fields.
//!
//! Server-side apply merges ports by number and protocol. If a number was changed, it keeps that port and adds the
//! rendered port, and the API server rejects the duplicate name. The port list is therefore replaced first.

use druid_api::names;
use serde_json::{Value, json};

use super::difference::Difference;

const PORTS: &str = "/spec/ports";

/// A change to one of these StatefulSet fields makes the API server reject the whole update.
const IMMUTABLE_FIELDS: [&str; 4] = [
    "podManagementPolicy",
    "selector",
    "serviceName",
    "volumeClaimTemplates",
];

const EVICTION_POLICY: &str = "unhealthyPodEvictionPolicy";

/// Returns the rendered object with those fields of the existing object that an apply must not change.
pub fn applicable(mut rendered: Value, existing: &Value) -> Value {
    // Lowering a raised budget requires the checks that `etcds::evictions` describes.
    let is_blocking = existing["metadata"]["annotations"][names::EVICTIONS_BLOCKED_BY].is_string();
    if rendered["kind"] == "PodDisruptionBudget" && is_blocking {
        rendered["spec"]["minAvailable"] = existing["spec"]["minAvailable"].clone();
        if let Some(spec) = rendered["spec"].as_object_mut() {
            spec.remove(EVICTION_POLICY);
        }
    }

    if rendered["kind"] != "StatefulSet" {
        return rendered;
    }
    if let Some(Value::Object(spec)) = rendered.get_mut("spec") {
        for field in IMMUTABLE_FIELDS {
            match existing["spec"].get(field) {
                Some(kept) => drop(spec.insert(field.to_owned(), kept.clone())),
                None => drop(spec.remove(field)),
            }
        }
    }
    rendered
}

/// Returns the merge patch to send before `rendered` is applied, if any. It applies only to the observed resource
/// version.
pub fn before_apply(rendered: &Value, existing: &Value, drift: &[Difference]) -> Option<Value> {
    let of_ports = |it: &Difference| {
        let rest = it.path.strip_prefix(PORTS);
        rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
    };
    let unchanged =
        json!({ "metadata": { "resourceVersion": existing["metadata"]["resourceVersion"] } });
    let mut patch = unchanged.clone();
    if rendered["kind"] == "Service" && drift.iter().any(of_ports) {
        patch["spec"] = json!({ "ports": rendered["spec"]["ports"] });
    }
    // Server-side apply keeps a field that a merge patch has written, as the one that unblocks evictions does.
    if existing["spec"][EVICTION_POLICY].is_string() && rendered["spec"][EVICTION_POLICY].is_null()
    {
        patch["spec"] = json!({ EVICTION_POLICY: null });
    }
    // Server-side apply keeps an owner reference that another field manager, such as etcd-druid, has written.
    let detached_from = &rendered["metadata"]["annotations"][names::OWNER_UID];
    let owners = existing["metadata"]["ownerReferences"]
        .as_array()
        .into_iter()
        .flatten();
    let (detached, kept): (Vec<_>, Vec<_>) = owners.partition(|it| it["uid"] == *detached_from);
    if !detached.is_empty() {
        patch["metadata"]["ownerReferences"] = json!(kept);
    }
    (patch != unchanged).then_some(patch)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(path: &str) -> Difference {
        Difference {
            path: path.to_owned(),
            theirs: Some(json!(1)),
            ours: Some(json!(2)),
        }
    }

    #[test]
    fn detached_object_loses_only_the_reference_to_its_etcd() {
        let rendered = json!({ "metadata": { "annotations": { names::OWNER_UID: "etcd" } } });
        let existing =
            json!({ "metadata": { "ownerReferences": [{ "uid": "etcd" }, { "uid": "other" }] } });
        let patch = before_apply(&rendered, &existing, &[]).unwrap();
        assert_eq!(
            patch["metadata"]["ownerReferences"],
            json!([{ "uid": "other" }])
        );
        assert_eq!(before_apply(&json!({}), &existing, &[]), None);
    }

    #[test]
    fn an_eviction_policy_that_is_no_longer_rendered_is_removed() {
        let with_policy = json!({ "spec": { EVICTION_POLICY: "AlwaysAllow" } });
        let patch = before_apply(&json!({ "spec": {} }), &with_policy, &[]).unwrap();

        assert_eq!(patch["spec"], json!({ EVICTION_POLICY: null }));
        assert_eq!(before_apply(&with_policy, &with_policy, &[]), None);
    }

    #[test]
    fn stateful_set_keeps_its_immutable_fields() {
        let set = |size: &str, image: &str| {
            json!({ "kind": "StatefulSet", "spec": {
                "template": image, "volumeClaimTemplates": [size], "selector": {},
            } })
        };
        let mut rendered = set("32Gi", "new");
        rendered["spec"]["serviceName"] = json!("main-peer");
        assert_eq!(
            applicable(rendered, &set("16Gi", "old")),
            set("16Gi", "new")
        );
        let other = json!({ "kind": "Service", "spec": { "selector": { "a": "b" } } });
        assert_eq!(applicable(other.clone(), &json!({ "spec": {} })), other);
    }

    #[test]
    fn only_the_ports_of_a_service_are_replaced_before_it_is_applied() {
        let ports = json!([{ "name": "client", "port": 2379 }]);
        let service = json!({ "kind": "Service", "spec": { "ports": ports, "type": "ClusterIP" } });
        let existing =
            json!({ "metadata": { "resourceVersion": "7" }, "spec": { "clusterIP": "c" } });
        let patch = json!({
            "metadata": { "resourceVersion": "7" }, "spec": { "ports": ports },
        });
        for path in ["/spec/ports/0/port", "/spec/ports/2", "/spec/ports"] {
            let drift = [at("/metadata/labels/a"), at(path)];
            let found = before_apply(&service, &existing, &drift);
            assert_eq!(found, Some(patch.clone()), "{path}");
        }
        for drift in [&[][..], &[at("/spec/selector/a")], &[at("/spec/portsX")]] {
            assert_eq!(before_apply(&service, &existing, drift), None, "{drift:?}");
        }
        let other = json!({ "kind": "StatefulSet", "spec": { "ports": ports } });
        assert_eq!(
            before_apply(&other, &existing, &[at("/spec/ports/0")]),
            None
        );
    }
}
