//! Evaluates the Secrets that an Etcd's pods use. A defect that would keep a restarted member from starting blocks all
//! changes to pods, and evictions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use druid_common::clock::now;
use druid_common::expiry::expiry;
use druid_common::web::certificates::{key, provider};
use druid_operator_core::etcds::evictions::mounts_secret;
use druid_operator_core::render::{
    self, Ca, HostPaths, Provider, SecretKey, Spec, TLS_CERTIFICATE,
};
use druid_operator_core::status::metrics::Expiries;
use druid_operator_core::tls::{TlsState, bundle_digest};
use druid_sidecar_core::auth::Password;
use k8s_openapi::api::core::v1::Secret;
use thiserror::Error;

use crate::etcds::observe::view::EtcdView;
use crate::tls::bundle::{Bundle, InvalidBundle};
use crate::tls::value;

/// Secrets by name.
pub(crate) type Secrets = BTreeMap<String, Secret>;

/// Returns the names of the Secrets that the Etcd references or that its pods mount.
pub(crate) fn secret_names(view: &EtcdView<'_>) -> BTreeSet<String> {
    let referenced = render::secret_references(view.etcd)
        .into_iter()
        .map(|reference| reference.name);
    let certificates = view.spec().pods.iter().flat_map(render::certificates);
    referenced
        .chain(certificates.map(|certificate| certificate.secret.to_owned()))
        .collect()
}

pub(crate) fn certificate_expiries(spec: &Spec, secrets: &Secrets) -> Expiries {
    let mut expiries = Expiries::new();
    for certificate in spec.pods.iter().flat_map(render::certificates) {
        if let Some(secret) = secrets.get(certificate.secret)
            && let Some(expires) = expiry(secret, certificate.key, certificate.of)
        {
            expiries.insert(
                (certificate.secret.to_owned(), certificate.key.to_owned()),
                expires,
            );
        }
    }
    expiries
}

/// Returns the Etcd's host paths, including those that the Secrets of its Local stores specify.
pub(crate) fn host_paths(view: &EtcdView<'_>, secrets: &Secrets) -> HostPaths {
    let pods = view.spec().pods.as_ref().ok();
    let primary = pods.and_then(|pods| pods.store.as_ref());
    let source = view
        .spec()
        .bootstrap
        .as_ref()
        .map(|bootstrap| &bootstrap.store);
    let secondary = pods.and_then(|pods| Some(&pods.secondary.as_ref()?.store));

    let mut host_paths = view.desired.host_paths.clone();
    for store in [primary, source, secondary].into_iter().flatten() {
        if let Provider::Local { secret: Some(name) } = &store.provider
            && let Some(secret) = secrets.get(name)
        {
            host_paths.add(name, secret);
        }
    }
    host_paths
}

/// Describes the first value of `spec.auth` that is unusable, with the remedy.
pub(crate) fn unusable_auth_secret(spec: &Spec, secrets: &Secrets) -> Option<String> {
    let auth = spec.auth.as_ref()?;
    if !spec.source.is_empty() && !secrets.contains_key(&auth.own.secret) {
        return Some(format!(
            "Secret {} does not exist; copy druid's password from the source (docs/reference/move.md#shared-secrets)",
            auth.own.secret
        ));
    }
    for (_, location) in auth.passwords() {
        if let Err(defect) = Password::parse(value_at(secrets, location).to_vec()) {
            return Some(describe_defect(secrets, location, defect));
        }
    }

    let location = auth.jwt.as_ref()?;
    if is_rsa_key(value_at(secrets, location)) {
        return None;
    }
    let defect = "has no RSA private key of at least 2048 bits in PEM format, so a member that stops cannot restart";
    Some(describe_defect(secrets, location, defect))
}

/// Returns a Secret with which an evicted member could not start again. A Secret that only a refused spec references is
/// harmless, because the new pod gets the current template.
pub(crate) fn secret_preventing_restarts(view: &EtcdView<'_>, secrets: &Secrets) -> Option<String> {
    let template = view.pod_template()?;
    let mut names = secret_names(view);
    names.retain(|name| !secrets.contains_key(name));

    if let Some(location) = view.spec().jwt_key()
        && !is_rsa_key(value_at(secrets, location))
    {
        names.insert(location.secret.clone());
    }

    if let Ok(pods) = &view.spec().pods {
        let client = pods.client_tls.iter().map(|tls| (&tls.ca, &tls.server));
        let peer = pods.peer_tls.iter().map(|tls| (&tls.ca, &tls.server));
        for (ca, server) in client.chain(peer) {
            match check_bundle(view, secrets, ca, server) {
                // A missing Secret is among the names already, and may be the server's.
                Ok(_) | Err(BundleError::SecretMissing(_)) => {}
                Err(BundleError::Invalid { .. } | BundleError::IssuerMissing { .. }) => {
                    names.insert(ca.secret.clone());
                }
            }
        }
    }

    names.into_iter().find(|name| mounts_secret(template, name))
}

fn value_at<'a>(secrets: &'a Secrets, location: &SecretKey) -> &'a [u8] {
    secrets
        .get(&location.secret)
        .map_or(&[], |secret| value(secret, &location.key))
}

fn describe_defect(secrets: &Secrets, location: &SecretKey, defect: impl Display) -> String {
    if secrets.contains_key(&location.secret) {
        format!("The {location} {defect}; correct the Secret or spec.auth")
    } else {
        format!(
            "Secret {} does not exist; create it with the key `{}`",
            location.secret, location.key
        )
    }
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

/// Why a member could not restart with a CA bundle.
#[derive(Debug, Error)]
pub(crate) enum BundleError {
    #[error("the members need Secret {0} until peer TLS is disabled; restore it")]
    SecretMissing(String),
    #[error("the CA bundle {:?} in Secret {} is invalid ({source}); fix it before a member restarts", .ca.key, .ca.secret)]
    Invalid { ca: Ca, source: InvalidBundle },
    #[error(
        "the CA bundle {:?} in Secret {} lacks the CA of Secret {server}; keep that CA until the certificate is replaced",
        .ca.key, .ca.secret
    )]
    IssuerMissing { ca: Ca, server: String },
}

/// Returns the TLS state with the digests of the bundles that etcd reads. A new digest changes the pod template.
/// Sidecars reload their own bundle.
pub(crate) fn with_current_bundles(
    view: &EtcdView<'_>,
    secrets: &Secrets,
) -> Result<TlsState, BundleError> {
    let mut tls = view.state.tls.clone();
    let Ok(pods) = &view.spec().pods else {
        return Ok(tls);
    };

    let mut digests = Vec::new();
    if let Some(client) = &pods.client_tls {
        digests.push((
            &client.ca,
            check_bundle(view, secrets, &client.ca, &client.server)?,
        ));
    }
    if let Some(peer) = &pods.peer_tls {
        digests.push((
            &peer.ca,
            check_bundle(view, secrets, &peer.ca, &peer.server)?,
        ));
    }

    // Members with different JWT keys reject each other's tokens, and etcd reads the key only at start.
    let jwt_key = view
        .spec()
        .jwt_key()
        .cloned()
        .map(|SecretKey { secret, key, .. }| Ca { secret, key });
    if let Some(location) = &jwt_key
        && let Some(secret) = secrets.get(&location.secret)
    {
        digests.push((location, bundle_digest(&[value(secret, &location.key)])));
    }

    tls.note_bundles(&digests);
    Ok(tls)
}

/// Returns the digest of a bundle, unless a member could not restart with that bundle.
fn check_bundle(
    view: &EtcdView<'_>,
    secrets: &Secrets,
    ca: &Ca,
    server: &str,
) -> Result<String, BundleError> {
    let secret = |name: &str| {
        secrets
            .get(name)
            .ok_or_else(|| BundleError::SecretMissing(name.to_owned()))
    };
    let pem = value(secret(&ca.secret)?, &ca.key);
    let certificate = value(secret(server)?, TLS_CERTIFICATE);

    let bundle = match Bundle::parse(pem) {
        Ok(bundle) => bundle,
        Err(source) => {
            // etcd tolerates some defects, so a bundle that members already run with blocks nothing.
            let digest = bundle_digest(&[pem]);
            if view.state.tls.is_loaded(ca, &digest, view.pods()) {
                return Ok(digest);
            }
            return Err(BundleError::Invalid {
                ca: ca.clone(),
                source,
            });
        }
    };

    let digest = bundle.digest();
    if view.state.tls.has_changed(ca, &digest) && bundle.lacks_issuer_of(certificate, now()) {
        return Err(BundleError::IssuerMissing {
            ca: ca.clone(),
            server: server.to_owned(),
        });
    }
    Ok(digest)
}
