//! Block blobs in Azure Blob Storage.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use druid_common::random::random_number;
use http::Method;
use serde::Deserialize;

use super::checksum::Checksum;
use super::protocol::{
    EXCLUDE, MultipartUpload, Protocol, encode, encode_path, http_date, paginate, read_exclude_tag,
    xml_page,
};
use super::transport::{Call, Transport};
use crate::credentials::AbsAccount;
use crate::exclusions::ExcludeTag;
use crate::site::Site;
use crate::{ErrorKind, Listed};

const API_VERSION: &str = "2022-11-02";

/// The role Storage Blob Data Contributor lacks this permission.
const READ_TAGS: &str = "Microsoft.Storage/storageAccounts/blobServices/containers/blobs/tags/read";

#[derive(Debug)]
pub(super) struct Azure {
    http: Transport,
    service: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    blobs: Blobs,
    #[serde(default)]
    next_marker: String,
}

#[derive(Deserialize)]
struct Blobs {
    #[serde(default, rename = "Blob")]
    all: Vec<Blob>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Blob {
    name: String,
    properties: Properties,
    tags: Option<Tags>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Tags {
    tag_set: TagSet,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TagSet {
    tag: Vec<Tag>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tag {
    key: String,
    #[serde(default)]
    value: String,
}

#[derive(Deserialize)]
struct Properties {
    #[serde(rename = "Content-Length")]
    bytes: Option<u64>,
    #[serde(default, rename = "Last-Modified")]
    modified: String,
    #[serde(default, rename = "TagCount")]
    tags: u32,
}

impl Blob {
    fn exclude_tag(&self) -> ExcludeTag {
        let excludes = |tag: &Tag| tag.key == EXCLUDE && tag.value == "true";
        match &self.tags {
            Some(tags) if tags.tag_set.tag.iter().any(excludes) => ExcludeTag::Present,
            None if self.properties.tags > 0 => ExcludeTag::NotListed,
            Some(_) | None => ExcludeTag::Absent,
        }
    }
}

impl Azure {
    pub(super) fn new(http: Transport, site: &Site, account: &AbsAccount) -> Self {
        let service = site.endpoint.as_ref().unwrap_or(&account.endpoint);
        Self {
            http,
            service: service.trim_end_matches('/').to_owned(),
        }
    }

    async fn list_with(&self, parameters: &str, prefix: &str) -> Result<Vec<Listed>, ErrorKind> {
        let url = format!(
            "{}/{}?restype=container&comp=list{parameters}",
            self.service, self.http.container
        );
        let mut all = Vec::new();
        let pages = paginate(&self.http, call(Method::GET, url), prefix, |response| {
            let Page { blobs, next_marker } = xml_page(response.body())?;
            all.extend(blobs.all.into_iter().map(|it| Listed {
                exclude_tag: it.exclude_tag(),
                ..Listed::new(
                    it.name,
                    it.properties.bytes,
                    http_date(&it.properties.modified),
                )
            }));
            Ok((!next_marker.is_empty()).then(|| format!("marker={}", encode(&next_marker))))
        });
        pages.await.map(|()| all)
    }
}

fn call(method: Method, url: String) -> Call {
    Call::new(method, url).header("x-ms-version", API_VERSION)
}

impl Protocol for Azure {
    /// A random number, which separates the blocks of two uploads to one blob.
    type UploadId = u64;

    fn http(&self) -> &Transport {
        &self.http
    }

    fn url(&self, key: &str) -> String {
        format!(
            "{}/{}/{}",
            self.service,
            self.http.container,
            encode_path(key)
        )
    }

    fn read(&self, method: Method, key: &str) -> Call {
        call(method, self.url(key))
    }

    fn put(&self, key: &str, content: Bytes) -> Call {
        let call = call(Method::PUT, self.url(key)).header("x-ms-blob-type", "BlockBlob");
        Checksum::Md5.attach(call, content)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Listed>, ErrorKind> {
        match self.list_with("&include=tags", prefix).await {
            Err(ErrorKind::Denied(_) | ErrorKind::Unsupported(_) | ErrorKind::Rejected(_)) => {
                self.list_with("", prefix).await
            }
            listed => listed,
        }
    }

    async fn delete(&self, key: &str) -> Result<(), ErrorKind> {
        self.http
            .send(call(Method::DELETE, self.url(key)))
            .await
            .map(drop)
    }

    async fn begin(&self, _: &str) -> Result<u64, ErrorKind> {
        Ok(random_number())
    }

    async fn put_part(
        &self,
        upload: &MultipartUpload<u64>,
        number: u32,
        content: Bytes,
    ) -> Result<String, ErrorKind> {
        // All block IDs of a blob must have one length, including those that an earlier release has left.
        let block =
            BASE64_STANDARD.encode([upload.id, number.into()].map(u64::to_be_bytes).concat());
        let call = call(Method::PUT, self.url(&upload.key))
            .query(&format!("comp=block&blockid={}", encode(&block)));
        self.http.send(Checksum::Md5.attach(call, content)).await?;
        Ok(format!("<Latest>{block}</Latest>"))
    }

    fn complete(&self, upload: &MultipartUpload<u64>, entries: &[String]) -> Call {
        let blocks = format!("<BlockList>{}</BlockList>", entries.concat());
        let call = call(Method::PUT, self.url(&upload.key)).query("comp=blocklist");
        Checksum::Md5.attach(call, blocks.into())
    }

    /// Azure has no such operation, and deletes uncommitted blocks after a week.
    async fn abort(&self, _: &MultipartUpload<u64>, _: u32) -> Result<(), ErrorKind> {
        Ok(())
    }

    async fn is_excluded(&self, key: &str) -> Result<bool, ErrorKind> {
        let call = self.read(Method::GET, key).query("comp=tags");
        read_exclude_tag(&self.http, call, READ_TAGS).await
    }

    fn list_buckets(&self) -> Option<Call> {
        Some(call(Method::GET, format!("{}/?comp=list", self.service)))
    }
}
