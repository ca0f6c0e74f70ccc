//! [`DesiredEtcd`]: what one reconcile is to apply.

use druid_api::Etcd;
use druid_operator_core::etcds::EffectiveSpec;
use druid_operator_core::etcds::version::VersionEvidence;
use druid_operator_core::render::{HostPaths, Spec, SpecError};

/// The result of planning. The fields of [`EffectiveSpec`] keep their meaning.
pub(crate) struct DesiredEtcd {
    pub(crate) spec: Spec,
    pub(crate) applies: bool,
    pub(crate) newest: bool,
    pub(crate) after_scale_in: Option<Box<EffectiveSpec>>,
    pub(crate) problems: Vec<SpecError>,
    /// The host paths that the pods may mount. Those in Secrets are known only to the sync and to later steps.
    pub(crate) host_paths: HostPaths,
    pub(crate) evidence: VersionEvidence,
}

impl DesiredEtcd {
    /// Returns the Etcd object separately. It changes with every status write, so the state writer keeps the only copy.
    pub(crate) fn split(
        effective: EffectiveSpec,
        host_paths: HostPaths,
        evidence: VersionEvidence,
    ) -> (Box<Self>, Box<Etcd>) {
        let desired = Self {
            spec: effective.spec,
            applies: effective.applies,
            newest: effective.newest,
            after_scale_in: effective.after_scale_in,
            problems: effective.problems,
            host_paths,
            evidence,
        };
        (Box::new(desired), Box::new(effective.etcd))
    }

    /// Returns whether the operator may change the Etcd's objects.
    pub(crate) fn is_applicable(&self) -> bool {
        self.applies && !self.spec.suspended
    }

    /// Returns the spec that applies once a scale-in, if any, has finished.
    pub(crate) fn final_spec(&self) -> &Spec {
        match &self.after_scale_in {
            Some(reduced) => &reduced.spec,
            None => &self.spec,
        }
    }
}
