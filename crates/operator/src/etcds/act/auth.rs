//! The operator's part of `spec.auth`: its Secrets. The leader's sidecar changes etcd's users, because
//! the operator may not reach the members, and no password may pass through a Lease.

use druid_common::web::certificates::provider;
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::render::{SecretKey, owner_labels};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{ObjectMeta, PostParams};

use crate::etcds::apis::Apis;
use crate::etcds::observe::view::EtcdView;
use crate::request::{ApiError, with_timeout};

/// Creates the password of druid's user, and returns the new Secret. The target of a move gets none, because its cluster
/// already has that user.
pub(crate) async fn create_password(
    apis: &Apis,
    view: &EtcdView<'_>,
    location: &SecretKey,
) -> Result<Option<Secret>, ApiError> {
    if view.role() == Role::Target {
        return Ok(None);
    }

    let etcd = view.key;
    let Some(secret) = generate(&etcd.name, location) else {
        return Ok(None);
    };

    let api = Api::namespaced(apis.client.clone(), &etcd.namespace);
    match with_timeout(
        "create a Secret",
        api.create(&PostParams::default(), &secret),
    )
    .await
    {
        // The user can create the Secret, which the condition names.
        Err(error) if error.status() == Some(403) => {
            tracing::warn!(%error, "cannot create the password of druid's user");
            Ok(None)
        }
        created => created.map(Some),
    }
}

/// Like a PVC, the Secret has no owner reference, because the data of a recreated Etcd still has this password.
fn generate(etcd: &str, at: &SecretKey) -> Option<Secret> {
    let mut random = [0; 16];
    provider().secure_random.fill(&mut random).ok()?;
    Some(Secret {
        metadata: ObjectMeta {
            name: Some(at.secret.clone()),
            labels: Some(owner_labels(etcd)),
            ..ObjectMeta::default()
        },
        string_data: Some(
            [(
                at.key.clone(),
                format!("{:032x}", u128::from_be_bytes(random)),
            )]
            .into(),
        ),
        ..Secret::default()
    })
}
