//! `kubectl druid version`.

use std::collections::BTreeMap;

use druid_operator_core::leases::{holder_identity, renew_time};
use druid_sidecar_core::holder_version::HolderVersion;
use druid_upgrade::etcd::version::{MINORS, Minor};
use druid_util::lines::{Line, Lines};
use k8s_openapi::api::coordination::v1::Lease;
use kube_core::ResourceExt as _;
use serde::Serialize;

/// Stands for the version of a process that reports none.
const UNREPORTED: &str = "unknown: not druid 0.2.0 or later";

/// The versions of this binary, and of the processes in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Build {
    pub version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// For example `linux/x86_64`.
    pub platform: String,
    /// The supported minor versions of etcd.
    pub etcd: &'static [Minor],
    /// The leader of each installation. `None` if the Leases were not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operators: Option<Vec<LeaseHolder>>,
    /// The sidecars in the namespace. `None` if the Leases were not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sidecars: Option<Vec<LeaseHolder>>,
}

/// The process that has renewed a Lease last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeaseHolder {
    /// `NAMESPACE/NAME`.
    pub lease: String,
    pub version: Option<String>,
}

impl LeaseHolder {
    /// Returns `None` if the Lease has no holder.
    pub fn from_lease(lease: &Lease) -> Option<Self> {
        if holder_identity(lease)?.is_empty() {
            return None;
        }
        let namespace = lease.namespace().unwrap_or_default();
        Some(Self {
            lease: format!("{namespace}/{}", lease.name_any()),
            version: HolderVersion::of_renewal(lease.annotations(), renew_time(lease)?),
        })
    }
}

impl Build {
    pub fn new(version: &str, commit: Option<&str>, platform: String) -> Self {
        Self {
            version: version.to_owned(),
            commit: commit.map(str::to_owned),
            platform,
            etcd: MINORS,
            operators: None,
            sidecars: None,
        }
    }

    /// Renders the text output. `short` prints only the version.
    pub fn text(&self, short: bool) -> Lines {
        if short {
            return Line::new(&self.version).into();
        }

        let minors: Vec<_> = self.etcd.iter().map(Minor::to_string).collect();
        let mut rows = vec![("version", self.version.clone())];
        rows.extend(self.commit.clone().map(|commit| ("commit", commit)));
        rows.push(("platform", self.platform.clone()));
        rows.push(("etcd", minors.join(", ")));
        for (name, holders) in [("operator", &self.operators), ("sidecars", &self.sidecars)] {
            let versions = holders.as_deref().map_or_default(by_version);
            rows.extend(versions.into_iter().map(|text| (name, text)));
        }

        let line = |(name, text)| Line::new(format_args!("{name:<11}{text}"));
        rows.into_iter().map(line).collect()
    }
}

/// Returns one text for each version, with the Leases of its processes.
fn by_version(holders: &[LeaseHolder]) -> Vec<String> {
    if holders.is_empty() {
        return vec!["none holds a Lease".to_owned()];
    }

    let mut leases: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for holder in holders {
        let version = holder.version.as_deref().unwrap_or(UNREPORTED);
        leases.entry(version).or_default().push(&holder.lease);
    }
    leases
        .into_iter()
        .map(|(version, leases)| format!("{version} ({})", leases.join(", ")))
        .collect()
}
