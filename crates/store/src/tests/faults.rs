//! Fault injection: a real S3 server behind a proxy that returns errors, hangs or drops connections.

use std::io::Read as _;
use std::path::PathBuf;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{body, every_verb, flags, noise, s3};
use crate::flags::Provider;
use crate::location::Location;
use crate::read::{ObjectReader, store_error};
use crate::timeouts::Timeouts;
use crate::{Body, ErrorKind, Piece, Store, StoreError};
use druid_util::backoff::Backoff;
use test_support::clock::advance_in_steps;
use test_support::stores::proxy::{Act, Proxy};
use test_support::stores::{S3_SECRET, S3Server};
use test_support::wait::until_async;

/// Opens a store behind the proxy, with three attempts and a short backoff.
fn behind(proxy: &Proxy, server: &S3Server, deadline: Duration) -> Location {
    let env = server
        .variables_for(&proxy.url(), S3_SECRET)
        .into_iter()
        .collect();
    let timeouts = Timeouts {
        deadline,
        tries: 3,
        backoff: Backoff::from_millis(10, 20),
    };
    flags(Provider::S3, "p").open_with(&env, timeouts).unwrap()
}

const LONG: Duration = Duration::from_secs(10);
const SHORT: Duration = Duration::from_millis(200);

/// Large enough for three parts.
const LARGE: usize = (11 << 20) + 5;

async fn every_request(store: &dyn Store) -> Vec<StoreError> {
    let mut errors = Vec::from(every_verb(store).await);
    errors.push(store.head("p/a").await.unwrap_err());
    errors
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn transient_errors_are_retried() {
    let server = S3Server::start();
    let proxy = Proxy::start(&server, |seen| match seen.before {
        0 => Act::Status(503),
        1 => Act::Status(500),
        _ => Act::Pass,
    })
    .await;
    let store = behind(&proxy, &server, LONG).store;
    let content = noise(LARGE, 1);
    assert_eq!(
        store.put("p/a", body(&content, true)).await.unwrap(),
        LARGE as u64
    );
    assert!(store.get("p/a", 0..LARGE as u64).await.unwrap() == content);
    assert_eq!(store.list("p/").await.unwrap().len(), 1);
    assert!(store.head("p/a").await.unwrap().is_some());
    store.delete("p/a").await.unwrap();
    assert_eq!(store.list("p/").await.unwrap(), []);
    let seen = proxy.seen();
    for line in &seen {
        let times = proxy.count(|it| it == line);
        assert!(times == 3 || line.contains("?versions"), "{times} x {line}");
    }
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn retries_stop_at_the_attempt_limit() {
    let server = S3Server::start();
    let proxy = Proxy::start(&server, |_| Act::Status(503)).await;
    let store = behind(&proxy, &server, LONG).store;
    let start = Instant::now();
    let errors = every_request(&*store).await;
    for error in &errors {
        assert!(
            matches!(&error.kind, ErrorKind::Unavailable { why, tries: 3 } if why.contains("503")),
            "{error}"
        );
        assert!(error.kind.is_transient());
    }
    assert_eq!(proxy.seen().len(), 3 * errors.len(), "{:#?}", proxy.seen());
    assert!(start.elapsed() < Duration::from_secs(5));
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn denied_requests_are_not_retried() {
    let server = S3Server::start();
    let proxy = Proxy::start(&server, |_| Act::Status(403)).await;
    let store = behind(&proxy, &server, LONG).store;
    let errors = every_request(&*store).await;
    for error in &errors {
        assert!(matches!(error.kind, ErrorKind::Denied(_)), "{error}");
        assert!(!error.kind.is_transient());
    }
    // The listing is repeated without versions. The upload is followed by a check whether the object is stored, and the
    // deletion by a check for an object lock.
    assert_eq!(proxy.count(|it| it.starts_with("HEAD")), 3);
    assert_eq!(proxy.seen().len(), errors.len() + 3);
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn store_without_version_listing_uses_current_objects() {
    for status in [400, 403, 405, 501] {
        let server = S3Server::start();
        let proxy = Proxy::start(&server, move |seen| {
            if seen.line.contains("?versions") {
                Act::Status(status)
            } else {
                Act::Pass
            }
        })
        .await;
        let store = behind(&proxy, &server, LONG).store;
        store.put("p/a", body(&noise(1, 1), true)).await.unwrap();
        for _ in 0..2 {
            assert_eq!(store.list("p/").await.unwrap().len(), 1, "{status}");
        }
        let asked = proxy.count(|it| it.contains("?versions"));
        assert_eq!(asked, 2, "{status}: {:#?}", proxy.seen());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: object store servers"]
async fn download_resumes_after_a_dropped_connection() {
    let server = S3Server::start();
    let content = noise(LARGE, 2);
    s3(&server, "p")
        .store
        .put("p/a", body(&content, true))
        .await
        .unwrap();
    let proxy = Proxy::start(&server, |seen| match seen.before {
        0 => Act::Cut(100_000),
        1 => Act::Cut(10),
        _ => Act::Pass,
    })
    .await;
    let store = behind(&proxy, &server, LONG).store;
    let runtime = Handle::current();
    let read = tokio::task::spawn_blocking(move || {
        let size = Some(LARGE as u64);
        let mut reader = ObjectReader::open(&runtime, store, "p/a".to_owned(), size);
        let mut read = Vec::new();
        reader.read_to_end(&mut read).map(|_| read)
    });
    assert!(read.await.unwrap().unwrap() == content);
    // Three ranges with three attempts each. The download never restarts from the beginning.
    assert_eq!(proxy.seen().len(), 9, "{:#?}", proxy.seen());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: object store servers"]
async fn unreadable_range_fails_the_reader_with_the_cause() {
    let server = S3Server::start();
    s3(&server, "p")
        .store
        .put("p/a", body(&noise(LARGE, 2), true))
        .await
        .unwrap();
    let proxy = Proxy::start(&server, |seen| {
        if seen.line.contains("bytes=4194304-") {
            Act::Cut(50_000)
        } else {
            Act::Pass
        }
    })
    .await;
    let store = behind(&proxy, &server, LONG).store;
    let runtime = Handle::current();
    let read = tokio::task::spawn_blocking(move || {
        let mut reader = ObjectReader::open(&runtime, store, "p/a".to_owned(), None);
        let mut read = Vec::new();
        let error = reader.read_to_end(&mut read).unwrap_err();
        let again = reader.read(&mut [0; 10]).unwrap_err();
        (
            read,
            store_error(&error).cloned(),
            store_error(&again).cloned(),
        )
    });
    let (read, error, again) = read.await.unwrap();
    assert_eq!(read.len(), 4 << 20);
    let error = error.unwrap();
    assert!(
        matches!(error.kind, ErrorKind::Unavailable { tries: 3, .. }),
        "{error}"
    );
    assert!(error.object.ends_with("backups/p/a"), "{error}");
    assert_eq!(again, Some(error));
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn an_upload_that_fails_leaves_neither_an_object_nor_parts() {
    for fault in [Act::Status(503), Act::Status(403), Act::Hang, Act::Cut(0)] {
        let server = S3Server::start();
        let proxy = Proxy::start(&server, move |seen| {
            if seen.line.contains("partNumber=2") {
                fault
            } else {
                Act::Pass
            }
        })
        .await;
        let location = behind(&proxy, &server, LONG);
        let mut open = 0;
        let put = location.store.put("p/a", body(&noise(LARGE, 3), true));
        let watching = async {
            loop {
                open = open.max(server.open_uploads().len());
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        // The upload's own size-based timeout is too long for a test.
        let timeouts = Duration::from_secs(if matches!(fault, Act::Hang) { 2 } else { 20 });
        let ended = tokio::select! {
            ended = tokio::time::timeout(timeouts, put) => ended,
            () = watching => unreachable!(),
        };
        match (ended, fault) {
            (Err(_), Act::Hang) => aborted(&proxy, &server).await,
            (Ok(Err(error)), Act::Status(403)) => {
                assert!(matches!(error.kind, ErrorKind::Denied(_)), "{error}");
            }
            (Ok(Err(error)), _) => {
                assert!(
                    matches!(error.kind, ErrorKind::Unavailable { .. }),
                    "{error}"
                );
            }
            (ended, _) => panic!("{fault:?}: {ended:?}"),
        }
        assert!(open > 0, "no part was ever there: {:#?}", proxy.seen());
        assert_eq!(
            server.open_uploads(),
            Vec::<PathBuf>::new(),
            "{fault:?}: {:#?}",
            proxy.seen()
        );
        assert_eq!(
            proxy.count(|it| it.starts_with("DELETE")),
            1,
            "{:#?}",
            proxy.seen()
        );
        assert_eq!(s3(&server, "p").store.list("").await.unwrap(), []);
    }
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn dropped_upload_is_aborted() {
    let server = S3Server::start();
    let proxy = Proxy::start(&server, |_| Act::Pass).await;
    let location = behind(&proxy, &server, LONG);
    let (sender, pieces) = mpsc::channel(1);
    let at_most = Some(LARGE as u64);
    tokio::select! {
        ended = location.store.put("p/a", Body::new(pieces, at_most)) => panic!("{ended:?}"),
        () = async {
            // The second part is buffered until a third starts, so no request is in flight when the upload is dropped.
            sender.send(Piece::Bytes(noise(10 << 20, 4))).await.unwrap();
            until_async("the upload starts", async || !server.open_uploads().is_empty()).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        } => {}
    }
    aborted(&proxy, &server).await;
    assert_eq!(s3(&server, "p").store.list("").await.unwrap(), []);
}

/// Waits until the server confirms that an upload is aborted.
async fn aborted(proxy: &Proxy, server: &S3Server) {
    until_async("the upload is aborted", async || {
        proxy.count(|it| it.starts_with("DELETE")) > 0 && server.open_uploads().is_empty()
    })
    .await;
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn upload_succeeds_if_only_the_last_response_is_lost() {
    let server = S3Server::start();
    let proxy = Proxy::start(&server, |seen| {
        if seen.line.starts_with("POST") && !seen.line.contains("uploads") && seen.before == 0 {
            Act::Cut(0)
        } else {
            Act::Pass
        }
    })
    .await;
    let content = noise(LARGE, 5);
    let store = behind(&proxy, &server, LONG).store;
    let written = store.put("p/a", body(&content, true)).await;
    assert_eq!(written.unwrap(), LARGE as u64, "{:#?}", proxy.seen());
    assert!(
        s3(&server, "p")
            .store
            .get("p/a", 0..LARGE as u64)
            .await
            .unwrap()
            == content
    );
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn listing_fails_if_a_later_page_fails() {
    let server = S3Server::start();
    for at in 0..1001 {
        let file = server.objects().join(format!("p/{at:04}"));
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, "x").unwrap();
    }
    assert_eq!(s3(&server, "p").store.list("p/").await.unwrap().len(), 1001);
    for fault in [Act::Status(503), Act::Hang, Act::Cut(300)] {
        let proxy = Proxy::start(&server, move |seen| {
            if seen.line.contains("key-marker") {
                fault
            } else {
                Act::Pass
            }
        })
        .await;
        // The first page is long.
        let deadline = Duration::from_secs(2);
        let error = behind(&proxy, &server, deadline).store.list("p/").await;
        let error = error.unwrap_err();
        assert!(error.kind.is_transient(), "{fault:?}: {error}");
        assert_eq!(proxy.seen().len(), 4, "{:#?}", proxy.seen());
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "tools: object store servers"]
async fn unresponsive_store_times_out() {
    advance_in_steps();
    let server = S3Server::start();
    let proxy = Proxy::start(&server, |_| Act::Hang).await;
    let store = behind(&proxy, &server, SHORT).store;
    let start = Instant::now();
    let mut errors = Vec::from(every_verb(&*store).await);
    errors.push(store.head("p/a").await.unwrap_err());
    for error in &errors {
        assert!(
            matches!(error.kind, ErrorKind::TimedOut { tries: 3, .. }),
            "{error}"
        );
    }
    let most = (SHORT * 3 + Duration::from_millis(300)) * 5;
    assert!(start.elapsed() < most, "{:?}", start.elapsed());
    assert_eq!(proxy.seen().len(), 3 * errors.len());
}
