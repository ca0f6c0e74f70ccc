//! Damaged, repeated and slow transfers, and listings with wrong sizes.

use std::io::Read as _;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use serde_json::json;
use test_support::clock::advance_in_steps;
use test_support::stores::scripted::request_lines;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::runtime::Handle;

use super::*;
use crate::local::Local;
use crate::put::put_bytes;
use crate::read::{ObjectReader, store_error};
use crate::watchdog::Watchdog;

const CONTENT: Bytes = Bytes::from_static(b"abc");
const MD5_BASE64: &str = "kAFQmDzST7DWlj99KOF/cg==";
const MD5_HEX: &str = "900150983cd24fb0d6963f7d28e17f72";

/// Starts a server that is both Keystone and Swift.
async fn swift(answer: impl Fn(&str) -> Reply + Send + Sync + 'static) -> (Scripted, Location) {
    let url = Arc::new(OnceLock::<String>::new());
    let own_url = Arc::clone(&url);
    let server = Scripted::start(move |head, _| {
        if !head.contains("/auth/tokens") {
            return answer(head);
        }
        let endpoints = json!([{"interface": "public", "url": own_url.get()}]);
        let catalog = json!([{"type": "object-store", "endpoints": endpoints}]);
        let body = json!({"token": {"catalog": catalog}}).to_string();
        ("201 Created", "x-subject-token: t\r\n".to_owned(), body)
    })
    .await;
    url.set(server.url.clone()).unwrap();

    let files = [
        ("authURL", server.url.as_str()),
        ("applicationCredentialID", "id"),
        ("applicationCredentialSecret", "SECRET"),
    ];
    let location = server.location(Provider::Swift, "OPENSTACK_APPLICATION_CREDENTIALS", &files);
    (server, location)
}

#[tokio::test]
async fn every_provider_gets_the_checksum_of_an_upload() {
    let server = Scripted::start(|_, _| ok("")).await;
    let gcs = server.location(Provider::Gcs, "NONE", &[]);
    let (swift_server, swift) = swift(|_| ok("")).await;

    for (server, location, header) in [
        (&server, server.s3(), format!("content-md5: {MD5_BASE64}")),
        (
            &server,
            server.azure(),
            format!("content-md5: {MD5_BASE64}"),
        ),
        (&server, gcs, format!("x-goog-hash: md5={MD5_BASE64}")),
        (&swift_server, swift, format!("etag: {MD5_HEX}")),
    ] {
        put_bytes(&*location.store, "p/a", CONTENT).await.unwrap();

        let request = server.asked().pop().unwrap();
        assert!(request.contains(&header), "{request}");
    }
}

#[tokio::test]
async fn an_upload_that_gcs_stored_with_another_checksum_is_repeated() {
    let server = Scripted::start(|_, before| {
        let stored = if before == 0 { "damaged" } else { MD5_BASE64 };
        ok(&json!({ "md5Hash": stored }).to_string())
    })
    .await;
    let store = server.location(Provider::Gcs, "NONE", &[]).store;

    put_bytes(&*store, "p/a", CONTENT).await.unwrap();

    assert_eq!(server.asked().len(), 2);
}

#[tokio::test]
async fn a_refused_retry_succeeds_only_if_the_same_object_is_stored() {
    for (stored, is_same) in [("abc", true), ("abd", false), ("abcd", false)] {
        let server = Scripted::start(move |head, before| match before {
            0 => error("503 Service Unavailable", "InternalError"),
            _ if head.starts_with("PUT") => error("409 Conflict", "BlobImmutableDueToPolicy"),
            _ => ok(stored),
        })
        .await;

        let result = put_bytes(&*server.azure().store, "p/a", CONTENT).await;

        assert_eq!(result.is_ok(), is_same, "{stored}");
    }
}

#[tokio::test]
async fn a_session_token_in_a_credentials_file_is_sent() {
    let server = Scripted::start(|_, _| ok("")).await;
    let files = [
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "SECRET"),
        ("AWS_SESSION_TOKEN", "session"),
        ("AWS_REGION", "eu-west-1"),
    ];
    let location = server.location(Provider::S3, "AWS_APPLICATION_CREDENTIALS", &files);

    location.store.head("p/a").await.unwrap();

    assert!(server.asked()[0].contains("x-amz-security-token: session"));
}

#[tokio::test]
async fn the_size_of_a_manifest_in_a_ceph_listing_is_replaced_once() {
    let (server, location) = swift(|head| {
        if head.starts_with("HEAD") {
            return ok(&"x".repeat(9000));
        }
        let page = json!([
            {"name": "p/large", "bytes": 415, "hash": "d41d8cd98f00b204e9800998ecf8427e"},
            {"name": "p/small", "bytes": 3, "hash": MD5_HEX},
        ]);
        let is_first_page = !head.contains("marker=");
        ok(&if is_first_page { page } else { json!([]) }.to_string())
    })
    .await;

    for _ in 0..2 {
        let listed = location.store.list("p/").await.unwrap();
        let sizes: Vec<_> = listed.iter().map(|object| object.bytes).collect();
        assert_eq!(sizes, [Some(9000), Some(3)]);
    }
    assert_eq!(request_lines(&server, "HEAD"), ["/b/p/large"]);
}

#[tokio::test]
async fn a_lost_segment_is_told_from_an_outage() {
    for is_lost in [true, false] {
        let (_server, location) = swift(move |head| {
            if head.starts_with("HEAD") {
                ok(if is_lost { "two segments" } else { "single" })
            } else if head.contains("marker=") {
                ok("[]")
            } else if head.contains("format=json") {
                ok(r#"[{"name": "p/large/1", "bytes": 6}]"#)
            } else {
                error("503 Service Unavailable", "")
            }
        })
        .await;

        let failure = location.store.get("p/large", 0..10).await.unwrap_err();

        assert_eq!(failure.is_unretrievable(), is_lost, "{failure}");
    }
}

#[tokio::test]
async fn an_object_without_listed_segments_is_lost_only_if_openstack_misses_one() {
    for (segment_status, is_lost) in [
        ("404 Not Found", true),
        ("200 OK", false),
        ("503 Service Unavailable", false),
    ] {
        let (_server, location) = swift(move |head| {
            if head.starts_with("HEAD /segments/1 ") {
                error(segment_status, "")
            } else if head.contains("multipart-manifest=get") {
                let entries = json!([{"name": "/segments/1"}]).to_string();
                (
                    "200 OK",
                    "x-static-large-object: True\r\n".to_owned(),
                    entries,
                )
            } else if head.contains("format=json") {
                ok("[]")
            } else {
                error("409 Conflict", "")
            }
        })
        .await;

        let failure = location.store.get("p/large", 0..10).await.unwrap_err();

        assert_eq!(
            failure.kind == ErrorKind::MissingSegment,
            is_lost,
            "{failure}"
        );
    }
}

/// The responses to the reads are those of Ceph 16.2.
#[tokio::test]
async fn an_object_without_listed_segments_is_lost_if_ceph_has_only_its_manifest() {
    let (server, location) = swift(|head| {
        if head.contains("large?multipart-manifest=get") {
            (
                "200 OK",
                "x-object-meta-static-large-object: True\r\n".to_owned(),
                String::new(),
            )
        } else {
            ("404 Not Found", String::new(), "NoSuchKey".to_owned())
        }
    })
    .await;

    for (key, expected) in [
        ("p/large", ErrorKind::MissingSegment),
        ("p/deleted", ErrorKind::NotFound),
    ] {
        let store = Arc::clone(&location.store);
        let mut reader = ObjectReader::open(&Handle::current(), store, key.to_owned(), None);
        let read = tokio::task::spawn_blocking(move || reader.read(&mut [0]));

        let failure = read.await.unwrap().unwrap_err();
        assert_eq!(store_error(&failure).unwrap().kind, expected);
    }

    location.store.delete("p/large").await.unwrap();
    assert_eq!(request_lines(&server, "DELETE"), ["/b/p/large"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_is_read_past_its_listed_size() {
    let root = tempfile::tempdir().unwrap();
    let content = noise(1000, 1);
    std::fs::write(root.path().join("a"), &content).unwrap();

    for listed_size in [1, 100, 415, 1000] {
        let store = Arc::new(Local::new(root.path().to_owned()));
        let key = "a".to_owned();
        let mut reader =
            ObjectReader::with_ranges(&Handle::current(), store, key, Some(listed_size), 100);
        let read = tokio::task::spawn_blocking(move || {
            let mut read = Vec::new();
            reader.read_to_end(&mut read).map(|_| read)
        });

        assert!(read.await.unwrap().unwrap() == content, "{listed_size}");
    }
}

const PIECE: usize = 32 << 10;
const PIECES: usize = 12;

/// Serves one response, with a pause before each piece of it.
async fn slow_server(pause: Duration) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await?;
        let _request_length = client.read(&mut [0; 4096]).await?;
        let head = format!(
            "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n",
            PIECE * PIECES
        );
        client.write_all(head.as_bytes()).await?;
        for _ in 0..PIECES {
            tokio::time::sleep(pause).await;
            client.write_all(&vec![0; PIECE]).await?;
        }
        std::io::Result::Ok(())
    });
    url
}

#[tokio::test(start_paused = true)]
async fn a_slow_transfer_outlasts_the_timeout() {
    advance_in_steps();
    let timeouts = Timeouts {
        deadline: Duration::from_secs(2),
        tries: 1,
        ..Timeouts::default()
    };
    let flags = StoreFlags {
        endpoint: slow_server(Duration::from_millis(800)).await,
        container: "b".to_owned(),
        ..flags(Provider::Gcs, "p")
    };
    let store = flags.open_with(&Env::default(), timeouts).unwrap().store;

    let job = Watchdog::new(Duration::from_secs(4));
    let store = job.watch(store);

    let read = job.run(store.get("p/a", 0..(PIECE * PIECES) as u64)).await;

    assert_eq!(read.unwrap().unwrap().len(), PIECE * PIECES);
}

#[tokio::test(start_paused = true)]
async fn a_job_continues_while_the_parts_of_its_upload_are_being_sent() {
    advance_in_steps();
    let server = Scripted::start(|_, before| match before {
        0..12 => (
            "429 Too Many Requests",
            "retry-after: 1\r\n".to_owned(),
            String::new(),
        ),
        _ => ok(""),
    })
    .await;
    let job = Watchdog::new(Duration::from_secs(4));
    let store = job.watch(server.azure().store);
    let two_parts = Bytes::from(vec![0; 6 << 20]);

    let uploaded = job.run(put_bytes(&*store, "p/a", two_parts)).await;

    assert_eq!(uploaded, Ok(Ok(())));
}
