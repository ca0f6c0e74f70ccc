//! What the refusals of the providers mean. S3, OSS and ABS say it in XML, GCS in JSON, Swift in
//! plain words; the code is enough.

use druid_core::lines::excerpt;
use http::header::{DATE, LOCATION};
use http::{HeaderMap, Method, StatusCode, Uri};
use jiff::fmt::rfc2822;
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use crate::backup::store::ErrorKind;

/// How much of what a store says is repeated, characters.
const MOST: usize = 300;

/// Codes that say that an object is held by a retention policy (ABS, OSS, GCS).
const HELD: [&str; 6] = [
    "BlobImmutableDueToLegalHold",
    "BlobImmutableDueToPolicy",
    "FileImmutable",
    "ObjectUnderActiveHold",
    "objectUnderActiveHold",
    "retentionPolicyNotMet",
];

/// Codes that say that the container is not there (S3 and OSS, ABS).
const NO_CONTAINER: [&str; 2] = ["NoSuchBucket", "ContainerNotFound"];

/// Codes of a 4xx that is worth another try.
const AGAIN: [&str; 4] = [
    "RequestTimeout",
    "OperationAborted",
    "SlowDown",
    "ServerBusy",
];

/// Codes of the 5xx of S3.
const LATE: [&str; 3] = ["InternalError", "ServiceUnavailable", "SlowDown"];

/// Whoever signs with a clock that is further off is refused, by some after 15 minutes, by others before.
const SKEW: SignedDuration = SignedDuration::from_mins(4);

/// Why the same request may succeed when it is sent again.
pub(super) fn temporary(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Option<String> {
    let again = match status.as_u16() {
        // 498 is what Swift says to whom it is to slow down.
        408 | 425 | 429 | 498..=500 | 502 | 503 | 504 => true,
        400..=497 => AGAIN.contains(&code(headers, body).as_str()),
        _ => false,
    };
    again.then(|| describe(status, headers, body))
}

/// What went wrong after a 200 was begun. S3 does so at the end of an upload, which takes it a while.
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
    let again = failed && LATE.contains(&code(headers, body).as_str());
    again.then(|| describe(status, headers, body))
}

/// What a refusal means, where it means the same whatever was asked for.
pub(super) fn kind(
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
    container: &str,
    now: Timestamp,
) -> Option<ErrorKind> {
    if let Some(elsewhere) = redirect_target(status, headers) {
        return Some(ErrorKind::Other(format!(
            "it sends us to {elsewhere}, where no credentials go: set that address, or the region, of the store"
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
    if HELD.contains(&code.as_str()) {
        return Some(ErrorKind::Immutable(description()));
    }
    let text = String::from_utf8_lossy(body).to_ascii_lowercase();
    match status {
        // S3 has no code of its own for an object that is locked, and MinIO no status.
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

/// Where a redirection leads, without its path: that may have a signature. Google has a 308 of its own, which leads
/// nowhere.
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

/// That the clock here is wrong, if it is: signatures have a time, and nobody says so in plain words.
fn skew(headers: &HeaderMap, now: Timestamp) -> Option<String> {
    let there = rfc2822::parse(headers.get(DATE)?.to_str().ok()?).ok()?;
    let ahead = now.duration_since(there.timestamp());
    if ahead.abs() < SKEW {
        return None;
    }
    let where_to = if ahead.is_negative() {
        "behind"
    } else {
        "ahead of"
    };
    let minutes = ahead.abs().as_mins();
    Some(format!(
        "; the clock here is {minutes} minutes {where_to} that of the store: set it right"
    ))
}

/// The status, and what the store says of it, on one line.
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
        MOST,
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

/// The provider's code for it; empty if there is none.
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
        Ok(plain) if message.is_empty() && !plain.contains('<') => excerpt(plain, MOST),
        _ => message,
    }
}

/// The text of the first such element of an XML document, as it stands there.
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
    fn a_missing_bucket_is_told_from_a_missing_object() {
        let no_bucket = Some(ErrorKind::NoContainer("backups".to_owned()));
        assert_eq!(kind_of(404, &xml("NoSuchBucket", "x")), no_bucket);
        assert_eq!(kind_of(404, &xml("ContainerNotFound", "x")), no_bucket);
        let gcs = br#"{"error":{"code":404,"message":"The specified bucket does not exist."}}"#;
        assert_eq!(kind_of(404, gcs), no_bucket);
        assert_eq!(kind_of(404, &xml("NoSuchKey", "x")), None);
        assert_eq!(kind_of(404, b""), None);
    }

    #[test]
    fn a_refusal_says_what_the_store_said_on_one_line() {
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
        assert_eq!(description.len(), MOST);
    }

    #[test]
    fn an_object_that_is_held_is_immutable_whatever_the_provider_calls_it() {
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
    fn a_clock_that_is_wrong_is_named_where_a_store_refuses() {
        let mut headers = HeaderMap::new();
        headers.insert(DATE, "Sat, 03 Jan 2026 10:00:00 GMT".parse().unwrap());
        for (now, description) in [
            ("2026-01-03T10:02:00Z", "403 Forbidden"),
            (
                "2026-01-03T10:20:00Z",
                "the clock here is 20 minutes ahead of",
            ),
            (
                "2026-01-03T08:00:00Z",
                "the clock here is 120 minutes behind",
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
    fn an_upload_whose_end_fails_within_a_200_is_ended_again() {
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
    fn only_what_can_succeed_later_is_tried_again() {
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
