//! Deletes objects from Swift. A static large object is a manifest of segments, which are objects themselves. A plain
//! deletion removes only the manifest and leaves segments that are still billed. `multipart-manifest=delete` removes
//! the segments first, but has no effect on ordinary objects (see "Static Large Objects" in the Swift documentation).

use http::{Method, Request, Response, StatusCode};
use opendal::Buffer;
use serde::Deserialize;

use super::http::Transport;
use super::keystone::PLACEHOLDER;
use crate::store::ErrorKind;

/// The header that identifies a manifest.
const IS_LIST: &str = "x-static-large-object";

#[derive(Clone, Debug)]
pub(crate) struct Deletes {
    transport: Transport,
    container: String,
}

impl Deletes {
    /// Requires a transport that resolves the endpoint through Keystone.
    pub(crate) fn new(transport: Transport, container: String) -> Self {
        Self {
            transport,
            container,
        }
    }

    /// Deletes an object and its segments. A missing object is not an error.
    pub(crate) async fn delete(&self, key: &str) -> Result<(), ErrorKind> {
        let found = self.ask(Method::HEAD, key, "").await?;
        let is_list = found.headers().get(IS_LIST);
        let is_list = is_list.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"true"));
        let query = if is_list {
            "?multipart-manifest=delete"
        } else {
            ""
        };
        let answer = match found.status() {
            StatusCode::NOT_FOUND => return Ok(()),
            _ => self.ask(Method::DELETE, key, query).await?,
        };
        match answer.status() {
            StatusCode::NOT_FOUND => Ok(()),
            status if status.is_success() && is_list => outcome(answer.body()),
            status if status.is_success() => Ok(()),
            status => Err(ErrorKind::Other(format!("the store returned {status}"))),
        }
    }

    async fn ask(
        &self,
        method: Method,
        key: &str,
        query: &str,
    ) -> Result<Response<bytes::Bytes>, ErrorKind> {
        let key = opendal::raw::percent_encode_path(key);
        let request = Request::builder()
            .method(method)
            .uri(format!("{PLACEHOLDER}/{}/{key}{query}", self.container))
            .header(http::header::ACCEPT, "application/json")
            .body(Buffer::new());
        let request = request.map_err(|error| ErrorKind::Other(error.to_string()))?;
        self.transport.send(&request).await
    }
}

/// The result of a bulk deletion. Swift sends the HTTP status before the result is known.
#[derive(Deserialize)]
struct Outcome {
    #[serde(rename = "Response Status")]
    status: String,
    #[serde(rename = "Errors", default)]
    errors: Vec<(String, String)>,
}

fn outcome(body: &[u8]) -> Result<(), ErrorKind> {
    let outcome: Outcome = serde_json::from_slice(body).map_err(|error| {
        ErrorKind::Other(format!("invalid deletion response from Swift: {error}"))
    })?;
    if let Some((object, why)) = outcome.errors.first() {
        let why = why.lines().next().unwrap_or_default();
        return Err(ErrorKind::Other(format!("{object}: {why}")));
    }
    // The status is also "200 OK" if some segments were already deleted.
    if outcome.status.starts_with("200") {
        return Ok(());
    }
    Err(ErrorKind::Other(outcome.status))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_deletion_is_detected_in_a_success_response() {
        let done = br#"  {"Number Not Found": 1, "Response Status": "200 OK", "Response Body": "",
            "Number Deleted": 3, "Errors": []}"#;
        assert_eq!(outcome(done), Ok(()));
        let held = br#"{"Response Status": "400 Bad Request", "Response Body": "",
            "Number Deleted": 2, "Errors": [["/backups/a", "403 Forbidden\nno"]]}"#;
        let message = ErrorKind::Other("/backups/a: 403 Forbidden".to_owned());
        assert_eq!(outcome(held), Err(message));
        let broken = br#"{"Response Status": "500 Internal Error", "Number Deleted": 0}"#;
        let message = ErrorKind::Other("500 Internal Error".to_owned());
        assert_eq!(outcome(broken), Err(message));
        assert!(outcome(b"").is_err());
    }
}
