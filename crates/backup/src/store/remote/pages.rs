//! Validates the pages of a listing. opendal treats an unknown document as an empty page and follows pagination without
//! limit. Mistaking a store for empty is worse than failing.

use std::collections::BTreeSet;

use http::{Method, Uri};

use crate::store::ErrorKind;

/// A page has about 1,000 objects.
const MAX_PAGES: usize = 2000;

/// The page URLs requested during one listing.
#[derive(Debug, Default)]
pub(super) struct Pages(BTreeSet<String>);

impl Pages {
    /// Records a page request. The URL contains the continuation marker, so a repeated URL indicates a loop.
    pub(super) fn ask(&mut self, method: &Method, uri: &Uri) -> Result<(), ErrorKind> {
        if Document::of(method, uri).is_none() {
            return Ok(());
        }
        if !self.0.insert(uri.to_string()) {
            return Err(invalid_listing("pagination repeats a page"));
        }
        if self.0.len() > MAX_PAGES {
            return Err(invalid_listing("too many pages"));
        }
        Ok(())
    }
}

fn invalid_listing(why: &str) -> ErrorKind {
    ErrorKind::NoListing(why.to_owned())
}

/// Checks that the response to a list request is a listing.
pub(super) fn check(method: &Method, uri: &Uri, body: &[u8]) -> Result<(), ErrorKind> {
    let Some(document) = Document::of(method, uri) else {
        return Ok(());
    };
    let found = begins(body);
    if document.begins().contains(&found.as_str()) {
        return Ok(());
    }
    // A server without versioning support returns a plain listing.
    if document == Document::Versions && found == "ListBucketResult" {
        return Err(ErrorKind::Other(
            "the server does not list object versions".to_owned(),
        ));
    }
    Err(invalid_listing(&format!(
        "the response starts with {found:?}"
    )))
}

/// The document type of a listing response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Document {
    /// S3.
    Versions,
    /// S3 and OSS.
    Bucket,
    /// Azure.
    Blobs,
    /// GCS.
    Resources,
    /// Swift.
    Array,
}

impl Document {
    /// Returns `None` if the request is not a list request.
    fn of(method: &Method, uri: &Uri) -> Option<Self> {
        let mut words = uri.query().unwrap_or_default().split('&');
        let of_word = |word| match word {
            "versions" => Some(Self::Versions),
            "list-type=2" => Some(Self::Bucket),
            "comp=list" => Some(Self::Blobs),
            "format=json" => Some(Self::Array),
            _ => None,
        };
        let google = uri.path().contains("/storage/v1/b/") && uri.path().ends_with("/o");
        let of_path = google.then_some(Self::Resources);
        let asked = words.find_map(of_word).or(of_path);
        asked.filter(|_| *method == Method::GET)
    }

    /// Returns the expected root token. GCS is identified by `kind`, because JSON members have no order.
    fn begins(self) -> &'static [&'static str] {
        match self {
            Self::Versions => &["ListVersionsResult"],
            Self::Bucket => &["ListBucketResult"],
            Self::Blobs => &["EnumerationResults"],
            Self::Resources => &["storage#objects"],
            Self::Array => &["["],
        }
    }
}

/// Returns the name of the XML root element, the `kind` of a JSON object, or else the first character.
fn begins(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let text = text.trim_start_matches('\u{feff}').trim_start();
    if text.starts_with('{') {
        let kind = serde_json::from_str::<serde_json::Value>(text).ok();
        let kind = kind.and_then(|it| Some(it.get("kind")?.as_str()?.to_owned()));
        return kind.unwrap_or_else(|| "{".to_owned());
    }
    let elements = text.split('<').skip(1);
    let first = elements
        .filter(|it| !it.starts_with(['?', '!']))
        .find_map(|it| {
            it.split(|end: char| end.is_whitespace() || "/>".contains(end))
                .next()
        });
    match first {
        Some(name) if text.starts_with('<') => {
            let name = name.rsplit(':').next().unwrap_or_default();
            name.chars().take(40).collect()
        }
        Some(_) | None => text.chars().take(1).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unexpected_document_is_not_an_empty_listing() {
        let ask = |uri: &'static str, body: &str| {
            check(&Method::GET, &Uri::from_static(uri), body.as_bytes()).is_ok()
        };
        let s3 = "https://b.s3.example/?list-type=2&prefix=p%2F";
        for (uri, page) in [
            (
                s3,
                "<?xml version=\"1.0\"?>\n<!-- a --><ListBucketResult xmlns=\"x\"/>",
            ),
            (
                "https://b.s3.example/?versions&prefix=p",
                "<ListVersionsResult></ListVersionsResult>",
            ),
            (
                "https://a.blob.example/c?restype=container&comp=list",
                "\u{feff}<?xml version=\"1.0\"?><EnumerationResults ServiceEndpoint=\"x\">",
            ),
            (
                "https://g.example/storage/v1/b/c/o?prefix=p",
                "{\"prefixes\": [], \"kind\": \"storage#objects\"}",
            ),
            ("https://swift.example/v1/c/?format=json", " []"),
        ] {
            assert!(ask(uri, page), "{uri}");
            for other in [
                "<html><body>Log in</body></html>",
                "<Error/>",
                "{}",
                "",
                "ok",
            ] {
                assert!(!ask(uri, other), "{uri}: {other}");
            }
        }
        assert!(ask("https://b.s3.example/p/v2/a", "anything"));
    }
}
