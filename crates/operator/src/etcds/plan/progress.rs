//! The results of a reconcile's steps, from which the status is derived.

use druid_operator_core::arbiter::Grant;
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

/// The results and blockers of the steps so far.
#[derive(Default)]
pub(crate) struct Progress {
    /// Set while a scale-in is in progress or blocked.
    pub(crate) scale_in: Option<ScaleIn>,
    /// Whether the scale-in has only the objects of removed members left to delete.
    pub(crate) has_removed_members: bool,
    pub(crate) verdicts: Verdicts,
    /// The grant to store before the StatefulSet's replica count changes.
    pub(crate) replica_grant: Option<Grant>,
    /// Set while new members wait for an update of the existing ones.
    pub(crate) deferred_scale_out: Option<DeferredScaleOut>,
    /// Whether all objects match the current generation of the Etcd.
    pub(crate) is_spec_applied: bool,
    /// The certificate expiry times, once the Secrets have been read.
    pub(crate) expiries: Option<Expiries>,
    pub(crate) handshakes: Handshakes,
    /// Why a Secret of `spec.auth` cannot be used.
    pub(crate) unusable_auth_secret: Option<String>,
    pub(crate) pruning: Pruning,
    /// Errors that block all changes to pods.
    pub(crate) failures: Vec<Failure>,
    /// Parts of the spec that cannot be applied. They do not block the rest of the reconcile.
    pub(crate) spec_errors: Vec<SpecError>,
    /// Set while the objects wait for the check of a replacement image or of existing PVCs.
    pub(crate) pending_check: Option<String>,
    /// The conflict that ended the previous reconciles, until this one gets past it.
    pub(crate) conflict: Option<Failure>,
    /// The engine's last step.
    pub(crate) step: Option<Step>,
    /// The summary of the rolling update for the status.
    pub(crate) shown: Option<UpgradeSummary>,
    pub(crate) waiting_for: Option<WaitingFor>,
    /// The Etcd's role in a move, once it has been assessed.
    pub(crate) sharing: Option<Sharing>,
    pub(crate) maintenance: Assessment,
    pub(crate) verification: Report,
}

/// An external event that the Etcd is waiting for, with the message for its status.
#[derive(Clone, Debug)]
pub(crate) enum WaitingFor {
    /// An upgrade slot, its turn in the rollout, or the end of a suspension. Each triggers a reconcile.
    Turn(String),
    /// Any other event, which requires polling.
    Others(String),
}

impl Progress {
    /// Records failures that block changes to the Etcd's pods.
    pub(crate) fn refuse(&mut self, etcd: &ObjectKey, causes: impl IntoIterator<Item = String>) {
        let message = format!("StatefulSet {}/{}", etcd.namespace, etcd.name);
        self.failures
            .extend(causes.into_iter().map(|cause| Failure {
                code: Code::Sync(Component::StatefulSet),
                message: message.clone(),
                cause,
            }));
    }
}
