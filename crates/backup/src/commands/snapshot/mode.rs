//! The modes of `druid snapshot`, and the flags that have no effect in each.

use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command, FromArgMatches};
use druid_util::duration::GoDuration;

use crate::snapshot_args::{Policy, SnapshotArgs};

const RETENTION_FLAGS: [&str; 4] = [
    "delta-snapshot-retention-period",
    "garbage-collection-policy",
    "max-backups",
    "restore-window",
];
/// As for an Etcd without retention settings. Without a window, the next full snapshot would delete the undo of a mistake.
const DEFAULT_RESTORE_WINDOW: GoDuration = GoDuration(Duration::from_hours(24));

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

    /// Adds the default restore window, unless the user has chosen what to keep.
    pub(super) fn with_default_window(&self, args: &SnapshotArgs) -> SnapshotArgs {
        let mut args = args.clone();
        if !RETENTION_FLAGS.iter().any(|flag| self.contains(flag)) {
            args.restore_window.get_or_insert(DEFAULT_RESTORE_WINDOW);
        }
        args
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
    let is_retention = RETENTION_FLAGS.contains(&flag);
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

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Cli {
        #[command(flatten)]
        specified: Specified,
        #[command(flatten)]
        args: SnapshotArgs,
    }

    #[test]
    fn restore_window_is_a_day_unless_a_flag_selects_the_retention() {
        for (flag, hours) in [
            ("--delta-snapshot-period=1m", 24),
            ("--restore-window=2h", 2),
            ("--restore-window=0s", 0),
            ("--garbage-collection-policy=LimitBased", 0),
        ] {
            let cli = Cli::parse_from(["druid", flag]);
            let retention = cli.specified.with_default_window(&cli.args).retention();
            assert_eq!(retention.unwrap().window.as_hours(), hours, "{flag}");
        }
    }
}
