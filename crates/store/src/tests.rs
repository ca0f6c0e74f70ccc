//! Store conformance tests, run against a directory and a real S3 server.

mod faults;
mod object_lock;
mod providers;
mod responses;

use std::io::{Read as _, Write as _};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::credentials::{Env, StoreRole};
use super::flags::{Provider, StoreFlags};
use super::location::Location;
use super::read::{ObjectReader, store_error};
use super::timeouts::Timeouts;
use super::upload::Upload;
use super::{Body, ErrorKind, Piece, Store, StoreError};
use test_support::stores::{S3_SECRET, S3Server};

const MIB: usize = 1 << 20;

/// Returns the default flags for a provider and prefix.
pub(super) fn flags(provider: Provider, prefix: &str) -> StoreFlags {
    StoreFlags {
        provider: Some(provider),
        prefix: prefix.to_owned(),
        ..StoreFlags::named(StoreRole::Main)
    }
}

/// Generates pseudorandom bytes, so that a lost or repeated part is detected.
pub(super) fn noise(bytes: usize, seed: u64) -> Bytes {
    let mut noise = vec![0; bytes];
    SmallRng::seed_from_u64(seed).fill_bytes(&mut noise);
    noise.into()
}

/// Splits the content into pieces of uneven size. The body is complete only if `ends` is set.
pub(super) fn body(content: &Bytes, ends: bool) -> Body {
    let (sender, pieces) = mpsc::channel(2);
    let mut rest = content.clone();
    let at_most = Some(content.len() as u64);
    tokio::spawn(async move {
        let mut size = 1;
        while !rest.is_empty() {
            let piece = rest.split_to(rest.len().min(size));
            size = (size * 3 + 1) % (700 << 10) + 1;
            if sender.send(Piece::Bytes(piece)).await.is_err() {
                return;
            }
        }
        if ends {
            let _ = sender.send(Piece::End).await;
        }
    });
    Body::new(pieces, at_most)
}

async fn put(store: &dyn Store, key: &str, content: &Bytes) {
    let written = store.put(key, body(content, true)).await.unwrap();
    assert_eq!(written, content.len() as u64, "{key}");
}

/// Omits the segments of the listed Swift objects.
async fn objects(store: &dyn Store, prefix: &str) -> Vec<super::Listed> {
    let mut listed = store.list(prefix).await.unwrap();
    let all: std::collections::BTreeSet<_> = listed.iter().map(|it| it.key.clone()).collect();
    listed.retain(|it| it.key.rsplit_once('/').is_none_or(|it| !all.contains(it.0)));
    listed
}

async fn keys(store: &dyn Store, prefix: &str) -> Vec<String> {
    let listed = objects(store, prefix).await;
    let mut keys: Vec<String> = listed.into_iter().map(|it| it.key).collect();
    keys.sort();
    keys
}

/// Permitted differences between providers.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProviderQuirks {
    /// The number of names per listing page.
    pub(super) page: usize,
    /// Whether names may contain a backslash. Azure treats it as a slash.
    pub(super) backslash: bool,
    /// The listed size of an empty object. On Swift, such an object may be a segment manifest.
    pub(super) empty: Option<u64>,
}

/// The behavior of S3.
pub(super) const USUAL: ProviderQuirks = ProviderQuirks {
    page: 1000,
    backslash: true,
    empty: Some(0),
};

/// Checks the contract of the trait.
pub(super) async fn behaves(store: Arc<dyn Store>, ways: ProviderQuirks) {
    nothing_is_there(&*store).await;
    ranges(&*store).await;
    sizes(&*store, ways.empty).await;
    odd_keys(&*store, ways.backslash).await;
    neighbours(&*store).await;
    timelines(&*store).await;
    abandoned(&*store).await;
    blocking(&store).await;
    many(&store, ways.page + 100).await;
}

async fn nothing_is_there(store: &dyn Store) {
    assert_eq!(store.list("none/").await.unwrap(), []);
    assert_eq!(store.list("").await.unwrap(), []);
    assert_eq!(store.head("none/v2/a").await.unwrap(), None);
    let missing = store.get("none/v2/a", 0..10).await.unwrap_err();
    assert_eq!(missing.kind, ErrorKind::NotFound, "{missing}");
    store.delete("none/v2/a").await.unwrap();
}

/// The name of a timeline's directory is a prefix of the name of its record.
async fn timelines(store: &dyn Store) {
    let all = [
        "t/timelines/2-9f3c01ab.json",
        "t/timelines/2-9f3c01ab/Full-00000000-00000005-1700000001.gz",
        "t/timelines/3-0000beef.from-1000000009.json",
        "t/v2/Full-00000000-00000009-1700000000.gz",
    ];
    for key in all {
        put(store, key, &Bytes::from(key)).await;
    }
    assert_eq!(keys(store, "t/").await, all);
    assert_eq!(keys(store, "t/timelines/").await, all[..3]);
    for key in all {
        assert_eq!(store.get(key, 0..1 << 16).await.unwrap(), key);
        store.delete(key).await.unwrap();
    }
    assert_eq!(keys(store, "t/").await, [""; 0]);
}

async fn ranges(store: &dyn Store) {
    let content = noise(1000, 1);
    put(store, "r/v2/a", &content).await;
    let whole: [(Range<u64>, Range<usize>); 6] = [
        (0..1000, 0..1000),
        (0..1, 0..1),
        (10..20, 10..20),
        (990..2000, 990..1000),
        (1000..1010, 0..0),
        (5..5, 0..0),
    ];
    for (asked, got) in whole {
        let bytes = store.get("r/v2/a", asked.clone()).await.unwrap();
        assert_eq!(bytes, content[got], "{asked:?}");
    }
    let found = store.head("r/v2/a").await.unwrap().unwrap();
    assert_eq!((found.key.as_str(), found.bytes), ("r/v2/a", Some(1000)));
    // A second write replaces the object.
    let newer = noise(500, 2);
    put(store, "r/v2/a", &newer).await;
    assert_eq!(store.get("r/v2/a", 0..1000).await.unwrap(), newer);
    assert_eq!(keys(store, "r/").await, ["r/v2/a"]);
    store.delete("r/v2/a").await.unwrap();
    assert_eq!(keys(store, "r/").await, [""; 0]);
    assert_eq!(store.head("r/v2/a").await.unwrap(), None);
}

async fn sizes(store: &dyn Store, empty: Option<u64>) {
    let part = 5 * MIB;
    for (seed, size) in [0, 1, part - 1, part, part + 1, 3 * part, 3 * part + 1]
        .into_iter()
        .enumerate()
    {
        let content = noise(size, seed as u64);
        put(store, "s/v2/a", &content).await;
        let got = store.get("s/v2/a", 0..size as u64 + 10).await.unwrap();
        assert!(got == content, "{size} bytes came back as {}", got.len());
        let listed = objects(store, "s/").await;
        assert_eq!(listed.len(), 1);
        let expected = if size == 0 { empty } else { Some(size as u64) };
        assert_eq!(listed[0].bytes, expected);
        store.delete("s/v2/a").await.unwrap();
    }
}

async fn odd_keys(store: &dyn Store, backslash: bool) {
    let mut odd = vec![
        "o/v2/a b",
        "o/v2/a+b",
        "o/v2/a%20b",
        "o/v2/a&b=c",
        "o/v2/a#b",
        "o/v2/a?b",
        "o/v2/ä€",
        "o/v2/a~b:c@d",
        "o/v2/a'b\"c",
        "o/v2/(a)!*",
        "o/v2/.a",
        "o/v2/...",
    ];
    odd.extend(backslash.then_some("o/v2/a\\b"));
    for (at, key) in odd.iter().enumerate() {
        put(store, key, &noise(at + 1, 9)).await;
    }
    let mut expected = odd.clone();
    expected.sort_unstable();
    assert_eq!(keys(store, "o/").await, expected);
    for (at, key) in odd.iter().enumerate() {
        assert_eq!(
            store.get(key, 0..100).await.unwrap(),
            noise(at + 1, 9),
            "{key}"
        );
        store.delete(key).await.unwrap();
    }
    assert_eq!(keys(store, "o/").await, [""; 0]);
    // Keys that would resolve to another object or to a file outside the store are invalid.
    for key in ["o/../a", "o//a", "", "o/", "o/./a", "../a"] {
        let refused = [
            store.put(key, body(&noise(1, 1), true)).await.unwrap_err(),
            store.get(key, 0..1).await.unwrap_err(),
            store.delete(key).await.unwrap_err(),
        ];
        for error in refused {
            assert!(matches!(error.kind, ErrorKind::Other(_)), "{key}: {error}");
        }
    }
}

async fn neighbours(store: &dyn Store) {
    for key in [
        "p/v2/a",
        "p-2/v2/b",
        "p/v1/Backup-1/c",
        "pp/v2/d",
        "q/p/v2/e",
    ] {
        put(store, key, &noise(1, 3)).await;
    }
    assert_eq!(keys(store, "p/").await, ["p/v1/Backup-1/c", "p/v2/a"]);
    assert_eq!(keys(store, "p-2/").await, ["p-2/v2/b"]);
    assert_eq!(keys(store, "p").await.len(), 4);
    assert_eq!(keys(store, "").await.len(), 5);
    for key in keys(store, "").await {
        store.delete(&key).await.unwrap();
    }
}

async fn abandoned(store: &dyn Store) {
    for size in [0, 10, 12 * MIB] {
        let error = store.put("a/v2/a", body(&noise(size, 4), false)).await;
        assert_eq!(error.unwrap_err().kind, ErrorKind::Abandoned, "{size}");
        assert_eq!(keys(store, "").await, [""; 0], "{size}");
    }
    // The caller drops the upload while data is still arriving.
    let (sender, pieces) = mpsc::channel(1);
    let at_most = Some(12 << 20);
    let waiting = store.put("a/v2/a", Body::new(pieces, at_most));
    let feeding = async {
        for _ in 0..12 {
            sender.send(Piece::Bytes(noise(MIB, 5))).await.unwrap();
        }
    };
    tokio::select! {
        _ = waiting => panic!("it ended without an end"),
        () = feeding => {}
    }
    // The end marker arrives too late or not at all.
    let _ = sender.send(Piece::End).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    // Swift lists the segments until the abort has deleted them.
    for _ in 0..100 {
        if keys(store, "a/v2/a/").await.is_empty() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(keys(store, "").await, [""; 0]);
}

async fn blocking(store: &Arc<dyn Store>) {
    let (runtime, store) = (Handle::current(), Arc::clone(store));
    let work = tokio::task::spawn_blocking(move || {
        let content = noise(11 * MIB + 7, 6);
        let key = || "b/v2/a".to_owned();
        let mut upload = Upload::start(
            &runtime,
            Arc::clone(&store),
            key(),
            super::upload::Sink::new(None),
        );
        for piece in content.chunks(100_003) {
            upload.write_all(piece).unwrap();
        }
        assert_eq!(upload.finish().unwrap(), content.len() as u64);
        let sizes = [None, Some(content.len() as u64)];
        for (size, range) in sizes.into_iter().zip([4 << 20, 1 << 19]) {
            let mut reader =
                ObjectReader::with_ranges(&runtime, Arc::clone(&store), key(), size, range);
            let mut read = Vec::new();
            reader.read_to_end(&mut read).unwrap();
            assert!(read == content, "{} bytes", read.len());
            assert_eq!(reader.read(&mut [0; 10]).unwrap(), 0);
        }
        // A size mismatch is an error, and later reads fail too.
        let more = Some(content.len() as u64 + 1);
        let mut reader = ObjectReader::open(&runtime, Arc::clone(&store), key(), more);
        for _ in 0..2 {
            let error = reader.read_to_end(&mut Vec::new()).unwrap_err();
            let error = store_error(&error).unwrap();
            assert!(error.to_string().contains("cannot be read"), "{error}");
        }
        // Dropping the reader early must not hang.
        drop(ObjectReader::open(
            &runtime,
            Arc::clone(&store),
            key(),
            None,
        ));
        let mut upload = Upload::start(
            &runtime,
            Arc::clone(&store),
            "b/v2/b".to_owned(),
            super::upload::Sink::new(None),
        );
        upload.write_all(&content).unwrap();
        drop(upload);
        let missing = ObjectReader::open(&runtime, Arc::clone(&store), "b/v2/c".to_owned(), None)
            .read(&mut [0; 10])
            .unwrap_err();
        assert_eq!(store_error(&missing).unwrap().kind, ErrorKind::NotFound);
        let missing = ObjectReader::open(&runtime, store, "b/v2/c".to_owned(), Some(10))
            .read(&mut [0; 10])
            .unwrap_err();
        assert_eq!(store_error(&missing).unwrap().kind, ErrorKind::NotFound);
    });
    work.await.unwrap();
}

/// Checks a listing of more than one page.
async fn many(store: &Arc<dyn Store>, many: usize) {
    let mut puts = tokio::task::JoinSet::new();
    for at in 0..many {
        let store = Arc::clone(store);
        puts.spawn(async move {
            put(&*store, &format!("m/v2/{at:05}"), &noise(1, 8)).await;
        });
        if puts.len() >= 16 {
            puts.join_next().await.unwrap().unwrap();
        }
    }
    while let Some(done) = puts.join_next().await {
        done.unwrap();
    }
    let expected: Vec<String> = (0..many).map(|at| format!("m/v2/{at:05}")).collect();
    assert_eq!(keys(&**store, "m/").await, expected);
}

pub(super) fn s3(server: &S3Server, prefix: &str) -> Location {
    let env = server.variables().into_iter().collect();
    flags(Provider::S3, prefix).open(&env).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn local_store_passes_the_conformance_suite() {
    let home = TempDir::new().unwrap();
    let env: Env = [("HOME", home.path().to_str().unwrap())]
        .into_iter()
        .collect();
    let location = flags(Provider::Local, "").open(&env).unwrap();
    behaves(Arc::clone(&location.store), USUAL).await;
    assert!(home.path().join("default.bkp/m/v2/00001").is_file());
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn listing_excludes_sibling_prefixes() {
    let server = S3Server::start();
    let store = s3(&server, "").store;
    let name = "Full-00000000-00000010-1700000000.gz";
    for prefix in ["c", "c-2", "c/v1"] {
        put(&*store, &format!("{prefix}/v2/{name}"), &noise(1, 1)).await;
    }
    let listing = s3(&server, "c").listing().await.unwrap();
    assert_eq!(listing.snapshots().len(), 1);
    // A nested prefix belongs to another cluster and is reported as foreign.
    assert_eq!(listing.foreign().len(), 1);
    let listing = s3(&server, "c/v1").listing().await.unwrap();
    assert_eq!(listing.snapshots().len(), 1);
}

async fn every_verb(store: &dyn Store) -> [StoreError; 4] {
    [
        store.list("p/").await.unwrap_err(),
        store.get("p/a", 0..1).await.unwrap_err(),
        store
            .put("p/a", body(&noise(1, 1), true))
            .await
            .unwrap_err(),
        store.delete("p/a").await.unwrap_err(),
    ]
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn missing_bucket_is_reported() {
    let server = S3Server::start();
    let env = server.variables().into_iter().collect();
    let mut flags = flags(Provider::S3, "p");
    flags.container = "others".to_owned();
    let location = flags.open(&env).unwrap();
    for error in every_verb(&*location.store).await {
        assert_eq!(
            error.kind,
            ErrorKind::NoContainer("others".to_owned()),
            "{error}"
        );
        assert!(error.object.starts_with("s3://others/p/"), "{error}");
    }
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn wrong_credentials_are_denied_at_once() {
    let server = S3Server::start();
    let env = server.variables_for(&server.url(), &format!("{S3_SECRET}x"));
    let location = flags(Provider::S3, "p")
        .open(&env.into_iter().collect())
        .unwrap();
    let start = std::time::Instant::now();
    for error in every_verb(&*location.store).await {
        assert!(
            matches!(&error.kind, ErrorKind::Credentials(why) if why.contains("SignatureDoesNotMatch")),
            "{error}"
        );
    }
    let error = location.store.head("p/a").await.unwrap_err();
    assert!(matches!(error.kind, ErrorKind::Denied(_)), "{error}");
    assert!(start.elapsed() < Duration::from_secs(5));
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn refused_connection_is_reported_as_unavailable() {
    let server = S3Server::start();
    let url = format!("http://{}", test_support::stores::free_address());
    let env = server.variables_for(&url, S3_SECRET).into_iter().collect();
    let timeouts = Timeouts {
        backoff: druid_util::backoff::Backoff::from_millis(1, 8_000),
        ..Timeouts::default()
    };
    let location = flags(Provider::S3, "p").open_with(&env, timeouts).unwrap();
    for error in every_verb(&*location.store).await {
        assert!(error.kind.is_transient(), "{error}");
        assert!(
            matches!(&error.kind, ErrorKind::Unavailable { why, tries: 5 } if why.contains("refused")),
            "{error}"
        );
    }
}

mod timing {
    use super::*;

    /// A busy server can store a part after the abort of its upload.
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "tools: object store servers"]
    async fn s3_passes_the_conformance_suite() {
        let server = S3Server::start();
        behaves(s3(&server, "").store, USUAL).await;
        assert_eq!(server.open_uploads(), [""; 0].map(std::path::PathBuf::from));
    }
}
