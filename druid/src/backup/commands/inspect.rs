//! `druid inspect`: shows the contents of a backup store, based on its listing.

use std::process::ExitCode;

use druid_core::backup::inventory::{self, Read};
use druid_core::backup::restorable::ReadSoFar;

use super::output::{self, Format};
use super::table;
use crate::backup::store::at::StoreAt;
use crate::clock;

/// List the snapshots in a backup store and show which ones a restore would use.
///
/// Reads only names and sizes, and writes nothing. Use `druid verify` to check the contents.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 success, 1 the store could not be listed.

Examples:
  druid inspect /backups/etcd-main
  druid inspect s3://bucket/etcd-main --output json
  druid inspect --storage-provider=S3 --store-container=bucket --store-prefix=etcd-main")]
pub(crate) struct Args {
    #[command(flatten)]
    at: StoreAt,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

pub(crate) async fn run(args: Args) -> ExitCode {
    let location = match args.at.open() {
        Ok(location) => location,
        Err(error) => return output::fail("inspect", &error),
    };
    let listing = match location.listing().await {
        Ok(listing) => listing,
        Err(error) => return output::fail("inspect", &error),
    };
    let found = inventory::of(&listing, &ReadSoFar::default(), Read::Nothing);
    match args.output {
        Format::Json => output::json(&found),
        Format::Text => output::say(table::text(&found, clock::now())),
    }
    ExitCode::SUCCESS
}
