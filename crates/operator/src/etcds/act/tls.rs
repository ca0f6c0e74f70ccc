//! The TLS part of the sync step: managed certificates, the stage of peer TLS, and changed CA bundles.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_api::ManagedSecret;
use druid_common::clock::now;
use druid_operator_core::etcds::in_place::template_of;
use druid_operator_core::etcds::{connection, ready, registered_members};
use druid_operator_core::render::{Ca, SpecError, TLS_CERTIFICATE, peer_urls};
use druid_operator_core::tls::bundle_digest;
use druid_operator_core::tls::peer_stage::{Peer, PeerStage, changes_tls, next_stage};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;

use crate::etcds::error::ReconcileError;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::tls::bundle::Bundle;
use crate::tls::secrets::{ManagedSecrets, SecretsError};
use crate::tls::value;

const MEMBER_UPDATE_TIMEOUT: Duration = Duration::from_secs(2);

/// Secrets by name.
pub(crate) type Secrets = BTreeMap<String, Secret>;

/// Returns whether pods of the existing template could not run with the rendered etcd configuration.
pub(crate) fn is_changing_tls(view: &EtcdView<'_>) -> bool {
    view.pod_template()
        .is_some_and(|it| changes_tls(it, &view.desired.spec))
}

/// Brings the managed Secrets up to date, and returns them.
pub(crate) async fn issue_certificates(
    view: &EtcdView<'_>,
    progress: &mut Progress,
) -> Result<Secrets, ReconcileError> {
    let spec = &view.desired.spec;
    let Some(dns_names) = &spec.managed_tls else {
        return Ok(Secrets::new());
    };
    let server = ManagedSecret::Server.name(&view.key.name);
    let mut serving = view.pods().filter(|it| ready(it));
    let is_serving = serving.any(|it| connection(it).tls.is_some_and(|it| it.ca == server));
    let synced = async {
        let mut secrets = ManagedSecrets::read(&view.apis.client, spec).await?;
        secrets
            .sync(dns_names, is_serving, now())
            .await
            .map(|()| secrets.stored)
    };
    match synced.await {
        Ok(secrets) => return Ok(secrets),
        Err(SecretsError::Api(error)) => return Err(error.into()),
        // The issued certificates still work.
        Err(error @ (SecretsError::CaMissing(_) | SecretsError::CaUnusable(_))) => {
            progress.spec_errors.push(SpecError::ManagedCaLost {
                cause: error.to_string(),
            });
        }
        Err(error) => progress.refuse(view.key, [error.to_string()]),
    }
    Ok(Secrets::new())
}

/// Replaces the desired peer TLS settings with those of the next stage.
pub(crate) async fn stage_peer_tls(view: &mut EtcdView<'_>) -> Result<(), ReconcileError> {
    let (spec, objects, state) = (
        &view.desired.spec,
        &view.observed.objects,
        &mut view.state.current.tls,
    );
    let template = objects.set.as_ref().and_then(template_of);
    if let Some(template) = template {
        state.adopt(template);
    }
    let target = PeerStage::of_spec(spec);
    if !spec.has_pods() || target == PeerStage::Off && !state.has_peer_tls() {
        return Ok(());
    }
    let mut stage = template.map_or(target, PeerStage::of_template);
    if stage != target || !objects.pods.values().any(ready) {
        let leases = view.apis.leases(view.key).await?;
        let peer = |ordinal| {
            let lease = leases
                .iter()
                .find(|it| it.name_any() == spec.member(ordinal));
            Peer::of(objects.pods.get(&spec.pod(ordinal)), lease)
        };
        let members = registered_members(spec, &leases).max(objects.replicas());
        stage = next_stage(stage, target, &(0..members).map(peer).collect::<Vec<_>>());
    }
    state.enter_stage(stage, &mut view.desired.spec);
    update_peer_urls(view, stage).await;
    Ok(())
}

/// Lists each replaced pod with its new scheme. Its sidecar would do that too, but only after the member has caught
/// up, which can take a raft snapshot that the leader cannot send to the old URL.
async fn update_peer_urls(view: &mut EtcdView<'_>, stage: PeerStage) {
    for (ordinal, (name, urls)) in (0..).zip(peer_urls(&view.desired.spec)) {
        let (survey, pods) = (&view.observed.survey, &view.observed.objects.pods);
        let is_replaced = pods.get(&view.spec().pod(ordinal)).map(PeerStage::of_pod) == Some(stage);
        let listed = survey
            .listed
            .iter()
            .find(|it| it.name.0 == name && !it.learner);
        let outdated = listed.filter(|it| {
            is_replaced && survey.listed.len() > 1 && stage.contradicts(&it.peer_urls)
        });
        let Some((id, leader)) = outdated.map(|it| it.id).zip(survey.etcd.leader().cloned()) else {
            continue;
        };
        let members = view.members().members;
        if let Some((_, client)) = members
            .iter()
            .find(|(name, it)| *name == leader && it.relay.is_none())
        {
            match client
                .direct
                .member_update(id, &urls, MEMBER_UPDATE_TIMEOUT)
                .await
            {
                Ok(()) => tracing::info!(member = name, "peer URLs updated"),
                Err(error) => {
                    tracing::warn!(member = name, %error, "updating peer URLs failed; retrying");
                }
            }
        }
    }
}

/// Changes the pod template if a bundle that etcd reads has changed. Sidecars reload their own bundle.
pub(crate) fn follow_ca_bundles(
    view: &mut EtcdView<'_>,
    secrets: &Secrets,
    progress: &mut Progress,
) {
    if let Ok(pods) = &view.desired.spec.pods
        && progress.failures.is_empty()
    {
        let client = pods.client_tls.iter().map(|it| (&it.ca, &it.server));
        let all = client.chain(pods.peer_tls.iter().map(|it| (&it.ca, &it.server)));
        let digests = all.map(|(ca, server)| Ok((ca, check_bundle(view, secrets, ca, server)?)));
        // Members with different JWT keys reject each other's tokens, and etcd reads the key only at start.
        let jwt = view.desired.spec.jwt_key().cloned().map(|it| Ca {
            secret: it.secret,
            key: it.key,
        });
        let jwt = jwt.as_ref().and_then(|it| {
            Some((
                it,
                bundle_digest(&[value(secrets.get(&it.secret)?, &it.key)]),
            ))
        });
        match digests
            .chain(jwt.map(Ok))
            .collect::<Result<Vec<_>, String>>()
        {
            Ok(digests) => view.state.current.tls.note_bundles(&digests),
            Err(why) => progress.refuse(view.key, [why]),
        }
    }
    if let Ok(pods) = &mut view.desired.spec.pods {
        pods.annotations
            .extend(view.state.current.tls.annotations().clone());
    }
}

/// Returns the digest of a bundle, unless a member could not restart with that bundle.
fn check_bundle(
    view: &EtcdView<'_>,
    secrets: &Secrets,
    ca: &Ca,
    server: &str,
) -> Result<String, String> {
    let read = |name: &str, key: &str| {
        let found = secrets.get(name).map(|it| value(it, key));
        found.ok_or_else(|| {
            format!("the members need Secret {name} until peer TLS is disabled; restore it")
        })
    };
    let (pem, certificate) = (read(&ca.secret, &ca.key)?, read(server, TLS_CERTIFICATE)?);
    let what = format!("the CA bundle {:?} in Secret {}", ca.key, ca.secret);
    let bundle = match Bundle::parse(pem) {
        Ok(bundle) => bundle,
        Err(why) => {
            // etcd tolerates some defects, so a bundle that members already run with blocks nothing.
            let (digest, pods) = (bundle_digest(&[pem]), view.pods());
            let is_loaded = view.state.current.tls.is_loaded(ca, &digest, pods);
            return is_loaded.then_some(digest).ok_or_else(|| {
                format!("{what} is invalid ({why}); fix it before a member restarts")
            });
        }
    };
    let digest = bundle.digest();
    if view.state.current.tls.has_changed(ca, &digest) && bundle.lacks_issuer_of(certificate, now())
    {
        return Err(format!(
            "{what} lacks the CA of Secret {server}; keep that CA until the certificate is replaced"
        ));
    }
    Ok(digest)
}
