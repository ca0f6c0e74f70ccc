//! OpenStack Swift. A multipart object is a *static large object*: a manifest of segments, which are objects themselves.
//!
//! The segments are `KEY/NUMBER`, as with etcd-backup-restore, so deleting the prefix deletes them, and garbage collection
//! finds those of a killed upload. The manifests of earlier releases reference `.segments/` at the root of the container.

mod listing;
mod lost_segments;

use std::ops::Range;

use bytes::Bytes;
use druid_common::random::random_number;
use http::{Method, Response};
use serde::Deserialize;
use serde_json::json;

use self::listing::ManifestSizes;
use super::checksum::md5_hex;
use super::http_client::header;
use super::keystone::PLACEHOLDER;
use super::protocol::{MultipartUpload, Protocol, encode, encode_path, read_range};
use super::transport::{Call, Transport};
use crate::{ErrorKind, Listed};

#[derive(Debug)]
pub(super) struct Swift {
    http: Transport,
    manifest_sizes: ManifestSizes,
}

impl Swift {
    pub(super) fn new(http: Transport) -> Self {
        Self {
            http,
            manifest_sizes: ManifestSizes::default(),
        }
    }
}

fn is_set(response: &Response<Bytes>, name: &str) -> bool {
    header(response, name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

fn segment(upload: &MultipartUpload<u64>, number: u32) -> String {
    format!("{}/{:06}{number:04}", upload.key, upload.id)
}

impl Protocol for Swift {
    /// The leading digits of the segment numbers. A repeated upload must not overwrite the segments of an existing object.
    type UploadId = u64;

    const REFERENCES_PARTS: bool = true;

    fn http(&self) -> &Transport {
        &self.http
    }

    fn url(&self, key: &str) -> String {
        format!(
            "{PLACEHOLDER}/{}/{}",
            encode(&self.http.container),
            encode_path(key)
        )
    }

    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, ErrorKind> {
        let failure = match read_range(&self.http, self.read(Method::GET, key), range).await {
            Ok(content) => return Ok(content),
            Err(failure) => failure,
        };

        if lost_segments::is_cause_of(self, key, &failure).await == Ok(true) {
            return Err(ErrorKind::MissingSegment);
        }
        Err(failure)
    }

    fn put(&self, key: &str, content: Bytes) -> Call {
        Call::new(Method::PUT, self.url(key))
            .header("etag", md5_hex(&content))
            .body(content)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Listed>, ErrorKind> {
        listing::list(self, prefix).await
    }

    /// A plain deletion would leave the segments, and `multipart-manifest=delete` does not delete an ordinary object.
    async fn delete(&self, key: &str) -> Result<(), ErrorKind> {
        let is_manifest = match self.http.send(self.read(Method::HEAD, key)).await {
            Ok(found) => is_set(&found, "x-static-large-object"),
            // Ceph still lists a manifest that has lost its segments.
            Err(ErrorKind::NotFound) => false,
            Err(kind) => return Err(kind),
        };

        let call = Call::new(Method::DELETE, self.url(key));
        if is_manifest {
            let call = call
                .query("multipart-manifest=delete")
                .header("accept", "application/json")
                .long_running();
            return outcome(self.http.send(call).await?.body());
        }
        self.http.send(call).await.map(drop)
    }

    async fn begin(&self, _: &str) -> Result<u64, ErrorKind> {
        // A segment number has 32 bits.
        Ok(random_number() % 400_000)
    }

    async fn put_part(
        &self,
        upload: &MultipartUpload<u64>,
        number: u32,
        content: Bytes,
    ) -> Result<String, ErrorKind> {
        let (key, bytes) = (segment(upload, number), content.len());
        let response = self.http.send(self.put(&key, content)).await?;
        let (path, etag) = (
            format!("/{}/{key}", self.http.container),
            header(&response, "etag").map(|it| it.trim_matches('"')),
        );
        Ok(json!({ "path": path, "etag": etag, "size_bytes": bytes }).to_string())
    }

    fn complete(&self, upload: &MultipartUpload<u64>, entries: &[String]) -> Call {
        // The request has no `ETag`, which has another meaning for a manifest. Swift verifies that of each entry.
        Call::new(Method::PUT, self.url(&upload.key))
            .query("multipart-manifest=put")
            .body(format!("[{}]", entries.join(",")))
    }

    async fn abort(&self, upload: &MultipartUpload<u64>, parts: u32) -> Result<(), ErrorKind> {
        for number in 1..=parts {
            match self
                .http
                .send(Call::new(
                    Method::DELETE,
                    self.url(&segment(upload, number)),
                ))
                .await
            {
                Ok(_) | Err(ErrorKind::NotFound) => {}
                Err(kind) => return Err(kind),
            }
        }
        Ok(())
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
