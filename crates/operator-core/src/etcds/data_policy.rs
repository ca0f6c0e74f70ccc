//! Decides whether the member of an Etcd starts empty after losing its data.
//!
//! Data is disposable if the Etcd is known never to have had a backup store or a second member. Otherwise a bucket or a
//! retained PVC may hold a copy, and an empty cluster would accept writes that conflict with it. The decision is part of
//! the stored state. With the operator setting `secureDefaults`, the data of a new Etcd is protected in any case.
//! Only the annotation [`START_EMPTY`] makes protected data disposable, and only while it is set.

use druid_api::names::START_EMPTY;
use druid_api::{Etcd, annotation};
use druid_sidecar_core::data_loss::DataPolicy;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube_core::ResourceExt as _;

use super::sharing::Role;
use super::state::State;
use crate::render::Spec;

/// The labels of Gardener's etcd-events, to which Gardener never gives a backup store.
const GARDENER_EVENTS: [(&str, &str); 2] =
    [("gardener.cloud/role", "controlplane"), ("role", "events")];

#[derive(Clone, Copy, Debug)]
pub struct PolicyInputs<'a> {
    pub etcd: &'a Etcd,
    /// The effective spec.
    pub spec: &'a Spec,
    pub state: &'a State,
    pub set: Option<&'a StatefulSet>,
    /// The member Leases and the snapshot Leases.
    pub leases: &'a [Lease],
    /// The member's PVC. It is required only until a decision is recorded.
    pub pvc: Option<&'a PersistentVolumeClaim>,
    pub has_secure_defaults: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolicyDecision {
    pub policy: DataPolicy,
    /// Whether the data is disposable only because of the annotation.
    pub is_overridden: bool,
}

impl PolicyInputs<'_> {
    pub fn decide(&self) -> PolicyDecision {
        let requested = annotation(&self.etcd.metadata, START_EMPTY)
            .map(|value| DataPolicy::from_annotation(Some(value)));
        let by_history = self.policy_by_history();

        let policy = if self.has_other_copy() {
            DataPolicy::Protected
        } else {
            requested.unwrap_or(by_history)
        };
        PolicyDecision {
            policy,
            is_overridden: policy == DataPolicy::Disposable && by_history == DataPolicy::Protected,
        }
    }

    fn policy_by_history(&self) -> DataPolicy {
        if self.state.is_data_policy_overridden || self.may_have_had_other_copy() {
            return DataPolicy::Protected;
        }

        let is_new = self.state.taken_over_version.is_none();
        match self.state.data_policy {
            Some(recorded) => recorded,
            None if self.is_gardener_events() => DataPolicy::Disposable,
            None if self.has_secure_defaults && is_new => DataPolicy::Protected,
            None if self.has_first_spec() => DataPolicy::Disposable,
            None => DataPolicy::Protected,
        }
    }

    fn has_other_copy(&self) -> bool {
        let pods = self.set.and_then(|set| set.spec.as_ref()?.replicas);
        let has_peers = self.spec.replicas > 1 || pods > Some(1);
        let is_moving = !self.spec.source.is_empty() || Role::of(self.etcd) != Role::Alone;

        // The operator does not know the volumes of externally managed members.
        self.spec.has_store || has_peers || is_moving || !self.spec.has_pods()
    }

    fn may_have_had_other_copy(&self) -> bool {
        // Snapshot Leases outlast their store, and member Leases outlast a hibernation.
        let member = self.spec.member(0);
        let has_other_lease = self.leases.iter().any(|lease| lease.name_any() != member);

        let is_recreated = self.has_inherited_volume() || self.state.predecessor.is_some();

        has_other_lease || is_recreated || self.etcd.spec.bootstrap.is_some()
    }

    /// Returns whether the PVC predates the Etcd, or was filled from a snapshot.
    fn has_inherited_volume(&self) -> bool {
        let Some(pvc) = self.pvc else {
            return false;
        };
        let spec = pvc.spec.as_ref();
        let has_source = spec.is_some_and(|spec| spec.data_source_ref.is_some());
        has_source || pvc.creation_timestamp() < self.etcd.creation_timestamp()
    }

    /// Returns whether no operator can have applied another spec.
    fn has_first_spec(&self) -> bool {
        let applied = self
            .etcd
            .status
            .as_ref()
            .and_then(|status| status.observed_generation);
        self.etcd.metadata.generation == Some(1) || applied < Some(1)
    }

    fn is_gardener_events(&self) -> bool {
        let labels = self.etcd.labels();
        GARDENER_EVENTS
            .iter()
            .all(|(key, value)| labels.get(*key).is_some_and(|found| found == value))
    }
}

#[cfg(test)]
mod tests {
    use DataPolicy::{Disposable, Protected};
    use serde_json::{Value, json};

    use super::*;

    /// Decides for a single member without a store, whose spec has changed before.
    fn decide(recorded: Option<DataPolicy>, edit: impl FnOnce(&mut Value)) -> DataPolicy {
        let mut objects = json!({
            "metadata": {
                "name": "main", "namespace": "n", "uid": "u", "generation": 5, "creationTimestamp": "2026-01-02T00:00:00Z",
            },
            "spec": { "replicas": 1, "labels": {}, "etcd": {}, "backup": {} },
            "status": { "observedGeneration": 1 },
            "leases": [{ "metadata": { "name": "main-0" } }],
            "state": { "dataPolicy": recorded },
        });
        edit(&mut objects);

        let leases: Vec<Lease> = serde_json::from_value(objects["leases"].take()).unwrap();
        let pvc: Option<PersistentVolumeClaim> =
            serde_json::from_value(objects["claim"].take()).unwrap();
        let state = serde_json::from_value(objects["state"].take()).unwrap();
        let has_secure_defaults = objects["secureDefaults"].take() == true;
        let etcd = serde_json::from_value(objects).unwrap();
        let inputs = PolicyInputs {
            etcd: &etcd,
            spec: &Spec::parse(&etcd).unwrap(),
            state: &state,
            set: None,
            leases: &leases,
            pvc: pvc.as_ref(),
            has_secure_defaults,
        };
        inputs.decide().policy
    }

    #[test]
    fn data_is_disposable_only_with_a_known_history() {
        assert_eq!(decide(None, |_| {}), Protected);
        assert_eq!(decide(Some(Disposable), |_| {}), Disposable);

        let proofs: [fn(&mut Value); 3] = [
            |etcd| etcd["metadata"]["generation"] = json!(1),
            |etcd| etcd["status"] = Value::Null,
            |etcd| etcd["metadata"]["labels"] = GARDENER_EVENTS.into_iter().collect(),
        ];
        for proof in proofs {
            assert_eq!(decide(None, proof), Disposable);
            assert_eq!(decide(Some(Protected), proof), Protected);
        }
    }

    #[test]
    fn secure_defaults_protect_only_a_new_etcd_that_is_not_etcd_events() {
        let secure = |recorded, edit: fn(&mut Value)| {
            decide(recorded, |objects| {
                objects["secureDefaults"] = json!(true);
                objects["metadata"]["generation"] = json!(1);
                edit(objects);
            })
        };
        let events =
            |etcd: &mut Value| etcd["metadata"]["labels"] = GARDENER_EVENTS.into_iter().collect();
        let taken_over =
            |objects: &mut Value| objects["state"]["takenOverVersion"] = json!("3.4.34");

        assert_eq!(secure(None, |_| {}), Protected);
        assert_eq!(secure(Some(Disposable), |_| {}), Disposable);
        assert_eq!(secure(None, events), Disposable);
        assert_eq!(secure(None, taken_over), Disposable);
    }

    #[test]
    fn any_sign_of_an_earlier_copy_protects_the_data() {
        let signs: [fn(&mut Value); 5] = [
            |objects| objects["leases"][0]["metadata"]["name"] = json!("main-full-snap"),
            |objects| objects["leases"][0]["metadata"]["name"] = json!("main-2"),
            |objects| objects["state"]["predecessor"] = json!({}),
            |objects| {
                objects["claim"]["metadata"]["creationTimestamp"] = json!("2026-01-01T00:00:00Z");
            },
            |objects| {
                objects["claim"]["metadata"]["creationTimestamp"] = json!("2026-01-03T00:00:00Z");
                objects["claim"]["spec"]["dataSourceRef"] = json!({ "kind": "VolumeSnapshot" });
            },
        ];
        for sign in signs {
            assert_eq!(decide(Some(Disposable), sign), Protected);
        }
    }

    #[test]
    fn the_annotation_overrides_the_history_but_not_the_spec() {
        for (recorded, value, replicas, expected) in [
            (Disposable, "false", 1, Protected),
            (Disposable, "ture", 1, Protected),
            (Protected, "true", 1, Disposable),
            (Disposable, "true", 3, Protected),
        ] {
            let policy = decide(Some(recorded), |etcd| {
                etcd["metadata"]["annotations"][START_EMPTY] = json!(value);
                etcd["spec"]["replicas"] = json!(replicas);
            });
            assert_eq!(policy, expected, "{value}, {replicas} replicas");
        }
    }
}
