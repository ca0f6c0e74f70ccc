//! The operations that each provider implements, and the parsing that the providers share.

use std::collections::BTreeSet;
use std::fmt::{Debug, Display};
use std::ops::Range;

use bytes::Bytes;
use druid_backup_core::versions::Versioning;
use druid_util::lines::excerpt;
use http::header::CONTENT_RANGE;
use http::{Method, StatusCode};
use jiff::Timestamp;
use jiff::fmt::rfc2822;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

use super::http_client::{element, header};
use super::transport::{Call, Transport};
use crate::{ErrorKind, Listed};

/// etcd-backup-restore excludes a snapshot from restores if this tag is `true`.
pub(super) const EXCLUDE: &str = "x-etcd-snapshot-exclude";

/// A page has at least 1,000 objects.
const MAX_PAGES: usize = 2000;

/// Signatures require that only the unreserved characters of RFC 3986 stay unencoded.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The future of a provider's operation.
pub(super) trait Operation<T>: Future<Output = Result<T, ErrorKind>> + Send {}

impl<T, F: Future<Output = Result<T, ErrorKind>> + Send> Operation<T> for F {}

/// A multipart upload in progress.
#[derive(Debug)]
pub(super) struct MultipartUpload<Id> {
    pub(super) key: String,
    pub(super) id: Id,
}

pub(super) trait Protocol: Debug + Send + Sync + 'static {
    type UploadId: Send + Sync;

    /// Whether the completed object references its parts, so that [`Self::abort`] would destroy it.
    const REFERENCES_PARTS: bool = false;

    fn http(&self) -> &Transport;

    /// Returns the URL of an object's content.
    fn url(&self, key: &str) -> String;

    /// Returns a GET or HEAD request for an object.
    fn read(&self, method: Method, key: &str) -> Call {
        Call::new(method, self.url(key))
    }

    /// See [`crate::Store::get`].
    fn get(&self, key: &str, range: Range<u64>) -> impl Operation<Bytes> {
        read_range(self.http(), self.read(Method::GET, key), range)
    }

    /// Returns the request that stores an object of one part, with its checksum.
    fn put(&self, key: &str, content: Bytes) -> Call;

    fn list(&self, prefix: &str) -> impl Operation<Vec<Listed>>;

    fn delete(&self, key: &str) -> impl Operation<()>;

    fn begin(&self, key: &str) -> impl Operation<Self::UploadId>;

    /// Stores a part with its checksum, and returns its entry for [`Self::complete`]. Numbers start at 1.
    fn put_part(
        &self,
        upload: &MultipartUpload<Self::UploadId>,
        number: u32,
        content: Bytes,
    ) -> impl Operation<String>;

    /// Returns the request that makes the object visible.
    fn complete(&self, upload: &MultipartUpload<Self::UploadId>, entries: &[String]) -> Call;

    /// Deletes the parts that may have been stored.
    fn abort(&self, upload: &MultipartUpload<Self::UploadId>, parts: u32) -> impl Operation<()>;

    fn head(&self, key: &str) -> impl Operation<Listed> {
        async move {
            let response = self.http().send(self.read(Method::HEAD, key)).await?;
            let of_s3 = header(&response, "x-amz-object-lock-retain-until-date")
                .and_then(|it| it.parse().ok());
            let of_azure =
                header(&response, "x-ms-immutability-policy-until-date").and_then(http_date);
            let bytes = header(&response, "content-length").and_then(|it| it.parse().ok());
            Ok(Listed {
                immutable_until: of_s3.or(of_azure),
                ..Listed::new(key.to_owned(), bytes, None)
            })
        }
    }

    /// See [`crate::Store::versioning`].
    fn versioning(&self, key: &str) -> impl Operation<Versioning> {
        async move {
            let response = self.http().send(self.read(Method::HEAD, key)).await?;
            // The header is `x-amz-version-id`, `x-ms-version-id`, `x-oss-version-id` or `x-object-version-id`.
            let has_version = response
                .headers()
                .iter()
                .any(|(name, id)| name.as_str().ends_with("-version-id") && id != "null");
            Ok(if self.addresses_version(key) {
                Versioning::Enabled
            } else if has_version {
                Versioning::Unmanaged
            } else {
                Versioning::Disabled
            })
        }
    }

    /// Returns whether reads and deletions name a version of the object.
    fn addresses_version(&self, _key: &str) -> bool {
        false
    }

    fn is_excluded(&self, _key: &str) -> impl Operation<bool> {
        async { Ok(false) }
    }

    /// Returns the request that lists the account's buckets as XML.
    fn list_buckets(&self) -> Option<Call> {
        None
    }

    /// Returns the error for a listing that the server answers with "not found".
    fn missing_bucket(&self) -> ErrorKind {
        ErrorKind::NoContainer(self.http().container.clone())
    }

    /// Returns the advice to append if the endpoint is unreachable.
    fn endpoint_hint(&self) -> &'static str {
        ""
    }
}

/// Sends a GET request for a range.
pub(super) async fn read_range(
    http: &Transport,
    call: Call,
    range: Range<u64>,
) -> Result<Bytes, ErrorKind> {
    if range.is_empty() {
        return Ok(Bytes::new());
    }

    let (head, body) = http.send(call.range(&range)).await?.into_parts();
    let offset = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(body.len());
    Ok(match head.status {
        StatusCode::RANGE_NOT_SATISFIABLE => Bytes::new(),
        // The server has ignored the range.
        StatusCode::OK if !head.headers.contains_key(CONTENT_RANGE) => {
            body.slice(offset(range.start)..offset(range.end))
        }
        _ => body,
    })
}

/// Requests all pages of a listing. `read` returns the query parameters that select the next page, if there is one.
pub(super) async fn paginate(
    http: &Transport,
    mut first: Call,
    prefix: &str,
    mut read: impl FnMut(&http::Response<Bytes>) -> Result<Option<String>, ErrorKind> + Send,
) -> Result<(), ErrorKind> {
    // Servers disagree about the signature of an empty parameter.
    if !prefix.is_empty() {
        first = first.query(&format!("prefix={}", encode(prefix)));
    }
    let (mut call, mut cursors) = (first.clone(), BTreeSet::new());
    while let Some(cursor) = read(&http.send(call).await?)? {
        call = first.clone().query(&cursor);
        if !cursors.insert(cursor) || cursors.len() > MAX_PAGES {
            return Err(ErrorKind::NoListing(format!(
                "the pagination repeats a page, or exceeds the limit of {MAX_PAGES} pages"
            )));
        }
    }
    Ok(())
}

/// Parses a page. `T` must reject other documents, because mistaking a store for empty is worse than failing.
pub(super) fn xml_page<T: DeserializeOwned>(body: &[u8]) -> Result<T, ErrorKind> {
    quick_xml::de::from_reader(body).map_err(invalid_listing)
}

/// Like [`xml_page`].
pub(super) fn json_page<T: DeserializeOwned>(body: &[u8]) -> Result<T, ErrorKind> {
    serde_json::from_slice(body).map_err(invalid_listing)
}

fn invalid_listing(error: impl Display) -> ErrorKind {
    ErrorKind::NoListing(excerpt(&error.to_string(), 80))
}

/// Requests the tag set of an object in S3 or Azure, for which the credentials need `permission`.
pub(super) async fn read_exclude_tag(
    http: &Transport,
    call: Call,
    permission: &'static str,
) -> Result<bool, ErrorKind> {
    match http.send(call).await {
        Ok(response) => Ok(has_exclude_tag(response.body())),
        Err(ErrorKind::NotFound | ErrorKind::Unsupported(_)) => Ok(false),
        Err(ErrorKind::Denied(why) | ErrorKind::Rejected(why)) => {
            Err(ErrorKind::TagsUnreadable { why, permission })
        }
        Err(kind) => Err(kind),
    }
}

fn has_exclude_tag(xml: &[u8]) -> bool {
    let is_it =
        |tag: &str| ["Key", "Value"].map(|it| element(tag.as_bytes(), it)) == [EXCLUDE, "true"];
    String::from_utf8_lossy(xml)
        .split("<Tag>")
        .skip(1)
        .any(is_it)
}

pub(super) fn http_date(text: &str) -> Option<Timestamp> {
    Some(rfc2822::parse(text).ok()?.timestamp())
}

/// Encodes a query value or one component of a path.
pub(super) fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Encodes a key, and keeps its slashes.
pub(super) fn encode_path(key: &str) -> String {
    encode(key).replace("%2F", "/")
}
