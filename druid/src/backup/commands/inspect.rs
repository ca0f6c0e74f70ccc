//! `druid inspect`: shows the contents of a backup store, based on its listing.

use std::process::ExitCode;

use druid_core::backup::inventory::{self, Read};
use druid_core::backup::restorable::ReadSoFar;
use druid_core::backup::timeline::TimelineSelector;

use super::output::{self, Format};
use super::table;
use crate::backup::store::at::StoreAt;
use crate::backup::store::input::Input;
use crate::clock;

/// List the snapshots, timelines and restorable ranges of a backup store.
///
/// Marks the snapshots that a restore would use. Reads only names, sizes and timeline records, and writes nothing.
/// Use `druid verify` to check the contents.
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
    /// Show only this timeline.
    #[arg(long, value_name = "ID")]
    timeline: Option<TimelineSelector>,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

pub(crate) async fn run(args: Args) -> ExitCode {
    let input = match args.at.read(&std::env::temp_dir()).await {
        Ok(Input {
            damage: Some(error),
            ..
        })
        | Err(error) => return output::fail("inspect", &error),
        Ok(input) => input,
    };
    let listing = match inventory::only_timeline(input.listing, args.timeline) {
        Ok(listing) => listing,
        Err(error) => return output::fail("inspect", &error),
    };
    let found = inventory::of(&listing, &ReadSoFar::default(), Read::Nothing);
    match args.output {
        Format::Json => output::json(&found),
        Format::Text => output::say(table::text(&found, &input.naming, clock::now())),
    }
    ExitCode::SUCCESS
}
