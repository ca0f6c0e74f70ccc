//! Cluster-wide state: quorum, cluster version, alarms and revision.

use std::collections::BTreeSet;

use druid_operator_core::assessment::{Assessment, Service};
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState};
use druid_upgrade::etcd::version::lists_from_cache;
use serde::Serialize;

use super::DoctorInputs;
use super::finding::EvidenceSource;
use super::members::{Member, live_state};

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cluster {
    pub quorum: Answered<bool>,
    /// The evidence for `quorum`.
    #[serde(skip)]
    pub(super) how: EvidenceSource,
    pub cluster_version: Answered<String>,
    pub alarms: Answered<Vec<String>>,
    pub revision: Answered<i64>,
    /// Whether kube-apiserver can serve consistent lists from its cache.
    pub consistent_list_from_cache: Answered<bool>,
}

/// Reads a value that only the members can report.
pub(super) fn of_members<T>(
    observed: &DoctorInputs,
    read: impl FnOnce(&ClusterState) -> Answered<T>,
) -> Answered<T> {
    match (live_state(observed), &observed.live) {
        (Some(live), _) => read(live),
        (None, Some(_)) => Answered::Unknown("no member responded".to_owned()),
        (None, None) => Answered::Unknown("no member could be queried".to_owned()),
    }
}

/// `assessment` is `None` if the Etcd has no members.
pub(super) fn cluster(
    observed: &DoctorInputs,
    assessment: Option<&Assessment>,
    members: &[Member],
) -> Cluster {
    let quorum = match assessment {
        Some(assessment) => quorum(assessment),
        None => Answered::Unknown("the Etcd has no members".to_owned()),
    };
    let how = match live_state(observed) {
        Some(_) => EvidenceSource::Answers,
        None => EvidenceSource::PodsAndLeases,
    };

    Cluster {
        quorum,
        how,
        cluster_version: of_members(observed, cluster_version),
        alarms: of_members(observed, |live| match &live.alarms {
            Answered::Known(all) => {
                let kinds: BTreeSet<_> = all.iter().map(|it| it.kind.to_string()).collect();
                Answered::Known(kinds.into_iter().collect())
            }
            Answered::Unknown(why) => Answered::Unknown(why.clone()),
        }),
        revision: of_members(observed, |live| Answered::Known(live.revision())),
        consistent_list_from_cache: consistent_list(members),
    }
}

fn quorum(assessment: &Assessment) -> Answered<bool> {
    if let Some(has_quorum) = assessment.service.has_quorum() {
        return Answered::Known(has_quorum);
    }

    if assessment.service == Service::Electing {
        let why =
            "no member is serving, possibly because of a leader election; run the command again";
        return Answered::Unknown(why.to_owned());
    }

    let members = &assessment.members;
    let serving = members.iter().filter(|member| member.serves == Some(true));
    Answered::Unknown(format!(
        "only {} of {} members are known to be serving",
        serving.count(),
        members.len()
    ))
}

fn cluster_version(live: &ClusterState) -> Answered<String> {
    let all = live.members.values().filter_map(Answer::status);
    let all: BTreeSet<_> = all.filter_map(|it| it.cluster_version).collect();
    let words: Vec<_> = all.iter().map(ToString::to_string).collect();
    match words.as_slice() {
        [] => Answered::Unknown("the members have not agreed on a cluster version yet".to_owned()),
        [one] => Answered::Known(one.clone()),
        several => Answered::Unknown(format!("members report {}", several.join(" and "))),
    }
}

/// Returns false as soon as one member's version is too old.
fn consistent_list(members: &[Member]) -> Answered<bool> {
    let mut unknown = None;
    for member in members {
        match &member.version {
            Answered::Known(version) if lists_from_cache(*version) => {}
            Answered::Known(_) => return Answered::Known(false),
            Answered::Unknown(why) => {
                unknown = Some(format!("the version of {} is unknown: {why}", member.name));
            }
        }
    }
    match unknown {
        Some(why) => Answered::Unknown(why),
        None if members.is_empty() => Answered::Unknown("spec.replicas is 0".to_owned()),
        None => Answered::Known(true),
    }
}
