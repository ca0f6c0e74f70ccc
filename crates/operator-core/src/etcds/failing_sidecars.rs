//! Protects a member that votes although another container in its pod is failing.
//!
//! A [`Process::Failing`] counts as down, so every update restarts it without regard to the quorum. That is right if
//! etcd has failed, or if it waits for a failed sidecar. But an etcd that has started keeps voting while its sidecar or
//! an injected container crash-loops.
//!
//! Such a pod counts as failing only while all other members vote. A corrected spec can then repair the pods one at a
//! time, even if none is ready. Otherwise the pod counts as running, and restarts only while the others are healthy.

use druid_upgrade::etcd::cluster::{Process, Status};
use druid_upgrade::etcd::member::MemberId;
use k8s_openapi::api::core::v1::Pod;

use super::in_place::{is_restarting, statuses};
use super::processes::ETCD;
use super::ready;

/// What is known about one member.
#[derive(Clone, Debug)]
pub struct MemberEvidence<'a> {
    pub pod: Option<&'a Pod>,
    /// The classification of the pod alone.
    pub process: Process,
    /// The member's response to the operator.
    pub response: Option<&'a Status>,
}

/// Returns the process of each member, in the same order.
pub fn protect_voters(members: &[MemberEvidence<'_>]) -> Vec<Process> {
    let is_any_responding = members.iter().any(|member| member.response.is_some());
    let are_all_voting =
        members.iter().all(|member| member.votes(is_any_responding)) && !is_any_cut_off(members);

    let process = |member: &MemberEvidence<'_>| {
        if member.votes(is_any_responding) && !are_all_voting {
            without_failure(&member.process)
        } else {
            member.process.clone()
        }
    };
    members.iter().map(process).collect()
}

/// Returns whether a member lacks the leader that another member has.
fn is_any_cut_off(members: &[MemberEvidence<'_>]) -> bool {
    let leaders = || {
        members
            .iter()
            .filter_map(|member| Some(member.response?.leader))
    };
    leaders().any(|leader| leader == MemberId::NONE)
        && leaders().any(|leader| leader != MemberId::NONE)
}

impl MemberEvidence<'_> {
    /// Returns whether the member votes, and is not about to stop.
    fn votes(&self, is_any_responding: bool) -> bool {
        let Some(pod) = self.pod else {
            return false;
        };
        if pod.metadata.deletion_timestamp.is_some() || is_restarting(pod) {
            return false;
        }
        if let Some(status) = self.response {
            // A member without a leader is needed to elect one.
            return !status.learner;
        }

        // A network policy explains the silence of all members, and a failed sidecar relays no call. kubelet's probe of
        // etcd, which requires a quorum, is then the only evidence.
        let may_be_unreachable = !is_any_responding || self.process.is_down();
        may_be_unreachable && is_etcd_ready(pod)
    }
}

/// Returns whether kubelet reports a serving etcd in a pod that is staying, whatever its other containers do.
pub fn may_vote(pod: &Pod) -> bool {
    ready(pod) || (pod.metadata.deletion_timestamp.is_none() && is_etcd_ready(pod))
}

fn is_etcd_ready(pod: &Pod) -> bool {
    statuses(pod).any(|container| container.name == ETCD && container.ready)
}

fn without_failure(process: &Process) -> Process {
    match process {
        Process::Failing {
            incarnation,
            member_template,
            ..
        } => Process::Running {
            incarnation: *incarnation,
            member_template: member_template.clone(),
        },
        Process::Absent | Process::NotStarted { .. } | Process::Running { .. } => process.clone(),
    }
}
