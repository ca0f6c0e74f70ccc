//! Determines which members are outdated, and which are unhealthy.

use super::MemberProblem;
use crate::etcd::cluster::{Answer, Observation, Process};
use crate::etcd::health::Unhealthy;
use crate::etcd::member::MemberName;
use crate::etcd::member_template::MemberTemplate;
use crate::etcd::version::Version;

impl MemberProblem {
    /// Whether the process crash-loops or has not started. The platform reports that only if the quorum does not depend on
    /// the member: either the member does not vote, or all members do.
    pub(crate) fn is_down(&self) -> bool {
        matches!(self, Self::Failing { .. } | Self::NotStarted(_))
    }

    /// Whether the process runs, but does not respond or is not ready. Such a member may still vote.
    pub(crate) fn is_unresponsive(&self) -> bool {
        matches!(self, Self::Silent(_) | Self::NotReady(_))
    }
}

impl Observation {
    /// Returns the members that are known to differ from the target, with their versions. The version that a member
    /// reports takes precedence over the version in its template.
    pub fn outdated(
        &self,
        target: &MemberTemplate,
    ) -> impl Iterator<Item = (&MemberName, Version)> {
        self.processes.iter().filter_map(move |(name, process)| {
            let version = self.reported_version(name).or_else(|| process.version())?;
            let has_other_spec = process
                .member_template()
                .is_some_and(|created_from| created_from.template != target.template);

            let is_outdated = version != target.version || has_other_spec;
            is_outdated.then_some((name, version))
        })
    }

    /// Returns `None` if the member has not responded.
    pub(crate) fn reported_version(&self, name: &MemberName) -> Option<Version> {
        let status = self.etcd.members.get(name)?.status()?;
        Some(status.version)
    }

    /// Whether the member is known to differ from the target.
    pub fn is_outdated(&self, name: &MemberName, target: &MemberTemplate) -> bool {
        self.outdated(target).any(|(member, _)| member == name)
    }

    /// Returns the unhealthy members with their problems.
    pub fn unhealthy(&self) -> impl Iterator<Item = (&MemberName, MemberProblem)> {
        self.processes
            .keys()
            .filter_map(|name| Some((name, self.problem(name)?)))
    }

    /// Returns why a member is unhealthy. A healthy member runs, responds, votes, has a leader, is ready and has caught
    /// up.
    pub fn problem(&self, name: &MemberName) -> Option<MemberProblem> {
        match self.processes.get(name) {
            None | Some(Process::Absent) => return Some(MemberProblem::Absent),
            Some(Process::NotStarted { why, .. }) => {
                return Some(MemberProblem::NotStarted(why.clone()));
            }
            Some(Process::Failing {
                exits, last_words, ..
            }) => {
                let last_words = last_words.clone();
                return Some(MemberProblem::Failing {
                    exits: *exits,
                    last_words,
                });
            }
            Some(Process::Running { .. }) => {}
        }

        let status = match self.etcd.members.get(name) {
            None => return Some(MemberProblem::Silent("not queried".to_owned())),
            Some(Answer::Silent(why)) => return Some(MemberProblem::Silent(why.clone())),
            Some(Answer::Status(status)) => status,
        };

        Some(match self.etcd.unhealthy(status)? {
            Unhealthy::NotListed => MemberProblem::NotListed,
            Unhealthy::Learner => MemberProblem::Learner,
            Unhealthy::NoLeader => MemberProblem::NoLeader,
            Unhealthy::NotReady(why) => MemberProblem::NotReady(why),
            Unhealthy::Behind(entries) => MemberProblem::Behind(entries),
        })
    }
}
