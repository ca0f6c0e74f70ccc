//! The Job that reads the version and the members from an existing PVC.

use druid_etcd_format::snapshot_file::hex;
use druid_util::sha256::Sha256;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, PodSpec, PodTemplateSpec,
    Volume, VolumeMount,
};
use serde_json::json;

use super::check_job::{check_job, check_pod, container};
use super::config_map::DATA_DIR;
use super::spec::Identity;
use super::store::mount;

const COMPONENT: &str = "etcd-volume-check";
const VOLUME: &str = "data";

/// Renders the Job. `node` is the node of a pod that still uses the PVC, which no other node could attach.
pub fn volume_check_job(
    identity: &Identity,
    pvc: &PersistentVolumeClaim,
    node: Option<String>,
    template: &PodTemplateSpec,
) -> Job {
    let member = template.spec.clone().unwrap_or_default();
    let reader = |etcd| Container {
        args: Some(vec![
            "start-etcd".to_owned(),
            "--write-data-summary=/dev/termination-log".to_owned(),
            format!("--data-dir={DATA_DIR}"),
        ]),
        volume_mounts: Some(vec![VolumeMount {
            read_only: Some(true),
            ..mount(VOLUME, "/var/etcd/data")
        }]),
        ..container(etcd)
    };
    let own = PodSpec {
        containers: member.containers.iter().take(1).map(reader).collect(),
        volumes: Some(vec![Volume {
            name: VOLUME.to_owned(),
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name: pvc.metadata.name.clone().unwrap_or_default(),
                read_only: None,
            }),
            ..Volume::default()
        }]),
        ..PodSpec::default()
    };
    let mut pod = check_pod(COMPONENT, template, own);

    // A corrected spec gets a new Job.
    let digest = Sha256::digest(json!([identity.uid, pvc.metadata.uid, pod]).to_string());
    let name = format!("{:.45}-volume-{}", identity.name, hex(&digest[..5]));
    pod.spec.get_or_insert_default().node_name = node;
    check_job(identity, name, COMPONENT, pod)
}
