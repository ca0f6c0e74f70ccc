//! etcd's own downgrade job. From 3.6 on, data is written in the format of its series, and a member of an
//! earlier one does not start on it. The job has every member write it in the earlier format, and ends by
//! itself once all of them run that series.

use super::{Act, Round, Step, WaitReason};
use crate::etcd::cluster::Status;
use crate::etcd::version::{Minor, takes_downgrade_job};

impl Round<'_> {
    /// A job of an attempt that was turned round leads away from what is asked for now. One that somebody
    /// else has started is for the preflight to refuse.
    pub(super) fn called_off(&mut self) -> Option<Step> {
        let to = self.record.to.version.minor;
        let leads_away = self.seen.etcd.answers().any(|(_, status)| {
            let job = status.downgrade;
            job.is_some_and(|job| job < to)
        });
        let led = self.seen.etcd.leader().is_some();
        if !leads_away || !led || !self.record.inherited() {
            return None;
        }
        // Whoever is created once it has ended could not read the data.
        self.templated()
            .or(Some(Step::Act(Act::CancelDowngradeJob)))
    }

    /// Every member that goes back has written its data so that the earlier series can read it, and goes on
    /// to do so: the job, or a member that runs the earlier series already, keeps the cluster there.
    pub(super) fn data_ready(&mut self) -> Option<Step> {
        let to = self.record.to.version.minor;
        let answers = || self.seen.etcd.answers();
        let goes_back = |status: &Status| takes_downgrade_job(status.version.minor, to);
        let kept = answers().any(|(_, it)| it.version.minor == to || it.downgrade == Some(to));
        let ready = |it: &Status| [it.cluster_version, it.storage_version] == [Some(to); 2];
        let (member, agreed) = answers()
            .find(|(_, it)| goes_back(it) && !(kept && ready(it)))
            .map(|(name, it)| (name.clone(), it.cluster_version))?;
        if kept || agreed == Some(to) {
            return Some(self.wait(WaitReason::DataNotReady {
                member,
                expected: to,
            }));
        }
        // From here on the cluster is between two releases.
        self.record.touched = true;
        Some(Step::Act(Act::StartDowngradeJob(to)))
    }

    /// Whether a member that does not answer may go back: others have, so that its data is ready too.
    pub(super) fn was_ready(&self) -> bool {
        let [from, to] = [&self.record.from, &self.record.to].map(|it| it.version.minor);
        let mut runs = self.seen.etcd.answers().map(|(_, it)| it.version.minor);
        !takes_downgrade_job(from, to) || runs.any(|minor| minor == to)
    }

    /// Whether a member that is started as this series can read its data: the cluster has not gone on to
    /// one whose format it does not know.
    pub(super) fn can_read(&self, minor: Minor) -> bool {
        let agreed = self
            .seen
            .etcd
            .answers()
            .filter_map(|(_, it)| it.cluster_version);
        !agreed
            .into_iter()
            .any(|agreed| takes_downgrade_job(agreed, minor))
    }
}
