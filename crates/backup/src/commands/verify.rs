//! `druid verify`: checks the integrity of every snapshot in a backup store, or compares the backup with a cluster.

mod compare;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use druid_api::VerificationResult;
use druid_backup_core::inventory::{self, Inventory, Read, State};
use druid_backup_core::listing::Listing;
use druid_backup_core::restorable::ReadSoFar;
use druid_backup_core::timeline::{SelectError, TimelineSelector};
use druid_backup_core::verification::Verdict;
use druid_common::clock;
use druid_store::input::{Input, Naming};
use druid_store::location::Location;
use druid_store::selection::{StoreSelection, StoreSelectionError};
use druid_util::lines::Lines;
use druid_util::units;
use thiserror::Error;
use tokio::runtime::Handle;

use super::output::{self, Format};
use super::table;
use crate::meter::{Channel, Meter};
use crate::restore::agreement::compare_overlaps;
use crate::restore::survey::{SurveyError, survey};
use compare::{ClusterArgs, ConnectError};

/// Verify the integrity of a backup store and report the latest restorable revision.
///
/// Decompresses every snapshot of every timeline and verifies its checksum, every page and record of a database, and every
/// delta event. Checks that no revisions are missing, that overlapping snapshots agree, and that only one cluster writes to the
/// store. Writes nothing to the store. Unnamed temporary files in --temp-dir hold the page structure of two databases
/// at a time, and a complete database only while it is compared with another snapshot.
///
/// With --endpoints, runs a restore test instead: restores the latest snapshots to --temp-dir, and compares the result
/// with the running cluster at the same revision.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 every snapshot is intact and the latest revision is restorable, 1 verification could not be \
completed, 2 a snapshot is corrupt or missing, or two clusters have written to the store.
With --endpoints: 0 the backup equals the cluster, 1 no comparison was possible, 2 the backup differs or is not \
restorable.

Examples:
  druid verify /backups/etcd-main
  druid verify s3://bucket/etcd-main --output json
  druid verify /backups/etcd-main --endpoints http://127.0.0.1:2379
  druid verify --storage-provider=Local --store-container=/backups --store-prefix=etcd-main")]
pub struct Args {
    #[command(flatten)]
    store: StoreSelection,
    /// Directory with space for one uncompressed database, or two if its values are very small.
    /// Default: the system's temporary directory.
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
    /// Verify only the snapshots that a restore would use, or their timeline if the newest full snapshot is corrupt.
    #[arg(long)]
    newest: bool,
    /// Verify only this timeline.
    #[arg(long, value_name = "ID")]
    timeline: Option<TimelineSelector>,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

#[derive(Debug, Error)]
enum VerifyError {
    #[error(transparent)]
    At(#[from] StoreSelectionError),
    #[error(transparent)]
    Timeline(#[from] SelectError),
    #[error(transparent)]
    Survey(#[from] Box<SurveyError>),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("cannot read {0}: {1}")]
    Unreadable(String, String),
    #[error("the verification task terminated unexpectedly: {0}")]
    Died(#[from] tokio::task::JoinError),
}

/// Exit code for a store with corrupt or missing snapshots.
const EXIT_NOT_INTACT: u8 = 2;

pub async fn run(args: Args) -> ExitCode {
    if args.cluster.is_specified() {
        return match Box::pin(restore_test(&args)).await {
            Err(error) => output::fail("verify", &error),
            Ok(result) => report(&result, args.output),
        };
    }
    match verify(&args).await {
        Err(error) => output::fail("verify", &error),
        Ok((found, naming)) => {
            match args.output {
                Format::Json => output::json(&found),
                Format::Text => output::say(table::text(&found, &naming, clock::now())),
            }
            let unread = found
                .snapshots
                .iter()
                .filter(|it| it.state == State::Unread)
                .count() as u64;
            if !found.is_whole() {
                EXIT_NOT_INTACT.into()
            } else if unread > 0 {
                let count = units::counted(unread, "older snapshot");
                output::fail(
                    "verify",
                    &format!("{count} could not be verified; see the warnings, or use --newest"),
                )
            } else {
                ExitCode::SUCCESS
            }
        }
    }
}

async fn restore_test(args: &Args) -> Result<VerificationResult, VerifyError> {
    let clients = args.cluster.clients()?;
    let directory = args.temp_dir.clone().unwrap_or_else(std::env::temp_dir);
    let input = args.store.read(&directory).await?;
    let listing = input.listing.select(args.timeline, None)?;
    Ok(compare::run(clients, input.location, listing, directory).await)
}

fn report(result: &VerificationResult, format: Format) -> ExitCode {
    match format {
        Format::Json => output::json(result),
        Format::Text => output::say(result.lines().into_iter().collect::<Lines>()),
    }
    match Verdict::of(result) {
        Verdict::Verified => ExitCode::SUCCESS,
        Verdict::Mismatch | Verdict::NotRestorable => EXIT_NOT_INTACT.into(),
        Verdict::Inconclusive(_) => ExitCode::FAILURE,
    }
}

async fn verify(args: &Args) -> Result<(Inventory, Naming), VerifyError> {
    let directory = args.temp_dir.clone().unwrap_or_else(std::env::temp_dir);
    let Input {
        location,
        listing,
        naming,
        ..
    } = args.store.read(&directory).await?;
    let (runtime, timeline, newest) = (Handle::current(), args.timeline, args.newest);
    let scope = move |listing| {
        let listing = inventory::only_timeline(listing, timeline)?;
        Ok::<_, SelectError>(if newest {
            inventory::only_newest(&listing)
        } else {
            listing
        })
    };
    let reading = tokio::task::spawn_blocking(move || {
        let mut fallback = if newest {
            let whole = inventory::only_timeline(listing.clone(), timeline)?;
            Some(inventory::only_selected_timeline(&whole))
        } else {
            None
        };
        let mut listing = scope(listing)?;
        loop {
            let known = read_all(&runtime, &location, &listing, &directory)?;

            // A restore falls back to an older chain, so the verdict depends on that chain too.
            if has_corrupt_newest_base(&listing, &known)
                && let Some(whole) = fallback.take()
            {
                listing = whole;
                continue;
            }

            let needed = inventory::only_newest(&listing);
            let skipped = needed
                .snapshots()
                .iter()
                .find_map(|it| known.skipped.get_key_value(&it.key));
            let later = (!known.skipped.is_empty())
                .then(|| runtime.block_on(location.listing_after_deletions(&listing)));
            match (skipped, later.flatten()) {
                // Garbage collection has deleted the chain, so its successor must be verified.
                (Some(_), Some(later)) => listing = scope(later)?,
                (Some((key, why)), None) => {
                    return Err(VerifyError::Unreadable(key.to_string(), why.clone()));
                }
                (None, later) => {
                    let present: BTreeSet<_> = later
                        .as_ref()
                        .unwrap_or(&listing)
                        .all_snapshots()
                        .map(|it| &it.key)
                        .collect();
                    let listing = listing
                        .without(|key| known.skipped.contains_key(key) && !present.contains(key));
                    return Ok((inventory::of(&listing, &known, Read::Everything), naming));
                }
            }
        }
    });
    reading.await?
}

fn has_corrupt_newest_base(listing: &Listing, known: &ReadSoFar) -> bool {
    listing.bases().next().is_some_and(|base| {
        known.damaged.contains_key(&base.key) || known.tolerated.contains_key(&base.key)
    })
}

/// Verifies and compares the snapshots of all timelines. Blocks.
fn read_all(
    runtime: &Handle,
    location: &Location,
    listing: &Listing,
    directory: &Path,
) -> Result<ReadSoFar, Box<SurveyError>> {
    let meter = Meter::new(Channel::Stderr);
    meter.start(
        "verifying snapshots",
        listing.all_snapshots().map(|it| it.bytes).sum(),
    );
    let mut all = ReadSoFar::default();
    for timeline in inventory::each_timeline(listing) {
        let mut known = survey(runtime, location, &timeline, directory, &meter)?;
        let read = timeline.without_keys(&known.skipped);
        compare_overlaps(runtime, location, &read, &mut known, directory)?;
        all.actual_revisions.extend(known.actual_revisions);
        all.compacted.extend(known.compacted);
        all.damaged.extend(known.damaged);
        all.tolerated.extend(known.tolerated);
        all.skipped.extend(known.skipped);
        all.compared.extend(known.compared);
    }
    Ok(all)
}
