//! Versioning and object lock on a real S3 server.

use druid_common::clock;
use jiff::{SignedDuration, Unit};

use super::{body, noise, s3};
use crate::{ErrorKind, Store};
use test_support::stores::{S3Server, retention};

const OLD: &str = "p/v2/Full-00000000-00000010-1700000000.gz";
const NEW: &str = "p/v2/Full-00000000-00000020-1700000100.gz";

async fn put(store: &dyn Store, key: &str, seed: u64) {
    store
        .put(key, body(&noise(1000, seed), true))
        .await
        .unwrap();
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn locked_object_is_read_in_its_original_version() {
    let server = S3Server::start_locked();
    let store = s3(&server, "p").store;
    put(&*store, OLD, 1).await;
    put(&*store, NEW, 2).await;
    // The bucket's rule locks each object for a day, and the server refuses a shorter retention.
    let until = clock::now().round(Unit::Second).unwrap() + SignedDuration::from_hours(48);
    for key in [OLD, NEW] {
        server.ask("PUT", key, "retention=", &[], &retention(until));
        let found = store.head(key).await.unwrap().unwrap();
        assert_eq!(found.immutable_until, Some(until));
    }
    // This server gives a version a new modification time when it becomes noncurrent.
    let list = async |store: &dyn Store| {
        let mut all = store.list("p/").await.unwrap();
        for object in &mut all {
            object.uploaded.take().unwrap();
        }
        all
    };
    let mut before = list(&*store).await;
    // A writer overwrites one object, then deletes both.
    server.ask("PUT", OLD, "", &[], "forged");
    server.ask("DELETE", OLD, "", &[], "");
    server.ask("DELETE", NEW, "", &[], "");

    let store = s3(&server, "p").store;
    for object in &mut before {
        object.exclude_tag = crate::exclusions::ExcludeTag::NotListed;
    }
    assert_eq!(list(&*store).await, before);
    for (key, seed) in [(OLD, 1), (NEW, 2)] {
        assert_eq!(store.get(key, 0..2000).await.unwrap(), noise(1000, seed));
        let found = store.head(key).await.unwrap().unwrap();
        assert_eq!(found.bytes, Some(1000));
        let error = store.delete(key).await.unwrap_err();
        assert!(matches!(error.kind, ErrorKind::Immutable(_)), "{error}");
    }
}
