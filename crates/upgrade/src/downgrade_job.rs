//! Rules for etcd's downgrade job. Since 3.6, each minor version has its own storage version, on which an earlier etcd
//! does not start. The job makes every member migrate its data to the earlier storage version, and ends once all
//! members run that minor version.

use jiff::SignedDuration;

use super::{Act, Round, Step, WaitReason};
use crate::etcd::cluster::Status;
use crate::etcd::version::{Minor, requires_downgrade_job};
use crate::refusal::Refusal;

/// How long the job can outlast its rollback. etcd's leader checks every 5 seconds whether the job is complete, and a
/// leader change can cost one such check.
const JOB_END_DELAY: SignedDuration = SignedDuration::from_secs(15);

impl Round<'_> {
    /// Cancels the downgrade job of a rollback that was reversed. A job that druid did not start is left to the
    /// preflight, which refuses the attempt.
    pub(super) fn cancel_obsolete_downgrade(&mut self) -> Option<Step> {
        let to = self.record.to.version.minor;
        let is_obsolete = self.observed.etcd.answers().any(|(_, status)| {
            let job = status.downgrade;
            job.is_some_and(|job| job < to)
        });
        let has_leader = self.observed.etcd.leader().is_some();
        if !is_obsolete || !has_leader || !self.record.continues_unfinished_attempt() {
            return None;
        }
        // Set the template first: after the cancellation, a pod on the earlier version could not read the data.
        self.update_template()
            .or(Some(Step::Act(Act::CancelDowngradeJob)))
    }

    /// Waits instead of refusing while the only blocker may be the job of a rollback that has just succeeded. etcd 3.5
    /// does not report the target of a job, so only time tells that job from one that a user has started.
    pub(super) fn await_end_of_previous_job(&mut self, refusals: &[Refusal]) -> Option<Step> {
        let is_job = |it: &Refusal| matches!(it, Refusal::DowngradeInProgress { .. });
        let is_early = self.now.duration_since(self.record.started) < JOB_END_DELAY;
        (is_early && refusals.iter().all(is_job)).then(|| {
            let why = "downgrade job: it is enabled, and may end by itself after a rollback";
            self.wait(WaitReason::PreflightUnknown(vec![why.to_owned()]))
        })
    }

    /// Starts the downgrade job if required, and waits until every member has migrated its data. The job, or a member
    /// that already runs the target, must also keep the storage version from rising again.
    pub(super) fn require_storage_version(&mut self) -> Option<Step> {
        let to = self.record.to.version.minor;
        let answers = || self.observed.etcd.answers();
        let needs_migration = |status: &Status| requires_downgrade_job(status.version.minor, to);
        let is_version_held =
            answers().any(|(_, it)| it.version.minor == to || it.downgrade == Some(to));
        let is_migrated = |it: &Status| [it.cluster_version, it.storage_version] == [Some(to); 2];
        let (member, cluster_version) = answers()
            .find(|(_, it)| needs_migration(it) && !(is_version_held && is_migrated(it)))
            .map(|(name, it)| (name.clone(), it.cluster_version))?;
        if is_version_held || cluster_version == Some(to) {
            return Some(self.wait(WaitReason::DataNotReady {
                member,
                expected: to,
            }));
        }
        // The job changes the cluster, so a later attempt must treat this attempt as unfinished.
        self.record.touched = true;
        Some(Step::Act(Act::StartDowngradeJob(to)))
    }

    /// Whether an unresponsive member can be rolled back. If another member runs the target, all members had migrated
    /// their data before that member restarted.
    pub(super) fn is_storage_migrated(&self) -> bool {
        let [from, to] = [&self.record.from, &self.record.to].map(|it| it.version.minor);
        let mut running = self.observed.etcd.answers().map(|(_, it)| it.version.minor);
        !requires_downgrade_job(from, to) || running.any(|minor| minor == to)
    }

    /// Whether this minor version can read the data at every cluster version that the members report.
    pub(super) fn can_read(&self, minor: Minor) -> bool {
        let answers = self.observed.etcd.answers();
        let mut cluster_versions = answers.filter_map(|(_, it)| it.cluster_version);
        !cluster_versions.any(|it| requires_downgrade_job(it, minor))
    }
}
