//! Completes the desired state with what depends on Secrets: the stage of peer TLS, the checksum of the CA bundles, and
//! the host paths of Local stores.

use druid_operator_core::etcds::ready;
use druid_operator_core::render::{SpecError, missing_secrets};
use druid_operator_core::tls::peer_stage::PeerStage;
use druid_upgrade::problem::Diagnostic as _;

use crate::etcds::act::auth::create_password;
use crate::etcds::act::tls::{issue_certificates, update_peer_urls};
use crate::etcds::apis::Apis;
use crate::etcds::desired::DesiredEtcd;
use crate::etcds::observe::observer::Observer;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::peer_tls::{next_peer_stage, peer_url_updates};
use crate::etcds::plan::progress::{Progress, SecretsResult, refusal};
use crate::etcds::plan::secrets::{
    Secrets, certificate_expiries, host_paths, secret_names, secret_preventing_restarts,
    unusable_auth_secret, with_current_bundles,
};
use crate::etcds::writer::{StateChange, StateWriter};
use crate::request::ApiError;
use crate::tls::secrets::SecretsError;

pub(crate) struct SecretsStep<'a> {
    apis: &'a Apis,
    desired: Box<DesiredEtcd>,
    earlier: Progress<'a>,
}

impl<'a> SecretsStep<'a> {
    pub(crate) fn new(apis: &'a Apis, desired: Box<DesiredEtcd>, earlier: Progress<'a>) -> Self {
        Self {
            apis,
            desired,
            earlier,
        }
    }

    /// Returns the desired state from which the objects can be rendered.
    pub(crate) async fn run(
        self,
        observer: &mut Observer<'_>,
        writer: &mut StateWriter<'_>,
    ) -> Result<(Box<DesiredEtcd>, SecretsResult), ApiError> {
        let Self {
            apis,
            desired,
            earlier,
        } = self;
        if !desired.is_applicable() {
            let result = inspect_secrets(apis, &writer.view(&desired, observer)).await?;
            return Ok((desired, result));
        }
        let mut desired = with_next_peer_stage(apis, desired, observer, writer).await?;

        let view = writer.view(&desired, observer);
        let (secrets, mut result) = read_secrets(apis, &view, earlier).await?;

        let mut tls = view.state.tls.clone();
        if !earlier.is_blocked() && result.failures.is_empty() {
            match with_current_bundles(&view, &secrets) {
                Ok(updated) => tls = updated,
                Err(error) => result.failures.push(refusal(view.key, error)),
            }
        }

        desired.host_paths = host_paths(&view, &secrets);
        if let Ok(pods) = &mut desired.spec.pods {
            pods.annotations.extend(tls.annotations().clone());
        }
        writer.stage(StateChange::Tls(tls));
        Ok((desired, result))
    }
}

/// Checks the Secrets of a suspended Etcd, whose members can still be evicted.
async fn inspect_secrets(apis: &Apis, view: &EtcdView<'_>) -> Result<SecretsResult, ApiError> {
    let secrets = with_other_secrets(apis, view, Secrets::new()).await?;
    Ok(SecretsResult {
        preventing_restarts: secret_preventing_restarts(view, &secrets),
        ..SecretsResult::default()
    })
}

/// Replaces the desired peer TLS settings with those of the next stage.
async fn with_next_peer_stage(
    apis: &Apis,
    mut desired: Box<DesiredEtcd>,
    observer: &mut Observer<'_>,
    writer: &mut StateWriter<'_>,
) -> Result<Box<DesiredEtcd>, ApiError> {
    let view = writer.view(&desired, observer);
    let mut tls = view.state.tls.clone();
    if let Some(template) = view.pod_template() {
        tls.adopt(template);
    }

    let target = PeerStage::of_spec(&desired.spec);
    let uses_peer_tls = target != PeerStage::Off || tls.has_peer_tls();
    if desired.spec.has_pods() && uses_peer_tls {
        let mut stage = view.pod_template().map_or(target, PeerStage::of_template);
        if stage != target || !view.pods().any(ready) {
            stage = next_peer_stage(&view, stage, &apis.leases(view.key).await?);
        }
        tls.enter_stage(stage, &mut desired.spec);

        let updates = peer_url_updates(&writer.view(&desired, observer), stage);
        for update in updates {
            update_peer_urls(&observer.members(&desired.spec), update).await;
        }
    }

    writer.stage(StateChange::Tls(tls));
    Ok(desired)
}

/// Creates the Secrets that the operator manages, and reads the others.
async fn read_secrets(
    apis: &Apis,
    view: &EtcdView<'_>,
    earlier: Progress<'_>,
) -> Result<(Secrets, SecretsResult), ApiError> {
    let mut result = SecretsResult::default();
    let mut secrets = Secrets::new();
    match issue_certificates(apis, view).await {
        Ok(issued) => secrets = issued,
        Err(SecretsError::Api(error)) => return Err(error),
        Err(SecretsError::CaExpired) => result.spec_errors.push(SpecError::ManagedCaExpired),
        // The issued certificates still work.
        Err(error @ (SecretsError::CaMissing(_) | SecretsError::CaUnusable(_))) => {
            result.spec_errors.push(SpecError::ManagedCaLost {
                cause: error.to_string(),
            });
        }
        Err(error) => result.failures.push(refusal(view.key, error)),
    }
    // After a failure, missing Secrets can be a mere consequence.
    let reports_missing_secrets = !earlier.is_blocked() && result.failures.is_empty();

    let mut secrets = with_other_secrets(apis, view, secrets).await?;
    result.expiries = Some(certificate_expiries(view.spec(), &secrets));

    if let Some(auth) = &view.spec().auth
        && !secrets.contains_key(&auth.own.secret)
        && let Some(created) = create_password(apis, view, &auth.own).await?
    {
        secrets.insert(auth.own.secret.clone(), created);
    }
    result.preventing_restarts = secret_preventing_restarts(view, &secrets);
    result.unusable_auth_secret = unusable_auth_secret(view.spec(), &secrets);
    if let Some(why) = &result.unusable_auth_secret {
        result.failures.push(refusal(view.key, why));
    }

    if reports_missing_secrets {
        for problem in missing_secrets(view.etcd, &secrets.keys().cloned().collect()) {
            result
                .failures
                .push(refusal(view.key, problem.with_remedy()));
        }
    }
    Ok((secrets, result))
}

/// Adds the Etcd's Secrets that exist and are not in `secrets` yet.
async fn with_other_secrets(
    apis: &Apis,
    view: &EtcdView<'_>,
    mut secrets: Secrets,
) -> Result<Secrets, ApiError> {
    for name in secret_names(view) {
        if !secrets.contains_key(&name) {
            let found = apis.secret(&view.key.namespace, &name).await?;
            secrets.extend(found.map(|secret| (name, secret)));
        }
    }
    Ok(secrets)
}
