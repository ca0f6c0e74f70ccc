//! On-demand snapshots.

use druid_api::OnDemandSnapshot;

use super::answer::SnapshotRequest;
use super::policy::{Policy, Requirement, Timed, seconds};
use super::unsupported::Unsupported;
use crate::arbiter::Activity;

pub(super) const POLICY: Policy = Policy {
    activity: Activity::Snapshot,
    requires: &[Requirement::Store, Requirement::Started, Requirement::Ready],
};

pub(super) fn parse(snapshot: &OnDemandSnapshot) -> Result<Timed<SnapshotRequest>, Unsupported> {
    let is_final = snapshot.is_final.unwrap_or(false);
    let (request, limit) = match snapshot.kind.as_str() {
        "full" => (
            SnapshotRequest::Full { is_final },
            seconds(snapshot.timeout_seconds_full, 900),
        ),
        "delta" if is_final => return Err(Unsupported::FinalDelta),
        "delta" => (
            SnapshotRequest::Delta,
            seconds(snapshot.timeout_seconds_delta, 60),
        ),
        other => return Err(Unsupported::SnapshotType(other.to_owned())),
    };
    Ok((request, limit))
}
