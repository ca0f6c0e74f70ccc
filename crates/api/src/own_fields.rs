//! The fields of an Etcd's spec that only druid's CRD has. etcd-druid's CRD prunes them, and etcd-druid ignores them.

use serde_json::{Value, json};

use super::upgrade_settings::UPGRADE_ANNOTATION;
use super::{Etcd, annotation, names};

/// The command that installs druid's CRDs over etcd-druid's.
pub const INSTALL_CRDS: &str = "druid crds | kubectl apply --server-side --force-conflicts -f -";

/// Client-side apply, by kubectl or Argo CD, stores the unpruned manifest here.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnField {
    Auth,
    Encryption,
    RestoreWindow,
    SecondaryStore,
    SecondarySyncPeriod,
    KmsKey,
    VerificationSchedule,
    Bootstrap,
    EtcdConfig,
    ServerOnlyTls,
    ImagePullSecrets,
    Maintenance,
    ClaimRetention,
    Tolerations,
    ManagedTls,
    Upgrade,
}

pub const OWN_FIELDS: [OwnField; 16] = [
    OwnField::Auth,
    OwnField::Encryption,
    OwnField::RestoreWindow,
    OwnField::SecondaryStore,
    OwnField::SecondarySyncPeriod,
    OwnField::KmsKey,
    OwnField::VerificationSchedule,
    OwnField::Bootstrap,
    OwnField::EtcdConfig,
    OwnField::ServerOnlyTls,
    OwnField::ImagePullSecrets,
    OwnField::Maintenance,
    OwnField::ClaimRetention,
    OwnField::Tolerations,
    OwnField::ManagedTls,
    OwnField::Upgrade,
];

impl OwnField {
    pub fn path(self) -> &'static str {
        match self {
            Self::Auth => "spec.auth",
            Self::Encryption => "spec.backup.encryption",
            Self::RestoreWindow => "spec.backup.restoreWindow",
            Self::SecondaryStore => "spec.backup.secondaryStore",
            Self::SecondarySyncPeriod => "spec.backup.secondarySyncPeriod",
            Self::KmsKey => "spec.backup.store.sseKMSKeyID",
            Self::VerificationSchedule => "spec.backup.verificationSchedule",
            Self::Bootstrap => "spec.bootstrap",
            Self::EtcdConfig => "spec.etcd.config",
            Self::ServerOnlyTls => "spec.etcd.serverOnlyTLS",
            Self::ImagePullSecrets => "spec.imagePullSecrets",
            Self::Maintenance => "spec.maintenance",
            Self::ClaimRetention => "spec.persistentVolumeClaimRetentionPolicy",
            Self::Tolerations => "spec.schedulingConstraints.tolerations",
            Self::ManagedTls => "spec.tls",
            Self::Upgrade => "spec.upgrade",
        }
    }

    /// Returns the annotation that stands in for the field.
    fn annotation(self) -> Option<&'static str> {
        match self {
            Self::Encryption => Some(names::BACKUP_ENCRYPTION),
            Self::VerificationSchedule => Some(names::VERIFICATION_SCHEDULE),
            Self::Maintenance => Some(names::MAINTENANCE),
            Self::Upgrade => Some(UPGRADE_ANNOTATION),
            Self::Auth
            | Self::RestoreWindow
            | Self::SecondaryStore
            | Self::SecondarySyncPeriod
            | Self::KmsKey
            | Self::Bootstrap
            | Self::EtcdConfig
            | Self::ServerOnlyTls
            | Self::ImagePullSecrets
            | Self::ClaimRetention
            | Self::Tolerations
            | Self::ManagedTls => None,
        }
    }

    fn get(self, spec: &Value) -> Option<&Value> {
        let found = self
            .path()
            .split('.')
            .skip(1)
            .try_fold(spec, |at, name| at.get(name));
        found.filter(|it| !it.is_null())
    }

    fn set(self, spec: &mut Value, value: &Value) {
        let place = self
            .path()
            .split('.')
            .skip(1)
            .fold(spec, |at, name| &mut at[name]);
        place.clone_from(value);
    }

    /// Returns whether the Etcd has the field or its annotation.
    pub fn is_set(self, etcd: &Etcd) -> bool {
        self.annotation()
            .is_some_and(|it| annotation(&etcd.metadata, it).is_some())
            || self.get(&json!(etcd.spec)).is_some()
    }
}

/// Joins the paths for a message.
pub fn paths(fields: &[OwnField]) -> String {
    fields
        .iter()
        .map(|it| it.path())
        .collect::<Vec<_>>()
        .join(", ")
}

/// Copies the missing fields from the last applied spec, and returns them.
pub fn keep_applied(etcd: &mut Etcd, applied: &Value, is_pruning: bool) -> Vec<OwnField> {
    let mut keep = |field: &OwnField| {
        let value = field.get(applied).filter(|_| !field.is_set(etcd))?;
        if *field == OwnField::Encryption {
            // `Etcd::backup_encryption` keeps this field, also after a user has removed it.
            return is_pruning.then_some(*field);
        }
        let mut spec = json!(etcd.spec);
        field.set(&mut spec, value);
        etcd.spec = serde_json::from_value(spec).ok()?;
        Some(*field)
    };
    OWN_FIELDS.iter().filter_map(&mut keep).collect()
}

/// Returns the fields that the applied manifest has and the Etcd lacks, each with the merge patch that sets it. Either
/// the CRD has pruned them, or a later edit has removed them.
pub fn missing_from_manifest(etcd: &Etcd) -> Vec<(OwnField, Value)> {
    let manifest =
        annotation(&etcd.metadata, LAST_APPLIED).and_then(|it| serde_json::from_str(it).ok());
    let manifest: Value = manifest.unwrap_or_default();
    let missing = |field: OwnField| {
        let is_used_up = field == OwnField::Bootstrap && etcd.bootstrap_phase().is_some();
        let value = field
            .get(&manifest["spec"])
            .filter(|_| !is_used_up && !field.is_set(etcd))?;
        let mut spec = Value::Null;
        field.set(&mut spec, value);
        Some((field, json!({ "spec": spec })))
    };
    OWN_FIELDS.into_iter().filter_map(missing).collect()
}
