//! Whether a namespace admits etcd-druid's pods, which have weaker security contexts than druid's.
//!
//! The API server decides in a dry run, which covers Pod Security, admission policies and webhooks alike. The pod has
//! druid's images, because those of etcd-druid are unknown.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaimVolumeSource, Pod, Volume};
use kube_core::ResourceExt as _;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodAdmission {
    Admitted,
    /// Contains the API server's message.
    Denied(String),
    Unknown(String),
}

impl PodAdmission {
    /// Interprets the error response to the creation of a pod.
    pub fn from_error(code: u16, message: String) -> Self {
        match code {
            // The API server detects that the name is taken only after admission.
            409 => Self::Admitted,
            // The quota is the last admission check, and the new pod takes the place of an existing one.
            403 if message.contains("exceeded quota") => Self::Admitted,
            400 | 403 | 422 => Self::Denied(message),
            _ => Self::Unknown(message),
        }
    }
}

/// Returns the first pod of a StatefulSet, with the volumes that its controller adds.
pub fn first_pod(set: &StatefulSet) -> Option<Pod> {
    let set_spec = set.spec.as_ref()?;
    let name = format!("{}-0", set.name_any());

    let mut spec = set_spec.template.spec.clone()?;
    for claim in set_spec.volume_claim_templates.iter().flatten() {
        spec.volumes.get_or_insert_default().push(Volume {
            name: claim.name_any(),
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name: format!("{}-{name}", claim.name_any()),
                read_only: None,
            }),
            ..Volume::default()
        });
    }

    let mut metadata = set_spec.template.metadata.clone().unwrap_or_default();
    metadata.name = Some(name);
    Some(Pod {
        metadata,
        spec: Some(spec),
        status: None,
    })
}

/// Removes the security settings that [`druid_operator_core::render::deviations`] lists as druid's additions.
pub fn as_etcd_druid_renders(mut pod: Pod) -> Pod {
    let spec = pod.spec.get_or_insert_default();
    if let Some(context) = &mut spec.security_context {
        context.seccomp_profile = None;
    }

    let init_containers = spec.init_containers.iter_mut().flatten();
    for container in init_containers.chain(&mut spec.containers) {
        if let Some(context) = &mut container.security_context {
            context.capabilities = None;
            context.read_only_root_filesystem = None;
        }
    }
    pod
}
