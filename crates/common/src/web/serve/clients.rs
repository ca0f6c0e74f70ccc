//! Optional TLS client authentication. Unauthenticated clients can connect, and the service decides what they may
//! access.

use std::path::Path;
use std::sync::Arc;

use druid_util::certificate::Version1;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};

use super::certificate_error::CertificateError;
use super::version_1;
use crate::web::certificates::{self, Unreadable, certificates};

/// Verifies client certificates against a CA bundle.
#[derive(Clone, Debug)]
pub(super) struct Clients {
    roots: Arc<RootCertStore>,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl Clients {
    pub(super) fn of(path: &Path, pem: &[u8]) -> Result<Self, CertificateError> {
        let parse = |why| CertificateError::Parse {
            path: path.to_owned(),
            why,
        };
        let mut roots = RootCertStore::empty();
        for authority in certificates(pem).map_err(parse)? {
            let added = roots.add(authority);
            added.map_err(|_| parse(Unreadable::Damaged))?;
        }
        let roots = Arc::new(roots);
        let verifier = WebPkiClientVerifier::builder_with_provider(
            Arc::clone(&roots),
            certificates::provider(),
        )
        .build()
        .map_err(|_| parse(Unreadable::Damaged))?;
        Ok(Self { roots, verifier })
    }

    /// Returns whether the presented certificate chain is trusted.
    pub(super) fn know(&self, shown: Option<&[CertificateDer<'_>]>) -> bool {
        let Some([own, others @ ..]) = shown else {
            return false;
        };
        let now = UnixTime::now();
        match Version1::parse(own) {
            Ok(own) => version_1::is_trusted(&own, &self.roots, now),
            Err(_) => self.verifier.verify_client_cert(own, others, now).is_ok(),
        }
    }

    /// Returns a handshake verifier that requests a certificate and checks only that the client holds its key.
    pub(super) fn asked(&self) -> Arc<dyn ClientCertVerifier> {
        Arc::new(OptionalClientAuth(Arc::clone(&self.verifier)))
    }
}

#[derive(Debug)]
struct OptionalClientAuth(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for OptionalClientAuth {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match Version1::parse(cert) {
            Ok(cert) => version_1::verify_tls12_signature(message, &cert, signature),
            Err(_) => self.0.verify_tls12_signature(message, cert, signature),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match Version1::parse(cert) {
            Ok(cert) => version_1::verify_tls13_signature(message, &cert, signature),
            Err(_) => self.0.verify_tls13_signature(message, cert, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
