//! Checks the user's RBAC permissions first, so that the plugin creates no pod that it cannot use or delete.

use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview};
use kube::api::{Api, PostParams};

use crate::connect::Cluster;
use crate::logic::query::problem::QueryProblem;

/// Verbs and resources. An exec over a WebSocket is a `get`, and Kubernetes 1.35 and later also require `create`.
const REQUIRED: [(&str, &str); 5] = [
    ("create", "pods"),
    ("get", "pods"),
    ("delete", "pods"),
    ("create", "pods/exec"),
    ("get", "pods/exec"),
];

pub(super) async fn require(cluster: &Cluster) -> Result<(), QueryProblem> {
    let mut missing = Vec::new();
    for (verb, resource) in REQUIRED {
        if is_denied(cluster, verb, resource).await {
            missing.push(format!("{verb} {resource}"));
        }
    }

    if missing.is_empty() {
        return Ok(());
    }
    Err(QueryProblem::Forbidden {
        namespace: cluster.namespace.clone(),
        missing,
    })
}

/// A failed review denies nothing, because the API server authorizes the real request anyway.
async fn is_denied(cluster: &Cluster, verb: &str, resource: &str) -> bool {
    let mut parts = resource.split('/').map(str::to_owned);
    let mut review = SelfSubjectAccessReview::default();
    review.spec.resource_attributes = Some(ResourceAttributes {
        namespace: Some(cluster.namespace.clone()),
        verb: Some(verb.to_owned()),
        resource: parts.next(),
        subresource: parts.next(),
        ..ResourceAttributes::default()
    });

    let api = Api::<SelfSubjectAccessReview>::all(cluster.client.clone());
    let params = PostParams::default();
    let response = cluster
        .request("check a permission", api.create(&params, &review))
        .await;
    let status = response.ok().and_then(|review| review.status);
    status.is_some_and(|status| !status.allowed)
}
