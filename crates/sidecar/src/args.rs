//! The flags of `druid server` and `druid initialize`, compatible with etcd-backup-restore. The store and snapshot
//! flags are defined in the modules that use them.

use std::path::PathBuf;

use clap::ArgAction::Set;
use druid_backup::snapshot_args::SnapshotArgs;
use druid_sidecar_core::argv::Ignored;
use druid_store::encryption::EncryptionArgs;
use druid_store::flags::{SecondaryStoreArgs, StoreArgs};
use druid_util::duration::GoDuration;

use super::auth::AuthArgs;
use super::bootstrap::BootstrapArgs;

/// Identifies the etcd-backup-restore flags that are accepted and ignored, because druid has nothing for them to tune.
pub fn ignored(flag: &str) -> Option<Ignored> {
    match flag {
        "log-level"
        | "auto-compaction-mode"
        | "auto-compaction-retention"
        | "embedded-etcd-quota-bytes"
        | "max-call-send-message-size"
        | "max-request-bytes"
        | "max-txn-ops"
        | "initial-cluster"
        | "initial-cluster-token"
        | "initial-advertise-peer-urls"
        | "name"
        | "max-fetchers"
        | "backoff-multiplier"
        | "backoff-attempt-limit"
        | "backoff-threshold-time"
        | "metrics-scrape-wait-duration" => Some(Ignored::WithValue),
        "enable-profiling" | "skip-hash-check" | "defragment" => Some(Ignored::Alone),
        _ => None,
    }
}

/// Run the sidecar of an etcd member: validate its data before it starts, back it up, defragment, and report its role.
#[derive(Clone, Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags of another program")]
pub struct Args {
    /// Client URL of the local member. Only the first URL is used
    #[arg(
        short,
        long,
        default_value = "http://127.0.0.1:2379",
        value_delimiter = ',',
        value_name = "URL"
    )]
    pub(super) endpoints: Vec<String>,
    /// Client URLs of the cluster. Default: the URLs in the mounted etcd configuration
    #[arg(long, value_delimiter = ',', value_name = "URL")]
    pub(super) service_endpoints: Vec<String>,
    /// Keep the file that `ENDPOINTS` names equal to the member list. That file has the IP addresses of externally managed
    /// members, and takes precedence over --service-endpoints
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = druid_common::text::boolean, value_name = "BOOL")]
    pub(super) enable_endpoints_refresh: bool,
    /// Interval between refreshes of the endpoints file
    #[arg(long, default_value = "30s", value_name = "DURATION")]
    pub(super) endpoints_refresh_interval: GoDuration,
    /// CA certificate for verifying etcd's server certificates (PEM)
    #[arg(long, value_name = "FILE")]
    pub(super) cacert: Option<PathBuf>,
    /// Client certificate for etcd (PEM)
    #[arg(long, value_name = "FILE")]
    pub(super) cert: Option<PathBuf>,
    /// Private key for --cert (PEM)
    #[arg(long, value_name = "FILE")]
    pub(super) key: Option<PathBuf>,
    /// Ignored. The scheme of --endpoints determines whether TLS is used
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true,
        default_missing_value = "true", action = Set, value_parser = druid_common::text::boolean, value_name = "BOOL")]
    pub(super) insecure_transport: bool,
    /// Ignored. Certificates are always verified
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = druid_common::text::boolean, value_name = "BOOL")]
    pub(super) insecure_skip_tls_verify: bool,
    /// Timeout for on-demand delta snapshots and backup store queries
    #[arg(long, default_value = "30s", value_name = "DURATION")]
    pub(super) etcd_connection_timeout: GoDuration,
    /// Timeout for defragmenting one member
    #[arg(long, default_value = "8m", value_name = "DURATION")]
    pub(super) etcd_defrag_timeout: GoDuration,
    /// Interval between leadership checks
    #[arg(long, default_value = "5s", value_name = "DURATION")]
    pub(super) reelection_period: GoDuration,
    /// Timeout for a leadership check
    #[arg(long, default_value = "5s", value_name = "DURATION")]
    pub(super) etcd_connection_timeout_leader_election: GoDuration,
    /// Port of the sidecar's HTTP API
    #[arg(short = 'p', long, default_value_t = 8080, value_name = "PORT")]
    pub(super) server_port: u16,
    /// Server certificate of the HTTP API (PEM). Reloaded when the file changes
    #[arg(long, value_name = "FILE", requires = "server_key")]
    pub(super) server_cert: Option<PathBuf>,
    /// Private key for --server-cert (PEM)
    #[arg(long, value_name = "FILE", requires = "server_cert")]
    pub(super) server_key: Option<PathBuf>,
    /// Require a client certificate signed by this CA (PEM) for on-demand snapshots, test restores and hashes. Default: allow all clients
    #[arg(
        long,
        env = "SERVER_CLIENT_CA",
        value_name = "FILE",
        requires = "server_cert"
    )]
    pub(super) server_client_ca: Option<PathBuf>,
    /// Client certificate for requests to the other members' sidecars (PEM)
    #[arg(
        long,
        env = "SIDECAR_CERT",
        value_name = "FILE",
        requires = "sidecar_key"
    )]
    pub(super) sidecar_cert: Option<PathBuf>,
    /// Private key for --sidecar-cert (PEM)
    #[arg(
        long,
        env = "SIDECAR_KEY",
        value_name = "FILE",
        requires = "sidecar_cert"
    )]
    pub(super) sidecar_key: Option<PathBuf>,
    /// Data directory of the member
    #[arg(short, long, default_value = "default.etcd", value_name = "DIRECTORY")]
    pub(super) data_dir: PathBuf,
    /// Defragmentation schedule, as a five-field cron expression in local time
    #[arg(long, default_value = "0 0 */3 * *", value_name = "CRON")]
    pub(super) defragmentation_schedule: String,
    /// Publish the member's ID and role in its Lease
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = druid_common::text::boolean, value_name = "BOOL")]
    pub(super) enable_member_lease_renewal: bool,
    /// Interval between renewals of the member Lease
    #[arg(long, default_value = "30s", value_name = "DURATION")]
    pub(super) k8s_heartbeat_duration: GoDuration,
    /// Publish the revisions of the latest snapshots in the snapshot Leases
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = druid_common::text::boolean, value_name = "BOOL")]
    pub(super) enable_snapshot_lease_renewal: bool,
    /// Name of the full snapshot Lease
    #[arg(long, default_value = "full-snapshot-revisions", value_name = "NAME")]
    pub(super) full_snapshot_lease_name: String,
    /// Name of the delta snapshot Lease
    #[arg(long, default_value = "delta-snapshot-revisions", value_name = "NAME")]
    pub(super) delta_snapshot_lease_name: String,
    /// Whether etcd runs under etcd-wrapper or `druid start-etcd`, through which the sidecar can restart it
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = druid_common::text::boolean, value_name = "BOOL")]
    pub(super) use_etcd_wrapper: bool,
    /// Allow a single member to start empty if its data is corrupt or lost and there is no backup
    #[arg(long)]
    pub(super) accept_empty_store: bool,
    /// Only `druid initialize` has this flag, because a server would keep it for every later restore.
    #[arg(skip)]
    pub(super) accept_loss: bool,
    /// User name for etcd authentication. The user requires the root role
    #[arg(long, value_name = "NAME")]
    pub(super) etcd_username: Option<String>,
    /// Password for --etcd-username
    #[arg(long, value_name = "PASSWORD")]
    pub(super) etcd_password: Option<String>,
    #[command(flatten)]
    pub(super) auth: AuthArgs,
    #[command(flatten)]
    pub(super) snapshots: SnapshotArgs,
    #[command(flatten)]
    pub(super) store: StoreArgs,
    #[command(flatten)]
    pub(super) encryption: EncryptionArgs,
    /// Copy every snapshot to a secondary backup store
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = druid_common::text::boolean, value_name = "BOOL")]
    pub(super) secondary_backup_sync_enabled: bool,
    /// Interval between copies to the secondary backup store
    #[arg(long, default_value = "1h", value_name = "DURATION")]
    pub(super) secondary_backup_sync_period: GoDuration,
    #[command(flatten)]
    pub(super) secondary: SecondaryStoreArgs,
    #[command(flatten)]
    pub(super) bootstrap: BootstrapArgs,
}

/// Validate a member's data directory once before etcd starts, and restore it if necessary.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_long_help = "Exit codes: 0 if etcd may start, 1 if it must not (see the log for the reason)."
)]
pub struct InitializeArgs {
    /// Validation mode: full checks every database page and the entire WAL, sanity is a quick check
    #[arg(long, default_value = "full", value_parser = ["full", "sanity"], value_name = "MODE")]
    pub(super) validation_mode: String,
    /// Restore as much as possible if snapshots are corrupt or missing
    #[arg(long)]
    pub(super) accept_loss: bool,
    /// Name of the member
    #[arg(long, default_value = "default", value_name = "NAME")]
    pub(super) name: String,
    /// All members of the cluster, as comma-separated `NAME=PEER_URL` pairs
    #[arg(
        long,
        default_value = "default=http://localhost:2380",
        value_name = "LIST"
    )]
    pub(super) initial_cluster: String,
    /// Token that distinguishes this cluster from other clusters
    #[arg(long, default_value = "etcd-cluster", value_name = "WORD")]
    pub(super) initial_cluster_token: String,
    /// Peer URLs of this member, as listed in --initial-cluster
    #[arg(long, default_value = "http://localhost:2380", value_name = "LIST")]
    pub(super) initial_advertise_peer_urls: Vec<String>,
    #[command(flatten)]
    pub(super) server: Args,
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use druid_sidecar_core::argv::remove_ignored;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    /// A configuration file with every section that etcd-backup-restore supports.
    const FILE: &str = r#"
etcdConnectionConfig:
  endpoints: ["http://localhost:2379"]
  serviceEndpoints: ["http://service:2379"]
  connectionTimeout: 10s
  snapshotTimeout: 15m
  defragTimeout: 8m
  insecureTransport: true
  insecureSkipVerify: true
serverConfig: { port: 8081, enableProfiling: true }
snapshotterConfig:
  schedule: "0 */2 * * *"
  deltaSnapshotPeriod: 20s
  deltaSnapshotMemoryLimit: 10000000
  deltaSnapshotRetentionPeriod: 1h
  garbageCollectionPeriod: 1m
  garbageCollectionPolicy: Exponential
  maxBackups: 7
snapstoreConfig:
  provider: Local
  container: backup
  prefix: etcd-test
  maxParallelChunkUploads: 5
  minChunkSize: 5242880
  tempDir: /tmp
secondarySnapstoreConfig:
  backupSyncEnabled: true
  syncPeriod: 30m
  storeConfig: { provider: Local, container: second }
compressionConfig: { enabled: true, policy: gzip }
restorationConfig:
  initialCluster: "default=http://localhost:2380"
  restoreDataDir: default.etcd
  tempDir: restoration.tmp
  skipHashCheck: false
healthConfig:
  snapshotLeaseRenewalEnabled: true
  memberLeaseRenewalEnabled: false
  heartbeatDuration: 10s
  fullSnapshotLeaseName: full
  deltaSnapshotLeaseName: delta
leaderElectionConfig: { reelectionPeriod: 5s, etcdConnectionTimeout: 5s }
exponentialBackoffConfig: { multiplier: 2, attemptLimit: 6, thresholdTime: 128s }
defragmentationSchedule: "0 0 */3 * *"
useEtcdWrapper: true
"#;

    #[test]
    fn etcd_backup_restore_configuration_file_overrides_all_flags() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config.yaml");
        let wide = std::iter::once(0xfeff).chain(FILE.encode_utf16());
        std::fs::write(&path, wide.flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
        let path = path.to_str().unwrap();
        let joined = format!("--config-file={path}");
        for given in [&["--config-file", path][..], &[joined.as_str()]] {
            let line = [&["druid", "server", "--server-port=1"], given].concat();
            let line = super::super::argv(line.into_iter().map(Into::into).collect()).unwrap();
            let sifted = remove_ignored(line.into_iter().skip(1), ignored);
            assert_eq!(sifted.ignored, Vec::<String>::new());
            let args = Cli::try_parse_from(sifted.kept)
                .map_err(|it| it.to_string())
                .unwrap()
                .args;
            assert_eq!(args.server_port, 8081);
            assert_eq!(args.snapshots.schedule, "0 */2 * * *");
            assert_eq!(args.secondary.flags().container, "second");
            assert!(args.secondary_backup_sync_enabled);
        }
        let missing = ["druid", "server", "--config-file=/nonexistent"];
        let message = super::super::argv(missing.map(Into::into).into())
            .unwrap_err()
            .to_string();
        assert!(message.contains("/nonexistent"), "{message}");
    }
}
