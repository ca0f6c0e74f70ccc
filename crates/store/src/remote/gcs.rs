//! Google Cloud Storage: the JSON API, and the XML API for multipart uploads.

use std::collections::BTreeMap;

use bytes::Bytes;
use druid_backup_core::leftovers::MAX_UPLOAD_DURATION;
use druid_backup_core::names::Name;
use druid_backup_core::versions::Versioning;
use druid_common::clock;
use http::Method;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use super::checksum::Checksum;
use super::protocol::{EXCLUDE, MultipartUpload, Protocol, encode, json_page, paginate, xml_page};
use super::transport::{Call, Confirmation, Transport};
use super::xml_upload;
use crate::credentials::GcsAccount;
use crate::exclusions::ExcludeTag;
use crate::{ErrorKind, Listed};

#[derive(Debug)]
pub(super) struct Gcs {
    http: Transport,
    service: String,
}

#[derive(Deserialize)]
#[serde(tag = "kind")]
enum Page {
    #[serde(rename = "storage#objects", rename_all = "camelCase")]
    Objects {
        items: Option<Vec<Resource>>,
        next_page_token: Option<String>,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Resource {
    name: String,
    size: Option<String>,
    time_created: Option<Timestamp>,
    retention_expiration_time: Option<Timestamp>,
    #[serde(default)]
    metadata: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
struct Uploads {
    #[serde(default, rename = "Upload")]
    all: Vec<IncompleteUpload>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct IncompleteUpload {
    key: String,
    upload_id: String,
    initiated: Timestamp,
}

impl From<Resource> for Listed {
    fn from(it: Resource) -> Self {
        let exclude_tag = match it.metadata.get(EXCLUDE) {
            Some(value) if value == "true" => ExcludeTag::Present,
            Some(_) | None => ExcludeTag::Absent,
        };
        Self {
            key: it.name,
            bytes: it.size.and_then(|it| it.parse().ok()),
            uploaded: it.time_created,
            immutable_until: it.retention_expiration_time,
            exclude_tag,
        }
    }
}

impl Gcs {
    pub(super) fn new(http: Transport, account: &GcsAccount) -> Self {
        let service = account
            .endpoint
            .as_deref()
            .unwrap_or("https://storage.googleapis.com");
        Self {
            http,
            service: service.to_owned(),
        }
    }

    /// Deletes the parts that killed processes have left beside `key`. Gardener's buckets have no lifecycle rule for them.
    async fn abort_abandoned_uploads(&self, key: &str) -> Result<(), ErrorKind> {
        let directory = key.trim_end_matches(|it| it != '/');
        let call = self
            .xml(Method::GET, "")
            .query(&format!("uploads&prefix={}", encode(directory)));
        let uploads: Uploads = xml_page(self.http.send(call).await?.body())?;
        for it in uploads.all {
            let is_snapshot = it
                .key
                .strip_prefix(directory)
                .is_some_and(|name| Name::parse(name).is_ok());
            if is_snapshot && clock::now().duration_since(it.initiated) > MAX_UPLOAD_DURATION {
                let id = format!("uploadId={}", encode(&it.upload_id));
                self.abort(&MultipartUpload { key: it.key, id }, 0).await?;
            }
        }
        Ok(())
    }

    fn bucket(&self) -> String {
        format!("{}/storage/v1/b/{}", self.service, self.http.container)
    }

    fn resource(&self, key: &str) -> String {
        format!("{}/o/{}", self.bucket(), encode(key))
    }

    fn xml(&self, method: Method, key: &str) -> Call {
        Call::new(
            method,
            format!("{}/{}/{}", self.service, self.http.container, encode(key)),
        )
    }
}

impl Protocol for Gcs {
    type UploadId = String;

    fn http(&self) -> &Transport {
        &self.http
    }

    fn url(&self, key: &str) -> String {
        self.resource(key) + "?alt=media"
    }

    fn put(&self, key: &str, content: Bytes) -> Call {
        let url = format!(
            "{}/upload/storage/v1/b/{}/o?uploadType=media&name={}",
            self.service,
            self.http.container,
            encode(key)
        );

        // A server that verifies the header stores no damaged object. Any other server reports what it has stored.
        let digest = Checksum::Md5.base64(&content);
        Call::new(Method::POST, url)
            .header("x-goog-hash", format!("md5={digest}"))
            .body(content)
            .confirmed_by(Confirmation::Md5Hash(digest))
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Listed>, ErrorKind> {
        let (first, mut all) = (Call::new(Method::GET, self.bucket() + "/o"), Vec::new());
        let pages = paginate(&self.http, first, prefix, |response| {
            let Page::Objects {
                items,
                next_page_token,
            } = json_page(response.body())?;
            all.extend(items.into_iter().flatten().map(Listed::from));
            Ok(next_page_token
                .filter(|it| !it.is_empty())
                .map(|it| format!("pageToken={}", encode(&it))))
        });
        pages.await.map(|()| all)
    }

    async fn delete(&self, key: &str) -> Result<(), ErrorKind> {
        self.http
            .send(Call::new(Method::DELETE, self.resource(key)))
            .await
            .map(drop)
    }

    async fn begin(&self, key: &str) -> Result<String, ErrorKind> {
        if let Err(why) = self.abort_abandoned_uploads(key).await {
            tracing::warn!(%why, "cannot delete the parts of abandoned uploads");
        }
        xml_upload::begin(&self.http, self.xml(Method::POST, key), Checksum::Md5).await
    }

    async fn put_part(
        &self,
        upload: &MultipartUpload<String>,
        number: u32,
        content: Bytes,
    ) -> Result<String, ErrorKind> {
        let call = self.xml(Method::PUT, &upload.key).query(&upload.id);
        xml_upload::put_part(&self.http, call, Checksum::Md5, number, content).await
    }

    fn complete(&self, upload: &MultipartUpload<String>, entries: &[String]) -> Call {
        xml_upload::complete(
            self.xml(Method::POST, &upload.key).query(&upload.id),
            entries,
        )
    }

    async fn abort(&self, upload: &MultipartUpload<String>, _: u32) -> Result<(), ErrorKind> {
        let call = self.xml(Method::DELETE, &upload.key).query(&upload.id);
        self.http.send(call).await.map(drop)
    }

    async fn head(&self, key: &str) -> Result<Listed, ErrorKind> {
        let response = self
            .http
            .send(Call::new(Method::GET, self.resource(key)))
            .await?;
        json_page::<Resource>(response.body()).map(Listed::from)
    }

    async fn versioning(&self, _: &str) -> Result<Versioning, ErrorKind> {
        let response = self
            .http
            .send(Call::new(Method::GET, self.bucket()))
            .await?;
        let is_enabled = json_page::<Value>(response.body())?["versioning"]["enabled"] == true;
        Ok(if is_enabled {
            Versioning::Unmanaged
        } else {
            Versioning::Disabled
        })
    }
}
