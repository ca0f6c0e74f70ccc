//! Decides whether an Etcd may join a running cluster. The Etcd gets no pods until then, because a learner that cannot
//! start blocks the addition of any other member.

use std::collections::BTreeSet;

use thiserror::Error;

use crate::api::JoinedMember;
use crate::etcd::cluster::{Answer, Answered, ClusterState};
use crate::etcd::version::{Minor, Version};

/// Why the Etcd may not join. The check is retried automatically.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The source does not respond, or has no quorum.
    #[error(
        "SourceUnreachable: the source cluster does not respond ({0}); check that the operator can reach its \
         clientEndpoints, and that both sides trust each other's certificates"
    )]
    Unreachable(String),
    #[error(
        "SourceDiffers: {0} is in either the spec or the source cluster, but not in both; recreate the Etcd with all \
         of the source cluster's members and their peer URLs"
    )]
    Differs(String),
    #[error(
        "SourceChanges: the source cluster has a learner or is being upgraded; wait until that change is complete"
    )]
    Changes,
    #[error(
        "SourceVersion: the source cluster runs etcd {0}, for which this Etcd has no image; add an image of that \
         minor version to the image vector, or set spec.etcd.image"
    )]
    Version(Minor),
}

/// Checks the source cluster, and returns its etcd version. `listed` is its member list, and `can_run` reports whether
/// an image of a minor version is available.
pub fn check(
    expected: &[JoinedMember],
    source: &ClusterState,
    listed: &[JoinedMember],
    can_run: impl Fn(Version) -> bool,
) -> Result<Version, Refusal> {
    let (Answered::Known(members), Some((_, first))) =
        (&source.membership, source.answers().next())
    else {
        let why = source.members.values().map(|it| match it {
            Answer::Silent(why) => why.as_str(),
            Answer::Status(_) => "it has no quorum",
        });
        return Err(Refusal::Unreachable(why.collect::<Vec<_>>().join("; ")));
    };
    let minor = first.version.minor;
    let settled = source
        .answers()
        .all(|(_, it)| it.version.minor == minor && it.cluster_version == Some(minor));
    if !settled || members.iter().any(|it| it.learner) {
        return Err(Refusal::Changes);
    }
    let entries = |members: &[JoinedMember]| -> BTreeSet<_> {
        members
            .iter()
            .flat_map(|it| it.peer_urls.iter().map(|url| format!("{}={url}", it.name)))
            .collect()
    };
    if let Some(entry) = (&entries(expected) ^ &entries(listed)).pop_first() {
        return Err(Refusal::Differs(entry));
    }
    if can_run(first.version) {
        Ok(first.version)
    } else {
        Err(Refusal::Version(minor))
    }
}
