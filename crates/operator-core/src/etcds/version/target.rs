//! Selects the target version of an Etcd, and holds back a change of the operator's configuration until it is
//! approved for that Etcd.
//!
//! Gardener annotates an Etcd for reconciliation only in its shoot's maintenance window. Without automatic
//! reconciliation, a restart of the operator with another gate or image vector must therefore restart no member.

use druid_upgrade::Record;
use druid_upgrade::etcd::version::{Minor, Version};
use k8s_openapi::api::apps::v1::StatefulSet;

use super::inputs::{Approval, VersionInputs};
use crate::etcds::catalog::Catalog;
use crate::etcds::current_revision::is_on_delete;
use crate::etcds::revisions::RevisionHistory;
use crate::gates::Gates;
use crate::render::{Release, SpecError};

/// The version that an Etcd is to run in the end.
pub(super) struct VersionTarget {
    /// The version that the engine may work towards.
    pub(super) approved: Version,
    /// The version that the configuration specifies, approved or not.
    pub(super) configured: Version,
    /// The version that a setting explicitly requests.
    pub(super) requested: Result<Option<Version>, SpecError>,
}

/// What a setting requests.
enum Request {
    Exact(Version),
    LatestPatch(Minor),
}

/// Returns the request of one setting, or `None` if it is unset or does not apply to an Etcd on the current version.
type Rule = fn(&VersionInputs<'_>, Option<Version>) -> Option<Request>;

/// The settings, in the order of their precedence.
const RULES: [Rule; 4] = [
    custom_image,
    minor_version_of_spec,
    minor_version_of_operator,
    feature_gate,
];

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

/// Selects the target. `template` is the version in the pod template, if it is known.
pub(super) fn select_target(
    inputs: &VersionInputs<'_>,
    template: Option<Version>,
) -> VersionTarget {
    let current = template.map(|template| current_version(inputs, template));
    let requested = requested_version(inputs, current);
    let explicit = requested.clone().unwrap_or_default();

    let configured = configured_version(inputs, explicit, current);
    let is_approved = inputs.catalog.custom.is_some()
        || inputs.approval == Approval::Granted
        || inputs.last_approved == Some(configured);
    let approved = match current {
        None => configured,
        Some(_) if is_approved => configured,
        Some(current) if explicit.is_none() => current,
        Some(current) => approved_request(inputs, configured, current),
    };
    VersionTarget {
        approved,
        configured,
        requested,
    }
}

/// Returns the version that the first applicable setting requests.
pub(super) fn requested_version(
    inputs: &VersionInputs<'_>,
    current: Option<Version>,
) -> Result<Option<Version>, SpecError> {
    let releases = inputs.catalog.releases;
    match RULES.iter().find_map(|rule| rule(inputs, current)) {
        None => Ok(None),
        Some(Request::Exact(version)) => Ok(Some(version)),
        Some(Request::LatestPatch(minor)) => match releases.latest(minor) {
            Some(release) => Ok(Some(releases.of(release).0)),
            None => Err(SpecError::NoImage { series: minor }),
        },
    }
}

/// A custom image that declares no version stands for the current one.
fn custom_image(inputs: &VersionInputs<'_>, current: Option<Version>) -> Option<Request> {
    inputs.catalog.custom?;
    let version = inputs.catalog.custom_version().or(current)?;
    Some(Request::Exact(version))
}

fn minor_version_of_spec(inputs: &VersionInputs<'_>, _: Option<Version>) -> Option<Request> {
    inputs.spec.upgrade.version.map(Request::LatestPatch)
}

/// The operator's minor version gives way to an Etcd whose `spec.upgrade.enabled` contradicts it.
fn minor_version_of_operator(inputs: &VersionInputs<'_>, _: Option<Version>) -> Option<Request> {
    let minor = inputs.minor?;
    let applies = match inputs.spec.upgrade.enabled {
        None => true,
        Some(true) => minor >= inputs.catalog.releases.next.0.minor,
        Some(false) => false,
    };
    applies.then_some(Request::LatestPatch(minor))
}

/// The gate covers only its own two minor versions, and enabling it never lowers a version.
fn feature_gate(inputs: &VersionInputs<'_>, current: Option<Version>) -> Option<Request> {
    let releases = inputs.catalog.releases;
    let selected = inputs.gates.release(inputs.spec.upgrade.enabled)?;
    let next = releases.next.0;
    let applies = match current {
        None => true,
        Some(current) if selected == Release::Base => current.minor <= next.minor,
        Some(current) => current <= next,
    };
    applies.then_some(Request::Exact(releases.of(selected).0))
}

/// Returns the version to keep if none is requested. A paused upgrade has the old version in its template, but removing
/// the request must not roll it back.
fn current_version(inputs: &VersionInputs<'_>, template: Version) -> Version {
    match inputs.unfinished() {
        Some(record) if record.touched && !has_failed(record) => record.to.version,
        Some(_) | None => template,
    }
}

fn has_failed(record: &Record) -> bool {
    let restart = record.current.as_ref();
    record.halt.is_some() || restart.is_some_and(|restart| restart.failed.is_some())
}

/// Without a request, an Etcd keeps its version as far as the image vector offers it.
fn configured_version(
    inputs: &VersionInputs<'_>,
    requested: Option<Version>,
    current: Option<Version>,
) -> Version {
    let catalog = inputs.catalog;
    let offered = match (requested, current) {
        (Some(requested), _) => requested,
        (None, Some(current)) => closest_patch(catalog, current).unwrap_or(current),
        (None, None) => default_version(catalog),
    };

    // etcd-druid can ship a later patch than the image vector has. A gate or a minor version requests no particular
    // patch, so a cluster that was taken over does not fall back to the offered one.
    match inputs.taken_over {
        Some(found) if catalog.custom.is_none() && current == Some(found) => {
            if found.minor == offered.minor {
                found.max(offered)
            } else {
                offered
            }
        }
        Some(_) | None => offered,
    }
}

/// Returns the version of a new Etcd for which no setting selects one.
fn default_version(catalog: Catalog<'_>) -> Version {
    let releases = catalog.releases;
    // Until the members report the version of such an image, they need a configuration that every version accepts.
    if catalog.is_untagged() {
        return releases.base.0;
    }
    let latest = releases.latest(releases.next.0.minor);
    releases.of(latest.unwrap_or(Release::Next)).0
}

/// Returns `requested` if it is approved, or else the last approved version.
///
/// A target that restarts no member needs no approval, so turning the gate off cancels an upgrade that has not
/// started. Without a stored approval, an unfinished attempt continues: an earlier operator has started it.
fn approved_request(inputs: &VersionInputs<'_>, requested: Version, current: Version) -> Version {
    let catalog = inputs.catalog;
    let unfinished = inputs.unfinished();
    let attempted = unfinished.map(|record| record.to.version);
    let last = inputs.last_approved.or(attempted).unwrap_or(current);

    let replaces_patch = requested.minor == last.minor && catalog.offered(last).is_none();
    let is_approved = match inputs.approval {
        Approval::Manual => !replaces_patch && is_requested_by_spec(inputs, requested, current),
        Approval::OutsideRollout => !replaces_patch,
        Approval::Automatic | Approval::Granted => true,
    };
    let has_restarted =
        unfinished.is_some_and(|record| record.touched || record.continues_unfinished_attempt());
    let restarts_no_member = requested == current && !has_restarted;

    if is_approved || restarts_no_member {
        requested
    } else if last == current || catalog.image(last).is_ok() {
        last
    } else {
        closest_patch(catalog, last).unwrap_or(current)
    }
}

/// A request in the spec is approved together with the spec.
fn is_requested_by_spec(inputs: &VersionInputs<'_>, version: Version, current: Version) -> bool {
    let without_operator = VersionInputs {
        minor: None,
        gates: Gates::default(),
        ..*inputs
    };
    requested_version(&without_operator, Some(current)) == Ok(Some(version))
}

/// Returns the patch of this minor version that the image vector offers.
fn closest_patch(catalog: Catalog<'_>, version: Version) -> Option<Version> {
    let release = catalog.releases.with(version)?;
    Some(catalog.releases.of(release).0)
}
