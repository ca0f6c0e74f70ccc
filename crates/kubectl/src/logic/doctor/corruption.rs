//! Finds the members whose database is corrupt, and selects the repair. The member Leases have the sidecars' reports
//! even while no operator runs.

use druid_api::conditions::{self, Kind};
use druid_api::{Etcd, EtcdStatus};
use druid_backup_core::timeline::TimelineId;
use druid_operator_core::leases::renew_time;
use druid_operator_core::maintenance::Reports;
use druid_operator_core::status::Lookup;
use druid_operator_core::upgrade_summary::StatusPhase;
use druid_sidecar_core::backup_report::standing;
use druid_upgrade::etcd::quorum::is_majority;
use k8s_openapi::api::coordination::v1::Lease;
use kube_core::ResourceExt as _;

use super::finding::{EvidenceSource, Finding, Repair};
use super::{Report, tasks};

pub(super) struct CorruptionInputs<'a> {
    pub(super) etcd: &'a Etcd,
    pub(super) status: &'a EtcdStatus,
    pub(super) leases: &'a Lookup<Vec<Lease>>,
    pub(super) reports: &'a Reports,
    pub(super) report: &'a Report,
}

impl CorruptionInputs<'_> {
    pub(super) fn finding(&self) -> Option<(Finding, EvidenceSource)> {
        let (says, repair, evidence) = match self.leases {
            Lookup::Found(leases) => (
                self.reports.describe_corruption()?,
                self.repair(leases),
                EvidenceSource::Scan,
            ),
            Lookup::Missing | Lookup::Unknown(_) => {
                let kind = Kind::MemberDataIntact;
                let condition = conditions::find(self.status, kind).filter(|it| it.is_false())?;
                let evidence = EvidenceSource::condition(kind, condition);
                (condition.message.clone(), Repair::Unknown, evidence)
            }
        };

        let finding = Finding::MemberCorrupt {
            says,
            repair,
            may_halt_upgrade: self.may_halt_upgrade(),
        };
        Some((finding, evidence))
    }

    fn repair(&self, leases: &[Lease]) -> Repair {
        if tasks::running_recovery(&self.report.tasks).is_some() {
            return Repair::AwaitTask;
        }

        let corrupt: Vec<_> = self.reports.corrupt_pods().map(str::to_owned).collect();
        let members = usize::try_from(self.report.replicas).unwrap_or(0);
        let has_intact_quorum = is_majority(members.saturating_sub(corrupt.len()), members);

        let is_external = self.etcd.spec.external_addresses().is_some();

        match (has_intact_quorum, is_external) {
            (true, false) => Repair::Replace(corrupt),
            (true, true) => Repair::ReplaceExternal,
            (false, _) if self.report.backups.is_none() => Repair::Export,
            (false, false) => Repair::Restore {
                timeline: current_timeline(leases),
            },
            (false, true) => Repair::Unknown,
        }
    }

    /// An upgrade that still retries its snapshot can halt before the repair has finished. A refused upgrade continues
    /// by itself.
    fn may_halt_upgrade(&self) -> bool {
        let Some(upgrade) = &self.report.upgrade else {
            return false;
        };
        let phase = upgrade.phase.as_deref().and_then(StatusPhase::read);

        phase.is_some_and(|phase| {
            phase.is_halted() || matches!(phase, StatusPhase::Snapshot | StatusPhase::Waiting)
        })
    }
}

/// A former leader that is down cannot withdraw its timeline, so the Lease with the latest renewal decides.
fn current_timeline(leases: &[Lease]) -> Option<TimelineId> {
    let reported = leases
        .iter()
        .filter_map(|lease| Some((renew_time(lease), standing(lease.annotations())?.timeline)));
    reported.max().map(|(_, timeline)| timeline)
}
