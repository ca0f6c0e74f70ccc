//! Executes the plan of [`druid_backup_core::copying`]: the manifest, then the timeline records, then the snapshots.

use std::collections::BTreeSet;
use std::sync::Arc;

use druid_backup_core::copied::{Manifest, Number};
use druid_backup_core::copying::{self, Copy, DestinationInUse, Limits, Plan, Stores};
use druid_backup_core::encryption::plaintext_in_newest_chain;
use druid_backup_core::listing::Listing;
use druid_backup_core::names::Key;
use druid_backup_core::timeline::Timeline;
use druid_common::{clock, units};
use druid_store::StoreError;
use druid_store::location::{Location, MAX_RECORD_BYTES};
use druid_store::put::put_bytes;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::CopyError;
use super::summary::{CopySummary, FailedCopy};
use crate::meter::{Channel, Meter};
use crate::restore::copy_object::{CopyObjectError, copy_object, is_whole};
use crate::restore::read::ReadError;

/// Copies the objects that the destination lacks, with up to `parallelism` streams in parallel. If garbage collection
/// deletes one of them meanwhile, the copy continues with the snapshots that superseded it.
pub async fn between(
    (from, source): (Location, &Listing),
    to: Location,
    limits: Limits,
    parallelism: usize,
    accept_loss: bool,
    progress: Channel,
) -> Result<CopySummary, CopyError> {
    let (mut source, mut earlier) = (source.clone(), CopySummary::default());
    loop {
        let mut report = copy_listed(
            (from.clone(), &source),
            to.clone(),
            limits,
            parallelism,
            accept_loss,
            progress,
        )
        .await?;
        report.copied.append(&mut earlier.copied);
        report.records.append(&mut earlier.records);
        report.bytes += earlier.bytes;
        for warning in &earlier.warnings {
            report.warn(warning);
        }
        if report.failed.is_empty() {
            return Ok(report);
        }
        let Some(listing) = from.listing_after_deletions(&source).await else {
            return Ok(report);
        };
        (source, earlier) = (listing, report);
    }
}

async fn copy_listed(
    (from, source): (Location, &Listing),
    to: Location,
    limits: Limits,
    parallelism: usize,
    accept_loss: bool,
    progress: Channel,
) -> Result<CopySummary, CopyError> {
    let destination = to.listing().await?;
    let stores = Stores {
        source,
        source_manifest: &from.copy_manifest(source).await?,
        destination: &destination,
        destination_manifest: &to.copy_manifest(&destination).await?,
    };
    let mut plan = copying::plan(&stores, &to.prefix, limits, clock::now());
    let (from, to) = (Arc::new(from), Arc::new(to));
    let mut report = CopySummary {
        present: plan.present,
        left_out: plan.left_out,
        ..CopySummary::default()
    };
    if to.store.keys().is_some() {
        skip_superseded_plaintext(&mut plan, source, &mut report);
    } else if plan.copies().any(|it| it.to.name.is_encrypted()) {
        report.warn("encrypted snapshots are verified only with --encryption-key");
    }
    if plan.is_empty() {
        return Ok(report);
    }
    require_unused(&mut plan, &to, accept_loss).await?;
    if !plan.conflicting.is_empty() {
        require_restorable(&from, source).await?;
    }
    if let Err(error) = prepare(&plan, &from, &to, destination.copied(), &mut report).await {
        fail_remaining(&plan, &from, &error, &mut report);
        return Ok(report);
    }
    let meter = Arc::new(Meter::new(progress));
    meter.start(
        "copying snapshots",
        plan.copies().map(|it| it.from.bytes).sum(),
    );
    copy_streams(plan.streams, &from, &to, parallelism, &meter, &mut report).await?;
    let current = source.timeline().id;
    let had_current = destination
        .timelines()
        .populated()
        .any(|it| it.id == current);
    if had_current || !report.copied.is_empty() || accept_loss {
        copy_streams(
            plan.other_streams,
            &from,
            &to,
            parallelism,
            &meter,
            &mut report,
        )
        .await?;
    } else {
        let cause = format!(
            "without timeline {current}, the destination would restore an abandoned timeline; use --accept-loss to \
             copy it anyway"
        );
        let skipped = plan.other_streams.iter().flatten();
        report
            .failed
            .extend(skipped.map(|it| FailedCopy::new(&it.from.key, &cause)));
    }
    if destination.timeline().id > current {
        report.warn(&format!(
            "the destination has the newer timeline {}; to restore the copy, use --timeline {current}",
            destination.timeline().id
        ));
    }
    Ok(report)
}

/// Reports every object of the plan as failed, except the records that were copied.
fn fail_remaining(plan: &Plan, from: &Location, error: &StoreError, report: &mut CopySummary) {
    let records = plan.records.iter().skip(report.records.len());
    let records = records
        .chain(&plan.repairs)
        .map(|it| it.record_key(&from.prefix));
    let keys = records.chain(plan.copies().map(|it| it.from.key.to_string()));
    report
        .failed
        .extend(keys.map(|key| FailedCopy::new(key, error)));
}

/// A store with keys accepts no plaintext. Plaintext that a restore needs stays in the plan, so that the copy fails.
fn skip_superseded_plaintext(plan: &mut Plan, source: &Listing, report: &mut CopySummary) {
    let needed: BTreeSet<_> = plaintext_in_newest_chain(source).collect();
    let before = plan.copies().count();
    for streams in [&mut plan.streams, &mut plan.other_streams] {
        for stream in streams.iter_mut() {
            stream.retain(|it| it.to.name.is_encrypted() || needed.contains(&it.from));
        }
        streams.retain(|it| !it.is_empty());
    }
    let skipped = before - plan.copies().count();
    if skipped > 0 {
        report.left_out += skipped;
        report.warn(
            "older snapshots that are not encrypted are copied only without --encryption-key",
        );
    }
}

/// Refuses a destination that is in use or has stale snapshots. An accepted loss is added to the manifest, so it is
/// accepted only once.
async fn require_unused(
    plan: &mut Plan,
    to: &Arc<Location>,
    accept_loss: bool,
) -> Result<(), CopyError> {
    let mut own = own_backups(plan, to).await?;
    own.extend(plan.conflicting.iter().cloned());
    own.sort_by_key(|it| (it.name.last(), it.clone()));
    own.dedup();
    if !accept_loss && let Some(refusal) = DestinationInUse::find(&own) {
        return Err(refusal.into());
    }
    if !accept_loss && let Some(&refusal) = plan.own_timelines.last() {
        return Err(refusal.into());
    }
    if let Some(refusal) = plan.stale.take() {
        return Err(refusal.into());
    }
    if let Some(manifest) = &mut plan.manifest {
        manifest.snapshots.extend(own.into_iter().map(|it| it.name));
        for deleted in &plan.conflicting {
            manifest.snapshots.remove(&deleted.name);
        }
        manifest
            .timelines
            .extend(plan.own_timelines.iter().map(|it| it.id()));
    }
    Ok(())
}

async fn own_backups(plan: &Plan, to: &Location) -> Result<Vec<Key>, CopyError> {
    let mut own = plan.own.clone();
    for object in &plan.size_mismatches {
        if is_whole(to.clone(), object.clone()).await?? {
            own.push(object.key.clone());
        }
    }
    Ok(own)
}

/// Conflicting snapshots are deleted before the copy, or an interruption would mix two histories. Their replacement is
/// therefore verified at the source.
async fn require_restorable(from: &Location, source: &Listing) -> Result<(), CopyError> {
    let chain = source
        .newest()
        .map_err(|it| CopyError::UnrestorableSource(it.to_string()))?;
    for object in chain
        .deltas
        .iter()
        .map(|it| &it.object)
        .chain([&chain.base])
    {
        if from.store.keys().is_none() && object.key.name.is_encrypted() {
            return Err(CopyError::UnverifiableSource);
        }
        if !is_whole(from.clone(), object.clone()).await?? {
            return Err(CopyError::UnrestorableSource(format!(
                "{} is corrupt",
                object.key
            )));
        }
    }
    Ok(())
}

/// Writes the objects that must precede the snapshots, and deletes those whose loss was accepted.
async fn prepare(
    plan: &Plan,
    from: &Location,
    to: &Location,
    newest_manifest: Option<Number>,
    report: &mut CopySummary,
) -> Result<(), StoreError> {
    if let Some(manifest) = &plan.manifest {
        write_manifest(manifest, to, newest_manifest).await?;
    }
    for key in plan.conflicting.iter().rev() {
        to.store.delete(&key.to_string()).await?;
    }
    if !plan.conflicting.is_empty() {
        let count = units::counted(plan.conflicting.len() as u64, "conflicting snapshot");
        report.warn(&format!("deleted {count} at the destination"));
    }
    for timeline in &plan.records {
        report.records.push(copy_record(timeline, from, to).await?);
        if timeline.record.is_none() {
            report.warn(&format!("the record of timeline {} is corrupt or archived, so its copy has no parent and no writer", timeline.id));
        }
    }
    for timeline in &plan.repairs {
        // A lock would refuse the repair of an archived record, and versioning would hide the repair.
        if to
            .unless_archived(&timeline.record_key(&to.prefix), 1)
            .await?
            .is_none()
        {
            continue;
        }
        match copy_record(timeline, from, to).await {
            Ok(key) => report.records.push(key),
            Err(error) => report
                .failed
                .push(FailedCopy::new(timeline.record_key(&from.prefix), error)),
        }
    }
    Ok(())
}

/// Copies a record byte for byte, even if it is corrupt: its key assigns the snapshots. An archived record is copied
/// without its content. Returns the new key.
async fn copy_record(
    timeline: &Timeline,
    from: &Location,
    to: &Location,
) -> Result<String, StoreError> {
    let original = timeline.record_key(&from.prefix);
    let bytes = from
        .unless_archived(&original, MAX_RECORD_BYTES)
        .await?
        .unwrap_or("null\n".into());
    let key = timeline.record_key(&to.prefix);
    put_bytes(to.store.as_ref(), &key, bytes).await?;
    Ok(key)
}

/// Writes a new copy manifest. It supersedes the previous manifest, so a failure to delete that is harmless.
async fn write_manifest(
    manifest: &Manifest,
    to: &Location,
    newest: Option<Number>,
) -> Result<(), StoreError> {
    let key = Number::after(newest).key(&to.prefix);
    put_bytes(to.store.as_ref(), &key, manifest.to_string().into()).await?;
    if let Some(old) = newest {
        let _ = to.store.delete(&old.key(&to.prefix)).await;
    }
    Ok(())
}

async fn copy_streams(
    streams: Vec<Vec<Copy>>,
    from: &Arc<Location>,
    to: &Arc<Location>,
    parallelism: usize,
    meter: &Arc<Meter>,
    report: &mut CopySummary,
) -> Result<(), CopyError> {
    let mut running = JoinSet::new();
    let mut streams = streams.into_iter();
    loop {
        while running.len() < parallelism
            && let Some(stream) = streams.next()
        {
            let (from, to, runtime) = (Arc::clone(from), Arc::clone(to), Handle::current());
            let meter = Arc::clone(meter);
            running.spawn_blocking(move || copy_stream(&runtime, &from, &to, stream, &meter));
        }
        let Some(done) = running.join_next().await else {
            return Ok(());
        };
        let done = done?;
        report.copied.extend(done.copied);
        report.bytes += done.bytes;
        report.failed.extend(done.failed);
    }
}

/// Copies one stream in order. A failed object does not stop the stream: later objects may still be needed, and a
/// restore detects the gap.
fn copy_stream(
    runtime: &Handle,
    from: &Location,
    to: &Location,
    stream: Vec<Copy>,
    meter: &Meter,
) -> CopySummary {
    let mut report = CopySummary::default();
    for copy in stream {
        match copy_object(runtime, from, &copy.from, to, &copy.to, meter) {
            Ok(bytes) => {
                report.bytes += bytes;
                report.copied.push(copy.to.to_string());
            }
            Err(error) => {
                let mut failed = FailedCopy::new(&copy.from.key, &error);
                if let CopyObjectError::Read(
                    ReadError::Damaged(_)
                    | ReadError::Store(StoreError {
                        kind: druid_store::ErrorKind::Archived(_),
                        ..
                    }),
                ) = error
                {
                    failed.corrupt = Some(copy.from.key);
                }
                report.failed.push(failed);
            }
        }
    }
    report
}
