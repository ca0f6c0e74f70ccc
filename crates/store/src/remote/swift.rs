//! OpenStack Swift. A multipart object is a *static large object*: a manifest of segments, which are objects themselves.
//!
//! The segments are `KEY/NUMBER`, as with etcd-backup-restore, so deleting the prefix deletes them, and garbage collection
//! finds those of a killed upload. The manifests of earlier releases reference `.segments/` at the root of the container.

use bytes::Bytes;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::json;

use super::http_client::header;
use super::keystone::PLACEHOLDER;
use super::protocol::{MultipartUpload, Protocol, encode, encode_path, json_page, paginate};
use super::transport::{Call, Transport};
use crate::timeouts::random_number;
use crate::{ErrorKind, Listed};

#[derive(Debug)]
pub(super) struct Swift(pub(super) Transport);

#[derive(Deserialize)]
struct Entry {
    name: String,
    bytes: u64,
    /// In UTC. Only Ceph appends the `Z`.
    #[serde(default)]
    last_modified: String,
}

fn segment(upload: &MultipartUpload<u64>, number: u32) -> String {
    format!("{}/{:06}{number:04}", upload.key, upload.id)
}

impl Protocol for Swift {
    /// The leading digits of the segment numbers. A repeated upload must not overwrite the segments of an existing object.
    type UploadId = u64;

    const REFERENCES_PARTS: bool = true;

    fn http(&self) -> &Transport {
        &self.0
    }

    fn url(&self, key: &str) -> String {
        format!(
            "{PLACEHOLDER}/{}/{}",
            encode(&self.0.container),
            encode_path(key)
        )
    }

    fn put(&self, key: &str, content: Bytes) -> Call {
        Call::new(Method::PUT, self.url(key)).body(content)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Listed>, ErrorKind> {
        let (first, mut all) = (self.read(Method::GET, "").query("format=json"), Vec::new());
        let pages = paginate(&self.0, first, prefix, |response| {
            if response.status() == StatusCode::NO_CONTENT {
                return Ok(None);
            }
            let page: Vec<Entry> = json_page(response.body())?;
            let cursor = page.last().map(|it| format!("marker={}", encode(&it.name)));
            all.extend(page.into_iter().map(|it| {
                let uploaded = format!("{}Z", it.last_modified.trim_end_matches('Z'));
                // The manifests of etcd-backup-restore are listed as empty.
                Listed::new(
                    it.name,
                    Some(it.bytes).filter(|it| *it > 0),
                    uploaded.parse().ok(),
                )
            }));
            Ok(cursor)
        });
        pages.await.map(|()| all)
    }

    /// A plain deletion would leave the segments, and `multipart-manifest=delete` does not delete an ordinary object.
    async fn delete(&self, key: &str) -> Result<(), ErrorKind> {
        let found = self.0.send(self.read(Method::HEAD, key)).await?;
        let call = Call::new(Method::DELETE, self.url(key));
        if header(&found, "x-static-large-object").is_some_and(|it| it.eq_ignore_ascii_case("true"))
        {
            let call = call
                .query("multipart-manifest=delete")
                .header("accept", "application/json");
            return outcome(self.0.send(call).await?.body());
        }
        self.0.send(call).await.map(drop)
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
        let response = self.0.send(self.put(&key, content)).await?;
        let (path, etag) = (
            format!("/{}/{key}", self.0.container),
            header(&response, "etag").map(|it| it.trim_matches('"')),
        );
        Ok(json!({ "path": path, "etag": etag, "size_bytes": bytes }).to_string())
    }

    fn complete(&self, upload: &MultipartUpload<u64>, entries: &[String]) -> Call {
        self.put(&upload.key, format!("[{}]", entries.join(",")).into())
            .query("multipart-manifest=put")
    }

    async fn abort(&self, upload: &MultipartUpload<u64>, parts: u32) -> Result<(), ErrorKind> {
        for number in 1..=parts {
            match self
                .0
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
