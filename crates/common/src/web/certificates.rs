//! Parses PEM certificates and keys, diagnoses common format mistakes, and verifies server certificates.

mod identity;

use std::sync::Arc;

use druid_util::text::unmarked;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{Error as PemError, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, OtherError, RootCertStore,
    SignatureScheme,
};
use thiserror::Error;

pub use identity::{SERVER_IS_CA, Unusable, check_server, identity};

/// Why a file has no usable certificate or key. Messages never quote the file, which may contain a private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Unreadable {
    #[error("no PEM certificate found")]
    NoCertificate,
    #[error("no PEM private key found")]
    NoKey,
    #[error("wrong PEM type: found {0}")]
    Other(&'static str),
    #[error("the private key is encrypted; remove the passphrase with `openssl pkey`")]
    Encrypted,
    #[error("the PEM data is on a single line; restore its line breaks")]
    OneLine,
    #[error("the PEM file is base64-encoded; decode it")]
    Base64,
    #[error(
        "found DER instead of PEM; convert it with `openssl x509 -inform der` or `openssl pkey -inform der`"
    )]
    Der,
    #[error("found PKCS #12 instead of PEM; convert it with `openssl pkcs12 -nodes`")]
    Pkcs12,
    #[error("the PEM data is truncated; copy the complete file")]
    Cut,
    #[error("the PEM data is corrupt; copy the file again")]
    Damaged,
}

/// Normalizes the encoding of PEM data and removes indentation, which pasted text often has.
pub fn lines(pem: &[u8]) -> Vec<u8> {
    let text = unmarked(pem.to_vec());
    let lines = text.split(|it| *it == b'\n').map(<[u8]>::trim_ascii);
    lines.collect::<Vec<_>>().join(&b'\n')
}

/// Parses all certificates in a file. Fails if there are none.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Unreadable> {
    let pem = lines(pem);
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    match found {
        Ok(found) if found.is_empty() => {
            let why = why(&pem, None).or_else(|| other(&pem));
            Err(why.unwrap_or(Unreadable::NoCertificate))
        }
        Ok(found) => Ok(found),
        Err(error) => Err(why(&pem, Some(&error)).unwrap_or(Unreadable::Damaged)),
    }
}

/// Parses the first private key in a file.
pub fn key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, Unreadable> {
    let pem = lines(pem);
    PrivateKeyDer::from_pem_slice(&pem).map_err(|error| {
        let otherwise = if matches!(error, PemError::NoItemsFound) {
            other(&pem).unwrap_or(Unreadable::NoKey)
        } else {
            Unreadable::Damaged
        };
        why(&pem, Some(&error)).unwrap_or(otherwise)
    })
}

fn why(pem: &[u8], error: Option<&PemError>) -> Option<Unreadable> {
    let has = |text: &str| pem.windows(text.len()).any(|it| it == text.as_bytes());
    // PKCS #12 has version 3 directly after the length.
    let is_pkcs12 = pem.get(4..7) == Some(&[2, 1, 3]);
    let lines = pem.trim_ascii().split(|it| *it == b'\n').count();
    if has("BEGIN ENCRYPTED PRIVATE KEY") || has("Proc-Type: 4,ENCRYPTED") {
        Some(Unreadable::Encrypted)
    } else if has("-----BEGIN ") && lines == 1 {
        Some(Unreadable::OneLine)
    } else if pem.starts_with(b"LS0tLS1CRUdJTi") {
        Some(Unreadable::Base64)
    } else if pem.starts_with(&[0x30, 0x82]) && is_pkcs12 {
        Some(Unreadable::Pkcs12)
    } else if pem.starts_with(&[0x30, 0x82]) || pem.starts_with(&[0x30, 0x81]) {
        Some(Unreadable::Der)
    } else if let Some(PemError::MissingSectionEnd { .. }) = error {
        Some(Unreadable::Cut)
    } else {
        None
    }
}

/// Identifies a PEM block of the wrong type.
fn other(pem: &[u8]) -> Option<Unreadable> {
    let labels = [
        ("CERTIFICATE", "a certificate"),
        ("CERTIFICATE REQUEST", "a certificate signing request"),
        ("OPENSSH PRIVATE KEY", "an SSH key"),
        ("PKCS7", "PKCS #7"),
        ("PUBLIC KEY", "a public key"),
        ("PRIVATE KEY", "a private key"),
        ("RSA PRIVATE KEY", "a private key"),
        ("EC PRIVATE KEY", "a private key"),
    ];
    let begins = |label: &str| {
        let line = format!("-----BEGIN {label}-----");
        pem.split(|it| *it == b'\n').any(|it| it == line.as_bytes())
    };
    let found = labels.into_iter().find(|(label, _)| begins(label));
    found.map(|(_, what)| Unreadable::Other(what))
}

/// Returns a verifier that accepts certificates signed by, or identical to, one of `authorities`.
pub fn trust(
    authorities: &[CertificateDer<'static>],
) -> Result<Arc<dyn ServerCertVerifier>, rustls::Error> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone())?;
    }
    let usual = WebPkiServerVerifier::builder_with_provider(roots.into(), provider());
    let usual = usual
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))?;
    Ok(also_themselves(usual, authorities))
}

/// Extends a verifier to accept a server that presents one of `authorities` as its own certificate.
///
/// `openssl req -x509` creates a self-signed CA certificate. webpki rejects a CA certificate as a server certificate,
/// whereas Go and OpenSSL accept it if it is directly trusted.
pub fn also_themselves(
    usual: Arc<dyn ServerCertVerifier>,
    authorities: &[CertificateDer<'static>],
) -> Arc<dyn ServerCertVerifier> {
    AlsoAccept::Authorities(authorities.to_vec()).extend(usual)
}

pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Server certificates that are accepted although the usual verification rejects them.
#[derive(Debug)]
pub(super) enum AlsoAccept {
    /// One of these CA certificates, if it has the server's name.
    Authorities(Vec<CertificateDer<'static>>),
    /// A trusted certificate for this name.
    Name(ServerName<'static>),
    /// This certificate while it is valid, regardless of its issuer and names. The handshake proves that the server has
    /// its key.
    Pinned(CertificateDer<'static>),
}

impl AlsoAccept {
    pub(super) fn extend(self, usual: Arc<dyn ServerCertVerifier>) -> Arc<dyn ServerCertVerifier> {
        Arc::new(ExtendedVerifier { usual, also: self })
    }
}

#[derive(Debug)]
struct ExtendedVerifier {
    usual: Arc<dyn ServerCertVerifier>,
    also: AlsoAccept,
}

/// webpki checks the validity period first, so no error about the issuer or the name hides this one.
fn is_outside_validity_period(error: &rustls::Error) -> bool {
    matches!(
        error,
        rustls::Error::InvalidCertificate(
            CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. }
        )
    )
}

/// Returns whether verification failed because the certificate is a CA. webpki has checked the encoding and the
/// validity period by then.
pub fn is_authority(error: &rustls::Error) -> bool {
    let rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) = error
    else {
        return false;
    };
    matches!(cause.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

impl ServerCertVerifier for ExtendedVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verify = |name| {
            self.usual
                .verify_server_cert(end_entity, intermediates, name, ocsp_response, now)
        };
        let error = match verify(server_name) {
            Ok(verified) => return Ok(verified),
            Err(error) => error,
        };

        match &self.also {
            AlsoAccept::Authorities(all) if is_authority(&error) && all.contains(end_entity) => {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            AlsoAccept::Name(name) => verify(name).or(Err(error)),
            AlsoAccept::Pinned(pinned)
                if pinned == end_entity && !is_outside_validity_period(&error) =>
            {
                Ok(ServerCertVerified::assertion())
            }
            AlsoAccept::Authorities(_) | AlsoAccept::Pinned(_) => Err(error),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.usual.verify_tls12_signature(message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.usual.verify_tls13_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        self.usual.root_hint_subjects()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use base64::Engine as _;
    use base64::prelude::BASE64_STANDARD;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use super::*;

    /// Creates a self-signed CA certificate, like `openssl req -x509`.
    fn own(names: &[&str]) -> (String, String, CertificateDer<'static>) {
        let names: Vec<_> = names.iter().map(|it| (*it).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = rcgen::date_time_ymd(2026, 1, 1);
        params.not_after = rcgen::date_time_ymd(2026, 12, 31);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        (
            certificate.pem(),
            key.serialize_pem(),
            certificate.der().clone(),
        )
    }

    /// Mid-2026 and mid-2027, in days since the Unix epoch.
    const VALID: u64 = 20_600;
    const EXPIRED: u64 = 20_965;

    fn accepts(
        verifier: &Arc<dyn ServerCertVerifier>,
        certificate: &CertificateDer<'_>,
        name: &str,
        day: u64,
    ) -> bool {
        let name = ServerName::try_from(name).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_hours(day * 24));
        let verified = verifier.verify_server_cert(certificate, &[], &name, &[], now);
        verified.is_ok()
    }

    #[test]
    fn server_may_present_the_trusted_certificate_itself() {
        let (_, _, trusted) = own(&["etcd.example"]);
        let (_, _, other) = own(&["etcd.example"]);
        let verifier = trust(std::slice::from_ref(&trusted)).unwrap();

        assert!(accepts(&verifier, &trusted, "etcd.example", VALID));
        assert!(!accepts(&verifier, &trusted, "etcd.example", EXPIRED));
        assert!(!accepts(&verifier, &trusted, "other.example", VALID));
        assert!(!accepts(&verifier, &other, "etcd.example", VALID));
    }

    #[test]
    fn alternative_name_requires_a_trusted_certificate() {
        let [usual, alternative, unrelated, untrusted] =
            ["a", "b", "c", "b"].map(|it| own(&[it]).2);
        let trusted = trust(&[usual.clone(), alternative.clone(), unrelated.clone()]).unwrap();
        let verifier = AlsoAccept::Name("b".try_into().unwrap()).extend(trusted);

        assert!(accepts(&verifier, &usual, "a", VALID));
        assert!(accepts(&verifier, &alternative, "a", VALID));
        assert!(!accepts(&verifier, &unrelated, "a", VALID));
        assert!(!accepts(&verifier, &untrusted, "a", VALID));
    }

    #[test]
    fn pinned_certificate_is_accepted_for_any_name_while_it_is_valid() {
        let [ca, pinned, other] = ["ca", "a", "a"].map(|it| own(&[it]).2);
        let verifier = AlsoAccept::Pinned(pinned.clone()).extend(trust(&[ca]).unwrap());

        assert!(accepts(&verifier, &pinned, "b", VALID));
        assert!(!accepts(&verifier, &pinned, "a", EXPIRED));
        assert!(!accepts(&verifier, &pinned, "a", 0));
        assert!(!accepts(&verifier, &other, "a", VALID));
    }

    #[test]
    fn format_mistakes_are_diagnosed() {
        let (certificate, private, der) = own(&["a"]);
        let wide = |text: &str| {
            let units = std::iter::once(0xfeff).chain(text.encode_utf16());
            units.flat_map(u16::to_le_bytes).collect::<Vec<u8>>()
        };
        let windows = private.replace('\n', "\r\n");
        for whole in [
            wide(&private),
            windows.into(),
            private.replace('\n', "\n    ").into(),
            format!("\u{feff}{private}").into(),
        ] {
            assert!(key(&whole).is_ok());
        }
        assert_eq!(certificates(&wide(&certificate)), Ok(vec![der.clone()]));

        let one_line = private.replace('\n', " ");
        let encrypted = private.replace("PRIVATE", "ENCRYPTED PRIVATE");
        let cut = private.split("-----END").next().unwrap();
        for (bytes, why) in [
            (one_line.into_bytes(), Unreadable::OneLine),
            (encrypted.into_bytes(), Unreadable::Encrypted),
            (cut.into(), Unreadable::Cut),
            (certificate.into(), Unreadable::Other("a certificate")),
            (
                private.replace("PRIVATE", "PUBLIC").into(),
                Unreadable::Other("a public key"),
            ),
            (
                vec![0x30, 0x82, 9, 9, 2, 1, 3, 0x30, 0x82],
                Unreadable::Pkcs12,
            ),
            (BASE64_STANDARD.encode(&private).into(), Unreadable::Base64),
            (der.to_vec(), Unreadable::Der),
            (Vec::new(), Unreadable::NoKey),
        ] {
            assert_eq!(key(&bytes).unwrap_err(), why);
        }
        assert_eq!(
            certificates(private.as_bytes()),
            Err(Unreadable::Other("a private key"))
        );
    }
}
