//! The code that [`super::Versions::resolve`] replaces, and a comparison of both on all combinations of their inputs.
#![allow(unreachable_pub, clippy::pedantic, reason = "unchanged code")]

use druid_upgrade::etcd::version::{self, Minor, Version};
use druid_upgrade::{Phase, Record};
use k8s_openapi::api::apps::v1::StatefulSet;

use super::tests::{Case, attempt, pod, set};
use super::{Approval, VersionCheck, VersionInputs, Versions, needs_inherited_version};
use crate::etcds::pinned_images::only;
use crate::etcds::releases::template_image;
use crate::etcds::selected_version::{
    agreed_version, selected_image, selected_version, store_selected_version,
    version_in_selected_image,
};
use crate::etcds::{BASE, Catalog, MemberTemplate, NEXT, Predecessor, Releases, RevisionHistory};
use crate::gates::Gates;
use crate::render::{Images, Release, SpecError, UpgradeSpec};

/// Everything that determines the target version.
#[derive(Clone, Copy, Debug)]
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

impl Releases {
    /// Returns the requested entry of the image vector. `series` is the minor version in the operator's configuration,
    /// and `current` the entry in the pod template.
    pub fn requested_release(
        &self,
        requested: UpgradeSpec,
        series: Option<Minor>,
        gates: Gates,
        current: Option<Release>,
    ) -> Result<Option<Release>, SpecError> {
        let next = self.next.0.minor;
        let follows = |series: &Minor| requested.enabled.is_none_or(|on| on && *series >= next);
        if let Some(series) = requested.version.or(series.filter(follows)) {
            return self
                .latest(series)
                .map(Some)
                .ok_or(SpecError::NoImage { series });
        }
        // The gate covers only its own two minor versions, and never rolls back a cluster that is beyond them.
        Ok(gates
            .release(requested.enabled)
            .filter(|asked| match current {
                Some(Release::Later(version)) => version.minor == next && *asked == Release::Base,
                Some(Release::Base | Release::Next) | None => true,
            }))
    }
}

impl Catalog<'_> {
    /// Returns the target of the next rolling update, on the path from the version in the pod template to `target`.
    pub fn next_version(self, template: Version, target: Version, record: &Record) -> Version {
        let (from, to) = (record.from.version, record.to.version);
        let has_started = record.touched || record.continues_unfinished_attempt() || to == template;
        // A version that is neither pinned nor offered has no pods, and is no longer wanted.
        let is_available = self.pinned.get(to).or(self.offered(to)).is_some();
        // A started attempt is finished or reversed, so that no cluster runs three versions.
        if from != to && has_started && record.phase != Phase::Done && is_available {
            let reverses = target.clamp(from.min(to), from.max(to)) == from;
            return if reverses && self.image(from).is_ok() {
                from
            } else {
                to
            };
        }
        if template == target || self.custom.is_some() {
            return target;
        }
        let releases = self.releases;
        let offered: Vec<_> = releases.all().map(|it| releases.of(it).0).collect();
        let path = version::upgrade_path(template, target, &offered);
        path.first().copied().unwrap_or(target)
    }
}

impl Catalog<'_> {
    /// Returns the exact version in the pod template, or the last one if the StatefulSet is gone. `running` has the
    /// version of each member that answers. `None` if the Etcd is new, or if nothing shows its version.
    pub fn template_version(
        self,
        set: Option<&StatefulSet>,
        revisions: &RevisionHistory,
        running: &[Version],
    ) -> Option<Version> {
        let Some(set) = set else {
            return revisions.last_known_version();
        };
        let image = selected_image(set)?;

        // Only the members know the version of an image that declares none.
        let is_undeclared = self.custom == Some(image) && self.custom_version().is_none();
        if is_undeclared && let Some(agreed) = agreed_version(running) {
            return Some(agreed);
        }

        let latest = running.iter().max().copied();
        selected_version(set).or_else(|| self.inferred_version(set, revisions, latest))
    }

    /// Infers the version of a template that etcd-druid or an earlier druid has written. `latest` is the latest version
    /// that a member reports.
    fn inferred_version(
        self,
        set: &StatefulSet,
        revisions: &RevisionHistory,
        latest: Option<Version>,
    ) -> Option<Version> {
        let image = template_image(set, "etcd")?;
        let revision = set
            .status
            .as_ref()
            .and_then(|it| it.update_revision.as_ref());
        let recorded = revision.and_then(|it| revisions.0.get(it));
        let declared = || {
            let custom = self.custom_version().filter(|_| self.custom == Some(image));
            custom.or_else(|| self.vector_version(|it| it.etcd == image))
        };
        let sidecar = template_image(set, "backup-restore");
        self.pinned
            .version_of(image)
            // Once images are pinned, any other image is a manual edit of the StatefulSet, which selects no version.
            .or_else(|| declared().filter(|_| self.pinned.is_empty()))
            .or(recorded.map(|it| it.version))
            .or(latest)
            .or_else(|| self.releases.version_in(image))
            .or_else(|| self.vector_version(|it| Some(it.backup_restore.as_str()) == sidecar))
    }

    /// Returns the version of the only entry of the image vector that matches.
    fn vector_version(self, matches: impl Fn(&Images) -> bool) -> Option<Version> {
        let entries = self.releases.all().map(|it| self.releases.of(it));
        only(entries.filter(|it| matches(&it.1))).map(|it| it.0)
    }
}

impl VersionInputs<'_> {
    fn check(&self) -> VersionCheck {
        let is_known = self.known_version().is_some();
        let requested = match self.target().requested {
            Ok(_) if is_known => return VersionCheck::Passed,
            Ok(requested) => requested,
            Err(problem) if is_known => return VersionCheck::RequestIgnored(problem),
            Err(problem) => return VersionCheck::Refused(problem),
        };

        let Some(set) = self.set else {
            return match self.predecessor_version() {
                Ok(_) => VersionCheck::Passed,
                Err(problem) => VersionCheck::Refused(problem),
            };
        };

        let releases = self.catalog.releases;
        let is_decided = self.catalog.custom.is_some()
            || self.evidence.is_bootstrapping_again
            || requested.is_some_and(|version| version <= releases.next.0);
        if is_decided {
            VersionCheck::Passed
        } else {
            VersionCheck::Unknown(releases.unknown(set))
        }
    }
    fn needs_inherited_version(&self) -> bool {
        self.revisions.is_empty() && self.known_version().is_none() && self.catalog.custom.is_none()
    }
    fn template_version(&self) -> Version {
        let Some(known) = self.known_version() else {
            return self.target().approved;
        };
        if self.spec.addresses.is_empty() {
            return known;
        }

        // The engine cannot restart externally managed members, so their template follows the feature gate at once.
        let target = self.target().approved;
        let is_gated = known.max(target).minor <= self.catalog.releases.next.0.minor;
        if is_gated || self.catalog.custom.is_some() {
            target
        } else {
            known
        }
    }
    fn known_version(&self) -> Option<Version> {
        let in_template = if self.evidence.is_bootstrapping_again {
            None
        } else {
            let set = self.set;

            // The engine can change the version within a reconcile, which outdates the report from its start.
            let reported = self.evidence.reported_version;
            let is_still_true = reported.is_some() && reported == self.reported_version();
            reported.filter(|_| is_still_true).or_else(|| {
                self.catalog
                    .template_version(set, self.revisions, self.running)
            })
        };
        in_template.or_else(|| self.predecessor_version().ok()?)
    }
    fn reported_version(&self) -> Option<Version> {
        // The engine verifies the members of a version change itself, and reverts one that reports another version. A
        // takeover keeps the version that it has found, so that it restarts no member.
        let is_switching = self.record.is_some_and(|it| it.is_switching_version());
        if is_switching || self.taken_over.is_some() {
            return None;
        }

        version_in_selected_image(self.set?, self.pods, self.running)
    }
    fn predecessor_version(&self) -> Result<Option<Version>, SpecError> {
        let Some(predecessor) = self.predecessor else {
            return Ok(None);
        };
        let requested = self.target_from(None).requested.unwrap_or_default();
        predecessor.version(self.spec, self.catalog, requested)
    }
    fn target(&self) -> VersionTarget {
        self.target_from(self.known_version())
    }

    fn target_from(&self, template: Option<Version>) -> VersionTarget {
        self.catalog.target(&TargetInputs {
            settings: self.spec.upgrade,
            minor: self.minor,
            gates: self.gates,
            approval: self.approval,
            last_approved: self.last_approved,
            taken_over: self.taken_over,
            template,
            record: self.record,
        })
    }
}

fn compare(inputs: &VersionInputs<'_>) {
    let (template, target) = (inputs.template_version(), inputs.target());
    let first = Record::new(MemberTemplate::plain(template), jiff::Timestamp::UNIX_EPOCH);
    let record = inputs.record.unwrap_or(&first);
    let previous = (
        template,
        inputs.reported_version(),
        target.approved,
        target.configured,
        inputs
            .catalog
            .next_version(template, target.approved, record),
        template != target.approved || record.is_unfinished_version_change(),
        inputs.check(),
        inputs.needs_inherited_version(),
    );
    let new = Versions::resolve(inputs);
    let resolved = (
        new.template,
        new.reported,
        new.target,
        new.configured,
        new.next(),
        !new.path.is_empty(),
        new.check,
        needs_inherited_version(inputs),
    );
    assert_eq!(resolved, previous, "{inputs:#?}");
}

const PATCH: Version = Version::new(3, 5, 30);
const FIVE: Version = Version::new(3, 5, 34);
const SIX: Version = Version::new(3, 6, 15);

type Change = Box<dyn Fn(&mut Case)>;

fn axis<T: Clone + 'static>(
    values: impl IntoIterator<Item = T>,
    set: fn(&mut Case, T),
) -> Vec<Change> {
    let change = |value: T| -> Change { Box::new(move |case| set(case, value.clone())) };
    values.into_iter().map(change).collect()
}

fn combine(case: &mut Case, axes: &[Vec<Change>]) -> usize {
    let Some((first, rest)) = axes.split_first() else {
        case.with_inputs(compare);
        return 1;
    };
    let mut count = 0;
    for change in first {
        change(case);
        count += combine(case, rest);
    }
    count
}

fn annotated(version: Version, image: &str) -> Option<StatefulSet> {
    let mut set = set(image, "x");
    store_selected_version(&mut set, version, image);
    Some(set)
}

fn custom_images() -> Vec<Change> {
    axis([None, Some("mine"), Some("mine:v3.5.30")], |it, image| {
        it.custom = image
    })
}

#[test]
fn all_sources_of_the_template_version_agree() {
    let mut case = Case::new();
    let next = case.releases.next.1.clone();
    let base = case.releases.base.1.clone();
    let sets = [
        None,
        annotated(NEXT, "mine"),
        annotated(SIX, "3.6.15"),
        Some(set(&next.etcd, "x")),
        Some(set("mine", "x")),
        Some(set("mine", &base.backup_restore)),
        Some(set("mine:v3.5.30", &base.backup_restore)),
    ];
    let predecessor = |data: Option<Minor>, recorded_version, is_unchecked| {
        let mut predecessor = Predecessor {
            recorded_version,
            is_unchecked,
            ..Predecessor::default()
        };
        predecessor.data.version = data;
        Some(predecessor)
    };
    let predecessors = [
        None,
        predecessor(Some(NEXT.minor), None, false),
        predecessor(None, Some(FIVE), true),
        predecessor(None, None, true),
    ];
    let axes = [
        axis(sets, |it, set| it.set = set),
        axis([vec![], vec![pod("mine"); 2]], |it, pods| it.pods = pods),
        custom_images(),
        axis([None, Some("mine"), Some("other")], |it, image| {
            it.pinned = <_>::default();
            if let Some(image) = image {
                it.pinned.pin(BASE, image.to_owned());
            }
        }),
        axis([None, Some("r1"), Some("r0")], |it, name| {
            it.revisions.0.clear();
            it.revisions
                .0
                .extend(name.map(|name| (name.to_owned(), MemberTemplate::plain(FIVE))));
        }),
        axis(predecessors, |it, value| it.predecessor = value),
        axis([vec![], vec![PATCH; 2], vec![BASE, SIX]], |it, all| {
            it.running = all
        }),
        axis([None, Some(attempt(BASE, NEXT, true))], |it, record| {
            it.record = record
        }),
        axis([vec![], vec!["10.0.0.1".to_owned()]], |it, all| {
            it.spec.addresses = all
        }),
        axis([None, Some(NEXT)], |it, version| it.taken_over = version),
        axis([false, true], |it, is| {
            it.evidence.is_bootstrapping_again = is
        }),
        axis([None, Some(PATCH)], |it, version| {
            it.evidence.reported_version = version
        }),
        axis([None, Some(4), Some(6), Some(8)], |it, minor| {
            it.spec.upgrade.version = minor.map(|it| Minor::new(3, it));
        }),
    ];
    assert_eq!(combine(&mut case, &axes), 580_608);
}

#[test]
fn all_settings_of_the_target_agree() {
    let mut case = Case::new();
    let templates = [
        None,
        Some(BASE),
        Some(NEXT),
        Some(PATCH),
        Some(FIVE),
        Some(SIX),
    ];
    let halted = Record {
        halt: Some(druid_upgrade::Halt::SnapshotFailed {
            failures: 3,
            last: String::new(),
        }),
        ..attempt(BASE, NEXT, true)
    };
    let records = [
        None,
        Some(attempt(BASE, NEXT, false)),
        Some(attempt(BASE, NEXT, true)),
        Some(attempt(PATCH, BASE, true)),
        Some(attempt(FIVE, SIX, true)),
        Some(halted),
    ];
    let gates = [None, Some(false), Some(true)].map(super::tests::gates);
    let minor = |it| Some(Minor::new(3, it));
    let approvals = [
        Approval::Manual,
        Approval::OutsideRollout,
        Approval::Automatic,
        Approval::Granted,
    ];
    let axes = [
        axis(templates, |it, version| {
            it.set = version.and_then(|it| annotated(it, "x"))
        }),
        axis(records, |it, record| it.record = record),
        custom_images(),
        axis([None, Some(false), Some(true)], |it, on| {
            it.spec.upgrade.enabled = on
        }),
        axis(
            [None, minor(4), minor(5), minor(7), minor(8)],
            |it, minor| it.spec.upgrade.version = minor,
        ),
        axis([None, minor(4), minor(6)], |it, minor| it.minor = minor),
        axis(gates, |it, gates| it.gates = gates),
        axis(approvals, |it, approval| it.approval = approval),
        axis(
            [None, Some(BASE), Some(NEXT), Some(PATCH)],
            |it, version| it.last_approved = version,
        ),
        axis([None, Some(PATCH)], |it, version| it.taken_over = version),
    ];
    assert_eq!(combine(&mut case, &axes), 466_560);
}
