//! The S3 operations `ListObjectsV2` and `ListObjectVersions`.

use druid_backup_core::versions::Version;
use http::Method;
use jiff::Timestamp;
use serde::Deserialize;

use crate::remote::protocol::{encode, paginate, xml_page};
use crate::remote::transport::{Call, Transport};
use crate::{ErrorKind, Listed};

#[derive(Deserialize)]
enum Document {
    ListBucketResult(Page),
    ListVersionsResult(Page),
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Page {
    contents: Vec<Entry>,
    version: Vec<Entry>,
    delete_marker: Vec<Entry>,
    is_truncated: Option<bool>,
    next_continuation_token: String,
    next_key_marker: String,
    next_version_id_marker: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    key: String,
    #[serde(default)]
    version_id: String,
    size: Option<u64>,
    last_modified: Timestamp,
}

impl Page {
    fn cursor(&self) -> Option<String> {
        let all = [
            ("continuation-token", &self.next_continuation_token),
            ("key-marker", &self.next_key_marker),
            ("version-id-marker", &self.next_version_id_marker),
        ];
        let all: Vec<_> = all
            .iter()
            .filter(|it| !it.1.is_empty())
            .map(|(name, value)| format!("{name}={}", encode(value)))
            .collect();
        self.is_truncated
            .unwrap_or(!all.is_empty())
            .then(|| all.join("&"))
    }
}

pub(super) async fn current(
    http: &Transport,
    bucket: &str,
    prefix: &str,
) -> Result<Vec<Listed>, ErrorKind> {
    let mut all = Vec::new();
    let first = Call::new(Method::GET, format!("{bucket}?list-type=2"));
    let pages = paginate(http, first, prefix, |response| {
        let Document::ListBucketResult(page) = xml_page(response.body())? else {
            return Err(ErrorKind::NoListing(
                "the response lists versions".to_owned(),
            ));
        };
        let cursor = page.cursor();
        all.extend(
            page.contents
                .into_iter()
                .map(|it| Listed::new(it.key, it.size, Some(it.last_modified))),
        );
        Ok(cursor)
    });
    pages.await.map(|()| all)
}

pub(super) async fn versions(
    http: &Transport,
    bucket: &str,
    prefix: &str,
) -> Result<Vec<Version>, ErrorKind> {
    let mut all = Vec::new();
    let first = Call::new(Method::GET, format!("{bucket}?versions"));
    let pages = paginate(http, first, prefix, |response| {
        let Document::ListVersionsResult(page) = xml_page(response.body())? else {
            return Err(ErrorKind::Unsupported(
                "the server does not list object versions".to_owned(),
            ));
        };
        let cursor = page.cursor();
        for (entries, is_marker) in [(page.version, false), (page.delete_marker, true)] {
            all.extend(entries.into_iter().map(|it| Version {
                key: it.key,
                id: it.version_id,
                bytes: it.size,
                written: it.last_modified,
                is_marker,
            }));
        }
        Ok(cursor)
    });
    pages.await.map(|()| all)
}
