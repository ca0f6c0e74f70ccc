//! Classifies error responses, mainly by error code. S3, OSS and ABS respond in XML, GCS in JSON, and Swift in plain
//! text.

use druid_core::lines::excerpt;
use http::header::{DATE, LOCATION};
use http::{HeaderMap, Method, StatusCode, Uri};
use jiff::fmt::rfc2822;
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use crate::store::ErrorKind;

/// Maximum length of a quoted provider message.
const MAX_MESSAGE_CHARS: usize = 300;

/// Error codes for an object under a retention policy or hold (ABS, OSS, GCS).
const IMMUTABLE_CODES: [&str; 6] = [
    "BlobImmutableDueToLegalHold",
    "BlobImmutableDueToPolicy",
    "FileImmutable",
    "ObjectUnderActiveHold",
    "objectUnderActiveHold",
    "retentionPolicyNotMet",
];

/// Error codes for a missing container (S3 and OSS, ABS).
const NO_CONTAINER: [&str; 2] = ["NoSuchBucket", "ContainerNotFound"];

/// Error codes of retryable 4xx responses.
const RETRYABLE_CODES: [&str; 4] = [
    "RequestTimeout",
    "OperationAborted",
    "SlowDown",
    "ServerBusy",
];

/// S3 server errors, which can also appear in the body of a 200 response.
const SERVER_ERROR_CODES: [&str; 3] = ["InternalError", "ServiceUnavailable", "SlowDown"];

/// Clock skew worth reporting. Some providers reject signatures at 15 minutes of skew, others earlier.
const SKEW_THRESHOLD: SignedDuration = SignedDuration::from_mins(4);

/// Returns a description of the error if it is transient.
pub(super) fn temporary(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Option<String> {
    let again = match status.as_u16() {
        // Swift uses 498 for rate limiting.
        408 | 425 | 429 | 498..=500 | 502 | 503 | 504 => true,
        400..=497 => RETRYABLE_CODES.contains(&code(headers, body).as_str()),
        _ => false,
    };
    again.then(|| describe(status, headers, body))
}

/// Returns a transient error embedded in a 200 response. S3 sends the status early when it completes a multipart
/// upload, because that is slow.
pub(super) fn late(
    method: &Method,
    uri: &Uri,
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
) -> Option<String> {
    let ends_upload =
        method == Method::POST && uri.query().is_some_and(|it| it.contains("uploadId="));
    let failed = status == StatusCode::OK && ends_upload;
    let again = failed && SERVER_ERROR_CODES.contains(&code(headers, body).as_str());
    again.then(|| describe(status, headers, body))
}

/// Classifies the rejections whose meaning does not depend on the operation.
pub(super) fn kind(
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
    container: &str,
    now: Timestamp,
) -> Option<ErrorKind> {
    if let Some(elsewhere) = redirect_target(status, headers) {
        return Some(ErrorKind::Other(format!(
            "the store redirects to {elsewhere}, and redirects are not followed to protect the credentials: correct \
             the store's endpoint or region"
        )));
    }
    if !status.is_client_error() {
        return None;
    }
    let code = code(headers, body);
    let description = || describe(status, headers, body);
    if NO_CONTAINER.contains(&code.as_str()) {
        return Some(ErrorKind::NoContainer(container.to_owned()));
    }
    if IMMUTABLE_CODES.contains(&code.as_str()) {
        return Some(ErrorKind::Immutable(description()));
    }
    let text = String::from_utf8_lossy(body).to_ascii_lowercase();
    match status {
        // S3 has no dedicated error code for a locked object, and MinIO has no dedicated status.
        StatusCode::FORBIDDEN if text.contains("object lock") || text.contains("worm") => {
            Some(ErrorKind::Immutable(description()))
        }
        StatusCode::BAD_REQUEST if text.contains("worm protected") => {
            Some(ErrorKind::Immutable(description()))
        }
        StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => {
            let clock = skew(headers, now).unwrap_or_default();
            Some(ErrorKind::Denied(format!("{}{clock}", description())))
        }
        StatusCode::NOT_FOUND if text.contains("the specified bucket does not exist") => {
            Some(ErrorKind::NoContainer(container.to_owned()))
        }
        _ => None,
    }
}

/// Returns the target of a redirect without its path, which may contain a signature. GCS also uses 308 without a
/// target, which is not a redirect.
fn redirect_target(status: StatusCode, headers: &HeaderMap) -> Option<String> {
    let location = headers.get(LOCATION).and_then(|it| it.to_str().ok());
    if !matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308) {
        return None;
    }
    let region = headers.get("x-amz-bucket-region");
    if let Some(region) = region.and_then(|it| it.to_str().ok()) {
        return Some(format!("the region {region}"));
    }
    let uri: Uri = location?.parse().ok()?;
    let host = uri.host().unwrap_or("another path");
    Some(format!(
        "{}{host}",
        uri.scheme_str()
            .map_or_else(String::new, |it| format!("{it}://"))
    ))
}

/// Returns a hint if the local clock is skewed. Signatures contain a timestamp, but providers do not report skew
/// clearly.
fn skew(headers: &HeaderMap, now: Timestamp) -> Option<String> {
    let there = rfc2822::parse(headers.get(DATE)?.to_str().ok()?).ok()?;
    let ahead = now.duration_since(there.timestamp());
    if ahead.abs() < SKEW_THRESHOLD {
        return None;
    }
    let where_to = if ahead.is_negative() {
        "behind"
    } else {
        "ahead of"
    };
    let minutes = ahead.abs().as_mins();
    Some(format!(
        "; the local clock is {minutes} minutes {where_to} the store's clock: synchronize it"
    ))
}

/// Formats the status, error code and message on one line.
fn describe(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> String {
    let code = code(headers, body);
    let message = message(body);
    let mut description = status.to_string();
    for more in [code, message] {
        if !more.is_empty() && !description.contains(&more) {
            description = format!("{description}, {more}");
        }
    }
    excerpt(
        &description.split_whitespace().collect::<Vec<_>>().join(" "),
        MAX_MESSAGE_CHARS,
    )
}

#[derive(Deserialize)]
struct Json {
    error: JsonError,
}

#[derive(Deserialize)]
struct JsonError {
    #[serde(default)]
    message: String,
    #[serde(default)]
    errors: Vec<JsonReason>,
}

#[derive(Deserialize)]
struct JsonReason {
    #[serde(default)]
    reason: String,
}

/// Returns the provider's error code, or an empty string.
fn code(headers: &HeaderMap, body: &[u8]) -> String {
    if let Some(code) = headers.get("x-ms-error-code") {
        return code.to_str().unwrap_or_default().to_owned();
    }
    if let Ok(json) = serde_json::from_slice::<Json>(body) {
        let reason = json.error.errors.into_iter().next();
        return reason.map(|it| it.reason).unwrap_or_default();
    }
    element(body, "Code")
}

fn message(body: &[u8]) -> String {
    if let Ok(json) = serde_json::from_slice::<Json>(body) {
        return json.error.message;
    }
    let message = element(body, "Message");
    match std::str::from_utf8(body) {
        Ok(plain) if message.is_empty() && !plain.contains('<') => {
            excerpt(plain, MAX_MESSAGE_CHARS)
        }
        _ => message,
    }
}

/// Returns the raw text of the first XML element with this name.
pub(super) fn element(body: &[u8], name: &str) -> String {
    let text = String::from_utf8_lossy(body);
    let after = text.split_once(&format!("<{name}>")).map(|(_, it)| it);
    after
        .and_then(|it| it.split_once("</"))
        .map(|(inside, _)| inside.to_owned())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn xml(code: &str, message: &str) -> Vec<u8> {
        format!(
            "<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>{message}</Message></Error>"
        )
        .into_bytes()
    }

    fn kind_of(status: u16, body: &[u8]) -> Option<ErrorKind> {
        let status = StatusCode::from_u16(status).unwrap();
        kind(
            status,
            &HeaderMap::new(),
            body,
            "backups",
            Timestamp::UNIX_EPOCH,
        )
    }

    #[test]
    fn missing_bucket_is_distinguished_from_missing_object() {
        let no_bucket = Some(ErrorKind::NoContainer("backups".to_owned()));
        assert_eq!(kind_of(404, &xml("NoSuchBucket", "x")), no_bucket);
        assert_eq!(kind_of(404, &xml("ContainerNotFound", "x")), no_bucket);
        let gcs = br#"{"error":{"code":404,"message":"The specified bucket does not exist."}}"#;
        assert_eq!(kind_of(404, gcs), no_bucket);
        assert_eq!(kind_of(404, &xml("NoSuchKey", "x")), None);
        assert_eq!(kind_of(404, b""), None);
    }

    #[test]
    fn refusal_quotes_the_response_on_one_line() {
        let body = xml("SignatureDoesNotMatch", "The request\n signature");
        assert_eq!(
            kind_of(403, &body),
            Some(ErrorKind::Denied(
                "403 Forbidden, SignatureDoesNotMatch, The request signature".to_owned()
            ))
        );
        let long = "x".repeat(5000);
        let Some(ErrorKind::Denied(description)) = kind_of(401, long.as_bytes()) else {
            panic!();
        };
        assert_eq!(description.len(), MAX_MESSAGE_CHARS);
    }

    #[test]
    fn retention_errors_of_every_provider_map_to_immutable() {
        let gcs = br#"{"error":{"code":403,"message":"held","errors":[{"reason":"retentionPolicyNotMet"}]}}"#;
        for (status, body) in [
            (409, xml("BlobImmutableDueToPolicy", "x")),
            (409, xml("FileImmutable", "x")),
            (
                400,
                xml(
                    "InvalidRequest",
                    "Object is WORM protected and cannot be overwritten",
                ),
            ),
            (403, gcs.to_vec()),
            (403, xml("AccessDenied", "protected by object lock")),
        ] {
            assert!(
                matches!(kind_of(status, &body), Some(ErrorKind::Immutable(_))),
                "{}",
                String::from_utf8_lossy(&body)
            );
        }
        assert!(matches!(
            kind_of(403, &xml("AccessDenied", "Access Denied")),
            Some(ErrorKind::Denied(_))
        ));
    }

    #[test]
    fn clock_skew_is_reported_when_a_request_is_denied() {
        let mut headers = HeaderMap::new();
        headers.insert(DATE, "Sat, 03 Jan 2026 10:00:00 GMT".parse().unwrap());
        for (now, description) in [
            ("2026-01-03T10:02:00Z", "403 Forbidden"),
            (
                "2026-01-03T10:20:00Z",
                "the local clock is 20 minutes ahead of",
            ),
            (
                "2026-01-03T08:00:00Z",
                "the local clock is 120 minutes behind",
            ),
        ] {
            let kind = kind(
                StatusCode::FORBIDDEN,
                &headers,
                b"",
                "b",
                now.parse().unwrap(),
            );
            let Some(ErrorKind::Denied(why)) = kind else {
                panic!("{kind:?}");
            };
            assert!(why.contains(description), "{why}");
            assert_eq!(
                why.contains("clock"),
                description.contains("clock"),
                "{why}"
            );
        }
    }

    #[test]
    fn upload_completion_is_retried_on_an_error_in_a_200_response() {
        let late = |method: Method, uri: &'static str, body: &[u8]| {
            let uri = Uri::from_static(uri);
            late(&method, &uri, StatusCode::OK, &HeaderMap::new(), body).is_some()
        };
        let end = "https://b.s3.example/a?uploadId=1";
        let failed = xml("InternalError", "We encountered an internal error");
        assert!(late(Method::POST, end, &failed));
        assert!(late(Method::POST, end, &xml("SlowDown", "x")));
        assert!(!late(Method::POST, end, &xml("InvalidPart", "x")));
        assert!(!late(
            Method::POST,
            end,
            b"<CompleteMultipartUploadResult/>"
        ));
        assert!(!late(Method::GET, "https://b.s3.example/a", &failed));
    }

    #[test]
    fn only_transient_errors_are_retried() {
        let again = |status: u16, body: &[u8]| {
            temporary(
                StatusCode::from_u16(status).unwrap(),
                &HeaderMap::new(),
                body,
            )
            .is_some()
        };
        for status in [408, 429, 498, 500, 502, 503, 504] {
            assert!(again(status, b""), "{status}");
        }
        assert!(again(400, &xml("RequestTimeout", "x")));
        assert!(again(409, &xml("OperationAborted", "x")));
        for status in [200, 206, 301, 400, 401, 403, 404, 409, 412, 416, 501, 507] {
            assert!(!again(status, b""), "{status}");
        }
    }
}
