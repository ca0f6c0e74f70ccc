//! Signs the requests to a store, cancels each attempt that makes no progress, and retries transient failures.

use std::fmt::{self, Debug};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use druid_common::clock;
use http::header::{CONTENT_LENGTH, HOST};
use http::{Method, Request, Response};
use tokio::time::sleep;

use super::login::Login;
use super::{error_responses, http_client, redact};
use crate::ErrorKind;
use crate::timeouts::{Retries, Timeouts};
use crate::watchdog::Watchdog;

/// The kernel and proxies buffer an upload, and its progress is invisible from then on. The timeout lets the whole body
/// leave those buffers at this rate in the first attempt, which notices a dead connection soon.
const FIRST_BUFFERED_BYTES_PER_SECOND: u64 = 64 << 10;
/// The rate for the retries, because the link may be slow instead.
const MIN_BUFFERED_BYTES_PER_SECOND: u64 = 16 << 10;

/// AWS and Google document that the completion of a multipart upload can take several minutes. Swift visits every segment
/// when it stores or deletes a manifest. With the default timeouts, this factor allows eight minutes.
const LONG_RUNNING_FACTOR: u32 = 16;

/// Limit for a response unless a larger range was requested. A listing page is smaller than 8 MiB.
const MAX_RESPONSE_BYTES: u64 = 16 << 20;

/// A request that is not signed yet.
#[derive(Clone)]
pub(super) struct Call {
    method: Method,
    url: String,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
    range_bytes: u64,
    is_long_running: bool,
    confirmation: Option<Confirmation>,
}

/// What a response must contain, in addition to a successful status.
#[derive(Clone)]
pub(super) enum Confirmation {
    /// Text that only a complete response has.
    Text(&'static str),
    /// The `md5Hash` of a GCS object, unless the server omits the field.
    Md5Hash(String),
}

impl Confirmation {
    /// Fails with a transient error, so that the request is retried.
    fn check(&self, body: &[u8]) -> Result<(), ErrorKind> {
        let why = match self {
            Self::Text(text) if !String::from_utf8_lossy(body).contains(text) => {
                "truncated response"
            }
            Self::Md5Hash(sent) if md5_hash(body).is_some_and(|stored| stored != *sent) => {
                "the checksum of the stored object differs from the upload"
            }
            Self::Text(_) | Self::Md5Hash(_) => return Ok(()),
        };
        Err(ErrorKind::Unavailable {
            why: why.to_owned(),
            tries: 1,
        })
    }
}

fn md5_hash(resource: &[u8]) -> Option<String> {
    let resource: serde_json::Value = serde_json::from_slice(resource).ok()?;
    Some(resource.get("md5Hash")?.as_str()?.to_owned())
}

impl Call {
    pub(super) fn new(method: Method, url: String) -> Self {
        Self {
            method,
            url,
            headers: Vec::new(),
            body: Bytes::new(),
            range_bytes: 0,
            is_long_running: false,
            confirmation: None,
        }
    }

    /// Appends encoded query parameters.
    pub(super) fn query(mut self, parameters: &str) -> Self {
        let separator = if self.url.contains('?') { '&' } else { '?' };
        self.url = format!("{}{separator}{parameters}", self.url);
        self
    }

    pub(super) fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    pub(super) fn body(self, body: impl Into<Bytes>) -> Self {
        Self {
            body: body.into(),
            ..self
        }
    }

    /// Requests a range that is not empty.
    pub(super) fn range(mut self, range: &Range<u64>) -> Self {
        self.range_bytes = range.end - range.start;
        self.header("range", format!("bytes={}-{}", range.start, range.end - 1))
    }

    /// Marks a request whose duration grows with the size of the object, although it transfers little.
    pub(super) fn long_running(self) -> Self {
        Self {
            is_long_running: true,
            ..self
        }
    }

    pub(super) fn confirmed_by(self, confirmation: Confirmation) -> Self {
        Self {
            confirmation: Some(confirmation),
            ..self
        }
    }

    /// Returns how long an attempt may make no progress.
    fn stall_limit(&self, timeouts: Timeouts, buffered_bytes_per_second: u64) -> Duration {
        if self.is_long_running {
            return timeouts.deadline * LONG_RUNNING_FACTOR;
        }
        let buffered_seconds = self.body.len() as u64 / buffered_bytes_per_second;
        timeouts.deadline + Duration::from_secs(buffered_seconds)
    }

    fn head(&self) -> Result<http::request::Parts, ErrorKind> {
        let invalid = |error: &dyn fmt::Display| {
            ErrorKind::Other(format!("invalid endpoint, container or header: {error}"))
        };
        // The signature must cover the host as it is sent: in lower case, and without a default port.
        let url = reqwest::Url::parse(&self.url).map_err(|it| invalid(&it))?;
        let mut request = Request::builder().method(&self.method).uri(url.as_str());
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        // Some servers also require the length of an empty body.
        if matches!(self.method, Method::PUT | Method::POST) {
            request = request.header(CONTENT_LENGTH, self.body.len());
        }
        Ok(request.body(()).map_err(|it| invalid(&it))?.into_parts().0)
    }
}

/// The HTTP client for one backup store.
pub(super) struct Transport {
    pub(super) client: reqwest::Client,
    /// `None` for an emulator.
    pub(super) login: Option<Box<dyn Login>>,
    pub(super) timeouts: Timeouts,
    pub(super) container: String,
}

impl Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.container)
    }
}

impl Transport {
    /// Returns a successful response, or the response to a range that starts after the end of the object.
    pub(super) async fn send(&self, call: Call) -> Result<Response<Bytes>, ErrorKind> {
        self.send_as(self.login.as_deref(), call).await
    }

    pub(super) async fn send_as(
        &self,
        login: Option<&dyn Login>,
        call: Call,
    ) -> Result<Response<Bytes>, ErrorKind> {
        let mut retries = Retries::new(self.timeouts);
        let mut buffered_rate = FIRST_BUFFERED_BYTES_PER_SECOND;
        loop {
            let watchdog = Watchdog::new(call.stall_limit(self.timeouts, buffered_rate));
            let attempt = Box::pin(self.attempt(login, &call, &watchdog));
            let kind = match watchdog.run(attempt).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(kind)) | Err(kind) => kind,
            };
            tracing::debug!(method = %call.method, container = self.container, why = %kind, "backup store request failed");
            sleep(retries.pause(kind)?).await;
            buffered_rate = MIN_BUFFERED_BYTES_PER_SECOND;
        }
    }

    /// A token can expire or be revoked at any time, so a request whose credential is rejected is repeated once.
    async fn attempt(
        &self,
        login: Option<&dyn Login>,
        call: &Call,
        watchdog: &Watchdog,
    ) -> Result<Response<Bytes>, ErrorKind> {
        let mut rejected = None;
        loop {
            let mut head = call.head()?;
            let credential = match login {
                Some(login) => Some(login.sign(&mut head, rejected).await?),
                None => None,
            };
            // Google rejects this header in HTTP/2.
            head.headers.remove(HOST);
            let secrets = redact::credentials(&head.uri, &head.headers);
            let request = Request::from_parts(head, call.body.clone());
            let response = http_client::exchange(
                &self.client,
                request,
                call.range_bytes.max(MAX_RESPONSE_BYTES),
                watchdog,
            )
            .await?;
            let is_past_end = call.range_bytes > 0
                && response.status() == http::StatusCode::RANGE_NOT_SATISFIABLE;
            if is_past_end || !error_responses::is_failure(&response, &call.method) {
                if let Some(confirmation) = &call.confirmation {
                    confirmation.check(response.body())?;
                }
                return Ok(response);
            }
            let response = response.map(|it| redact::without(&secrets, &it));
            let kind = error_responses::classify(&response, &self.container, clock::now());
            if !matches!(kind, ErrorKind::Credentials(_))
                || credential.is_none()
                || rejected.is_some()
            {
                return Err(kind);
            }
            rejected = credential;
        }
    }
}
