//! The properties of an Etcd that the admission rules depend on.

use druid_api::names;
use serde_json::Value;
use strum::IntoStaticStr;

use crate::status::operation::Code;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtectedEtcd {
    pub name: String,
    pub deleting: bool,
    /// Whether the Etcd has the annotation [`names::DISABLE_PROTECTION`].
    pub protection_disabled: bool,
    /// Whether the Etcd has the annotation [`names::DISABLE_RUNTIME_COMPONENTS`] or externally managed members.
    pub runtime_components_disabled: bool,
    /// The state of the reconcile, if the operator is changing the Etcd's objects.
    pub work: Option<Work>,
}

/// The states in which a reconcile changes objects. `Requeue` and a halted upgrade are excluded, because both can wait
/// indefinitely for manual intervention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
pub enum Work {
    Processing,
    /// The reconcile failed and will be retried.
    Error,
}

impl Work {
    /// Returns the value of `status.lastOperation.state`.
    pub fn word(self) -> &'static str {
        self.into()
    }
}

impl ProtectedEtcd {
    /// Reads raw JSON, so that an Etcd that cannot be deserialized is still protected.
    pub fn of(etcd: &Value) -> Self {
        let metadata = &etcd["metadata"];
        let annotated = |name: &str| metadata["annotations"].get(name).is_some();
        Self {
            name: metadata["name"].as_str().unwrap_or_default().to_owned(),
            deleting: !metadata["deletionTimestamp"].is_null(),
            protection_disabled: annotated(names::DISABLE_PROTECTION),
            runtime_components_disabled: annotated(names::DISABLE_RUNTIME_COMPONENTS)
                || etcd["spec"]["externallyManagedMemberAddresses"].is_array()
                || etcd["spec"]["etcd"]["externallyManagedMembers"].is_object(),
            work: work(&etcd["status"]),
        }
    }
}

fn work(status: &Value) -> Option<Work> {
    let last = &status["lastOperation"];
    if last["type"] != "Reconcile" {
        return None;
    }
    let halted = Code::UpgradeHalted.to_string();
    let errors = status["lastErrors"].as_array().map(Vec::as_slice);
    let errors = errors.unwrap_or_default();
    let only_halted = !errors.is_empty() && errors.iter().all(|it| it["code"] == *halted);
    [Work::Processing, Work::Error]
        .into_iter()
        .find(|it| last["state"] == it.word())
        .filter(|it| *it != Work::Error || !only_halted)
}
