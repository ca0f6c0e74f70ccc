//! The command line of `druid rehearse`.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::ValueEnum;
use druid_etcd_format::settings::EtcdSettings;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::etcd::version_selector::VersionSelector;
use druid_util::quantity::bytes;

use super::faults::Fault;
use crate::lab::binaries::EtcdFlag;
use crate::lab::cluster::Size;

/// Rehearse an upgrade and a rollback on a temporary cluster of real etcd processes.
///
/// Starts a cluster on this machine, fills it with keys, and runs writers, readers and watchers while the operator's
/// upgrade engine upgrades it to --to, rolls it back to --from, and upgrades it again. Then verifies that every
/// acknowledged write is present, no watch missed or repeated an event, the recorded history is linearizable, and all
/// members hold the same data. The cluster uses only a private temporary directory, and opens no network port.
///
/// Searches for etcd in this order: --etcd, --etcd-dir, the PATH, and druid-etcd, a binary beside druid that bundles
/// 3.4.34 and 3.5.27.
#[derive(Clone, Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
#[command(after_long_help = "\
Exit codes: 0 passed, 1 could not run, 2 a check failed, 3 refused, 4 halted or reverted \
as expected, 64 usage error, 130 interrupted.

Examples:
  druid rehearse
  druid rehearse --etcd 3.4.34=/opt/etcd-3.4.34/etcd --etcd 3.5.27=/opt/etcd-3.5.27/etcd
  druid rehearse --etcd-dir /opt/etcd --fault kill-leader --fault kill-engine --report /tmp/report
  druid rehearse --etcd-dir /opt/etcd --from-store /backups/etcd-main
  druid rehearse --etcd-dir /opt/etcd --members 5 --hold-last --stop-after rollback
  druid rehearse --etcd-dir /opt/etcd --from 3.5 --to 3.7")]
pub struct Args {
    /// The etcd version that the cluster starts on, such as 3.5 or 3.5.27.
    ///
    /// A minor version selects the latest patch that has a binary. Default: the backup's minor version with
    /// --from-store, otherwise 3.4.34.
    #[arg(long, value_name = "VERSION")]
    pub(super) from: Option<VersionSelector>,
    /// The etcd version to upgrade to, such as 3.6 or 3.6.18.
    ///
    /// An upgrade across several minor versions proceeds one minor version at a time, through the versions that --etcd
    /// and --etcd-dir provide. Default: the next minor version with --from or --from-store, otherwise 3.5.27.
    #[arg(long, value_name = "VERSION")]
    pub(super) to: Option<VersionSelector>,
    /// Number of members: 1, 3 or 5.
    #[arg(long, value_name = "N", default_value = "3")]
    pub(super) members: Size,
    /// Rehearse on a backup store: the directory that contains v2/, or `PROVIDER://CONTAINER/PREFIX`
    ///
    /// Restores the latest full snapshot and its delta snapshots into the temporary cluster, and verifies after each
    /// pass that the keys without a lease are unchanged. The store is only read. Credentials come from the same
    /// environment variables as for etcd-backup-restore, for example `AWS_APPLICATION_CREDENTIALS=DIRECTORY`.
    #[arg(long, value_name = "STORE")]
    pub(super) from_store: Option<String>,
    /// Custom endpoint of the storage provider (S3, ABS and GCS).
    #[arg(
        long,
        value_name = "URL",
        default_value = "",
        hide_default_value = true,
        requires = "from_store"
    )]
    pub(super) store_endpoint_override: String,
    /// age identity file that decrypts the backup.
    #[arg(long, value_name = "FILE", requires = "from_store")]
    pub(super) encryption_key: Option<PathBuf>,
    /// Also restore snapshots that are not encrypted, or that were not written with --encryption-key.
    #[arg(long, requires = "encryption_key")]
    pub(super) allow_unauthenticated: bool,
    /// Restore from this full snapshot instead of the latest.
    #[arg(long, value_name = "NAME", requires = "from_store")]
    pub(super) base: Option<String>,
    /// Accept data loss: restore as much as possible from a damaged store.
    #[arg(long, requires = "from_store")]
    pub(super) accept_loss: bool,
    /// Database quota of each member, in bytes. Set this to your cluster's quota.
    ///
    /// Default: 8 GiB, as for an Etcd.
    #[arg(long, value_name = "BYTES", value_parser = quota)]
    pub(super) quota_backend_bytes: Option<u64>,
    /// Number of keys to write before the load starts.
    ///
    /// Default: 5000, or none with --from-store.
    #[arg(long, value_name = "N")]
    pub(super) keys: Option<u32>,
    /// Size of each value that --keys writes, in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 256,
          value_parser = value_size)]
    pub(super) value_size: u32,
    #[command(flatten)]
    pub(super) rate: super::load::Rate,
    /// Inject this fault. Can be repeated.
    #[arg(long, value_name = "NAME", value_enum)]
    pub(super) fault: Vec<Fault>,
    /// Keep the last member on the old version, so that a rollback only has to swap binaries.
    #[arg(long)]
    pub(super) hold_last: bool,
    /// Pause after upgrading this many members.
    #[arg(long, value_name = "N")]
    pub(super) pause_after: Option<usize>,
    /// Stop after the first upgrade or after the rollback.
    #[arg(long, value_name = "STEP", value_enum)]
    pub(super) stop_after: Option<StopAfter>,
    /// Seed that makes the random choices reproducible. Default: derived from the clock.
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// Write report.json and report.html to this directory, creating it if necessary.
    #[arg(long, value_name = "DIR")]
    pub(super) report: Option<PathBuf>,
    /// Path of the etcd binary for a version. Can be repeated.
    #[arg(long, value_name = "VERSION=PATH")]
    pub(super) etcd: Vec<EtcdFlag>,
    /// Directory that contains binaries named etcd-VERSION.
    #[arg(long, value_name = "DIR")]
    pub(super) etcd_dir: Option<PathBuf>,
    /// Where to create the temporary directory. Default: the system's temporary directory.
    #[arg(long, value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
    /// Keep the temporary directory, with the members' data and logs.
    #[arg(long)]
    pub(super) keep: bool,
    /// Print only the final result.
    #[arg(long, short)]
    pub(super) quiet: bool,
    /// Update like a StatefulSet, as a benchmark baseline: highest ordinal first, with no check except /readyz, no
    /// snapshot and no leadership transfer.
    #[arg(long, hide = true)]
    pub(super) naive_roll: bool,
    /// Evict the members' databases from the page cache before each pass, for benchmarks.
    #[arg(long, hide = true)]
    pub(super) cold_cache: bool,
    /// Do not read and compare the keys of --from-store, to shorten benchmarks. HashKV is still compared.
    #[arg(long, hide = true)]
    pub(super) skip_restored_keys: bool,
}

fn quota(text: &str) -> Result<u64, String> {
    within(text, 16 << 20..=u64::MAX)
}

fn value_size(text: &str) -> Result<u32, String> {
    let size = within(text, 1..=1_000_000)?;
    u32::try_from(size).map_err(|error| error.to_string())
}

fn within(text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let size = bytes(text).map_err(|error| error.to_string())?;
    if range.contains(&size) {
        return Ok(size);
    }
    let (least, most) = range.into_inner();
    Err(match most {
        u64::MAX => format!("must be at least {least} bytes"),
        most => format!("must be between {least} and {most} bytes"),
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum StopAfter {
    /// After the first upgrade.
    Upgrade,
    /// After the rollback.
    Rollback,
}

impl Args {
    pub(super) fn has(&self, fault: Fault) -> bool {
        self.fault.contains(&fault)
    }

    /// Returns the number of keys to write, or `None` to skip the fill step.
    pub(super) fn keys(&self) -> Option<u32> {
        match (self.keys, &self.from_store) {
            (Some(keys), _) => Some(keys),
            (None, None) => Some(5_000),
            (None, Some(_)) => None,
        }
    }

    /// Returns the database quota in bytes.
    pub(super) fn quota(&self) -> u64 {
        self.quota_backend_bytes
            .unwrap_or(EtcdSettings::DEFAULT.quota.unsigned_abs())
    }

    /// Returns a shell command that reproduces this rehearsal, with the patch versions that it has selected.
    pub(super) fn command(&self, from: Version, to: Version, seed: u64) -> String {
        let mut words: Vec<String> = vec!["druid".to_owned(), "rehearse".to_owned()];
        let mut flag = |name: &str, value: Option<String>| {
            if let Some(value) = value.filter(|it| !it.is_empty()) {
                words.extend([format!("--{name}"), value]);
            }
        };
        flag("from", Some(from.to_string()));
        flag("to", Some(to.to_string()));
        flag("members", Some(self.members.to_string()));
        for etcd in &self.etcd {
            flag(
                "etcd",
                Some(format!("{}={}", etcd.version, etcd.path.display())),
            );
        }
        let directory = self.etcd_dir.as_ref();
        flag("etcd-dir", directory.map(|it| it.display().to_string()));
        flag("from-store", self.from_store.clone());
        let endpoint = Some(self.store_endpoint_override.clone());
        flag("store-endpoint-override", endpoint);
        let key = self.encryption_key.as_ref();
        flag("encryption-key", key.map(|it| it.display().to_string()));
        flag("base", self.base.clone());
        flag(
            "quota-backend-bytes",
            self.quota_backend_bytes.map(|it| it.to_string()),
        );
        let keys = self.keys();
        flag("keys", keys.map(|it| it.to_string()));
        flag("value-size", keys.map(|_| self.value_size.to_string()));
        let rate = self.rate.unless_default();
        flag("writes-per-second", rate.map(|it| it.to_string()));
        flag("seed", Some(seed.to_string()));
        for fault in &self.fault {
            flag("fault", Some(fault.name().to_owned()));
        }
        flag("pause-after", self.pause_after.map(|it| it.to_string()));
        let stop_after = self.stop_after.map(|stop| match stop {
            StopAfter::Upgrade => "upgrade",
            StopAfter::Rollback => "rollback",
        });
        flag("stop-after", stop_after.map(str::to_owned));
        words.extend(self.accept_loss.then(|| "--accept-loss".to_owned()));
        let allows = self.allow_unauthenticated;
        words.extend(allows.then(|| "--allow-unauthenticated".to_owned()));
        words.extend(self.hold_last.then(|| "--hold-last".to_owned()));
        // Quoting fails only on a NUL byte, which process arguments cannot contain.
        shlex::try_join(words.iter().map(String::as_str)).unwrap_or_else(|_| words.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn reported_command_is_shell_quoted() {
        let line = [
            "--from-store",
            "/back ups/it's",
            "--base",
            "a;b",
            "--etcd",
            "3.4.34=/an etcd",
            "--keys",
            "10",
            "--value-size",
            "1Ki",
            "--writes-per-second=100",
            "--hold-last",
            "--seed",
            "7",
        ];
        let args = Cli::parse_from(["druid"].iter().chain(&line)).args;
        let [from, to] = [Version::new(3, 4, 34), Version::new(3, 5, 27)];
        let command = args.command(from, to, 7);
        let words = shlex::split(&command).unwrap();
        assert_eq!(&words[..2], ["druid", "rehearse"]);
        let again = Cli::parse_from(&words[1..]).args;
        assert_eq!(again.command(from, to, 7), command);
        assert_eq!(again.rate.unless_default(), Some(100));
        assert_eq!(again.from_store.as_deref(), Some("/back ups/it's"));
        assert_eq!(
            (again.value_size, again.etcd.len(), again.hold_last),
            (1024, 1, true)
        );
    }
}
