//! Compares the members' PVCs with `spec.storageCapacity` and the quota.
//!
//! The spec does not show the real sizes: a recreated Etcd keeps its PVCs, and not every storage class can expand one. The
//! operator reports that only in an Event, which expires.

use druid_operator_core::etcds::requested_size;
use druid_operator_core::render::Spec;
use druid_upgrade::etcd::cluster::Answered;
use druid_util::quantity::Quantity;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube_core::ResourceExt as _;

use super::Database;
use super::databases::is_near_quota;
use super::finding::{EvidenceSource, Finding};

/// A restore needs a volume of 3.3 times the quota, plus the WAL.
const VOLUME_TO_QUOTA_RATIO: i64 = 4;
const MIB: i64 = 1 << 20;

struct Volume {
    pvc: String,
    requested: Quantity,
    /// The provisioned size. It is below the request during an expansion, and above it if the provisioner rounds up.
    size: Quantity,
}

impl Volume {
    fn from_pvc(pvc: &PersistentVolumeClaim) -> Option<Self> {
        let requested = requested_size(pvc)?;
        let capacity = pvc
            .status
            .as_ref()
            .and_then(|status| status.capacity.as_ref());
        let size = capacity.and_then(|capacity| capacity.get("storage")?.0.parse().ok());
        Some(Self {
            pvc: pvc.name_any(),
            requested,
            size: size.unwrap_or(requested),
        })
    }

    fn describe(&self) -> String {
        format!("{} has {}", self.pvc, self.size)
    }
}

/// `pvcs` are those of the namespace.
pub(super) fn findings(
    spec: &Spec,
    pvcs: &[PersistentVolumeClaim],
    databases: &Answered<Vec<Database>>,
) -> Vec<(Finding, EvidenceSource)> {
    let Ok(pods) = &spec.pods else {
        return Vec::new();
    };
    if spec.running() == 0 {
        return Vec::new();
    }
    let wanted = pods.volume.capacity;
    let volumes = member_volumes(spec, pvcs);

    let (smallest, evidence) = match volumes.iter().min_by_key(|volume| volume.size.value()) {
        Some(volume) => (volume.size, EvidenceSource::Pvcs),
        None => (wanted, EvidenceSource::Field("spec.storageCapacity")),
    };

    let mut findings = Vec::new();
    if let Some(finding) = check_expansion(&volumes, wanted) {
        findings.push((finding, EvidenceSource::Pvcs));
    }
    if spec.config.quota >= smallest.value() {
        let finding = Finding::QuotaAboveVolume {
            quota: Quantity::binary(spec.config.quota),
            volume: smallest,
            fitting_quota: fitting_quota(smallest, databases),
        };
        findings.push((finding, evidence));
    }
    findings
}

fn member_volumes(spec: &Spec, pvcs: &[PersistentVolumeClaim]) -> Vec<Volume> {
    let names: Vec<_> = (0..spec.running())
        .filter_map(|ordinal| spec.pvc(ordinal))
        .collect();
    pvcs.iter()
        .filter(|pvc| names.contains(&pvc.name_any()) && pvc.metadata.deletion_timestamp.is_none())
        .filter_map(Volume::from_pvc)
        .collect()
}

fn check_expansion(volumes: &[Volume], wanted: Quantity) -> Option<Finding> {
    let small: Vec<_> = volumes
        .iter()
        .filter(|volume| volume.size.value() < wanted.value())
        .collect();
    let pvcs = small.iter().map(|volume| volume.describe()).collect();

    // The operator compares the spec with the requests, so only the smallest request is a value that causes no error.
    let requests = small.iter().map(|volume| volume.requested);
    let smallest_request = requests.min_by_key(|request| request.value())?;
    if smallest_request.value() >= wanted.value() {
        return Some(Finding::VolumeExpanding { pvcs, wanted });
    }
    Some(Finding::VolumeNotExpanded {
        pvcs,
        wanted,
        smallest_request,
    })
}

/// Returns a quota that fits the volume, unless a database is known to need more.
fn fitting_quota(volume: Quantity, databases: &Answered<Vec<Database>>) -> Option<Quantity> {
    let quota = volume.value() / VOLUME_TO_QUOTA_RATIO / MIB * MIB;
    if quota == 0 {
        return None;
    }
    if let Answered::Known(databases) = databases
        && databases
            .iter()
            .any(|database| is_near_quota(database.size, quota.unsigned_abs()))
    {
        return None;
    }
    Some(Quantity::binary(quota))
}
