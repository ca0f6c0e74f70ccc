//! Checks at startup that the required CRDs are installed. The rules are in [`druid_operator_core::crd_check`].

use druid_api::Etcd;
use druid_operator_core::crd_check::{COPY_TASK_CRD, DefinitionProblem, NEEDED};
use druid_util::backoff::Backoff;
use kube::api::{Api, ApiResource, DynamicObject};
use kube::core::GroupVersionKind;
use kube::{Client, Resource as _};
use thiserror::Error;

use super::request::{ApiError, with_timeout};

const BACKOFF: Backoff = Backoff::from_millis(200, 5_000);

#[derive(Debug, Error)]
enum DefinitionsNotReady {
    #[error(transparent)]
    SpecError(#[from] DefinitionProblem),
    #[error(transparent)]
    Api(#[from] ApiError),
}

/// Waits until the CRDs are usable. Retries while the API server is unavailable, and fails if manual intervention is
/// required. `copies` also requires the CRD of `EtcdCopyBackupsTask`.
pub(super) async fn until_defined(client: &Client, copies: bool) -> Result<(), DefinitionProblem> {
    let mut failures = 0;
    loop {
        match check(client, copies).await {
            Ok(()) => return Ok(()),
            Err(DefinitionsNotReady::SpecError(problem)) if !problem.is_transient() => {
                return Err(problem);
            }
            Err(why) => tracing::warn!(%why, "waiting for the CRDs"),
        }
        failures += 1;
        tokio::time::sleep(BACKOFF.delay(failures)).await;
    }
}

async fn check(client: &Client, copies: bool) -> Result<(), DefinitionsNotReady> {
    let kind = GroupVersionKind::gvk("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    let api = Api::<DynamicObject>::all_with(client.clone(), &ApiResource::from_gvk(&kind));
    let copies = copies.then_some(COPY_TASK_CRD);
    let (mut pruned, mut is_forbidden) = (Vec::new(), false);
    for needed in NEEDED.into_iter().chain(copies) {
        match with_timeout("get a CRD", api.get_opt(needed.name)).await {
            Err(error) if error.status() == Some(403) => {
                is_forbidden = true;
                needed.check_discovered(&discover(client).await?)?;
            }
            stored => pruned.extend(needed.check(stored?.as_ref().map(|it| &it.data))?),
        }
    }
    if !pruned.is_empty() {
        tracing::warn!(
            fields = pruned.join(", "),
            "the installed CRDs prune druid's own fields; to use them, apply the output of `druid crds`"
        );
    } else if is_forbidden {
        tracing::info!(
            "the operator may not read CRDs; the kinds are served, but etcd-druid's CRDs would prune \
             druid's own fields, such as spec.upgrade"
        );
    }
    Ok(())
}

/// Returns the plural names that our API group serves. Discovery needs no RBAC permission.
async fn discover(client: &Client) -> Result<Vec<String>, ApiError> {
    let version = Etcd::api_version(&());
    match with_timeout("API discovery", client.list_api_group_resources(&version)).await {
        Ok(list) => Ok(list.resources.into_iter().map(|it| it.name).collect()),
        Err(error) if error.status() == Some(404) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
