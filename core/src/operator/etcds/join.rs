//! Whether an Etcd may join a running cluster. It gets no pods before: a learner that is added and cannot start keeps
//! every other member from being added.

use std::collections::BTreeSet;

use thiserror::Error;

use crate::api::JoinedMember;
use crate::etcd::cluster::{Answer, Answered, ClusterState};
use crate::etcd::version::{Minor, Version};

/// Why not. It is reconciled again by itself.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The source says nothing, or has no quorum.
    #[error(
        "SourceUnreachable: the cluster to join does not answer ({0}); see that the operator reaches its \
         clientEndpoints, and that both sides trust each other's certificates"
    )]
    Unreachable(String),
    /// It is not the cluster that the spec describes.
    #[error(
        "SourceDiffers: only one of the spec and the cluster to join has {0}; create the Etcd anew with all of the \
         cluster's members and their peer URLs"
    )]
    Differs(String),
    /// It is in the middle of something.
    #[error(
        "SourceChanges: the cluster to join has a learner, or is being upgraded; wait until that is over"
    )]
    Changes,
    /// Its series cannot be run here.
    #[error(
        "SourceVersion: the cluster to join runs etcd {0}, and this Etcd cannot; add an image of that series to the \
         image vector, or name one in spec.etcd.image"
    )]
    Version(Minor),
}

/// The release that the source runs. `listed`: its member list. `can_run`: whether there is an image of that series.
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
    let series = first.version.minor;
    let settled = source
        .answers()
        .all(|(_, it)| it.version.minor == series && it.cluster_version == Some(series));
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
        Err(Refusal::Version(series))
    }
}
