//! The description and default of each configuration field, for the generated reference.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field {
    pub path: &'static str,
    /// The default as written in the file; `None` if there is none or the description explains it.
    pub default: Option<&'static str>,
    pub what: &'static str,
}

const fn field(path: &'static str, default: &'static str, what: &'static str) -> Field {
    Field {
        path,
        default: Some(default),
        what,
    }
}

const fn without_default(path: &'static str, what: &'static str) -> Field {
    Field {
        path,
        default: None,
        what,
    }
}

/// Sorted by path. A test compares this list with the fields that are read.
pub const FIELDS: [Field; 60] = [
    without_default(
        "clientConnection.acceptContentTypes",
        "Ignored: the operator always uses JSON.",
    ),
    field(
        "clientConnection.burst",
        "150",
        "The number of API server requests allowed in a burst above `qps`.",
    ),
    without_default(
        "clientConnection.contentType",
        "Ignored: the operator always uses JSON.",
    ),
    field(
        "clientConnection.qps",
        "100",
        "The maximum number of API server requests per second. A negative value disables the limit.",
    ),
    field(
        "controllers.compaction.activeDeadlineDuration",
        "3h",
        "The timeout of a snapshot compaction Job.",
    ),
    field(
        "controllers.compaction.concurrentSyncs",
        "3",
        "The number of Etcds that are reconciled concurrently. A value below 16 is raised to 16.",
    ),
    field(
        "controllers.compaction.enabled",
        "false",
        "Enables snapshot compaction when `eventsThreshold` is reached.",
    ),
    field(
        "controllers.compaction.eventsThreshold",
        "1000000",
        "The number of revisions since the last full snapshot that triggers a compaction Job.",
    ),
    field(
        "controllers.compaction.metricsScrapeWaitDuration",
        "0s",
        "How long a Job waits after compaction so that its metrics can be scraped.",
    ),
    field(
        "controllers.compaction.triggerFullSnapshotThreshold",
        "3000000",
        "The number of revisions at which the sidecar takes a full snapshot instead of a Job compacting them.",
    ),
    field(
        "controllers.disableLeaseCache",
        "false",
        "Ignored: the operator caches only the Lease fields that it needs.",
    ),
    without_default(
        "controllers.etcd.backupVerificationSchedule",
        "The schedule of restore tests, such as `0 3 * * *`, for Etcds that have a backup store and do not set \
         `spec.backup.verificationSchedule`. If unset, those Etcds have no scheduled tests.",
    ),
    field(
        "controllers.etcd.concurrentSyncs",
        "3",
        "The number of Etcds that are reconciled concurrently. A value below 16 is raised to 16.",
    ),
    field(
        "controllers.etcd.disableEtcdServiceAccountAutomount",
        "false",
        "Disables automounting of the service account token in etcd pods.",
    ),
    field(
        "controllers.etcd.enableEtcdSpecAutoReconcile",
        "false",
        "Applies spec changes without the annotation `gardener.cloud/operation: reconcile`.",
    ),
    field(
        "controllers.etcd.etcdMember.notReadyThreshold",
        "5m",
        "How long a member stays `Unknown` after `unknownThreshold` before its status becomes `NotReady`.",
    ),
    field(
        "controllers.etcd.etcdMember.unknownThreshold",
        "1m",
        "The Lease age after which a member's status is `Unknown`.",
    ),
    field(
        "controllers.etcd.etcdStatusSyncPeriod",
        "15s",
        "Ignored: an Etcd is reconciled on watch events, and when its status is due to change.",
    ),
    without_default(
        "controllers.etcd.etcdVersion",
        "The etcd minor version, such as `\"3.6\"`, for Etcds that specify no version and do not set \
         `upgrade.enabled: false`. If unset, the feature gate decides.",
    ),
    field(
        "controllers.etcd.maxConcurrentUpgrades",
        "5",
        "The maximum number of concurrent upgrades. With 0, no upgrade starts.",
    ),
    field(
        "controllers.etcd.memberStartTimeout",
        "2m",
        "How long a restarted member may take to become healthy before the operator reverts it or halts the update. The operator adds one minute per GiB of database. `spec.upgrade.memberStartTimeout` overrides it.",
    ),
    field(
        "controllers.etcd.secureDefaults",
        "false",
        "Gives a new Etcd without a TLS setting managed TLS, and keeps a new single member without a backup store from \
         starting empty after losing its data. Existing Etcds are not affected.",
    ),
    field(
        "controllers.etcd.snapshotBeforeHibernation",
        "false",
        "Takes a full snapshot before a cluster is hibernated.",
    ),
    field(
        "controllers.etcdCopyBackupsTask.concurrentSyncs",
        "3",
        "The number of tasks that are reconciled concurrently.",
    ),
    field(
        "controllers.etcdCopyBackupsTask.enabled",
        "false",
        "Enables the `EtcdCopyBackupsTask` controller.",
    ),
    field(
        "controllers.etcdOpsTask.concurrentSyncs",
        "3",
        "The number of tasks that are reconciled concurrently. Their operations run in the background.",
    ),
    field(
        "controllers.etcdOpsTask.requeueInterval",
        "15s",
        "Ignored: a task is reconciled on watch events, and when it is due.",
    ),
    field(
        "controllers.secret.concurrentSyncs",
        "10",
        "The number of Secrets that are reconciled concurrently.",
    ),
    without_default(
        "featureGates",
        "Feature gates by name, each `true` or `false`.",
    ),
    without_default(
        "imagePullSecrets",
        "Registry credentials for all members and Jobs. Each entry has the `name` of a Secret in the pod's \
         namespace. A change applies to members at their next restart.",
    ),
    field(
        "leaderElection.enabled",
        "false",
        "Enables leader election among operator replicas.",
    ),
    field(
        "leaderElection.leaseDuration",
        "15s",
        "How long other replicas wait before they take over a Lease that is not renewed.",
    ),
    field(
        "leaderElection.renewDeadline",
        "10s",
        "If the leader cannot renew its Lease for this long, it stops all work and becomes a candidate again.",
    ),
    field(
        "leaderElection.resourceLock",
        "leases",
        "The resource type of the leader election lock.",
    ),
    field(
        "leaderElection.resourceName",
        crate::election::DEFAULT_LEASE,
        "The name of the Lease.",
    ),
    field(
        "leaderElection.retryPeriod",
        "2s",
        "The interval between attempts to renew or acquire the Lease.",
    ),
    without_default(
        "localStores.hostPaths",
        "The host directories that may directly contain the buckets of Local stores and the `hostPath` volumes of \
         `spec.volumes`. An empty list forbids both. If unset, `/etc/gardener/local-backupbuckets` is allowed, and for a \
         store also the `hostPath` in its Secret.",
    ),
    field(
        "localStores.isolateNamespaces",
        "false",
        "Reserves each host path for the first namespace that uses it. See [Host paths](../guides/security.md#host-paths).",
    ),
    field("logging.logFormat", "json", "The log format."),
    field("logging.logLevel", "info", "The minimum log level."),
    without_default(
        "networkPolicy.clients",
        "The peers that may reach etcd's client port, in the format of a NetworkPolicy's `from`. If unset, all pods in \
         the Etcd's namespace.",
    ),
    field(
        "networkPolicy.enabled",
        "false",
        "Creates a [NetworkPolicy](../guides/security.md#networkpolicies) for each Etcd. `false` deletes them. Without \
         the `networkPolicy` section, the operator does neither.",
    ),
    without_default(
        "networkPolicy.monitoring",
        "The peers that may reach the sidecar, and the client port of an Etcd without TLS.",
    ),
    without_default(
        "networkPolicy.operator",
        "The peers that select the operator's pods, which may reach all ports.",
    ),
    field(
        "rollout.pauseBetweenWaves",
        "0s",
        "The pause between the last upgrade of a wave and the first upgrade of the next wave.",
    ),
    field(
        "rollout.stop.failures",
        "1",
        "No upgrade starts while at least this many Etcds have failed or are refused. Applies only if the `rollout` \
         section exists.",
    ),
    without_default(
        "rollout.stop.writeGap",
        "No further upgrade starts once a multi-member cluster has accepted no writes for longer than this during \
         its upgrade.",
    ),
    without_default(
        "rollout.waves",
        "The waves, in order. Each has a `name`, a label `selector` for Etcds (`matchLabels`, `matchExpressions`), \
         and `atATime`: a number or a percentage such as `10%`. Etcds that match no wave are upgraded last.",
    ),
    without_default(
        "rollout.windows",
        "The maintenance windows in which upgrades may start. Each has `from` and `to` (`\"22:00\"`), a `timeZone` \
         (`Europe/Berlin`), and the `days` on which it opens (`Mon` to `Sun`; default: every day).",
    ),
    without_default(
        "server.metrics.bindAddress",
        "The listen address of the metrics and health endpoints. Default: all addresses.",
    ),
    field(
        "server.metrics.port",
        "8080",
        "The port of the metrics and health endpoints.",
    ),
    without_default(
        "server.webhooks.bindAddress",
        "The listen address of the webhook. Default: all addresses.",
    ),
    field("server.webhooks.port", "9443", "The port of the webhook."),
    field(
        "server.webhooks.serverCertDir",
        "/etc/webhook-server-tls",
        "The directory with the webhook's `tls.crt` and `tls.key`. If it does not exist, the operator generates a \
         certificate.",
    ),
    field(
        "sidecars.requireClientCertificate",
        "false",
        "Makes sidecars with TLS require a client certificate from the CA in `spec.backup.tls` for on-demand \
         snapshots, test restores and hashes. Applies to pods at their next restart.",
    ),
    field(
        "webhooks.etcdComponentProtection.enabled",
        "false",
        "Enables the webhook that allows only the operator to change the resources of an Etcd.",
    ),
    without_default(
        "webhooks.etcdComponentProtection.exemptServiceAccounts",
        "Service accounts that are exempt from the protection, each as `system:serviceaccount:NAMESPACE:NAME`.",
    ),
    without_default(
        "webhooks.etcdComponentProtection.reconcilerServiceAccountFQDN",
        "Deprecated: use `serviceAccountInfo`.",
    ),
    without_default(
        "webhooks.etcdComponentProtection.serviceAccountInfo.name",
        "The name of the operator's service account. Required if the protection is enabled.",
    ),
    without_default(
        "webhooks.etcdComponentProtection.serviceAccountInfo.namespace",
        "The namespace of the operator's service account.",
    ),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::{Value, json};

    use super::super::{API_VERSION, Config, KIND};
    use super::*;

    fn paths(prefix: &str, schema: &Value, all: &mut BTreeSet<String>) {
        for (name, inner) in schema["properties"].as_object().unwrap() {
            let path = format!("{prefix}{name}");
            let section = inner["properties"].is_object() && path != "featureGates";
            if section {
                paths(&format!("{path}."), inner, all);
            } else {
                all.insert(path);
            }
        }
    }

    fn sources(directory: &std::path::Path, all: &mut String) {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() && !path.ends_with("operator-core/src/config") {
                sources(&path, all);
            } else if path.extension().is_some_and(|it| it == "rs") {
                all.push_str(&std::fs::read_to_string(path).unwrap());
            }
        }
    }

    /// A documented setting without any effect would mislead users.
    #[test]
    fn every_setting_is_used() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut used = String::new();
        sources(&root.join(".."), &mut used);
        let fields = include_str!("../config.rs").lines();
        let fields = fields.filter_map(|it| it.trim().strip_prefix("pub ")?.split_once(": "));
        let used = |name: &str| {
            let field = format!(".{name}");
            let mut found = used.match_indices(&field);
            found.any(|(at, it)| {
                let next = used[at + it.len()..].chars().next();
                next.is_none_or(|it| !it.is_alphanumeric() && it != '_' && it != '(')
            })
        };
        // Names that contain a space are not fields.
        let fields = fields.filter(|(name, _)| !name.contains(' '));
        let idle: Vec<_> = fields.filter(|(name, _)| !used(name)).collect();
        assert_eq!(idle, []);
    }

    #[test]
    fn documented_fields_match_parsed_fields() {
        let mut read = BTreeSet::new();
        paths("", &Config::schema(), &mut read);
        let described: Vec<_> = FIELDS.iter().map(|it| it.path.to_owned()).collect();
        assert_eq!(read.into_iter().collect::<Vec<_>>(), described);
    }

    /// Enables the optional sections, so that their defaults are compared too.
    fn file() -> Value {
        json!({
            "apiVersion": API_VERSION, "kind": KIND,
            "leaderElection": { "enabled": true },
            "rollout": {},
            "controllers": {
                "compaction": { "enabled": true },
                "etcdCopyBackupsTask": { "enabled": true },
            },
        })
    }

    #[test]
    fn documented_defaults_match_actual_defaults() {
        let without = Config::read(file()).unwrap();
        for Field { path, default, .. } in FIELDS {
            let Some(default) = default else { continue };
            if path.ends_with(".enabled") {
                assert_eq!(default, "false", "{path}");
                continue;
            }
            let value = serde_json::from_str(default).unwrap_or_else(|_| json!(default));
            let mut file = file();
            let pointer = path.split('.').fold(&mut file, |at, name| &mut at[name]);
            *pointer = value;
            let with = Config::read(file).unwrap_or_else(|error| panic!("{path}: {error}"));
            assert_eq!(with.config, without.config, "{path}");
        }
    }
}
