//! Adapts the snapshotter to the sidecar's HTTP API, Leases and shutdown.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use druid_backup::metrics::health::BackupHealth;
use druid_backup::snapshots::{Leadership as SnapshotterLeadership, Leases, SnapshotterHandle};
use druid_backup_core::catalog::{Catalog, Detail};
use druid_backup_core::listing::Object;
use druid_backup_core::names::Layout;
use druid_backup_core::names::Prefix;
use druid_backup_core::restorable::ReadSoFar;
use druid_backup_core::rpo::Rpo;
use druid_backup_core::snapshotter::{Answer, Health, SnapshotterState};
use druid_backup_core::timeline::{TimelineId, TimelineStatus};
use druid_common::clock;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_sidecar_core::recovery::lineage::own_timeline;
use druid_sidecar_core::snapshot::{self, describe, place};
use druid_store::digests::Digests;
use druid_store::undecryptable::undecryptable;
use druid_util::lines::{MAX_ERROR_CHARS, excerpt};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::leadership::Leadership;
use super::leases::Progress;
use super::snapshot_error::{NoSnapshot, SnapshotFailure};
use super::verifier::Verifier;

/// The timeouts of snapshot operations.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadlines {
    /// The timeout for a full snapshot.
    pub(crate) full: Duration,
    /// A delta snapshot or a listing.
    pub(crate) quick: Duration,
    /// The age of an unstored write above which the backups are late.
    pub(crate) rpo: SignedDuration,
}

/// The snapshotter, which is active while this member is the leader.
#[derive(Debug)]
pub(crate) struct MemberSnapshots {
    handle: SnapshotterHandle,
    state: watch::Receiver<SnapshotterState>,
    progress: watch::Receiver<Progress>,
    deadlines: Deadlines,
    prefix: Prefix,
    /// The root directory of a local store.
    root: Option<String>,
    digests: Arc<Digests>,
    verifier: Verifier,
    task: Mutex<Option<JoinHandle<()>>>,
    rpo: Mutex<Rpo>,
}

impl MemberSnapshots {
    /// Wraps a running snapshotter.
    pub(crate) fn new(
        (handle, task): (SnapshotterHandle, JoinHandle<()>),
        deadlines: Deadlines,
        prefix: Prefix,
        root: Option<String>,
        digests: Arc<Digests>,
        verifier: Verifier,
    ) -> Self {
        let (progress_sender, progress) = watch::channel(Progress::default());
        tokio::spawn(publish_progress(
            handle.leases(),
            handle.standing(),
            progress_sender,
        ));
        Self {
            state: handle.state(),
            handle,
            progress,
            deadlines,
            prefix,
            root,
            digests,
            verifier,
            task: Mutex::new(Some(task)),
            rpo: Mutex::default(),
        }
    }

    fn describe_object(&self, object: &Object, immutable_until: Option<Timestamp>) -> Value {
        let place = place(&object.key, &self.prefix, self.root.as_deref());
        let sha256 = self.digests.of(&object.key.to_string());
        describe(object, &place, immutable_until, sha256)
    }

    async fn answer(&self, answer: Answer) -> Result<Value, NoSnapshot> {
        match answer {
            Answer::Taken(object) => {
                let request = self.handle.immutable_until(&object);
                let until = match tokio::time::timeout(self.deadlines.quick, request).await {
                    Ok(Ok(until)) => until,
                    // The snapshot was uploaded even if its immutability period is unknown.
                    Ok(Err(_)) | Err(_) => None,
                };
                Ok(self.describe_object(&object, until))
            }
            Answer::Nothing => Ok(Value::Null),
            Answer::Refused(denial) => Err(denial.into()),
        }
    }

    /// Returns the latest snapshot chain, as the body for `/snapshot/latest`.
    pub(crate) async fn latest(&self) -> Result<String, NoSnapshot> {
        let request = tokio::time::timeout(self.deadlines.quick, self.handle.latest()).await;
        let (listing, listed) = request
            .map_err(|_| SnapshotFailure::ListingTimedOut)?
            .map_err(SnapshotFailure::Store)?;

        let immutable_until: BTreeMap<String, Timestamp> = listed
            .into_iter()
            .filter_map(|object| Some((object.key, object.immutable_until?)))
            .collect();
        let describe_object = |object: &Object| {
            let until = immutable_until.get(&object.key.to_string());
            self.describe_object(object, until.copied())
        };

        let (full, deltas) = listing.tail();
        let deltas = deltas.iter().map(describe_object);
        Ok(snapshot::latest(full.map(describe_object).as_ref(), deltas))
    }

    /// Describes the store for a member of `cluster`, from the same listing and timeline as a test restore.
    pub(crate) async fn catalog(
        &self,
        cluster: Option<ClusterId>,
        detail: Detail,
    ) -> Result<Catalog, SnapshotFailure> {
        let location = &self.verifier.location;
        let read = async {
            let listing = location.listing().await?;
            let undecryptable = undecryptable(location.store.as_ref(), &listing).await?;
            Ok((listing, ReadSoFar::with_undecryptable(undecryptable)))
        };
        let (listing, known) = tokio::time::timeout(self.deadlines.quick, read)
            .await
            .map_err(|_| SnapshotFailure::ListingTimedOut)?
            .map_err(SnapshotFailure::Store)?;
        let current = own_timeline(
            listing.timelines(),
            self.verifier.writer.as_deref(),
            cluster,
        );
        Ok(Catalog::new(&listing, &known, current, detail))
    }

    /// Takes a full snapshot, and returns the body for `/snapshot/full`.
    pub(crate) async fn full(&self, is_final: bool) -> Result<Value, NoSnapshot> {
        let answer = self.handle.full(is_final, self.deadlines.full).await;
        // The target of a control plane migration may copy with etcd-backup-restore, which would report no error.
        if let Answer::Taken(object) = &answer
            && is_final
            && let Layout::Timeline(timeline) = object.key.layout
        {
            return Err(SnapshotFailure::FinalOutsideV2 { timeline }.into());
        }
        self.answer(answer).await
    }

    /// Takes a delta snapshot. Returns null if there are no new revisions.
    pub(crate) async fn delta(&self) -> Result<Value, NoSnapshot> {
        let answer = self.handle.delta(self.deadlines.quick).await;
        self.answer(answer).await
    }

    /// Reports excessive access permissions on the store.
    pub(crate) async fn access(&self) -> Result<Value, NoSnapshot> {
        let request = tokio::time::timeout(self.deadlines.quick, self.handle.access()).await;
        let access = request
            .map_err(|_| SnapshotFailure::RequestTimedOut)?
            .map_err(SnapshotFailure::Store)?;
        Ok(json!(access))
    }

    /// Downloads and verifies a full snapshot.
    pub(crate) async fn verify(&self, name: String) -> Result<Value, NoSnapshot> {
        self.verifier.verify(&name).await
    }

    /// Returns the timeline that this member writes as the leader.
    pub(crate) fn standing(&self) -> Option<TimelineStatus> {
        self.handle.standing().borrow().clone()
    }

    /// Returns why snapshots fail, if they do.
    pub(crate) fn failure(&self) -> Option<String> {
        let (Health::Failing { message: why } | Health::Unrestorable { message: why }) =
            &self.state.borrow().health
        else {
            return None;
        };
        Some(excerpt(why, MAX_ERROR_CHARS))
    }

    pub(crate) fn health(&self) -> BackupHealth {
        BackupHealth::from_state(&self.state)
    }

    /// Returns the revision up to which snapshots were uploaded.
    pub(crate) async fn uploaded(&self) -> Result<Revision, NoSnapshot> {
        // The snapshotter lists the store again after an election, and after a delta snapshot on request.
        let mut state = self.state.clone();
        let known = async {
            state
                .wait_for(|it| it.covered.is_some())
                .await
                .ok()?
                .covered
        };
        let known = tokio::time::timeout(self.deadlines.quick, known).await;
        known.ok().flatten().ok_or_else(|| {
            let health = self.health().message;
            SnapshotFailure::NothingStored { health }.into()
        })
    }

    /// Records the result of a poll of the local member.
    pub(crate) fn sample(&self, revision: Revision, leadership: &Leadership) {
        let mut rpo = self.rpo.lock().unwrap_or_else(PoisonError::into_inner);
        let now = clock::now();
        rpo.sample(revision, now);
        if *leadership != Leadership::Unknown {
            rpo.set_leader(*leadership == Leadership::Leads, now);
        }
        rpo.set_stored(&self.state.borrow());
    }

    /// Returns the highest revision that the snapshotter's watch or a poll of the member has shown.
    pub(crate) fn last_known_revision(&self) -> Option<Revision> {
        let rpo = self.rpo.lock().unwrap_or_else(PoisonError::into_inner);
        rpo.last_sampled().max(self.state.borrow().observed)
    }

    /// Returns the age of the oldest write that is not stored, unless the member is a follower, and its limit.
    pub(crate) fn rpo(&self) -> (Option<SignedDuration>, SignedDuration) {
        let mut rpo = self.rpo.lock().unwrap_or_else(PoisonError::into_inner);
        rpo.set_stored(&self.state.borrow());
        (rpo.age(clock::now()), self.deadlines.rpo)
    }

    /// Subscribes to the state for the snapshot Leases.
    pub(crate) fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    /// Uploads the pending revisions during shutdown.
    pub(crate) async fn finish(&self, timeout: Duration) {
        let task = self
            .task
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        self.handle.stop(timeout).await;
        if let Some(task) = task
            && let Err(error) = task.await
        {
            tracing::error!(%error, "snapshotter task failed");
        }
        if let Some(why) = &self.state.borrow().incomplete {
            tracing::error!(%why, "the backup is incomplete at shutdown");
        }
    }
}

/// Forwards leadership changes to the snapshotter until the channel closes.
pub(crate) async fn follow(handle: SnapshotterHandle, mut leadership: watch::Receiver<Leadership>) {
    loop {
        let role = match &*leadership.borrow_and_update() {
            Leadership::Leads => SnapshotterLeadership::Leader,
            Leadership::Follows => SnapshotterLeadership::Follower,
            Leadership::Unknown => SnapshotterLeadership::Unknown,
        };
        handle.set_leadership(role).await;
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

/// Converts the snapshotter's Lease state into [`Progress`] updates.
async fn publish_progress(
    mut leases: watch::Receiver<Leases>,
    standing: watch::Receiver<Option<TimelineStatus>>,
    sender: watch::Sender<Progress>,
) {
    let mut announced = None;
    while leases.changed().await.is_ok() {
        let now = leases.borrow_and_update().clone();
        let timeline = standing.borrow().as_ref().map(|it| it.timeline);
        let fork = timeline.filter(|it| *it != TimelineId::INITIAL);
        sender.send_modify(|progress| {
            if timeline.is_some() && progress.fork != fork {
                (progress.fork, progress.delta) = (fork, None);
            }
            progress.full = now.full;
            if let Some((newest, _)) = now.delta
                && announced != now.delta
            {
                progress.tick += 1;
                progress.delta = newest;
            }
        });
        announced = now.delta;
    }
}
