//! One HTTP exchange with a store or a token service.
//!
//! Requests and responses are buffered in memory, as they are no larger than an upload part or a requested range. A
//! dropped connection therefore repeats one part, not the entire object.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use druid_common::web::certificates::{self, certificates};
use futures_util::stream;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use rustls_platform_verifier::Verifier;

use crate::ErrorKind;
use crate::site::{Account, SiteError};
use crate::watchdog::Watchdog;

/// The amount of data that counts as progress. A server that sends single bytes must not keep a request alive.
const PROGRESS_BYTES: usize = 32 << 10;

pub(super) fn build(account: &Account) -> Result<reqwest::Client, SiteError> {
    let mut client = reqwest::Client::builder()
        .pool_max_idle_per_host(8)
        // Credentials are meant for this host only, and reqwest strips only some of them on a redirect.
        .redirect(reqwest::redirect::Policy::none());
    let (is_insecure, trusted_ca) = match account {
        Account::S3(it) => (it.insecure, &it.trusted_ca),
        Account::Swift(it) => (false, &it.trusted_ca),
        Account::Abs(_) | Account::Gcs(_) | Account::Oss(_) => (false, &None),
    };
    if is_insecure {
        client = client.tls_danger_accept_invalid_certs(true);
    } else if let Some(pem) = trusted_ca {
        client = client.tls_backend_preconfigured(trusting(pem)?);
    }
    client
        .build()
        .map_err(|error| SiteError::Refused(causes(&error)))
}

/// Trusts the given certificates in addition to the system CAs, both as CAs and as server certificates.
fn trusting(pem: &str) -> Result<rustls::ClientConfig, SiteError> {
    let refused = |error: rustls::Error| SiteError::Refused(error.to_string());
    let authorities = certificates(pem.as_bytes())?;
    let usual = Verifier::new_with_extra_roots(authorities.clone(), certificates::provider());
    let trust = certificates::also_themselves(Arc::new(usual.map_err(refused)?), &authorities);
    let config = rustls::ClientConfig::builder_with_provider(certificates::provider())
        .with_safe_default_protocol_versions()
        .map_err(refused)?;
    Ok(config
        .dangerous()
        .with_custom_certificate_verifier(trust)
        .with_no_client_auth())
}

/// Sends a request once, and reads a response of up to `limit` bytes. Reports the progress of both to `watchdog`.
pub(super) async fn exchange(
    client: &reqwest::Client,
    request: Request<Bytes>,
    limit: u64,
    watchdog: &Watchdog,
) -> Result<Response<Bytes>, ErrorKind> {
    let host = request.uri().host().unwrap_or_default().to_owned();
    // The URL may contain a signature.
    let failed = |error: reqwest::Error| ErrorKind::Unavailable {
        why: format!("{host}: {}", causes(&error.without_url())),
        tries: 1,
    };

    let request = request.map(|content| reporting_body(content, watchdog.clone()));
    let mut received = client
        .execute(request.try_into().map_err(failed)?)
        .await
        .map_err(failed)?;

    let capacity = received.content_length().unwrap_or(0).min(limit);
    let mut body = Vec::with_capacity(usize::try_from(capacity).unwrap_or(0));
    while let Some(piece) = received.chunk().await.map_err(failed)? {
        if (body.len() + piece.len()) as u64 > limit {
            return Err(ErrorKind::Other(format!(
                "the response exceeds {limit} bytes"
            )));
        }
        let steps_before = body.len() / PROGRESS_BYTES;
        body.extend_from_slice(&piece);
        if body.len() / PROGRESS_BYTES > steps_before {
            watchdog.report_progress();
        }
    }
    Ok(Response::from(received).map(|_| body.into()))
}

/// Returns a body that reports progress whenever the connection takes a piece of it.
fn reporting_body(mut content: Bytes, watchdog: Watchdog) -> reqwest::Body {
    // A stream has no known length, so small content stays in memory: its request may lack a `Content-Length` header.
    if content.len() <= PROGRESS_BYTES {
        return content.into();
    }

    let pieces = std::iter::from_fn(move || {
        if content.is_empty() {
            return None;
        }
        watchdog.report_progress();
        let piece = content.split_to(content.len().min(PROGRESS_BYTES));
        Some(Ok::<_, Infallible>(Frame::data(piece)))
    });
    reqwest::Body::wrap(StreamBody::new(stream::iter(pieces)))
}

/// Formats an error and its causes.
fn causes(error: &reqwest::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(std::error::Error::source(error), |it| it.source()) {
        if !text.contains(&cause.to_string()) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

pub(super) fn header<'a>(response: &'a Response<Bytes>, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

/// Returns the raw text of the first XML element with this name.
pub(super) fn element(body: &[u8], name: &str) -> String {
    let text = String::from_utf8_lossy(body);
    let after = text.split_once(&format!("<{name}>")).map(|(_, it)| it);
    after
        .and_then(|it| it.split_once("</"))
        .map_or_default(|(inside, _)| inside.to_owned())
}
