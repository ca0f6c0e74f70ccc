//! Command-line flags for snapshots and retention.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::ArgAction::Set;
use clap::ValueEnum;
use druid_backup_core::leftovers::Parts;
use druid_backup_core::names::Prefix;
use druid_backup_core::retention::{self, FullSnapshotPolicy};
use druid_backup_core::snapshotter::Config;
use druid_common::schedule::{CronSchedule, ScheduleError};
use druid_store::codec::{Packing, compression_threads};
use druid_store::flags::Provider;
use druid_util::backoff::Backoff;
use druid_util::duration::GoDuration;
use druid_util::quantity::{SizeError, bytes};
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use crate::snapshots::SnapshotterOptions;

/// Snapshot and retention settings.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Snapshots")]
pub struct SnapshotArgs {
    /// Schedule for full snapshots, as a five-field cron expression in UTC
    #[arg(short, long, default_value = "0 */1 * * *", value_name = "CRON")]
    pub schedule: String,
    /// Interval between delta snapshots; less than 1s disables them
    #[arg(long, default_value = "20s", value_name = "DURATION")]
    pub(crate) delta_snapshot_period: GoDuration,
    /// Uncompressed size at which a delta snapshot is taken before its interval ends
    #[arg(
        long,
        default_value_t = 10_485_760,
        allow_negative_numbers = true,
        value_parser = limit,
        value_name = "BYTES"
    )]
    pub(crate) delta_snapshot_memory_limit: i64,
    /// Minimum age at which delta snapshots that precede the newest full snapshot are deleted
    #[arg(long, default_value = "0s", value_name = "DURATION")]
    pub(crate) delta_snapshot_retention_period: GoDuration,
    /// Keep all snapshots that a point-in-time restore within this period requires. Default: 24h in `druid snapshot` without
    /// other retention flags, and otherwise 0s
    #[arg(long, env = "RESTORE_WINDOW", value_name = "DURATION")]
    pub(crate) restore_window: Option<GoDuration>,
    /// Interval between garbage collection runs; 1s or less disables garbage collection
    #[arg(long, default_value = "1m", value_name = "DURATION")]
    pub(crate) garbage_collection_period: GoDuration,
    /// Retention policy for full snapshots
    #[arg(long, value_enum, default_value = "Exponential", value_name = "POLICY")]
    pub(crate) garbage_collection_policy: Policy,
    /// Number of full snapshots that the `LimitBased` policy keeps
    #[arg(short, long, default_value_t = 7, value_name = "COUNT")]
    pub(crate) max_backups: u32,
    /// Compress snapshots
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true,
        default_missing_value = "true", action = Set, value_parser = druid_common::text::boolean, value_name = "BOOL")]
    pub(crate) compress_snapshots: bool,
    /// Compression format; lzw is only supported for reading, so selecting it writes gzip
    #[arg(long, default_value = "gzip", value_parser = ["gzip", "lzw", "zlib"], value_name = "CODEC")]
    pub(crate) compression_policy: String,
    /// Timeout for a full snapshot; an upload to a backup store gets one more minute per GiB of database
    #[arg(long, default_value = "15m", value_name = "DURATION")]
    pub etcd_snapshot_timeout: GoDuration,
    /// Directory in which a restore decompresses the full snapshot, as an unnamed temporary file
    #[arg(
        long,
        default_value = "default.restoration.tmp",
        value_name = "DIRECTORY"
    )]
    pub restoration_temp_snapshots_dir: PathBuf,
}

/// `--garbage-collection-policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Policy {
    /// Keep all full snapshots of the current hour, then one per hour, day and week
    #[value(name = "Exponential")]
    Exponential,
    /// Keep the newest --max-backups full snapshots
    #[value(name = "LimitBased")]
    LimitBased,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SnapshotArgsError {
    #[error(transparent)]
    Schedule(#[from] ScheduleError),
    #[error(
        "--max-backups is 0: specify at least 1, or use --garbage-collection-policy=Exponential"
    )]
    NoBackups,
}

/// Parses a size. Zero and negative numbers select the default.
fn limit(text: &str) -> Result<i64, SizeError> {
    text.parse()
        .or_else(|_| Ok(i64::try_from(bytes(text)?).unwrap_or(i64::MAX)))
}

/// Returns how upload parts relate to the finished object at this provider.
pub fn parts_of(provider: Provider) -> Parts {
    match provider {
        // A Swift object is a manifest that references its segments.
        Provider::Swift => Parts::Content,
        Provider::Local
        | Provider::S3
        | Provider::Abs
        | Provider::Gcs
        | Provider::Oss
        | Provider::Ecs
        | Provider::Ocs => Parts::Copied,
    }
}

/// Shorter periods disable delta snapshots. Garbage collection is also disabled at exactly this period.
const MIN_PERIOD: Duration = Duration::from_secs(1);
/// Applies if the limit is not positive, as in etcd-backup-restore.
const DEFAULT_DELTA_LIMIT: u64 = 10 << 20;

impl SnapshotArgs {
    /// Returns the compression for new snapshots. Reading supports every codec.
    pub(crate) fn packing(&self) -> Packing {
        match (self.compress_snapshots, self.compression_policy.as_str()) {
            (false, _) => Packing::Plain,
            (true, "zlib") => Packing::Zlib,
            (true, "lzw") => {
                tracing::warn!(
                    "--compression-policy lzw is only supported for reading; writing gzip instead"
                );
                Packing::Gzip
            }
            (true, _) => Packing::Gzip,
        }
    }

    pub fn config(&self) -> Config {
        let delta = self.delta_snapshot_period.0;
        let collection = self.garbage_collection_period.0;
        let limit = u64::try_from(self.delta_snapshot_memory_limit).ok();
        Config {
            delta_period: (delta >= MIN_PERIOD).then(|| signed(delta)),
            delta_limit: limit.filter(|it| *it > 0).unwrap_or(DEFAULT_DELTA_LIMIT),
            collection_period: (collection > MIN_PERIOD).then(|| signed(collection)),
            backoff: Backoff::default(),
        }
    }

    pub(crate) fn retention(&self) -> Result<retention::Policy, SnapshotArgsError> {
        let fulls = match self.garbage_collection_policy {
            Policy::Exponential => FullSnapshotPolicy::Exponential,
            Policy::LimitBased => {
                let limit = usize::try_from(self.max_backups).ok();
                let limit = limit.and_then(NonZeroUsize::new);
                FullSnapshotPolicy::LimitBased(limit.ok_or(SnapshotArgsError::NoBackups)?)
            }
        };
        Ok(retention::Policy {
            fulls,
            deltas: signed(self.delta_snapshot_retention_period.0),
            window: signed(self.restore_window.map_or_default(|window| window.0)),
        })
    }

    pub fn options(
        &self,
        provider: Provider,
        prefix: Prefix,
        temporary: PathBuf,
        now: Timestamp,
    ) -> Result<SnapshotterOptions, SnapshotArgsError> {
        Ok(SnapshotterOptions {
            config: self.config(),
            schedule: self.schedule(now)?,
            prefix,
            packing: self.packing(),
            threads: compression_threads(),
            temporary,
            snapshot_timeout: self.etcd_snapshot_timeout.0,
            retention: self.retention()?,
            parts: parts_of(provider),
            writer: None,
            data_dir: None,
        })
    }

    pub(crate) fn schedule(&self, now: Timestamp) -> Result<CronSchedule, SnapshotArgsError> {
        Ok(CronSchedule::parse(&self.schedule, now)?)
    }
}

fn signed(length: Duration) -> SignedDuration {
    SignedDuration::try_from(length).unwrap_or(SignedDuration::MAX)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Cli {
        #[command(flatten)]
        args: SnapshotArgs,
    }

    fn read(words: &[&str]) -> SnapshotArgs {
        let words = std::iter::once(&"druid").chain(words);
        Cli::try_parse_from(words).unwrap().args
    }

    #[test]
    fn defaults_match_etcd_backup_restore() {
        let args = read(&[]);
        let expected = Config {
            delta_period: Some(SignedDuration::from_secs(20)),
            delta_limit: 10 << 20,
            collection_period: Some(SignedDuration::from_mins(1)),
            backoff: Backoff::default(),
        };
        assert_eq!(args.config(), expected);
        assert_eq!(args.packing(), Packing::Gzip);
        assert_eq!(
            args.retention().unwrap().fulls,
            FullSnapshotPolicy::Exponential
        );
        assert!(
            args.schedule("2026-03-01T00:00:00Z".parse().unwrap())
                .is_ok()
        );
    }

    #[test]
    fn short_periods_are_disabled_and_a_missing_limit_uses_the_default() {
        let args = read(&[
            "--delta-snapshot-period=900ms",
            "--garbage-collection-period=1s",
            "--delta-snapshot-memory-limit=-1",
        ]);
        let config = args.config();
        assert_eq!(
            (config.delta_period, config.collection_period),
            (None, None)
        );
        assert_eq!(config.delta_limit, 10 << 20);
        let size = read(&["--delta-snapshot-memory-limit=16Mi"]).config();
        assert_eq!(size.delta_limit, 16 << 20);
        let one = read(&["--delta-snapshot-period=1s"]).config();
        assert_eq!(one.delta_period, Some(SignedDuration::from_secs(1)));
    }

    #[test]
    fn policies_are_accepted_unchanged_or_rejected_with_a_remedy() {
        let limited = ["--garbage-collection-policy=LimitBased", "--max-backups=2"];
        let limit = NonZeroUsize::new(2).unwrap();
        let policy = read(&limited).retention().unwrap();
        assert_eq!(policy.fulls, FullSnapshotPolicy::LimitBased(limit));
        let none = ["--garbage-collection-policy=LimitBased", "-m", "0"];
        let refused = read(&none).retention().unwrap_err();
        assert!(refused.to_string().contains("--max-backups"), "{refused}");
        for (words, packing) in [
            (&["--compression-policy=lzw"][..], Packing::Gzip),
            (&["--compression-policy=zlib"], Packing::Zlib),
            (
                &["--compression-policy=zlib", "--compress-snapshots=false"],
                Packing::Plain,
            ),
        ] {
            assert_eq!(read(words).packing(), packing, "{words:?}");
        }
    }
}
