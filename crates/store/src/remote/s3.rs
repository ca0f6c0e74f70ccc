//! The S3 API, which ECS, OCS and OSS implement too.
//!
//! Buckets are listed with versions. Reads and deletions address the oldest version: see
//! [`druid_backup_core::versions`]. If the server or the permissions do not allow that, the current objects are used.
//!
//! A directory bucket has its own endpoint and login, no versions and no MD5, and lists only whole directories.

mod address;
mod listing;
mod versions;

use std::time::Instant;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use druid_backup_core::versions::Versioning;
use http::Method;

use self::address::Address;
pub(super) use self::address::is_directory_bucket;
use self::versions::Versions;
use super::checksum::Checksum;
use super::protocol::{MultipartUpload, Protocol, encode, encode_path, read_exclude_tag};
use super::transport::{Call, Transport};
use super::xml_upload;
use crate::credentials::{OssAccount, S3Account, SseKey};
use crate::site::{Site, SiteError};
use crate::{ErrorKind, Listed};

#[derive(Debug)]
pub(super) struct S3 {
    http: Transport,
    address: Address,
    dialect: Dialect,
    customer_key: Option<SseKey>,
    kms_key: Option<String>,
    versions: Versions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    GeneralPurpose,
    DirectoryBucket,
    /// As in etcd-backup-restore, OSS is used without versions and tags.
    Alibaba,
}

impl S3 {
    pub(super) fn new(
        http: Transport,
        site: &Site,
        account: &S3Account,
    ) -> Result<Self, SiteError> {
        let (dialect, address) = if is_directory_bucket(site, account) {
            let address = Address::of_directory_bucket(&site.container, &account.region)?;
            (Dialect::DirectoryBucket, address)
        } else {
            (Dialect::GeneralPurpose, Address::of_s3(site, account))
        };
        Ok(Self {
            http,
            address,
            dialect,
            customer_key: account.sse.clone(),
            kms_key: account.kms_key.clone(),
            versions: Versions::default(),
        })
    }

    pub(super) fn of_alibaba(http: Transport, account: &OssAccount) -> Self {
        Self {
            address: Address::of_alibaba(&http.container, &account.endpoint),
            http,
            dialect: Dialect::Alibaba,
            customer_key: None,
            kms_key: None,
            versions: Versions::default(),
        }
    }

    fn checksum(&self) -> Checksum {
        match self.dialect {
            Dialect::GeneralPurpose | Dialect::Alibaba => Checksum::Md5,
            Dialect::DirectoryBucket => Checksum::Crc32c,
        }
    }

    /// Returns a request that reads or writes content, which needs the key of SSE-C.
    fn transfer(&self, method: Method, key: &str) -> Call {
        let call = Call::new(method, self.url(key));
        let Some(key) = &self.customer_key else {
            return call;
        };
        call.header(
            "x-amz-server-side-encryption-customer-algorithm",
            SseKey::ALGORITHM,
        )
        .header(
            "x-amz-server-side-encryption-customer-key",
            BASE64_STANDARD.encode(key.bytes()),
        )
        .header(
            "x-amz-server-side-encryption-customer-key-md5",
            Checksum::Md5.base64(key.bytes()),
        )
    }

    /// Returns a request that creates an object. S3 rejects the headers of SSE-KMS in all other requests.
    fn create(&self, method: Method, key: &str) -> Call {
        let call = self.transfer(method, key);
        let Some(key) = &self.kms_key else {
            return call;
        };
        call.header("x-amz-server-side-encryption", "aws:kms")
            .header("x-amz-server-side-encryption-aws-kms-key-id", key)
    }

    /// The inner error is a refusal that may apply to versions only.
    async fn list_versions(
        &self,
        prefix: &str,
    ) -> Result<Result<Vec<Listed>, ErrorKind>, ErrorKind> {
        match listing::versions(&self.http, &self.address.bucket, prefix).await {
            Ok(all) => Ok(Ok(self.versions.replace(prefix, all))),
            Err(
                kind @ (ErrorKind::Denied(_)
                | ErrorKind::Unsupported(_)
                | ErrorKind::Rejected(_)
                | ErrorKind::NotFound),
            ) => Ok(Err(kind)),
            Err(kind) => Err(kind),
        }
    }
}

fn of_version(call: Call, id: Option<String>) -> Call {
    match id {
        Some(id) => call.query(&format!("versionId={}", encode(&id))),
        None => call,
    }
}

impl Protocol for S3 {
    type UploadId = String;

    fn http(&self) -> &Transport {
        &self.http
    }

    fn url(&self, key: &str) -> String {
        format!("{}/{}", self.address.bucket, encode_path(key))
    }

    fn read(&self, method: Method, key: &str) -> Call {
        let call = self.transfer(method, key);
        if self.dialect == Dialect::Alibaba {
            // OSS otherwise ignores a range that extends past the end of the object.
            return call.header("x-oss-range-behavior", "standard");
        }
        of_version(call, self.versions.of(key))
    }

    fn put(&self, key: &str, content: Bytes) -> Call {
        self.checksum()
            .attach(self.create(Method::PUT, key), content)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Listed>, ErrorKind> {
        let prefix = match self.dialect {
            // The caller drops the objects that the shorter prefix adds.
            Dialect::DirectoryBucket => prefix.trim_end_matches(|it| it != '/'),
            Dialect::GeneralPurpose | Dialect::Alibaba => prefix,
        };
        let current = listing::current(&self.http, &self.address.bucket, prefix);
        if self.dialect != Dialect::GeneralPurpose || !self.versions.may_be_listed(Instant::now()) {
            return current.await;
        }
        if let Ok(listed) = self.list_versions(prefix).await? {
            return Ok(listed);
        }
        // A refusal counts only if it repeats after the store has accepted another request.
        let current = current.await?;
        let why = match self.list_versions(prefix).await? {
            Ok(listed) => return Ok(listed),
            Err(why) => why,
        };
        if self.versions.record_refusal(Instant::now()) {
            if let (ErrorKind::Denied(_), Some(newest)) =
                (&why, current.iter().max_by_key(|it| it.uploaded))
                && self.versioning(&newest.key).await != Ok(Versioning::Disabled)
            {
                tracing::warn!(%why, "snapshots below a delete marker are invisible; grant s3:ListBucketVersions");
            } else {
                tracing::info!(%why, "cannot list object versions; using current objects for now");
            }
        }
        Ok(current)
    }

    async fn delete(&self, key: &str) -> Result<(), ErrorKind> {
        let delete = |id| {
            self.http
                .send(of_version(Call::new(Method::DELETE, self.url(key)), id))
        };
        delete(self.versions.of(key)).await?;
        for marker in self.versions.remove(key) {
            delete(Some(marker)).await?;
        }
        Ok(())
    }

    async fn begin(&self, key: &str) -> Result<String, ErrorKind> {
        xml_upload::begin(&self.http, self.create(Method::POST, key), self.checksum()).await
    }

    async fn put_part(
        &self,
        upload: &MultipartUpload<String>,
        number: u32,
        content: Bytes,
    ) -> Result<String, ErrorKind> {
        let call = self.transfer(Method::PUT, &upload.key).query(&upload.id);
        xml_upload::put_part(&self.http, call, self.checksum(), number, content).await
    }

    fn complete(&self, upload: &MultipartUpload<String>, entries: &[String]) -> Call {
        xml_upload::complete(
            self.transfer(Method::POST, &upload.key).query(&upload.id),
            entries,
        )
    }

    async fn abort(&self, upload: &MultipartUpload<String>, _: u32) -> Result<(), ErrorKind> {
        let call = Call::new(Method::DELETE, self.url(&upload.key)).query(&upload.id);
        self.http.send(call).await.map(drop)
    }

    fn addresses_version(&self, key: &str) -> bool {
        self.versions.of(key).is_some()
    }

    async fn is_excluded(&self, key: &str) -> Result<bool, ErrorKind> {
        // Only a version can be below a delete marker.
        let Some(id) = self.versions.of(key) else {
            return Ok(false);
        };
        let call = of_version(
            Call::new(Method::GET, self.url(key)).query("tagging"),
            Some(id),
        );
        read_exclude_tag(&self.http, call, "s3:GetObjectVersionTagging").await
    }

    fn list_buckets(&self) -> Option<Call> {
        let service = self.address.service.as_ref()?;
        Some(Call::new(Method::GET, format!("{service}/")))
    }

    fn missing_bucket(&self) -> ErrorKind {
        let missing = ErrorKind::NoContainer(self.http.container.clone());
        if self.address.names_bucket_twice {
            return ErrorKind::Other(format!(
                "{missing}; if the endpoint's host name contains the bucket, remove the bucket from it"
            ));
        }
        missing
    }

    fn endpoint_hint(&self) -> &'static str {
        self.address.hint
    }
}
