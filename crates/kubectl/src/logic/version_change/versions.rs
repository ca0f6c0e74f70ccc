//! The versions that an Etcd runs, requests and can request.

use druid_api::upgrade_settings::{upgrade_annotation_error, upgrade_settings};
use druid_api::{Etcd, EtcdStatus, UpgradeStatus};
use druid_operator_core::etcds::version::is_reversed;
use druid_operator_core::rollout::UnfinishedChange;
use druid_operator_core::status::reported_versions;
use druid_upgrade::etcd::version::{Minor, Version, step, upgrade_path};
use druid_upgrade::etcd::version_selector::VersionSelector;

use super::refusal::VersionRefusal;
use crate::logic::etcd_object::upgrade_status;

#[derive(Clone, Debug)]
pub(in crate::logic) struct ReportedVersions {
    /// `spec.upgrade.version`, or its replacement in the upgrade annotation.
    pub(super) field: Option<Minor>,
    /// The operator's target, which does not reflect a change of `field` until the next reconcile.
    pub(super) target: Version,
    pub(super) was_rolled_back: bool,
    available: Vec<Version>,
    /// The version of all members, unless `change` has restarted a member.
    running: Version,
    change: Option<UnfinishedChange>,
    upgraded_from: Option<Version>,
}

impl ReportedVersions {
    /// Fails if setting the field would have no effect, or an unknown effect.
    pub(in crate::logic) fn from_etcd(etcd: &Etcd) -> Result<Self, VersionRefusal> {
        if etcd.metadata.deletion_timestamp.is_some() {
            return Err(VersionRefusal::Deleting);
        }
        if etcd.spec.etcd.image.is_some() {
            return Err(VersionRefusal::CustomImage);
        }
        if let Some(error) = upgrade_annotation_error(etcd) {
            return Err(VersionRefusal::InvalidAnnotation(error));
        }
        Self::from_status(etcd).ok_or(VersionRefusal::VersionsUnknown)
    }

    fn from_status(etcd: &Etcd) -> Option<Self> {
        let status = etcd.status.as_ref()?;
        let upgrade = status.upgrade.as_ref()?;
        let target = upgrade.target_version.as_ref()?.parse().ok()?;
        let history = upgrade.history.clone().unwrap_or_default();

        let running = match upgrade.path {
            Some(_) => running_version(status, upgrade)?,
            None => target,
        };
        Some(Self {
            field: requested_minor(etcd),
            target,
            was_rolled_back: history.rolled_back_from.is_some(),
            available: parse_all(upgrade.available_versions.as_ref()?),
            running,
            change: UnfinishedChange::from_status(upgrade),
            upgraded_from: history.upgraded_from.and_then(|text| text.parse().ok()),
        })
    }

    /// Returns the minor version that the field or any other setting requests.
    pub(super) fn requested(&self) -> Minor {
        self.field.unwrap_or(self.target.minor)
    }

    pub(super) fn lacks_requested_image(&self) -> bool {
        self.field
            .is_some_and(|minor| latest_patch(&self.available, minor).is_err())
    }

    pub(super) fn lowest_running(&self) -> Version {
        self.started_change()
            .map_or(self.running, |change| change.from.min(change.to))
    }

    pub(super) fn highest_running(&self) -> Version {
        self.started_change()
            .map_or(self.running, |change| change.from.max(change.to))
    }

    fn started_change(&self) -> Option<UnfinishedChange> {
        self.change.filter(|change| change.has_restarted_member)
    }

    /// Returns the version at the start of the last upgrade attempt. The history lacks a request that the operator has not
    /// seen yet.
    pub(super) fn upgrade_origin(&self) -> Option<Version> {
        if let Some(change) = self.change
            && change.from < change.to
        {
            return Some(change.from);
        }

        let running = self.highest_running();
        if self.requested() > running.minor || self.lacks_requested_image() {
            return Some(running);
        }
        self.upgraded_from
    }

    /// Returns the version that the field would select.
    pub(in crate::logic) fn select(
        &self,
        request: VersionSelector,
    ) -> Result<Version, VersionRefusal> {
        let mut selected = latest_patch(&self.available, request.minor())?;

        // A cluster that was taken over keeps a later patch version than the image vector has.
        if self.target.minor == selected.minor {
            selected = selected.max(self.target);
        }

        match request {
            VersionSelector::Patch(requested) if requested != selected => {
                Err(VersionRefusal::PatchNotSelected {
                    requested,
                    selected,
                })
            }
            VersionSelector::Patch(_) | VersionSelector::Minor(_) => Ok(selected),
        }
    }

    /// Returns the version that the members leave, followed by the version after each step.
    pub(in crate::logic) fn path_to(
        &self,
        target: Version,
    ) -> Result<Vec<Version>, VersionRefusal> {
        let (mut path, reached) = match self.started_change() {
            Some(change) => {
                let (left, reached) = finish_or_reverse(change, target);
                (vec![left, reached], reached)
            }
            None => (vec![self.running], self.running),
        };
        if reached == target {
            return Ok(path);
        }

        let mut previous = reached;
        for next in upgrade_path(reached, target, &self.available) {
            step(previous, next).map_err(VersionRefusal::NoPath)?;
            path.push(next);
            previous = next;
        }
        Ok(path)
    }
}

/// The operator finishes or reverses a started change first, so that no cluster runs three versions.
fn finish_or_reverse(change: UnfinishedChange, target: Version) -> (Version, Version) {
    let UnfinishedChange { from, to, .. } = change;
    if is_reversed(from, to, target) {
        (to, from)
    } else {
        (from, to)
    }
}

/// The members of a new Etcd have not reported a version yet, but its StatefulSet has one.
fn running_version(status: &EtcdStatus, upgrade: &UpgradeStatus) -> Option<Version> {
    let revisions = upgrade.revisions.iter().flatten();
    let in_revisions = revisions.filter_map(|revision| revision.version.parse().ok());
    reported_versions(status).max().or(in_revisions.max())
}

pub(super) fn requested_minor(etcd: &Etcd) -> Option<Minor> {
    upgrade_settings(etcd).version?.parse().ok()
}

/// Returns the refusal for a `spec.upgrade.version` that is in effect and has no image.
pub(in crate::logic) fn missing_image(etcd: &Etcd) -> Option<VersionRefusal> {
    if etcd.spec.etcd.image.is_some() {
        return None;
    }
    let available = parse_all(upgrade_status(etcd)?.available_versions.as_ref()?);
    latest_patch(&available, requested_minor(etcd)?).err()
}

fn latest_patch(available: &[Version], minor: Minor) -> Result<Version, VersionRefusal> {
    let patches = available.iter().filter(|version| version.minor == minor);
    patches.max().copied().ok_or_else(|| {
        let mut available: Vec<_> = available.iter().map(|version| version.minor).collect();
        available.dedup();
        VersionRefusal::NoImage { minor, available }
    })
}

pub(super) fn parse_all(versions: &[String]) -> Vec<Version> {
    let parsed = versions.iter().map(|text| text.parse());
    parsed.filter_map(Result::ok).collect()
}
