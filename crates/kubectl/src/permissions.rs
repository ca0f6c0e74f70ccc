//! Checks the user's RBAC permissions before a command starts anything that it could not finish.

use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview};
use kube::api::{Api, PostParams};

use crate::connect::Cluster;

/// Returns those of the `required` verbs and resources that the user lacks in the namespace, as `VERB RESOURCE`.
pub(super) async fn missing(cluster: &Cluster, required: &[(&str, &str)]) -> Vec<String> {
    let mut missing = Vec::new();
    for (verb, resource) in required {
        if is_denied(cluster, verb, resource).await {
            missing.push(format!("{verb} {resource}"));
        }
    }
    missing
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
