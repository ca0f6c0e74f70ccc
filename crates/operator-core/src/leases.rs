//! Parses the Leases through which the sidecars report. The controllers and the plugin share this module.

mod clocks;
mod identity;

use std::collections::BTreeMap;

use druid_backup_core::timeline::TimelineStatus;
use druid_sidecar_core::auth::AuthReport;
use druid_sidecar_core::backup_report::{FAILURE, LASTING_FAILURE, RestoreReport, standing};
use druid_sidecar_core::corruption::CorruptionReport;
use druid_sidecar_core::data_loss::LossReport;
use druid_sidecar_core::lease::START;
use druid_sidecar_core::links::inactive_peers;
use druid_sidecar_core::maintenance::LeaseAnnotation as _;
use druid_sidecar_core::maintenance::divergence::{Mark, Verdict};
use druid_sidecar_core::maintenance::integrity::ScanReport;
use druid_upgrade::etcd::links::LinkProbes;
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;

pub use self::clocks::LeaseClocks;
pub use self::identity::{Identity, IdentityError, Role};
use crate::render::Spec;
use crate::timing::Timing;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberLease {
    /// `spec.holderIdentity`.
    pub holder: Option<String>,
    /// `spec.renewTime`, in the observer's clock.
    pub renewed: Option<Timestamp>,
    /// The sidecar's report on why the member has not started yet.
    pub start: Option<String>,
    /// Why the sidecar's snapshots fail.
    pub backup_failure: Option<String>,
    /// Whether that failure has outlasted a short outage of the store. Earlier sidecars do not report this.
    pub is_failure_lasting: bool,
    /// The sidecar's report on its timeline. It is outdated unless the member is the leader.
    pub standing: Option<TimelineStatus>,
    /// The member's last restore.
    pub restore: Option<RestoreReport>,
    /// The member's last start without its data.
    pub loss: Option<LossReport>,
    /// The last corrupt data that the member has replaced.
    pub corruption: Option<CorruptionReport>,
    pub auth: Option<AuthReport>,
}

/// The Lease ages at which a member's state changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// The time from the last renewal until the member is `Unknown`.
    pub unknown: SignedDuration,
    /// The additional time until the member is `NotReady`.
    pub not_ready: SignedDuration,
}

impl Thresholds {
    pub const DEFAULT: Self = Self {
        unknown: SignedDuration::from_mins(1),
        not_ready: SignedDuration::from_mins(5),
    };
}

impl Default for Thresholds {
    fn default() -> Self {
        Self::DEFAULT
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    Current,
    /// The Lease is older than [`Thresholds::unknown`].
    Expired,
    /// The Lease has been expired for longer than [`Thresholds::not_ready`].
    Abandoned,
}

impl MemberLease {
    pub fn parse(lease: &Lease, clocks: &LeaseClocks) -> Self {
        let name = lease.metadata.name.as_deref().unwrap_or_default();
        let no_annotations = BTreeMap::new();
        let annotations = lease.metadata.annotations.as_ref();
        let annotations = annotations.unwrap_or(&no_annotations);

        Self {
            holder: holder_identity(lease).map(str::to_owned),
            renewed: renew_time(lease).map(|at| clocks.local_time(name, at)),
            start: annotations.get(START).cloned(),
            backup_failure: annotations.get(FAILURE).cloned(),
            is_failure_lasting: annotations.contains_key(LASTING_FAILURE),
            standing: standing(annotations),
            restore: RestoreReport::of(annotations),
            loss: LossReport::from_annotations(annotations),
            corruption: CorruptionReport::from_annotations(annotations),
            auth: AuthReport::from_annotations(annotations),
        }
    }

    /// Parses the existing Leases of the first `count` members.
    pub fn parse_all(
        spec: &Spec,
        count: u16,
        leases: &[Lease],
        clocks: &LeaseClocks,
    ) -> BTreeMap<MemberName, Self> {
        let parse_member = |ordinal| {
            let name = spec.member(ordinal);
            let lease = Self::parse(find_lease(leases, &name)?, clocks);
            Some((MemberName(name), lease))
        };
        (0..count).filter_map(parse_member).collect()
    }

    /// Returns who has renewed the Lease last.
    pub fn identity(&self) -> Result<Identity<'_>, IdentityError> {
        Identity::parse(self.holder.as_deref())
    }

    /// Returns `None` if the Lease has never been renewed.
    pub fn freshness(&self, thresholds: Thresholds, timing: &mut Timing) -> Option<Freshness> {
        let expires_at = later(self.renewed?, thresholds.unknown);

        Some(if timing.passed(later(expires_at, thresholds.not_ready)) {
            Freshness::Abandoned
        } else if timing.passed(expires_at) {
            Freshness::Expired
        } else {
            Freshness::Current
        })
    }
}

pub fn find_lease<'a>(leases: &'a [Lease], name: &str) -> Option<&'a Lease> {
    let mut leases = leases.iter();
    leases.find(|lease| lease.metadata.name.as_deref() == Some(name))
}

/// Returns `spec.renewTime`, which is in the clock of the Lease's holder.
pub fn renew_time(lease: &Lease) -> Option<Timestamp> {
    Some(lease.spec.as_ref()?.renew_time.as_ref()?.0)
}

pub fn holder_identity(lease: &Lease) -> Option<&str> {
    lease.spec.as_ref()?.holder_identity.as_deref()
}

/// Returns the ID of the member that has renewed a member Lease.
pub(crate) fn holder(lease: &Lease) -> Option<MemberId> {
    MemberId::from_hex(Identity::parse(holder_identity(lease)).ok()?.id)
}

/// Returns the report of a scan that has found the member's database corrupt.
pub(crate) fn scan_report(lease: &Lease) -> Option<ScanReport> {
    let report = ScanReport::read(lease.metadata.annotations.as_ref()?)?;

    // An older sidecar does not withdraw the report about the member that it has replaced.
    (holder(lease) == Some(report.member)).then_some(report)
}

/// Returns whether the data of the Lease's member differs from the majority. An older sidecar stores no mark.
pub fn is_diverged(lease: &Lease) -> bool {
    let (Some(member), Some(annotations)) = (holder(lease), &lease.metadata.annotations) else {
        return false;
    };
    let is_marked = Mark::read(annotations).is_some_and(|mark| mark.member == member);
    let verdict = Verdict::read(annotations);
    is_marked || verdict.is_some_and(|verdict| verdict.comparison.minority().contains(&member))
}

/// Returns what the sidecars report about the links between their members.
pub fn link_probes(leases: &[Lease]) -> LinkProbes {
    let report = |lease: &Lease| {
        let annotations = lease.metadata.annotations.as_ref()?;
        Some((holder(lease)?, inactive_peers(annotations)))
    };
    leases.iter().filter_map(report).collect()
}
