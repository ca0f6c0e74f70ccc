//! Which members are well, and which run what.

use super::MemberProblem;
use crate::etcd::cluster::{Answer, Observation, Process};
use crate::etcd::health::Unhealthy;
use crate::etcd::member::MemberName;
use crate::etcd::member_template::MemberTemplate;
use crate::etcd::version::Version;

impl Observation {
    /// The members that are known to be of another template than this one, with the release that each
    /// runs. What a member says of itself counts for more than what it was started as.
    pub fn off(&self, target: &MemberTemplate) -> impl Iterator<Item = (&MemberName, Version)> {
        self.processes.iter().filter_map(move |(name, process)| {
            let says = self.etcd.members.get(name).and_then(Answer::status);
            let version = says
                .map(|status| status.version)
                .or_else(|| process.version())?;
            let template = process
                .member_template()
                .map(|member_template| &member_template.template);
            let there = version == target.version
                && template.is_none_or(|template| *template == target.template);
            (!there).then_some((name, version))
        })
    }

    /// Whether this member is known to be of another template than this one.
    pub fn is_off(&self, name: &MemberName, target: &MemberTemplate) -> bool {
        self.off(target).any(|(off, _)| off == name)
    }

    /// The members that are not well, and why.
    pub fn unhealthy(&self) -> impl Iterator<Item = (&MemberName, MemberProblem)> {
        self.processes
            .keys()
            .filter_map(|name| Some((name, self.problem(name)?)))
    }

    /// Why a member is not well. One that is well runs, answers, votes, knows a leader, serves and
    /// has caught up.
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
            None => return Some(MemberProblem::Silent("it was not asked".to_owned())),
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
