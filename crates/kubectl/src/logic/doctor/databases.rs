//! Database size, fragmentation and quota checks.

use druid_api::Etcd;
use druid_operator_core::render::Spec;
use druid_upgrade::etcd::cluster::{Answered, Status};
use serde::Serialize;

use super::DoctorInputs;
use super::cluster::of_members;
use super::finding::{EvidenceSource, Finding};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Database {
    pub member: String,
    /// The file size in bytes.
    pub size: u64,
    /// The bytes that hold data.
    pub in_use: u64,
    pub fragmentation_percent: u64,
    /// `null` if unknown.
    pub quota: Option<u64>,
}

/// These thresholds match the fragmentation and quota alerts in `deploy/monitoring`.
const FREE_PERCENT: u64 = 50;
const LARGE_PERCENT: u64 = 25;
const FULL_PERCENT: u64 = 85;

/// Returns the databases of the members that responded.
pub(super) fn databases(observed: &DoctorInputs, etcd: &Etcd) -> Answered<Vec<Database>> {
    let spec = Spec::parse(etcd).ok();
    let configured = spec.and_then(|it| u64::try_from(it.config.quota).ok());
    of_members(observed, |live| {
        let all = live.answers();
        let all = all.map(|(name, status)| Database::of(&name.0, status, configured));
        Answered::Known(all.collect())
    })
}

impl Database {
    /// Falls back to the `configured` quota, because etcd 3.4 does not report its quota.
    fn of(member: &str, status: &Status, configured: Option<u64>) -> Self {
        let free = status.db_size.saturating_sub(status.db_size_in_use);
        Self {
            member: member.to_owned(),
            size: status.db_size,
            in_use: status.db_size_in_use,
            fragmentation_percent: percent(free, status.db_size),
            quota: status.quota.or(configured),
        }
    }

    fn quota_percent(&self) -> Option<u64> {
        self.quota
            .filter(|it| *it > 0)
            .map(|it| percent(self.size, it))
    }

    fn is_near_quota(&self) -> bool {
        self.quota
            .is_some_and(|quota| quota > 0 && is_near_quota(self.size, quota))
    }

    fn is_fragmented(&self) -> bool {
        self.fragmentation_percent > FREE_PERCENT
    }

    fn is_large(&self) -> bool {
        self.quota_percent().is_none_or(|it| it > LARGE_PERCENT)
    }
}

pub(super) fn is_near_quota(size: u64, quota: u64) -> bool {
    percent(size, quota) > FULL_PERCENT
}

fn percent(part: u64, whole: u64) -> u64 {
    let percent = u128::from(part) * 100 / u128::from(whole.max(1));
    u64::try_from(percent).unwrap_or(u64::MAX)
}

/// Reports databases that are near the quota, or otherwise those that are fragmented.
pub(super) fn finding(databases: &[Database]) -> Option<(Finding, EvidenceSource)> {
    let near: Vec<_> = databases.iter().filter(|it| it.is_near_quota()).collect();
    if !near.is_empty() {
        let words = |it: &&Database| {
            let full = it.quota_percent().unwrap_or_default();
            format!(
                "{} uses {full} % of the quota ({} % reclaimable)",
                it.member, it.fragmentation_percent
            )
        };
        let finding = Finding::NearQuota {
            members: near.iter().map(words).collect(),
            fragmented: near.iter().all(|it| it.is_fragmented()),
        };
        return Some((finding, EvidenceSource::Answers));
    }
    let fragmented = databases
        .iter()
        .filter(|it| it.is_fragmented() && it.is_large());
    let words = |it: &Database| format!("{} {} %", it.member, it.fragmentation_percent);
    let members: Vec<_> = fragmented.map(words).collect();
    (!members.is_empty()).then_some((Finding::Fragmented { members }, EvidenceSource::Answers))
}
