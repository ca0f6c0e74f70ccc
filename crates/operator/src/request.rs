//! Requests to the API server, with a timeout and with errors that name the operation.

use std::time::Duration;

use thiserror::Error;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
pub(crate) enum ApiError {
    /// The API server rejected the request, or was unreachable.
    #[error("{what}: {}", describe(source))]
    Kube {
        what: &'static str,
        source: Box<kube::Error>,
    },
    #[error("{0}: the API server did not respond within 10 s")]
    Deadline(&'static str),
}

impl ApiError {
    /// Returns whether the API server has rejected the request in a way that a retry does not change.
    pub(super) fn is_rejection(&self) -> bool {
        matches!(self.status(), Some(400 | 403 | 404 | 422))
    }

    /// Returns whether a precondition has failed, or the object to create already exists.
    pub(crate) fn is_conflict(&self) -> bool {
        self.status() == Some(409)
    }

    /// Returns whether a creation was denied because its namespace is being deleted.
    pub(crate) fn is_namespace_terminating(&self) -> bool {
        let details = self.response().and_then(|status| status.details.as_ref());
        let mut causes = details.into_iter().flat_map(|details| &details.causes);
        causes.any(|cause| cause.reason == "NamespaceTerminating")
    }

    /// Returns the HTTP status code, if the API server responded.
    pub(crate) fn status(&self) -> Option<u16> {
        self.response().map(|status| status.code)
    }

    fn response(&self) -> Option<&kube::core::Status> {
        let Self::Kube { source, .. } = self else {
            return None;
        };
        if let kube::Error::Api(status) = source.as_ref() {
            Some(status)
        } else {
            None
        }
    }
}

/// Formats an error without the rest of the API server's Status object.
fn describe(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error {
        format!("{} ({})", status.message, status.code)
    } else {
        chain(error)
    }
}

/// Formats an error with its causes, because the outermost error rarely has any detail.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let more = cause.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        next = cause.source();
    }
    text
}

/// Awaits a request with a timeout. `what` names the operation in errors.
pub(crate) async fn with_timeout<T>(
    what: &'static str,
    request: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, ApiError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(ApiError::Kube {
            what,
            source: Box::new(error),
        }),
        Err(_) => Err(ApiError::Deadline(what)),
    }
}

/// Treats 404 Not Found as success.
pub(crate) fn ignore_not_found(answer: Result<(), ApiError>) -> Result<(), ApiError> {
    match answer {
        Err(error) if error.status() == Some(404) => Ok(()),
        answer => answer,
    }
}
