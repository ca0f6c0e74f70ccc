//! The result of each step of a reconcile. The status is derived from these results.

use std::fmt::Display;
use std::sync::LazyLock;

use druid_operator_core::arbiter::{Activity, Claim, Grant};
use druid_operator_core::etcds::DeferredScaleOut;
use druid_operator_core::etcds::pruning::Pruning;
use druid_operator_core::etcds::sharing::Sharing;
use druid_operator_core::maintenance::Assessment;
use druid_operator_core::render::SpecError;
use druid_operator_core::status::ScaleIn;
use druid_operator_core::status::metrics::Expiries;
use druid_operator_core::status::operation::{Code, Component, Failure};
use druid_operator_core::tls::Handshakes;
use druid_operator_core::upgrade_summary::UpgradeSummary;
use druid_operator_core::verification::Report;
use druid_upgrade::Step;

use super::verdicts::Verdicts;
use crate::object_key::ObjectKey;

/// The results so far. A step can read all of them, and writes only its own. The result of a step that has not run is
/// empty.
#[derive(Clone, Copy)]
pub(crate) struct Progress<'a> {
    /// The conflict that ended the previous reconciles, until this one gets past it.
    pub(crate) conflict: Option<&'a Failure>,
    pub(crate) planning: &'a PlanningResult,
    pub(crate) scale_in: &'a ScaleInResult,
    pub(crate) secrets: &'a SecretsResult,
    pub(crate) sync: &'a SyncResult,
    pub(crate) update: &'a UpdateResult,
    /// The Etcd's role in a move, once it has been assessed.
    pub(crate) sharing: Option<&'a Sharing>,
    pub(crate) maintenance: &'a MaintenanceResult,
}

pub(crate) struct PlanningResult {
    pub(crate) replicas: ReplicaChange,
    pub(crate) pruning: Pruning,
    pub(crate) handshakes: Handshakes,
    pub(crate) failures: Vec<Failure>,
}

/// Whether a hibernation or a scale-out can proceed.
#[derive(Default)]
pub(crate) struct ReplicaChange {
    pub(crate) verdicts: Verdicts,
    /// The grant to store before the StatefulSet's replica count changes.
    pub(crate) grant: Option<Grant>,
    /// Set while new members wait for an update of the existing ones.
    pub(crate) deferred_scale_out: Option<DeferredScaleOut>,
    pub(crate) waiting_for: Option<WaitingFor>,
}

#[derive(Default)]
pub(crate) struct ScaleInResult {
    pub(crate) verdicts: Verdicts,
    /// Set while a scale-in is in progress or blocked.
    pub(crate) status: Option<ScaleIn>,
    /// Whether the scale-in has only the objects of removed members left to delete.
    pub(crate) has_removed_members: bool,
}

#[derive(Default)]
pub(crate) struct SecretsResult {
    /// The certificate expiry times, once the Secrets have been read.
    pub(crate) expiries: Option<Expiries>,
    /// Why a Secret of `spec.auth` cannot be used.
    pub(crate) unusable_auth_secret: Option<String>,
    /// The name of a mounted Secret with which a member cannot start.
    pub(crate) preventing_restarts: Option<String>,
    pub(crate) failures: Vec<Failure>,
    pub(crate) spec_errors: Vec<SpecError>,
}

#[derive(Default)]
pub(crate) struct SyncResult {
    /// Whether all objects match the current generation of the Etcd.
    pub(crate) is_spec_applied: bool,
    /// Whether only the StatefulSet and its prerequisites were created. The next reconcile applies the rest.
    pub(crate) is_partial: bool,
    /// Set while the objects wait for the check of a replacement image or of existing PVCs.
    pub(crate) pending_check: Option<String>,
    pub(crate) waiting_for: Option<WaitingFor>,
    pub(crate) failures: Vec<Failure>,
    pub(crate) spec_errors: Vec<SpecError>,
}

#[derive(Default)]
pub(crate) struct UpdateResult {
    pub(crate) verdicts: Verdicts,
    /// The engine's last step.
    pub(crate) step: Option<Step>,
    pub(crate) summary: Option<UpgradeSummary>,
    pub(crate) waiting_for: Option<WaitingFor>,
    pub(crate) failures: Vec<Failure>,
}

#[derive(Default)]
pub(crate) struct MaintenanceResult {
    pub(crate) assessment: Assessment,
    pub(crate) restore_tests: Report,
    pub(crate) spec_errors: Vec<SpecError>,
}

/// An external event that the Etcd is waiting for, with the message for its status.
#[derive(Clone, Debug)]
pub(crate) enum WaitingFor {
    /// An upgrade slot, its turn in the rollout, or the end of a suspension. Each triggers a reconcile.
    Turn(String),
    /// The end of other work that blocks a rolling update. A rollout limits this wait.
    UpdateBlocker(String),
    Others(String),
}

impl WaitingFor {
    pub(crate) fn message(&self) -> &str {
        let (Self::Turn(message) | Self::UpdateBlocker(message) | Self::Others(message)) = self;
        message
    }

    pub(crate) fn requires_polling(&self) -> bool {
        !matches!(self, Self::Turn(_))
    }
}

#[derive(Default)]
struct EmptyResults {
    scale_in: ScaleInResult,
    secrets: SecretsResult,
    sync: SyncResult,
    update: UpdateResult,
    maintenance: MaintenanceResult,
}

static EMPTY: LazyLock<EmptyResults> = LazyLock::new(EmptyResults::default);

impl<'a> Progress<'a> {
    pub(crate) fn new(planning: &'a PlanningResult, conflict: Option<&'a Failure>) -> Self {
        Self {
            conflict,
            planning,
            scale_in: &EMPTY.scale_in,
            secrets: &EMPTY.secrets,
            sync: &EMPTY.sync,
            update: &EMPTY.update,
            sharing: None,
            maintenance: &EMPTY.maintenance,
        }
    }

    pub(crate) fn with_scale_in(self, scale_in: &'a ScaleInResult) -> Self {
        Self { scale_in, ..self }
    }

    pub(crate) fn with_sync(self, sync: &'a SyncResult) -> Self {
        Self { sync, ..self }
    }

    pub(crate) fn with_update(self, update: &'a UpdateResult) -> Self {
        Self { update, ..self }
    }

    /// Returns the errors that block all changes to pods.
    pub(crate) fn failures(self) -> impl Iterator<Item = &'a Failure> {
        [
            &self.planning.failures,
            &self.secrets.failures,
            &self.sync.failures,
            &self.update.failures,
        ]
        .into_iter()
        .flatten()
    }

    pub(crate) fn is_blocked(self) -> bool {
        self.failures().next().is_some()
    }

    /// Returns the parts of the spec that cannot be applied. They do not block the rest of the reconcile.
    pub(crate) fn spec_errors(self) -> impl Iterator<Item = &'a SpecError> {
        [
            &self.secrets.spec_errors,
            &self.sync.spec_errors,
            &self.maintenance.spec_errors,
        ]
        .into_iter()
        .flatten()
    }

    /// Returns the reason of the latest step that waits.
    pub(crate) fn waiting_for(self) -> Option<&'a WaitingFor> {
        [
            &self.update.waiting_for,
            &self.sync.waiting_for,
            &self.planning.replicas.waiting_for,
        ]
        .into_iter()
        .find_map(Option::as_ref)
    }

    pub(crate) fn deferred_scale_out(self) -> Option<DeferredScaleOut> {
        self.planning.replicas.deferred_scale_out
    }

    pub(crate) fn grant(self, activity: Activity) -> Option<&'a Grant> {
        self.verdicts()
            .find_map(|verdicts| verdicts.grant(activity))
    }

    pub(crate) fn is_denied(self, activity: Activity) -> bool {
        self.verdicts()
            .any(|verdicts| verdicts.denied.contains(&activity))
    }

    /// Returns the first denied request that interrupts its blocker.
    pub(crate) fn interrupting(self) -> Option<&'a Claim> {
        self.verdicts()
            .find_map(|verdicts| verdicts.interrupting.as_ref())
    }

    /// No two steps request a grant for the same activity.
    fn verdicts(self) -> impl Iterator<Item = &'a Verdicts> {
        [
            &self.planning.replicas.verdicts,
            &self.scale_in.verdicts,
            &self.update.verdicts,
        ]
        .into_iter()
    }
}

/// Returns a failure that blocks changes to the Etcd's pods.
pub(crate) fn refusal(etcd: &ObjectKey, cause: impl Display) -> Failure {
    Failure {
        code: Code::Sync(Component::StatefulSet),
        message: format!("StatefulSet {}/{}", etcd.namespace, etcd.name),
        cause: cause.to_string(),
    }
}
