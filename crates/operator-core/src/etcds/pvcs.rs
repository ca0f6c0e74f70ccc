//! Decisions about PVCs: which ones block pods, their warnings, and volume expansion.
//!
//! Of these decisions, only [`LeftoverPvc::Unused`] leads to the deletion of a PVC, and no member has ever used that PVC.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use druid_util::quantity::Quantity;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod};
use serde_json::{Value, json};

use crate::render::SpecError;
use crate::status::PvcWarning;

/// Returns the PVCs of unscheduled pods. An unbound PVC prevents scheduling, so other pods need no check.
pub fn unscheduled_pvcs<'a>(pods: impl IntoIterator<Item = &'a Pod>) -> BTreeSet<String> {
    pods.into_iter()
        .filter_map(|pod| pod.spec.as_ref())
        .filter(|spec| spec.node_name.is_none())
        .flat_map(|spec| spec.volumes.iter().flatten())
        .filter_map(|volume| volume.persistent_volume_claim.as_ref())
        .map(|source| source.claim_name.clone())
        .collect()
}

pub fn is_bound(pvc: &PersistentVolumeClaim) -> bool {
    let phase = pvc.status.as_ref().and_then(|it| it.phase.as_deref());
    phase == Some("Bound")
}

/// A PVC that an earlier pod of a new member has bound to a node or zone, which another member may occupy now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeftoverPvc {
    /// The current scale-out has created the PVC, and the caller has found that its member has never started. The operator
    /// deletes the PVC and the pod, so that the pod can be scheduled elsewhere.
    Unused,
    /// The PVC is older, and may have data that the retention policy keeps. The operator only reports the PVC.
    Retained,
}

impl LeftoverPvc {
    /// Classifies the PVC of a pending `pod`, whose member has not started in the current scale-out. Returns `None` unless
    /// the PVC is bound and was created for an earlier pod.
    pub fn classify(
        pvc: &PersistentVolumeClaim,
        pod: &Pod,
        scale_out_started: Timestamp,
    ) -> Option<Self> {
        /// The StatefulSet controller creates a PVC just before its first pod.
        const MAX_FIRST_POD_DELAY: SignedDuration = SignedDuration::from_secs(5);

        let pvc_created = pvc.metadata.creation_timestamp.as_ref()?.0;
        let pod_created = pod.metadata.creation_timestamp.as_ref()?.0;
        let had_earlier_pod = pod_created.duration_since(pvc_created) > MAX_FIRST_POD_DELAY;
        if !is_bound(pvc) || !had_earlier_pod {
            return None;
        }

        if pvc_created >= scale_out_started {
            Some(Self::Unused)
        } else {
            Some(Self::Retained)
        }
    }
}

/// How a PVC's size compares with the requested size.
#[derive(Clone, Debug, PartialEq)]
pub enum Growth {
    /// The PVC needs no change.
    Unchanged,
    /// The PVC is too small, but Kubernetes expands only bound PVCs.
    AwaitsBinding,
    /// This merge patch expands the PVC.
    Expand(Value),
    /// Even the smallest PVC is larger, and cannot shrink.
    CannotShrink(SpecError),
}

/// Decides whether a PVC must be expanded. `member_pvcs` are the PVCs of all members, and `initial_bytes` is the size in the
/// StatefulSet's volume claim template.
pub fn growth(
    pvc: &PersistentVolumeClaim,
    member_pvcs: &[PersistentVolumeClaim],
    wanted: Quantity,
    initial_bytes: Option<i64>,
) -> Growth {
    if pvc.metadata.deletion_timestamp.is_some() {
        return Growth::Unchanged;
    }

    let Some(current) = requested_size(pvc) else {
        return Growth::Unchanged;
    };

    match current.value().cmp(&wanted.value()) {
        Ordering::Equal => Growth::Unchanged,
        Ordering::Less if !is_bound(pvc) => Growth::AwaitsBinding,
        Ordering::Less => Growth::Expand(json!({
            "metadata": { "resourceVersion": pvc.metadata.resource_version },
            "spec": { "resources": { "requests": { "storage": wanted.to_string() } } },
        })),
        // The spec requests no resize, so a PVC that an autoscaler or an administrator has enlarged is no error.
        Ordering::Greater if initial_bytes == Some(wanted.value()) => Growth::Unchanged,
        // The smallest PVC is the size of the cluster. A larger one has usually come from the immutable template, and
        // demanding its size would only move the error to the smaller PVCs.
        Ordering::Greater if has_smaller_pvc(member_pvcs, current) => Growth::Unchanged,
        Ordering::Greater => Growth::CannotShrink(SpecError::VolumeSmaller {
            pvc: pvc.metadata.name.clone().unwrap_or_default(),
            has: current.to_string(),
            wanted: wanted.to_string(),
        }),
    }
}

fn has_smaller_pvc(pvcs: &[PersistentVolumeClaim], size: Quantity) -> bool {
    let mut sizes = pvcs.iter().filter_map(requested_size);
    sizes.any(|other| other.value() < size.value())
}

pub fn requested_size(pvc: &PersistentVolumeClaim) -> Option<Quantity> {
    let resources = pvc.spec.as_ref()?.resources.as_ref()?;
    let storage = resources.requests.as_ref()?.get("storage")?;
    storage.0.parse().ok()
}

/// Converts a warning Event. Returns `None` for other Events, and for an Event without a timestamp.
pub fn pvc_warning(event: &Event) -> Option<PvcWarning> {
    if event.type_.as_deref() != Some("Warning") {
        return None;
    }

    let source = event.source.as_ref().and_then(|it| it.component.clone());
    let source = source.filter(|it| !it.is_empty());

    // The two Event APIs use different fields.
    let first = event.first_timestamp.as_ref().map(|it| it.0);
    let first = first.or_else(|| event.event_time.as_ref().map(|it| it.0));

    Some(PvcWarning {
        source: source
            .or_else(|| event.reporting_component.clone())
            .unwrap_or_default(),
        message: event.message.clone().unwrap_or_default(),
        first: first.or_else(|| Some(event.metadata.creation_timestamp.as_ref()?.0))?,
    })
}

#[cfg(test)]
mod tests {
    use druid_upgrade::problem::Diagnostic as _;
    use serde_json::json;

    use super::*;

    fn pod(node: Option<&str>) -> Pod {
        serde_json::from_value(json!({ "spec": {
            "nodeName": node,
            "containers": [],
            "volumes": [
                { "name": "a", "persistentVolumeClaim": { "claimName": "data-e-0" } },
                { "name": "b", "configMap": { "name": "e" } },
            ],
        } }))
        .unwrap()
    }

    #[test]
    fn only_an_unscheduled_pod_waits_for_its_pvc() {
        assert_eq!(
            unscheduled_pvcs([&pod(None)]),
            ["data-e-0".to_owned()].into()
        );
        assert_eq!(unscheduled_pvcs([&pod(Some("n"))]), BTreeSet::new());
    }

    #[test]
    fn pvc_expands_but_never_shrinks() {
        let pvc = |size: &str| {
            serde_json::from_value(json!({
                "metadata": { "name": "main-main-0", "resourceVersion": "7" },
                "spec": { "resources": { "requests": { "storage": size } } },
                "status": { "phase": "Bound" },
            }))
            .unwrap()
        };
        let wanted = "25Gi".parse().unwrap();
        let patch = json!({
            "metadata": { "resourceVersion": "7" },
            "spec": { "resources": { "requests": { "storage": "25Gi" } } },
        });
        assert_eq!(
            growth(&pvc("16Gi"), &[], wanted, None),
            Growth::Expand(patch)
        );
        assert_eq!(
            growth(&pvc("25600Mi"), &[], wanted, None),
            Growth::Unchanged
        );
        let Growth::CannotShrink(problem) = growth(&pvc("32Gi"), &[], wanted, None) else {
            panic!()
        };
        assert!(problem.remedy().contains("32Gi"), "{}", problem.remedy());

        let mixed = [pvc("25Gi"), pvc("32Gi")];
        assert_eq!(growth(&mixed[1], &mixed, wanted, None), Growth::Unchanged);
    }

    #[test]
    fn pvc_is_bound_according_to_its_status() {
        for (status, bound) in [
            (json!({ "phase": "Bound" }), true),
            (json!({ "phase": "Pending" }), false),
            (json!({ "phase": "Lost" }), false),
            (json!({}), false),
        ] {
            let pvc = json!({ "status": status });
            assert_eq!(is_bound(&serde_json::from_value(pvc).unwrap()), bound);
        }
    }

    #[test]
    fn warnings_are_parsed_from_every_event_format() {
        let read = |event: Value| {
            let mut event = event;
            event["involvedObject"] = json!({});
            let warning = pvc_warning(&serde_json::from_value(event).unwrap())?;
            Some((warning.source, warning.message, warning.first.to_string()))
        };
        let (first, then) = ("2026-01-01T00:00:00Z", "2026-01-02T00:00:00.000000Z");
        let old = json!({
            "type": "Warning", "message": "m", "metadata": { "creationTimestamp": first },
            "source": { "component": "binder" }, "reportingComponent": "",
        });
        let warning_of =
            |source: &str, at: &str| Some((source.to_owned(), "m".to_owned(), at.to_owned()));
        assert_eq!(read(old.clone()), warning_of("binder", first));
        let new = json!({
            "type": "Warning", "message": "m", "metadata": { "creationTimestamp": first },
            "source": {}, "reportingComponent": "driver", "eventTime": then,
        });
        assert_eq!(read(new), warning_of("driver", "2026-01-02T00:00:00Z"));
        let mut repeated = old.clone();
        repeated["firstTimestamp"] = json!("2025-01-01T00:00:00Z");
        assert_eq!(read(repeated), warning_of("binder", "2025-01-01T00:00:00Z"));
        let mut timeless = old.clone();
        timeless["metadata"] = json!({});
        assert_eq!(read(timeless), None);
        let mut normal = old;
        normal["type"] = json!("Normal");
        assert_eq!(read(normal), None);
    }
}
