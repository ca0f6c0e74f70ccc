//! The checksums with which a server verifies an upload.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use druid_etcd_format::snapshot_file::hex;
use md5::{Digest as _, Md5};

use super::transport::Call;

/// The checksum header of S3, OSS, Azure and the XML API of GCS. S3 object lock requires one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Checksum {
    /// Every server verifies this checksum, whereas Ceph and others accept a wrong CRC-32C.
    Md5,
    /// For S3 directory buckets, which do not support MD5.
    Crc32c,
}

impl Checksum {
    pub(super) fn header_name(self) -> &'static str {
        match self {
            Self::Md5 => "content-md5",
            Self::Crc32c => "x-amz-checksum-crc32c",
        }
    }

    pub(super) fn base64(self, content: &[u8]) -> String {
        match self {
            Self::Md5 => BASE64_STANDARD.encode(Md5::digest(content)),
            Self::Crc32c => BASE64_STANDARD.encode(crc32c::crc32c(content).to_be_bytes()),
        }
    }

    /// Adds the content and its checksum to a request.
    pub(super) fn attach(self, call: Call, content: Bytes) -> Call {
        call.header(self.header_name(), self.base64(&content))
            .body(content)
    }
}

/// Returns the `ETag` that Swift expects.
pub(super) fn md5_hex(content: &[u8]) -> String {
    hex(&Md5::digest(content))
}
