//! Models how the API server stores an object: it adds defaults and drops empty values. This allows comparing a
//! rendered object with the stored object without a request.
//!
//! Source: the defaults of Kubernetes v1.34 for the rendered kinds and fields. A test compares them with a real API
//! server. Cluster-specific values, such as addresses and UIDs, are not filled in.

use druid_util::quantity::Quantity;
use serde_json::{Map, Value, json};

use super::difference::{Difference, compare};
use super::owned::abandoned;

/// Fills in the defaults of an object.
pub fn fill(object: &mut Value) {
    let kind = object["kind"].as_str().unwrap_or_default().to_owned();
    match kind.as_str() {
        "Service" => service(&mut object["spec"]),
        "StatefulSet" => stateful_set(&mut object["spec"]),
        "Job" => job(&mut object["spec"]),
        // The other kinds have no defaults.
        _ => {}
    }
    without_empty(object);
}

/// This field is rendered as 0, which the API server does not store.
const OMITTED_WHEN_ZERO: &str = "initialDelaySeconds";

/// The paths, by kind, that are compared as a single value regardless of field managers.
const ATOMIC_PATHS: [(&str, &str); 4] = [
    ("NetworkPolicy", "/spec/"),
    ("Service", "/spec/selector/"),
    ("Role", "/rules/"),
    ("RoleBinding", "/subjects/"),
];

/// Mappings that are not stored when empty.
const MAPPINGS: [&str; 6] = [
    "annotations",
    "labels",
    "limits",
    "matchLabels",
    "nodeSelector",
    "requests",
];

/// Removes the empty lists and mappings that the API server does not store.
fn without_empty(value: &mut Value) {
    match value {
        Value::Object(object) => {
            object.values_mut().for_each(without_empty);
            object.retain(|key, value| match value {
                Value::Array(list) => !list.is_empty(),
                Value::Object(inner) => !inner.is_empty() || !MAPPINGS.contains(&key.as_str()),
                Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => true,
            });
        }
        Value::Array(list) => list.iter_mut().for_each(without_empty),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Returns what would change if `manager` applied the rendered object: fields that differ, and fields that it applied
/// earlier and no longer renders. The result is empty if and only if no request is needed.
///
/// Fields that others added are ignored, except under atomic paths: an extra selector label makes a Service select no
/// pod, and an extra rule grants members more permissions or admits more peers.
pub fn drift<T: serde::Serialize>(
    rendered: &T,
    existing: &Value,
    manager: &str,
) -> Result<Vec<Difference>, serde_json::Error> {
    let mut wanted = serde_json::to_value(rendered)?;
    fill(&mut wanted);
    let mut all = compare(existing, &wanted);
    let kind = wanted["kind"].as_str().unwrap_or_default();
    let is_atomic = |it: &Difference| {
        let mut all = ATOMIC_PATHS.iter();
        all.any(|(of, below)| *of == kind && it.path.starts_with(below))
    };
    all.retain(|it| it.ours.is_some() || it.path.ends_with(OMITTED_WHEN_ZERO) || is_atomic(it));
    all.retain(|it| !is_normalization(it));
    all.extend(abandoned(existing, &wanted, manager));
    Ok(all)
}

/// User-defined parts of the pod spec, which are rendered verbatim.
const USER_DEFINED_PATHS: [&str; 4] = ["/env/", "/tolerations/", "/volumeMounts/", "/volumes/"];

const QUANTITIES: [&str; 3] = ["/divisor", "/sizeLimit", "/storage"];

/// Returns whether a user-defined value differs only by normalization: zero values are dropped, and `1024Mi` becomes
/// `1Gi`.
fn is_normalization(difference: &Difference) -> bool {
    let path = &difference.path;
    if !path.starts_with("/spec/template/spec/")
        || !USER_DEFINED_PATHS.iter().any(|it| path.contains(it))
    {
        return false;
    }
    match (&difference.theirs, &difference.ours) {
        (None, Some(ours)) => [json!(""), json!(false), json!(0)].contains(ours),
        (Some(Value::String(theirs)), Some(Value::String(ours))) => {
            let read = |text: &String| text.parse::<Quantity>().ok().map(|it| it.to_string());
            QUANTITIES.iter().any(|it| path.ends_with(it)) && read(theirs) == read(ours)
        }
        (_, _) => false,
    }
}

fn default(object: &mut Map<String, Value>, key: &str, value: Value) {
    object.entry(key).or_insert(value);
}

fn defaults<const N: usize>(object: &mut Map<String, Value>, all: [(&str, Value); N]) {
    for (key, value) in all {
        default(object, key, value);
    }
}

/// Iterates over the objects in a list.
fn each<'a>(
    object: &'a mut Map<String, Value>,
    key: &str,
) -> impl Iterator<Item = &'a mut Map<String, Value>> {
    let list = object.get_mut(key).and_then(Value::as_array_mut);
    list.into_iter().flatten().filter_map(Value::as_object_mut)
}

fn service(spec: &mut Value) {
    let Value::Object(spec) = spec else { return };
    defaults(
        spec,
        [
            ("internalTrafficPolicy", json!("Cluster")),
            ("sessionAffinity", json!("None")),
            ("type", json!("ClusterIP")),
        ],
    );
    for port in each(spec, "ports") {
        default(port, "protocol", json!("TCP"));
        let number = port.get("port").cloned().unwrap_or_default();
        default(port, "targetPort", number);
    }
}

fn stateful_set(spec: &mut Value) {
    let Value::Object(spec) = spec else { return };
    defaults(
        spec,
        [
            ("podManagementPolicy", json!("OrderedReady")),
            ("replicas", json!(1)),
            ("revisionHistoryLimit", json!(10)),
            ("serviceName", json!("")),
            ("updateStrategy", json!({})),
            (
                "persistentVolumeClaimRetentionPolicy",
                json!({ "whenDeleted": "Retain", "whenScaled": "Retain" }),
            ),
        ],
    );
    if let Some(Value::Object(strategy)) = spec.get_mut("updateStrategy") {
        default(strategy, "type", json!("RollingUpdate"));
    }
    for claim in each(spec, "volumeClaimTemplates") {
        defaults(
            claim,
            [
                ("apiVersion", json!("v1")),
                ("kind", json!("PersistentVolumeClaim")),
                ("status", json!({ "phase": "Pending" })),
            ],
        );
        if let Some(Value::Object(spec)) = claim.get_mut("spec") {
            default(spec, "volumeMode", json!("Filesystem"));
        }
    }
    template(spec);
}

fn job(spec: &mut Value) {
    let Value::Object(spec) = spec else { return };
    defaults(
        spec,
        [
            ("backoffLimit", json!(6)),
            ("completionMode", json!("NonIndexed")),
            ("completions", json!(1)),
            ("manualSelector", json!(false)),
            ("parallelism", json!(1)),
            ("podReplacementPolicy", json!("TerminatingOrFailed")),
            ("suspend", json!(false)),
        ],
    );
    template(spec);
}

fn template(spec: &mut Map<String, Value>) {
    let pod = spec.get_mut("template").and_then(|it| it.get_mut("spec"));
    let Some(Value::Object(pod)) = pod else {
        return;
    };
    defaults(
        pod,
        [
            ("dnsPolicy", json!("ClusterFirst")),
            ("restartPolicy", json!("Always")),
            ("schedulerName", json!("default-scheduler")),
            ("securityContext", json!({})),
            ("terminationGracePeriodSeconds", json!(30)),
        ],
    );
    // The deprecated alias of the field.
    if let Some(name) = pod.get("serviceAccountName").cloned() {
        default(pod, "serviceAccount", name);
    }
    for kind in ["containers", "initContainers"] {
        each(pod, kind).for_each(container);
    }
    each(pod, "volumes").for_each(volume);
}

fn container(container: &mut Map<String, Value>) {
    defaults(
        container,
        [
            ("resources", json!({})),
            ("terminationMessagePath", json!("/dev/termination-log")),
            ("terminationMessagePolicy", json!("File")),
        ],
    );
    for port in each(container, "ports") {
        default(port, "protocol", json!("TCP"));
    }
    for variable in each(container, "env") {
        let field = variable
            .get_mut("valueFrom")
            .and_then(|it| it.get_mut("fieldRef"));
        if let Some(Value::Object(field)) = field {
            default(field, "apiVersion", json!("v1"));
        }
    }
    if let Some(Value::Object(probe)) = container.get_mut("readinessProbe") {
        probe.retain(|key, value| key != OMITTED_WHEN_ZERO || *value != json!(0));
        defaults(
            probe,
            [
                ("failureThreshold", json!(3)),
                ("periodSeconds", json!(10)),
                ("successThreshold", json!(1)),
                ("timeoutSeconds", json!(1)),
            ],
        );
        if let Some(Value::Object(get)) = probe.get_mut("httpGet") {
            default(get, "scheme", json!("HTTP"));
        }
    }
}

fn volume(volume: &mut Map<String, Value>) {
    for kind in ["secret", "configMap"] {
        if let Some(Value::Object(source)) = volume.get_mut(kind) {
            default(source, "defaultMode", json!(0o644));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_permission_is_drift() {
        let role = |verbs: Value| json!({ "kind": "Role", "rules": [{ "verbs": verbs }] });
        let more = drift(&role(json!(["get"])), &role(json!(["get", "list"])), "we").unwrap();
        assert_eq!(more.len(), 1);
        assert_eq!(more[0].path, "/rules/0/verbs/1");
    }

    #[test]
    fn extra_selector_label_is_drift_only_for_services() {
        let object =
            |kind: &str, selector: Value| json!({ "kind": kind, "spec": { "selector": selector } });
        let wanted = json!({ "a": "b" });
        let with_more = json!({ "a": "b", "x/y": "z" });
        let paths = |kind: &str, existing: &Value| -> Vec<String> {
            let existing = object(kind, existing.clone());
            let mut existing = existing;
            fill(&mut existing);
            let drift = drift(&object(kind, wanted.clone()), &existing, "we").unwrap();
            drift.into_iter().map(|it| it.path).collect()
        };
        assert_eq!(paths("Service", &with_more), ["/spec/selector/x~1y"]);
        assert_eq!(paths("Service", &wanted), Vec::<String>::new());
        assert_eq!(paths("Other", &with_more), Vec::<String>::new());
    }

    /// The stored values are those of a real API server.
    #[test]
    fn normalized_user_values_are_not_drift() {
        let pod = |pod: Value| json!({ "spec": { "template": { "spec": pod } } });
        let drift = |given: Value, stored: Value| -> Vec<String> {
            let drift = drift(&pod(given), &pod(stored), "we").unwrap();
            drift.into_iter().map(|it| it.path).collect()
        };
        let volume = |size: &str| json!({ "volumes": [{ "emptyDir": { "sizeLimit": size } }] });
        assert!(drift(volume("1024Mi"), volume("1Gi")).is_empty());
        assert_eq!(drift(volume("1025Mi"), volume("1Gi")).len(), 1);
        let container = |env: Value, mount: Value| json!({ "containers": [{ "env": [env], "volumeMounts": [mount] }] });
        let given = container(
            json!({ "name": "A", "value": "" }),
            json!({ "name": "v", "readOnly": false, "subPath": "" }),
        );
        let stored = |value: &str| {
            container(
                json!({ "name": "A", "value": value }),
                json!({ "name": "v" }),
            )
        };
        assert_eq!(drift(given, stored("1")).len(), 1);
        let none = container(json!({ "name": "A" }), json!({ "name": "v" }));
        assert!(drift(stored(""), none.clone()).is_empty());
        assert_eq!(drift(stored("1"), none).len(), 1);
        // An environment variable is a string, even if it looks like a quantity.
        assert_eq!(drift(stored("1024Mi"), stored("1Gi")).len(), 1);
        // A zero value that the operator sets is significant.
        let may = |may: Option<bool>| json!({ "securityContext": { "runAsNonRoot": may } });
        assert_eq!(
            drift(may(Some(false)), json!({ "securityContext": {} })).len(),
            1
        );
    }
}
