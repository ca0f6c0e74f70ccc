//! The operator's command line, including etcd-druid's deprecated flags.

use std::path::PathBuf;

use clap::ArgAction::Set;
use druid_operator_core::DeprecatedFlags;

/// Run the Kubernetes operator that reconciles Etcds and their tasks.
///
/// Replaces etcd-druid, and uses the same custom resources, configuration file, flags, image vector and leader election
/// Lease. Install the CRDs first:
///
/// druid crds | kubectl apply --server-side -f -
///
/// The word `operator` may be omitted if a flag follows, as in Gardener's `--config=FILE`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
With leaderElection.enabled, several replicas can run: the leader reconciles, and the others are ready on standby. \
A leader that cannot renew the Lease stops at once and restarts on standby. On SIGTERM the leader releases the \
Lease, so another replica takes over without waiting for it to expire.

/healthz, /readyz and /metrics are served on server.metrics.port (8080).

Environment:
  IMAGEVECTOR_OVERWRITE    image vector file that overrides the built-in images
  KUBECONFIG               kubeconfig file; not required in a pod
  POD_NAME, POD_NAMESPACE  leader election identity, and namespace of the Lease
  RUST_LOG                 log filter; overrides logging.logLevel

Exit codes: 0 graceful shutdown, 1 startup or a controller failed, 2 invalid configuration (all errors are printed), \
64 invalid command line.

Example configuration file:
  apiVersion: config.druid.gardener.cloud/v1alpha1
  kind: OperatorConfiguration
  leaderElection: { enabled: true }
  controllers:
    etcd: { enableEtcdSpecAutoReconcile: true, maxConcurrentUpgrades: 1 }
  featureGates: { UpgradeEtcdVersion: true }   # upgrades etcd 3.4.34 to 3.5.27; false rolls back

Examples:
  druid operator --config operator.yaml
  druid operator --config operator.yaml --namespace shoot--a--b --kubeconfig ~/.kube/config")]
pub struct Args {
    /// Configuration file (YAML). If set, the deprecated flags are ignored.
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Comma-separated namespaces to watch. Default: all namespaces.
    #[arg(long, short, value_name = "NAMESPACE", value_delimiter = ',')]
    pub(super) namespace: Vec<String>,
    /// Kubeconfig file. Default: KUBECONFIG, or else the in-cluster configuration.
    #[arg(long, value_name = "FILE")]
    pub(super) kubeconfig: Option<PathBuf>,
    #[command(
        flatten,
        next_help_heading = "Deprecated flags (ignored with --config)"
    )]
    flags: Flags,
}

impl Args {
    pub(super) fn deprecated(&self) -> DeprecatedFlags {
        self.flags.clone().into()
    }
}

/// Declares the deprecated flags. The help of each flag is the configuration key that replaces it.
macro_rules! flags {
    (
        values { $($value:ident: $kind:ty, $name:literal, $stands:literal;)* }
        switches { $($switch:ident, $says:literal;)* }
        lists { $($list:ident, $lists:literal;)* }
    ) => {
        #[derive(Clone, Debug, clap::Args)]
        struct Flags {
            $(
                #[doc = $stands]
                #[arg(long, value_name = $name, hide_short_help = true, allow_negative_numbers = true)]
                $value: Option<$kind>,
            )*
            $(
                #[doc = $says]
                #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
                    action = Set, value_parser = druid_common::text::boolean, value_name = "BOOL", hide_short_help = true)]
                $switch: Option<bool>,
            )*
            $(
                #[doc = $lists]
                #[arg(long, value_delimiter = ',', value_name = "NAME,...", hide_short_help = true)]
                $list: Option<Vec<String>>,
            )*
        }

        impl From<Flags> for DeprecatedFlags {
            fn from(flags: Flags) -> Self {
                Self {
                    $($value: flags.$value,)*
                    $($switch: flags.$switch,)*
                    $($list: flags.$list,)*
                }
            }
        }
    };
}

flags! {
    values {
        metrics_bind_address: String, "ADDRESS", "server.metrics.bindAddress";
        metrics_port: i64, "PORT", "server.metrics.port";
        webhook_server_bind_address: String, "ADDRESS", "server.webhooks.bindAddress";
        webhook_server_port: i64, "PORT", "server.webhooks.port";
        webhook_server_tls_server_cert_dir: String, "DIRECTORY", "server.webhooks.serverCertDir";
        leader_election_id: String, "NAME", "leaderElection.resourceName";
        leader_election_resource_lock: String, "KIND", "leaderElection.resourceLock";
        etcd_workers: i64, "NUMBER", "controllers.etcd.concurrentSyncs";
        etcd_status_sync_period: String, "DURATION", "controllers.etcd.etcdStatusSyncPeriod";
        etcd_member_notready_threshold: String, "DURATION",
            "controllers.etcd.etcdMember.notReadyThreshold";
        etcd_member_unknown_threshold: String, "DURATION",
            "controllers.etcd.etcdMember.unknownThreshold";
        compaction_workers: i64, "NUMBER", "controllers.compaction.concurrentSyncs";
        etcd_events_threshold: i64, "NUMBER", "controllers.compaction.eventsThreshold";
        active_deadline_duration: String, "DURATION",
            "controllers.compaction.activeDeadlineDuration";
        metrics_scrape_wait_duration: String, "DURATION",
            "controllers.compaction.metricsScrapeWaitDuration";
        etcd_copy_backups_task_workers: i64, "NUMBER",
            "controllers.etcdCopyBackupsTask.concurrentSyncs";
        etcd_ops_task_workers: i64, "NUMBER", "controllers.etcdOpsTask.concurrentSyncs";
        etcd_ops_task_requeue_interval: String, "DURATION",
            "controllers.etcdOpsTask.requeueInterval";
        secret_workers: i64, "NUMBER", "controllers.secret.concurrentSyncs";
        reconciler_service_account: String, "ACCOUNT",
            "webhooks.etcdComponentProtection.reconcilerServiceAccountFQDN";
        feature_gates: String, "GATE=BOOL,...", "featureGates";
    }
    switches {
        enable_leader_election, "leaderElection.enabled";
        disable_lease_cache, "controllers.disableLeaseCache";
        enable_etcd_spec_auto_reconcile, "controllers.etcd.enableEtcdSpecAutoReconcile";
        disable_etcd_serviceaccount_automount,
            "controllers.etcd.disableEtcdServiceAccountAutomount";
        enable_backup_compaction, "controllers.compaction.enabled";
        enable_etcd_copy_backups_task, "controllers.etcdCopyBackupsTask.enabled";
        enable_etcd_components_webhook, "webhooks.etcdComponentProtection.enabled";
    }
    lists {
        etcd_components_webhook_exempt_service_accounts,
            "webhooks.etcdComponentProtection.exemptServiceAccounts";
    }
}
