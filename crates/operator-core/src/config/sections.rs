//! Parses the sections of the configuration file.

use druid_upgrade::Limits;
use druid_util::duration::GoDuration;
use druid_util::logging::{LogFormat, LogLevel, Logging};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::LocalObjectReference;
use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    API_VERSION, Client, Compaction, Config, Election, EtcdController, KIND, Listen,
    OpsTaskController, Protection, ServiceAccount, WebhookServer,
};
use crate::election::{DEFAULT_LEASE, Terms};
use crate::gates::{Gates, is_foreign};
use crate::leases::Thresholds;
use crate::reader::{ConfigWarning, FieldProblem, Notes, Section};
use crate::render::{AllowedPeers, NetworkPolicies, compare};
use crate::rollout::Policy;

const fn seconds(seconds: i64) -> SignedDuration {
    SignedDuration::from_secs(seconds)
}

/// Parses everything except `apiVersion` and `kind`.
pub(super) fn config(root: &mut Section, notes: &mut Notes) -> Config {
    let client = client(root, notes);
    let election = election(root, notes);
    let (webhook_server, metrics) = servers(root, notes);
    let mut controllers = root.section("controllers", notes);
    // This field has no effect, but is still read so that existing files remain valid.
    controllers.flag("disableLeaseCache", notes);
    let (etcd, verification_schedule) = etcd(&mut controllers, notes);
    let compaction = compaction(&mut controllers, notes);
    let mut copy = controllers.section("etcdCopyBackupsTask", notes);
    let copies = copy.flag("enabled", notes);
    let copy_task_workers =
        notes.validated_if(copies, |notes| copy.workers("concurrentSyncs", 3, notes));
    copy.end(notes);
    let mut secret = controllers.section("secret", notes);
    let secret_workers = secret.workers("concurrentSyncs", 10, notes);
    secret.end(notes);
    let mut task = controllers.section("etcdOpsTask", notes);
    let ops_task = OpsTaskController {
        workers: task.workers("concurrentSyncs", 3, notes),
    };
    task.duration("requeueInterval", seconds(15), notes);
    task.end(notes);
    controllers.end(notes);
    let mut sidecars = root.section("sidecars", notes);
    let known_clients = sidecars.flag("requireClientCertificate", notes);
    sidecars.end(notes);
    let mut local_stores = root.section("localStores", notes);
    let host_paths = host_paths(&mut local_stores, notes);
    let isolates_host_paths = local_stores.flag("isolateNamespaces", notes);
    local_stores.end(notes);
    Config {
        client,
        election,
        webhook_server,
        metrics,
        etcd,
        verification_schedule,
        rollout: rollout(root, notes),
        compaction,
        copy_task_workers: copies.then_some(copy_task_workers),
        secret_workers,
        ops_task,
        local_stores: host_paths,
        isolates_host_paths,
        network_policies: network_policies(root, notes),
        known_clients,
        image_pull_secrets: image_pull_secrets(root, notes),
        protection: protection(root, notes),
        gates: gates(root, notes),
        logging: logging(root, notes),
    }
}

pub(super) fn check_type_meta(root: &mut Section, notes: &mut Notes) {
    for (field, wanted) in [("apiVersion", API_VERSION), ("kind", KIND)] {
        match root.text(field, notes) {
            None => notes.wrong(field, FieldProblem::Missing { wanted }),
            Some(found) if found == wanted => {}
            Some(found) => {
                let allowed = vec![wanted];
                notes.wrong(field, FieldProblem::Word { found, allowed });
            }
        }
    }
}

/// As in client-go, a `qps` of 0 selects the default and a negative value disables the limit.
fn client(root: &mut Section, notes: &mut Notes) -> Client {
    let mut client = root.section("clientConnection", notes);
    client.rename("acceptContentType", "acceptContentTypes", notes);
    let qps = client.float("qps", notes).filter(|qps| *qps != 0.0);
    let qps = qps.unwrap_or(100.0);
    let burst = client.number("burst", (0, i32::MAX.into()), notes);
    let burst = burst.and_then(|it| u32::try_from(it).ok());
    for field in ["contentType", "acceptContentTypes"] {
        if client
            .text(field, notes)
            .is_some_and(|it| it != "application/json")
        {
            let field = client.path(field);
            let why = "the operator always uses JSON";
            notes.warnings.push(ConfigWarning::Ignored { field, why });
        }
    }
    client.end(notes);
    Client {
        per_second: (qps > 0.0).then_some(qps),
        burst: burst.filter(|burst| *burst > 0).unwrap_or(150),
    }
}

fn election(root: &mut Section, notes: &mut Notes) -> Option<Election> {
    let mut section = root.section("leaderElection", notes);
    let enabled = section.flag("enabled", notes);
    let read = notes.validated_if(enabled, |notes| election_fields(&mut section, notes));
    section.end(notes);
    enabled.then_some(read)
}

fn election_fields(section: &mut Section, notes: &mut Notes) -> Election {
    let terms = Terms {
        lease: section.duration("leaseDuration", seconds(15), notes),
        deadline: section.duration("renewDeadline", seconds(10), notes),
        retry: section.duration("retryPeriod", seconds(2), notes),
    };
    let longer = [
        (
            "leaseDuration",
            terms.lease,
            "renewDeadline",
            terms.deadline,
        ),
        ("renewDeadline", terms.deadline, "retryPeriod", terms.retry),
    ];
    for (field, length, other, than) in longer {
        if length <= than {
            let other = section.path(other);
            let (found, than) = (
                GoDuration(length.unsigned_abs()),
                GoDuration(than.unsigned_abs()),
            );
            notes.wrong(
                section.path(field),
                FieldProblem::NotLonger { found, other, than },
            );
        }
    }
    section.word("resourceLock", &[("leases", ())], (), notes);
    let lease = section.text("resourceName", notes);
    Election {
        terms,
        lease: lease.unwrap_or_else(|| DEFAULT_LEASE.to_owned()),
    }
}

fn servers(root: &mut Section, notes: &mut Notes) -> (WebhookServer, Listen) {
    let mut server = root.section("server", notes);
    let mut webhooks = server.section("webhooks", notes);
    let listen = Listen {
        address: webhooks.address("bindAddress", notes),
        port: webhooks.port("port", 9443, notes),
    };
    let certificates = webhooks.text("serverCertDir", notes);
    webhooks.end(notes);
    let mut metrics = server.section("metrics", notes);
    let served = Listen {
        address: metrics.address("bindAddress", notes),
        port: metrics.port("port", 8080, notes),
    };
    metrics.end(notes);
    server.end(notes);
    let webhook = WebhookServer {
        listen,
        certificates: certificates.unwrap_or_else(|| "/etc/webhook-server-tls".to_owned()),
    };
    (webhook, served)
}

/// Also returns the default schedule of restore tests.
fn etcd(controllers: &mut Section, notes: &mut Notes) -> (EtcdController, Option<String>) {
    let mut etcd = controllers.section("etcd", notes);
    let mut member = etcd.section("etcdMember", notes);
    let default = Thresholds::default();
    let thresholds = Thresholds {
        unknown: member.duration("unknownThreshold", default.unknown, notes),
        not_ready: member.duration("notReadyThreshold", default.not_ready, notes),
    };
    member.end(notes);
    let upgrades = etcd.number("maxConcurrentUpgrades", (0, 10_000), notes);
    let upgrades = upgrades.and_then(|it| u32::try_from(it).ok());
    let read = EtcdController {
        workers: etcd.workers("concurrentSyncs", 3, notes),
        auto_reconcile: etcd.flag("enableEtcdSpecAutoReconcile", notes),
        without_token: etcd.flag("disableEtcdServiceAccountAutomount", notes),
        thresholds,
        max_upgrades: upgrades.unwrap_or(5),
        member_start_timeout: etcd.duration("memberStartTimeout", Limits::default().member, notes),
        etcd_version: etcd.series("etcdVersion", notes),
        secure_defaults: etcd.flag("secureDefaults", notes),
        snapshot_before_hibernation: etcd.flag("snapshotBeforeHibernation", notes),
    };
    etcd.duration("etcdStatusSyncPeriod", seconds(15), notes);
    let schedule = etcd.text("backupVerificationSchedule", notes);
    etcd.end(notes);
    (read, schedule)
}

fn image_pull_secrets(root: &mut Section, notes: &mut Notes) -> Vec<LocalObjectReference> {
    let secrets: Vec<LocalObjectReference> = root.list("imagePullSecrets", notes);
    if secrets.iter().any(|it| it.name.is_empty()) {
        let wanted = "the name of a Secret";
        notes.wrong("imagePullSecrets[].name", FieldProblem::Missing { wanted });
    }
    secrets
}

fn rollout(root: &mut Section, notes: &mut Notes) -> Option<Policy> {
    let is_there = root.has("rollout");
    let mut section = root.section("rollout", notes);
    let mut stop = section.section("stop", notes);
    let failures = stop.number("failures", (1, 1_000_000), notes).unwrap_or(1);
    let gap = stop.any_duration("writeGap", SignedDuration::ZERO, notes);
    stop.end_strictly(notes);
    let policy = Policy {
        waves: section.list("waves", notes),
        windows: section.list("windows", notes),
        pause: section.any_duration("pauseBetweenWaves", SignedDuration::ZERO, notes),
        max_failures: usize::try_from(failures).ok(),
        max_write_gap: gap.is_positive().then_some(gap),
    };
    section.end_strictly(notes);
    is_there.then_some(policy)
}

fn compaction(controllers: &mut Section, notes: &mut Notes) -> Option<Compaction> {
    let mut section = controllers.section("compaction", notes);
    let enabled = section.flag("enabled", notes);
    let read = notes.validated_if(enabled, |notes| compaction_fields(&mut section, notes));
    section.end(notes);
    enabled.then_some(read)
}

fn compaction_fields(section: &mut Section, notes: &mut Notes) -> Compaction {
    let mut events = |field, default| {
        let number = section.number(field, (1, i64::MAX), notes);
        number.unwrap_or(default)
    };
    let (events, full_snapshot_events) = (
        events("eventsThreshold", 1_000_000),
        events("triggerFullSnapshotThreshold", 3_000_000),
    );
    Compaction {
        workers: section.workers("concurrentSyncs", 3, notes),
        events,
        full_snapshot_events,
        deadline: section.duration("activeDeadlineDuration", seconds(3 * 3600), notes),
        metrics_wait: section.any_duration("metricsScrapeWaitDuration", seconds(0), notes),
    }
}

/// An empty list forbids Local stores, whereas an absent list selects the default.
fn host_paths(section: &mut Section, notes: &mut Notes) -> Option<Vec<String>> {
    let given = section.has("hostPaths");
    let directories = section.texts("hostPaths", notes);
    for found in directories.iter().filter(|it| !it.starts_with('/')) {
        let (found, wanted) = (format!("{found:?}"), "an absolute path");
        notes.wrong(
            section.path("hostPaths"),
            FieldProblem::Kind { found, wanted },
        );
    }
    given.then_some(directories)
}

fn network_policies(root: &mut Section, notes: &mut Notes) -> NetworkPolicies {
    let is_managed = root.has("networkPolicy");
    let mut section = root.section("networkPolicy", notes);
    let is_enabled = section.flag("enabled", notes);
    let has_clients = section.has("clients");
    let mut peers = |field| {
        let listed: Vec<StrictPeer> = section.list(field, notes);
        listed.into_iter().map(|peer| peer.0).collect()
    };
    let mut allowed = AllowedPeers {
        operator: peers("operator"),
        clients: peers("clients"),
        monitoring: peers("monitoring"),
    };
    section.end_strictly(notes);

    if !has_clients {
        let own_namespace = NetworkPolicyPeer {
            pod_selector: Some(LabelSelector::default()),
            ..NetworkPolicyPeer::default()
        };
        allowed.clients.push(own_namespace);
    }
    match (is_managed, is_enabled) {
        (false, _) => NetworkPolicies::Unmanaged,
        (true, false) => NetworkPolicies::Disabled,
        (true, true) => NetworkPolicies::Enabled(allowed),
    }
}

/// Rejects unknown fields. `NetworkPolicyPeer` ignores them, and a selector with a misspelled field selects everything.
#[derive(Deserialize)]
#[serde(try_from = "Value")]
struct StrictPeer(NetworkPolicyPeer);

#[derive(Debug, thiserror::Error)]
enum InvalidPeer {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("unknown field {0}")]
    UnknownField(String),
    #[error("expected podSelector, namespaceSelector or ipBlock")]
    Empty,
}

impl TryFrom<Value> for StrictPeer {
    type Error = InvalidPeer;

    fn try_from(given: Value) -> Result<Self, Self::Error> {
        let peer = NetworkPolicyPeer::deserialize(&given)?;
        let differences = compare(&given, &json!(peer));
        let unknown = differences
            .iter()
            .find(|difference| difference.theirs.as_ref().is_some_and(|it| !it.is_null()));
        match unknown {
            Some(unknown) => Err(InvalidPeer::UnknownField(unknown.path.clone())),
            None if peer == NetworkPolicyPeer::default() => Err(InvalidPeer::Empty),
            None => Ok(Self(peer)),
        }
    }
}

fn protection(root: &mut Section, notes: &mut Notes) -> Option<Protection> {
    let mut webhooks = root.section("webhooks", notes);
    let mut section = webhooks.section("etcdComponentProtection", notes);
    let enabled = section.flag("enabled", notes);
    let fields = [
        section.path("serviceAccountInfo"),
        section.path("reconcilerServiceAccountFQDN"),
    ];
    let (by_parts, by_name, exempt) = notes.validated_if(enabled, |notes| {
        (
            account_by_parts(&mut section, notes),
            account_by_name(&mut section, notes),
            section.texts("exemptServiceAccounts", notes),
        )
    });
    let path = section.path("enabled");
    section.end(notes);
    webhooks.end(notes);
    match (enabled, by_parts, by_name) {
        (false, _, _)
        | (true, RawServiceAccount::Wrong, _)
        | (true, _, RawServiceAccount::Wrong) => None,
        (true, RawServiceAccount::Account(operator), RawServiceAccount::Nothing)
        | (true, RawServiceAccount::Nothing, RawServiceAccount::Account(operator)) => {
            Some(Protection {
                operator,
                exempt: exempt.into_iter().collect(),
            })
        }
        (true, RawServiceAccount::Nothing, RawServiceAccount::Nothing)
        | (true, RawServiceAccount::Account(_), RawServiceAccount::Account(_)) => {
            notes.wrong(path, FieldProblem::OneOf { fields });
            None
        }
    }
}

enum RawServiceAccount {
    Nothing,
    Account(ServiceAccount),
    /// Invalid. The error is already recorded.
    Wrong,
}

fn account_by_parts(section: &mut Section, notes: &mut Notes) -> RawServiceAccount {
    let given = section.has("serviceAccountInfo");
    let mut info = section.section("serviceAccountInfo", notes);
    let mut part = |field, wanted| {
        let text = info.text(field, notes);
        if given && text.is_none() {
            notes.wrong(info.path(field), FieldProblem::Missing { wanted });
        }
        text
    };
    let name = part("name", "the name of the operator's service account");
    let namespace = part("namespace", "the namespace of the operator");
    info.end(notes);
    match (given, namespace, name) {
        (false, _, _) => RawServiceAccount::Nothing,
        (true, Some(namespace), Some(name)) => {
            RawServiceAccount::Account(ServiceAccount { namespace, name })
        }
        (true, None, _) | (true, _, None) => RawServiceAccount::Wrong,
    }
}

fn account_by_name(section: &mut Section, notes: &mut Notes) -> RawServiceAccount {
    let field = section.path("reconcilerServiceAccountFQDN");
    let Some(found) = section.text("reconcilerServiceAccountFQDN", notes) else {
        return RawServiceAccount::Nothing;
    };
    let Some(account) = ServiceAccount::read(&found) else {
        notes.wrong(field, FieldProblem::Account { found });
        return RawServiceAccount::Wrong;
    };
    let instead = section.path("serviceAccountInfo");
    notes
        .warnings
        .push(ConfigWarning::Deprecated { field, instead });
    RawServiceAccount::Account(account)
}

fn gates(root: &mut Section, notes: &mut Notes) -> Gates {
    let set = root.switches("featureGates", notes);
    let foreign = set.keys().filter(|name| is_foreign(name)).cloned();
    let warnings = foreign.map(|name| ConfigWarning::ForeignGate { name });
    notes.warnings.extend(warnings);
    Gates::new(&set).unwrap_or_else(|errors| {
        for error in errors {
            notes.wrong("featureGates", error);
        }
        Gates::default()
    })
}

fn logging(root: &mut Section, notes: &mut Notes) -> Logging {
    root.rename("logConfiguration", "logging", notes);
    let mut logging = root.section("logging", notes);
    let levels = [
        ("debug", LogLevel::Debug),
        ("info", LogLevel::Info),
        ("error", LogLevel::Error),
    ];
    let formats = [("json", LogFormat::Json), ("text", LogFormat::Text)];
    let read = Logging {
        level: logging.word("logLevel", &levels, LogLevel::Info, notes),
        format: logging.word("logFormat", &formats, LogFormat::Json, notes),
    };
    logging.end(notes);
    read
}
