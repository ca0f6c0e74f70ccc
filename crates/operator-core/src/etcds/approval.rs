//! Selects the target version of an Etcd, and holds back a change of the operator's configuration until it is
//! approved for that Etcd.
//!
//! Gardener annotates an Etcd for reconciliation only in its shoot's maintenance window. Without automatic
//! reconciliation, a restart of the operator with another gate or image vector must therefore restart no member.

use druid_upgrade::etcd::version::{Minor, Version};
use druid_upgrade::{Phase, Record};
use k8s_openapi::api::apps::v1::StatefulSet;

use super::catalog::Catalog;
use super::current_revision::is_on_delete;
use super::revisions::RevisionHistory;
use crate::gates::Gates;
use crate::render::{SpecError, UpgradeSpec};

/// Which changes of the operator's configuration are approved for an Etcd.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Approval {
    /// None: reconciliation is manual.
    #[default]
    Manual,
    /// All but a replaced patch version: reconciliation is automatic, but would bypass a rollout's waves and windows.
    OutsideRollout,
    /// All that follow from a requested version: reconciliation is automatic.
    Automatic,
    /// All: the Etcd has the reconcile annotation, or a rollout schedules it.
    Granted,
}

/// Returns whether etcd-druid has written a pod template since the last approval, which ends that approval. Such a
/// template has a revision that druid does not know, and an update strategy that druid does not use.
pub fn has_approval_expired(
    set: Option<&StatefulSet>,
    update_revision: Option<&str>,
    revisions: &RevisionHistory,
) -> bool {
    let has_foreign_strategy = set.is_some_and(|set| !is_on_delete(set));
    let has_foreign_template = update_revision.is_some_and(|name| !revisions.0.contains_key(name));
    has_foreign_strategy && has_foreign_template
}

/// Everything that determines the target version.
#[derive(Clone, Copy, Debug, Default)]
pub struct TargetInputs<'a> {
    /// The Etcd's `spec.upgrade`.
    pub settings: UpgradeSpec,
    /// The operator's `controllers.etcd.etcdVersion`.
    pub minor: Option<Minor>,
    /// The operator's feature gates.
    pub gates: Gates,
    /// What is approved in this reconcile.
    pub approval: Approval,
    /// The target of the previous reconcile.
    pub last_approved: Option<Version>,
    /// The version that the members ran under etcd-druid.
    pub taken_over: Option<Version>,
    /// The version in the pod template, if it is known.
    pub template: Option<Version>,
    /// The last attempt.
    pub record: Option<&'a Record>,
}

/// The version that an Etcd is to run in the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionTarget {
    /// The version that the engine may work towards.
    pub approved: Version,
    /// The version that the configuration specifies, approved or not.
    pub configured: Version,
    /// The version that a gate, a minor version or a custom image explicitly requests.
    pub requested: Result<Option<Version>, SpecError>,
}

impl TargetInputs<'_> {
    fn unfinished(&self) -> Option<&Record> {
        self.record.filter(|it| it.phase != Phase::Done)
    }

    /// etcd-druid can ship a later patch than the image vector has. A gate or a minor version requests no particular
    /// patch, so a cluster that was taken over does not fall back to the `offered` one.
    fn without_patch_downgrade(&self, offered: Version) -> Version {
        match self.taken_over {
            Some(version) if self.current() == Some(version) && version.minor == offered.minor => {
                version.max(offered)
            }
            Some(_) | None => offered,
        }
    }

    /// Returns the version to keep if none is requested. A paused upgrade has the old version in its template, but
    /// removing the request must not roll it back.
    fn current(&self) -> Option<Version> {
        let has_failed = |it: &Record| {
            it.halt.is_some() || it.current.as_ref().is_some_and(|it| it.failed.is_some())
        };
        let started = self.unfinished().filter(|it| it.touched && !has_failed(it));
        let template = self.template?;
        Some(started.map_or(template, |it| it.to.version))
    }
}

impl Catalog<'_> {
    /// Selects the target.
    pub fn target(self, inputs: &TargetInputs<'_>) -> VersionTarget {
        let current = inputs.current();
        let requested = match self.custom.and(self.custom_version().or(current)) {
            Some(custom) => Ok(Some(custom)),
            None => self.requested(inputs, inputs.minor, inputs.gates),
        };
        let explicit = requested.clone().unwrap_or_default();
        let mut configured = explicit
            .or(current.map(|it| self.closest(it).unwrap_or(it)))
            .unwrap_or(self.releases.base.0);
        if self.custom.is_none() {
            configured = inputs.without_patch_downgrade(configured);
        }
        let needs_approval = self.custom.is_none() && inputs.approval != Approval::Granted;
        let approved = match current.filter(|_| needs_approval) {
            None => configured,
            Some(_) if inputs.last_approved == Some(configured) => configured,
            Some(current) if explicit.is_none() => current,
            Some(current) => self.approved(configured, current, inputs),
        };
        VersionTarget {
            approved,
            configured,
            requested,
        }
    }

    fn requested(
        self,
        inputs: &TargetInputs<'_>,
        minor: Option<Minor>,
        gates: Gates,
    ) -> Result<Option<Version>, SpecError> {
        let releases = self.releases;
        let current = inputs.current().map(|it| releases.release_for(it));
        let release = releases.requested_release(inputs.settings, minor, gates, current)?;
        Ok(release.map(|it| releases.of(it).0))
    }

    /// `requested` if it is approved, or else the last approved version.
    ///
    /// A target that restarts no member needs no approval, so turning the gate off cancels an upgrade that has not
    /// started. Without a stored approval, an unfinished attempt continues: an earlier operator has started it.
    fn approved(self, requested: Version, current: Version, inputs: &TargetInputs<'_>) -> Version {
        let unfinished = inputs.unfinished();
        let last = inputs.last_approved.or(unfinished.map(|it| it.to.version));
        let last = last.unwrap_or(current);
        let replaces_patch = requested.minor == last.minor && self.offered(last).is_none();
        let by_spec = self.requested(inputs, None, Gates::default()) == Ok(Some(requested));
        let is_approved = match inputs.approval {
            Approval::Manual => by_spec && !replaces_patch,
            Approval::OutsideRollout => !replaces_patch,
            Approval::Automatic | Approval::Granted => true,
        };
        let has_restarted =
            unfinished.is_some_and(|it| it.touched || it.continues_unfinished_attempt());
        if is_approved || requested == current && !has_restarted {
            requested
        } else if last == current || self.image(last).is_ok() {
            last
        } else {
            self.closest(last).unwrap_or(current)
        }
    }

    /// Returns the patch of this minor version that the image vector offers.
    fn closest(self, version: Version) -> Option<Version> {
        let release = self.releases.with(version)?;
        Some(self.releases.of(release).0)
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::etcds::{BASE, MemberTemplate, NEXT, PinnedImages, Releases};
    use crate::images::ImageVector;

    fn upgrade(touched: bool) -> Record {
        Record {
            from: MemberTemplate::plain(BASE),
            phase: Phase::Rolling,
            touched,
            ..Record::new(MemberTemplate::plain(NEXT), Timestamp::UNIX_EPOCH)
        }
    }

    fn approved(gate: Option<bool>, inputs: TargetInputs<'_>) -> Version {
        let gates = gate.map(|on| ("UpgradeEtcdVersion".to_owned(), on));
        let gates = Gates::new(&gates.into_iter().collect()).unwrap();
        let catalog = Catalog {
            releases: &Releases::new(&ImageVector::default()).unwrap(),
            custom: None,
            pinned: &PinnedImages::default(),
        };
        catalog.target(&TargetInputs { gates, ..inputs }).approved
    }

    #[test]
    fn only_a_target_that_restarts_members_waits_for_approval() {
        let (started, halfway) = (upgrade(false), upgrade(true));
        for (gate, template, record, last_approved, expected) in [
            (Some(true), BASE, None, Some(BASE), BASE),
            (Some(true), BASE, None, None, BASE),
            (Some(false), NEXT, None, Some(NEXT), NEXT),
            (Some(true), BASE, None, Some(NEXT), NEXT),
            (Some(false), BASE, Some(&started), Some(NEXT), BASE),
            (Some(false), NEXT, Some(&halfway), Some(NEXT), NEXT),
            (Some(false), BASE, Some(&halfway), Some(NEXT), NEXT),
            (Some(true), BASE, Some(&started), None, NEXT),
            (None, BASE, Some(&started), Some(NEXT), BASE),
            (None, BASE, Some(&halfway), Some(NEXT), NEXT),
        ] {
            let inputs = TargetInputs {
                template: Some(template),
                record,
                last_approved,
                ..TargetInputs::default()
            };
            assert_eq!(approved(gate, inputs), expected, "{gate:?} {inputs:?}");
        }
    }

    #[test]
    fn a_takeover_lowers_no_patch_version() {
        let earlier = Version::new(3, 5, 26);
        let later = Version::new(3, 5, 34);
        for (gate, running, expected) in [
            (Some(true), later, later),
            (None, later, later),
            (Some(false), later, BASE),
            (Some(true), earlier, NEXT),
        ] {
            let inputs = TargetInputs {
                approval: Approval::Granted,
                template: Some(running),
                taken_over: Some(running),
                ..TargetInputs::default()
            };
            assert_eq!(approved(gate, inputs), expected, "{gate:?} {running}");
        }
    }

    #[test]
    fn a_replaced_patch_version_bypasses_neither_approval_nor_a_rollout() {
        let old = Version::new(3, 5, 26);
        for (enabled, approval, expected) in [
            (Some(true), Approval::Manual, old),
            (Some(true), Approval::OutsideRollout, old),
            (Some(true), Approval::Automatic, NEXT),
            (Some(false), Approval::Manual, BASE),
            (None, Approval::Automatic, old),
            (None, Approval::Granted, NEXT),
        ] {
            let inputs = TargetInputs {
                settings: UpgradeSpec {
                    enabled,
                    ..UpgradeSpec::default()
                },
                approval,
                template: Some(old),
                last_approved: Some(old),
                ..TargetInputs::default()
            };
            assert_eq!(approved(None, inputs), expected, "{inputs:?}");
        }
    }
}
