//! A certificate authority for tests.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SigningKey as _};

const BIT_STRING: u8 = 0x03;
const SEQUENCE: u8 = 0x30;

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA certificate.
    pub pem: String,
}

impl Authority {
    pub fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        // OpenSSL treats a certificate as self-signed if its subject equals the CA's.
        params
            .distinguished_name
            .push(DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self {
            issuer: Issuer::new(params, key),
            pem,
        }
    }

    /// A certificate and its key, in PEM.
    pub fn issue(&self, names: &[String]) -> (String, String) {
        self.sign(&CertificateParams::new(names).unwrap())
    }

    pub fn sign(&self, params: &CertificateParams) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    /// Like [`Self::sign`], in X.509 version 1. rcgen writes only version 3, so its fields are signed again.
    pub fn sign_version_1(&self, params: &CertificateParams) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let version_3 = params.signed_by(&key, &self.issuer).unwrap();
        let parts = elements(version_3.der());

        // The version is the first field, and the extensions follow the seventh.
        let signed = encode(SEQUENCE, &elements(parts[0])[1..7].concat());
        let signature = [vec![0], self.issuer.key().sign(&signed).unwrap()].concat();
        let content = [&signed, parts[1], &encode(BIT_STRING, &signature)].concat();

        let base64 = STANDARD.encode(encode(SEQUENCE, &content));
        let pem = format!("-----BEGIN CERTIFICATE-----\n{base64}\n-----END CERTIFICATE-----\n");
        (pem, key.serialize_pem())
    }
}

/// Returns the lengths of the header and of the content of a DER value.
fn lengths(der: &[u8]) -> (usize, usize) {
    match der[1] {
        0x81 => (3, der[2].into()),
        0x82 => (4, u16::from_be_bytes([der[2], der[3]]).into()),
        length => (2, length.into()),
    }
}

/// Splits a DER sequence.
fn elements(sequence: &[u8]) -> Vec<&[u8]> {
    let mut rest = &sequence[lengths(sequence).0..];
    let mut elements = Vec::new();
    while !rest.is_empty() {
        let (header, content) = lengths(rest);
        elements.extend(rest.split_off(..header + content));
    }
    elements
}

fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let header = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, length @ ..0x80] => vec![tag, length],
        [0, length] => vec![tag, 0x81, length],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&header, content].concat()
}
