//! Explains why a recreated PVC cannot bind to its volume.

use serde_json::Value;

use super::manifest::ObjectId;
use super::problem::RecreateProblem;

/// Returns the volume to which a PVC is or was bound.
pub(crate) fn claimed_volume(id: &ObjectId, live: &Value) -> Option<ObjectId> {
    if !id.is_core("PersistentVolumeClaim") {
        return None;
    }
    let name = live["spec"]["volumeName"].as_str()?;
    Some(ObjectId::new("v1", "PersistentVolume", None, name))
}

pub(crate) fn binding_problem(claim: &Value, volume: Option<&Value>) -> Option<RecreateProblem> {
    let name = claim["spec"]["volumeName"].as_str()?.to_owned();
    let Some(volume) = volume else {
        return Some(RecreateProblem::VolumeMissing(name));
    };

    let reference = &volume["spec"]["claimRef"];
    let differs =
        |field: &str| reference[field].is_string() && reference[field] != claim["metadata"][field];
    if differs("namespace") || differs("name") {
        Some(RecreateProblem::VolumeTaken(name))
    } else if differs("uid") {
        Some(RecreateProblem::VolumeReleased(name))
    } else {
        None
    }
}
