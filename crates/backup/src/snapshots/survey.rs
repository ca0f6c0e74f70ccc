//! Compares the backup store with etcd, to locate the cluster's timeline and to audit it.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use druid_backup_core::auth::AuthState;
use druid_backup_core::history::{Fingerprint, History};
use druid_backup_core::leftovers::{Parts, missing_parts, sample_unchecked};
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::Key;
use druid_backup_core::origin::Origin;
use druid_backup_core::timeline::Timeline;
use druid_backup_core::writer::audit::{Audit, Verdict};
use druid_backup_core::writer::locate::{Cluster, Evidence, Located, Probe, locate};
use druid_backup_core::writer::spot_check::SpotCheck;
use druid_etcd::Client;
use druid_etcd::data_dir::DataDir;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_store::encrypted::{authenticate_records, outdated_snapshot, require_keys};
use druid_store::encryption::KeyError;
use druid_store::exclusions::{ExcludeTag, Exclusions};
use druid_store::location::Location;
use druid_store::watchdog::Watchdog;
use druid_store::{ErrorKind, Listed, StoreError};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use super::SnapshotterOptions;
use crate::capture::history::{of_etcd, origin_of};
use crate::full::FullError;
use crate::restore::base::BaseDownload;
use crate::restore::fingerprint::fingerprint_at;
use crate::restore::progress::{BesideEtcd, Unobserved};
use crate::restore::read::ReadError;
use crate::timelines::{author, write_record};

pub(super) const ETCD_CALL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Error)]
pub(crate) enum SurveyError {
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<SurveyError> for FullError {
    fn from(error: SurveyError) -> Self {
        match error {
            SurveyError::Etcd(error) => error.into(),
            SurveyError::Store(error) => error.into(),
        }
    }
}

pub(super) struct Surveyor {
    location: Location,
    client: Client,
    data_dir: Option<DataDir>,
    temporary: PathBuf,
    writer: Option<String>,
    parts: Parts,
}

/// The result of locating a cluster.
#[derive(Debug)]
pub(super) struct Survey {
    /// The cluster's timeline is selected.
    pub(super) listing: Listing,
    pub(super) history: History,
    /// The latest revision that matched etcd.
    pub(super) end: Option<Fingerprint>,
}

/// The timeline that the snapshotter writes, shared with its background tasks.
#[derive(Debug)]
pub(super) struct OwnTimeline {
    pub(super) timeline: Timeline,
    pub(super) origin: Option<Origin>,
    audit: Mutex<Audit>,
}

impl OwnTimeline {
    pub(super) fn new(listing: &Listing, cluster: &Cluster) -> Self {
        Self {
            timeline: listing.timeline().clone(),
            origin: cluster.author.origin,
            audit: Mutex::new(Audit::new(listing, cluster)),
        }
    }

    pub(super) fn audit(&self) -> MutexGuard<'_, Audit> {
        self.audit.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The result of an audit, and the listing on which it is based.
pub(super) struct Audited {
    pub(super) verdict: Verdict,
    /// Why the newest chain cannot be restored, although it is listed.
    pub(super) unrestorable: Option<String>,
    /// The warning about unreadable tags in the newest chain.
    pub(super) tag_warning: Option<String>,
    pub(super) listing: Listing,
    pub(super) listed: Vec<Listed>,
}

impl Surveyor {
    pub(super) fn new(options: &SnapshotterOptions, client: Client, location: Location) -> Self {
        Self {
            location,
            client,
            data_dir: options.data_dir.clone(),
            temporary: options.temporary.clone(),
            writer: options.writer.clone(),
            parts: options.parts,
        }
    }

    /// Lists the store, and fails if it needs a key for writing. Excluded snapshots count, because their revisions are
    /// taken.
    pub(super) async fn list(&self) -> Result<(Listing, Vec<Listed>), SurveyError> {
        let watchdog = Watchdog::for_job();
        let location = self.location.watched_by(&watchdog);
        let list = async {
            let (listing, listed) = location.complete_listing().await?;
            require_keys(location.store.as_ref(), &listing).await?;
            Ok((listing, listed))
        };

        watchdog.run(list).await.map_err(|kind| StoreError {
            verb: "list",
            object: location.prefix.to_list(),
            kind,
        })?
    }

    /// Adds the origin, which is expensive to read.
    pub(super) async fn with_origin(&self, mut cluster: Cluster) -> Result<Cluster, SurveyError> {
        cluster.author.origin = origin_of(&self.client, self.data_dir.as_ref()).await?;
        Ok(cluster)
    }

    pub(super) async fn cluster(&self, has_quorum: bool) -> Result<Cluster, SurveyError> {
        let revision = if has_quorum {
            self.client.revision(ETCD_CALL_TIMEOUT).await?
        } else {
            self.client.local_revision(ETCD_CALL_TIMEOUT).await?
        };
        let status = self.client.status(ETCD_CALL_TIMEOUT).await?;
        Ok(Cluster {
            revision: Revision::new(revision).unwrap_or(Revision::FIRST),
            raft_index: status.raft_index,
            has_quorum,
            author: author(ClusterId(status.cluster), self.writer.clone(), None),
            takes_deltas: false,
            disputed: None,
        })
    }

    /// Finds or starts the cluster's timeline.
    pub(super) async fn locate(
        &self,
        listing: Listing,
        cluster: &Cluster,
    ) -> Result<Survey, SurveyError> {
        // New full snapshots must not authenticate a modified record.
        let (listing, _) = authenticate_records(self.location.store.as_ref(), listing).await?;
        let (mut evidence, mut matches) = (Evidence::default(), Vec::new());
        let located = loop {
            match locate(&listing, cluster, &evidence) {
                Ok(located) => break located,
                Err(probe) => matches.extend(self.probe(probe, &mut evidence).await?),
            }
        };
        let (id, history, recorded) = match located {
            Located::Continue(id, history) => (id, history, None),
            Located::Adopt(timeline, history) => {
                self.try_write_record(&timeline).await;
                (timeline.id, history, Some(timeline))
            }
            Located::Start(timeline) => {
                // This record is required, even if the credentials are limited to `v2/`. Without the record, a snapshot in
                // `v2/` would belong to an older timeline, and could supersede the backups of another history.
                write_record(&self.location, &timeline).await?;
                tracing::warn!(
                    timeline = %timeline.id,
                    reason = timeline.reason().map(|it| it.to_string()),
                    parent = timeline.parent().map(String::from),
                    fork_revision = timeline.fork_revision().map(Revision::get),
                    "new timeline started"
                );
                (timeline.id, History::Unknown, Some(timeline))
            }
        };
        Ok(Survey {
            listing: listing.with_timelines(recorded).on(id),
            history,
            end: matches.into_iter().max_by_key(|it| it.revision),
        })
    }

    /// The origin is compared only before a full snapshot, because nothing else can carry a restored history into the timeline.
    pub(super) async fn audit(
        &self,
        own: &OwnTimeline,
        before_full: bool,
    ) -> Result<Audited, SurveyError> {
        let (listing, listed) = self.list().await?;
        // A store with eventual consistency may not list the record yet.
        let listing = listing
            .with_timelines([own.timeline.clone()])
            .on(own.timeline.id);
        let mut cluster = self.cluster(true).await?;
        if before_full {
            cluster = self.with_origin(cluster).await?;
        }
        let mut evidence = Evidence::default();
        let mut verdict = loop {
            let checked = own.audit().check(&listing, &cluster, &evidence);
            match checked {
                Ok(verdict) => break verdict,
                Err(probe) => self.probe(probe, &mut evidence).await?,
            };
        };

        // An outage of the store is no evidence about the tags.
        let exclusions = self.newest_exclusions(&listing, &listed).await;
        let exclusions = exclusions.unwrap_or_default();

        let (mut unrestorable, now) = (None, cluster.author.now);
        if verdict == Verdict::Continue && !before_full {
            unrestorable = match self.lost_upload(own, &listing).await {
                Some(delta) => Some(format!("{delta} is missing")),
                None => self.unrestorable(&listing, &exclusions, now).await,
            };
            if unrestorable.is_some() && own.audit().may_replace_chain(&listing, now) {
                verdict = Verdict::Broken;
            }
        }

        // A lifecycle rule or a user may have deleted the record.
        let record = own.timeline.record_key(&self.location.prefix);
        if before_full
            && matches!(verdict, Verdict::Continue | Verdict::Broken)
            && own.timeline.record.is_some()
            && listed.iter().all(|it| it.key != record)
        {
            self.try_write_record(&own.timeline).await;
        }
        Ok(Audited {
            verdict,
            unrestorable,
            tag_warning: exclusions.warning(),
            listing,
            listed,
        })
    }

    /// Credentials that are limited to `v2/` must not stop the backups of a cluster that continues its timeline.
    async fn try_write_record(&self, timeline: &Timeline) {
        if let Err(error) = write_record(&self.location, timeline).await {
            tracing::warn!(%error, "storing the timeline record failed");
        }
    }

    /// Reads the tags of the newest chain.
    async fn newest_exclusions(
        &self,
        listing: &Listing,
        listed: &[Listed],
    ) -> Result<Exclusions, StoreError> {
        let (base, deltas) = listing.tail();
        let chain = deltas.iter().chain(base);
        let chain: BTreeSet<String> = chain.map(|object| object.key.to_string()).collect();

        let tagged: Vec<Listed> = listed
            .iter()
            .filter(|object| {
                object.exclude_tag != ExcludeTag::Absent && chain.contains(&object.key)
            })
            .cloned()
            .collect();
        self.location.exclusions(&tagged).await
    }

    /// Returns the latest delta snapshot if the store has lost it. A listing can lag, so the object itself is requested.
    async fn lost_upload(&self, own: &OwnTimeline, listing: &Listing) -> Option<Key> {
        let delta = own.audit().unlisted_upload(listing)?;
        let found = self.location.store.head(&delta.to_string()).await;
        matches!(found, Ok(None)).then_some(delta)
    }

    /// Checks the newest chain for the faults that its names do not show. An outage of the store is no such fault.
    async fn unrestorable(
        &self,
        listing: &Listing,
        exclusions: &Exclusions,
        now: jiff::Timestamp,
    ) -> Option<String> {
        if let Some(key) = missing_parts(listing, self.parts, now) {
            return Some(format!("segments of {key} are missing"));
        }
        for delta in sample_unchecked(listing, self.parts, now) {
            let last = delta.bytes.unwrap_or_default().saturating_sub(1);
            if let Err(error) = self
                .location
                .store
                .get(&delta.key.to_string(), last..last + 1)
                .await
                && error.kind == ErrorKind::MissingSegment
            {
                return Some(error.to_string());
            }
        }

        // The base is the oldest snapshot of its chain, so a lifecycle rule reaches it first.
        let base = listing.tail().0?;
        if let Err(error) = self.location.store.get(&base.key.to_string(), 0..1).await
            && matches!(
                error.kind,
                ErrorKind::Archived(_) | ErrorKind::Rejected(_) | ErrorKind::MissingSegment
            )
        {
            return Some(error.to_string());
        }

        let excluded = &exclusions.excluded;
        let first = excluded.first()?;
        let refusal = listing
            .without(|key| excluded.contains(&key.to_string()))
            .newest()
            .err();
        refusal.map(|_| {
            format!("{first} is excluded from restores, and no other snapshot replaces it")
        })
    }

    /// Returns the next spot check, or `None` if a complete audit is required.
    pub(super) async fn spot_check(
        &self,
        own: &OwnTimeline,
        check: SpotCheck,
    ) -> Result<Option<SpotCheck>, SurveyError> {
        let (cluster, mut keys) = (self.cluster(true).await?, Vec::new());
        for prefix in check.prefixes(cluster.revision) {
            keys.extend(
                self.location
                    .store
                    .list(&prefix)
                    .await?
                    .into_iter()
                    .map(|it| it.key),
            );
        }
        let audit = own.audit();
        Ok(check
            .confirm(&keys, &audit)
            .filter(|_| audit.is_same_cluster(&cluster)))
    }

    pub(super) fn first_spot_check(&self, listing: &Listing) -> Option<SpotCheck> {
        SpotCheck::after(listing, &self.location.prefix)
    }

    /// Returns the recipients to which new snapshots are encrypted.
    pub(super) fn recipients(&self) -> Option<Vec<String>> {
        Some(
            self.location
                .store
                .keys()?
                .current()
                .ok()?
                .recipient_names(),
        )
    }

    /// See [`outdated_snapshot`].
    pub(super) async fn outdated_snapshot(
        &self,
        listing: &Listing,
    ) -> Result<Option<Key>, StoreError> {
        outdated_snapshot(self.location.store.as_ref(), listing).await
    }

    /// Adds a comparison to the evidence, and returns the fingerprint if it matches.
    async fn probe(
        &self,
        probe: Probe,
        evidence: &mut Evidence,
    ) -> Result<Option<Fingerprint>, SurveyError> {
        let (directory, at) = (self.temporary.clone(), probe.at);
        let stored = read_object(
            &self.location,
            &probe.object,
            move |runtime, location, object| {
                fingerprint_at(
                    runtime,
                    location,
                    object,
                    at,
                    &directory,
                    &BesideEtcd(&Unobserved),
                )
            },
        );
        let stored = stored.await?.flatten();
        let history = match stored {
            Some(stored) => stored.compare(of_etcd(&self.client, stored.revision).await?),
            None => History::Unknown,
        };
        evidence.0.insert(probe, history);
        Ok(stored.filter(|_| history == History::Same))
    }

    /// Returns `None` if etcd does not report its auth state.
    pub(super) async fn auth(&self) -> Option<AuthState> {
        let state = self.client.auth_state(ETCD_CALL_TIMEOUT).await;
        let state =
            state.inspect_err(|error| tracing::debug!(%error, "reading the auth revision failed"));
        state.ok().flatten()
    }

    /// Returns the auth state in a full snapshot, which it downloads.
    pub(super) async fn stored_auth(&self, base: &Object) -> Result<Option<AuthState>, StoreError> {
        let directory = self.temporary.clone();
        let read = read_object(&self.location, base, move |runtime, location, object| {
            let download = BaseDownload {
                runtime,
                location,
                object,
                directory: &directory,
                progress: &BesideEtcd(&Unobserved),
            };
            download.auth_state()
        });
        read.await
    }
}

/// Runs a blocking read. Only a failure of the store is an error: a snapshot that cannot be read otherwise must not
/// block the new snapshots that replace it. That includes a snapshot whose key was lost, or that was deleted or archived.
async fn read_object<T: Send + 'static>(
    location: &Location,
    object: &Object,
    read: impl FnOnce(&Handle, &Location, &Object) -> Result<T, ReadError> + Send + 'static,
) -> Result<Option<T>, StoreError> {
    let watchdog = Watchdog::for_job();
    let location = location.allowing_unauthenticated().watched_by(&watchdog);
    let (runtime, owned) = (Handle::current(), object.clone());
    let download = spawn_blocking(move || read(&runtime, &location, &owned));

    let unreadable = |error: &dyn Display| {
        tracing::warn!(object = %object.key, %error, "cannot read a snapshot to compare it with etcd");
        Ok(None)
    };
    match watchdog.run(download).await {
        Ok(Ok(Ok(found))) => Ok(Some(found)),
        Ok(Ok(Err(ReadError::Store(error))))
            if !error.is_unretrievable()
                && !matches!(error.key_error(), Some(KeyError::Missing { .. })) =>
        {
            Err(error)
        }
        Ok(Ok(Err(error))) => unreadable(&error),
        Ok(Err(error)) => unreadable(&error),
        Err(stalled) => unreadable(&stalled),
    }
}
