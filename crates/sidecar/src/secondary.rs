//! Copies snapshots to the secondary backup store while this member is the leader.

use std::time::Duration;

use druid_backup::collect::Collector;
use druid_backup::copy;
use druid_backup::meter::Channel;
use druid_backup_core::copying::Limits;
use druid_backup_core::listing::Listing;
use druid_backup_core::names::Key;
use druid_common::clock;
use druid_sidecar_core::maintenance::CopyReport;
use druid_store::StoreError;
use druid_store::location::{Location, OpenError};
use druid_util::lines::excerpt;
use tokio::sync::watch;

use super::leadership::Leadership;

/// The number of chains (a full snapshot and its delta snapshots) that are copied concurrently.
const MAX_CONCURRENT_CHAINS: usize = 10;
/// A failed copy is retried after this delay at the latest, so that a short outage raises no alert.
const RETRY_DELAY: Duration = Duration::from_mins(10);

/// Copies snapshots to the secondary store and runs garbage collection there.
#[derive(Debug)]
pub(super) struct Secondary {
    pub(super) from: Location,
    pub(super) to: Location,
    pub(super) period: Duration,
    /// `None` disables garbage collection.
    pub(super) collector: Option<Collector>,
    /// The superseded snapshots that earlier copies found corrupt or archived.
    pub(super) unreadable: Vec<Key>,
}

/// Copies once per period while this member is the leader, and reports each result. A store that could not be opened is
/// only reported, because it must not keep the member from starting. `on_corrupt` receives each corrupt snapshot of the
/// primary store's newest chain.
pub(super) async fn run<F: Future>(
    secondary: Result<Secondary, OpenError>,
    mut leadership: watch::Receiver<Leadership>,
    report: watch::Sender<Option<CopyReport>>,
    on_corrupt: impl Fn(Key) -> F,
) {
    let mut secondary = match secondary {
        Ok(secondary) => secondary,
        Err(error) => {
            tracing::error!(%error, "opening the secondary store failed; copying is disabled");
            let why =
                format!("the store cannot be opened, so restart the pods after the fix: {error}");
            report.send_replace(Some(CopyReport::Failed(cause(&why))));
            return;
        }
    };
    loop {
        let mut delay = secondary.period;
        let leads = *leadership.borrow_and_update() == Leadership::Leads;
        let result = if leads {
            Some(secondary.copy(&on_corrupt).await)
        } else {
            None
        };
        if result != Some(CopyReport::Copied) {
            delay = delay.min(RETRY_DELAY);
        }
        report.send_replace(result);
        tokio::select! {
            () = tokio::time::sleep(delay), if leads => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

fn cause(error: &impl ToString) -> String {
    excerpt(&error.to_string(), CopyReport::MAX_CHARS)
}

impl Secondary {
    async fn copy<F: Future>(&mut self, on_corrupt: impl Fn(Key) -> F) -> CopyReport {
        let copied = self.copy_missing().await;
        // After an error, the store may hold another cluster's backups, which garbage collection must not delete. Stale
        // snapshots are earlier copies, and collecting them unblocks the copy.
        let collected = match &copied {
            Ok(summary) if summary.was_destination_in_use => {
                tracing::warn!(
                    store = self.to.address,
                    "skipped garbage collection: the secondary store has backups that the primary store never had"
                );
                Ok(())
            }
            Ok(_) | Err(copy::CopyError::Stale(_)) => self.collect().await,
            Err(_) => Ok(()),
        };

        let store = &self.to.address;
        match copied.inspect_err(
            |error| tracing::error!(%error, store, "copying to the secondary store failed"),
        ) {
            Err(
                error @ (copy::CopyError::Stale(_)
                | copy::CopyError::InUse(_)
                | copy::CopyError::OwnTimeline(_)),
            ) => CopyReport::Refused(cause(&error)),
            Err(error) => CopyReport::Failed(cause(&error)),
            Ok(report) => {
                for failed in &report.failed {
                    if let Some(key) = &failed.corrupt {
                        on_corrupt(key.clone()).await;
                    }
                    tracing::error!(
                        why = failed.message,
                        store,
                        "copying a snapshot to the secondary store failed"
                    );
                }
                let objects = report.copied.len();
                tracing::info!(objects, store, "copied to the secondary store");
                match (report.failed.first(), collected) {
                    (Some(failed), _) => CopyReport::Failed(cause(&failed.message)),
                    (None, Err(error)) => CopyReport::CollectionFailed(cause(&error)),
                    (None, Ok(())) => CopyReport::Copied,
                }
            }
        }
    }

    async fn collect(&mut self) -> Result<(), StoreError> {
        let Some(collector) = &mut self.collector else {
            return Ok(());
        };

        let error = match collector.run(&self.to, clock::now()).await {
            Ok(round) => round.error,
            Err(error) => Some(error),
        };
        let Some(error) = error else {
            return Ok(());
        };
        tracing::warn!(%error, "garbage collection in the secondary store failed");
        Err(error)
    }

    /// A corrupt snapshot is no failure once a full snapshot supersedes it, because no retry can copy it.
    async fn copy_missing(&mut self) -> Result<copy::CopySummary, copy::CopyError> {
        let source = self.from.listing().await?;

        // Each retry would download the whole snapshot again.
        self.unreadable
            .retain(|key| is_in_older_chain(&source, key));
        let unreadable: Vec<_> = self.unreadable.iter().map(Key::to_string).collect();
        let readable = source
            .clone()
            .excluding(unreadable.iter().map(String::as_str));

        let (from, to) = (self.from.clone(), self.to.clone());
        let mut report = copy::between(
            (from, &readable),
            to,
            Limits::default(),
            MAX_CONCURRENT_CHAINS,
            copy::ExistingBackups::Keep,
            Channel::Log,
        )
        .await?;

        let is_superseded = |key: &Key| !is_in_newest_chain(&source, key);
        for skipped in report
            .failed
            .extract_if(.., |it| it.corrupt.as_ref().is_some_and(is_superseded))
        {
            tracing::warn!(
                key = skipped.corrupt.as_ref().map(tracing::field::display),
                why = skipped.message,
                "skipped a superseded snapshot that is corrupt or archived in the primary store"
            );
            self.unreadable.extend(skipped.corrupt);
        }
        Ok(report)
    }
}

fn is_in_newest_chain(listing: &Listing, key: &Key) -> bool {
    let (base, deltas) = listing.tail();
    deltas.iter().chain(base).any(|object| object.key == *key)
}

/// Returns whether the snapshot exists, and is in no timeline's newest chain. Without a part of such a chain, the copy
/// would take earlier copies for the backups of another cluster.
fn is_in_older_chain(listing: &Listing, key: &Key) -> bool {
    let exists = listing.all_snapshots().any(|object| object.key == *key);
    let mut timelines = listing.timelines().populated();
    exists && !timelines.any(|timeline| is_in_newest_chain(&listing.on(timeline.id), key))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::future::ready;
    use std::num::NonZeroUsize;
    use std::ops::Range;
    use std::path::Path;
    use std::sync::Arc;

    use bytes::Bytes;
    use druid_backup_core::leftovers::Parts;
    use druid_backup_core::names::Prefix;
    use druid_backup_core::retention::{FullSnapshotPolicy, Policy};
    use druid_store::local::Local;
    use druid_store::{Body, ErrorKind, Listed, Store, StoreFuture};
    use jiff::SignedDuration;

    use super::*;

    fn at(root: &Path) -> Location {
        Location {
            store: Arc::new(Local::new(root.to_owned())),
            prefix: Prefix::parse("").unwrap(),
            address: root.display().to_string(),
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn leader_copies_snapshots_to_the_secondary_store() {
        let places = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [from, to] = places.each_ref().map(|it| it.path().join("v2"));
        let genuine = Path::new(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../druid/tests/data/store/v2"
        ));
        fs::create_dir(&from).unwrap();
        let (lead, leadership) = watch::channel(Leadership::Follows);
        let secondary = Secondary {
            from: at(places[0].path()),
            to: at(places[1].path()),
            period: Duration::from_millis(20),
            unreadable: Vec::new(),
            collector: None,
        };
        let (report, mut reported) = watch::channel(None);
        let running = tokio::spawn(run(Ok(secondary), leadership, report, ready));
        let names = |directory: &Path| {
            let names = fs::read_dir(directory).into_iter().flatten();
            let mut names: Vec<_> = names.map(|it| it.unwrap().file_name()).collect();
            names.sort();
            names
        };
        let mut originals = names(genuine);
        for name in &originals {
            fs::copy(genuine.join(name), from.join(name)).unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
            assert!(lead.borrow().eq(&Leadership::Leads) || names(&to).is_empty());
            lead.send_replace(Leadership::Leads);
            while names(&to) != names(&from) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
        originals.sort();
        assert_eq!(names(&to), originals);
        reported
            .wait_for(|it| *it == Some(CopyReport::Copied))
            .await
            .unwrap();
        // A link to itself makes the store fail. A concurrent copy can create the directory again.
        while std::os::unix::fs::symlink(&to, &to).is_err() {
            let _ = fs::remove_dir_all(&to);
        }
        reported
            .wait_for(|it| matches!(it, Some(CopyReport::Failed(_))))
            .await
            .unwrap();
        lead.send_replace(Leadership::Follows);
        reported.wait_for(Option::is_none).await.unwrap();
        running.abort();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn corrupt_snapshot_is_reported_until_it_is_superseded() {
        const FULL: &str = "v2/Full-00000000-00000101-1795355041.gz";
        const CORRUPT: &str = "v2/Full-00000000-00000050-1795350000.gz";
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        fs::create_dir(from.path().join("v2")).unwrap();
        fs::write(from.path().join(CORRUPT), "x").unwrap();
        let mut secondary = Secondary {
            from: at(from.path()),
            to: at(to.path()),
            period: Duration::ZERO,
            unreadable: Vec::new(),
            collector: None,
        };
        let (corrupt, reported) = std::sync::mpsc::channel();
        let on_corrupt = |key: Key| ready(corrupt.send(key.to_string()));
        assert!(matches!(
            secondary.copy(on_corrupt).await,
            CopyReport::Failed(_)
        ));
        let genuine = Path::new(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../druid/tests/data/store"
        ));
        fs::copy(genuine.join(FULL), from.path().join(FULL)).unwrap();
        assert_eq!(secondary.copy(on_corrupt).await, CopyReport::Copied);
        assert_eq!(reported.try_iter().collect::<Vec<_>>(), [CORRUPT]);

        // The next copy would succeed if it read the snapshot again.
        fs::copy(genuine.join(FULL), from.path().join(CORRUPT)).unwrap();
        assert_eq!(secondary.copy(on_corrupt).await, CopyReport::Copied);
        assert!(!to.path().join(CORRUPT).exists());
    }

    #[test]
    fn the_newest_chain_of_an_abandoned_timeline_is_not_an_older_chain() {
        const SUPERSEDED: &str = "v2/Full-00000000-00000010-1000.gz";
        const ABANDONED: &str = "v2/Full-00000000-00000020-2000.gz";
        const CURRENT: &str = "timelines/2/Full-00000000-00000015-3000.gz";
        const DELETED: &str = "v2/Full-00000000-00000005-500.gz";
        let prefix = Prefix::parse("").unwrap();
        let stored = [SUPERSEDED, ABANDONED, "timelines/2.json", CURRENT];
        let listing = Listing::read(&prefix, stored.map(|key| (key, Some(1))));
        let key = |text| Key::parse(&prefix, text).unwrap();
        assert!(is_in_newest_chain(&listing, &key(CURRENT)));

        assert!(is_in_older_chain(&listing, &key(SUPERSEDED)));
        for text in [ABANDONED, CURRENT, DELETED] {
            assert!(!is_in_older_chain(&listing, &key(text)), "{text}");
        }
    }

    /// A directory in which nothing can be deleted.
    #[derive(Debug)]
    struct AppendOnly(Local);

    impl Store for AppendOnly {
        fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>> {
            self.0.list(prefix)
        }

        fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Listed>> {
            self.0.head(key)
        }

        fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
            self.0.get(key, range)
        }

        fn put<'a>(&'a self, key: &'a str, body: Body) -> StoreFuture<'a, u64> {
            self.0.put(key, body)
        }

        fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
            Box::pin(ready(Err(StoreError {
                verb: "delete",
                object: key.to_owned(),
                kind: ErrorKind::Denied("403".to_owned()),
            })))
        }
    }

    fn keeping_one_snapshot() -> Collector {
        let policy = Policy {
            fulls: FullSnapshotPolicy::LimitBased(NonZeroUsize::MIN),
            deltas: SignedDuration::ZERO,
            window: SignedDuration::ZERO,
        };
        Collector::new(policy, Parts::Copied, std::env::temp_dir())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failed_garbage_collection_is_reported() {
        const FULL: &[u8] = include_bytes!(
            "../../../druid/tests/data/store/v2/Full-00000000-00000101-1795355041.gz"
        );
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        fs::create_dir(from.path().join("v2")).unwrap();
        for created in [1_700_000_000, 1_700_000_100] {
            let name = format!("v2/Full-00000000-00000101-{created}.gz");
            fs::write(from.path().join(name), FULL).unwrap();
        }
        let mut secondary = Secondary {
            from: at(from.path()),
            to: Location {
                store: Arc::new(AppendOnly(Local::new(to.path().to_owned()))),
                ..at(to.path())
            },
            period: Duration::ZERO,
            unreadable: Vec::new(),
            collector: Some(keeping_one_snapshot()),
        };

        let report = secondary.copy(ready).await;

        assert!(
            matches!(&report, CopyReport::CollectionFailed(why) if why.contains("access denied")),
            "{report:?}"
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn backups_of_another_cluster_are_not_collected() {
        let source = Path::new(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../druid/tests/data/store"
        ));
        let destination = tempfile::tempdir().unwrap();
        let snapshots = destination.path().join("v2");
        fs::create_dir(&snapshots).unwrap();
        for name in ["Full-00000000-00000002-10", "Full-00000000-00000003-20"] {
            fs::write(snapshots.join(name), "x").unwrap();
        }
        let mut secondary = Secondary {
            from: at(source),
            to: at(destination.path()),
            period: Duration::ZERO,
            unreadable: Vec::new(),
            collector: Some(keeping_one_snapshot()),
        };
        assert!(matches!(
            secondary.copy(ready).await,
            CopyReport::Refused(_)
        ));
        assert_eq!(fs::read_dir(snapshots).unwrap().count(), 2);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn backups_of_another_cluster_are_not_collected_when_nothing_is_copied() {
        const FULL: &[u8] = include_bytes!(
            "../../../druid/tests/data/store/v2/Full-00000000-00000101-1795355041.gz"
        );
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let snapshots = to.path().join("v2");
        fs::create_dir(&snapshots).unwrap();
        for created in [1_700_000_000, 1_700_000_100] {
            let name = format!("Full-00000000-00000101-{created}.gz");
            fs::write(snapshots.join(name), FULL).unwrap();
        }
        let mut secondary = Secondary {
            from: at(from.path()),
            to: at(to.path()),
            period: Duration::ZERO,
            unreadable: Vec::new(),
            collector: Some(keeping_one_snapshot()),
        };

        secondary.copy(ready).await;

        assert_eq!(fs::read_dir(snapshots).unwrap().count(), 2);
    }
}
