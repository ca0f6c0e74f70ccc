//! What happens to an Etcd when etcd-druid ignores a field that only druid has.

use druid_api::own_fields::OwnField;
use druid_api::{BootstrapPhase, Etcd};
use druid_operator_core::status::auth::needs_credentials;

use crate::logic::etcd_object::is_hibernated;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Consequence {
    /// A feature ends, but clients and backups keep working.
    Warning { effect: &'static str },
    /// The switch may cause an outage, break the backups, or weaken security.
    Blocker {
        effect: &'static str,
        remedy: &'static str,
    },
}

/// Returns `None` if etcd-druid behaves as the field's value requests.
pub(super) fn consequence(field: OwnField, etcd: &Etcd) -> Option<Consequence> {
    is_in_effect(field, etcd).then(|| consequence_of_ignoring(field))
}

fn is_in_effect(field: OwnField, etcd: &Etcd) -> bool {
    let spec = &etcd.spec;
    match field {
        OwnField::Auth => may_require_login(etcd),
        OwnField::Encryption => may_have_encrypted_backups(etcd),
        OwnField::Bootstrap => {
            etcd.pending_restore().is_some()
                || etcd.bootstrap_phase() == Some(BootstrapPhase::Starting)
        }
        OwnField::ManagedTls => spec.has_managed_tls(),
        OwnField::ServerOnlyTls => spec.etcd.server_only_tls == Some(true),
        OwnField::ImagePullSecrets => spec
            .image_pull_secrets
            .as_ref()
            .is_some_and(|secrets| !secrets.is_empty()),
        OwnField::Tolerations => spec
            .scheduling_constraints
            .as_ref()
            .and_then(|constraints| constraints.tolerations.as_ref())
            .is_some_and(|tolerations| !tolerations.is_empty()),
        OwnField::ClaimRetention => spec
            .persistent_volume_claim_retention_policy
            .as_ref()
            .is_some_and(|policy| policy.when_scaled.as_deref() != Some("Delete")),
        OwnField::RestoreWindow
        | OwnField::SecondaryStore
        | OwnField::SecondarySyncPeriod
        | OwnField::KmsKey
        | OwnField::VerificationSchedule
        | OwnField::EtcdConfig
        | OwnField::Maintenance
        | OwnField::Upgrade => field.is_set(etcd),
    }
}

fn consequence_of_ignoring(field: OwnField) -> Consequence {
    let warning = |effect| Consequence::Warning { effect };
    match field {
        OwnField::Auth => Consequence::Blocker {
            effect: "its pods cannot log in to etcd, so they never become ready and take no snapshots",
            remedy: "set spec.auth.enabled to false, and wait until the condition AuthenticationReady has the reason \
                     AuthenticationDisabled",
        },
        OwnField::Encryption => Consequence::Blocker {
            effect: "etcd-backup-restore cannot restore encrypted backups",
            remedy: "run the members with enabled: false in that field or in the annotation \
                     druid.gardener.cloud/backup-encryption, and with a new prefix for the store and the secondary store",
        },
        OwnField::KmsKey => Consequence::Blocker {
            effect: "new snapshots do not use the KMS key, and a bucket policy may deny them",
            remedy: "make the key the bucket's default, and remove the field",
        },
        OwnField::Bootstrap => Consequence::Blocker {
            effect: "the members may start without the source's data",
            remedy: "wait until the condition Bootstrapped is True",
        },
        OwnField::ServerOnlyTls => Consequence::Blocker {
            effect: "etcd rejects clients that have no certificate",
            remedy: "give every client a certificate, and remove the field",
        },
        OwnField::ImagePullSecrets => Consequence::Blocker {
            effect: "its pods may fail to pull their images",
            remedy: "give the nodes or the Etcd's ServiceAccount access to the registry, and remove the field",
        },
        OwnField::Tolerations => Consequence::Blocker {
            effect: "unless it is v0.39 or later, its pods may not be scheduled on the tainted nodes of their volumes",
            remedy: "remove the taints or add the tolerations with an admission policy, and remove the field",
        },
        OwnField::ManagedTls => Consequence::Blocker {
            effect: "TLS is disabled",
            remedy: "with druid's CRDs, set spec.tls.managed to false and reference the Secrets NAME-server-tls, \
                     NAME-peer-tls and NAME-client-tls in one change",
        },
        OwnField::RestoreWindow => {
            warning("garbage collection may delete the snapshots of that period")
        }
        OwnField::SecondaryStore | OwnField::SecondarySyncPeriod => {
            warning("the secondary store gets no new snapshots")
        }
        OwnField::VerificationSchedule => warning("restore tests stop"),
        OwnField::EtcdConfig => {
            warning("these settings, including any limits, return to etcd's defaults")
        }
        OwnField::Maintenance => {
            warning("hash comparisons stop, and a full database is not repaired")
        }
        OwnField::ClaimRetention => warning("a scale-in deletes the PVCs of the removed members"),
        OwnField::Upgrade => {
            warning("its feature gate selects the etcd version, regardless of a pause")
        }
    }
}

/// Authentication is part of the data, so it lasts until the sidecars report that they have disabled it.
fn may_require_login(etcd: &Etcd) -> bool {
    let is_requested = etcd
        .spec
        .auth
        .as_ref()
        .is_some_and(|auth| auth.enabled != Some(false));
    is_requested || etcd.status.as_ref().is_some_and(needs_credentials)
}

/// The sidecars run with the applied settings, and only a snapshot proves that a change has reached the store.
fn may_have_encrypted_backups(etcd: &Etcd) -> bool {
    if etcd.spec.backup.store.is_none() {
        return false;
    }

    let is_requested = etcd
        .backup_encryption()
        .is_some_and(|settings| settings.enabled != Some(false) || is_hibernated(etcd));
    let is_applied = etcd
        .status
        .as_ref()
        .and_then(|status| status.observed_spec.as_ref()?.pointer("/backup/encryption"))
        .is_some_and(|settings| settings["enabled"] != false);
    is_requested || is_applied
}
