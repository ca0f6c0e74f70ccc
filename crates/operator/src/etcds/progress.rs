//! The results of a reconcile's steps, from which the status is derived.

use druid_core::operator::arbiter::Grant;
use druid_core::operator::etcds::DeferredScaleOut;
use druid_core::operator::etcds::sharing::Sharing;
use druid_core::operator::maintenance::Assessment;
use druid_core::operator::render::SpecError;
use druid_core::operator::status::ScaleIn;
use druid_core::operator::status::metrics::Expiries;
use druid_core::operator::status::operation::{Code, Component, Failure};
use druid_core::operator::tls::Handshakes;
use druid_core::operator::verification::Report;
use druid_core::upgrade::{Step, UpgradeSummary};

use super::plan::verdicts::Verdicts;
use crate::object_key::ObjectKey;

/// The results and blockers of the steps so far.
#[derive(Default)]
pub(super) struct Progress {
    /// Set while a scale-in is in progress or blocked.
    pub(super) scale_in: Option<ScaleIn>,
    /// Whether the scale-in has only the objects of removed members left to delete.
    pub(super) has_removed_members: bool,
    pub(super) verdicts: Verdicts,
    /// The grant to store before the StatefulSet's replica count changes.
    pub(super) replica_grant: Option<Grant>,
    /// Set while new members wait for an update of the existing ones.
    pub(super) deferred_scale_out: Option<DeferredScaleOut>,
    /// Whether all objects match the current generation of the Etcd.
    pub(super) is_spec_applied: bool,
    /// The certificate expiry times, once the Secrets have been read.
    pub(super) expiries: Option<Expiries>,
    pub(super) handshakes: Handshakes,
    /// Errors that block all changes to pods.
    pub(super) failures: Vec<Failure>,
    /// Parts of the spec that cannot be applied. They do not block the rest of the reconcile.
    pub(super) spec_errors: Vec<SpecError>,
    /// Set while the objects wait for the check of a replacement image.
    pub(super) image_check: Option<String>,
    /// The conflict that ended the previous reconciles, until this one gets past it.
    pub(super) conflict: Option<Failure>,
    /// The engine's last step.
    pub(super) step: Option<Step>,
    /// The summary of the rolling update for the status.
    pub(super) shown: Option<UpgradeSummary>,
    pub(super) waiting_for: Option<WaitingFor>,
    /// The Etcd's role in a move, once it has been assessed.
    pub(super) sharing: Option<Sharing>,
    pub(super) maintenance: Assessment,
    pub(super) verification: Report,
}

/// An external event that the Etcd is waiting for, with the message for its status.
#[derive(Clone, Debug)]
pub(super) enum WaitingFor {
    /// An upgrade slot, or its turn in the rollout. Either triggers a reconcile, so no polling is needed.
    Turn(String),
    /// Any other event, which requires polling.
    Others(String),
}

impl Progress {
    /// Records failures that block changes to the Etcd's pods.
    pub(super) fn refuse(&mut self, etcd: &ObjectKey, causes: impl IntoIterator<Item = String>) {
        let message = format!("StatefulSet {}/{}", etcd.namespace, etcd.name);
        self.failures
            .extend(causes.into_iter().map(|cause| Failure {
                code: Code::Sync(Component::StatefulSet),
                message: message.clone(),
                cause,
            }));
    }
}
