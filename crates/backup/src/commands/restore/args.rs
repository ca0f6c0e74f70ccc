//! The flags of `druid restore`, which include those of etcdutl and etcdbrctl.

use std::ffi::OsString;
use std::num::{NonZeroU32, NonZeroU64};
use std::path::{Path, PathBuf};

use clap::ArgAction::Set;
use druid_backup_core::raft_index::MAX_START;
use druid_backup_core::replay::Bump;
use druid_etcd_format::Revision;
use druid_store::selection::StoreSelection;

use super::target::TargetArgs;
use crate::commands::output::Format;
use crate::restore::data_dir::RestoreOptions;

pub(super) const DEFAULT_CLUSTER_TOKEN: &str = "etcd-cluster";

/// Restore a backup into the data directory of an etcd member.
///
/// Verifies the newest full snapshot and the delta snapshots after it, and writes the database and WAL that etcd starts
/// from. No etcd binary is required. An existing data directory is moved aside, but only after the new one is complete.
/// Restore each member of a cluster separately; the first restore prints the commands for the others.
///
/// To undo a mistake, stop earlier with --to-revision or --to-time. The newest users and passwords are kept. The backup
/// store is never changed.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 success, 1 failure (the data directory is unchanged, unless the error states otherwise).

Examples:
  druid restore /backups/etcd-main --data-dir /var/lib/etcd
  druid restore /backups/etcd-main --data-dir old.etcd --to-time '15m ago'
  zstd -dc snapshot.db.zst | druid restore - --data-dir /var/lib/etcd
  druid restore s3://bucket/etcd-main --data-dir m0.etcd --name m0 \\
      --initial-cluster m0=https://10.0.0.1:2380,m1=https://10.0.0.2:2380,m2=https://10.0.0.3:2380 \\
      --initial-advertise-peer-urls https://10.0.0.1:2380 --initial-cluster-token restore-1")]
pub struct Args {
    /// Data directory to restore into: a new or empty directory, or the data directory of a stopped etcd.
    #[arg(short, long, value_name = "DIR", default_value = "default.etcd")]
    pub(super) data_dir: PathBuf,
    /// WAL directory, if etcd runs with --wal-dir. Default: member/wal in the data directory.
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<OsString>,
    #[command(flatten)]
    pub(super) target: TargetArgs,
    /// Name of the member. Default: `default`.
    ///
    /// Without this flag, --initial-cluster and --initial-advertise-peer-urls, a single member whose data directory is
    /// replaced keeps its name and peer URLs.
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,
    /// All members of the new cluster, as comma-separated `NAME=PEER_URL` pairs. Default: `default=http://localhost:2380`
    #[arg(long, value_name = "LIST")]
    pub(super) initial_cluster: Option<String>,
    /// Token that distinguishes this cluster from others; use a new token for each restore.
    #[arg(long, value_name = "TOKEN", default_value = DEFAULT_CLUSTER_TOKEN)]
    pub(super) initial_cluster_token: String,
    /// Peer URLs of this member, as listed in --initial-cluster. Default: `http://localhost:2380`
    #[arg(long, value_name = "LIST")]
    pub(super) initial_advertise_peer_urls: Vec<String>,
    /// Temporary directory with space for one uncompressed full snapshot. Default: on the data directory's volume.
    #[arg(long, visible_alias = "temp-dir", value_name = "DIR")]
    pub(super) restoration_temp_snapshots_dir: Option<PathBuf>,
    /// Increase the revision by N, so that no client resumes from a lost revision; 0 keeps the revision and the history.
    ///
    /// Default: to one billion above the highest revision in the backup store.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..=i64::MAX.unsigned_abs()))]
    bump_revision: Option<u64>,
    /// Mark all earlier revisions as compacted, which every revision bump does.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = Set,
        value_parser = druid_common::text::boolean, value_name = "BOOL")]
    mark_compacted: Option<bool>,
    /// Raft index at which the cluster starts, the same for all members; 0 selects etcdutl's.
    ///
    /// Clients with a simple token log in again only if it exceeds the raft index of the previous cluster. Default: the
    /// time in microseconds for a single member, and 0 for several. With --bump-revision 0, an explicit 0 also selects
    /// etcdutl's cluster ID, which does not depend on the data.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..=MAX_START))]
    pub(super) raft_index: Option<u64>,
    /// TTL in seconds for leases whose TTL is not recorded in the backup.
    #[arg(long, value_name = "SECONDS", default_value_t = RestoreOptions::default().unknown_ttl)]
    pub(super) lease_ttl: NonZeroU32,
    /// Restore as much as possible if snapshots are corrupt or missing, or do not prove the revision for --to-time.
    #[arg(long)]
    pub(super) accept_loss: bool,
    /// Restore from this full snapshot instead of the newest, also with its users, roles and passwords.
    #[arg(long, value_name = "NAME")]
    pub(super) base: Option<String>,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Format,
    /// Accept a file without a checksum, such as member/snap/db copied from a stopped etcd.
    ///
    /// If the file has a checksum, it is always verified.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = druid_common::text::boolean, value_name = "BOOL")]
    pub(super) skip_hash_check: bool,
    /// A flag of etcdutl, accepted and ignored.
    #[arg(long, hide = true)]
    initial_memory_map_size: Option<String>,
    /// A flag of etcdutl, accepted and ignored.
    #[arg(long, short, hide = true)]
    write_out: Option<String>,
    #[command(flatten)]
    embedded: Embedded,
    #[command(flatten)]
    pub(super) store: StoreSelection,
}

/// Flags that tune the embedded etcd of etcdbrctl. Accepted for compatibility and ignored.
#[derive(Clone, Debug, clap::Args)]
#[expect(clippy::struct_field_names, reason = "flags of another program")]
pub struct Embedded {
    #[arg(long, hide = true)]
    max_fetchers: Option<String>,
    #[arg(long, hide = true)]
    max_call_send_message_size: Option<String>,
    #[arg(long, hide = true)]
    max_request_bytes: Option<String>,
    #[arg(long, hide = true)]
    max_txn_ops: Option<String>,
    #[arg(long, hide = true)]
    embedded_etcd_quota_bytes: Option<String>,
    #[arg(long, hide = true)]
    auto_compaction_mode: Option<String>,
    #[arg(long, hide = true)]
    auto_compaction_retention: Option<String>,
}

impl Args {
    /// etcdutl treats an empty value as the default.
    pub(super) fn wal_dir(&self) -> Option<&Path> {
        self.wal_dir
            .as_ref()
            .filter(|it| !it.is_empty())
            .map(Path::new)
    }

    /// Fails with a usage error unless the two flags of a revision bump agree.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let bumps = self.bump_revision != Some(0);
        match self.mark_compacted {
            Some(false) if bumps => Err("--mark-compacted=false requires --bump-revision 0"),
            Some(true) if !bumps => Err("--mark-compacted requires a --bump-revision above 0"),
            Some(_) | None => Ok(()),
        }
    }

    /// `unused_revision` is far above every revision that a client may have seen.
    pub(super) fn options(&self, unused_revision: Revision) -> RestoreOptions {
        let bump = match self.bump_revision {
            Some(amount) => NonZeroU64::new(amount).map(Bump::By),
            None => Some(Bump::AtLeastTo(unused_revision)),
        };
        RestoreOptions {
            raft_index: self.raft_index,
            unknown_ttl: self.lease_ttl,
            bump,
        }
    }

    /// Returns a warning for each specified flag that has no effect on a single snapshot or on a backup store.
    pub(super) fn unused(&self, is_single: bool) -> Vec<String> {
        const NO_ETCD: &str = "the restore runs no etcd";
        const NO_DELTAS: &str = "a single snapshot has no deltas";
        let etcd = &self.embedded;
        let has_ttl = self.lease_ttl != RestoreOptions::default().unknown_ttl;
        let flags = [
            (
                "max-fetchers",
                etcd.max_fetchers.is_some(),
                "deltas are streamed in order",
            ),
            (
                "max-call-send-message-size",
                etcd.max_call_send_message_size.is_some(),
                NO_ETCD,
            ),
            (
                "max-request-bytes",
                etcd.max_request_bytes.is_some(),
                NO_ETCD,
            ),
            ("max-txn-ops", etcd.max_txn_ops.is_some(), NO_ETCD),
            (
                "embedded-etcd-quota-bytes",
                etcd.embedded_etcd_quota_bytes.is_some(),
                NO_ETCD,
            ),
            (
                "auto-compaction-mode",
                etcd.auto_compaction_mode.is_some(),
                NO_ETCD,
            ),
            (
                "auto-compaction-retention",
                etcd.auto_compaction_retention.is_some(),
                NO_ETCD,
            ),
            (
                "initial-memory-map-size",
                self.initial_memory_map_size.is_some(),
                NO_ETCD,
            ),
            ("write-out", self.write_out.is_some(), "use --output"),
            ("lease-ttl", is_single && has_ttl, NO_DELTAS),
            (
                "skip-hash-check",
                !is_single && self.skip_hash_check,
                "a backup store is always verified",
            ),
        ];
        let unused = flags.into_iter().filter(|(_, is_unused, _)| *is_unused);
        unused
            .map(|(flag, _, why)| format!("--{flag} has no effect: {why}"))
            .collect()
    }
}
