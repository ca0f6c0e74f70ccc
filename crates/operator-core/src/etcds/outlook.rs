//! Reports the version change that is still ahead, which the last attempt does not show.
//!
//! While an attempt is unfinished, its summary alone sets the phase and `UpgradeComplete`. Between attempts, the result of
//! the last one would report success although another version is requested.

use druid_api::conditions::{Finding, Kind, Truth, merge};
use druid_api::{EtcdStatus, Time, UpgradeStatus};
use druid_upgrade::etcd::version::Version;
use druid_upgrade::problem::Diagnostic as _;
use jiff::Timestamp;

use super::version::Versions;
use crate::render::SpecError;
use crate::upgrade_summary::StatusPhase;

/// The reason of `UpgradeComplete` while a version change has not started.
const PENDING: &str = "Pending";

/// The versions that an Etcd is to reach.
#[derive(Clone, Copy, Debug)]
pub struct Outlook<'a> {
    pub versions: &'a Versions,
    /// The versions in the image vector.
    pub available: &'a [Version],
    /// Whether a version change is due. It is not while the Etcd is hibernated, or waits for its turn in a rollout.
    pub is_change_due: bool,
}

impl Outlook<'_> {
    /// Adds the outlook to a status that already has the summary of the last attempt.
    pub fn apply(&self, status: &mut EtcdStatus, now: Timestamp) {
        let versions = self.versions;
        let upgrade = status.upgrade.get_or_insert_default();
        upgrade.target_version = versions.is_decided().then(|| versions.target.to_string());
        upgrade.path = (!versions.path.is_empty()).then(|| texts(&versions.path));
        upgrade.available_versions = Some(texts(self.available));

        let has_unfinished_attempt = upgrade.record.is_some() && upgrade.finished_at.is_none();
        if has_unfinished_attempt {
            return;
        }

        match versions.missing_image() {
            Some(problem) => report_refusal(upgrade, problem, now),
            None => withdraw_refusal(upgrade),
        }
        let finding = self.finding(upgrade);
        merge(
            status,
            &[Kind::UpgradeComplete],
            finding.into_iter().collect(),
            now,
        );
    }

    /// Returns `None` for an Etcd that has had no attempt, and needs none.
    fn finding(&self, upgrade: &UpgradeStatus) -> Option<Finding> {
        let (truth, reason, message) = if let Some(problem) = self.versions.missing_image() {
            (Truth::False, problem.code(), problem.with_remedy())
        } else if self.is_change_due {
            let next = self.versions.next();
            let message =
                format!("the change to etcd {next} has not started; see status.lastOperation");
            (Truth::False, PENDING, message)
        } else {
            upgrade.finished_at.as_ref()?;
            let message = upgrade.message.clone().unwrap_or_default();
            (Truth::True, StatusPhase::Succeeded.word(), message)
        };
        Some(Finding::new(Kind::UpgradeComplete, truth, reason, message))
    }
}

fn is_refused(upgrade: &UpgradeStatus) -> bool {
    upgrade.phase.as_deref() == Some(StatusPhase::Refused.word())
}

fn report_refusal(upgrade: &mut UpgradeStatus, problem: &SpecError, now: Timestamp) {
    if !is_refused(upgrade) {
        upgrade.last_transition_time = Some(Time::seconds(now));
    }
    upgrade.phase = Some(StatusPhase::Refused.word().to_owned());
    upgrade.reason = Some(problem.code().to_owned());
    upgrade.message = Some(problem.with_remedy());
}

/// Shows the result of the last attempt again, if there was one.
fn withdraw_refusal(upgrade: &mut UpgradeStatus) {
    if !is_refused(upgrade) {
        return;
    }
    let reached = upgrade.to.as_ref();
    upgrade.phase = reached.map(|_| StatusPhase::Succeeded.word().to_owned());
    upgrade.message = reached.map(|version| format!("all members run {version}"));
    upgrade.reason = None;
    upgrade.last_transition_time = upgrade.finished_at.clone();
}

fn texts(versions: &[Version]) -> Vec<String> {
    versions.iter().map(Version::to_string).collect()
}
