//! Builds a database from a snapshot chain by executing the steps that `restorable` returns.
//!
//! The full snapshot is decompressed into a temporary file and verified. Its rows and the events of the deltas are then
//! written into a new database. Patching the snapshot in place would save one copy, but the rewrite drops free pages,
//! can end at any revision, and puts the [`Origin`] at the start of the file, where the snapshotter looks for it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use druid_backup_core::listing::{Chain, Listing};
use druid_backup_core::names::Key;
use druid_backup_core::origin::Origin;
use druid_backup_core::point::{DoubtfulTime, Point, TimeWarning};
use druid_backup_core::raft_index::{StartInputs, highest_start, recorded_start};
use druid_backup_core::replay::{Plan, ReplayReport};
use druid_backup_core::restorable::{
    DataLoss, Loss, LossId, Read, ReadSoFar, Refusal, RestoreRequest, RestoreStep, Route,
    describe_corrupt_base, missing_reported_revisions,
};
use druid_backup_core::timeline::Timeline;
use druid_common::clock;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{DrainError, PageSize, Sink, StreamingWriter};
use druid_etcd_format::snapshot_file::SnapshotSummary;
use druid_store::{ErrorKind, StoreError};
use thiserror::Error;

use super::base::Base;
use super::evidence::Evidence;
use super::output::FileSink;
use super::progress::{Observer, Progress};
use super::read::ReadError;
pub use super::replay::PlanError;
pub(crate) use super::replay::Values;
use super::replay::{ChainReplay, ReplayFailure};
use super::source::RestoreSource;
use super::users::{self, RestoredUsers};

/// A database that is written but not yet synced to disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    pub chain: Chain,
    pub point: Point,
    /// The accepted data loss, if any.
    pub lost: Option<Box<Refusal>>,
    /// The corrupt snapshots that the replay skipped, with the reasons.
    pub corrupt: BTreeMap<Key, String>,
    /// Why the point may not match the target time.
    pub time_warning: Option<TimeWarning>,
    /// The lineage in the database of a new cluster.
    pub origin: Option<Origin>,
    pub report: ReplayReport,
    /// Number of rows that were written to bucket `key`.
    pub rows: u64,
    /// The summary of the full snapshot, before replay.
    pub base: SnapshotSummary,
    pub users: RestoredUsers,
    /// The raft index of the new database.
    pub raft_index: u64,
    /// Size of the new database.
    pub bytes: u64,
}

impl Replayed {
    /// Describes what the new database lacks, if its full snapshot was incomplete.
    pub fn missing_data(&self) -> Option<String> {
        let findings = &self.base.findings;
        findings
            .make_restore_incomplete()
            .then(|| findings.to_string())
    }

    /// Describes the corruption in the full snapshot that the replay has used, if there is any.
    pub fn base_warning(&self) -> Option<String> {
        let findings = &self.base.findings;
        (!findings.is_empty()).then(|| describe_corrupt_base(&self.chain.base.key, findings))
    }

    /// Returns the keys and the users that the new database lacks although it has reached its last revision.
    fn loss_in_snapshots(&self) -> Option<DataLoss> {
        let base = &self.chain.base.key;
        let missing_keys = self.missing_data().map(|findings| DataLoss {
            id: LossId::of_snapshot(&base.name),
            description: format!(
                "{base} is corrupt ({findings}), and no other snapshot has the missing data"
            ),
        });
        DataLoss::join(missing_keys.into_iter().chain(self.users.lost.clone()))
    }

    /// Describes everything that the new database lacks, for a restore that has succeeded.
    pub fn accepted_loss(&self) -> Option<String> {
        let mut losses = Vec::from_iter(self.lost.as_ref().map(|loss| loss.accepted_loss()));
        losses.extend(self.loss_in_snapshots().map(|loss| loss.description));
        (!losses.is_empty()).then(|| losses.join("; "))
    }

    /// Fails if the target is a time that the snapshots in `listing` do not prove.
    pub fn require_proven_time(&self, listing: &Listing) -> Result<(), Refusal> {
        let warning = self.time_warning.as_ref();
        match warning.and_then(|warning| DoubtfulTime::new(listing, warning, self.point)) {
            Some(doubt) => Err(Refusal::DoubtfulTime(Box::new(doubt))),
            None => Ok(()),
        }
    }

    /// Fails unless a cluster may start on the new database: it has the requested state, or the user accepts the difference.
    pub(super) fn require_accepted(
        &self,
        listing: &Listing,
        reported: Option<Revision>,
        accepted: Loss,
    ) -> Result<(), RestoreError> {
        if accepted == Loss::Accepted {
            return Ok(());
        }
        self.require_proven_time(listing)?;

        match self.loss(listing, reported) {
            Some(loss) if !accepted.accepts(&loss) => Err(RestoreError::Loss(loss)),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns everything that the new database lacks. `reported` is the last revision that the store is known to have had.
    pub fn loss(&self, listing: &Listing, reported: Option<Revision>) -> Option<DataLoss> {
        let reached = self.point.revision;
        let missing_snapshots =
            reported.and_then(|reported| missing_reported_revisions(listing, reached, reported));

        let last_stored = listing
            .timelines()
            .get(self.point.timeline)
            .and_then(Timeline::last);
        let missing_end = self.lost.as_ref().map(|loss| DataLoss {
            id: LossId::Revision(last_stored.unwrap_or(reached)),
            description: loss.pending_loss(),
        });

        let losses = [missing_snapshots, missing_end, self.loss_in_snapshots()];
        DataLoss::join(losses.into_iter().flatten())
    }
}

#[derive(Debug, Error)]
pub enum RestoreError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("{0}: use `druid restore --accept-loss` to accept the data loss")]
    Loss(DataLoss),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{}: {source}; free disk space, or specify another directory", path.display())]
    Disk { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Plan(PlanError),
}

impl RestoreError {
    /// Wraps failures of the files in `directory`.
    pub(crate) fn in_directory(directory: &Path) -> impl Fn(io::Error) -> Self + Copy {
        move |source| Self::Disk {
            path: directory.to_owned(),
            source,
        }
    }
}

/// Replays the chain to the target into a file, which is truncated first. Errors name `directory`, because the file
/// may have no name.
pub fn replay(
    source: &RestoreSource<'_>,
    plan: &Plan,
    into: &File,
    directory: &Path,
    progress: &dyn Observer,
) -> Result<Replayed, RestoreError> {
    let open = || {
        into.set_len(0)?;
        FileSink::new(into, progress.volume())
    };
    let output = Output {
        directory,
        values: Values::Required,
        open: &open,
        finish: &|sink| Ok((sink.close()?, ())),
    };

    let (replayed, ()) = replay_into(source, plan, &output, progress)?;
    Ok(replayed)
}

/// Runs a test restore: a [`replay`] with the same checks and the same result, which stores no values and writes no
/// database.
pub fn test(
    source: &RestoreSource<'_>,
    plan: &Plan,
    progress: &dyn Observer,
) -> Result<Replayed, RestoreError> {
    let discard = |pages: &mut Vec<u8>| {
        pages.clear();
        io::Result::Ok(())
    };
    let output = Output {
        directory: source.spool,
        values: Values::Ignored,
        open: &|| Ok(StreamingWriter::new(PageSize::DEFAULT, discard)),
        finish: &|sink| Ok((sink.finish()?.bytes, ())),
    };

    let (replayed, ()) = replay_into(source, plan, &output, progress)?;
    Ok(replayed)
}

/// The destination of a replay.
pub(crate) struct Output<'a, K, T> {
    /// The directory in which the sink writes.
    pub(crate) directory: &'a Path,
    pub(crate) values: Values,
    /// Returns an empty sink for each attempt.
    pub(crate) open: &'a dyn Fn() -> io::Result<K>,
    /// Completes the sink after its last row. Returns the number of bytes written, and the result.
    pub(crate) finish: &'a dyn Fn(K) -> io::Result<(u64, T)>,
}

/// Verifies every object. If one is corrupt, the replay restarts without it.
///
/// Garbage collection can delete a listed snapshot before the restore reads it. The restore then restarts from a new
/// listing, but only if that listing [supersedes](Listing::supersedes) the old one. A deleted last delta therefore fails
/// the restore instead of shortening it.
pub(crate) fn replay_into<K: Sink<Error = DrainError<io::Error>>, T>(
    source: &RestoreSource<'_>,
    plan: &Plan,
    output: &Output<'_, K, T>,
    progress: &dyn Observer,
) -> Result<(Replayed, T), RestoreError> {
    let replayed = replay_listed(source, plan, output, progress);
    if matches!(&replayed, Err(RestoreError::Store(error)) if error.kind == ErrorKind::NotFound)
        && let Some(listing) = source
            .runtime
            .block_on(source.location.listing_after_deletions(source.listing))
    {
        let listing = &listing.on(source.listing.timeline().id);
        return replay_into(
            &RestoreSource {
                listing,
                ..source.clone()
            },
            plan,
            output,
            progress,
        );
    }
    replayed
}

fn replay_listed<K: Sink<Error = DrainError<io::Error>>, T>(
    source: &RestoreSource<'_>,
    plan: &Plan,
    output: &Output<'_, K, T>,
    progress: &dyn Observer,
) -> Result<(Replayed, T), RestoreError> {
    let request = RestoreRequest::new(
        source.listing,
        &source.base_choice,
        source.target,
        source.loss,
        clock::now(),
    )?;
    let source = &RestoreSource {
        listing: request.listing(),
        ..source.clone()
    };

    let output_error = RestoreError::in_directory(output.directory);
    let mut known = ReadSoFar::default();
    let mut evidence = Evidence::new(source.runtime, source.location, source.spool, &mut known);
    if output.values == Values::Ignored {
        evidence = evidence.without_values(source.listing);
    }

    loop {
        // The volume may not have room for an abandoned attempt beside the next download.
        let sink = (output.open)().map_err(output_error)?;
        let step = request.next(evidence.known)?;
        // A comparison can be optional, and so is every snapshot that would replace an incomplete base.
        let may_be_optional = matches!(step, RestoreStep::Read(Read::Compare(_)))
            || evidence.known.incomplete().next().is_some();
        let outcome = match step {
            RestoreStep::Read(read) => evidence
                .read(read, progress)
                .map(|()| None)
                .map_err(ReplayFailure::from),
            RestoreStep::Replay(route) => {
                replay_route(source, route, &mut evidence, plan, sink, output, progress).map(Some)
            }
        };

        match outcome {
            Ok(Some((mut replayed, finished))) => {
                replayed.time_warning =
                    request.time_warning(evidence.known, replayed.point.revision);
                report_corrupt_bases(&replayed, evidence.known, progress).map_err(output_error)?;
                return Ok((replayed, finished));
            }
            Ok(None) => {}
            // A required object is requested again, and then fails the restore.
            Err(ReplayFailure::Object(key, ReadError::Store(error)))
                if may_be_optional
                    && error.affects_only_object()
                    && !evidence.known.skipped.contains_key(&*key) =>
            {
                evidence.known.skipped.insert(*key, error.kind.to_string());
            }
            Err(ReplayFailure::Object(key, error)) => {
                record_corruption(evidence.known, *key, error, source, progress)?;
            }
            Err(ReplayFailure::Discontinuity(found)) => {
                let key = request.snapshot_to_skip(&found, evidence.known);
                let error = ReadError::Damaged(found.to_string());
                record_corruption(evidence.known, key, error, source, progress)?;
            }
            Err(ReplayFailure::Output(error)) => return Err(output_error(error)),
            Err(ReplayFailure::Plan(error)) => return Err(RestoreError::Plan(error)),
        }
    }
}

fn replay_route<K: Sink<Error = DrainError<io::Error>>, T>(
    source: &RestoreSource<'_>,
    Route { chain, lost }: Route,
    evidence: &mut Evidence<'_>,
    plan: &Plan,
    mut sink: K,
    output: &Output<'_, K, T>,
    progress: &dyn Observer,
) -> Result<(Replayed, T), ReplayFailure> {
    let verified_base = evidence.base(&chain.base, progress)?;
    let members = plan.members.len();
    let (users, tables) = users::select(source, &chain.base.key, verified_base, members, progress)?;

    let raft_index = start_index(plan, source.listing, verified_base);
    let origin = new_origin(plan, source.listing, &chain, raft_index);
    let plan = &Plan {
        consistent_index: raft_index,
        origin,
        users: tables,
        ..plan.clone()
    };

    let replay = ChainReplay {
        source,
        chain: &chain,
        base_end: verified_base.last_fingerprint(),
        plan,
        values: output.values,
        progress,
    };
    let selected = replay.select_rows(evidence.base(&chain.base, progress)?)?;
    let downloaded = evidence.take_base(&chain.base, progress)?;
    let base = downloaded.summary.clone();
    let written = replay.write(downloaded, selected, &mut sink)?;
    let (bytes, finished) = (output.finish)(sink).map_err(ReplayFailure::Output)?;

    let times = written.boundary_times;
    let time_of = |revision| evidence.time_of(source.listing, revision);
    let point = Point::between(
        source.listing.timeline().id,
        chain.to,
        times.last_restored.or_else(|| time_of(chain.to)),
        times.first_omitted.or_else(|| time_of(chain.to.next())),
    );
    let mut corrupt = evidence.known.damaged.clone();
    corrupt.extend(avoided_bases(evidence.known, &chain));

    let replayed = Replayed {
        chain,
        point,
        lost,
        corrupt,
        time_warning: None,
        origin,
        report: written.report,
        rows: written.rows,
        base,
        users,
        raft_index,
        bytes,
    };
    Ok((replayed, finished))
}

/// Returns the incomplete full snapshots that the chain does not use, with the reasons.
fn avoided_bases(known: &ReadSoFar, chain: &Chain) -> Vec<(Key, String)> {
    known
        .incomplete()
        .filter(|(key, _)| **key != chain.base.key)
        .map(|(key, findings)| (key.clone(), findings.to_string()))
        .collect()
}

/// Only the end of a restore shows whether it has used or skipped a corrupt full snapshot that is restorable.
fn report_corrupt_bases(
    replayed: &Replayed,
    known: &ReadSoFar,
    progress: &dyn Observer,
) -> io::Result<()> {
    for (key, why) in avoided_bases(known, &replayed.chain) {
        progress.observe(Progress::Damaged(&key, &why))?;
    }
    if let Some(warning) = replayed.base_warning() {
        progress.warn(&warning);
    }
    Ok(())
}

/// Returns the raft index of the new database. [`druid_backup_core::raft_index`] explains why it is raised.
fn start_index(plan: &Plan, listing: &Listing, base: &Base) -> u64 {
    let Some(outside_store) = plan.raise_index_above else {
        return plan.consistent_index;
    };

    let base_origin = Origin::of_database(base.database()).unwrap_or_default();
    let in_store = recorded_start(base_origin).max(highest_start(listing));
    let inputs = StartInputs {
        members: plan.members.len() as u64,
        earlier_start: outside_store.max(in_store),
        now: clock::now(),
    };
    inputs.start_index()
}

/// Returns the lineage to record in the database of a new cluster.
fn new_origin(plan: &Plan, listing: &Listing, chain: &Chain, raft_index: u64) -> Option<Origin> {
    // A database without members is a snapshot of the same cluster.
    let members = plan.members.len() as u64;
    if members == 0 {
        return None;
    }

    let bumped_to = plan.bump.and_then(|bump| bump.applied_to(chain.to));
    Some(Origin {
        // Several members are restored separately, and their databases must be equal.
        restored_at: (members == 1).then(clock::now),
        // etcdutl's index is the number of members.
        raft_index: (raft_index > members).then_some(raft_index),
        ..listing
            .timelines()
            .origin(listing.timeline(), chain.to, bumped_to)
    })
}

/// Records a corrupt object. Any other error aborts the restore.
fn record_corruption(
    known: &mut ReadSoFar,
    key: Key,
    error: ReadError,
    source: &RestoreSource<'_>,
    progress: &dyn Observer,
) -> Result<(), RestoreError> {
    let spool_error = RestoreError::in_directory(source.spool);
    match error {
        ReadError::Damaged(why) => {
            progress
                .observe(Progress::Damaged(&key, &why))
                .map_err(spool_error)?;
            known.damaged.insert(key, why);
            Ok(())
        }
        ReadError::Store(error) => Err(error.into()),
        ReadError::Spool(error) => Err(spool_error(error)),
    }
}
