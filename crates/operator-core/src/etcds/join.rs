//! Decides whether an Etcd may join a running cluster. The Etcd gets no pods until then, because a learner that cannot
//! start blocks the addition of any other member.

use std::collections::BTreeSet;

use druid_api::{Etcd, JoinedMember, names};
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState};
use druid_upgrade::etcd::version::{Minor, Version};
use jiff::Timestamp;
use thiserror::Error;

use super::effective_spec::effective_spec;
use super::sharing::Role;
use crate::arbiter::{Activity, Arbiter, Claim, Grant, Grants};
use crate::render::{Source, peer_urls};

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
    #[error(
        "SourceNotPrepared: Etcd {0} is not prepared for this move yet; if that lasts, check its status.lastErrors, \
         and whether its condition ClusterShared names the members of another target"
    )]
    NotPrepared(String),
    #[error("SourceBusy: the move waits for {0} of the source; wait for that task, or delete it")]
    Busy(String),
}

impl Refusal {
    /// Returns whether an Etcd that already has PVCs starts regardless. It may have been deleted without leaving, and
    /// then the source has no quorum until its members return. `source` is the source's role, if the operator sees it.
    pub fn allows_resuming(&self, source: Option<Role>) -> bool {
        matches!(self, Self::Unreachable(_)) && source != Some(Role::Alone)
    }
}

/// Returns whether either Etcd is configured to join a member of the other.
pub fn are_linked(one: &Etcd, other: &Etcd) -> bool {
    let joins = |target: &Etcd, source: &Etcd| {
        let wanted = Source::of(target);
        let is_wanted = |(name, urls): &(String, Vec<String>)| {
            wanted
                .members()
                .any(|it| it.name == *name && it.peer_urls.iter().any(|url| urls.contains(url)))
        };
        !wanted.is_empty()
            && effective_spec(source, false)
                .is_ok_and(|it| peer_urls(&it.spec).iter().any(is_wanted))
    };
    one.metadata.uid != other.metadata.uid && (joins(one, other) || joins(other, one))
}

/// Returns whether `target` may mark `source` as shared. Any tenant can list any members, so across namespaces the
/// target must know the source's UID.
pub fn may_announce(target: &Etcd, source: &Etcd) -> bool {
    let moved_from = target
        .metadata
        .annotations
        .as_ref()
        .and_then(|it| it.get(names::MOVED_FROM));
    let is_permitted = match moved_from {
        // A source in another Kubernetes cluster can have the names of a local Etcd.
        Some(_) => moved_from == source.metadata.uid.as_ref(),
        None => target.metadata.namespace == source.metadata.namespace,
    };
    is_permitted && Source::of(source).is_empty() && are_linked(target, source)
}

/// Arbitrates the join as a scale-out of the source, against the claims of the source's `tasks`.
pub fn arbitrate(tasks: Vec<Claim>, now: Timestamp) -> Result<Grant, Refusal> {
    let grants = Grants::default();
    Arbiter::new(&grants, tasks, now)
        .arbitrate(&grants.request(Activity::ScaleOut, false, now))
        .map_err(|task| Refusal::Busy(task.to_string()))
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_target_in_another_namespace_must_know_the_uid_of_the_source() {
        let etcd = |metadata: Value, etcd: Value| -> Etcd {
            let spec = json!({ "replicas": 1, "labels": {}, "etcd": etcd, "backup": {} });
            serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap()
        };
        let source = etcd(
            json!({ "name": "main", "namespace": "a", "uid": "s" }),
            json!({}),
        );
        let members =
            json!([{ "name": "main-0", "peerUrls": ["http://main-0.main-peer.a.svc:2380"] }]);
        for (namespace, uid, expected) in [
            ("a", None, true),
            ("b", None, false),
            ("b", Some("x"), false),
            ("b", Some("s"), true),
        ] {
            let annotations = uid.map(|it| json!({ names::MOVED_FROM: it }));
            let target = etcd(
                json!({ "name": "next", "namespace": namespace, "uid": "t", "annotations": annotations }),
                json!({ "bootstrapWithExistingCluster": { "clientEndpoints": [], "members": members } }),
            );
            assert_eq!(
                may_announce(&target, &source),
                expected,
                "{namespace} {uid:?}"
            );
        }
    }
}
