//! Restores the member's data directory as a new single-member cluster, with a revision bump and on a new timeline.
//!
//! **Invariant:** a restore leaves the old data in place until its replacement is complete, and then moves it aside.
//! [`fork::stage`] builds and verifies the new directory next to the old one, and uploads it to the member's store if
//! there is one. The initialization then swaps in the [`StagedRestore`]. A backup that lacks data fails the restore: the
//! sidecar never accepts a loss by itself.
//!
//! A restore task can have the directory [`prepared`] while the old cluster still serves.

pub(super) mod prepared;

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use druid_backup::meter::Meter;
use druid_backup::restore::database::Replayed;
use druid_backup::restore::fork::{self, Fork, ForkError};
use druid_backup::restore::progress::{Observer, Progress};
use druid_backup::restore::source::{RestoreSource, Users};
use druid_backup_core::listing::Listing;
use druid_backup_core::point;
use druid_backup_core::restorable::{BaseChoice, DataLoss, Loss};
use druid_backup_core::timeline::{Reason, TaskFingerprint, TimelineId};
use druid_common::clock;
use druid_etcd::data_dir::{DataDir, DataDirError, StagedDataDir};
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::{Identity, IdentityError, InitialCluster};
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::data_loss::{ACCEPT_LOSS, annotate_command};
use druid_sidecar_core::recovery::test_restore::RestoreTarget;
use druid_store::StoreError;
use druid_store::location::Location;
use druid_upgrade::etcd::member::MemberName;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::runtime::Handle;

use super::mounted_config::MemberConfig;
use super::private_dir::{CreateDirError, create_private_dir};

/// The member for which a backup is restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RestoredMember {
    pub(crate) name: MemberName,
    pub(crate) peer_urls: Vec<String>,
}

impl From<&MemberConfig> for RestoredMember {
    fn from(config: &MemberConfig) -> Self {
        Self {
            name: config.name.clone(),
            peer_urls: config.peer_urls.clone(),
        }
    }
}

/// What to restore from the member's own backup store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RestoreRequest {
    /// Default: the timeline of this Etcd.
    pub(crate) timeline: Option<TimelineId>,
    pub(crate) target: point::Target,
    pub(crate) reason: Reason,
    pub(crate) task: Option<TaskFingerprint>,
    /// The highest revision that a client is known to have seen.
    pub(crate) seen: Revision,
    /// The revision that the snapshot Leases report as backed up, if the restore must reach it.
    pub(crate) reported: Option<Revision>,
    pub(crate) accepted: Loss,
    /// Whether the users and roles return to those of the full snapshot.
    pub(crate) restores_users: bool,
}

impl RestoreRequest {
    pub(crate) fn latest() -> Self {
        Self {
            timeline: None,
            target: point::Target::Latest,
            reason: Reason::Restore,
            task: None,
            seen: Revision::FIRST,
            reported: None,
            accepted: Loss::Refused,
            restores_users: false,
        }
    }

    /// Returns `None` unless the target has a timeline and a revision.
    pub(crate) fn point_in_time(target: RestoreTarget) -> Option<Self> {
        Some(Self {
            timeline: Some(target.timeline?.0),
            target: point::Target::Revision(target.revision?),
            reason: Reason::PointInTime,
            restores_users: target.restores_users,
            ..Self::latest()
        })
    }
}

/// A restored data directory that is not in place yet.
#[derive(Debug)]
pub(crate) struct StagedRestore {
    pub(crate) dir: StagedDataDir,
    pub(crate) report: RestoreReport,
}

/// The timeout of a complete listing. Each request to the store also has its own timeout.
const LISTING_TIMEOUT: Duration = Duration::from_mins(5);

#[derive(Clone, Debug)]
pub(crate) struct Restorer {
    pub(crate) dir: DataDir,
    /// `--restoration-temp-snapshots-dir`.
    pub(crate) spool: PathBuf,
    /// The member's backup store, which receives the new timeline.
    pub(crate) own_store: Option<Location>,
    /// `<namespace>/<Etcd name>`.
    pub(crate) writer: Option<String>,
    /// Whether the member has a Lease, through which an annotation of the Etcd reaches it.
    pub(crate) has_lease: bool,
    /// Has the stage of the running restore.
    pub(crate) meter: Arc<Meter>,
}

#[derive(Debug, Error)]
pub(super) enum RestorerError {
    #[error("--restoration-temp-snapshots-dir {0}")]
    Spool(#[from] CreateDirError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Fork(#[from] ForkError),
    /// The command precedes the description, which a condition may truncate.
    #[error(
        "the backup is incomplete; to restore it with a data loss, run {command}; the loss: {loss}"
    )]
    Loss { loss: DataLoss, command: String },
    #[error(transparent)]
    DataDir(#[from] DataDirError),
}

#[derive(Debug, Error)]
pub(crate) enum ListError {
    #[error("listing timed out after {} s", LISTING_TIMEOUT.as_secs())]
    TimedOut,
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Restorer {
    /// Restores from the timeline that `listing` selects. Must run on a blocking thread of the runtime.
    pub(super) fn stage(
        &self,
        location: &Location,
        listing: &Listing,
        member: &RestoredMember,
        request: RestoreRequest,
        limits: fork::ForkLimits,
    ) -> Result<StagedRestore, RestorerError> {
        create_private_dir(&self.spool)?;

        let runtime = Handle::current();
        let source = self.source(&runtime, location, listing, request);
        let fork = self.fork(request, limits);
        if let Some(staged) = self.resume_prepared(&source, &fork, member, request)? {
            return Ok(staged);
        }

        let identity = new_cluster_identity(member)?;
        let log = RestoreLog(&self.meter);
        let forked = fork::stage(&source, &identity, &fork, &self.dir, &log)
            .map_err(|error| self.with_remedy(error))?;

        let report = RestoreReport {
            timeline: forked.timeline,
            ..log_and_report(&forked.replayed, request.reason)
        };
        Ok(StagedRestore {
            dir: forked.staged,
            report,
        })
    }

    fn with_remedy(&self, error: ForkError) -> RestorerError {
        let Some(loss) = error.unaccepted_loss().cloned() else {
            return error.into();
        };

        let command = match &self.writer {
            Some(etcd) if self.has_lease => annotate_command(etcd, ACCEPT_LOSS, loss.id),
            Some(_) | None => "`druid initialize` with the same flags and --accept-loss".to_owned(),
        };
        RestorerError::Loss { loss, command }
    }

    fn source<'a>(
        &'a self,
        runtime: &'a Handle,
        location: &'a Location,
        listing: &'a Listing,
        request: RestoreRequest,
    ) -> RestoreSource<'a> {
        RestoreSource {
            runtime,
            location,
            listing,
            base_choice: BaseChoice::Newest,
            target: request.target,
            loss: replay_loss(request.target),
            users: users(request.restores_users, &self.dir),
            spool: &self.spool,
        }
    }

    fn fork(&self, request: RestoreRequest, limits: fork::ForkLimits) -> Fork<'_> {
        Fork {
            destination: self.own_store.as_ref(),
            reason: request.reason,
            task: request.task,
            writer: self.writer.clone(),
            seen: request.seen,
            reported: request.reported,
            accepted: request.accepted,
            limits,
        }
    }
}

/// A replay to the latest revision continues as far as it can, so that a refusal names a revision that is proven to be
/// restorable. The refusal of another target names the nearest ones.
pub(crate) fn replay_loss(target: point::Target) -> Loss {
    match target {
        point::Target::Latest => Loss::Accepted,
        point::Target::Revision(_) | point::Target::Time(_) => Loss::Refused,
    }
}

/// Returns the users for a restore that replaces `dir`.
pub(crate) fn users(restores_users: bool, dir: &DataDir) -> Users<'_> {
    if restores_users {
        Users::OfBase
    } else {
        Users::Newest {
            replaced: Some(dir),
        }
    }
}

/// Logs a replay, and returns its report, which still lacks the new timeline.
fn log_and_report(replayed: &Replayed, reason: Reason) -> RestoreReport {
    let chain = &replayed.chain;
    tracing::info!(
        base = %chain.base.key,
        deltas = chain.deltas.len(),
        revision = %replayed.point.revision,
        bytes = replayed.bytes,
        "restored from the backup store"
    );
    if let Some(time_warning) = &replayed.time_warning {
        tracing::warn!(%time_warning, "the restored revision may not match the target time");
    }

    if let Some(loss) = replayed.accepted_loss() {
        tracing::warn!(loss, "restored with an accepted data loss");
    }

    let last_snapshot = chain
        .deltas
        .last()
        .map_or(&chain.base, |delta| &delta.object);
    RestoreReport {
        reason,
        point: replayed.point,
        backed_up_at: Some(last_snapshot.key.name.created().time()),
        timeline: None,
        bumped_to: replayed.report.revision,
        at: clock::now(),
        incomplete: replayed.missing_data(),
    }
}

/// Logs each snapshot of a restore, in addition to the progress.
struct RestoreLog<'a>(&'a Meter);

impl Observer for RestoreLog<'_> {
    fn observe(&self, progress: Progress<'_>) -> io::Result<()> {
        match progress {
            Progress::Base(key) => tracing::info!(%key, "decompressing full snapshot"),
            Progress::Delta(key, number, of) => {
                tracing::info!(%key, number, of, "reading delta snapshot");
            }
            Progress::Damaged(key, why) => {
                tracing::warn!(%key, why, "snapshot is corrupt; other snapshots may cover its revisions");
            }
            Progress::Stage(..) | Progress::Bytes(_) => {}
        }
        self.0.observe(progress)
    }
}

pub(super) async fn list(location: &Location) -> Result<Listing, ListError> {
    match tokio::time::timeout(LISTING_TIMEOUT, location.listing()).await {
        Ok(listing) => Ok(listing?),
        Err(_) => Err(ListError::TimedOut),
    }
}

/// Returns the identity of a new single-member cluster. The token is random, so that members of the previous cluster
/// cannot mistake the new cluster for theirs.
pub(super) fn new_cluster_identity(member: &RestoredMember) -> Result<Identity, IdentityError> {
    let RestoredMember { name, peer_urls } = member;
    let entries: Vec<String> = peer_urls
        .iter()
        .map(|url| format!("{}={url}", name.0))
        .collect();

    let random = RandomState::new().hash_one(name);
    let token = format!("restored-{random:016x}");

    let cluster = InitialCluster::parse(&entries.join(","), &token)?;
    cluster.member(name, &peer_urls.join(","))
}

#[cfg(test)]
mod tests {
    use druid_upgrade::etcd::member::MemberName;

    use super::*;

    #[test]
    fn each_restore_creates_a_new_cluster_id() {
        let target = RestoredMember {
            name: MemberName("a-0".to_owned()),
            peer_urls: vec!["http://b:2380".to_owned(), "http://a:2380".to_owned()],
        };
        let (one, two) = (
            new_cluster_identity(&target).unwrap(),
            new_cluster_identity(&target).unwrap(),
        );
        assert_ne!(one.cluster().id(), two.cluster().id());
        assert_ne!(one.own().id, two.own().id);
    }
}
