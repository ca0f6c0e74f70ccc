//! Executes the plan of [`druid_backup_core::copying`], which states the invariant and the order of the writes.
//!
//! [`Transfer::delete_conflicting`] is the only place where a copy deletes a snapshot. It has something to delete only
//! if the user has accepted the loss and the source's chains are verified: see [`Transfer::authorize`].
//!
//! Stores have no locks, so the checks apply to the destination as it was listed. They do not detect a cluster that
//! starts to use the destination during the copy.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use druid_backup_core::copied::{Manifest, ManifestNumber};
use druid_backup_core::copying::{self, CopyPlan, Limits, SnapshotCopy, Stores};
use druid_backup_core::encryption::plaintext_in_newest_chain;
use druid_backup_core::listing::Listing;
use druid_backup_core::names::Key;
use druid_backup_core::timeline::{Timeline, TimelineId};
use druid_common::clock;
use druid_store::location::{Location, MAX_RECORD_BYTES};
use druid_store::put::put_bytes;
use druid_store::{ErrorKind, StoreError};
use druid_util::units;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::summary::{CopySummary, FailedCopy};
use super::{CopyError, guards};
use crate::meter::{Channel, Meter};
use crate::restore::copy_object::{CopyObjectError, copy_object};
use crate::restore::read::ReadError;

/// What a copy does if the destination has backups of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExistingBackups {
    /// The copy is refused.
    Keep,
    /// The user has accepted their loss. The source is verified first, in the directory `temporary`.
    Replace { temporary: PathBuf },
}

/// Copies the objects that the destination lacks, with up to `parallelism` streams in parallel.
///
/// Garbage collection at the source can delete a snapshot between the listing and its copy. If an object has failed and
/// a new listing shows such deletions, the copy is planned and checked again, and continues with the snapshots that
/// superseded the deleted ones.
pub async fn between(
    (from, source): (Location, &Listing),
    to: Location,
    limits: Limits,
    parallelism: usize,
    existing: ExistingBackups,
    progress: Channel,
) -> Result<CopySummary, CopyError> {
    let transfer = Transfer {
        from,
        to,
        limits,
        parallelism,
        existing,
        progress,
    };

    let mut source = source.clone();
    let mut earlier = CopySummary::default();
    loop {
        let mut summary = transfer.attempt(&source).await?;
        summary.add_earlier_attempt(earlier);
        if summary.failed.is_empty() {
            return Ok(summary);
        }

        let Some(listing) = transfer.from.listing_after_deletions(&source).await else {
            return Ok(summary);
        };
        source = listing;
        earlier = summary;
    }
}

/// The stores and the options of a copy.
struct Transfer {
    from: Location,
    to: Location,
    limits: Limits,
    parallelism: usize,
    existing: ExistingBackups,
    progress: Channel,
}

impl Transfer {
    /// Plans, checks and executes the copy of one listing of the source.
    async fn attempt(&self, source: &Listing) -> Result<CopySummary, CopyError> {
        let destination = self.to.listing().await?;
        let stores = Stores {
            source,
            source_manifest: &self.from.copy_manifest(source).await?,
            destination: &destination,
            destination_manifest: &self.to.copy_manifest(&destination).await?,
        };
        let mut plan = copying::plan(&stores, &self.to.prefix, self.limits, clock::now());
        let mut summary = CopySummary {
            present: plan.present,
            left_out: plan.left_out,
            was_destination_in_use: plan.is_destination_in_use(),
            ..CopySummary::default()
        };

        if self.to.store.keys().is_some() {
            skip_superseded_plaintext(&mut plan, source, &mut summary);
        } else if plan.copies().any(|copy| copy.to.name.is_encrypted()) {
            summary.warn("encrypted snapshots are verified only with --encryption-key");
        }
        if plan.is_empty() {
            return Ok(summary);
        }

        let accepted_losses = self.authorize(&plan, &stores).await?;
        add_accepted_losses_to_manifest(&mut plan, accepted_losses);

        // The destination is unchanged up to here.
        if let Err(error) = self
            .prepare_destination(&plan, destination.copied(), &mut summary)
            .await
        {
            self.report_remaining_as_failed(&plan, &error, &mut summary);
            return Ok(summary);
        }

        if self.from.store.keys().is_none() {
            keep_larger_encrypted_copies(&mut plan, &destination, &mut summary);
        }

        let current = source.timeline().id;
        self.copy_snapshots(plan, current, &destination, &mut summary)
            .await?;

        if destination.timeline().id > current {
            summary.warn(&format!(
                "the destination has the newer timeline {}; to restore the copy, use --timeline {current}",
                destination.timeline().id
            ));
        }
        Ok(summary)
    }

    /// Fails unless the plan may be executed. Returns the destination's snapshots whose loss the user has accepted.
    async fn authorize(&self, plan: &CopyPlan, stores: &Stores<'_>) -> Result<Vec<Key>, CopyError> {
        let endangered = guards::endangered_snapshots(plan, &self.to).await?;
        if self.existing == ExistingBackups::Keep {
            guards::require_unused(plan, &endangered)?;
        }

        // Stale snapshots would corrupt the copy itself, so accepting a loss does not help.
        if let Some(stale) = &plan.stale {
            return Err(stale.clone().into());
        }

        // Otherwise the plan has no conflicts, and deletes nothing.
        if let ExistingBackups::Replace { temporary } = &self.existing {
            for timeline in guards::replacing_timelines(plan, stores) {
                guards::require_restorable(&self.from, &stores.source.on(timeline), temporary)
                    .await?;
            }
        }
        Ok(endangered)
    }

    /// Executes the steps that must precede the snapshots. After an error, no snapshot may be copied.
    async fn prepare_destination(
        &self,
        plan: &CopyPlan,
        previous_manifest: Option<ManifestNumber>,
        summary: &mut CopySummary,
    ) -> Result<(), StoreError> {
        if let Some(manifest) = &plan.manifest {
            self.write_manifest(manifest, previous_manifest).await?;
        }

        self.delete_conflicting(&plan.conflicting, summary).await?;

        for timeline in &plan.records {
            summary.records.push(self.copy_record(timeline).await?);
            if timeline.record.is_none() {
                let id = timeline.id;
                summary.warn(&format!(
                    "the record of timeline {id} is corrupt or archived, so its copy has no parent and no writer"
                ));
            }
        }

        for timeline in &plan.repairs {
            self.repair_record(timeline, summary).await?;
        }
        Ok(())
    }

    /// Writes a new copy manifest. It supersedes the previous manifest, so a failure to delete that is harmless.
    async fn write_manifest(
        &self,
        manifest: &Manifest,
        previous: Option<ManifestNumber>,
    ) -> Result<(), StoreError> {
        let key = ManifestNumber::after(previous).key(&self.to.prefix);
        put_bytes(self.to.store.as_ref(), &key, manifest.to_string().into()).await?;

        if let Some(previous) = previous {
            let _ = self.to.store.delete(&previous.key(&self.to.prefix)).await;
        }
        Ok(())
    }

    /// Deletes the newest snapshots first, so that an interruption leaves the rest of a chain connected to its base.
    async fn delete_conflicting(
        &self,
        conflicting: &[Key],
        summary: &mut CopySummary,
    ) -> Result<(), StoreError> {
        for key in conflicting.iter().rev() {
            self.to.store.delete(&key.to_string()).await?;
        }

        if !conflicting.is_empty() {
            let count = units::counted(conflicting.len() as u64, "conflicting snapshot");
            summary.warn(&format!("deleted {count} at the destination"));
        }
        Ok(())
    }

    /// Copies a record byte for byte, even if it is corrupt: its key assigns the snapshots. An archived record is copied
    /// without its content. Returns the new key.
    async fn copy_record(&self, timeline: &Timeline) -> Result<String, StoreError> {
        let original = timeline.record_key(&self.from.prefix);
        let content = self
            .from
            .unless_archived(&original, MAX_RECORD_BYTES)
            .await?;
        let content = content.unwrap_or("null\n".into());

        let key = timeline.record_key(&self.to.prefix);
        put_bytes(self.to.store.as_ref(), &key, content).await?;
        Ok(key)
    }

    /// Overwrites a corrupt or outdated record. No snapshot depends on that, so a failed write does not stop the copy.
    async fn repair_record(
        &self,
        timeline: &Timeline,
        summary: &mut CopySummary,
    ) -> Result<(), StoreError> {
        // A lock would refuse the repair of an archived record, and versioning would hide the repair.
        let existing = timeline.record_key(&self.to.prefix);
        let is_archived = self.to.unless_archived(&existing, 1).await?.is_none();
        if is_archived {
            return Ok(());
        }

        match self.copy_record(timeline).await {
            Ok(key) => summary.records.push(key),
            Err(error) => {
                let original = timeline.record_key(&self.from.prefix);
                summary.failed.push(FailedCopy::new(original, error));
            }
        }
        Ok(())
    }

    /// Reports every object of the plan as failed, except the new records that were copied.
    fn report_remaining_as_failed(
        &self,
        plan: &CopyPlan,
        error: &StoreError,
        summary: &mut CopySummary,
    ) {
        let remaining_records = plan.records.iter().skip(summary.records.len());
        for timeline in remaining_records.chain(&plan.repairs) {
            let original = timeline.record_key(&self.from.prefix);
            summary.failed.push(FailedCopy::new(original, error));
        }

        for copy in plan.copies() {
            summary.failed.push(FailedCopy::new(&copy.from.key, error));
        }
    }

    /// Copies the source's `current` timeline, and then the others.
    ///
    /// A restore ignores a timeline without snapshots. If no snapshot of the current timeline has arrived, the copy of
    /// an abandoned timeline would therefore pass for the latest backup.
    async fn copy_snapshots(
        &self,
        plan: CopyPlan,
        current: TimelineId,
        destination: &Listing,
        summary: &mut CopySummary,
    ) -> Result<(), CopyError> {
        let meter = Arc::new(Meter::new(self.progress));
        let total_bytes = plan.copies().map(|copy| copy.from.bytes).sum();
        meter.start("copying snapshots", total_bytes);

        self.copy_streams(plan.streams, &meter, summary).await?;

        let has_current =
            destination.timelines().has_snapshots(current) || !summary.copied.is_empty();
        if has_current || self.existing != ExistingBackups::Keep {
            return self.copy_streams(plan.other_streams, &meter, summary).await;
        }

        let cause = format!(
            "without timeline {current}, the destination would restore an abandoned timeline; use --accept-loss to \
             copy it anyway"
        );
        for skipped in plan.other_streams.iter().flatten() {
            summary
                .failed
                .push(FailedCopy::new(&skipped.from.key, &cause));
        }
        Ok(())
    }

    async fn copy_streams(
        &self,
        streams: Vec<Vec<SnapshotCopy>>,
        meter: &Arc<Meter>,
        summary: &mut CopySummary,
    ) -> Result<(), CopyError> {
        let mut running = JoinSet::new();
        let mut waiting = streams.into_iter();
        loop {
            while running.len() < self.parallelism
                && let Some(stream) = waiting.next()
            {
                let runtime = Handle::current();
                let from = self.from.clone();
                let to = self.to.clone();
                let meter = Arc::clone(meter);
                running.spawn_blocking(move || copy_stream(&runtime, &from, &to, stream, &meter));
            }

            let Some(finished) = running.join_next().await.transpose()? else {
                return Ok(());
            };
            summary.copied.extend(finished.copied);
            summary.bytes += finished.bytes;
            summary.failed.extend(finished.failed);
        }
    }
}

/// A store with keys accepts no plaintext. Plaintext that a restore needs stays in the plan, so that the copy fails.
fn skip_superseded_plaintext(plan: &mut CopyPlan, source: &Listing, summary: &mut CopySummary) {
    let needed: BTreeSet<_> = plaintext_in_newest_chain(source).collect();
    let planned = plan.copies().count();

    for streams in [&mut plan.streams, &mut plan.other_streams] {
        for stream in streams.iter_mut() {
            stream.retain(|copy| copy.to.name.is_encrypted() || needed.contains(&copy.from));
        }
        streams.retain(|stream| !stream.is_empty());
    }

    let skipped = planned - plan.copies().count();
    if skipped > 0 {
        summary.left_out += skipped;
        summary.warn(
            "older snapshots that are not encrypted are copied only without --encryption-key",
        );
    }
}

/// Without keys, a truncated encrypted snapshot passes the check in transit, and would overwrite its intact copy. A snapshot
/// that is smaller than its copy is therefore reported as failed. That requires both stores to list a size.
fn keep_larger_encrypted_copies(
    plan: &mut CopyPlan,
    destination: &Listing,
    summary: &mut CopySummary,
) {
    const CAUSE: &str = "the encrypted snapshot is smaller than its copy at the destination, and may be truncated; set \
                         --encryption-key to verify the snapshot";

    let encrypted_sizes: BTreeMap<&Key, u64> = destination
        .all_snapshots()
        .filter(|snapshot| snapshot.key.name.is_encrypted())
        .filter_map(|snapshot| Some((&snapshot.key, snapshot.bytes?)))
        .collect();
    let would_shorten = |copy: &mut SnapshotCopy| {
        let sizes = copy.from.bytes.zip(encrypted_sizes.get(&copy.to));
        sizes.is_some_and(|(original, &existing)| original < existing)
    };

    for stream in plan.streams.iter_mut().chain(&mut plan.other_streams) {
        for skipped in stream.extract_if(.., would_shorten) {
            summary
                .failed
                .push(FailedCopy::new(&skipped.from.key, CAUSE));
        }
    }
}

/// Lists the destination's own backups in the new manifest as if they were copies, so that the user has to accept their
/// loss only once. The conflicting snapshots are omitted, because they are about to be deleted.
fn add_accepted_losses_to_manifest(plan: &mut CopyPlan, accepted: Vec<Key>) {
    let Some(manifest) = &mut plan.manifest else {
        return;
    };

    manifest
        .snapshots
        .extend(accepted.into_iter().map(|key| key.name));
    for deleted in &plan.conflicting {
        manifest.snapshots.remove(&deleted.name);
    }

    let own_timelines = plan.own_timelines.iter().map(|timeline| timeline.id());
    manifest.timelines.extend(own_timelines);
}

/// Copies one stream in order. A failed object does not stop the stream: later objects may still be needed, and a
/// restore detects the gap.
fn copy_stream(
    runtime: &Handle,
    from: &Location,
    to: &Location,
    stream: Vec<SnapshotCopy>,
    meter: &Meter,
) -> CopySummary {
    let mut summary = CopySummary::default();
    for copy in stream {
        match copy_object(runtime, from, &copy.from, to, &copy.to, meter) {
            Ok(bytes) => {
                summary.bytes += bytes;
                summary.copied.push(copy.to.to_string());
            }
            Err(error) => {
                let mut failed = FailedCopy::new(&copy.from.key, &error);
                if is_corrupt_or_archived(&error) {
                    failed.corrupt = Some(copy.from.key);
                }
                summary.failed.push(failed);
            }
        }
    }
    summary
}

/// Returns whether the source's object caused the failure, so that a retry would fail too.
fn is_corrupt_or_archived(error: &CopyObjectError) -> bool {
    matches!(
        error,
        CopyObjectError::Read(
            ReadError::Damaged(_)
                | ReadError::Store(StoreError {
                    kind: ErrorKind::Archived(_),
                    ..
                })
        )
    )
}
