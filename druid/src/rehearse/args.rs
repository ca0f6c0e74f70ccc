//! The command line of `druid rehearse`.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::ValueEnum;
use druid_core::etcd::version::{Version, way};
use druid_core::quantity::bytes;

use super::faults::Fault;
use crate::rehearse::lab::binaries::{EtcdFlag, offered};
use crate::rehearse::lab::cluster::Size;
use crate::rehearse::lab::config::Tuning;

/// Rehearse an upgrade and the way back, on a throwaway cluster of real etcd processes.
///
/// Starts a cluster on this machine, fills it, and keeps writers, readers and watchers at work
/// while the engine that upgrades production takes it to --to, back to --from, and to --to again.
/// Then checks that every acknowledged write is there, that no watch missed or repeated an event,
/// that the recorded history is linearizable and that all members hold the same data. Nothing
/// outside a temporary directory and free loopback ports is touched.
///
/// etcd is taken from --etcd, else from --etcd-dir, else from the PATH, else from the copies of 3.4.34 and
/// 3.5.27 in druid-etcd, which is installed beside this program.
#[derive(Clone, Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
#[command(after_long_help = "\
Exit codes: 0 passed, 1 could not be held, 2 a promise was broken, 3 refused, 4 halted or put back \
as promised, 64 wrong usage, 130 interrupted.

Examples:
  druid rehearse
  druid rehearse --etcd 3.4.34=/opt/etcd-3.4.34/etcd --etcd 3.5.27=/opt/etcd-3.5.27/etcd
  druid rehearse --etcd-dir /opt/etcd --fault kill-leader --fault kill-engine --report /tmp/report
  druid rehearse --etcd-dir /opt/etcd --from-store /backups/etcd-main
  druid rehearse --etcd-dir /opt/etcd --members 5 --hold-last --stop-after rollback
  druid rehearse --etcd-dir /opt/etcd --from 3.5.34 --to 3.7.2")]
pub(crate) struct Args {
    /// The release that the cluster starts on.
    #[arg(long, value_name = "VERSION", default_value = "3.4.34")]
    pub(super) from: Version,
    /// The release that it is upgraded to.
    ///
    /// Where that is more than one series away, the releases that --etcd and --etcd-dir have are gone through,
    /// one series at a time.
    #[arg(long, value_name = "VERSION", default_value = "3.5.27")]
    pub(super) to: Version,
    /// How many members: 1, 3 or 5.
    #[arg(long, value_name = "N", default_value = "3")]
    pub(super) members: Size,
    /// Hold it on a backup: the directory that v2/ is in, or `PROVIDER://CONTAINER/PREFIX`
    ///
    /// The newest full snapshot and the deltas after it are restored into the throwaway cluster, and
    /// the keys in them have to be there, unchanged, after each pass. The store is only read.
    /// Credentials come from the environment as for etcd-backup-restore, for example
    /// `AWS_APPLICATION_CREDENTIALS=DIRECTORY`.
    #[arg(long, value_name = "STORE")]
    pub(super) from_store: Option<String>,
    /// Another address of the store's provider: S3, ABS and GCS.
    #[arg(
        long,
        value_name = "URL",
        default_value = "",
        hide_default_value = true,
        requires = "from_store"
    )]
    pub(super) store_endpoint_override: String,
    /// Begin with this full snapshot, not with the newest.
    #[arg(long, value_name = "NAME", requires = "from_store")]
    pub(super) base: Option<String>,
    /// Take what can be restored, even if the store had more.
    #[arg(long, requires = "from_store")]
    pub(super) accept_loss: bool,
    /// The quota of the members' databases, bytes: give the one of your cluster.
    ///
    /// 2 GiB if left out, as etcd has it, and 8 GiB with --from-store, as etcd-druid has it.
    #[arg(long, value_name = "BYTES", value_parser = quota)]
    pub(super) quota_backend_bytes: Option<u64>,
    /// How many keys to fill the cluster with before the load begins.
    ///
    /// 5000 if left out, and none with --from-store.
    #[arg(long, value_name = "N")]
    pub(super) keys: Option<u32>,
    /// The size of their values, bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 256,
          value_parser = value_size)]
    pub(super) value_size: u32,
    #[command(flatten)]
    pub(super) rate: super::load::Rate,
    /// Hold it under this fault. May be given several times.
    #[arg(long, value_name = "NAME", value_enum)]
    pub(super) fault: Vec<Fault>,
    /// Hold the last member on the old release when upgrading: until it goes, the way back is a
    /// swap of binaries.
    #[arg(long)]
    pub(super) hold_last: bool,
    /// Upgrade only so many members.
    #[arg(long, value_name = "N")]
    pub(super) pause_after: Option<usize>,
    /// Do not go on after the first upgrade, or after the way back.
    #[arg(long, value_name = "STEP", value_enum)]
    pub(super) stop_after: Option<StopAfter>,
    /// Makes every random choice repeatable. Taken from the clock if it is not given.
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// Write report.json and report.html into this directory; it is made if it is not there.
    #[arg(long, value_name = "DIR")]
    pub(super) report: Option<PathBuf>,
    /// The binary of a release. May be given several times.
    #[arg(long, value_name = "VERSION=PATH")]
    pub(super) etcd: Vec<EtcdFlag>,
    /// A directory that holds binaries named etcd-VERSION.
    #[arg(long, value_name = "DIR")]
    pub(super) etcd_dir: Option<PathBuf>,
    /// Where to make the temporary directory. The system's place for such things if not given.
    #[arg(long, value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
    /// Keep the temporary directory, with the members' data and logs.
    #[arg(long)]
    pub(super) keep: bool,
    /// Say nothing until the verdict.
    #[arg(long, short)]
    pub(super) quiet: bool,
    /// Roll like a StatefulSet does: highest ordinal first, no check but /readyz, no snapshot, no
    /// hand-over of the leadership. What the benchmark compares with.
    #[arg(long, hide = true)]
    pub(super) naive_roll: bool,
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
        u64::MAX => format!("it is {least} bytes at least"),
        most => format!("it is {least} to {most} bytes"),
    })
}

/// Where to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum StopAfter {
    /// After the first upgrade.
    Upgrade,
    /// After the way back.
    Rollback,
}

impl Args {
    /// The releases to go through after `--from`, the last of them `--to`.
    pub(super) fn way(&self) -> Vec<Version> {
        way(
            self.from,
            self.to,
            &offered(&self.etcd, self.etcd_dir.as_deref()),
        )
    }

    pub(super) fn has(&self, fault: Fault) -> bool {
        self.fault.contains(&fault)
    }

    /// How many keys to fill in; `None` for no filling at all.
    pub(super) fn keys(&self) -> Option<u32> {
        match (self.keys, &self.from_store) {
            (Some(keys), _) => Some(keys),
            (None, None) => Some(5_000),
            (None, Some(_)) => None,
        }
    }

    /// The quota of the members' databases, bytes.
    pub(super) fn quota(&self) -> u64 {
        match (self.quota_backend_bytes, &self.from_store) {
            (Some(quota), _) => quota,
            (None, None) => Tuning::default().quota_backend_bytes,
            (None, Some(_)) => 8 << 30,
        }
    }

    /// The command line that does the same again, for a shell.
    pub(super) fn command(&self, seed: u64) -> String {
        let mut words: Vec<String> = vec!["druid".to_owned(), "rehearse".to_owned()];
        let mut flag = |name: &str, value: Option<String>| {
            if let Some(value) = value.filter(|it| !it.is_empty()) {
                words.extend([format!("--{name}"), value]);
            }
        };
        flag("from", Some(self.from.to_string()));
        flag("to", Some(self.to.to_string()));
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
        words.extend(self.hold_last.then(|| "--hold-last".to_owned()));
        // Arguments of a program have no zero byte, which is all that cannot be quoted.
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
    fn a_report_names_a_command_that_a_shell_reads_as_it_was_meant() {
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
        let command = args.command(7);
        let words = shlex::split(&command).unwrap();
        assert_eq!(&words[..2], ["druid", "rehearse"]);
        let again = Cli::parse_from(&words[1..]).args;
        assert_eq!(again.command(7), command);
        assert_eq!(again.rate.unless_default(), Some(100));
        assert_eq!(again.from_store.as_deref(), Some("/back ups/it's"));
        assert_eq!(
            (again.value_size, again.etcd.len(), again.hold_last),
            (1024, 1, true)
        );
    }
}
