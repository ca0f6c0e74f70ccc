//! The HTTP transport for all remote stores: a timeout per attempt, retries with backoff, and the conversion of error
//! responses into [`ErrorKind`].
//!
//! Requests and responses are buffered in memory, as they are no larger than an upload part or a requested range. A
//! dropped connection therefore repeats one part, not the entire object.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use druid_common::clock;
use futures_util::stream;
use http::header::{CONTENT_LENGTH, RANGE};
use http::{Method, Request, Response, StatusCode};
use hyper::body::{Body, Frame, SizeHint};
use opendal::{Buffer, HttpBody, HttpTransport};

use super::alibaba::Signer;
use super::causes::causes;
use super::keystone::Keystone;
use super::{error_responses, pages, redact, response_metadata};
use crate::store::ErrorKind;
use crate::store::timeouts::Timeouts;

/// A transfer that is slower than this times out.
const MIN_BYTES_PER_SECOND: u64 = 128 << 10;

/// Limit for a response unless a larger range was requested. A listing page is smaller than 8 MiB.
const MAX_RESPONSE_BYTES: u64 = 16 << 20;

/// The HTTP client for one backup store.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    client: reqwest::Client,
    timeouts: Timeouts,
    container: String,
    keystone: Option<Arc<Keystone>>,
    signer: Option<Arc<Signer>>,
}

enum AttemptOutcome {
    Answer(StatusCode, http::HeaderMap, Bytes),
    Retry(String),
}

impl Transport {
    /// Connects when first used.
    pub(crate) fn new(client: reqwest::Client, container: String, timeouts: Timeouts) -> Self {
        Self {
            client,
            timeouts,
            container,
            keystone: None,
            signer: None,
        }
    }

    /// Signs every request with `signer`.
    pub(crate) fn with_signer(mut self, signer: Option<Signer>) -> Self {
        self.signer = signer.map(Arc::new);
        self
    }

    /// Takes the token and the endpoint of every request from Keystone.
    pub(crate) fn with_keystone(mut self, keystone: Keystone) -> Self {
        self.keystone = Some(Arc::new(keystone));
        self
    }

    /// Sends a request and retries transient failures.
    pub(super) async fn send(
        &self,
        request: &Request<Buffer>,
    ) -> Result<Response<Bytes>, ErrorKind> {
        let deadline = self.timeouts.deadline + allowance(request);
        let mut failed = 0;
        loop {
            let tried = tokio::time::timeout(deadline, self.once(request)).await;
            failed += 1;
            let why = match tried {
                Ok(Ok(AttemptOutcome::Answer(status, headers, body))) => {
                    return answer(request.method(), status, headers, body, &self.container);
                }
                Ok(Ok(AttemptOutcome::Retry(why))) => Some(why),
                Ok(Err(kind)) => return Err(kind),
                Err(_) => None,
            };
            match self.timeouts.pause(failed) {
                Some(pause) => {
                    tracing::debug!(
                        method = %request.method(),
                        host = request.uri().host().unwrap_or_default(),
                        path = request.uri().path(),
                        failed,
                        why = why.as_deref().unwrap_or("timed out"),
                        "retrying backup store request"
                    );
                    tokio::time::sleep(pause).await;
                }
                None => {
                    return Err(match why {
                        Some(why) => ErrorKind::Unavailable { why, tries: failed },
                        None => ErrorKind::TimedOut {
                            seconds: deadline.as_secs(),
                            tries: failed,
                        },
                    });
                }
            }
        }
    }

    async fn once(&self, request: &Request<Buffer>) -> Result<AttemptOutcome, ErrorKind> {
        let mut url = request.uri().to_string();
        let mut headers = match &self.signer {
            Some(signer) => signer.headers(request).await?,
            None => request.headers().clone(),
        };
        let token = match &self.keystone {
            Some(keystone) => match keystone.token(&self.client).await {
                Ok(token) => {
                    token.apply(&mut url, &mut headers);
                    Some(token)
                }
                Err(ErrorKind::Unavailable { why, .. }) => return Ok(AttemptOutcome::Retry(why)),
                Err(kind) => return Err(kind),
            },
            None => None,
        };
        let mut sent = self
            .client
            .request(request.method().clone(), url)
            .headers(headers.clone());
        let credentials = redact::credentials(request.uri(), &headers);
        let body = request.body();
        if !body.is_empty() {
            sent = sent.body(reqwest::Body::wrap(BufferBody(body.clone())));
        }
        let mut got = match sent.send().await {
            Ok(got) => got,
            Err(error) => return Ok(AttemptOutcome::Retry(causes(error))),
        };
        let (status, headers) = (got.status(), got.headers().clone());
        let longest = range_length(request).unwrap_or(0).max(MAX_RESPONSE_BYTES);
        let length = match request.method() {
            &Method::HEAD => None,
            _ => got.content_length(),
        };
        let capacity = length.unwrap_or(0).min(longest);
        let mut body = BytesMut::with_capacity(usize::try_from(capacity).unwrap_or(0));
        loop {
            match got.chunk().await {
                Ok(Some(piece)) if (body.len() + piece.len()) as u64 > longest => {
                    let why = format!("the response exceeds {longest} bytes");
                    return Err(ErrorKind::Other(why));
                }
                Ok(Some(piece)) => body.extend_from_slice(&piece),
                Ok(None) => break,
                Err(error) => return Ok(AttemptOutcome::Retry(causes(error))),
            }
        }
        if length.is_some_and(|length| length != body.len() as u64) {
            return Ok(AttemptOutcome::Retry("truncated response".to_owned()));
        }
        if let (StatusCode::UNAUTHORIZED, Some(keystone), Some(token)) =
            (status, &self.keystone, &token)
            && keystone.forget(token).await
        {
            return Ok(AttemptOutcome::Retry("the token has expired".to_owned()));
        }
        let body = if status.is_success() {
            body.freeze()
        } else {
            redact::without(&credentials, &body)
        };
        let (method, uri) = (request.method(), request.uri());
        let late = || error_responses::late(method, uri, status, &headers, &body);
        match error_responses::temporary(status, &headers, &body).or_else(late) {
            Some(why) => Ok(AttemptOutcome::Retry(why)),
            None => Ok(AttemptOutcome::Answer(status, headers, body)),
        }
    }
}

impl HttpTransport for Transport {
    async fn fetch(&self, request: Request<Buffer>) -> opendal::Result<Response<HttpBody>> {
        let (method, uri) = (request.method(), request.uri());
        response_metadata::ask(method, uri).map_err(failed)?;
        let answer = self.send(&request).await.map_err(failed)?;
        let (mut parts, body) = answer.into_parts();
        if parts.status.is_success() {
            pages::check(method, uri, &body).map_err(failed)?;
        }
        response_metadata::record(&parts.headers, &body);
        parts.extensions.insert(request.uri().clone());
        let length = (*request.method() != Method::HEAD).then_some(body.len() as u64);
        let whole = stream::iter((!body.is_empty()).then(|| Ok(Buffer::from(body))));
        Ok(Response::from_parts(parts, HttpBody::new(whole, length)))
    }
}

/// Wraps an [`ErrorKind`] so that it survives the passage through opendal.
fn failed(kind: ErrorKind) -> opendal::Error {
    opendal::Error::new(opendal::ErrorKind::Unexpected, kind.to_string()).set_source(kind)
}

/// Builds the response for opendal. Rejections with a provider-independent meaning become errors here.
fn answer(
    method: &Method,
    status: StatusCode,
    headers: http::HeaderMap,
    body: Bytes,
    container: &str,
) -> Result<Response<Bytes>, ErrorKind> {
    if let Some(kind) = error_responses::kind(status, &headers, &body, container, clock::now()) {
        return Err(kind);
    }
    let mut answer = Response::new(body);
    *answer.status_mut() = status;
    *answer.headers_mut() = headers;
    if *method != Method::HEAD {
        // The HTTP client may have decompressed the body.
        let length = answer.body().len();
        answer.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    Ok(answer)
}

/// Returns the length of the requested range.
fn range_length(request: &Request<Buffer>) -> Option<u64> {
    let range = request.headers().get(RANGE)?.to_str().ok()?;
    let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
    let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
    Some(last.saturating_sub(first).saturating_add(1))
}

/// Returns the extra time allowed for transferring the request and response bodies.
fn allowance(request: &Request<Buffer>) -> Duration {
    let sent = request.body().len() as u64;
    let bytes = sent.saturating_add(range_length(request).unwrap_or(0));
    Duration::from_millis(bytes.saturating_mul(1000) / MIN_BYTES_PER_SECOND)
}

/// A request body that sends its buffers without copying.
struct BufferBody(Buffer);

impl Body for BufferBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Poll::Ready(self.0.next().map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.len() as u64)
    }
}
