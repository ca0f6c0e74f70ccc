//! Redacts credentials in error responses. Stores and proxies echo rejected requests, and their responses end up in
//! logs, Leases and conditions.

use std::collections::HashSet;

use bytes::Bytes;
use http::{HeaderMap, Uri};
use percent_encoding::percent_decode_str;
use serde_json::Value;

const HEADERS: [&str; 5] = [
    "authorization",
    "x-amz-s3session-token",
    "x-amz-security-token",
    "x-amz-server-side-encryption-customer-key",
    "x-auth-token",
];

/// The endings of the secret fields in a login request.
const FIELDS: [&str; 4] = ["token", "secret", "assertion", "password"];

/// Any run of this many bytes of a secret is redacted, because the echo may be truncated or escaped.
const PART: usize = 8;

/// Longer error responses are truncated.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// Returns the secrets in a request.
pub(super) fn credentials(uri: &Uri, headers: &HeaderMap) -> Vec<String> {
    let values = HEADERS
        .iter()
        .filter_map(|it| headers.get(*it)?.to_str().ok());
    // The scheme, account and region before the token or signature are kept, because they help explain the error.
    let values = values.filter_map(|it| it.rsplit("Signature=").next()?.rsplit([' ', ':']).next());
    let query = uri.query().unwrap_or_default().split('&');
    values
        .chain(query.filter_map(|it| it.strip_prefix("sig=")))
        .map(str::to_owned)
        .collect()
}

/// Returns the secrets in the body of a login request, which is JSON or a form.
pub(super) fn login_secrets(body: &[u8]) -> Vec<String> {
    let mut fields = match serde_json::from_slice(body) {
        Ok(json) => vec![(String::new(), json)],
        Err(_) => String::from_utf8_lossy(body)
            .split('&')
            .filter_map(|it| it.split_once('='))
            .map(|(name, value)| {
                (
                    name.to_owned(),
                    percent_decode_str(value).decode_utf8_lossy().into(),
                )
            })
            .collect(),
    };
    let mut secrets = Vec::new();
    while let Some((name, value)) = fields.pop() {
        if let Value::Object(nested) = value {
            fields.extend(nested);
        } else if FIELDS
            .iter()
            .any(|it| name.to_ascii_lowercase().ends_with(it))
        {
            secrets.extend(value.as_str().map(str::to_owned));
        }
    }
    secrets
}

/// Replaces the secrets with asterisks.
pub(super) fn without(secrets: &[String], refusal: &[u8]) -> Bytes {
    let refusal = &refusal[..refusal.len().min(MAX_RESPONSE_BYTES)];
    let mut redacted = refusal.to_vec();
    for secret in secrets.iter().filter(|it| !it.is_empty()) {
        let length = secret.len().min(PART);
        let parts: HashSet<_> = secret.as_bytes().windows(length).collect();
        for (at, window) in refusal.windows(length).enumerate() {
            if parts.contains(window) {
                redacted[at..at + length].fill(b'*');
            }
        }
    }
    redacted.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_is_redacted_in_any_spelling_and_the_reason_is_kept() {
        let uri = Uri::from_static("/b?sv=1&sig=abcdefgh%2Bijklmnop");
        let signed = "AWS4-HMAC-SHA256 Credential=id/eu-west-1/s3, Signature=0123456789";
        let headers =
            HeaderMap::from_iter([(http::header::AUTHORIZATION, signed.parse().unwrap())]);
        let refusal = b"SignatureDoesNotMatch in eu-west-1: 012345678, abcdefgh+ijklmnop";
        assert_eq!(
            without(&credentials(&uri, &headers), refusal),
            "SignatureDoesNotMatch in eu-west-1: *********, ********+********"
        );
    }
}
