//! The modes of `druid snapshot`, and the flags that have no effect in each.

use clap::parser::ValueSource;
use clap::{ArgMatches, Command, FromArgMatches};

use crate::snapshot_args::{Policy, SnapshotArgs};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Continuous,
    Full,
    Delta,
    /// A full snapshot to standard output.
    Pipe,
}

/// The long names of the flags on the command line. A parsed value does not show whether it is a default.
#[derive(Clone, Debug)]
pub(super) struct Specified(Vec<String>);

impl Specified {
    pub(super) fn contains(&self, flag: &str) -> bool {
        self.0.iter().any(|it| it == flag)
    }

    /// Returns a warning for each flag that has no effect.
    pub(super) fn warnings(&self, mode: Mode, args: &SnapshotArgs) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(move |flag| {
            let condition = unused_when(flag, mode, args)?;
            Some(format!("--{flag} has no effect {condition}"))
        })
    }
}

fn unused_when(flag: &str, mode: Mode, args: &SnapshotArgs) -> Option<&'static str> {
    let is_once = mode != Mode::Continuous;
    let is_retention = matches!(
        flag,
        "delta-snapshot-retention-period"
            | "garbage-collection-policy"
            | "max-backups"
            | "restore-window"
    );
    Some(match flag {
        _ if is_once && (is_retention || flag == "garbage-collection-period") => {
            "with --once, which deletes no snapshots"
        }
        _ if is_retention && args.config().collection_period.is_none() => {
            "while garbage collection is disabled"
        }
        "max-backups" if args.garbage_collection_policy != Policy::LimitBased => {
            "without --garbage-collection-policy=LimitBased"
        }
        "delta-snapshot-period" if is_once => "with --once",
        "schedule" | "delta-snapshot-memory-limit" if matches!(mode, Mode::Full | Mode::Pipe) => {
            "with --once full"
        }
        "compression-policy" if !args.compress_snapshots => "with --compress-snapshots=false",
        "final" if mode == Mode::Delta => "with --once delta",
        "output" if !is_once => "without --once",
        "final"
        | "output"
        | "store-endpoint-override"
        | "store-sse-kms-key-id"
        | "max-parallel-chunk-uploads"
        | "min-chunk-size"
            if mode == Mode::Pipe =>
        {
            "on a snapshot to standard output"
        }
        "restoration-temp-snapshots-dir" => "on this command",
        _ => return None,
    })
}

impl FromArgMatches for Specified {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let ids = matches.ids().map(clap::Id::as_str);
        let specified = ids.filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine));
        Ok(Self(specified.map(|id| id.replace('_', "-")).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for Specified {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
