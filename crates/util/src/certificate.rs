//! Reads the fields of X.509 certificates (RFC 5280, section 4.1) that the TLS library does not expose. Verifying
//! signatures and names is left to that library.

use std::ops::RangeInclusive;

use der::asn1::{AnyRef, BitStringRef, GeneralizedTime, UtcTime};
use der::{Decode as _, Header, Reader as _, SliceReader, Tag, TagNumber, Tagged as _};
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("not a certificate: {0}")]
pub struct NoCertificate(der::Error);

/// The purpose of a certificate bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CertificateUsage {
    /// A leaf certificate and its intermediates. All of them must be valid.
    Own,
    /// Trusted CAs. During rotation, the old CA stays in the bundle until it is no longer needed.
    Trust,
}

/// A certificate is expected to be renewed within this period before it expires.
const RENEWAL_WINDOW: SignedDuration = SignedDuration::from_hours(30 * 24);
/// The recheck interval within the renewal window.
const RECHECK_INTERVAL: SignedDuration = SignedDuration::from_hours(1);

/// Returns when a bundle expires: the earliest date in a chain, the latest among CAs, or `None` if it is empty.
pub fn expiry(of: CertificateUsage, each: impl Iterator<Item = Timestamp>) -> Option<Timestamp> {
    match of {
        CertificateUsage::Own => each.min(),
        CertificateUsage::Trust => each.max(),
    }
}

/// Returns when to reread certificates that are not watched. `first` is their earliest expiry.
pub fn recheck_at(first: Timestamp, now: Timestamp) -> Timestamp {
    let renewed = first
        .saturating_sub(RENEWAL_WINDOW)
        .unwrap_or(Timestamp::MIN);
    let after = |time| now.saturating_add(time).unwrap_or(Timestamp::MAX);
    renewed.clamp(after(RECHECK_INTERVAL), after(RENEWAL_WINDOW))
}

/// Returns `notAfter` of a DER certificate, or the maximum timestamp if it never expires (RFC 5280: 9999-12-31).
///
/// # Errors
/// The bytes are not a certificate.
pub fn not_after(certificate: &[u8]) -> Result<Timestamp, NoCertificate> {
    let seconds = validity(certificate).map_err(NoCertificate)?;
    let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
    Ok(Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX))
}

/// Returns the end of the validity period in Unix seconds.
fn validity(certificate: &[u8]) -> der::Result<u64> {
    let mut reader = SliceReader::new(certificate)?;
    // `Certificate`, then `TBSCertificate`.
    enter(&mut reader)?;
    enter(&mut reader)?;
    let version = Tag::ContextSpecific {
        constructed: true,
        number: TagNumber(0),
    };
    // X.509 v1 certificates omit the version and start with the serial number.
    if AnyRef::decode(&mut reader)?.tag() == version {
        AnyRef::decode(&mut reader)?;
    }
    // Skip the signature algorithm and the issuer.
    AnyRef::decode(&mut reader)?;
    AnyRef::decode(&mut reader)?;
    enter(&mut reader)?;
    // `notBefore`.
    AnyRef::decode(&mut reader)?;
    unix_seconds(&mut reader)
}

/// A certificate of X.509 version 1, which has no extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version1<'a> {
    /// The bytes that the issuer has signed.
    pub signed: &'a [u8],
    pub signature: &'a [u8],
    /// The content of the signature's `AlgorithmIdentifier`.
    pub algorithm: &'a [u8],
    /// The content of the issuer's `Name`.
    pub issuer: &'a [u8],
    /// In Unix seconds.
    pub validity: RangeInclusive<u64>,
    /// The complete `SubjectPublicKeyInfo`.
    pub public_key: &'a [u8],
}

impl<'a> Version1<'a> {
    /// Fails for any other version.
    pub fn parse(certificate: &'a [u8]) -> Result<Self, NoCertificate> {
        Self::read(certificate).map_err(NoCertificate)
    }

    fn read(certificate: &'a [u8]) -> der::Result<Self> {
        let mut outer = SliceReader::new(certificate)?;
        enter(&mut outer)?;
        let signed = outer.tlv_bytes()?;
        // The signed part repeats the algorithm.
        AnyRef::decode(&mut outer)?;
        let signature = BitStringRef::decode(&mut outer)?.raw_bytes();
        outer.finish()?;

        let mut reader = SliceReader::new(signed)?;
        enter(&mut reader)?;
        // Later versions have their number before the serial number.
        AnyRef::decode(&mut reader)?.tag().assert_eq(Tag::Integer)?;
        let algorithm = AnyRef::decode(&mut reader)?.value();
        let issuer = AnyRef::decode(&mut reader)?.value();
        enter(&mut reader)?;
        let validity = unix_seconds(&mut reader)?..=unix_seconds(&mut reader)?;
        // Skip the subject.
        AnyRef::decode(&mut reader)?;
        let public_key = reader.tlv_bytes()?;
        reader.finish()?;

        Ok(Self {
            signed,
            signature,
            algorithm,
            issuer,
            validity,
            public_key,
        })
    }
}

fn unix_seconds(reader: &mut SliceReader<'_>) -> der::Result<u64> {
    let since = if Tag::peek(reader)? == Tag::UtcTime {
        UtcTime::decode(reader)?.to_unix_duration()
    } else {
        GeneralizedTime::decode(reader)?.to_unix_duration()
    };
    Ok(since.as_secs())
}

/// Consumes the header of a sequence.
fn enter(reader: &mut SliceReader<'_>) -> der::Result<()> {
    Header::decode(reader)?.tag().assert_eq(Tag::Sequence)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use proptest::prelude::*;

    use super::*;

    /// `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=a -days 30000`, and the
    /// same with `-days 10`.
    const LATE: &str = "MIIBbjCCARWgAwIBAgIUVs7Kw7/ph0Ojzi2EflDZfXroekIwCgYIKoZIzj0EAwIwDDEKMAgGA1UEAwwBYTAg\
        Fw0yNjExMjkxNzQ3MDBaGA8yMTA5MDExODE3NDcwMFowDDEKMAgGA1UEAwwBYTBZMBMGByqGSM49AgEGCCqG\
        SM49AwEHA0IABCnt93H/evOva7s82ZlFf3aWZcbz6VYk/C4VXYD8AjnQ7iPEe9J3dtJz30BQJG+IucX40962\
        d0Ohiy9ywLOW6OOjUzBRMB0GA1UdDgQWBBQrc77KcWLT9ELpz2yHV5Xfsi1AxDAfBgNVHSMEGDAWgBQrc77K\
        cWLT9ELpz2yHV5Xfsi1AxDAPBgNVHRMBAf8EBTADAQH/MAoGCCqGSM49BAMCA0cAMEQCIEPYYUqaTHPOViPt\
        KNowRyuOMLiPW/UZx8b5sBchqdvAAiBZsG4jwhm6Tj2TWShkSwgDR9SZFYw+LTTiDKvVi6nLBQ==";
    const EARLY: &str = "MIIBbDCCAROgAwIBAgIUU75FERaY4LY0qVGnA+oXpmBtVTQwCgYIKoZIzj0EAwIwDDEKMAgGA1UEAwwBYTAe\
        Fw0yNjExMjkxNzQ2NTlaFw0yNjEyMDkxNzQ2NTlaMAwxCjAIBgNVBAMMAWEwWTATBgcqhkjOPQIBBggqhkjO\
        PQMBBwNCAATCEj+HEpGrfhDYBuMcHEgpgaiCXBPaM1emCtw8NCM2mSxn4+NuEnKFOmf8Io966JiogySSIRBr\
        VCOJqqTbUXq+o1MwUTAdBgNVHQ4EFgQUEdB3HfZRSPXWRg4qfEy4eB8/g8QwHwYDVR0jBBgwFoAUEdB3HfZR\
        SPXWRg4qfEy4eB8/g8QwDwYDVR0TAQH/BAUwAwEB/zAKBggqhkjOPQQDAgNHADBEAiAN0byPeifgnJrAOKlc\
        j2izOGqo8wqY2eaVgGzy0PZJowIgD1k5zKj8fShMcaXew8T9PTMKTdcHWXElrNk/TbLdEsE=";

    fn der(text: &str) -> Vec<u8> {
        STANDARD.decode(text).unwrap()
    }

    fn at(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    #[test]
    fn parses_both_date_encodings() {
        // Dates up to 2049 are encoded with two-digit years.
        assert_eq!(not_after(&der(EARLY)), Ok(at("2026-12-09T17:46:59Z")));
        assert_eq!(not_after(&der(LATE)), Ok(at("2109-01-18T17:47:00Z")));
    }

    #[test]
    fn invalid_certificates_are_rejected() {
        for bytes in [&b""[..], b"0", b"\x30\x80", b"\x30\x03\x02\x01\x00"] {
            assert!(not_after(bytes).is_err(), "{bytes:?}");
        }
        let whole = der(EARLY);
        assert!(not_after(&whole[..60]).is_err());
    }

    #[test]
    fn chain_expires_with_first_certificate_and_ca_bundle_with_last() {
        let both = [at("2027-01-01T00:00:00Z"), at("2026-01-01T00:00:00Z")];
        assert_eq!(
            expiry(CertificateUsage::Own, both.into_iter()),
            Some(both[1])
        );
        assert_eq!(
            expiry(CertificateUsage::Trust, both.into_iter()),
            Some(both[0])
        );
        assert_eq!(expiry(CertificateUsage::Own, std::iter::empty()), None);
    }

    #[test]
    fn recheck_is_hourly_only_within_the_renewal_window() {
        let now = at("2026-11-24T10:00:00Z");
        for (first, again) in [
            ("2026-12-30T00:00:00Z", "2026-11-30T00:00:00Z"),
            ("2026-12-01T00:00:00Z", "2026-11-24T11:00:00Z"),
            ("1970-01-01T00:00:00Z", "2026-11-24T11:00:00Z"),
            ("4096-01-01T00:00:00Z", "2026-12-24T10:00:00Z"),
        ] {
            assert_eq!(recheck_at(at(first), now), at(again), "{first}");
        }
        assert_eq!(recheck_at(Timestamp::MIN, Timestamp::MAX), Timestamp::MAX);
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(at in 0..200_usize, byte: u8, cut in 0..400_usize) {
            let mut bytes = der(EARLY);
            if let Some(it) = bytes.get_mut(at) {
                *it = byte;
            }
            bytes.truncate(cut);
            let _ = not_after(&bytes);
            let _ = Version1::parse(&bytes);
        }
    }
}
