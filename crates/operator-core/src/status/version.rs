//! Computes `status.version`, which `kubectl get etcd` shows.

use std::collections::BTreeSet;

use druid_api::EtcdStatus;
use druid_upgrade::etcd::version::Version;

use super::StatusInputs;

/// Has no space, so that the column remains one word.
const SEPARATOR: &str = ",";

/// Returns the versions that the members report, in ascending order.
///
/// A member that does not respond may have any of the previous versions, so those stay until all members respond. An
/// upgrade therefore does not look finished while its last member restarts.
pub(super) fn member_versions(inputs: &StatusInputs) -> Option<String> {
    let mut versions = BTreeSet::new();
    for (member, _) in inputs.expected() {
        let answer = inputs
            .live
            .as_ref()
            .and_then(|live| live.members.get(&member));
        match answer.and_then(|answer| answer.status()) {
            Some(status) => {
                versions.insert(status.version);
            }
            None => versions.extend(reported_versions(&inputs.previous)),
        }
    }

    let versions: Vec<String> = versions.iter().map(Version::to_string).collect();
    (!versions.is_empty()).then(|| versions.join(SEPARATOR))
}

/// Parses `status.version`.
pub fn reported_versions(status: &EtcdStatus) -> impl Iterator<Item = Version> {
    let versions = status.version.as_deref().unwrap_or_default();
    versions
        .split(SEPARATOR)
        .filter_map(|version| version.parse().ok())
}
