//! The rows of the report's members.

use druid_api::EtcdStatus;
use druid_operator_core::assessed::Assessed;
use druid_operator_core::assessment::{self, MemberReason};
use druid_operator_core::leases;
use druid_operator_core::status::Lookup;
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState, Status};
use druid_upgrade::etcd::health::Unhealthy;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::Version;
use k8s_openapi::api::core::v1::Pod;
use serde::Serialize;

use super::DoctorInputs;
use super::pod::{self, PodState};
use crate::logic::image;
use crate::logic::role::Role;

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    pub name: MemberName,
    pub pod: String,
    pub pod_state: Answered<String>,
    pub role: Answered<Role>,
    pub version: Answered<Version>,
    pub serves: Answered<bool>,
    /// Why the member is not serving.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    #[serde(skip)]
    pub(super) pod_ready: Option<bool>,
    #[serde(skip)]
    pub(super) node: Option<String>,
}

struct Sources<'a> {
    status: &'a EtcdStatus,
    observed: &'a DoctorInputs,
    assessed: &'a Assessed,
    has_pods: bool,
}

/// Returns the live state if any member responded. If none did, the cause may be the network path to them.
pub(super) fn live_state(observed: &DoctorInputs) -> Option<&ClusterState> {
    let live = observed.live.as_ref();
    live.filter(|it| it.answers().next().is_some())
}

/// Returns one entry for each member of the spec that is in effect.
pub(super) fn members(
    observed: &DoctorInputs,
    status: &EtcdStatus,
    assessed: &Assessed,
    has_pods: bool,
) -> Vec<Member> {
    let sources = Sources {
        status,
        observed,
        assessed,
        has_pods,
    };
    let members = assessed.assessment.members.iter();
    members.map(|member| sources.row(member)).collect()
}

impl Sources<'_> {
    fn row(&self, member: &assessment::Member) -> Member {
        let pod = self.pod(&member.pod);
        let answer = live_state(self.observed).and_then(|live| live.members.get(&member.name));

        let upgrade = self.status.upgrade.as_ref();
        let mut upgraded = upgrade.iter().flat_map(|it| it.members.iter().flatten());
        let upgraded = upgraded.find(|it| it.name == member.name.0);
        let upgraded = upgraded.and_then(|it| it.version.as_deref());

        let (serves, why) = self.health(member, answer);
        Member {
            name: member.name.clone(),
            pod: member.pod.clone(),
            pod_state: self.pod_state(&member.pod, &pod),
            role: self.role(member),
            version: version(answer.and_then(Answer::status), upgraded, &pod),
            serves,
            why,
            pod_ready: match &pod {
                Lookup::Found(pod) => Some(pod::state(pod) == PodState::Ready),
                Lookup::Missing => Some(false),
                Lookup::Unknown(_) => None,
            },
            node: match &pod {
                Lookup::Found(pod) => pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
                Lookup::Missing | Lookup::Unknown(_) => None,
            },
        }
    }

    fn has_lost_quorum(&self) -> bool {
        self.assessed.assessment.service.has_quorum() == Some(false)
    }

    fn pod(&self, name: &str) -> Lookup<&Pod> {
        if !self.has_pods {
            return Lookup::Unknown("externally managed".to_owned());
        }

        let named = |pod: &&Pod| pod.metadata.name.as_deref() == Some(name);
        self.observed.pods.and_then(|all| {
            all.iter()
                .find(named)
                .map_or(Lookup::Missing, Lookup::Found)
        })
    }

    fn pod_state(&self, name: &str, pod: &Lookup<&Pod>) -> Answered<String> {
        if let Some(problem) = self.assessed.problem(name) {
            return Answered::Known(problem.to_string());
        }
        match pod {
            Lookup::Found(pod) => Answered::Known(pod::state(pod).describe().to_owned()),
            Lookup::Missing => Answered::Known("missing".to_owned()),
            Lookup::Unknown(why) => Answered::Unknown(why.clone()),
        }
    }

    /// Returns whether the member serves, and why it does not.
    fn health(
        &self,
        member: &assessment::Member,
        answer: Option<&Answer>,
    ) -> (Answered<bool>, Option<String>) {
        let why = match member.serves {
            // The member's Lease outlives the quorum.
            Some(true) if self.has_lost_quorum() => "the cluster has no quorum".to_owned(),
            Some(true) => return (Answered::Known(true), None),
            None => return (Answered::Unknown(describe(member.reason).to_owned()), None),
            Some(false) => self.why_not_serving(member, answer),
        };
        (Answered::Known(false), Some(why))
    }

    fn why_not_serving(&self, member: &assessment::Member, answer: Option<&Answer>) -> String {
        let pod = self.assessed.pod(&member.pod);
        let is_out_of_service = self.has_pods && pod.is_none_or(|pod| !pod.is_ready);

        match answer {
            Some(Answer::Status(status)) => self.why_unhealthy(status),
            // The state of the pod explains more than a failed connection.
            Some(Answer::Silent(_)) | None
                if is_out_of_service && self.assessed.problem(&member.pod).is_some() =>
            {
                "its pod is not ready".to_owned()
            }
            Some(Answer::Silent(why)) => format!("etcd does not respond: {why}"),
            None if is_out_of_service => "its pod is not ready".to_owned(),
            None => describe(member.reason).to_owned(),
        }
    }

    fn why_unhealthy(&self, status: &Status) -> String {
        let live = self.observed.live.as_ref();
        match (live.and_then(|live| live.unhealthy(status)), &status.ready) {
            (Some(Unhealthy::NotListed), _) => "no longer in the member list".to_owned(),
            (Some(Unhealthy::Learner), _) => "still a learner".to_owned(),
            (_, Err(why)) => format!("not ready: {why}"),
            (_, Ok(())) => "no leader".to_owned(),
        }
    }

    /// Returns whether a member that does not serve is missing from etcd's list, as after a recovery that has skipped it.
    fn is_unlisted(&self, member: &assessment::Member) -> bool {
        let membership = live_state(self.observed).map(|live| &live.membership);
        let Some(Answered::Known(listed)) = membership else {
            return false;
        };
        member.serves == Some(false) && listed.iter().all(|entry| entry.name != member.name)
    }

    /// The Lease of a stopped member can still name it as the leader, or as a voter.
    fn role(&self, member: &assessment::Member) -> Answered<Role> {
        let may_lead = member.serves != Some(false) && !self.has_lost_quorum();

        match member.role {
            _ if member.reason == MemberReason::Learner => Answered::Known(Role::Learner),
            _ if self.is_unlisted(member) => Answered::Unknown("not in the member list".to_owned()),
            Some(leases::Role::Leader) if may_lead => Answered::Known(Role::Leader),
            Some(_) => Answered::Known(Role::Voter),
            None => Answered::Unknown("the member has not reported its role".to_owned()),
        }
    }
}

fn describe(reason: MemberReason) -> &'static str {
    match reason {
        MemberReason::LeaseSucceeded | MemberReason::Serving | MemberReason::AccessDenied => {
            "serving"
        }
        MemberReason::LeaseExpired | MemberReason::UnknownGracePeriodExceeded => {
            "its Lease has expired"
        }
        MemberReason::ContainersNotReady => "its pod is not ready, and its Lease has expired",
        MemberReason::NotAnswering => "no response to the operator",
        MemberReason::NotServing => "reported to the operator as not serving",
        MemberReason::Learner => "still a learner",
        MemberReason::NotRegistered => "it has never renewed its Lease",
    }
}

fn version(
    status: Option<&Status>,
    upgraded: Option<&str>,
    pod: &Lookup<&Pod>,
) -> Answered<Version> {
    if let Some(status) = status {
        return Answered::Known(status.version);
    }
    if let Some(version) = upgraded.and_then(|it| it.parse().ok()) {
        return Answered::Known(version);
    }
    match pod {
        Lookup::Unknown(why) => Answered::Unknown(why.clone()),
        Lookup::Missing => Answered::Unknown("the pod does not exist".to_owned()),
        Lookup::Found(pod) => {
            let tag = pod
                .spec
                .as_ref()
                .and_then(image::version)
                .unwrap_or_default();
            let version = tag.parse().ok();
            version.map_or_else(
                || Answered::Unknown(format!("image tag {tag} is not a version")),
                Answered::Known,
            )
        }
    }
}
