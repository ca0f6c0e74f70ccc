//! The multipart upload of S3, which OSS and GCS implement too. Each `call` addresses the object.

use bytes::Bytes;
use quick_xml::escape::{partial_escape, unescape};

use super::checksum::Checksum;
use super::http_client::{element, header};
use super::protocol::encode;
use super::transport::{Call, Confirmation, Transport};
use crate::ErrorKind;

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
    let digest = checksum.base64(&content);
    let call = call
        .query(&format!("partNumber={number}"))
        .header(checksum.header_name(), &digest)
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

pub(super) fn complete(call: Call, entries: &[String]) -> Call {
    let parts = format!(
        "<CompleteMultipartUpload>{}</CompleteMultipartUpload>",
        entries.concat()
    );
    call.header("content-type", "application/xml")
        .body(parts)
        .confirmed_by(Confirmation::Text("CompleteMultipartUpload"))
}
