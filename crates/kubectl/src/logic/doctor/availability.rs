//! Reports an outage and the absent members, as the assessment has found them.

use druid_api::EtcdStatus;
use druid_api::conditions::{self, Kind};
use druid_operator_core::assessed::Assessed;
use druid_operator_core::assessment::{Explanation, Member, MemberReason, Service};
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::pods::PodProblem;
use druid_operator_core::status::{Lookup, not_started, recommends_recovery};
use druid_upgrade::etcd::cluster::Answered;
use jiff::Timestamp;

use super::finding::{AbsentPod, EvidenceSource, Finding};
use super::{DoctorInputs, Gap, Report, tasks};
use crate::logic::age::age;

pub(super) struct Availability<'a> {
    pub(super) observed: &'a DoctorInputs,
    pub(super) status: &'a EtcdStatus,
    pub(super) assessed: &'a Assessed,
    pub(super) report: &'a Report,
    pub(super) diverged_pods: &'a [&'a str],
    pub(super) now: Timestamp,
}

impl Availability<'_> {
    /// Returns the outage first, and then its members.
    pub(super) fn findings(&self) -> Vec<(Finding, EvidenceSource)> {
        let evidence = &self.report.cluster.how;
        let outage = self.outage();
        let operations = self.operations(outage.is_some());
        let of_cluster = outage.into_iter().chain(operations);
        let mut findings: Vec<_> = of_cluster
            .map(|finding| (finding, evidence.clone()))
            .collect();

        findings.extend(self.move_in_progress());
        findings.extend(self.blocked_joins());
        for member in self.members() {
            findings.extend(self.unexplained_absence(member));
            findings.extend(self.unresponsive_sidecar(member));
        }
        findings
    }

    pub(super) fn gaps(&self) -> Vec<Gap> {
        // An Etcd that serves no client is never healthy, even if that is planned.
        if let Some(explanation) = self.assessed.assessment.planned_outage() {
            let why = format!("no member serves clients while {explanation}");
            return vec![Gap::new("client requests", why)];
        }

        let mut gaps = Vec::new();
        if let Answered::Unknown(why) = &self.report.cluster.quorum {
            gaps.push(Gap::new("quorum", why));
        }
        for member in &self.report.members {
            if let Answered::Unknown(why) = &member.serves {
                gaps.push(Gap::new(&format!("health of member {}", member.name), why));
            }
        }
        gaps
    }

    fn members(&self) -> &[Member] {
        &self.assessed.assessment.members
    }

    fn is_shared(&self) -> bool {
        Role::recorded(Some(self.status)).is_shared()
    }

    fn service(&self) -> Service {
        self.assessed.assessment.service
    }

    fn move_in_progress(&self) -> Option<(Finding, EvidenceSource)> {
        if !self.is_shared() {
            return None;
        }
        let condition = conditions::find(self.status, Kind::ClusterShared)?;
        let evidence = EvidenceSource::condition(Kind::ClusterShared, condition);
        Some((Finding::ClusterShared(condition.message.clone()), evidence))
    }

    fn outage(&self) -> Option<Finding> {
        if self.assessed.assessment.planned_outage().is_some() {
            return None;
        }
        if self.service().has_quorum() == Some(false) {
            return Some(self.quorum_lost());
        }

        let is_unready = |member: &super::Member| member.pod_ready == Some(false);
        let has_no_ready_pod = self.report.members.iter().all(is_unready);
        let has_no_endpoint = self.service() == Service::NoEndpoint
            || (has_no_ready_pod && self.service() != Service::Served);
        has_no_endpoint.then_some(Finding::NoPodReady)
    }

    fn quorum_lost(&self) -> Finding {
        let down: Vec<_> = self
            .members()
            .iter()
            .filter(|member| !self.is_running(member))
            .collect();

        // A user who may not list the tasks cannot rule out a running restore.
        let are_tasks_known = !matches!(self.observed.tasks, Lookup::Unknown(_));
        // The operator rejects the recovery of a single member, which restores its backup automatically.
        let may_recover = are_tasks_known
            && (self.members().len() > 1 || self.is_shared())
            && down.iter().any(|member| self.is_data_unavailable(member));

        Finding::QuorumLost {
            wanted: self.members().len(),
            down: down.iter().map(|member| self.absent_pod(member)).collect(),
            running_task: tasks::running_recovery(&self.report.tasks),
            may_recover,
            is_shared: self.is_shared(),
        }
    }

    /// Returns whether the member's etcd runs, although it may not serve.
    fn is_running(&self, member: &Member) -> bool {
        member.responds || member.serves == Some(true) || self.votes_outside_service(member)
    }

    /// Returns whether etcd is ready in a pod that another container keeps out of the client Service.
    fn votes_outside_service(&self, member: &Member) -> bool {
        let pod = self.assessed.pod(&member.pod);
        pod.is_some_and(|pod| pod.is_etcd_ready && !pod.is_ready)
    }

    fn is_node_unavailable(&self, member: &Member) -> bool {
        let problem = self.assessed.problem(&member.pod);
        problem.is_some_and(PodProblem::is_node_unavailable)
    }

    fn is_data_unavailable(&self, member: &Member) -> bool {
        let lease = self.assessed.lease(&member.name);
        let start_report = match &self.observed.leases {
            Lookup::Unknown(_) => not_started(self.status),
            Lookup::Found(_) | Lookup::Missing => lease.and_then(|lease| lease.start.as_deref()),
        };
        self.is_node_unavailable(member) || start_report.is_some_and(recommends_recovery)
    }

    fn absent_pod(&self, member: &Member) -> AbsentPod {
        let shown = self.shown(member);
        let state = shown.and_then(|shown| match &shown.pod_state {
            Answered::Known(state) if shown.pod_ready == Some(false) => Some(state.clone()),
            Answered::Known(_) | Answered::Unknown(_) => None,
        });

        AbsentPod {
            name: member.pod.clone(),
            node: shown.and_then(|shown| shown.node.clone()),
            state,
            problem: self.assessed.problem(&member.pod).cloned(),
        }
    }

    fn shown(&self, member: &Member) -> Option<&super::Member> {
        let mut shown = self.report.members.iter();
        shown.find(|shown| shown.name == member.name)
    }

    /// Returns one note for each activity that explains an absence.
    fn operations(&self, has_outage: bool) -> Vec<Finding> {
        // The note says that no action is needed, but new pods may never end an outage that they have not caused.
        let is_noted =
            |explanation: &&Explanation| !has_outage || **explanation != Explanation::Start;

        let mut groups: Vec<(&Explanation, Vec<String>)> = Vec::new();
        for member in self.members() {
            let Some(explanation) = member.explanation.as_ref().filter(is_noted) else {
                continue;
            };
            match groups.iter_mut().find(|(known, _)| *known == explanation) {
                Some((_, pods)) => pods.push(member.pod.clone()),
                None => groups.push((explanation, vec![member.pod.clone()])),
            }
        }

        let note = |(explanation, pods): (&Explanation, _)| {
            let cause = if let Explanation::Restart { since: Some(since) } = explanation {
                format!("{explanation} (for {})", age(Some(*since), self.now))
            } else {
                explanation.to_string()
            };
            Finding::OperationInProgress { pods, cause }
        };
        groups.into_iter().map(note).collect()
    }

    /// Without a quorum, `QuorumLost` names the absent members.
    fn unexplained_absence(&self, member: &Member) -> Option<(Finding, EvidenceSource)> {
        let has_lost_quorum = self.service().has_quorum() == Some(false);
        if !member.is_absent || member.explanation.is_some() || has_lost_quorum {
            return None;
        }

        // No member serves during an election. The gap in the quorum reports that.
        if self.service() == Service::Electing && member.responds {
            return None;
        }

        // `DataDiverged` has the cause and the remedy, unless the member also fails.
        let has_failed =
            member.reason.is_lease_expired() || self.assessed.problem(&member.pod).is_some();
        if !has_failed && self.diverged_pods.contains(&member.pod.as_str()) {
            return None;
        }

        let pod = self.absent_pod(member);
        if member.serves == Some(true) || self.votes_outside_service(member) {
            let evidence = EvidenceSource::Pod(member.pod.clone());
            return Some((Finding::PodNotReady(pod), evidence));
        }

        let is_down =
            |other: &&Member| other.serves == Some(false) && !self.votes_outside_service(other);
        let finding = Finding::MemberDown {
            name: member.name.clone(),
            why: self.shown(member).and_then(|shown| shown.why.clone()),
            pod,
            down: self.members().iter().filter(is_down).count(),
            members: (!self.is_shared()).then_some(self.members().len()),
            responds: member.responds,
            is_replaceable: self.is_replaceable(member),
        };
        Some((finding, self.report.cluster.how.clone()))
    }

    /// A replacement deletes the member's PVC, which is pointless while its pod can still start.
    fn is_replaceable(&self, member: &Member) -> bool {
        self.is_node_unavailable(member)
            && self.service().has_quorum() == Some(true)
            && self.members().len() > 1
            && tasks::running_recovery(&self.report.tasks).is_none()
    }

    /// Names the voting members that keep an unlisted member from joining.
    fn blocked_joins(&self) -> Vec<(Finding, EvidenceSource)> {
        let membership = self.observed.live.as_ref().map(|live| &live.membership);
        let Some(Answered::Known(listed)) = membership else {
            return Vec::new();
        };
        let entry = |member: &Member| listed.iter().find(|entry| entry.name == member.name);
        let Some(waiting) = self.members().iter().find(|member| entry(member).is_none()) else {
            return Vec::new();
        };

        let blocks = |member: &&Member| {
            let is_voter = entry(member).is_some_and(|entry| !entry.learner);
            let is_down = member.serves == Some(false) && !self.is_running(member);
            is_voter && is_down && member.explanation.is_none()
        };
        let finding = |blocker: &Member| Finding::JoinBlocked {
            waiting: waiting.name.clone(),
            blocker: self.absent_pod(blocker),
            is_replaceable: self.is_replaceable(blocker),
        };
        let blockers = self.members().iter().filter(blocks);
        blockers
            .map(|blocker| (finding(blocker), EvidenceSource::Answers))
            .collect()
    }

    /// Reports a ready pod whose sidecar neither responds nor renews its Lease.
    fn unresponsive_sidecar(&self, member: &Member) -> Option<(Finding, EvidenceSource)> {
        let is_silent = self.observed.unasked.contains_key(&member.name);
        let has_stopped_renewing =
            member.reason.is_lease_expired() || self.has_recent_heartbeat(member) == Some(false);
        if member.is_absent || !is_silent || !has_stopped_renewing {
            return None;
        }

        // This machine's clock may be ahead, so the operator or another Lease must confirm the expiry.
        let mut stored = self.status.members.iter().flatten();
        let stored = stored.find(|stored| stored.name == member.name.0);
        let of_operator = stored.and_then(|stored| MemberReason::parse(&stored.reason));
        let is_current = |other: &Member| self.has_recent_heartbeat(other) == Some(true);
        let is_confirmed = of_operator.is_some_and(MemberReason::is_lease_expired)
            || self.members().iter().any(is_current);

        let pod = member.pod.clone();
        is_confirmed.then(|| {
            let evidence = EvidenceSource::Lease(member.name.0.clone());
            (Finding::SidecarUnresponsive { pod }, evidence)
        })
    }

    fn has_recent_heartbeat(&self, member: &Member) -> Option<bool> {
        self.assessed.has_recent_heartbeat(&member.name, self.now)
    }
}
