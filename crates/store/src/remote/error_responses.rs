//! Classifies error responses, mainly by error code. S3, OSS and ABS respond in XML, GCS and most token services in JSON,
//! and Swift in plain text.

use std::time::Duration;

use bytes::Bytes;
use druid_util::lines::excerpt;
use http::{Method, Response, Uri};
use jiff::fmt::rfc2822;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::http_client::{element, header};
use crate::ErrorKind;

/// Maximum length of a quoted provider message.
const MAX_MESSAGE_CHARS: usize = 300;

/// Clock skew worth reporting. Some providers reject signatures at 15 minutes of skew, others earlier.
const SKEW_THRESHOLD: SignedDuration = SignedDuration::from_mins(4);

const THROTTLED: [&str; 8] = [
    "SlowDown",
    "SlowDownRead",
    "SlowDownWrite",
    "ServerBusy",
    "Throttling",
    "KMS.ThrottlingException",
    "QpsLimitExceeded",
    "RateLimitExceeded",
];

const TRANSIENT: [&str; 5] = [
    "RequestTimeout",
    "OperationAborted",
    "InternalError",
    "ServiceUnavailable",
    "IDPCommunicationError",
];

/// The upload was damaged in transit. OSS uses `InvalidDigest`, and Swift only the status 422.
const CHECKSUM_MISMATCH: [&str; 4] = [
    "BadDigest",
    "InvalidDigest",
    "Md5Mismatch",
    "XAmzContentChecksumMismatch",
];

/// The JSON API of GCS has no error code for a damaged upload.
const CHECKSUM_MISMATCH_PHRASE: &str = "doesn't match calculated";

const CREDENTIALS: [&str; 7] = [
    "ExpiredToken",
    "InvalidToken",
    "TokenRefreshRequired",
    "InvalidAccessKeyId",
    "SignatureDoesNotMatch",
    "RequestTimeTooSkewed",
    "AuthenticationFailed",
];

const IMMUTABLE: [&str; 6] = [
    "BlobImmutableDueToLegalHold",
    "BlobImmutableDueToPolicy",
    "FileImmutable",
    "ObjectUnderActiveHold",
    "RetentionPolicyNotMet",
    "ObjectLockedByBucketPolicy",
];

/// S3, Ceph and MinIO have no error code for a locked object.
const IMMUTABLE_PHRASES: [&str; 2] = ["by object lock", "worm protected"];

const ARCHIVED: [&str; 3] = ["InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"];

const UNSUPPORTED: [&str; 2] = [
    "NotImplemented",
    "FeatureNotYetSupportedForHierarchicalNamespaceAccounts",
];

pub(super) fn is_failure(response: &Response<Bytes>, method: &Method) -> bool {
    // S3 sends the status early when it completes a multipart upload, because that is slow.
    let has_late_error = method == Method::POST && !element(response.body(), "Code").is_empty();
    !response.status().is_success() || has_late_error
}

pub(super) fn classify(response: &Response<Bytes>, container: &str, now: Timestamp) -> ErrorKind {
    let (status, code, why) = (
        response.status().as_u16(),
        code_and_message(response).0,
        describe(response),
    );
    let is = |codes: &[&str]| codes.iter().any(|it| it.eq_ignore_ascii_case(&code));
    let has = |phrase: &str| why.to_ascii_lowercase().contains(phrase);
    let retry_after = retry_after(response, now);
    // The response to a HEAD request has no error code.
    let is_slow_down = response.body().is_empty() && header(response, "x-amz-request-id").is_some();
    // Swift uses 498 for rate limiting.
    if matches!(status, 429 | 498)
        || is(&THROTTLED)
        || status == 503 && (retry_after.is_some() || is_slow_down)
    {
        return ErrorKind::Throttled { why, retry_after };
    }
    match status {
        _ if is(&TRANSIENT) => ErrorKind::Unavailable { why, tries: 1 },
        _ if is(&CHECKSUM_MISMATCH) || has(CHECKSUM_MISMATCH_PHRASE) || status == 422 => {
            ErrorKind::Unavailable { why, tries: 1 }
        }
        _ if is(&["NoSuchBucket", "ContainerNotFound"])
            || has("the specified bucket does not exist") =>
        {
            ErrorKind::NoContainer(container.to_owned())
        }
        _ if is(&IMMUTABLE) || IMMUTABLE_PHRASES.into_iter().any(has) => ErrorKind::Immutable(why),
        _ if is(&ARCHIVED) => ErrorKind::Archived(why),
        _ if is(&UNSUPPORTED) || matches!(status, 405 | 501) => ErrorKind::Unsupported(why),
        _ if is(&CREDENTIALS) || status == 401 => {
            ErrorKind::Credentials(why + &skew(response, now).unwrap_or_default())
        }
        300..=399 => ErrorKind::Other(format!(
            "the store redirects to {}, and redirects are not followed to protect the credentials: correct the store's \
             endpoint or region",
            redirect_target(response)
                .as_deref()
                .unwrap_or("another address")
        )),
        403 => ErrorKind::Denied(why + &skew(response, now).unwrap_or_default()),
        404 => ErrorKind::NotFound,
        507 => ErrorKind::Other(why),
        408 | 425 | 499.. => ErrorKind::Unavailable { why, tries: 1 },
        _ => ErrorKind::Rejected(why),
    }
}

/// Classifies the response of a token service, which says nothing about the bucket or the object.
pub(super) fn classify_login(response: &Response<Bytes>, host: &str, now: Timestamp) -> ErrorKind {
    let (mut kind, origin) = (
        classify(response, "", now),
        format!("{}, from the token service {host}", describe(response)),
    );
    if let ErrorKind::Unavailable { why, .. } | ErrorKind::Throttled { why, .. } = &mut kind {
        *why = origin;
    } else if !response.status().is_redirection() {
        kind = ErrorKind::Credentials(origin + &skew(response, now).unwrap_or_default());
    }
    kind
}

/// The header has either seconds or a date.
fn retry_after(response: &Response<Bytes>, now: Timestamp) -> Option<Duration> {
    let value = header(response, "retry-after")?;
    let until_date = || {
        now.duration_until(rfc2822::parse(value).ok()?.timestamp())
            .try_into()
            .ok()
    };
    value
        .parse()
        .ok()
        .map(Duration::from_secs)
        .or_else(until_date)
}

/// Returns the target of a redirect without its path, which may contain a signature.
fn redirect_target(response: &Response<Bytes>) -> Option<String> {
    if let Some(region) = header(response, "x-amz-bucket-region") {
        return Some(format!("the region {region}"));
    }
    let uri: Uri = header(response, "location")?.parse().ok()?;
    Some(format!("{}://{}", uri.scheme()?, uri.host()?))
}

/// Returns a hint if the local clock is skewed. Signatures contain a timestamp, but providers do not report skew
/// clearly.
fn skew(response: &Response<Bytes>, now: Timestamp) -> Option<String> {
    let there = rfc2822::parse(header(response, "date")?).ok()?;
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
fn describe(response: &Response<Bytes>) -> String {
    let mut description = response.status().to_string();
    for more in <[String; 2]>::from(code_and_message(response)) {
        if !description.contains(&more) {
            description = format!("{description}, {more}");
        }
    }
    excerpt(
        &description.split_whitespace().collect::<Vec<_>>().join(" "),
        MAX_MESSAGE_CHARS,
    )
}

/// Either string can be empty.
fn code_and_message(response: &Response<Bytes>) -> (String, String) {
    let body = response.body();
    let (code, message) = if let Ok(json) = serde_json::from_slice::<Value>(body) {
        let first = |paths: &[&str]| {
            paths
                .iter()
                .find_map(|it| json.pointer(it)?.as_str())
                .unwrap_or_default()
                .to_owned()
        };
        (
            first(&["/error/errors/0/reason", "/error", "/code", "/Code"]),
            first(&[
                "/error/message",
                "/error_description",
                "/message",
                "/Message",
            ]),
        )
    } else if body.contains(&b'<') {
        (element(body, "Code"), element(body, "Message"))
    } else {
        (
            String::new(),
            str::from_utf8(body).unwrap_or_default().to_owned(),
        )
    };
    (
        header(response, "x-ms-error-code").map_or(code, str::to_owned),
        message,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn xml(code: &str, message: &str) -> String {
        format!(
            "<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>{message}</Message></Error>"
        )
    }

    fn kind(status: u16, headers: &[(&str, &str)], body: &str) -> ErrorKind {
        let response = headers
            .iter()
            .fold(Response::builder().status(status), |it, (name, value)| {
                it.header(*name, *value)
            });
        let response = response.body(body.to_owned().into()).unwrap();
        assert!(is_failure(&response, &Method::POST));
        assert_eq!(is_failure(&response, &Method::GET), status != 200);
        classify(
            &response,
            "backups",
            "2026-01-03T10:00:00Z".parse().unwrap(),
        )
    }

    #[test]
    fn each_providers_errors_are_classified() {
        let code = |code| xml(code, "x");
        let gcs = |reason, message| {
            serde_json::json!({ "error": { "message": message, "errors": [{ "reason": reason }] } })
                .to_string()
        };
        for (expected, status, body) in [
            ("NoContainer", 404, code("NoSuchBucket")),
            ("NoContainer", 404, code("ContainerNotFound")),
            (
                "NoContainer",
                404,
                gcs("", "The specified bucket does not exist."),
            ),
            ("NotFound", 404, code("NoSuchKey")),
            ("Immutable", 409, code("BlobImmutableDueToPolicy")),
            ("Immutable", 409, code("FileImmutable")),
            ("Immutable", 400, xml("", "Object is WORM protected")),
            ("Immutable", 403, xml("", "protected by object lock")),
            ("Immutable", 403, gcs("retentionPolicyNotMet", "")),
            ("Denied", 403, xml("AccessDenied", "no access to bookworm")),
            ("Credentials", 400, code("ExpiredToken")),
            ("Archived", 403, code("InvalidObjectState")),
            ("Archived", 409, code("BlobArchived")),
            ("Throttled", 503, code("ServerBusy")),
            ("Throttled", 200, code("SlowDown")),
            ("Unavailable", 200, code("InternalError")),
            ("Unavailable", 400, code("RequestTimeout")),
            ("Unavailable", 409, code("OperationAborted")),
            ("Unavailable", 400, code("BadDigest")),
            ("Unavailable", 400, code("Md5Mismatch")),
            ("Unavailable", 422, String::new()),
            ("Rejected", 200, code("InvalidPart")),
            ("Unsupported", 501, String::new()),
        ] {
            let kind = format!("{:?}", kind(status, &[], &body));
            assert!(kind.starts_with(expected), "{body}: {kind}");
        }
    }

    #[test]
    fn only_transient_errors_are_retried() {
        for status in [408, 429, 498, 500, 502, 503, 504, 522] {
            assert!(kind(status, &[], "").is_transient(), "{status}");
        }
        for status in [301, 400, 401, 403, 404, 409, 412, 501, 507] {
            assert!(!kind(status, &[], "").is_transient(), "{status}");
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        for value in ["15", "Sat, 03 Jan 2026 10:00:15 GMT"] {
            let kind = kind(503, &[("retry-after", value)], "");
            assert!(
                matches!(kind, ErrorKind::Throttled { retry_after: Some(it), .. } if it.as_secs() == 15)
            );
        }
    }

    #[test]
    fn refusal_quotes_the_response_on_one_line() {
        let expected = "403 Forbidden, AccessDenied, The request".to_owned();
        assert_eq!(
            kind(403, &[], &xml("AccessDenied", "The\n request")),
            ErrorKind::Denied(expected)
        );
        let long = kind(403, &[], &"x".repeat(5000));
        assert!(matches!(long, ErrorKind::Denied(it) if it.len() == MAX_MESSAGE_CHARS));
    }

    #[test]
    fn clock_skew_is_reported_when_a_request_is_denied() {
        for (time, expected) in [
            ("09:58", "(403 Forbidden)"),
            ("09:40", "the local clock is 20 minutes ahead of"),
            ("12:00", "the local clock is 120 minutes behind"),
        ] {
            let kind = kind(
                403,
                &[("date", &format!("Sat, 03 Jan 2026 {time}:00 GMT"))],
                "",
            );
            assert!(kind.to_string().contains(expected), "{kind}");
        }
    }
}
