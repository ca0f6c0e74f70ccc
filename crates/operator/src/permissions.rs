//! Queries the API server for the operator's own permissions. The table is in
//! [`druid_operator_core::permissions`].

use std::collections::{BTreeMap, BTreeSet};

use druid_operator_core::permissions::{self, Permission};
use druid_util::backoff::Backoff;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec,
};
use kube::api::PostParams;
use kube::{Api, Client};
use tokio::sync::watch;

use crate::request::{ApiError, with_timeout};
use crate::store::Namespaces;

const RECHECK: Backoff = Backoff::from_millis(2_000, 60_000);
const CONCURRENT_REVIEWS: usize = 4;

/// The denied permissions by namespace. The key `None` stands for all namespaces.
type Denied = BTreeMap<Option<String>, BTreeSet<Permission>>;

/// The result of the last check. Cheap to clone; by default nothing is missing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Permissions(watch::Sender<Denied>);

impl Permissions {
    /// Returns one sentence, with its remedy, for each required permission that is missing in the namespace.
    pub(crate) fn missing(&self, namespace: &str) -> Vec<String> {
        let denied = self.0.borrow();
        let applies = |scope: &Option<String>| scope.as_deref().is_none_or(|it| it == namespace);
        let denied = denied.iter().filter(|(scope, _)| applies(scope));
        denied
            .flat_map(|(_, it)| permissions::missing(it))
            .collect()
    }

    /// Reports each change of the missing permissions.
    pub(crate) fn changes(&self) -> watch::Receiver<Denied> {
        self.0.subscribe()
    }

    /// Checks and logs the permissions. Only missing required permissions are checked again, so an
    /// operator that has them all sends no further request.
    pub(super) async fn check(self, client: Client, namespaces: Namespaces, used: Vec<Permission>) {
        let scopes = namespaces.watched();
        let check = |scope| self.check_scope(&client, scope, used.clone());
        futures_util::future::join_all(scopes.into_iter().map(check)).await;
    }

    async fn check_scope(&self, client: &Client, scope: Option<&str>, mut open: Vec<Permission>) {
        let namespace = scope.unwrap_or("all");
        for attempt in 1.. {
            match denied(client, scope, open.clone()).await {
                Ok(mut denied) => {
                    for feature in permissions::reduced(&denied) {
                        tracing::info!(namespace, "{feature}");
                    }
                    for permission in permissions::missing(&denied) {
                        tracing::error!(namespace, "{permission}");
                    }
                    denied.retain(|it| it.reduces.is_none());
                    open = denied.iter().copied().collect();
                    self.0.send_if_modified(|all| {
                        let before = all.insert(scope.map(str::to_owned), denied.clone());
                        before.unwrap_or_default() != denied
                    });
                }
                Err(error) => tracing::warn!(namespace, %error, "RBAC permission check failed"),
            }
            if open.is_empty() {
                tracing::info!(namespace, "the operator has all required RBAC permissions");
                return;
            }
            tokio::time::sleep(RECHECK.delay(attempt)).await;
        }
    }
}

/// A `SelfSubjectRulesReview` would be one request, but it is incomplete with a webhook authorizer and
/// cannot cover all namespaces.
async fn denied(
    client: &Client,
    scope: Option<&str>,
    all: Vec<Permission>,
) -> Result<BTreeSet<Permission>, ApiError> {
    let reviews: Vec<_> = all
        .into_iter()
        .map(|it| review(client, scope, it))
        .collect();
    let denied: Vec<_> = stream::iter(reviews)
        .buffer_unordered(CONCURRENT_REVIEWS)
        .try_collect()
        .await?;
    Ok(denied.into_iter().flatten().collect())
}

/// Returns the permission if it is denied.
pub(super) async fn review(
    client: &Client,
    scope: Option<&str>,
    permission: Permission,
) -> Result<Option<Permission>, ApiError> {
    let mut path = permission.resource.split('/').map(str::to_owned);
    let review = SelfSubjectAccessReview {
        spec: SelfSubjectAccessReviewSpec {
            resource_attributes: Some(ResourceAttributes {
                namespace: scope.map(str::to_owned),
                group: Some(permission.group.to_owned()),
                resource: path.next(),
                subresource: path.next(),
                verb: Some(permission.verb.to_owned()),
                ..ResourceAttributes::default()
            }),
            ..SelfSubjectAccessReviewSpec::default()
        },
        ..SelfSubjectAccessReview::default()
    };
    let (api, params) = (Api::all(client.clone()), PostParams::default());
    let answer = with_timeout(
        "create a SelfSubjectAccessReview",
        api.create(&params, &review),
    )
    .await?;
    let is_allowed = answer.status.is_some_and(|it| it.allowed);
    Ok((!is_allowed).then_some(permission))
}
