//! The command line: etcd-backup-restore's flags. Those of the store and of taking snapshots are with
//! the parts that they are for.

use std::path::PathBuf;

use clap::ArgAction::Set;
use druid_core::duration::GoDuration;
use druid_core::sidecar::argv::Ignored;

use crate::backup::snapshot_args::SnapshotArgs;
use crate::backup::store::flags::{SecondaryStoreArgs, StoreArgs};

/// Flags that etcd-backup-restore has and that have no effect here, as what they tune is not there.
pub(crate) fn ignored(flag: &str) -> Option<Ignored> {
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

/// Look after the data of one etcd member: check it before etcd starts, back it up, defragment, tell who leads.
#[derive(Clone, Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags of another program")]
pub(crate) struct Args {
    /// The client URL of the member beside us; of several the first counts
    #[arg(
        short,
        long,
        default_value = "http://127.0.0.1:2379",
        value_delimiter = ',',
        value_name = "URL"
    )]
    pub(super) endpoints: Vec<String>,
    /// Client URLs of the cluster; those of the mounted configuration if not given
    #[arg(long, value_delimiter = ',', value_name = "URL")]
    pub(super) service_endpoints: Vec<String>,
    /// The CA of the members' client addresses, PEM
    #[arg(long, value_name = "FILE")]
    pub(super) cacert: Option<PathBuf>,
    /// Our certificate for them, PEM
    #[arg(long, value_name = "FILE")]
    pub(super) cert: Option<PathBuf>,
    /// Its key, PEM
    #[arg(long, value_name = "FILE")]
    pub(super) key: Option<PathBuf>,
    /// Accepted; the scheme of --endpoints decides
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true,
        default_missing_value = "true", action = Set, value_parser = crate::text::boolean, value_name = "BOOL")]
    pub(super) insecure_transport: bool,
    /// Accepted; certificates are always verified
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = crate::text::boolean, value_name = "BOOL")]
    pub(super) insecure_skip_tls_verify: bool,
    /// How long a heartbeat or a delegated request may take
    #[arg(long, default_value = "30s", value_name = "DURATION")]
    pub(super) etcd_connection_timeout: GoDuration,
    /// How long the defragmentation of one member may take
    #[arg(long, default_value = "8m", value_name = "DURATION")]
    pub(super) etcd_defrag_timeout: GoDuration,
    /// Between two looks at who leads
    #[arg(long, default_value = "5s", value_name = "DURATION")]
    pub(super) reelection_period: GoDuration,
    /// How long such a look may take
    #[arg(long, default_value = "5s", value_name = "DURATION")]
    pub(super) etcd_connection_timeout_leader_election: GoDuration,
    /// The port to serve on
    #[arg(short = 'p', long, default_value_t = 8080, value_name = "PORT")]
    pub(super) server_port: u16,
    /// The certificate to serve with, PEM; read again when it changes
    #[arg(long, value_name = "FILE", requires = "server_key")]
    pub(super) server_cert: Option<PathBuf>,
    /// Its key, PEM
    #[arg(long, value_name = "FILE", requires = "server_cert")]
    pub(super) server_key: Option<PathBuf>,
    /// Take snapshots on demand only for clients with a certificate of this CA, PEM; for anybody if not given
    #[arg(
        long,
        env = "SERVER_CLIENT_CA",
        value_name = "FILE",
        requires = "server_cert"
    )]
    pub(super) server_client_ca: Option<PathBuf>,
    /// Our certificate for the other members' sidecars, PEM
    #[arg(
        long,
        env = "SIDECAR_CERT",
        value_name = "FILE",
        requires = "sidecar_key"
    )]
    pub(super) sidecar_cert: Option<PathBuf>,
    /// Its key, PEM
    #[arg(
        long,
        env = "SIDECAR_KEY",
        value_name = "FILE",
        requires = "sidecar_cert"
    )]
    pub(super) sidecar_key: Option<PathBuf>,
    /// The member's data directory
    #[arg(short, long, default_value = "default.etcd", value_name = "DIRECTORY")]
    pub(super) data_dir: PathBuf,
    /// When to defragment, as five fields of cron, local time
    #[arg(long, default_value = "0 0 */3 * *", value_name = "CRON")]
    pub(super) defragmentation_schedule: String,
    /// Whether to tell who this member is in its Kubernetes lease
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = crate::text::boolean, value_name = "BOOL")]
    pub(super) enable_member_lease_renewal: bool,
    /// How often
    #[arg(long, default_value = "30s", value_name = "DURATION")]
    pub(super) k8s_heartbeat_duration: GoDuration,
    /// Whether to tell of snapshots in their Kubernetes leases
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = crate::text::boolean, value_name = "BOOL")]
    pub(super) enable_snapshot_lease_renewal: bool,
    /// The lease of full snapshots
    #[arg(long, default_value = "full-snapshot-revisions", value_name = "NAME")]
    pub(super) full_snapshot_lease_name: String,
    /// The lease of deltas
    #[arg(long, default_value = "delta-snapshot-revisions", value_name = "NAME")]
    pub(super) delta_snapshot_lease_name: String,
    /// Whether etcd is run by etcd-wrapper, or `druid start-etcd`, and can be restarted through it
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = crate::text::boolean, value_name = "BOOL")]
    pub(super) use_etcd_wrapper: bool,
    /// Let a member whose data is broken or gone begin anew where there is no backup
    #[arg(long)]
    pub(super) accept_empty_store: bool,
    /// The user of etcd that it is asked as, which needs the role root
    #[arg(long, value_name = "NAME")]
    pub(super) etcd_username: Option<String>,
    /// Its password
    #[arg(long, value_name = "PASSWORD")]
    pub(super) etcd_password: Option<String>,
    #[command(flatten)]
    pub(super) snapshots: SnapshotArgs,
    #[command(flatten)]
    pub(super) store: StoreArgs,
    /// Copy each snapshot into a second store, too
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = crate::text::boolean, value_name = "BOOL")]
    pub(super) secondary_backup_sync_enabled: bool,
    /// Between two looks at what is to be copied
    #[arg(long, default_value = "1h", value_name = "DURATION")]
    pub(super) secondary_backup_sync_period: GoDuration,
    #[command(flatten)]
    pub(super) secondary: SecondaryStoreArgs,
}

/// Bring the data of a member in order once, before its etcd starts: check it, restore it if it needs to be.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "Exit codes: 0 etcd may start, 1 it may not, and the log says why.")]
pub(crate) struct InitializeArgs {
    /// How thoroughly to look at the data
    #[arg(long, default_value = "full", value_parser = ["full", "sanity"], value_name = "MODE")]
    pub(super) validation_mode: String,
    /// The name of the member
    #[arg(long, default_value = "default", value_name = "NAME")]
    pub(super) name: String,
    /// All members of the cluster, `NAME=PEER_URL`,...
    #[arg(
        long,
        default_value = "default=http://localhost:2380",
        value_name = "LIST"
    )]
    pub(super) initial_cluster: String,
    /// A word that members of another cluster do not have
    #[arg(long, default_value = "etcd-cluster", value_name = "WORD")]
    pub(super) initial_cluster_token: String,
    /// The peer URLs of this member, as in --initial-cluster
    #[arg(long, default_value = "http://localhost:2380", value_name = "LIST")]
    pub(super) initial_advertise_peer_urls: Vec<String>,
    #[command(flatten)]
    pub(super) server: Args,
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use druid_core::sidecar::argv::sift;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    /// Everything that etcd-backup-restore's own file can say.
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
    fn the_configuration_file_of_etcd_backup_restore_takes_the_place_of_all_flags() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config.yaml");
        let wide = std::iter::once(0xfeff).chain(FILE.encode_utf16());
        std::fs::write(&path, wide.flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
        let path = path.to_str().unwrap();
        let joined = format!("--config-file={path}");
        for given in [&["--config-file", path][..], &[joined.as_str()]] {
            let line = [&["druid", "server", "--server-port=1"], given].concat();
            let line = super::super::argv(line.into_iter().map(Into::into).collect()).unwrap();
            let sifted = sift(line.into_iter().skip(1), ignored);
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
        let message = super::super::argv(missing.map(Into::into).into()).unwrap_err();
        assert!(message.contains("/nonexistent"), "{message}");
    }
}
