//! Decides whether an Etcd may join a running cluster. The Etcd gets no pods until then, because a learner that cannot
//! start blocks the addition of any other member.
//!
//! # Managed certificates and authentication
//!
//! The members of both Etcds must trust each other, so a target needs the CAs and druid's password of its source. The user
//! copies them into the target's Secrets. The operator never copies a Secret, because any tenant could otherwise obtain
//! another tenant's keys by naming its members. It never generates these Secrets for a target either.
//!
//! Both copies must stay the same. While the cluster is shared, no CA rotation advances and no sidecar changes a user. A
//! rotation can still complete the step that it had begun before the source was marked. That is safe, because members in
//! two consecutive phases trust each other.

use std::collections::BTreeSet;

use druid_api::{Etcd, JoinedMember, names};
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState};
use druid_upgrade::etcd::version::{Minor, Version};
use jiff::Timestamp;
use thiserror::Error;

use super::effective_spec::effective_spec;
use super::sharing::Role;
use crate::arbiter::{Activity, Arbiter, Claim, Grant, Grants};
use crate::render::{Source, Spec, peer_urls};
use crate::status::auth;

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
    #[error(
        "SourceNotLocal: with {0}, the source must be an Etcd in the same Kubernetes cluster; in another namespace, \
         the annotation {annotation} must have its UID; to change the Kubernetes cluster, stop the writers and follow \
         docs/guides/clone.md",
        annotation = names::MOVED_FROM
    )]
    NotLocal(&'static str),
    #[error(
        "SourceLacksSetting: the source does not have {0}; set it on the source first, or after the move"
    )]
    LacksSetting(&'static str),
    /// The target's pods would wait for authentication, which no sidecar enables during a move.
    #[error(
        "SourceNotAuthenticated: the source has not confirmed that authentication is enabled; see its condition \
         AuthenticationReady"
    )]
    NotAuthenticated,
    #[error(
        "SourceCaDiffers: Secret {0} does not have the current CAs of the source; finish any CA rotation of the \
         source, and copy its CAs again (docs/reference/move.md#shared-secrets)"
    )]
    CaDiffers(String),
}

impl Refusal {
    /// Returns whether an Etcd that already has PVCs starts regardless. It may have been deleted without leaving, and
    /// then the source has no quorum until its members return. `source` is the source's role, if the operator sees it.
    pub fn allows_resuming(&self, source: Option<Role>) -> bool {
        let can_arise_during_a_move = match self {
            Self::Unreachable(_)
            | Self::NotLocal(_)
            | Self::NotAuthenticated
            | Self::CaDiffers(_) => true,
            Self::Differs(_)
            | Self::Changes
            | Self::Version(_)
            | Self::NotPrepared(_)
            | Self::Busy(_)
            | Self::LacksSetting(_) => false,
        };
        can_arise_during_a_move && source != Some(Role::Alone)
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

/// Checks that the target's managed certificates and `spec.auth` can work in the source's cluster. `source` is `None`
/// unless it is an Etcd in the same Kubernetes cluster.
pub fn check_credentials(target: &Spec, source: Option<&Etcd>) -> Result<(), Refusal> {
    const MANAGED_TLS: &str = "spec.tls.managed";
    const AUTH: &str = "spec.auth";

    if target.managed_tls.is_some() {
        let source = source.ok_or(Refusal::NotLocal(MANAGED_TLS))?;
        if !source.spec.has_managed_tls() {
            return Err(Refusal::LacksSetting(MANAGED_TLS));
        }
    }

    if let Some(wanted) = &target.auth {
        let source = source.ok_or(Refusal::NotLocal(AUTH))?;
        if source.spec.auth.is_none() {
            return Err(Refusal::LacksSetting(AUTH));
        }
        if wanted.is_enabled && !source.status.as_ref().is_some_and(auth::is_enabled) {
            return Err(Refusal::NotAuthenticated);
        }
    }
    Ok(())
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
