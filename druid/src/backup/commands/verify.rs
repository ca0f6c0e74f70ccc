//! `druid verify`: checks the integrity of every snapshot in a backup store.

use std::path::PathBuf;
use std::process::ExitCode;

use druid_core::backup::inventory::{self, Inventory, Read};
use druid_core::backup::listing::Listing;
use thiserror::Error;
use tokio::runtime::Handle;

use super::output::{self, Format};
use super::table;
use crate::backup::restore::survey::{SurveyError, survey};
use crate::backup::store::StoreError;
use crate::backup::store::at::{StoreAt, StoreAtError};
use crate::clock;

/// Verify the integrity of a backup store and report the latest restorable revision.
///
/// Decompresses every snapshot and verifies its checksum, every database page and every delta event, and checks that no
/// revisions are missing. Writes nothing to the store. Databases are decompressed into unnamed temporary files in
/// --temp-dir, up to two at a time.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 every snapshot is intact and the latest revision is restorable, 1 verification could not be \
completed, 2 a snapshot is corrupt or missing.

Examples:
  druid verify /backups/etcd-main
  druid verify s3://bucket/etcd-main --output json
  druid verify --storage-provider=Local --store-container=/backups --store-prefix=etcd-main")]
pub(crate) struct Args {
    #[command(flatten)]
    at: StoreAt,
    /// Directory with space for two uncompressed databases. Default: the system's temporary directory.
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
    /// Verify only the snapshots that a restore would use.
    #[arg(long)]
    newest: bool,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

#[derive(Debug, Error)]
enum VerifyError {
    #[error(transparent)]
    At(#[from] StoreAtError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Survey(#[from] Box<SurveyError>),
    #[error("the verification task terminated unexpectedly: {0}")]
    Died(#[from] tokio::task::JoinError),
}

/// Exit code for a store with corrupt or missing snapshots.
const EXIT_NOT_INTACT: u8 = 2;

pub(crate) async fn run(args: Args) -> ExitCode {
    match verify(&args).await {
        Err(error) => output::fail("verify", &error),
        Ok(found) => {
            match args.output {
                Format::Json => output::json(&found),
                Format::Text => output::say(table::text(&found, clock::now())),
            }
            if found.is_whole() {
                ExitCode::SUCCESS
            } else {
                EXIT_NOT_INTACT.into()
            }
        }
    }
}

async fn verify(args: &Args) -> Result<Inventory, VerifyError> {
    let location = args.at.open()?;
    let listing = location.listing().await?;
    let directory = args.temp_dir.clone().unwrap_or_else(std::env::temp_dir);
    let newest = args.newest;
    let runtime = Handle::current();
    let reading = tokio::task::spawn_blocking(move || {
        let listing = if newest {
            only_newest(&listing)
        } else {
            listing
        };
        let bar = output::bar(stored_bytes(&listing));
        let known = survey(&runtime, &location, &listing, &directory, &|bytes| {
            bar.inc(bytes);
        })?;
        bar.finish_and_clear();
        Ok(inventory::of(&listing, &known, Read::Everything))
    });
    reading.await?
}

/// Returns the newest full snapshot and everything after it.
fn only_newest(listing: &Listing) -> Listing {
    let Some(base) = listing.bases().next() else {
        return listing.clone();
    };
    let floor = base.key.name.last();
    listing.without(|key| key.name.last() < floor || key.name.last() == floor && *key != base.key)
}

/// Returns the total stored size, if the size of every snapshot is known.
fn stored_bytes(listing: &Listing) -> Option<u64> {
    listing.snapshots().iter().map(|it| it.bytes).sum()
}
