//! `kubectl druid takeover`.

use std::process::ExitCode;
use std::time::Duration;

use druid_api::own_fields::INSTALL_CRDS;
use druid_operator_core::crd_check;
use druid_operator_core::status::Lookup;
use futures_util::{StreamExt as _, stream};
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams,
};
use serde_json::json;

use super::api::MAX_CONCURRENT_REQUESTS;
use super::args::TakeoverArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{eprint_line, show};
use super::wait::{Polled, Waited, until};
use crate::logic::doctor::Finding;
use crate::logic::takeover::{Takeover, text};
use crate::logic::{Name, Scope, Targets};

/// How long to wait for etcd-druid's pods to terminate.
const TIMEOUT: Duration = Duration::from_mins(2);
/// The name in etcd-druid's chart. Without a backend, this webhook rejects every change to an Etcd's resources.
const WEBHOOK: &str = "etcd-druid";

pub(super) async fn run(cluster: &Cluster, args: &TakeoverArgs) -> Result<ExitCode, KubectlError> {
    let everywhere = Targets::Found(Scope {
        namespace: None,
        selector: None,
    });
    let (etcds, sets) = tokio::try_join!(cluster.found(&everywhere), cluster.stateful_sets(None))?;
    let checks = etcds.found.iter().map(async |etcd| {
        let mut takeover = Takeover::of(etcd, &sets);
        if let Lookup::Found((secret, host)) = cluster.missing_sidecar_name(etcd).await {
            takeover
                .warnings
                .push(Finding::CertificateName { secret, host }.to_string());
        }
        let (certificates, _) = cluster.at(&etcd.namespace).secrets(etcd).await;
        takeover.check_certificates(&certificates);
        takeover
    });
    let all: Vec<_> = stream::iter(checks)
        .buffered(MAX_CONCURRENT_REQUESTS)
        .collect()
        .await;
    show(&all, args.output, || text(&all));
    if let Err(why) = check_crd(cluster).await {
        eprint_line(format_args!("warning: {why}"));
    }
    if all.iter().any(|it| !it.blockers.is_empty()) {
        return Ok(ExitCode::FAILURE);
    }
    if let Some(old) = &args.stop {
        stop(cluster, old).await?;
        eprint_line(format_args!("{} has stopped", old.name));
    }
    if let Some(new) = &args.start {
        scale(cluster, new, 1).await?;
        eprint_line(format_args!(
            "{} is starting; run `kubectl druid takeover` to see how many Etcds remain",
            new.name
        ));
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Debug, thiserror::Error)]
enum CrdWarning {
    #[error(transparent)]
    Unreadable(#[from] KubectlError),
    #[error(transparent)]
    NotServed(#[from] crd_check::DefinitionProblem),
    #[error("the installed CRD prunes {}; Helm does not replace it, so run: {INSTALL_CRDS}", .0.join(", "))]
    Prunes(Vec<&'static str>),
}

async fn check_crd(cluster: &Cluster) -> Result<(), CrdWarning> {
    let [etcds, _] = crd_check::NEEDED;
    let kind = GroupVersionKind::gvk("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    let api = Api::<DynamicObject>::all_with(cluster.client.clone(), &ApiResource::from_gvk(&kind));
    let stored = cluster.request("get the CRD", api.get(etcds.name)).await?;
    let pruned = etcds.check(Some(&stored.data))?;
    if pruned.is_empty() {
        return Ok(());
    }
    Err(CrdWarning::Prunes(pruned))
}

/// Stops etcd-druid and waits for its last pod, because two operators would overwrite each other's changes.
async fn stop(cluster: &Cluster, deployment: &Name) -> Result<(), KubectlError> {
    let selector = scale(cluster, deployment, 0).await?;
    let namespace = deployment.namespace.as_ref().unwrap_or(&cluster.namespace);
    let pods = Api::<Pod>::namespaced(cluster.client.clone(), namespace);
    let running = ListParams::default()
        .labels(&selector)
        .fields("status.phase!=Failed,status.phase!=Succeeded");
    let waited = until(TIMEOUT, "", async |_| {
        let remaining = cluster.request("list pods", pods.list(&running)).await?;
        if remaining.items.is_empty() {
            return Ok(Polled::Ended(()));
        }
        let name = &deployment.name;
        Ok(Polled::Waiting(format!(
            "waiting for the pods of {name} to stop"
        )))
    });
    if let Waited::TimedOut(state) = Box::pin(waited).await? {
        return Err(KubectlError::Unfinished(state));
    }

    let webhooks = Api::<ValidatingWebhookConfiguration>::all(cluster.client.clone());
    if cluster
        .request("get the webhook", webhooks.get_opt(WEBHOOK))
        .await?
        .is_some()
    {
        cluster
            .request(
                "delete the webhook",
                webhooks.delete(WEBHOOK, &DeleteParams::default()),
            )
            .await?;
    }
    Ok(())
}

/// Scales a Deployment and returns its pod selector.
async fn scale(cluster: &Cluster, deployment: &Name, replicas: u8) -> Result<String, KubectlError> {
    let namespace = deployment.namespace.as_ref().unwrap_or(&cluster.namespace);
    let api = Api::<Deployment>::namespaced(cluster.client.clone(), namespace);
    let (params, patch) = (
        PatchParams::default(),
        Patch::Merge(json!({ "spec": { "replicas": replicas } })),
    );
    let scaled = cluster
        .request(
            "scale the Deployment",
            api.patch_scale(&deployment.name, &params, &patch),
        )
        .await?;
    Ok(scaled.status.and_then(|it| it.selector).unwrap_or_default())
}
