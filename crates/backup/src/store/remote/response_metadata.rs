//! Captures object metadata that opendal does not expose, directly from the HTTP responses.
//!
//! S3 and Azure report the end of the retention period in a header (`HeadObject`, Get Blob Properties), and GCS in a
//! field of the object resource. GCS also reports the exclude marker in its listings.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use http::{HeaderMap, Method, Uri};
use jiff::Timestamp;
use jiff::fmt::rfc2822;
use serde::Deserialize;

use super::pages::Pages;
use crate::store::ErrorKind;

/// etcd-backup-restore excludes a snapshot from restores if this tag is `true`.
pub(super) const EXCLUDE: &str = "x-etcd-snapshot-exclude";

#[derive(Debug, Default)]
pub(super) struct ResponseMetadata {
    /// The end of the object's retention period.
    pub(super) until: Option<Timestamp>,
    /// Keys that are excluded from restores.
    pub(super) excluded: BTreeSet<String>,
    pages: Pages,
    /// The address of the bucket or container that was listed.
    pub(super) listed: Option<String>,
}

tokio::task_local! {
    static NOTED: RefCell<ResponseMetadata>;
}

/// Runs a request and returns its result with the metadata of its responses.
pub(super) async fn recording<T>(question: impl Future<Output = T>) -> (T, ResponseMetadata) {
    let noted = NOTED.scope(RefCell::default(), async {
        let answer = question.await;
        (answer, NOTED.with(RefCell::take))
    });
    noted.await
}

/// Records a request before it is sent, and checks for endless pagination.
pub(super) fn ask(method: &Method, uri: &Uri) -> Result<(), ErrorKind> {
    let asked = NOTED.try_with(|noted| {
        let mut noted = noted.borrow_mut();
        let address = uri.to_string();
        let address = address.split('?').next().unwrap_or_default();
        noted.listed = Some(address.trim_end_matches('/').to_owned());
        noted.pages.ask(method, uri)
    });
    // `try_with` fails only outside `recording`.
    asked.unwrap_or(Ok(()))
}

/// Records the metadata of a response. Outside of [`recording`] it does nothing.
pub(super) fn record(headers: &HeaderMap, body: &[u8]) {
    let note = |noted: &RefCell<ResponseMetadata>| {
        let mut noted = noted.borrow_mut();
        noted.until = until(headers, body);
        noted.excluded.extend(excluded(body));
    };
    // `try_with` fails only outside `recording`.
    let _ = NOTED.try_with(note);
}

#[derive(Deserialize)]
struct Resource {
    #[serde(default)]
    name: String,
    #[serde(rename = "retentionExpirationTime")]
    until: Option<Timestamp>,
    #[serde(default)]
    metadata: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Page {
    items: Vec<Resource>,
}

fn until(headers: &HeaderMap, body: &[u8]) -> Option<Timestamp> {
    let header = |name: &str| headers.get(name)?.to_str().ok();
    if let Some(until) = header("x-amz-object-lock-retain-until-date") {
        return until.parse().ok();
    }
    if let Some(until) = header("x-ms-immutability-policy-until-date") {
        return Some(rfc2822::parse(until).ok()?.timestamp());
    }
    serde_json::from_slice::<Resource>(body).ok()?.until
}

fn excluded(body: &[u8]) -> Vec<String> {
    let page = serde_json::from_slice(body).unwrap_or(Page { items: Vec::new() });
    let marked = |it: &Resource| it.metadata.get(EXCLUDE).is_some_and(|it| it == "true");
    let marked = page.items.into_iter().filter(marked);
    marked.map(|it| it.name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &'static str, value: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().unwrap());
        headers
    }

    #[tokio::test]
    async fn retention_end_is_parsed_for_each_provider() {
        let at: Timestamp = "2026-01-03T10:00:00Z".parse().unwrap();
        let s3 = headers(
            "x-amz-object-lock-retain-until-date",
            "2026-01-03T10:00:00.000Z",
        );
        let azure = headers(
            "x-ms-immutability-policy-until-date",
            "Sat, 03 Jan 2026 10:00:00 GMT",
        );
        let google = br#"{"name": "a", "retentionExpirationTime": "2026-01-03T10:00:00.000Z"}"#;
        let none = HeaderMap::new();
        for (headers, body, expected) in [
            (&s3, &b""[..], Some(at)),
            (&azure, b"", Some(at)),
            (&none, google, Some(at)),
            (&none, br#"{"name": "a"}"#, None),
            (&none, b"not JSON", None),
        ] {
            let question = async { record(headers, body) };
            assert_eq!(recording(question).await.1.until, expected);
        }
        record(&s3, b"");
    }

    #[tokio::test]
    async fn gcs_exclusions_are_recorded_from_every_page() {
        let page = |name: &str, mark: &str| {
            format!(
                r#"{{"items": [{{"name": "plain", "size": "1"}},
                    {{"name": "{name}", "metadata": {{"x-etcd-snapshot-exclude": "{mark}"}}}}]}}"#
            )
        };
        let question = async {
            for (name, mark) in [("a", "true"), ("b", "false"), ("c", "true")] {
                record(&HeaderMap::new(), page(name, mark).as_bytes());
            }
        };
        let ((), noted) = recording(question).await;
        assert_eq!(noted.excluded, ["a", "c"].map(str::to_owned).into());
    }
}
