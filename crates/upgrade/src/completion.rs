//! Ends an attempt once no member is outdated.

use super::{Act, Needs, Phase, Round, Step, WaitReason};
use crate::etcd::cluster::DeepReads;

impl Round<'_> {
    /// Completes the attempt once all members run the target, the cluster version has followed, and the hashes match.
    pub(super) fn finish_if_all_updated(&mut self) -> Option<Step> {
        if self.observed.outdated(&self.record.to).next().is_some() {
            return None;
        }

        if self.observed.template != self.record.to {
            return self.update_template_unless_all_absent();
        }

        if self.record.phase != Phase::Done
            && let Some(step) = self.verify_cluster()
        {
            return Some(step);
        }

        self.record.phase = Phase::Done;
        self.record.current = None;
        Some(Step::Done)
    }

    /// An absent member does not count as outdated, because its version is unknown. If all members are absent, changing
    /// the template would start them all on the target version at once.
    fn update_template_unless_all_absent(&self) -> Option<Step> {
        let mut processes = self.observed.processes.values();
        if processes.all(|process| process.member_template().is_none()) {
            return self.wait_if_any_unhealthy();
        }

        Some(Step::Act(Act::SetTemplate(self.record.to.version)))
    }

    /// Returns a step until all members are healthy, report the target's cluster version, and have the same data.
    fn verify_cluster(&mut self) -> Option<Step> {
        if let Some(step) = self.wait_if_any_unhealthy() {
            return Some(step);
        }

        self.record.phase = Phase::AwaitingClusterVersion;
        if let Some(step) = self.await_cluster_version() {
            return Some(step);
        }

        let DeepReads::Data(hashes) = &self.observed.deep_reads else {
            return Some(self.observe(Needs::Data));
        };
        self.require_equal_hashes(hashes)
    }

    fn wait_if_any_unhealthy(&self) -> Option<Step> {
        let (member, problem) = self.observed.unhealthy().next()?;
        Some(self.wait_for_health(member, problem))
    }

    fn await_cluster_version(&self) -> Option<Step> {
        let expected = self.record.to.version.minor;
        let (member, status) = self
            .observed
            .etcd
            .answers()
            .find(|(_, status)| status.cluster_version != Some(expected))?;

        Some(self.wait(WaitReason::ClusterVersion {
            member: member.clone(),
            found: status.cluster_version,
            expected,
        }))
    }
}
