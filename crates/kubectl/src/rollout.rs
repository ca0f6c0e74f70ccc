//! `kubectl druid upgrade plan`.

use std::path::Path;
use std::process::ExitCode;

use druid_common::{clock, text};
use druid_operator_core::Config;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;

use super::args::{Operator, PlanArgs};
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{colours, eprint_line, show};
use crate::logic::rollout::{Plan, PlanInputs};
use crate::logic::{EtcdObject, Scope, Targets};

/// The name that the Helm chart and the manifests use.
const CONFIG_MAP: &str = "druid-config";

pub(super) async fn plan(cluster: &Cluster, args: &PlanArgs) -> Result<ExitCode, KubectlError> {
    let config = match &args.config {
        Some(path) => parse(&text::read(path).map_err(file_error(path))?)?,
        None => installed(cluster, &args.operator).await?,
    };
    let everywhere = Targets::Found(Scope {
        namespace: None,
        selector: None,
    });
    let (etcds, sets, pods) = tokio::try_join!(
        cluster.restored_etcds(&everywhere),
        cluster.stateful_sets(None),
        cluster.all_pods()
    )?;
    let inputs = PlanInputs {
        config: &config,
        etcds: &etcds.found,
        workloads: Some((&sets, &pods)),
        each: args.each.0.try_into().unwrap_or(SignedDuration::MAX),
    };
    let plan = Plan::of(inputs, clock::now());
    show(&plan, args.output, || plan.text(colours()));
    if let Some(path) = &args.html {
        std::fs::write(path, plan.html()).map_err(file_error(path))?;
    }
    Ok(if plan.is_clear() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Returns the rollout progress, if the operator's configuration is readable and defines a rollout.
pub(super) async fn progress(
    cluster: &Cluster,
    operator: &Operator,
    etcds: &[EtcdObject],
) -> Option<Plan> {
    let config = &installed(cluster, operator)
        .await
        .ok()
        .filter(|it| it.rollout.is_some())?;
    Some(Plan::of(
        PlanInputs {
            config,
            etcds,
            workloads: None,
            each: SignedDuration::ZERO,
        },
        clock::now(),
    ))
}

async fn installed(cluster: &Cluster, operator: &Operator) -> Result<Config, KubectlError> {
    let namespace = &operator.operator_namespace;
    let api = Api::<ConfigMap>::namespaced(cluster.client.clone(), namespace);
    let found = cluster
        .request("get the operator's ConfigMap", api.get_opt(CONFIG_MAP))
        .await?;
    let file = found.and_then(|it| it.data?.remove("config.yaml"));
    parse(&file.ok_or_else(|| KubectlError::NoOperatorConfig(format!("{namespace}/{CONFIG_MAP}")))?)
}

fn parse(file: &str) -> Result<Config, KubectlError> {
    let value = text::kubernetes_yaml(file);
    let loaded = Config::read(value.map_err(KubectlError::OperatorConfigNoYaml)?)?;
    for warning in loaded.warnings {
        eprint_line(format_args!("warning: {warning}"));
    }
    Ok(loaded.config)
}

fn file_error(path: &Path) -> impl FnOnce(std::io::Error) -> KubectlError {
    |source| KubectlError::File {
        path: path.to_owned(),
        source,
    }
}
