//! Plans the attempts that lead from the version in the pod template to the target. A cluster moves one minor version at a
//! time.

use druid_upgrade::Record;
use druid_upgrade::etcd::version::{Version, upgrade_path};

use super::inputs::VersionInputs;
use crate::etcds::catalog::Catalog;

/// Returns the version of each outstanding attempt.
pub(super) fn outstanding_steps(
    inputs: &VersionInputs<'_>,
    template: Version,
    target: Version,
) -> Vec<Version> {
    let catalog = inputs.catalog;
    let Some(record) = inputs.record.filter(|it| it.is_unfinished_version_change()) else {
        return steps(catalog, template, target);
    };

    match end_of_started_attempt(catalog, record, template, target) {
        Some(end) => [vec![end], steps(catalog, end, target)].concat(),
        // The engine has yet to cancel the attempt.
        None if template == target => vec![target],
        None => steps(catalog, template, target),
    }
}

/// A started attempt is finished or reversed, so that no cluster runs three versions.
fn end_of_started_attempt(
    catalog: Catalog<'_>,
    record: &Record,
    template: Version,
    target: Version,
) -> Option<Version> {
    let from = record.from.version;
    let to = record.to.version;
    let has_started = record.touched || record.continues_unfinished_attempt() || to == template;
    // A version that is neither pinned nor offered has no pods, and is no longer wanted.
    let is_available = catalog.pinned.get(to).or(catalog.offered(to)).is_some();
    if !has_started || !is_available {
        return None;
    }

    if is_reversed(from, to, target) && catalog.image(from).is_ok() {
        Some(from)
    } else {
        Some(to)
    }
}

/// Returns whether the way to `target` leads back to the start of an unfinished attempt.
///
/// A request for the minor version of `from` selects its latest patch, which can lie between `from` and `to`. That must
/// still roll the attempt back, above all a halted one.
pub fn is_reversed(from: Version, to: Version, target: Version) -> bool {
    let returns_to_minor = from.minor != to.minor && target.minor == from.minor;
    returns_to_minor || target.clamp(from.min(to), from.max(to)) == from
}

fn steps(catalog: Catalog<'_>, from: Version, to: Version) -> Vec<Version> {
    if from == to {
        Vec::new()
    } else if catalog.custom.is_some() {
        // A custom image offers no version in between.
        vec![to]
    } else {
        upgrade_path(from, to, &catalog.releases.versions())
    }
}
