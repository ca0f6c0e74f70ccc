//! The operator's durable state for one Etcd, stored in a ConfigMap that the Etcd owns.
//!
//! etcd-druid's CRDs prune `status.upgrade` and `status.observedSpec`, and Gardener can reinstall those CRDs at any
//! time. The ConfigMap is therefore the source of truth, and the status is a mirror of it. The operator writes the
//! ConfigMap first, so after a crash the mirror can be one write behind.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::names::{MAINTENANCE, VERIFICATION_SCHEDULE};
use druid_api::own_fields::keep_applied;
use druid_api::upgrade_settings::{UPGRADE_ANNOTATION, upgrade_settings, valid_upgrade_annotation};
use druid_api::{BootstrapStatus, Etcd, EtcdStatus, UpgradeRecord, UpgradeStatus, annotation};
use druid_etcd_format::Revision;
use druid_sidecar_core::data_loss::DataPolicy;
use druid_upgrade::etcd::version::Version;
use k8s_openapi::api::core::v1::ConfigMap;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use serde_with_macros::skip_serializing_none;
use thiserror::Error;

use super::pinned_images::PinnedImages;
use super::pruning::Pruning;
use super::sharing::Role;
use super::{Predecessor, RevisionHistory};
use crate::arbiter::Grants;
use crate::maintenance::{self, History};
use crate::render::{Identity, STATE_COMPONENT, detach, owned_metadata};
use crate::status::progress::ProgressDeadline;
use crate::tls::TlsState;
use crate::verification;

/// The value of the ConfigMap's component label.
pub const COMPONENT: &str = STATE_COMPONENT;
/// The ConfigMap's only key.
const KEY: &str = "state.json";

/// Returns the name of the ConfigMap that holds the state of this Etcd.
pub fn config_map_name(etcd_name: &str) -> String {
    format!("{etcd_name}-druid-state")
}

/// Everything that the operator must remember about an Etcd across restarts.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct State {
    observed_generation: Option<i64>,
    observed_spec: Option<Value>,
    upgrade: Option<UpgradeStatus>,
    bootstrap: Option<Box<BootstrapStatus>>,
    /// `status.version`. Without this copy, every reconcile would write the status again if the CRD prunes the field.
    version: Option<String>,
    /// The last valid value of [`UPGRADE_ANNOTATION`]. gardenlet sometimes replaces all annotations of an Etcd, and
    /// that must not resume a paused upgrade.
    upgrade_annotation: Option<String>,
    /// The last valid value of [`MAINTENANCE`], for the same reason.
    maintenance_annotation: Option<String>,
    /// The last value of [`VERIFICATION_SCHEDULE`], for the same reason.
    verification_annotation: Option<String>,
    /// The upgrade settings while `spec.upgrade` is set. They become the annotation when a CRD prunes that field.
    upgrade_settings: Option<String>,
    #[serde(skip_serializing_if = "History::is_empty")]
    pub maintenance: History,
    /// Absent unless the Etcd has a schedule or a result.
    pub verification: Option<Box<verification::History>>,
    /// Whether the ConfigMap has no owner reference, like the other objects of an Etcd that shares its cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_detached: bool,
    /// The last decision of [`super::data_policy`].
    pub data_policy: Option<DataPolicy>,
    /// Whether that decision ends with the user's annotation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_data_policy_overridden: bool,
    /// The codes of the [`super::risks`] whose Events were published.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub reported_risks: BTreeSet<String>,
    /// The etcd version that was the target when a version was last approved.
    pub approved_version: Option<Version>,
    /// The etcd version that the members ran when the Etcd was last taken over from etcd-druid.
    pub taken_over_version: Option<Version>,
    /// A fingerprint of the pod spec, by StatefulSet revision.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pod_specs: BTreeMap<String, String>,
    /// The etcd image of each version in use.
    #[serde(skip_serializing_if = "PinnedImages::is_empty")]
    pub pinned_images: PinnedImages,
    #[serde(skip_serializing_if = "TlsState::is_empty")]
    pub tls: TlsState,
    #[serde(skip_serializing_if = "Grants::is_empty")]
    pub grants: Grants,
    pub predecessor: Option<Box<Predecessor>>,
    /// Absent unless an operation is unfinished.
    pub progress_deadline: Option<Box<ProgressDeadline>>,
    /// The bumped revision of the restore that the condition `Restored` describes.
    pub restore_bump: Option<Revision>,
}

/// The content of the ConfigMap: the state, and the Etcd as the writer had read it.
#[skip_serializing_none]
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    etcd_uid: String,
    etcd_generation: i64,
    /// The record in the status before this write. A status that still has this record is behind the ConfigMap.
    #[serde(default)]
    replaced_record: Option<UpgradeRecord>,
    /// False if the writer was a version without an arbiter.
    #[serde(default)]
    has_grants: bool,
    state: State,
}

/// The state that a ConfigMap holds for an Etcd.
#[derive(Debug, Default, PartialEq)]
pub struct Loaded {
    /// What the ConfigMap holds. Empty if the ConfigMap is missing or belongs to an earlier Etcd of the same name.
    pub stored: State,
    /// The state to continue from: `stored`, except where the status is newer.
    pub current: State,
    /// Whether the Etcd and the ConfigMap disagree in a way that an outdated copy of the Etcd would explain too.
    /// The caller must confirm that its copy is current before it acts on `current`.
    pub needs_confirmation: bool,
}

/// The ConfigMap does not hold a valid state.
#[derive(Debug, Error)]
#[error(
    "ConfigMap {name} does not hold valid operator state ({cause}); restore its key {KEY}, or delete the ConfigMap \
     while no upgrade is in progress"
)]
pub struct InvalidState {
    name: String,
    cause: String,
}

impl State {
    /// Loads the state of `etcd`, which must be as the API server returned it.
    ///
    /// The status wins where another operator wrote it later. That migrates Etcds of druid versions that kept their
    /// state only in the status, and it covers a switch to such a version, or to etcd-druid, and back.
    pub fn load(etcd: &Etcd, config_map: Option<&ConfigMap>) -> Result<Loaded, InvalidState> {
        let mirror = Self::default().updated(etcd, etcd.status.as_ref());
        let mut document = config_map.map(Document::parse).transpose()?;
        let own = |it: &mut Document| etcd.metadata.uid.as_ref() == Some(&it.etcd_uid);
        let Some(document) = document.take_if(own) else {
            return Ok(Loaded {
                current: Self {
                    grants: Grants::migrated(mirror.upgrade.as_ref()),
                    predecessor: document.and_then(|it| it.state.into_predecessor()),
                    ..mirror
                },
                ..Loaded::default()
            });
        };
        let mut current = document.state.clone();
        let has_newer_record = mirror.record().is_some_and(|it| document.predates(it));
        if has_newer_record {
            current.upgrade = mirror.upgrade;
            current.approved_version = None;
        }
        if mirror.observed_generation > current.observed_generation {
            // The other operator may have applied a spec with a backup store.
            if current.data_policy == Some(DataPolicy::Disposable) {
                current.data_policy = None;
            }
            current.observed_generation = mirror.observed_generation;
            current.observed_spec = mirror.observed_spec;
            current.approved_version = None;
        }
        if !document.has_grants || has_newer_record {
            current.grants = Grants::migrated(current.upgrade.as_ref());
        }
        current.bootstrap = current.bootstrap.or(mirror.bootstrap);
        let is_later = Some(document.etcd_generation) > etcd.metadata.generation;
        Ok(Loaded {
            stored: document.state,
            current,
            needs_confirmation: has_newer_record || is_later,
        })
    }

    /// Returns the value for [`UPGRADE_ANNOTATION`] if a CRD has just pruned `spec.upgrade`, unless the user has changed
    /// the annotation since.
    pub fn pruned_upgrade_settings(&self, etcd: &Etcd) -> Option<&String> {
        let live = annotation(&etcd.metadata, UPGRADE_ANNOTATION);
        let is_unchanged = live.is_none() || live == self.upgrade_annotation.as_ref();
        self.upgrade_settings
            .as_ref()
            .filter(|_| etcd.spec.upgrade.is_none() && self.is_pruned_from(etcd) && is_unchanged)
    }

    /// Returns whether the status of `etcd`, as the API server returned it, lacks the mirror of this state.
    fn is_pruned_from(&self, etcd: &Etcd) -> bool {
        self.observed_spec.is_some()
            && etcd
                .status
                .as_ref()
                .is_some_and(|it| it.observed_generation.is_some() && it.observed_spec.is_none())
    }

    /// Fills in the fields of `etcd` that its CRD may have pruned.
    pub fn fill(&self, etcd: &mut Etcd) -> Pruning {
        let is_active = self.is_pruned_from(etcd);
        if etcd.status.is_some()
            || self.observed_spec.is_some()
            || self.upgrade.is_some()
            || self.bootstrap.is_some()
        {
            let status = etcd.status.get_or_insert_default();
            status.observed_spec.clone_from(&self.observed_spec);
            status.upgrade.clone_from(&self.upgrade);
            status.bootstrap.clone_from(&self.bootstrap);
            status.version.clone_from(&self.version);
        }
        for (name, value) in [
            (UPGRADE_ANNOTATION, &self.upgrade_annotation),
            (MAINTENANCE, &self.maintenance_annotation),
            (VERIFICATION_SCHEDULE, &self.verification_annotation),
        ] {
            let Some(value) = value else { continue };
            let annotations = etcd.metadata.annotations.get_or_insert_default();
            let entry = annotations.entry(name.to_owned());
            entry.or_insert_with(|| value.clone());
        }
        // A user who removes a field changes the generation, and a CRD does not.
        let applied = self
            .observed_spec
            .as_ref()
            .filter(|_| is_active || self.observed_generation == etcd.metadata.generation);
        Pruning {
            is_active,
            kept: applied.map_or_default(|it| keep_applied(etcd, it, is_active)),
            lost: Vec::new(),
        }
    }

    /// Returns this state with the durable parts of `status` and of the annotations of `etcd`.
    #[must_use]
    pub fn updated(&self, etcd: &Etcd, status: Option<&EtcdStatus>) -> Self {
        Self {
            observed_generation: status.and_then(|it| it.observed_generation),
            observed_spec: status.and_then(|it| it.observed_spec.clone()),
            upgrade: status.and_then(|it| it.upgrade.clone()),
            bootstrap: status.and_then(|it| it.bootstrap.clone()),
            version: status.and_then(|it| it.version.clone()),
            verification_annotation: annotation(&etcd.metadata, VERIFICATION_SCHEDULE)
                .or(self.verification_annotation.as_ref())
                .cloned(),
            upgrade_settings: etcd
                .spec
                .upgrade
                .as_ref()
                .map(|_| json!(upgrade_settings(etcd)).to_string()),
            upgrade_annotation: valid_upgrade_annotation(etcd)
                .or(self.upgrade_annotation.as_ref())
                .cloned(),
            maintenance_annotation: maintenance::valid_annotation(etcd)
                .or(self.maintenance_annotation.as_ref())
                .cloned(),
            maintenance: self.maintenance.clone(),
            verification: self.verification.clone(),
            is_detached: Role::recorded(status).is_shared(),
            data_policy: self.data_policy,
            is_data_policy_overridden: self.is_data_policy_overridden,
            reported_risks: self.reported_risks.clone(),
            approved_version: self.approved_version,
            taken_over_version: self.taken_over_version,
            pod_specs: self.pod_specs.clone(),
            pinned_images: self.pinned_images.clone(),
            tls: self.tls.clone(),
            grants: self.grants.clone(),
            predecessor: self.predecessor.clone(),
            progress_deadline: self.progress_deadline.clone(),
            restore_bump: self.restore_bump,
        }
    }

    /// Returns the ConfigMap that holds this state. `etcd` must be as the API server returned it.
    pub fn config_map(
        &self,
        identity: &Identity,
        etcd: &Etcd,
    ) -> Result<ConfigMap, serde_json::Error> {
        let upgrade = etcd.status.as_ref().and_then(|it| it.upgrade.as_ref());
        let document = Document {
            etcd_uid: identity.uid.clone(),
            etcd_generation: etcd.metadata.generation.unwrap_or_default(),
            replaced_record: upgrade.and_then(|it| it.record.clone()),
            has_grants: true,
            state: self.clone(),
        };
        let mut metadata = owned_metadata(identity, config_map_name(&identity.name), COMPONENT);
        if self.is_detached {
            detach(&mut metadata);
            // The ConfigMap is written with a merge patch, which would keep an omitted list.
            metadata.owner_references = Some(Vec::new());
        }
        Ok(ConfigMap {
            metadata,
            data: Some([(KEY.to_owned(), serde_json::to_string(&document)?)].into()),
            ..ConfigMap::default()
        })
    }

    fn into_predecessor(self) -> Option<Box<Predecessor>> {
        let revisions = self.upgrade.and_then(|it| it.revisions);
        let version = RevisionHistory::read(revisions.as_deref()).last_known_version()?;
        Some(Box::new(Predecessor {
            recorded_version: Some(version),
            ..Predecessor::default()
        }))
    }

    fn record(&self) -> Option<&UpgradeRecord> {
        self.upgrade.as_ref()?.record.as_ref()
    }
}

impl Document {
    fn parse(config_map: &ConfigMap) -> Result<Self, InvalidState> {
        let text = config_map.data.as_ref().and_then(|it| it.get(KEY));
        let parsed = match text {
            Some(text) => serde_json::from_str(text).map_err(|it| it.to_string()),
            None => Err("the key is missing".to_owned()),
        };
        parsed.map_err(|cause| InvalidState {
            name: config_map.metadata.name.clone().unwrap_or_default(),
            cause,
        })
    }

    /// Returns whether another operator wrote `mirrored` into the status after this document was stored.
    fn predates(&self, mirrored: &UpgradeRecord) -> bool {
        let own = self.state.record();
        own != Some(mirrored)
            && self.replaced_record.as_ref() != Some(mirrored)
            && own.is_none_or(|it| it.attempt <= mirrored.attempt)
    }
}

/// Fills in the fields of `etcd` that its CRD may have pruned, for readers that never write the state.
/// Returns the stored grants.
/// An invalid ConfigMap changes nothing; the operator reports it in `status.lastErrors`.
pub fn restore(etcd: &mut Etcd, config_map: Option<&ConfigMap>) -> Grants {
    let Ok(loaded) = State::load(etcd, config_map) else {
        return Grants::default();
    };
    loaded.current.fill(etcd);
    loaded.current.grants
}

#[cfg(test)]
mod tests;
