//! Tests for `config`.

#![allow(clippy::too_many_lines, reason = "tables of cases")]

use druid_util::logging::{LogFormat, LogLevel};
use serde_json::json;

use super::super::gates::Gate;
use super::*;

fn seconds(seconds: i64) -> SignedDuration {
    SignedDuration::from_secs(seconds)
}

fn file(mut fields: Value) -> Value {
    fields["apiVersion"] = json!(API_VERSION);
    fields["kind"] = json!(KIND);
    fields
}

fn read(fields: Value) -> Config {
    let loaded = Config::read(file(fields)).unwrap();
    assert_eq!(loaded.warnings, []);
    loaded.config
}

fn problems(fields: Value) -> Vec<String> {
    let ConfigErrors(problems) = Config::read(file(fields)).unwrap_err();
    problems.iter().map(ToString::to_string).collect()
}

fn warnings(fields: Value) -> Vec<String> {
    let warnings = Config::read(file(fields)).unwrap().warnings;
    warnings.iter().map(ToString::to_string).collect()
}

fn workers(number: u32) -> NonZeroU32 {
    NonZeroU32::new(number).unwrap()
}

#[test]
fn defaults_match_etcd_druid() {
    let expected = Config {
        client: Client {
            per_second: Some(100.0),
            burst: 150,
        },
        election: None,
        webhook_server: WebhookServer {
            listen: Listen {
                address: None,
                port: 9443,
            },
            certificates: "/etc/webhook-server-tls".to_owned(),
        },
        metrics: Listen {
            address: None,
            port: 8080,
        },
        etcd: EtcdController {
            workers: workers(3),
            auto_reconcile: false,
            without_token: false,
            thresholds: Thresholds {
                unknown: seconds(60),
                not_ready: seconds(300),
            },
            max_upgrades: 5,
            member_start_timeout: seconds(120),
            etcd_version: None,
            snapshot_before_hibernation: false,
            secure_defaults: false,
        },
        verification_schedule: None,
        compaction: None,
        rollout: None,
        copy_task_workers: None,
        secret_workers: workers(10),
        ops_task: OpsTaskController {
            workers: workers(3),
        },
        local_stores: None,
        isolates_host_paths: false,
        network_policies: NetworkPolicies::Unmanaged,
        known_clients: false,
        image_pull_secrets: Vec::new(),
        protection: None,
        gates: Gates::default(),
        logging: Logging {
            level: LogLevel::Info,
            format: LogFormat::Json,
        },
    };
    assert_eq!(read(json!({})), expected);
    let empty = json!({
        "leaderElection": {}, "webhooks": {}, "featureGates": {}, "logging": null,
        "controllers": {"etcd": {"etcdMember": {}}, "compaction": {}},
        // As in Go, zero means unset.
        "server": {"webhooks": null, "metrics": {"port": 0, "bindAddress": ""}},
        "clientConnection": {"qps": 0, "burst": 0},
    });
    assert_eq!(read(empty), expected);
}

/// Returns a configuration that sets every field.
fn everything() -> Value {
    json!({
        "clientConnection": {"qps": 12.5, "burst": 20, "contentType": "application/json"},
        "leaderElection": {
            "enabled": true, "leaseDuration": "40s", "renewDeadline": "30s", "retryPeriod": "5s",
            "resourceLock": "leases", "resourceName": "mine",
        },
        "server": {
            "webhooks": {"bindAddress": "::1", "port": 1, "serverCertDir": "/certs"},
            "metrics": {"bindAddress": "localhost", "port": 65535},
        },
        "controllers": {
            "disableLeaseCache": true,
            "etcd": {
                "concurrentSyncs": 7, "enableEtcdSpecAutoReconcile": true,
                "disableEtcdServiceAccountAutomount": true, "etcdStatusSyncPeriod": "1m30s",
                "etcdMember": {"notReadyThreshold": "6m", "unknownThreshold": "2m"},
                "memberStartTimeout": "10m", "maxConcurrentUpgrades": 0, "etcdVersion": "3.6", "secureDefaults": true, "snapshotBeforeHibernation": true,
                "backupVerificationSchedule": "@daily",
            },
            "compaction": {
                "enabled": true, "concurrentSyncs": 4, "eventsThreshold": 15,
                "triggerFullSnapshotThreshold": 45, "activeDeadlineDuration": "2h",
                "metricsScrapeWaitDuration": "30s",
            },
            "etcdCopyBackupsTask": {"enabled": true, "concurrentSyncs": 2},
            "secret": {"concurrentSyncs": 1},
            "etcdOpsTask": {"concurrentSyncs": 9, "requeueInterval": "1s"},
        },
        "localStores": {"hostPaths": ["/backups", "/more"], "isolateNamespaces": true},
        "networkPolicy": {"enabled": false, "clients": [], "monitoring": [], "operator": []},
        "imagePullSecrets": [{ "name": "login" }],
        "sidecars": {"requireClientCertificate": true},
        "webhooks": {"etcdComponentProtection": {
            "enabled": true, "serviceAccountInfo": {"name": "druid", "namespace": "kube"},
            "exemptServiceAccounts": ["system:serviceaccount:kube-system:collector"],
        }},
        "featureGates": {"UpgradeEtcdVersion": true, "UseEtcdWrapper": true},
        "logging": {"logLevel": "debug", "logFormat": "text"},
    })
}

#[test]
fn every_field_is_read() {
    let config = read(everything());
    assert_eq!(config.client.per_second, Some(12.5));
    assert_eq!(config.client.burst, 20);
    let election = config.election.unwrap();
    assert_eq!(election.lease, "mine");
    assert_eq!(election.terms.lease, seconds(40));
    assert_eq!(election.terms.deadline, seconds(30));
    assert_eq!(election.terms.retry, seconds(5));
    assert_eq!(
        config.webhook_server.listen.address,
        Some("::1".parse().unwrap())
    );
    assert_eq!(config.webhook_server.listen.port, 1);
    assert_eq!(config.webhook_server.certificates, "/certs");
    assert_eq!(config.metrics.address, Some("127.0.0.1".parse().unwrap()));
    assert_eq!(config.metrics.port, 65535);
    let expected = EtcdController {
        workers: workers(7),
        auto_reconcile: true,
        without_token: true,
        thresholds: Thresholds {
            unknown: seconds(120),
            not_ready: seconds(360),
        },
        max_upgrades: 0,
        member_start_timeout: seconds(600),
        etcd_version: Some(Minor::new(3, 6)),
        snapshot_before_hibernation: true,
        secure_defaults: true,
    };
    assert_eq!(config.etcd, expected);
    assert_eq!(config.verification_schedule.as_deref(), Some("@daily"));
    let expected = Compaction {
        workers: workers(4),
        events: 15,
        full_snapshot_events: 45,
        deadline: seconds(7200),
        metrics_wait: seconds(30),
    };
    assert_eq!(config.compaction, Some(expected));
    assert_eq!(config.copy_task_workers, Some(workers(2)));
    assert_eq!(config.secret_workers, workers(1));
    assert_eq!(config.ops_task.workers, workers(9));
    let directories = ["/backups", "/more"].map(str::to_owned);
    assert_eq!(config.local_stores, Some(directories.into()));
    assert!(config.known_clients);
    assert!(config.isolates_host_paths);
    let protection = config.protection.unwrap();
    assert_eq!(
        protection.operator.to_string(),
        "system:serviceaccount:kube:druid"
    );
    assert_eq!(protection.exempt.len(), 1);
    assert!(config.gates.is_on(Gate::UpgradeEtcdVersion));
    assert_eq!(
        (config.logging.level, config.logging.format),
        (LogLevel::Debug, LogFormat::Text)
    );
}

/// Collects the field paths of a schema or of a configuration.
fn paths(of: &Value, schema: bool, above: &str, into: &mut BTreeSet<String>) {
    let fields = if schema { &of["properties"] } else { of };
    match fields.as_object() {
        Some(fields) => {
            for (name, field) in fields {
                paths(field, schema, &format!("{above}.{name}"), into);
            }
        }
        None => {
            into.insert(above.to_owned());
        }
    }
}

#[test]
fn schema_has_exactly_the_known_fields() {
    let (mut message, mut known) = (BTreeSet::new(), BTreeSet::new());
    paths(&everything(), false, "", &mut message);
    // This field and `serviceAccountInfo` are mutually exclusive.
    let protection = ".webhooks.etcdComponentProtection";
    message.insert(format!("{protection}.reconcilerServiceAccountFQDN"));
    message.insert(".clientConnection.acceptContentTypes".to_owned());
    // The `rollout` tests cover these fields.
    let rollout = [
        "waves",
        "windows",
        "pauseBetweenWaves",
        "stop.failures",
        "stop.writeGap",
    ];
    message.extend(rollout.map(|it| format!(".rollout.{it}")));
    let schema = Config::schema();
    paths(&schema, true, "", &mut known);
    assert_eq!(known, message);
    assert_eq!(schema["additionalProperties"], false);
    let etcd = &schema["properties"]["controllers"]["properties"]["etcd"];
    assert_eq!(etcd["additionalProperties"], false);
    assert_eq!(
        etcd["properties"]["concurrentSyncs"],
        json!({ "type": "integer", "minimum": 1, "maximum": 10_000 })
    );
    let level = &schema["properties"]["logging"]["properties"]["logLevel"];
    assert_eq!(level["enum"], json!(["debug", "info", "error"]));
    let gates = &schema["properties"]["featureGates"]["properties"];
    assert_eq!(gates["UseEtcdWrapper"], json!({ "const": true }));
    assert_eq!(gates["UpgradeEtcdVersion"], json!({ "type": "boolean" }));
}

#[test]
fn negative_qps_disables_the_limit() {
    let client = read(json!({"clientConnection": {"qps": -1}})).client;
    assert_eq!(client.per_second, None);
}

#[test]
fn invalid_values_are_rejected_with_field_and_remedy() {
    for (fields, expected) in [
        (
            json!({"controllers": 3}),
            "controllers: expected a mapping, found 3",
        ),
        (
            json!({"controllers": {"etcd": {"concurrentSyncs": 0}}}),
            "controllers.etcd.concurrentSyncs: 0 is out of range; use a value from 1 to 10000",
        ),
        (
            json!({"controllers": {"secret": {"concurrentSyncs": "3"}}}),
            "controllers.secret.concurrentSyncs: expected an integer, found \"3\"",
        ),
        (
            json!({"controllers": {"etcd": {"maxConcurrentUpgrades": -1}}}),
            "controllers.etcd.maxConcurrentUpgrades: -1 is out of range; use a value from 0 to 10000",
        ),
        (
            json!({"controllers": {"etcd": {"enableEtcdSpecAutoReconcile": "maybe"}}}),
            "controllers.etcd.enableEtcdSpecAutoReconcile: expected true or false, found \"maybe\"",
        ),
        (
            json!({"controllers": {"etcd": {"etcdStatusSyncPeriod": "15"}}}),
            "controllers.etcd.etcdStatusSyncPeriod: invalid duration \"15\"; use a value such as 10s, 5m \
             or 1h30m",
        ),
        (
            json!({"controllers": {"etcdOpsTask": {"requeueInterval": "0s"}}}),
            "controllers.etcdOpsTask.requeueInterval: invalid duration \"0s\"; use a positive value",
        ),
        (
            json!({"controllers": {"compaction": {"enabled": true, "metricsScrapeWaitDuration": 30}}}),
            "controllers.compaction.metricsScrapeWaitDuration: invalid duration \"30\"; use a value such",
        ),
        (
            json!({"controllers": {"compaction": {"enabled": true, "eventsThreshold": 0}}}),
            "controllers.compaction.eventsThreshold: 0 is out of range; use a value from 1",
        ),
        (
            json!({"clientConnection": {"burst": -1}}),
            "clientConnection.burst: -1 is out of range",
        ),
        (
            json!({"clientConnection": {"qps": "9"}}),
            "clientConnection.qps: expected a number, found \"9\"",
        ),
        (
            json!({"server": {"metrics": {"port": 65536}}}),
            "server.metrics.port: 65536 is out of range; use a value from 0 to 65535",
        ),
        (
            json!({"server": {"webhooks": {"bindAddress": "here"}}}),
            "server.webhooks.bindAddress: expected an IP address (omit it for all addresses), found \"here\"",
        ),
        (
            json!({"leaderElection": {"enabled": true, "leaseDuration": "10s"}}),
            "leaderElection.leaseDuration: 10s must be longer than leaderElection.renewDeadline (10s)",
        ),
        (
            json!({"leaderElection": {"enabled": true, "retryPeriod": "10s"}}),
            "leaderElection.renewDeadline: 10s must be longer than leaderElection.retryPeriod",
        ),
        (
            json!({"leaderElection": {"enabled": true, "resourceLock": "endpoints"}}),
            "leaderElection.resourceLock: unsupported value \"endpoints\"; use leases",
        ),
        (
            json!({"logging": {"logLevel": "warn"}}),
            "logging.logLevel: unsupported value \"warn\"; use debug or info or error",
        ),
        (
            json!({"logging": {"logFormat": "xml"}}),
            "logging.logFormat: unsupported value \"xml\"",
        ),
        (
            json!({"featureGates": {"UpgradeEtcdVersoin": true}}),
            "featureGates: unknown feature gate \"UpgradeEtcdVersoin\"; use one of UseEtcdWrapper, UpgradeEtcdVersion",
        ),
        (
            json!({"featureGates": {"UseEtcdWrapper": false}}),
            "featureGates: feature gate UseEtcdWrapper cannot be disabled; remove the setting",
        ),
        (
            json!({"featureGates": {"UpgradeEtcdVersion": "maybe"}}),
            "featureGates.UpgradeEtcdVersion: expected true or false, found \"maybe\"",
        ),
        (
            json!({"webhooks": {"etcdComponentProtection": {
                "enabled": true, "serviceAccountInfo": {"name": "a", "namespace": "b"},
                "exemptServiceAccounts": [1],
            }}}),
            "webhooks.etcdComponentProtection.exemptServiceAccounts: expected a list of strings, found a list",
        ),
    ] {
        let found = problems(fields);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with(expected), "{found:?}");
    }
}

#[test]
fn all_errors_are_reported_at_once() {
    let errors = Config::read(json!({
        "kind": "Configuration",
        "logging": {"logLevel": "warn"},
    }))
    .unwrap_err();
    assert_eq!(
        errors.to_string(),
        "invalid operator configuration:\n  \
         apiVersion: required; specify config.druid.gardener.cloud/v1alpha1\n  \
         kind: unsupported value \"Configuration\"; use OperatorConfiguration\n  \
         logging.logLevel: unsupported value \"warn\"; use debug or info or error"
    );
    let errors = Config::read(json!([])).unwrap_err();
    assert!(
        errors
            .to_string()
            .contains("the file: expected a mapping, found a list")
    );
}

#[test]
fn protection_requires_exactly_one_operator_identity() {
    let protection = |fields: Value| json!({"webhooks": {"etcdComponentProtection": fields}});
    let name = "system:serviceaccount:kube:druid";
    let info = json!({"name": "druid", "namespace": "kube"});
    let once = "webhooks.etcdComponentProtection.enabled: set exactly one of \
     webhooks.etcdComponentProtection.serviceAccountInfo and \
     webhooks.etcdComponentProtection.reconcilerServiceAccountFQDN to identify the operator";
    for (fields, expected) in [
        (json!({"enabled": true}), once),
        (
            json!({"enabled": true, "serviceAccountInfo": info,
                "reconcilerServiceAccountFQDN": name}),
            once,
        ),
        (
            json!({"enabled": true, "serviceAccountInfo": {"name": "druid"}}),
            "webhooks.etcdComponentProtection.serviceAccountInfo.namespace: required; specify the namespace of the \
             operator",
        ),
        (
            json!({"enabled": true, "reconcilerServiceAccountFQDN": "druid"}),
            "webhooks.etcdComponentProtection.reconcilerServiceAccountFQDN: invalid service account \"druid\"; use \
             system:serviceaccount:NAMESPACE:NAME",
        ),
    ] {
        assert_eq!(problems(protection(fields)), [expected]);
    }
    let old = protection(json!({"enabled": true, "reconcilerServiceAccountFQDN": name}));
    let config = Config::read(file(old.clone())).unwrap().config;
    assert_eq!(config.protection.unwrap().operator.to_string(), name);
    assert_eq!(
        warnings(old),
        [
            "webhooks.etcdComponentProtection.reconcilerServiceAccountFQDN is deprecated; use \
             webhooks.etcdComponentProtection.serviceAccountInfo"
        ]
    );
    for text in [
        "system:serviceaccount:a",
        "system:serviceaccount::b",
        "system:serviceaccount:a:b:c",
    ] {
        assert_eq!(ServiceAccount::read(text), None);
    }
}

#[test]
fn probable_mistakes_cause_warnings() {
    for (fields, expected) in [
        (
            json!({"controllers": {"etcd": {"concurrentsyncs": 3}}}),
            "controllers.etcd.concurrentsyncs is an unknown field and has no effect; check the spelling",
        ),
        (
            json!({"controllers": {"ondelete": {"concurrentSyncs": 3}}}),
            "controllers.ondelete is an unknown field",
        ),
        (
            json!({"featureGates": {"QuorumAwareUpdatesWithOnDelete": true}}),
            "feature gate \"QuorumAwareUpdatesWithOnDelete\" is unknown and has no effect",
        ),
        (
            json!({"whatever": {"a": 1}}),
            "whatever is an unknown field",
        ),
        (
            json!({"clientConnection": {"acceptContentTypes": "application/vnd.kubernetes.protobuf"}}),
            "clientConnection.acceptContentTypes has no effect: the operator always uses JSON",
        ),
        // The form rendered by etcd-druid's chart.
        (
            json!({"clientConnection": {"acceptContentType": "application/json"}}),
            "clientConnection.acceptContentType is misspelled; use clientConnection.acceptContentTypes",
        ),
        (
            json!({"logConfiguration": {"logLevel": "debug"}}),
            "logConfiguration is misspelled; use logging",
        ),
        (
            json!({"logConfiguration": {"logLevel": "error"}, "logging": {"logLevel": "debug"}}),
            "logConfiguration has no effect because logging is set; remove it",
        ),
    ] {
        let found = warnings(fields);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with(expected), "{found:?}");
    }
    for fields in [
        json!({"logConfiguration": {"logLevel": "debug"}}),
        json!({"logConfiguration": {"logLevel": "error"}, "logging": {"logLevel": "debug"}}),
    ] {
        let config = Config::read(file(fields)).unwrap().config;
        assert_eq!(config.logging.level, LogLevel::Debug);
    }
}

#[test]
fn empty_host_paths_differ_from_unset() {
    let stores = |paths: Value| json!({"localStores": {"hostPaths": paths}});
    assert_eq!(read(stores(json!([]))).local_stores, Some(Vec::new()));
    assert_eq!(read(stores(Value::Null)).local_stores, None);
    let relative = problems(stores(json!(["backups"])));
    let expected = "localStores.hostPaths: expected an absolute path, found \"backups\"";
    assert_eq!(relative, [expected]);
}

#[test]
fn a_disabled_section_is_not_validated() {
    let sections = |enabled: Value| {
        json!({
            "controllers": {
                "compaction": {
                    "enabled": enabled, "triggerFullSnapshotThreshold": 0, "activeDeadlineDuration": "0s",
                },
                "etcdCopyBackupsTask": {"enabled": enabled, "concurrentSyncs": 0},
            },
            "leaderElection": {"enabled": enabled, "leaseDuration": "5s", "retryPeriod": "0s"},
            "webhooks": {"etcdComponentProtection": {
                "enabled": enabled, "serviceAccountInfo": {"name": "", "namespace": ""},
            }},
        })
    };
    assert_eq!(read(sections(json!(false))), read(json!({})));
    assert_eq!(problems(sections(json!(true))).len(), 7);
    // An invalid `enabled` does not disable its own validation.
    assert_eq!(problems(sections(json!("maybe"))).len(), 4);
}

#[test]
fn pull_secrets_need_a_name_and_the_member_start_timeout_must_be_positive() {
    let config = read(json!({ "imagePullSecrets": [{ "name": "login" }] }));
    assert_eq!(config.image_pull_secrets[0].name, "login");
    for invalid in [
        json!({ "imagePullSecrets": ["login"] }),
        json!({ "imagePullSecrets": [{ "secret": "login" }] }),
        json!({ "controllers": { "etcd": { "memberStartTimeout": "0s" } } }),
    ] {
        assert_eq!(problems(invalid.clone()).len(), 1, "{invalid}");
    }
}

#[test]
fn network_policies_are_managed_only_if_the_section_exists() {
    let policies = |file: Value| read(file).network_policies;
    assert_eq!(policies(json!({})), NetworkPolicies::Unmanaged);
    assert_eq!(
        policies(json!({"networkPolicy": {}})),
        NetworkPolicies::Disabled
    );

    for (section, expected) in [
        (json!({"enabled": true}), json!([{"podSelector": {}}])),
        (json!({"enabled": true, "clients": []}), json!([])),
    ] {
        let NetworkPolicies::Enabled(allowed) = policies(json!({"networkPolicy": section})) else {
            panic!("the policies are enabled");
        };
        assert_eq!(json!(allowed.clients), expected);
    }
}

#[test]
fn a_misspelled_peer_is_rejected_instead_of_selecting_everything() {
    for (peer, cause) in [
        (
            json!({"namespaceSelector": {"matchLabel": {"team": "a"}}}),
            "unknown field /namespaceSelector/matchLabel",
        ),
        (json!({}), "expected podSelector"),
    ] {
        let file = json!({
            "apiVersion": API_VERSION, "kind": KIND,
            "networkPolicy": {"enabled": true, "monitoring": [peer]},
        });
        let error = Config::read(file).unwrap_err().to_string();
        assert!(
            error.contains("networkPolicy.monitoring[0]") && error.contains(cause),
            "{error}"
        );
    }
}
