//! The member Lease annotations that allow a member to start without all of its data.
//!
//! Only the operator knows whether an Etcd has ever had a backup store or other members. It publishes its decision in the
//! Lease, which outlasts the volume and changes without a restart. The sidecar reports each loss there. The operator also
//! copies the Etcd's annotation [`ACCEPT_LOSS`] to the Leases, because a sidecar cannot read its Etcd.

use std::collections::BTreeMap;
use std::fmt;

use druid_backup_core::restorable::Loss;
use druid_util::lines::{MAX_ERROR_CHARS, excerpt};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The annotation whose value `true` stands for [`DataPolicy::Disposable`].
pub const DISPOSABLE: &str = "druid.gardener.cloud/disposable";
/// The annotation that names the accepted loss, as on the Etcd.
pub const ACCEPT_LOSS: &str = "druid.gardener.cloud/accept-loss";
/// The annotation that contains the last [`LossReport`].
pub const REPORT: &str = "druid.gardener.cloud/data-loss";

/// What a member does if no usable copy of its data is left. The names are a stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DataPolicy {
    /// The member refuses to start.
    Protected,
    /// The member starts empty.
    Disposable,
}

impl DataPolicy {
    pub fn from_annotation(value: Option<&str>) -> Self {
        if value == Some("true") {
            Self::Disposable
        } else {
            Self::Protected
        }
    }

    pub fn from_lease(lease: &Value) -> Self {
        Self::from_annotation(lease["metadata"]["annotations"][DISPOSABLE].as_str())
    }

    /// Returns the merge patch for the member Lease.
    pub fn patch(self) -> Value {
        let value = match self {
            Self::Protected => None,
            Self::Disposable => Some("true"),
        };
        json!({ "metadata": { "annotations": { DISPOSABLE: value } } })
    }
}

/// Returns the loss with which the member of a Lease may restore a backup.
pub fn accepted_loss(lease: &Value) -> Loss {
    Loss::from_annotation(lease["metadata"]["annotations"][ACCEPT_LOSS].as_str())
}

/// Returns the quoted command that sets an annotation of `etcd`, which is `NAMESPACE/NAME`.
pub fn annotate_command(etcd: &str, annotation: &str, value: impl fmt::Display) -> String {
    let selector = match etcd.split_once('/') {
        Some((namespace, name)) => format!("{name} -n {namespace}"),
        None => etcd.to_owned(),
    };
    format!("`kubectl annotate etcd {selector} --overwrite {annotation}={value}`")
}

/// The JSON field names are a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossReport {
    pub at: Timestamp,
    /// `None` if the data was missing.
    corruption: Option<String>,
}

impl LossReport {
    pub fn new(corruption: Option<&str>, at: Timestamp) -> Self {
        Self {
            at,
            corruption: corruption.map(|why| excerpt(why, MAX_ERROR_CHARS)),
        }
    }

    pub fn from_annotations(annotations: &BTreeMap<String, String>) -> Option<Self> {
        serde_json::from_str(annotations.get(REPORT)?).ok()
    }

    /// Returns the merge patch for the member Lease.
    pub fn patch(&self) -> Value {
        json!({ "metadata": { "annotations": { REPORT: json!(self).to_string() } } })
    }
}

impl fmt::Display for LossReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "etcd started empty at {:.0}, because the Etcd has no backup store and its data was ",
            self.at
        )?;
        match &self.corruption {
            Some(why) => write!(f, "corrupt ({why}); that data was moved aside"),
            None => f.write_str("missing"),
        }
    }
}
