//! Determines which members are outdated, and which are unhealthy.

use super::MemberProblem;
use crate::etcd::cluster::{Answer, Observation, Process};
use crate::etcd::health::Unhealthy;
use crate::etcd::member::MemberName;
use crate::etcd::member_template::MemberTemplate;
use crate::etcd::version::Version;

impl Observation {
    /// Returns the members that are known to differ from the target, with their versions. The version that a member
    /// reports takes precedence over the version in its template.
    pub fn outdated(
        &self,
        target: &MemberTemplate,
    ) -> impl Iterator<Item = (&MemberName, Version)> {
        self.processes.iter().filter_map(move |(name, process)| {
            let status = self.etcd.members.get(name).and_then(Answer::status);
            let version = status
                .map(|status| status.version)
                .or_else(|| process.version())?;
            let template = process
                .member_template()
                .map(|member_template| &member_template.template);
            let is_updated = version == target.version
                && template.is_none_or(|template| *template == target.template);
            (!is_updated).then_some((name, version))
        })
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
