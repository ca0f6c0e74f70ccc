//! Cluster-wide state: quorum, cluster version, alarms and revision.

use std::collections::BTreeSet;

use druid_api::conditions::{self, Kind};
use druid_api::{Condition, EtcdStatus};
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

pub(super) fn cluster(observed: &DoctorInputs, status: &EtcdStatus, members: &[Member]) -> Cluster {
    let ready = conditions::find(status, Kind::Ready);
    let (quorum, how) = match live_state(observed) {
        Some(live) => (
            quorum_from_responses(live, members.len(), ready),
            EvidenceSource::Answers,
        ),
        None => (
            quorum_from_status(ready, members),
            ready.map_or(EvidenceSource::Field("status.conditions"), |it| {
                EvidenceSource::condition(Kind::Ready, it)
            }),
        ),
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

/// Derives the quorum from the members' responses. A serving member has completed a quorum read. If none is serving, an
/// election may be in progress, so the quorum counts as lost only if the operator, which monitors continuously, reports
/// that, or if too many members do not respond. A member that could not be queried may be up.
fn quorum_from_responses(
    live: &ClusterState,
    all: usize,
    ready: Option<&Condition>,
) -> Answered<bool> {
    let read = matches!(live.membership, Answered::Known(_));
    if read || live.answers().any(|(_, status)| status.serves()) {
        return Answered::Known(true);
    }
    let all = all.max(live.members.len());
    let silent = live.members.len() - live.answers().count();
    let few = all - silent <= all / 2;
    if few || ready.is_some_and(|it| it.status == "False") {
        return Answered::Known(false);
    }
    let why = "no member is serving, possibly because of a leader election; run the command again";
    Answered::Unknown(why.to_owned())
}

/// Derives the quorum from the `Ready` condition, which is trusted only while enough Leases are renewed.
fn quorum_from_status(ready: Option<&Condition>, members: &[Member]) -> Answered<bool> {
    let Some(ready) = ready else {
        return Answered::Unknown("the status has no condition Ready".to_owned());
    };
    let serving = members
        .iter()
        .filter(|it| it.serves == Answered::Known(true));
    let needed = members.len() / 2 + 1;
    match (ready.status.as_str(), serving.count()) {
        ("True", serving) if serving >= needed => Answered::Known(true),
        ("True", serving) => Answered::Unknown(format!(
            "the operator reports a quorum, but only {serving} of {} members are known to be serving",
            members.len()
        )),
        ("False", _) => Answered::Known(false),
        _ => Answered::Unknown(format!("{}: {}", ready.reason, ready.message)),
    }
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
