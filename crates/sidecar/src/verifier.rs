//! Verifies a stored full snapshot, or runs a test restore.

pub(super) mod members;

use std::path::PathBuf;
use std::sync::Arc;

use druid_backup::meter::{Channel, Meter};
use druid_backup::restore::base::BaseDownload;
use druid_backup::restore::database::{self, Replayed, RestoreError};
use druid_backup::restore::progress::{BesideEtcd, Observer};
use druid_backup::restore::read::ReadError;
use druid_backup::restore::source::{RestoreSource, Users};
use druid_backup::restore::users::users_in;
use druid_backup::restore::verification::{ComparedMember, RestoreTest};
use druid_backup_core::auth::users_warning;
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::Kind;
use druid_backup_core::point::Target;
use druid_backup_core::replay::Plan;
use druid_backup_core::restorable::BaseChoice;
use druid_backup_core::verification::{ScratchBudget, Verdict};
use druid_etcd::data_dir::DataDir;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_sidecar_core::recovery::lineage::own_timeline;
use druid_sidecar_core::recovery::test_restore::RestoreTarget;
use druid_store::location::Location;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::private_dir::create_private_dir;
use super::restorer::{replay_loss, users};
use super::snapshot_error::{BackupDamage, NoSnapshot, SnapshotFailure};

#[derive(Clone, Debug)]
pub(crate) struct Verifier {
    pub(super) location: Location,
    pub(super) spool: PathBuf,
    pub(super) writer: Option<String>,
    /// Allows one operation at a time, because the database is decompressed onto etcd's own volume.
    permits: Arc<Semaphore>,
}

impl Verifier {
    /// `spool` is the directory for decompressed snapshots. It requires space for one database.
    pub(crate) fn new(location: Location, spool: PathBuf, writer: Option<String>) -> Self {
        Self {
            location,
            spool,
            writer,
            permits: Arc::new(Semaphore::new(1)),
        }
    }

    /// Verifies the named full snapshot. Returns `name`, `lastRevision`, and the stored object's `sizeBytes` and
    /// `sha256`. Fails if the snapshot is not restorable, or if the member that took it would not restart.
    pub(crate) async fn verify(&self, name: &str) -> Result<Value, NoSnapshot> {
        let name = name.to_owned();
        self.run_exclusively(move |this, runtime, listing| {
            // Two timelines can have a snapshot of the same name. Those of the selected timeline come last.
            let own = listing.select(None, this.writer.as_deref());
            let found = own
                .as_ref()
                .unwrap_or(listing)
                .all_snapshots()
                .rfind(|it| last(it) == name);
            let Some(object) = found else {
                return Err(SnapshotFailure::NotFound { name }.into());
            };
            if object.key.name.kind() != Kind::Full {
                return Err(SnapshotFailure::NotFull { name }.into());
            }
            let read = this.read(runtime, object, &name);
            read.map_err(NoSnapshot::Failed)
        })
        .await
    }

    /// Excludes the other operations that write temporary files to etcd's volume.
    pub(crate) fn permit(&self) -> Result<OwnedSemaphorePermit, NoSnapshot> {
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        permit.map_err(|_| NoSnapshot::Busy)
    }

    /// Runs `work` unless another operation is in progress. If the caller is canceled, the work continues and keeps its
    /// permit, because it still occupies disk space.
    async fn run_exclusively(
        &self,
        work: impl FnOnce(&Self, &Handle, &Listing) -> Result<Value, NoSnapshot> + Send + 'static,
    ) -> Result<Value, NoSnapshot> {
        let permit = self.permit()?;
        let listing = self.location.listing().await;
        let listing = listing.map_err(SnapshotFailure::Store)?;
        let (this, runtime) = (self.clone(), Handle::current());
        let work = move || {
            let done = work(&this, &runtime, &listing);
            drop(permit);
            done
        };
        match tokio::task::spawn_blocking(work).await {
            Ok(done) => done,
            Err(error) => Err(SnapshotFailure::Panicked(error).into()),
        }
    }

    fn read(
        &self,
        runtime: &Handle,
        object: &Object,
        name: &str,
    ) -> Result<Value, SnapshotFailure> {
        create_private_dir(&self.spool).map_err(SnapshotFailure::Spool)?;
        let unreadable = |error| SnapshotFailure::Read {
            name: name.to_owned(),
            source: Box::new(error),
        };
        let meter = Meter::new(Channel::Log);
        let download = BaseDownload {
            runtime,
            location: &self.location,
            object,
            directory: &self.spool,
            progress: &BesideEtcd(&meter),
        };
        let (base, sha256) = download.outline_and_stored_digest().map_err(unreadable)?;
        if let Some(finding) = base.summary.finding_preventing_upgrade() {
            let why = format!("etcd does not start on its database: {finding}");
            return Err(unreadable(ReadError::Damaged(why)));
        }

        Ok(json!({
            "name": name,
            "lastRevision": base.holds.get(),
            "sizeBytes": object.bytes,
            "sha256": sha256,
        }))
    }

    /// Runs a test restore for a member of `cluster`. Returns `revision`, `point`, `cluster`, `base`, `deltas`,
    /// `writtenAt` of the last snapshot, and the database's `bytes`. Fails with [`NoSnapshot::Damaged`] if the content
    /// of the store prevents the restore. `loss` has what the result lacks. `replaced` is the member's data, and
    /// `reported` the revision in the snapshot Leases.
    pub(crate) async fn restorable(
        &self,
        wanted: RestoreTarget,
        cluster: Option<ClusterId>,
        replaced: DataDir,
        reported: Option<Revision>,
    ) -> Result<Value, NoSnapshot> {
        self.run_exclusively(move |this, runtime, listing| {
            let own = own_timeline(listing.timelines(), this.writer.as_deref(), cluster);
            let timeline = match wanted.timeline {
                Some(wanted) => listing.timelines().find(wanted),
                None => own.clone(),
            };
            let timeline = timeline.map_err(BackupDamage::Timeline)?;

            // An earlier point or an abandoned timeline is meant to end below the Leases.
            let wants_newest = wanted.target() == Target::Latest && own == Ok(timeline);
            let reported = if wants_newest { reported } else { None };

            let listing = listing.on(timeline);
            let meter = Meter::new(Channel::Log);
            let users = users(wanted.restores_users, &replaced);
            let replayed = this.test_restore(
                runtime,
                &listing,
                wanted.target(),
                users,
                &BesideEtcd(&meter),
            )?;
            replayed
                .require_proven_time(&listing)
                .map_err(BackupDamage::Refused)?;

            let chain = &replayed.chain;
            if wanted.restores_users
                && wanted
                    .time
                    .is_some_and(|time| listing.date(&chain.base) > time)
            {
                let snapshot = chain.base.key.name.clone();
                return Err(BackupDamage::LaterUsers { snapshot }.into());
            }

            let newest = chain.deltas.last().map_or(&chain.base, |it| &it.object);
            let tasks = listing
                .timelines()
                .all()
                .iter()
                .filter_map(|it| it.record.as_ref()?.task);
            Ok(json!({
                "tasks": tasks.collect::<Vec<_>>(),
                "revision": replayed.report.revision.get(),
                "point": replayed.point,
                "cluster": listing.timeline().cluster(),
                "etcdVersion": replayed.report.version,
                "base": last(&chain.base),
                "deltas": chain.deltas.len(),
                "writtenAt": newest.key.name.created().time().to_string(),
                "bytes": replayed.bytes,
                "baseBytes": replayed.base.bytes,
                "warning": warning(&replayed, &replaced),
                "loss": replayed.loss(&listing, reported),
            }))
        })
        .await
    }

    /// Runs a restore test against `members`, whose databases have `database_bytes`. The store must reach `uploaded`. If the
    /// caller is canceled, the test stops.
    pub(crate) async fn compare(
        &self,
        members: Vec<ComparedMember>,
        cluster: Option<ClusterId>,
        database_bytes: u64,
        uploaded: Revision,
    ) -> Result<Value, NoSnapshot> {
        let permit = self.permit()?;
        create_private_dir(&self.spool).map_err(SnapshotFailure::Spool)?;
        let listing = self.location.listing().await;
        let listing = listing.map_err(SnapshotFailure::Store)?;
        let result = match own_timeline(listing.timelines(), self.writer.as_deref(), cluster) {
            Err(error) => Verdict::NotRestorable.because(error),
            Ok(timeline) => {
                let test = RestoreTest {
                    location: self.location.clone(),
                    listing: listing.on(timeline),
                    scratch: self.spool.clone(),
                    budget: ScratchBudget::new(database_bytes),
                    members,
                    uploaded: Some(uploaded),
                };
                test.run(permit).await
            }
        };
        tracing::info!(
            verdict = result.verdict,
            result = result.message,
            "restore test finished"
        );
        Ok(json!(result))
    }

    /// Runs a [test restore](database::test), which must reach its target.
    pub(super) fn test_restore(
        &self,
        runtime: &Handle,
        listing: &Listing,
        target: Target,
        users: Users<'_>,
        progress: &dyn Observer,
    ) -> Result<Replayed, NoSnapshot> {
        create_private_dir(&self.spool).map_err(SnapshotFailure::Spool)?;
        let source = RestoreSource {
            runtime,
            location: &self.location,
            listing,
            base_choice: BaseChoice::Newest,
            target,
            loss: replay_loss(target),
            users,
            spool: &self.spool,
        };

        let plan = Plan::without_members().compacted(None);
        let replayed = database::test(&source, &plan, progress).map_err(|error| match error {
            RestoreError::Refused(refusal) => NoSnapshot::Damaged(BackupDamage::Refused(refusal)),
            RestoreError::Loss(_)
            | RestoreError::Store(_)
            | RestoreError::Disk { .. }
            | RestoreError::Plan(_) => NoSnapshot::Failed(SnapshotFailure::Restore(error)),
        })?;
        match replayed.lost {
            Some(lost) => Err(NoSnapshot::Damaged(BackupDamage::Partial {
                revision: replayed.point.revision,
                lost,
            })),
            None => Ok(replayed),
        }
    }
}

/// Joins the warnings of a test restore into the one field that every operator copies to the task's status.
fn warning(replayed: &Replayed, replaced: &DataDir) -> Option<String> {
    let mut warnings = Vec::from_iter(replayed.base_warning());
    if let (Some(restored), Some(snapshot)) = (&replayed.users.names, &replayed.users.snapshot) {
        let current = users_in(replaced).map(|users| users.tables.names);
        let taken_at = snapshot.name.created().time();
        warnings.extend(users_warning(current.as_ref(), restored, taken_at));
    }
    warnings.extend(replayed.time_warning.as_ref().map(ToString::to_string));

    (!warnings.is_empty()).then(|| warnings.join("; "))
}

/// Returns the last segment of an object's key.
fn last(object: &Object) -> String {
    let key = object.key.to_string();
    let (_, last) = key.rsplit_once('/').unwrap_or(("", &key));
    last.to_owned()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::fs;
    use std::ops::Range;
    use std::path::Path;
    use std::process::Command;

    use bytes::Bytes;
    use druid_backup_core::names::Prefix;
    use druid_store::local::Local;
    use druid_store::{Body, Listed, Store, StoreFuture};

    use super::*;

    const FULL: &str = "Full-00000000-00000007-10.gz";

    pub(crate) fn no_data() -> DataDir {
        DataDir::new(Path::new("/nonexistent/new.etcd")).unwrap()
    }

    /// A store whose reads block until the gate is open.
    #[derive(Debug)]
    struct Gated {
        inner: Local,
        gate: Semaphore,
        reached: Semaphore,
    }

    impl Store for Gated {
        fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>> {
            self.inner.list(prefix)
        }

        fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Listed>> {
            self.inner.head(key)
        }

        fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
            Box::pin(async move {
                self.reached.add_permits(1);
                drop(self.gate.acquire().await);
                self.inner.get(key, range).await
            })
        }

        fn put<'a>(&'a self, key: &'a str, body: Body) -> StoreFuture<'a, u64> {
            self.inner.put(key, body)
        }

        fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
            self.inner.delete(key)
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_one_operation_runs_even_after_its_caller_is_canceled() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("p/v2")).unwrap();
        fs::write(root.path().join("p/v2").join(FULL), "no snapshot").unwrap();
        let store = Arc::new(Gated {
            inner: Local::new(root.path().to_owned()),
            gate: Semaphore::new(0),
            reached: Semaphore::new(0),
        });
        let location = Location {
            store: store.clone(),
            prefix: Prefix::parse("p").unwrap(),
            address: String::new(),
        };
        let verifier = Verifier::new(location, root.path().join("spool"), None);
        let first = tokio::spawn({
            let verifier = verifier.clone();
            async move { verifier.verify(FULL).await }
        });
        store.reached.acquire().await.unwrap().forget();
        assert!(matches!(
            verifier
                .restorable(RestoreTarget::default(), None, no_data(), None)
                .await,
            Err(NoSnapshot::Busy)
        ));
        assert!(matches!(verifier.verify(FULL).await, Err(NoSnapshot::Busy)));
        first.abort();
        assert!(first.await.unwrap_err().is_cancelled());
        assert!(matches!(
            verifier
                .restorable(RestoreTarget::default(), None, no_data(), None)
                .await,
            Err(NoSnapshot::Busy)
        ));
        store.gate.add_permits(100);
        let read = loop {
            match verifier.verify(FULL).await {
                Err(NoSnapshot::Busy) => tokio::task::yield_now().await,
                read => break read,
            }
        };
        assert!(matches!(read, Err(NoSnapshot::Failed(_))), "{read:?}");
        let restorable = verifier
            .restorable(RestoreTarget::default(), None, no_data(), None)
            .await;
        assert!(
            matches!(restorable, Err(NoSnapshot::Damaged(_))),
            "{restorable:?}"
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn snapshots_of_every_timeline_are_verified() {
        let root = tempfile::tempdir().unwrap();
        let mut verifier = genuine(&root.path().join("spool"));
        let listing = verifier.location.listing().await.unwrap();
        let full = listing.bases().next().unwrap();
        let (key, name) = (full.key.to_string(), last(full));
        let bytes = verifier
            .location
            .store
            .get(&key, 0..full.bytes.unwrap())
            .await
            .unwrap();
        for (timeline, name) in [("timelines/2", name.as_str()), ("timelines/3", FULL)] {
            fs::create_dir_all(root.path().join(timeline)).unwrap();
            fs::write(root.path().join(timeline).join(name), &bytes).unwrap();
        }
        verifier.location.store = Arc::new(Local::new(root.path().to_owned()));
        for name in [name.as_str(), FULL] {
            assert_eq!(verifier.verify(name).await.unwrap()["name"], name);
        }
    }

    /// The spool directory for the child process of [`full_disk_is_not_reported_as_a_corrupt_backup`].
    const CRAMPED: &str = "DRUID_TEST_CRAMPED";

    fn genuine(spool: &Path) -> Verifier {
        let store = concat!(env!("CARGO_MANIFEST_DIR"), "/../../druid/tests/data/store");
        let location = Location {
            store: Arc::new(Local::new(store.into())),
            prefix: Prefix::parse("").unwrap(),
            address: String::new(),
        };
        Verifier::new(location, spool.to_owned(), None)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn full_disk_is_not_reported_as_a_corrupt_backup() {
        let spool = tempfile::tempdir().unwrap();
        genuine(spool.path())
            .restorable(RestoreTarget::default(), None, no_data(), None)
            .await
            .unwrap();
        let output = Command::new("sh")
            .args(["-c", "trap '' XFSZ; ulimit -f 8; exec \"$@\"", "sh"])
            .arg(std::env::current_exe().unwrap())
            .args(["--ignored", "--exact"])
            .arg("verifier::tests::in_the_child_there_is_no_room")
            .env(CRAMPED, spool.path())
            .output()
            .unwrap();
        let message = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && message.contains("1 passed"),
            "{message}"
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "subprocess: run by the test above, where files may not grow"]
    async fn in_the_child_there_is_no_room() {
        let spool = std::env::var(CRAMPED).unwrap();
        let tried = genuine(Path::new(&spool))
            .restorable(RestoreTarget::default(), None, no_data(), None)
            .await;
        let Err(NoSnapshot::Failed(why)) = tried else {
            panic!("{tried:?}");
        };
        assert!(why.to_string().contains("free disk space"), "{why}");
    }
}
