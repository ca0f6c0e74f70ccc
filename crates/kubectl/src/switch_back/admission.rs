//! Submits a pod like etcd-druid's to the API server, as a dry run.

use druid_operator_core::render::Spec;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::PostParams;

use crate::connect::Cluster;
use crate::error::KubectlError;
use crate::logic::EtcdObject;
use crate::logic::switch_back::admission::{PodAdmission, as_etcd_druid_renders, first_pod};

pub(super) async fn check(
    cluster: &Cluster,
    etcd: &EtcdObject,
    set: Option<&StatefulSet>,
) -> PodAdmission {
    let is_without_pods = etcd
        .readable()
        .is_some_and(|etcd| Spec::parse(etcd).is_ok_and(|spec| !spec.has_pods()));
    if is_without_pods {
        return PodAdmission::Admitted;
    }
    let Some(current) = set.and_then(first_pod) else {
        return PodAdmission::Unknown("the StatefulSet does not exist".to_owned());
    };

    let cluster = cluster.at(&etcd.namespace);
    let admission = dry_run(&cluster, &as_etcd_druid_renders(current.clone())).await;
    if !matches!(admission, PodAdmission::Denied(_)) {
        return admission;
    }

    // If druid's own pod is denied too, the cause may be the user, who lacks the StatefulSet controller's permissions.
    match dry_run(&cluster, &current).await {
        PodAdmission::Admitted => admission,
        PodAdmission::Denied(why) | PodAdmission::Unknown(why) => PodAdmission::Unknown(why),
    }
}

async fn dry_run(cluster: &Cluster, pod: &Pod) -> PodAdmission {
    let api = cluster.of::<Pod>(Some(&cluster.namespace));
    let params = PostParams {
        dry_run: true,
        ..PostParams::default()
    };

    match cluster
        .request("create a pod in a dry run", api.create(&params, pod))
        .await
    {
        Ok(_) => PodAdmission::Admitted,
        Err(KubectlError::Forbidden { message, .. }) => PodAdmission::from_error(403, message),
        Err(KubectlError::Answer { code, message, .. }) => PodAdmission::from_error(code, message),
        Err(error) => PodAdmission::Unknown(error.to_string()),
    }
}
