//! Parses CA bundles as strictly as etcd does, and verifies certificates against them.

use std::time::Duration;

use druid_common::web::certificates::{Unreadable, certificates, provider};
use druid_operator_core::tls::bundle_digest;
use jiff::Timestamp;
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, UnixTime};
use thiserror::Error;
use webpki::{EndEntityCert, KeyUsage};

const BLOCK_START: &str = "-----BEGIN ";

#[derive(Debug, Error)]
pub(crate) enum InvalidBundle {
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    /// etcd skips an indented block, and does not start if a block is not a certificate.
    #[error("a PEM block is indented, or is not a valid certificate")]
    Block,
}

pub(crate) struct Bundle {
    certificates: Vec<CertificateDer<'static>>,
    pub(super) roots: RootCertStore,
}

impl Bundle {
    pub(crate) fn parse(pem: &[u8]) -> Result<Self, InvalidBundle> {
        let certificates = certificates(pem)?;
        let mut roots = RootCertStore::empty();
        let (valid, _) = roots.add_parsable_certificates(certificates.iter().cloned());
        let text = String::from_utf8_lossy(pem);
        let blocks = text
            .lines()
            .filter(|it| it.starts_with(BLOCK_START))
            .count();
        if blocks != valid || blocks != text.matches(BLOCK_START).count() {
            return Err(InvalidBundle::Block);
        }
        Ok(Self {
            certificates,
            roots,
        })
    }

    pub(crate) fn digest(&self) -> String {
        bundle_digest(&self.certificates)
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.certificates
            .iter()
            .any(|it| other.certificates.contains(it))
    }

    /// Verifies a PEM certificate with its intermediates.
    pub(super) fn verify(
        &self,
        pem: &[u8],
        usage: KeyUsage,
        now: Timestamp,
    ) -> Result<(), webpki::Error> {
        let chain = certificates(pem).unwrap_or_default();
        let (leaf, intermediates) = chain.split_first().ok_or(webpki::Error::BadDer)?;
        let now =
            UnixTime::since_unix_epoch(Duration::try_from(now.as_duration()).unwrap_or_default());
        let algorithms = provider().signature_verification_algorithms.all;
        EndEntityCert::try_from(leaf)?
            .verify_for_usage(
                algorithms,
                &self.roots.roots,
                intermediates,
                now,
                usage,
                None,
                None,
            )
            .map(drop)
    }

    /// Returns whether a server certificate certainly comes from another CA. Go accepts some certificates that webpki
    /// rejects for other reasons.
    pub(crate) fn lacks_issuer_of(&self, pem: &[u8], now: Timestamp) -> bool {
        matches!(
            self.verify(pem, KeyUsage::server_auth(), now),
            Err(webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey)
        )
    }
}
