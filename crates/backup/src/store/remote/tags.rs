//! Signed requests that opendal does not support: reading the exclude tag on S3 and Azure, and listing buckets. GCS
//! reports the exclude marker in its listings instead.

use std::collections::BTreeSet;

use http::header::HOST;
use http::{HeaderValue, Method, Request, Uri};
use opendal::raw::percent_encode_path;
use opendal::{Buffer, HttpTransporter};
use reqsign_core::{Context, OsEnv, ProvideCredential, Signer};
use reqsign_file_read_tokio::TokioFileRead;

use super::error_responses::element;
use super::http::Transport;
use super::pages::Pages;
use super::response_metadata::EXCLUDE;
use crate::store::ErrorKind;

/// The same API version as opendal uses. It supports tags.
const AZURE_API_VERSION: &str = "2022-11-02";

/// A client for tag requests.
#[derive(Clone, Debug)]
pub(crate) struct Tags {
    transport: Transport,
    signer: Signing,
}

#[derive(Clone, Debug)]
enum Signing {
    S3(Signer<reqsign_aws_v4::Credential>),
    Azure(Signer<reqsign_azure_storage::Credential>),
}

impl Tags {
    pub(crate) fn of_s3(
        transport: &Transport,
        login: impl ProvideCredential<Credential = reqsign_aws_v4::Credential>,
        region: &str,
    ) -> Self {
        let signer = reqsign_aws_v4::RequestSigner::new("s3", region);
        Self {
            transport: transport.clone(),
            signer: Signing::S3(Signer::new(context(transport), login, signer)),
        }
    }

    pub(crate) fn of_azure(
        transport: &Transport,
        login: impl ProvideCredential<Credential = reqsign_azure_storage::Credential>,
    ) -> Self {
        let signer = reqsign_azure_storage::RequestSigner::new();
        Self {
            transport: transport.clone(),
            signer: Signing::Azure(Signer::new(context(transport), login, signer)),
        }
    }

    /// Returns whether a version of an S3 object has the exclude tag. `bucket` is the bucket URL.
    pub(super) async fn is_marked(
        &self,
        bucket: &str,
        key: &str,
        version: Option<&str>,
    ) -> Result<bool, ErrorKind> {
        let key = percent_encode_path(key);
        let version = version.map(percent_encode_path);
        let version = version.map_or_else(String::new, |it| format!("&versionId={it}"));
        let tags = self
            .get(&format!("{bucket}/{key}?tagging{version}"))
            .await?;
        Ok(has_mark(&tags))
    }

    /// Returns the Azure blobs under `prefix` that have the exclude tag. `container` is the container URL.
    pub(super) async fn marked(
        &self,
        container: &str,
        prefix: &str,
    ) -> Result<BTreeSet<String>, ErrorKind> {
        let prefix = percent_encode_path(prefix);
        let mut marked = BTreeSet::new();
        let mut pages = Pages::default();
        let mut marker = String::new();
        loop {
            let page = format!(
                "{container}?restype=container&comp=list&include=tags&prefix={prefix}{marker}"
            );
            let bad = |error: http::uri::InvalidUri| ErrorKind::Other(error.to_string());
            pages.ask(&Method::GET, &page.parse::<Uri>().map_err(bad)?)?;
            let listed = self.get(&page).await?;
            let blobs = listed.split("<Blob>").skip(1).filter(|it| has_mark(it));
            marked.extend(blobs.map(|it| unescape(&element(it.as_bytes(), "Name"))));
            let next = unescape(&element(listed.as_bytes(), "NextMarker"));
            if next.is_empty() {
                return Ok(marked);
            }
            marker = format!("&marker={}", percent_encode_path(&next));
        }
    }

    /// Lists the buckets or containers that the credentials can see at a service URL.
    pub(super) async fn buckets(&self, account: &str) -> Result<String, ErrorKind> {
        match &self.signer {
            Signing::S3(_) => self.get(&format!("{account}/")).await,
            Signing::Azure(_) => self.get(&format!("{account}/?comp=list")).await,
        }
    }

    async fn get(&self, uri: &str) -> Result<String, ErrorKind> {
        let request = Request::get(uri).body(());
        let request = request.map_err(|error| ErrorKind::Other(error.to_string()))?;
        let (mut parts, ()) = request.into_parts();
        let signed = match &self.signer {
            Signing::S3(signer) => signer.sign(&mut parts, None).await,
            Signing::Azure(signer) => {
                let version = HeaderValue::from_static(AZURE_API_VERSION);
                parts.headers.insert("x-ms-version", version);
                signer.sign(&mut parts, None).await
            }
        };
        signed.map_err(|error| ErrorKind::Other(error.to_string()))?;
        parts.headers.remove(HOST);
        let request = Request::from_parts(parts, Buffer::new());
        let answer = self.transport.send(&request).await?;
        let status = answer.status();
        if !status.is_success() {
            return Err(ErrorKind::Other(format!("the store returned {status}")));
        }
        Ok(String::from_utf8_lossy(answer.body()).into_owned())
    }
}

fn context(transport: &Transport) -> Context {
    Context::new()
        .with_file_read(TokioFileRead)
        .with_http_send(HttpTransporter::new(transport.clone()))
        .with_env(OsEnv)
}

/// Returns whether an XML fragment contains the exclude tag.
fn has_mark(xml: &str) -> bool {
    xml.split("<Tag>").skip(1).any(|tag| {
        let [key, value] = ["Key", "Value"].map(|it| element(tag.as_bytes(), it));
        key == EXCLUDE && value == "true"
    })
}

/// Resolves the predefined XML entities.
fn unescape(xml: &str) -> String {
    let signs = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&apos;", "'"),
    ];
    let text = signs.iter().fold(xml.to_owned(), |text, (name, sign)| {
        text.replace(name, sign)
    });
    text.replace("&amp;", "&")
}
