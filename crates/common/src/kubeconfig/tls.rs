//! The TLS settings of a kubeconfig.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use kube::Config;
use kube::client::{ConfigExt as _, RustlsTlsError};
use kube::config::{AuthInfo, Cluster, KubeconfigError, LoadDataError};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::SingleCertAndKey;

use super::RouteError;
use crate::files::bounded::read_small;
use crate::web::certificates::{self, certificates, identity};

/// A kubeconfig has each PEM file either in base64, which takes precedence, or as a path.
fn load(data: Option<&str>, path: Option<&str>) -> Result<Vec<u8>, LoadDataError> {
    match (data, path) {
        (Some(data), _) => STANDARD.decode(data).map_err(LoadDataError::DecodeBase64),
        (None, Some(path)) => {
            read_small(path.as_ref()).map_err(|error| LoadDataError::ReadFile(error, path.into()))
        }
        (None, None) => Err(LoadDataError::NoBase64DataOrFile),
    }
}

/// Returns the certificates in DER, or `None` to trust the CAs of the system.
pub(super) fn certificate_authorities(
    cluster: &Cluster,
) -> Result<Option<Vec<Vec<u8>>>, RouteError> {
    let data = cluster.certificate_authority_data.as_deref();
    let pem = match load(data, cluster.certificate_authority.as_deref()) {
        Err(LoadDataError::NoBase64DataOrFile) => return Ok(None),
        loaded => loaded.map_err(KubeconfigError::LoadCertificateAuthority)?,
    };

    let certificates = CertificateDer::pem_slice_iter(&pem)
        .map(|certificate| certificate.map(|der| der.to_vec()))
        .collect::<Result<_, _>>();
    certificates.map(Some).map_err(|_| RouteError::InvalidCa)
}

/// Removes the client certificate from `user`, because `kube` rejects some that kubectl presents.
pub(super) fn take_identity(
    user: &mut AuthInfo,
) -> Result<Option<Arc<SingleCertAndKey>>, RouteError> {
    // Only serialization exposes the key.
    let exposed = serde_json::to_value(&*user).unwrap_or_default();
    let field = |name: &str| exposed[name].as_str();
    let chain = load(
        field("client-certificate-data"),
        field("client-certificate"),
    );
    let key = load(field("client-key-data"), field("client-key"));

    user.client_certificate = None;
    user.client_certificate_data = None;
    user.client_key = None;
    user.client_key_data = None;

    if let (Err(LoadDataError::NoBase64DataOrFile), Err(LoadDataError::NoBase64DataOrFile)) =
        (&chain, &key)
    {
        return Ok(None);
    }
    let chain = chain.map_err(KubeconfigError::LoadClientCertificate)?;
    let key = key.map_err(KubeconfigError::LoadClientKey)?;

    let unreadable = |what| move |why| RouteError::InvalidPem { what, why };
    let chain = certificates(&chain).map_err(unreadable("client certificate"))?;
    let key = certificates::key(&key).map_err(unreadable("client key"))?;
    Ok(Some(identity(chain, key)?))
}

/// Adds TLS to a connector. As in kubectl, the certificate of a credential plugin takes precedence over `identity`.
pub(super) fn connector<C>(
    config: &Config,
    identity: Option<&Arc<SingleCertAndKey>>,
    inner: C,
) -> Result<HttpsConnector<C>, kube::Error> {
    let mut tls = config.rustls_client_config()?;
    if let Some(identity) = identity
        && !tls.client_auth_cert_resolver.has_certs()
    {
        tls.client_auth_cert_resolver = identity.clone();
    }

    let mut builder = HttpsConnectorBuilder::new()
        .with_tls_config(tls)
        .https_or_http();
    if let Some(name) = config.tls_server_name.clone() {
        let name = name.try_into().map_err(RustlsTlsError::InvalidServerName);
        let name = name.map_err(kube::Error::RustlsTls)?;
        builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    Ok(builder.enable_http1().wrap_connector(inner))
}
