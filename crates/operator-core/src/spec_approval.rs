//! Decides whether the latest spec of an Etcd is approved, and records the applied spec that this decision compares.

use druid_api::{Etcd, EtcdSpec, EtcdStatus, annotation, names};
use serde_json::Value;

/// Returns whether the latest spec may be applied by an operator that does not reconcile automatically.
pub(crate) fn is_spec_approved(etcd: &Etcd) -> bool {
    let status = etcd.status.as_ref();
    let is_first_spec = status.is_none_or(|it| it.observed_generation.is_none());
    let equals_applied_spec = || {
        let applied = status.and_then(|it| it.observed_spec.as_ref());
        applied.is_some_and(|applied| {
            observed_spec(&etcd.spec_with_encryption()).is_ok_and(|latest| latest == *applied)
        })
    };

    // An applied spec stays approved, so that drift is corrected.
    is_first_spec
        || is_reconcile_requested(etcd)
        || etcd.is_spec_observed()
        || equals_applied_spec()
}

/// Returns whether the Etcd has the reconcile annotation.
pub fn is_reconcile_requested(etcd: &Etcd) -> bool {
    let is_set = |name: &str| {
        annotation(&etcd.metadata, name).is_some_and(|it| it == names::OPERATION_RECONCILE)
    };
    [names::OPERATION, names::LEGACY_OPERATION]
        .into_iter()
        .any(is_set)
}

/// Records `spec` in the status as applied.
///
/// # Errors
/// Fails if the spec cannot be serialized.
pub fn record_applied_spec(
    status: &mut EtcdStatus,
    spec: &EtcdSpec,
    generation: Option<i64>,
) -> Result<(), serde_json::Error> {
    status.observed_generation = generation;
    status.observed_spec = Some(observed_spec(spec)?);
    Ok(())
}

/// Serializes a spec for `status.observedSpec`, without `spec.upgrade` and `spec.bootstrap`, which need no approval.
fn observed_spec(spec: &EtcdSpec) -> Result<Value, serde_json::Error> {
    let mut spec = serde_json::to_value(spec)?;
    if let Value::Object(fields) = &mut spec {
        fields.remove("upgrade");
        fields.remove("bootstrap");
    }
    without_null(&mut spec);
    Ok(spec)
}

/// Removes null fields, as the API server does when it stores the status.
fn without_null(value: &mut Value) {
    match value {
        Value::Object(object) => {
            object.retain(|_, it| !it.is_null());
            object.values_mut().for_each(without_null);
        }
        Value::Array(list) => list.iter_mut().for_each(without_null),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
