//! Collects the sidecars' reports from the member Leases.

use std::collections::BTreeMap;

use druid_sidecar_core::maintenance::comparison::Comparison;
use druid_sidecar_core::maintenance::divergence::{Mark, Verdict};
use druid_sidecar_core::maintenance::integrity::ScanReport;
use druid_sidecar_core::maintenance::prefixes::LargestPrefixes;
use druid_sidecar_core::maintenance::{
    CopyReport, LeaseAnnotation as _, Pressure, SpaceReport, VolumeReport,
};
use druid_upgrade::etcd::cluster::Corruption;
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_util::lines::excerpt;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;

use crate::leases::{holder, renew_time, scan_report};
use crate::render::Spec;

#[derive(Clone, Debug, Default)]
pub struct Reports {
    pub(super) space: Vec<SpaceReport>,
    pub(super) comparisons: Vec<Comparison>,
    /// Whether a member is out of service because it has diverged.
    pub(super) has_mark: bool,
    pub(super) prefixes: Vec<LargestPrefixes>,
    pub(super) namespace: String,
    /// The pods whose volumes are too small.
    pub(super) volumes: Vec<(String, VolumeReport)>,
    /// The pods whose databases are corrupt.
    pub(super) corrupt: Vec<(String, ScanReport)>,
    /// Each report with the renewal time of its Lease. A former leader that is down cannot withdraw its report.
    pub(super) copies: Vec<(Option<Timestamp>, CopyReport)>,
    pub(super) lacks_secondary_store: bool,
    /// The pod of each current member.
    pub(super) pods: BTreeMap<MemberId, String>,
}

impl Reports {
    pub fn of(spec: &Spec, leases: &[Lease]) -> Self {
        let mut reports = Self {
            namespace: spec.identity.namespace.clone(),
            lacks_secondary_store: spec.pods.as_ref().is_ok_and(|it| it.secondary.is_none()),
            ..Self::default()
        };
        for ordinal in 0..spec.replicas {
            let name = Some(spec.member(ordinal));
            let Some(lease) = leases.iter().find(|it| it.metadata.name == name) else {
                continue;
            };
            reports
                .pods
                .extend(holder(lease).map(|id| (id, spec.pod(ordinal))));
            if let Some(annotations) = &lease.metadata.annotations {
                reports.space.extend(SpaceReport::read(annotations));
                reports.comparisons.extend(Comparison::read(annotations));
                if let Some(mark) = Mark::read(annotations) {
                    // The Leases of a recreated Etcd have no other record of this comparison.
                    reports.comparisons.push(mark.comparison);
                    reports.has_mark = true;
                }
                reports.prefixes.extend(LargestPrefixes::read(annotations));
                let volume = VolumeReport::read(annotations);
                reports
                    .volumes
                    .extend(volume.map(|it| (spec.pod(ordinal), it)));

                if let Some(report) = scan_report(lease) {
                    reports.corrupt.push((spec.pod(ordinal), report));
                }

                let copy = CopyReport::read(annotations);
                reports
                    .copies
                    .extend(copy.map(|it| (renew_time(lease), it)));
            }
        }
        reports
    }

    /// Returns the time of the last conclusive hash comparison.
    pub fn compared_at(&self) -> Option<Timestamp> {
        self.newest_comparison().map(|comparison| comparison.at)
    }

    fn newest_comparison(&self) -> Option<&Comparison> {
        self.comparisons.iter().max_by_key(|it| it.at)
    }

    /// Returns the verdict that takes diverged members out of service, or that returns them.
    pub fn verdict(&self, allows_restart: bool) -> Option<Verdict> {
        let has_minority = self.minority().is_some_and(|pods| !pods.is_empty());
        if !has_minority && !self.has_mark {
            return None;
        }
        Some(Verdict {
            comparison: self.newest_comparison()?.clone(),
            allows_restart,
        })
    }

    pub fn corrupt_pods(&self) -> impl Iterator<Item = &str> {
        self.corrupt.iter().map(|(pod, _)| pod.as_str())
    }

    /// Returns the corrupt members for the preflight of an update.
    pub fn corruption(&self, spec: &Spec) -> BTreeMap<MemberName, Corruption> {
        let of_member = |ordinal| {
            let pod = spec.pod(ordinal);
            let (_, report) = self.corrupt.iter().find(|(corrupt, _)| *corrupt == pod)?;
            let corruption = Corruption {
                findings: excerpt(&report.findings, ScanReport::MAX_CHARS),
                failing_versions: report.failing_versions.clone(),
            };
            Some((MemberName(spec.member(ordinal)), corruption))
        };
        (0..spec.replicas).filter_map(of_member).collect()
    }

    /// Names each corrupt member with its findings. Returns `None` if there is no such member.
    pub fn describe_corruption(&self) -> Option<String> {
        let describe = |(pod, report): &(String, ScanReport)| {
            let findings = excerpt(&report.findings, ScanReport::MAX_CHARS);
            format!("the database of {pod} is corrupt ({findings})")
        };
        let members: Vec<_> = self.corrupt.iter().map(describe).collect();

        (!members.is_empty()).then(|| members.join(", and "))
    }

    pub fn has_nospace_alarm(&self) -> bool {
        self.pressure() > Some(Pressure::NearQuota)
    }

    pub(super) fn pressure(&self) -> Option<Pressure> {
        self.space.iter().map(|it| it.pressure).max()
    }

    pub(super) fn quota(&self) -> u64 {
        self.space
            .iter()
            .map(|it| it.quota)
            .min()
            .unwrap_or(u64::MAX)
    }

    /// Returns `None` unless current members differed at the last comparison. Otherwise returns the pods outside the
    /// majority, or no pods if there is no majority. A replaced member has a new ID, so it no longer counts.
    pub fn minority(&self) -> Option<Vec<&str>> {
        let comparison = self.newest_comparison()?;
        let groups = comparison.groups.iter();
        let remaining: Vec<_> = groups
            .filter(|group| group.iter().any(|id| self.pods.contains_key(id)))
            .collect();
        if remaining.len() < 2 {
            return None;
        }
        if !remaining.contains(&&comparison.majority()) {
            return Some(Vec::new());
        }

        let minority = comparison.minority();
        let pods = minority.iter().filter_map(|id| self.pods.get(id));
        Some(pods.map(String::as_str).collect())
    }
}
