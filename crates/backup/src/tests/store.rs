//! A store wrapper that injects failures.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};

use bytes::Bytes;
use druid_backup_core::access::Access;
use druid_store::digests::Digests;
use druid_store::exclusions::ExcludeTag;
use druid_store::local::Local;
use druid_store::{Body, ErrorKind, Listed, Store, StoreError, StoreFuture};
use jiff::Timestamp;

/// Fails the given number of writes and deletions. A negative number fails all of them.
#[derive(Clone, Debug)]
pub(crate) struct Failing {
    inner: Arc<dyn Store>,
    pub(crate) writes: Arc<AtomicI64>,
    pub(crate) attempts: Arc<AtomicI64>,
    pub(crate) deletions: Arc<AtomicI64>,
    /// The number of list requests that S3 would bill.
    pub(crate) pages: Arc<AtomicUsize>,
    /// Keys that contain this string are reported as immutable until this time.
    pub(crate) immutable: Option<(&'static str, Timestamp)>,
    /// Keys that contain one of these strings are excluded. `None` fails the request for the marks.
    pub(crate) excluded: Option<Vec<&'static str>>,
    /// The tags of keys that contain one of these strings are unreadable.
    pub(crate) unreadable_tags: Vec<&'static str>,
    /// Whether deletions never end.
    pub(crate) hangs: bool,
    /// Whether writes to `timelines/` are denied.
    pub(crate) denies_records: bool,
    /// Whether all snapshots are archived.
    pub(crate) archives: Arc<AtomicBool>,
    /// The first listing omits the keys that contain this string, as if they were uploaded right after it.
    pub(crate) listed_late: Option<&'static str>,
    /// Overrides the result of the access probes.
    pub(crate) access: Option<Access>,
}

impl Failing {
    pub(crate) fn new(inner: Arc<dyn Store>) -> Self {
        Self {
            inner,
            writes: Arc::default(),
            attempts: Arc::default(),
            deletions: Arc::default(),
            pages: Arc::default(),
            immutable: None,
            listed_late: None,
            access: None,
            archives: Arc::default(),
            excluded: Some(Vec::new()),
            unreadable_tags: Vec::new(),
            hangs: false,
            denies_records: false,
        }
    }
}

impl Store for Failing {
    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>> {
        Box::pin(async move {
            let mut listed = self.inner.list(prefix).await?;
            if let Some(late) = self.listed_late
                && self.pages.load(Ordering::SeqCst) == 0
            {
                listed.retain(|object| !object.key.contains(late));
            }
            self.pages
                .fetch_add(listed.len() / 1000 + 1, Ordering::SeqCst);
            for object in &mut listed {
                let retained = self.immutable.filter(|(part, _)| object.key.contains(part));
                object.exclude_tag = ExcludeTag::NotListed;
                object.immutable_until = retained.map(|(_, until)| until);
            }
            Ok(listed)
        })
    }

    fn is_excluded<'a>(&'a self, key: &'a str) -> StoreFuture<'a, bool> {
        Box::pin(async move {
            if self.unreadable_tags.iter().any(|it| key.contains(*it)) {
                let (why, permission) = ("403".to_owned(), "tags/read");
                return Err(StoreError {
                    kind: ErrorKind::TagsUnreadable { why, permission },
                    ..unavailable("read the tags of", key)
                });
            }
            let excluded = self
                .excluded
                .as_ref()
                .ok_or_else(|| unavailable("read the tags of", key))?;
            Ok(excluded.iter().any(|it| key.contains(*it)))
        })
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Listed>> {
        self.inner.head(key)
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        if self.archives.load(Ordering::SeqCst) {
            let kind = ErrorKind::Archived("403".to_owned());
            return Box::pin(async move {
                Err(StoreError {
                    kind,
                    ..unavailable("read", key)
                })
            });
        }
        self.inner.get(key, range)
    }

    fn put<'a>(&'a self, key: &'a str, mut body: Body) -> StoreFuture<'a, u64> {
        self.attempts.fetch_add(1, Ordering::SeqCst);
        if self.denies_records && key.contains("timelines/") {
            return Box::pin(std::future::ready(Err(StoreError {
                kind: ErrorKind::Denied("403".to_owned()),
                ..unavailable("write", key)
            })));
        }
        if self.writes.load(Ordering::SeqCst) == 0 {
            return self.inner.put(key, body);
        }
        self.writes.fetch_sub(1, Ordering::SeqCst);
        Box::pin(async move {
            // Fail in the middle of the upload.
            body.pieces.recv().await;
            Err(unavailable("write", key))
        })
    }

    fn access<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Access> {
        match self.access {
            Some(access) => Box::pin(async move { Ok(access) }),
            None => self.inner.access(key),
        }
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        if self.hangs {
            return Box::pin(std::future::pending());
        }
        if self.deletions.load(Ordering::SeqCst) == 0 {
            return self.inner.delete(key);
        }
        self.deletions.fetch_sub(1, Ordering::SeqCst);
        Box::pin(async move { Err(unavailable("delete", key)) })
    }
}

fn unavailable(verb: &'static str, key: &str) -> StoreError {
    StoreError {
        verb,
        object: key.to_owned(),
        kind: ErrorKind::Unavailable {
            why: "503".to_owned(),
            tries: 1,
        },
    }
}

#[tokio::test]
async fn access_probes_reach_the_inner_store() {
    let root = tempfile::tempdir().unwrap();
    let mut inner = Failing::new(Arc::new(Local::new(root.path().to_owned())));
    let public = Access {
        anybody_reads: Some(true),
        sees_other_buckets: Some(false),
    };
    inner.access = Some(public);
    let store = Digests::new(Arc::new(inner));
    assert_eq!(store.access("p/a").await, Ok(public));
}
