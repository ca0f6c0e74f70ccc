//! `OperatorConfiguration` of `config.druid.gardener.cloud/v1alpha1`.

mod fields;
mod sections;

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU32;

use druid_upgrade::etcd::version::Minor;
use druid_util::logging::Logging;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::LocalObjectReference;
use serde_json::{Value, json};
use thiserror::Error;

use super::gates::Gates;
use super::reader::{ConfigProblem, ConfigWarning, Notes, Section};
use crate::election::Terms;
use crate::leases::Thresholds;
use crate::render::NetworkPolicies;
use crate::rollout::Policy;
pub use fields::{FIELDS, Field};

/// `apiVersion` of the file.
pub const API_VERSION: &str = "config.druid.gardener.cloud/v1alpha1";
/// `kind` of the file.
pub const KIND: &str = "OperatorConfiguration";

#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    pub client: Client,
    /// `None` disables leader election.
    pub election: Option<Election>,
    pub webhook_server: WebhookServer,
    pub metrics: Listen,
    pub etcd: EtcdController,
    /// The schedule of restore tests for Etcds that specify none.
    pub verification_schedule: Option<String>,
    /// The order of upgrades across Etcds; `None` means first come, first served.
    pub rollout: Option<Policy>,
    /// `None` disables snapshot compaction.
    pub compaction: Option<Compaction>,
    /// `None` disables the `EtcdCopyBackupsTask` controller.
    pub copy_task_workers: Option<NonZeroU32>,
    pub secret_workers: NonZeroU32,
    pub ops_task: OpsTaskController,
    /// The host directories that may contain Local stores; `None` allows any.
    pub local_stores: Option<Vec<String>>,
    /// Whether a host path belongs to the first namespace that uses it.
    pub isolates_host_paths: bool,
    pub network_policies: NetworkPolicies,
    /// Whether sidecars require a client certificate for on-demand snapshots.
    pub known_clients: bool,
    /// Registry credentials for all members and Jobs.
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// `None` disables the component protection webhook.
    pub protection: Option<Protection>,
    pub gates: Gates,
    pub logging: Logging,
}

/// The rate limit for requests to the API server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Client {
    /// `None` means unlimited.
    pub per_second: Option<f64>,
    pub burst: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Election {
    pub terms: Terms,
    /// The name of the Lease.
    pub lease: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listen {
    /// `None` means all addresses.
    pub address: Option<IpAddr>,
    pub port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookServer {
    pub listen: Listen,
    /// The directory with `tls.crt` and `tls.key`.
    pub certificates: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct EtcdController {
    pub workers: NonZeroU32,
    /// Whether spec changes are applied without the reconcile annotation.
    pub auto_reconcile: bool,
    /// Disables automounting of the service account token.
    pub without_token: bool,
    /// The ages at which a member's Lease counts as expired.
    pub thresholds: Thresholds,
    /// The maximum number of concurrent upgrades. With 0, no upgrade starts.
    pub max_upgrades: u32,
    /// How long a restarted member may take to become healthy.
    pub member_start_timeout: SignedDuration,
    /// The minor version for Etcds that specify none.
    pub etcd_version: Option<Minor>,
    /// Whether a full snapshot is taken before a cluster is hibernated.
    pub snapshot_before_hibernation: bool,
    /// Whether a new Etcd gets managed TLS, and refuses to start empty after losing its data.
    pub secure_defaults: bool,
}

/// Snapshot compaction settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    pub workers: NonZeroU32,
    /// The number of revisions that triggers a compaction Job.
    pub events: i64,
    /// The number of revisions that triggers a full snapshot instead.
    pub full_snapshot_events: i64,
    pub deadline: SignedDuration,
    /// How long a Job waits for its metrics to be scraped.
    pub metrics_wait: SignedDuration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpsTaskController {
    pub workers: NonZeroU32,
}

/// The users that may change the resources of an Etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protection {
    pub operator: ServiceAccount,
    /// Users that may make changes while the operator is not reconciling.
    pub exempt: BTreeSet<String>,
}

/// Displays as the Kubernetes user name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceAccount {
    pub namespace: String,
    pub name: String,
}

impl ServiceAccount {
    pub(super) fn read(text: &str) -> Option<Self> {
        let (namespace, name) = text
            .strip_prefix("system:serviceaccount:")?
            .split_once(':')?;
        let is_valid = !namespace.is_empty() && !name.is_empty() && !name.contains(':');
        is_valid.then(|| Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        })
    }
}

impl fmt::Display for ServiceAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "system:serviceaccount:{}:{}", self.namespace, self.name)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct LoadedConfig {
    pub config: Config,
    pub warnings: Vec<ConfigWarning>,
}

/// All errors in a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("invalid operator configuration:{}", lines(.0))]
pub struct ConfigErrors(pub Vec<ConfigProblem>);

fn lines(problems: &[ConfigProblem]) -> String {
    let lines: Vec<_> = problems.iter().map(|it| format!("\n  {it}")).collect();
    lines.concat()
}

impl Config {
    /// Validates a file that was parsed from YAML or JSON, and reports all errors at once.
    pub fn read(file: Value) -> Result<LoadedConfig, ConfigErrors> {
        let mut notes = Notes::default();
        let mut root = Section::root(file, &mut notes);
        sections::check_type_meta(&mut root, &mut notes);
        let config = sections::config(&mut root, &mut notes);
        root.end(&mut notes);
        if notes.problems.is_empty() {
            let warnings = notes.warnings;
            Ok(LoadedConfig { config, warnings })
        } else {
            Err(ConfigErrors(notes.problems))
        }
    }

    /// Returns the JSON schema of exactly the fields that are read, except `apiVersion` and `kind`.
    pub fn schema() -> Value {
        let mut notes = Notes::default();
        let mut root = Section::root(json!({}), &mut notes);
        sections::config(&mut root, &mut notes);
        notes
            .asked
            .insert("featureGates".to_owned(), Gates::schema());
        let mut all = section();
        for (path, schema) in notes.asked {
            let mut at = &mut all;
            let (above, field) = path.rsplit_once('.').unwrap_or(("", &path));
            for name in above.split('.').filter(|it| !it.is_empty()) {
                at = &mut at["properties"][name];
                if at.is_null() {
                    *at = section();
                }
            }
            at["properties"][field] = schema;
        }
        all
    }
}

fn section() -> Value {
    json!({ "type": "object", "additionalProperties": false, "properties": {} })
}

#[cfg(test)]
mod tests;
