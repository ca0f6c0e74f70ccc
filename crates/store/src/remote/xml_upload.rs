//! The multipart upload of S3, which OSS and GCS implement too. Each `call` addresses the object.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use md5::{Digest as _, Md5};
use quick_xml::escape::{partial_escape, unescape};

use super::http_client::{element, header};
use super::protocol::encode;
use super::transport::{Call, Transport};
use crate::ErrorKind;

/// Every upload has a checksum, because S3 object lock requires one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Checksum {
    Crc32c,
    /// Slower, but supported by every server.
    Md5,
}

impl Checksum {
    /// Returns the name and the value of the header.
    pub(super) fn of(self, content: &[u8]) -> (&'static str, String) {
        match self {
            Self::Crc32c => (
                "x-amz-checksum-crc32c",
                BASE64_STANDARD.encode(crc32c::crc32c(content).to_be_bytes()),
            ),
            Self::Md5 => ("content-md5", BASE64_STANDARD.encode(Md5::digest(content))),
        }
    }
}

/// Returns the query parameter that identifies the new upload.
pub(super) async fn begin(
    http: &Transport,
    call: Call,
    checksum: Checksum,
) -> Result<String, ErrorKind> {
    let call = match checksum {
        Checksum::Crc32c => call.header("x-amz-checksum-algorithm", "CRC32C"),
        Checksum::Md5 => call,
    };
    let id = element(http.send(call.query("uploads")).await?.body(), "UploadId");
    match unescape(&id) {
        Ok(id) if !id.is_empty() => Ok(format!("uploadId={}", encode(&id))),
        Ok(_) | Err(_) => Err(ErrorKind::other("the response has no upload ID")),
    }
}

pub(super) async fn put_part(
    http: &Transport,
    call: Call,
    checksum: Checksum,
    number: u32,
    content: Bytes,
) -> Result<String, ErrorKind> {
    let (name, digest) = checksum.of(&content);
    let call = call
        .query(&format!("partNumber={number}"))
        .header(name, &digest)
        .body(content);
    let response = http.send(call).await?;
    let etag = header(&response, "etag")
        .ok_or_else(|| ErrorKind::other("the response to a part has no ETag"))?;
    let digest = match checksum {
        Checksum::Crc32c => format!("<ChecksumCRC32C>{digest}</ChecksumCRC32C>"),
        Checksum::Md5 => String::new(),
    };
    Ok(format!(
        "<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag>{digest}</Part>",
        partial_escape(etag)
    ))
}

pub(super) fn complete(mut call: Call, entries: &[String]) -> Call {
    call.confirmation = Some("CompleteMultipartUpload");
    let parts = format!(
        "<CompleteMultipartUpload>{}</CompleteMultipartUpload>",
        entries.concat()
    );
    call.header("content-type", "application/xml").body(parts)
}
