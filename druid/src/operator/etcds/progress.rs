//! How far a reconcile has come. Each step takes it and returns the next; the status is made of the last one.

use druid_core::operator::etcds::DeferredScaleOut;
use druid_core::operator::render::SpecError;
use druid_core::operator::status::ScaleIn;
use druid_core::operator::status::metrics::Expiries;
use druid_core::operator::status::operation::{Code, Component, Failure};
use druid_core::upgrade::{Step, UpgradeSummary};

use crate::operator::object_key::ObjectKey;

/// What the steps so far have done, and what stood in their way.
#[derive(Default)]
pub(super) struct Progress {
    /// Whether members are leaving for good, or have to.
    pub(super) scales: Option<ScaleIn>,
    /// Set while new members wait for an update of the existing ones.
    pub(super) deferred_scale_out: Option<DeferredScaleOut>,
    /// Whether all objects are as this generation of the Etcd asks for.
    pub(super) followed: bool,
    /// When certificates expire, once the Secrets were read.
    pub(super) expiries: Option<Expiries>,
    /// What keeps pods from being touched.
    pub(super) failures: Vec<Failure>,
    /// What of the spec cannot be. All else goes on.
    pub(super) impossible: Vec<SpecError>,
    /// Set while the objects wait for the check of a replacement image.
    pub(super) image_check: Option<String>,
    /// The conflict that ended the previous reconciles, until this one gets past it.
    pub(super) conflict: Option<Failure>,
    /// The last step of a roll.
    pub(super) step: Option<Step>,
    /// What the status says of that roll.
    pub(super) shown: Option<UpgradeSummary>,
    pub(super) waiting_for: Option<WaitingFor>,
}

/// What an Etcd waits for that has nothing to do with itself.
#[derive(Clone, Debug)]
pub(super) enum WaitingFor {
    /// A free slot for its upgrade; whoever frees one wakes it.
    Turn(String),
    /// Something else, in these words.
    Others(String),
}

impl Progress {
    /// Keeps the pods of an Etcd from being touched, for these reasons.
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
