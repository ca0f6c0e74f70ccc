//! Tests against mock servers that return unusual or invalid responses.

mod logins;
mod policies;
mod tags;
mod transfers;

use std::time::Duration;

use druid_backup_core::access::Access;
use test_support::stores::scripted::{Reply, Scripted, error, ok, version};

use super::{body, flags, noise};
use crate::ErrorKind;
use crate::credentials::Env;
use crate::flags::{Provider, StoreFlags};
use crate::location::{Location, OpenError};
use crate::timeouts::Timeouts;
use druid_util::backoff::Backoff;

/// Opens stores on a mock server.
trait OpenStore {
    /// Opens a store with the given credential files.
    fn location(&self, provider: Provider, variable: &str, files: &[(&str, &str)]) -> Location;
    fn open(
        &self,
        flags: StoreFlags,
        variable: &str,
        files: &[(&str, &str)],
    ) -> Result<Location, OpenError>;
    fn s3(&self) -> Location;
    fn azure(&self) -> Location;
}

impl OpenStore for Scripted {
    fn location(&self, provider: Provider, variable: &str, files: &[(&str, &str)]) -> Location {
        self.open(flags(provider, "p"), variable, files).unwrap()
    }

    #[expect(clippy::unwrap_in_result, reason = "the result is the store's")]
    fn open(
        &self,
        flags: StoreFlags,
        variable: &str,
        files: &[(&str, &str)],
    ) -> Result<Location, OpenError> {
        let dir = tempfile::tempdir().unwrap();
        for (name, content) in files {
            std::fs::write(dir.path().join(name), content).unwrap();
        }
        let path = dir.path().to_str().unwrap();
        let env: Env = [(variable, path), ("STORAGE_CONTAINER", "b")]
            .into_iter()
            .collect();
        let timeouts = Timeouts {
            deadline: Duration::from_secs(10),
            tries: 2,
            backoff: Backoff::from_millis(1, 1),
        };
        let flags = StoreFlags {
            endpoint: self.url.clone(),
            ..flags
        };
        flags.open_with(&env, timeouts)
    }

    fn azure(&self) -> Location {
        let files = [("storageAccount", "a"), ("storageKey", "aw==")];
        self.location(Provider::Abs, "AZURE_APPLICATION_CREDENTIALS", &files)
    }

    fn s3(&self) -> Location {
        let files = [
            ("accessKeyID", "id"),
            ("secretAccessKey", "SECRET"),
            ("region", "eu-west-1"),
            ("endpoint", &self.url),
            ("s3ForcePathStyle", "true"),
            ("sseCustomerAlgorithm", "AES256"),
            ("sseCustomerKey", "0123456789abcdef0123456789abcdef"),
        ];
        self.location(Provider::S3, "AWS_APPLICATION_CREDENTIALS", &files)
    }
}

/// Accepts any request of an upload.
fn uploaded() -> Reply {
    (
        "200 OK",
        "etag: e\r\n".to_owned(),
        "<UploadId>u</UploadId><CompleteMultipartUploadResult/>".to_owned(),
    )
}

#[tokio::test]
async fn kms_key_is_sent_only_to_s3_and_only_to_create_an_object() {
    let server = Scripted::start(|_, _| uploaded()).await;
    let files = [
        ("accessKeyID", "id"),
        ("secretAccessKey", "SECRET"),
        ("region", "eu-west-1"),
        ("sseCustomerAlgorithm", "AES256"),
        ("sseCustomerKey", "0123456789abcdef0123456789abcdef"),
    ];
    let open = |provider, files| {
        let flags = StoreFlags {
            kms_key: "alias/backups".to_owned(),
            ..flags(provider, "p")
        };
        server.open(flags, "AWS_APPLICATION_CREDENTIALS", files)
    };
    for refused in [
        open(Provider::S3, &files[..]),
        open(Provider::Gcs, &files[..3]),
    ] {
        assert_eq!(refused.unwrap_err(), OpenError::KmsKey(""));
    }
    let store = open(Provider::S3, &files[..3]).unwrap().store;
    for bytes in [1, 6 << 20] {
        store
            .put("p/a", body(&vec![0; bytes].into(), true))
            .await
            .unwrap();
    }
    let asked = server.asked();
    assert_eq!(asked.len(), 5);
    for request in asked {
        let head = request.split("\r\n\r\n").next().unwrap();
        for header in [
            "x-amz-server-side-encryption: aws:kms",
            "x-amz-server-side-encryption-aws-kms-key-id: alias/backups",
        ] {
            assert_eq!(head.contains(header), !head.contains("uploadId="), "{head}");
        }
    }
}

#[tokio::test]
async fn redirects_receive_no_credentials() {
    let other = Scripted::start(|_, _| ok("")).await;
    for status in ["302 Found", "307 Temporary Redirect"] {
        let location = format!("location: {}/b?signature=SECRET\r\n", other.url);
        let server = Scripted::start(move |_, _| (status, location.clone(), String::new())).await;
        let s3 = server.s3().store;
        let keystone = format!("{}/v3", server.url);
        let files = [
            ("authURL", keystone.as_str()),
            ("domainName", "d"),
            ("tenantName", "t"),
            ("username", "u"),
            ("password", "SECRET"),
        ];
        let variable = "OPENSTACK_APPLICATION_CREDENTIALS";
        let swift = server.location(Provider::Swift, variable, &files).store;
        for error in [
            s3.list("p/").await.unwrap_err(),
            s3.get("p/a", 0..10).await.unwrap_err(),
            s3.put("p/a", body(&noise(10, 1), true)).await.unwrap_err(),
            s3.delete("p/a").await.unwrap_err(),
            swift.list("p/").await.unwrap_err(),
        ] {
            let reply = error.to_string();
            assert!(
                reply.contains("the store redirects to http://127.0.0.1"),
                "{reply}"
            );
            assert!(!reply.contains("SECRET"), "{reply}");
        }
        assert!(!server.asked().is_empty());
    }
    assert_eq!(other.asked(), [""; 0]);
}

#[tokio::test]
async fn invalid_or_endless_listing_is_not_an_empty_store() {
    let endless = |more: &str| {
        format!("<ListVersionsResult><IsTruncated>true</IsTruncated>{more}</ListVersionsResult>")
    };
    for answer in [
        "<html><body>Please log in</body></html>".to_owned(),
        "all is well".to_owned(),
        "<Error/>".to_owned(),
        "{}".to_owned(),
        String::new(),
        endless(""),
        endless("<NextKeyMarker>a</NextKeyMarker><NextVersionIdMarker>b</NextVersionIdMarker>"),
    ] {
        let page = answer.clone();
        let server = Scripted::start(move |_, _| ok(&page)).await;
        let azure = server.location(
            Provider::Abs,
            "AZURE_APPLICATION_CREDENTIALS",
            &[("storageAccount", "a"), ("storageKey", "aw==")],
        );
        for location in [
            server.s3(),
            azure,
            server.location(Provider::Gcs, "NONE", &[]),
        ] {
            let error = location.listing().await.unwrap_err();
            assert!(
                matches!(error.kind, ErrorKind::NoListing(_)),
                "{answer}: {error}"
            );
        }
        assert!(server.asked().len() < 5, "{answer}");
    }
}

const KEY: &str = "p/v2/Full-00000000-00000010-1700000000.gz";
const MARKED: &str = "p/v2/Full-00000000-00000020-1700000100.gz";
const TAG: &str = "<TagSet><Tag><Key>a</Key><Value>true</Value></Tag>\
    <Tag><Key>x-etcd-snapshot-exclude</Key><Value>true</Value></Tag></TagSet>";

#[tokio::test]
async fn known_versions_are_used_when_version_listing_is_denied() {
    let server = Scripted::start(|head, before| {
        let versions = [version(KEY, "forged", 2), version(KEY, "genuine", 1)].concat();
        match head {
            it if it.contains("?versions") && before == 0 => ok(&format!(
                "<ListVersionsResult><IsTruncated>false</IsTruncated>{versions}</ListVersionsResult>"
            )),
            it if it.contains("?versions") => ("403 Forbidden", String::new(), String::new()),
            it if it.contains("list-type=2") => ok(&format!(
                "<ListBucketResult><IsTruncated>false</IsTruncated><Contents><Key>{KEY}</Key>\
                 <LastModified>2026-01-02T00:00:00.000Z</LastModified><Size>5</Size></Contents>\
                 </ListBucketResult>"
            )),
            _ => ok("bytes"),
        }
    })
    .await;
    let store = server.s3().store;
    for _ in 0..3 {
        assert_eq!(store.list("p/").await.unwrap().len(), 1);
    }
    store.get(KEY, 0..5).await.unwrap();
    let asked = server.asked();
    let refused = asked.iter().filter(|it| it.contains("?versions")).count();
    assert_eq!(refused, 3, "not each time: {asked:?}");
    let read = asked.last().unwrap();
    assert!(read.contains("versionId=genuine"), "{read}");
}

/// Returns the snapshots that a restore would use and the skipped keys.
async fn restored(location: &Location) -> (Vec<String>, Vec<String>) {
    let listing = location.listing().await.unwrap();
    let snapshots = listing.snapshots().iter().map(|it| it.key.to_string());
    let foreign = listing.foreign().iter().map(ToString::to_string);
    (snapshots.collect(), foreign.collect())
}

#[tokio::test]
async fn excluded_snapshots_are_not_restored() {
    let s3 = Scripted::start(|head, _| {
        let deleted = |key: &str| {
            format!(
                "<DeleteMarker><Key>{key}</Key><VersionId>d</VersionId><IsLatest>true</IsLatest>\
                 <LastModified>2026-01-03T00:00:00.000Z</LastModified></DeleteMarker>"
            )
        };
        if head.contains("?versions") {
            let all = [
                version(KEY, "a", 1),
                version(MARKED, "b", 1),
                deleted(KEY),
                deleted(MARKED),
            ];
            let all = all.concat();
            return ok(&format!(
                "<ListVersionsResult><IsTruncated>false</IsTruncated>{all}</ListVersionsResult>"
            ));
        }
        let marked = head.contains(&format!("/b/{MARKED}?tagging&versionId=b"));
        ok(&format!(
            "<Tagging>{}</Tagging>",
            if marked { TAG } else { "" }
        ))
    })
    .await;
    let azure = Scripted::start(|head, _| {
        let blob = |key: &str, tags: &str| {
            format!(
                "<Blob><Name>{key}</Name><Properties><Content-Length>5</Content-Length>\
                 <Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified><Etag>e</Etag>\
                 </Properties>{tags}</Blob>"
            )
        };
        if head.contains("comp=tags") {
            return ok(TAG);
        }
        let blobs = blob(KEY, "") + &blob(MARKED, &format!("<Tags>{TAG}</Tags>"));
        ok(&format!(
            "<EnumerationResults><Blobs>{blobs}</Blobs><NextMarker/></EnumerationResults>"
        ))
    })
    .await;
    let files = [("storageAccount", "a"), ("storageKey", "aw==")];
    let variable = "AZURE_APPLICATION_CREDENTIALS";
    for location in [s3.s3(), azure.location(Provider::Abs, variable, &files)] {
        let (snapshots, foreign) = restored(&location).await;
        assert_eq!(snapshots, [KEY]);
        assert_eq!(foreign.len(), 1, "{foreign:?}");
        assert!(
            foreign[0].contains("x-etcd-snapshot-exclude"),
            "{foreign:?}"
        );
    }
}

/// Runs the access probes against a server with one backup.
async fn access(provider: Provider, public: bool, buckets: &'static str) -> (Access, Vec<String>) {
    let server = Scripted::start(move |head, _| {
        let line = head.lines().next().unwrap_or_default();
        let is_signed = head.to_lowercase().contains("\nauthorization: ");
        let path = line.split(' ').nth(1).unwrap_or_default();
        match path {
            "/" | "/?comp=list" if is_signed && !buckets.is_empty() => ok(buckets),
            _ if path.starts_with("/b/p/v2/") && !is_signed && public => ok("x"),
            _ if path.starts_with("/b") && is_signed && path.contains("restype") => ok(&format!(
                "<EnumerationResults><Blobs><Blob><Name>{KEY}</Name><Properties><Content-Length>5\
                 </Content-Length><Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified>\
                 <Etag>e</Etag></Properties></Blob></Blobs><NextMarker/></EnumerationResults>"
            )),
            _ if path.starts_with("/b?versions") && is_signed => ok(&format!(
                "<ListVersionsResult><IsTruncated>false</IsTruncated>{}</ListVersionsResult>",
                version(KEY, "null", 1)
            )),
            _ => ("403 Forbidden", String::new(), String::new()),
        }
    })
    .await;
    let store = if provider == Provider::S3 {
        server.s3().store
    } else {
        let files = [("storageAccount", "a"), ("storageKey", "aw==")];
        let variable = "AZURE_APPLICATION_CREDENTIALS";
        server.location(Provider::Abs, variable, &files).store
    };
    assert_eq!(store.list("p/").await.unwrap().len(), 1);
    (store.access(KEY).await.unwrap(), server.asked())
}

#[tokio::test]
async fn access_probes_are_read_only() {
    let own = "<Name>b</Name>";
    let others = "<Name>a</Name><Name>b</Name>";
    for provider in [Provider::S3, Provider::Abs] {
        for (public, buckets, sees_others) in [
            (true, own, false),
            (false, others, true),
            (false, "", false),
        ] {
            let (found, asked) = access(provider, public, buckets).await;
            let expected = Access {
                anybody_reads: Some(public),
                sees_other_buckets: Some(sees_others),
            };
            assert_eq!(found, expected, "{provider}: {asked:#?}");
            assert!(asked.iter().all(|it| it.starts_with("GET ")), "{asked:?}");
        }
    }
}

#[tokio::test]
async fn oversized_login_response_is_rejected() {
    let server = Scripted::start(|_, _| ok(&" ".repeat(5 << 20))).await;
    let files = [
        ("authURL", server.url.as_str()),
        ("applicationCredentialID", "id"),
        ("applicationCredentialSecret", "SECRET"),
    ];
    let swift = server.location(Provider::Swift, "OPENSTACK_APPLICATION_CREDENTIALS", &files);
    let error = swift.store.list("p/").await.unwrap_err().to_string();
    assert!(error.contains("the response exceeds"), "{error}");
}
