//! Backup coverage according to the snapshot Leases.

use druid_api::conditions::{self, Kind};
use druid_api::{Condition, Etcd, EtcdStatus, Time};
use druid_operator_core::leases::renew_time;
use druid_operator_core::render::Identity;
use druid_operator_core::status::Lookup;
use druid_upgrade::etcd::cluster::Answered;
use druid_util::duration::GoDuration;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use serde::Serialize;

use super::DoctorInputs;
use super::cluster::Cluster;
use super::finding::{EvidenceSource, Finding};

/// The default of the sidecar's `--delta-snapshot-period`.
const DEFAULT_DELTA_PERIOD: SignedDuration = SignedDuration::from_secs(20);

/// The last revision that a snapshot covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Covered {
    pub revision: i64,
    /// When the snapshot was taken. For delta snapshots, a period without changes also updates this time.
    pub at: Option<Time>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Backups {
    pub store: String,
    /// The latest full snapshot; `null` if there is none yet.
    pub full: Answered<Option<Covered>>,
    pub delta: Answered<Option<Covered>>,
    /// The highest revision in the full or the delta snapshot.
    pub covered_revision: Answered<Option<i64>>,
    /// The number of revisions that are not backed up.
    pub revisions_behind: Answered<i64>,
    /// The status of the `BackupReady` condition.
    pub ready: Option<String>,
}

/// Returns `None` without a backup store.
pub(super) fn backups(
    observed: &DoctorInputs,
    etcd: &Etcd,
    status: &EtcdStatus,
    cluster: &Cluster,
) -> Option<Backups> {
    let store = store(etcd)?;
    let identity = identity(etcd);
    let full = lease(&observed.leases, &identity.full_snapshot_lease());
    let delta = lease(&observed.leases, &identity.delta_snapshot_lease());
    let covered = covered_revision(&full, &delta);
    let behind = match (&covered, &cluster.revision) {
        (Answered::Known(Some(covered)), Answered::Known(present)) => {
            Answered::Known((present - covered).max(0))
        }
        (Answered::Known(None), _) => Answered::Unknown("there is no snapshot yet".to_owned()),
        (Answered::Unknown(why), _) | (_, Answered::Unknown(why)) => Answered::Unknown(why.clone()),
    };
    Some(Backups {
        store,
        full,
        delta,
        covered_revision: covered,
        revisions_behind: behind,
        ready: conditions::find(status, Kind::BackupReady).map(|it| it.status.clone()),
    })
}

/// Returns `None` without a backup store.
pub(crate) fn store(etcd: &Etcd) -> Option<String> {
    let store = etcd.spec.backup.store.as_ref()?;
    let provider = store.provider.as_deref().filter(|it| !it.is_empty())?;
    let container = store.container.as_deref().unwrap_or_default();
    Some(format!("{provider} {container}/{}", store.prefix))
}

pub(crate) fn identity(etcd: &Etcd) -> Identity {
    let metadata = &etcd.metadata;
    Identity {
        name: metadata.name.clone().unwrap_or_default(),
        namespace: metadata.namespace.clone().unwrap_or_default(),
        uid: metadata.uid.clone().unwrap_or_default(),
    }
}

/// Reads a snapshot Lease. Its holder identity is the last revision, or 0 before the first snapshot.
pub(crate) fn lease(leases: &Lookup<Vec<Lease>>, name: &str) -> Answered<Option<Covered>> {
    let all = match leases {
        Lookup::Found(all) => all.as_slice(),
        Lookup::Missing => &[],
        Lookup::Unknown(why) => return Answered::Unknown(why.clone()),
    };
    let found = all
        .iter()
        .find(|it| it.metadata.name.as_deref() == Some(name));
    let spec = found.and_then(|it| it.spec.as_ref());
    let Some(holder) = spec.and_then(|it| it.holder_identity.as_deref()) else {
        return Answered::Known(None);
    };
    match holder.parse() {
        Ok(0) => Answered::Known(None),
        Ok(revision) => Answered::Known(Some(Covered {
            revision,
            at: found.and_then(renew_time).map(Time::seconds),
        })),
        Err(_) => Answered::Unknown(format!(
            "Lease {name} holds the invalid revision {holder:?}"
        )),
    }
}

pub(crate) fn covered_revision(
    full: &Answered<Option<Covered>>,
    delta: &Answered<Option<Covered>>,
) -> Answered<Option<i64>> {
    match (full, delta) {
        (Answered::Known(full), Answered::Known(delta)) => {
            let revisions = full.iter().chain(delta).map(|it| it.revision);
            Answered::Known(revisions.max())
        }
        (Answered::Unknown(why), _) | (_, Answered::Unknown(why)) => Answered::Unknown(why.clone()),
    }
}

impl Backups {
    /// Returns the time of the latest snapshot.
    pub(super) fn newest(&self) -> Option<Timestamp> {
        let at = |of: &Answered<Option<Covered>>| match of {
            Answered::Known(Some(covered)) => covered.at.as_ref()?.at(),
            Answered::Known(None) | Answered::Unknown(_) => None,
        };
        at(&self.full).max(at(&self.delta))
    }

    /// Reports outdated backups. The operator may be down, so this also checks the delta snapshot Lease, with the same
    /// limit of three periods as `BackupReady`.
    pub(super) fn finding(
        &self,
        etcd: &Etcd,
        condition: Option<&Condition>,
        quorate: bool,
        now: Timestamp,
    ) -> Option<(Finding, EvidenceSource)> {
        let age = self.newest().map(|at| now.duration_since(at));
        let old = |says: String| Finding::BackupOld { age, says, quorate };
        if let Some(condition) = condition.filter(|it| it.status == "False") {
            let how = EvidenceSource::condition(Kind::BackupReady, condition);
            return Some((old(condition.message.clone()), how));
        }
        let Answered::Known(Some(delta)) = &self.delta else {
            return None;
        };
        let period = delta_period(etcd)?;
        let at = delta.at.as_ref()?.at()?;
        let late = now.duration_since(at) > period.saturating_mul(3);
        let lease = identity(etcd).delta_snapshot_lease();
        late.then(|| {
            let says = "no delta snapshot was taken for more than three periods";
            (old(says.to_owned()), EvidenceSource::Lease(lease))
        })
    }
}

/// Returns `None` if delta snapshots are disabled.
fn delta_period(etcd: &Etcd) -> Option<SignedDuration> {
    let Some(text) = &etcd.spec.backup.delta_snapshot_period else {
        return Some(DEFAULT_DELTA_PERIOD);
    };
    let period: GoDuration = text.parse().ok()?;
    let period = SignedDuration::try_from(period.0).ok()?;
    (period >= SignedDuration::from_secs(1)).then_some(period)
}
