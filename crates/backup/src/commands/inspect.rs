//! `druid inspect`: shows the contents of a backup store, based on its listing.

mod keys;

use std::process::ExitCode;

use druid_backup_core::inventory::{self, Inventory, Read};
use druid_backup_core::restorable::{ReadSoFar, restorable_ranges};
use druid_backup_core::timeline::TimelineSelector;
use druid_common::clock;
use druid_store::input::Input;
use druid_store::selection::StoreSelection;
use druid_store::undecryptable::undecryptable;
use serde::Serialize;

use super::output::{self, Format};
use super::table;

/// List the snapshots, timelines and restorable ranges of a backup store.
///
/// Marks the snapshots that a restore would use. Reads only names, sizes, timeline records and the headers of
/// encrypted snapshots, and writes nothing. It needs no key to show which keys the snapshots are encrypted to. Use `druid verify` to check the contents.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 success, 1 the store could not be listed.

Examples:
  druid inspect /backups/etcd-main
  druid inspect s3://bucket/etcd-main --output json
  druid inspect --storage-provider=S3 --store-container=bucket --store-prefix=etcd-main")]
pub struct Args {
    #[command(flatten)]
    store: StoreSelection,
    /// Show only this timeline.
    #[arg(long, value_name = "ID")]
    timeline: Option<TimelineSelector>,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

/// The JSON output.
#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    inventory: Inventory,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<keys::KeyUsage>,
}

pub async fn run(args: Args) -> ExitCode {
    let input = match args.store.read(&std::env::temp_dir()).await {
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
    let mut inventory = inventory::of(&listing, &ReadSoFar::default(), Read::Nothing);

    // Without `--encryption-key`, the ranges are those of a user who has all keys.
    let store = input.location.store.as_ref();
    if store.keys().is_some() {
        let known = match undecryptable(store, &listing).await {
            Ok(snapshots) => ReadSoFar::with_undecryptable(snapshots),
            Err(error) => return output::fail("inspect", &error),
        };
        for timeline in &mut inventory.timelines {
            timeline.ranges = restorable_ranges(&listing.on(timeline.id), &known);
        }
    }

    let keys = match keys::usage(&input.location.store, &listing).await {
        Ok(keys) => keys,
        Err(error) => return output::fail("inspect", &error),
    };
    match args.output {
        Format::Json => output::json(&Report { inventory, keys }),
        Format::Text => {
            let mut text = table::text(&inventory, &input.naming, clock::now());
            text.append(&keys::text(&keys));
            output::say(text);
        }
    }
    ExitCode::SUCCESS
}
