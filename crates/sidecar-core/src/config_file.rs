//! Translates etcd-backup-restore's `--config-file` into the equivalent flags. The file replaces all other flags.

use serde_json::{Map, Value};
use thiserror::Error;

/// The flag for each section and key. Keys are case-insensitive, as in Go. An empty flag marks an ignored key.
const KEYS: [(&str, &[(&str, &str)]); 10] = [
    (
        "etcdConnectionConfig",
        &[
            ("endpoints", "endpoints"),
            ("serviceEndpoints", "service-endpoints"),
            ("username", "etcd-username"),
            ("password", "etcd-password"),
            ("connectionTimeout", "etcd-connection-timeout"),
            ("snapshotTimeout", "etcd-snapshot-timeout"),
            ("defragTimeout", "etcd-defrag-timeout"),
            ("insecureTransport", "insecure-transport"),
            ("insecureSkipVerify", "insecure-skip-tls-verify"),
            ("certFile", "cert"),
            ("keyFile", "key"),
            ("caFile", "cacert"),
            ("maxCallSendMsgSize", ""),
        ],
    ),
    (
        "serverConfig",
        &[
            ("port", "server-port"),
            ("server-cert", "server-cert"),
            ("server-key", "server-key"),
            ("enableProfiling", ""),
        ],
    ),
    (
        "snapshotterConfig",
        &[
            ("schedule", "schedule"),
            ("deltaSnapshotPeriod", "delta-snapshot-period"),
            ("deltaSnapshotMemoryLimit", "delta-snapshot-memory-limit"),
            (
                "deltaSnapshotRetentionPeriod",
                "delta-snapshot-retention-period",
            ),
            ("garbageCollectionPeriod", "garbage-collection-period"),
            ("garbageCollectionPolicy", "garbage-collection-policy"),
            ("maxBackups", "max-backups"),
        ],
    ),
    ("snapstoreConfig", &STORE),
    (
        "secondarySnapstoreConfig",
        &[
            ("backupSyncEnabled", "secondary-backup-sync-enabled"),
            ("syncPeriod", "secondary-backup-sync-period"),
        ],
    ),
    (
        "compressionConfig",
        &[
            ("enabled", "compress-snapshots"),
            ("policy", "compression-policy"),
        ],
    ),
    (
        "restorationConfig",
        &[
            ("dataDir", "data-dir"),
            ("restoreDataDir", "data-dir"),
            ("tempDir", "restoration-temp-snapshots-dir"),
            ("initialCluster", ""),
            ("initialClusterToken", ""),
            ("initialAdvertisePeerURLs", ""),
            ("name", ""),
            ("skipHashCheck", ""),
            ("maxFetchers", ""),
            ("maxTxnOps", ""),
            ("maxRequestBytes", ""),
            ("maxCallSendMsgSize", ""),
            ("embeddedEtcdQuotaBytes", ""),
            ("autoCompactionMode", ""),
            ("autoCompactionRetention", ""),
        ],
    ),
    (
        "healthConfig",
        &[
            (
                "snapshotLeaseRenewalEnabled",
                "enable-snapshot-lease-renewal",
            ),
            ("memberLeaseRenewalEnabled", "enable-member-lease-renewal"),
            ("heartbeatDuration", "k8s-heartbeat-duration"),
            ("fullSnapshotLeaseName", "full-snapshot-lease-name"),
            ("deltaSnapshotLeaseName", "delta-snapshot-lease-name"),
        ],
    ),
    (
        "leaderElectionConfig",
        &[
            ("reelectionPeriod", "reelection-period"),
            (
                "etcdConnectionTimeout",
                "etcd-connection-timeout-leader-election",
            ),
        ],
    ),
    (
        "exponentialBackoffConfig",
        &[
            ("multiplier", ""),
            ("attemptLimit", ""),
            ("thresholdTime", ""),
        ],
    ),
];

/// The keys of a backup store. The flags of the secondary store have the prefix `secondary-`.
const STORE: [(&str, &str); 9] = [
    ("provider", "storage-provider"),
    ("container", "store-container"),
    ("prefix", "store-prefix"),
    ("endpointOverride", "store-endpoint-override"),
    ("tempDir", "snapstore-temp-directory"),
    ("maxParallelChunkUploads", "max-parallel-chunk-uploads"),
    ("minChunkSize", "min-chunk-size"),
    ("envPrefix", ""),
    ("isSource", ""),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("not a YAML mapping; expected sections such as etcdConnectionConfig and snapstoreConfig")]
pub struct NotAMapping;

/// The content of a configuration file, as flags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// `--NAME=VALUE`.
    pub flags: Vec<String>,
    /// The paths of unknown keys.
    pub unknown: Vec<String>,
}

/// Converts the parsed YAML file into flags.
///
/// # Errors
/// Fails if the file is not a mapping.
pub fn flags(file: &Value) -> Result<Flags, NotAMapping> {
    let mut found = Flags::default();
    for (name, value) in file.as_object().ok_or(NotAMapping)? {
        let section = KEYS.iter().find(|it| it.0.eq_ignore_ascii_case(name));
        match (section, value) {
            (Some((_, keys)), Value::Object(fields)) => found.section(name, fields, keys, ""),
            (_, Value::Null) => {}
            _ if name.eq_ignore_ascii_case("defragmentationSchedule") => {
                found.flag("defragmentation-schedule", value);
            }
            _ if name.eq_ignore_ascii_case("useEtcdWrapper") => {
                found.flag("use-etcd-wrapper", value);
            }
            _ => found.unknown.push(name.clone()),
        }
    }
    Ok(found)
}

impl Flags {
    fn section(
        &mut self,
        section: &str,
        fields: &Map<String, Value>,
        keys: &[(&str, &str)],
        prefix: &str,
    ) {
        for (name, value) in fields {
            let known = keys.iter().find(|it| it.0.eq_ignore_ascii_case(name));
            match (known, value) {
                (_, Value::Null) | (Some((_, "")), _) => {}
                (Some((_, flag)), value) => self.flag(&format!("{prefix}{flag}"), value),
                (None, Value::Object(store)) if name.eq_ignore_ascii_case("storeConfig") => {
                    self.section(&format!("{section}.{name}"), store, &STORE, "secondary-");
                }
                (None, _) => self.unknown.push(format!("{section}.{name}")),
            }
        }
    }

    fn flag(&mut self, flag: &str, value: &Value) {
        let text = |it: &Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
        let value = match value.as_array() {
            Some(list) => list.iter().map(text).collect::<Vec<_>>().join(","),
            None => text(value),
        };
        self.flags.push(format!("--{flag}={value}"));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_become_flags_and_unknown_keys_are_reported() {
        let file = json!({
            "etcdConnectionConfig": { "endpoints": ["http://a:1", "http://b:1"], "keyFile": null },
            "snapshotterConfig": { "schedule": "0 1 * * *", "maxBackups": 7, "shedule": "x" },
            "SnapstoreConfig": { "Provider": "Local", "container": "c" },
            "secondarySnapstoreConfig": {
                "backupSyncEnabled": true, "storeConfig": { "provider": "S3" },
            },
            "restorationConfig": { "name": "default", "dataDir": "d" },
            "useEtcdWrapper": true,
            "healthConfig": null,
            "extra": 1,
        });
        let mut found = flags(&file).unwrap();
        found.flags.sort();
        found.unknown.sort();
        assert_eq!(
            found.flags,
            [
                "--data-dir=d",
                "--endpoints=http://a:1,http://b:1",
                "--max-backups=7",
                "--schedule=0 1 * * *",
                "--secondary-backup-sync-enabled=true",
                "--secondary-storage-provider=S3",
                "--storage-provider=Local",
                "--store-container=c",
                "--use-etcd-wrapper=true",
            ]
        );
        assert_eq!(found.unknown, ["extra", "snapshotterConfig.shedule"]);
        assert_eq!(flags(&json!([])), Err(NotAMapping));
    }
}
