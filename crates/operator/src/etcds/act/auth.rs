//! The operator's part of `spec.auth`: its Secrets, and the preflight. The leader's sidecar changes etcd's users, because
//! the operator may not reach the members, and no password may pass through a Lease.

use druid_common::web::certificates::{key, provider};
use druid_operator_core::render::{SecretKey, owner_labels};
use druid_sidecar_core::auth::{AuthReport, Password};
use druid_upgrade::auth::{changes_password_format, warning};
use druid_upgrade::etcd::cluster::{Answered, PreflightReads, Switch};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, ResourceExt as _};

use super::tls::Secrets;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::request::with_timeout;
use crate::tls::value;

/// Creates the password of druid's user, and blocks changes of the pods while a value of `spec.auth` is unusable.
pub(crate) async fn check_secrets(
    view: &EtcdView<'_>,
    secrets: &mut Secrets,
    progress: &mut Progress,
) -> Result<(), ReconcileError> {
    let Some(auth) = &view.spec().auth else {
        return Ok(());
    };
    if !secrets.contains_key(&auth.own.secret)
        && let Some(secret) = generate(&view.key.name, &auth.own)
    {
        let api = Api::namespaced(view.apis.client.clone(), &view.key.namespace);
        match with_timeout(
            "create a Secret",
            api.create(&PostParams::default(), &secret),
        )
        .await
        {
            // The user can create the Secret, which the condition names.
            Err(error) if error.status() == Some(403) => {
                tracing::warn!(%error, "cannot create the password of druid's user");
            }
            created => drop(secrets.insert(auth.own.secret.clone(), created?)),
        }
    }
    let read = |it: &SecretKey| {
        secrets
            .get(&it.secret)
            .map_or(&[][..], |secret| value(secret, &it.key))
    };
    let password = auth
        .passwords()
        .into_iter()
        .find_map(|(_, it)| Some((it, Password::parse(read(it).to_vec()).err()?)));
    let jwt = auth
        .jwt
        .as_ref()
        .filter(|it| !is_rsa_key(read(it)))
        .map(|it| {
            (
                it,
                "has no RSA private key of at least 2048 bits in PEM format, so a member that stops cannot restart",
            )
        });
    progress.unusable_auth_secret = password.or(jwt).map(|(it, why)| {
        if secrets.contains_key(&it.secret) {
            format!("The {it} {why}; correct the Secret or spec.auth")
        } else {
            format!(
                "Secret {} does not exist; create it with the key `{}`",
                it.secret, it.key
            )
        }
    });
    progress.refuse(view.key, progress.unusable_auth_secret.clone());
    Ok(())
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

/// etcd reads only the first PEM block, and exits if that is invalid or follows a byte order mark.
fn is_rsa_key(pem: &[u8]) -> bool {
    let first = str::from_utf8(pem)
        .ok()
        .and_then(|it| it.lines().find(|it| it.starts_with("-----BEGIN ")));
    let loaded = key(pem)
        .ok()
        .and_then(|it| provider().key_provider.load_private_key(it).ok());
    first.is_some_and(|it| it.trim_end().ends_with("PRIVATE KEY-----"))
        && loaded.is_some_and(|it| it.algorithm() == rustls::SignatureAlgorithm::RSA)
}

/// Adds the users to a preflight, and publishes its warning.
pub(crate) async fn complete_preflight(
    view: &mut EtcdView<'_>,
    reads: &mut PreflightReads,
) -> Result<(), ReconcileError> {
    let Ok((from, to)) = view
        .current_record()
        .map(|it| (it.from.version, it.to.version))
    else {
        return Ok(());
    };
    if changes_password_format(from, to) {
        // The leader's sidecar could set passwords and enable authentication at any moment after the preflight.
        if view.spec().auth.as_ref().is_some_and(|it| it.is_enabled) {
            reads.auth = Answered::Known(Switch::On);
        } else if reads.auth == Answered::Known(Switch::On) {
            reads.has_passwords = Some(has_passwords(view).await);
        }
        reads.has_users = Some(has_users(view).await?);
    }
    if let Some(warning) = warning(from, to, reads) {
        view.warn("Upgrade", "AuthenticationRisk", &warning).await;
    }
    Ok(())
}

async fn has_passwords(view: &mut EtcdView<'_>) -> Answered<bool> {
    let members = view.members().members;
    match members.iter().find(|(_, member)| member.relay.is_none()) {
        Some((_, member)) => view.context.network.has_passwords(member).await,
        None => Answered::Unknown("the operator reaches no member directly".to_owned()),
    }
}

/// Behind the relay, the sidecars' reports stand in for a call, because an older sidecar would fail it and block a rollback.
async fn has_users(view: &mut EtcdView<'_>) -> Result<Answered<bool>, ReconcileError> {
    if let Some((_, member)) = view
        .members()
        .members
        .first()
        .filter(|it| it.1.relay.is_none())
    {
        return Ok(view.context.network.has_users(member).await);
    }
    let leases = view.leases().await?;
    let own = leases
        .iter()
        .filter(|it| view.spec().members().any(|name| name == it.name_any()));
    Ok(Answered::Known(
        own.filter_map(|it| AuthReport::of(it.annotations()))
            .any(|it| it.has_users),
    ))
}
