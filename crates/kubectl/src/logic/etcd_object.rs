//! An Etcd from the API server that may have failed to parse.

use druid_api::upgrade_settings::upgrade_settings;
use druid_api::{Etcd, EtcdStatus, UpgradeMember, UpgradeStatus, names};
use druid_operator_core::etcds::{EffectiveSpec, effective_spec};
use druid_operator_core::render::SpecErrors;
use druid_operator_core::upgrade_summary::StatusPhase;
use jiff::Timestamp;
use kube_core::{DeserializeGuard, Resource as _};
use serde_json::Value;
use thiserror::Error;

use super::target::Key;

/// An Etcd that a newer version wrote may not parse. That must not hide the other Etcds in a list.
#[derive(Clone, Debug)]
pub struct EtcdObject {
    pub namespace: String,
    pub name: String,
    pub created: Option<Timestamp>,
    /// The object, or its parse error.
    pub etcd: Result<Box<Etcd>, UnreadableEtcd>,
}

/// The parse error of an Etcd. [`DeserializeGuard`] keeps only its message.
#[derive(Clone, Debug, Error)]
#[error("{0}")]
pub struct UnreadableEtcd(String);

#[derive(Clone, Debug, Error)]
pub enum UnusableSpec {
    #[error("the Etcd cannot be read: {0}")]
    Unreadable(UnreadableEtcd),
    #[error("the spec is invalid: {0}")]
    Invalid(SpecErrors),
}

impl EtcdObject {
    pub fn of(object: DeserializeGuard<Etcd>) -> Self {
        let metadata = object.meta();
        Self {
            namespace: metadata.namespace.clone().unwrap_or_default(),
            name: metadata.name.clone().unwrap_or_default(),
            created: metadata.creation_timestamp.as_ref().map(|it| it.0),
            etcd: object
                .0
                .map(Box::new)
                .map_err(|invalid| UnreadableEtcd(invalid.error)),
        }
    }

    pub fn key(&self) -> (String, String) {
        (self.namespace.clone(), self.name.clone())
    }

    pub(crate) fn readable(&self) -> Option<&Etcd> {
        self.etcd.as_deref().ok()
    }

    /// Returns the spec that is in effect, which is an earlier one while the latest spec is invalid or awaits approval.
    pub(crate) fn applied(&self) -> Result<EffectiveSpec, UnusableSpec> {
        match &self.etcd {
            Ok(etcd) => effective_spec(etcd, false).map_err(UnusableSpec::Invalid),
            Err(error) => Err(UnusableSpec::Unreadable(error.clone())),
        }
    }

    pub(crate) fn status(&self) -> Option<&EtcdStatus> {
        self.readable()?.status.as_ref()
    }
}

impl From<Value> for EtcdObject {
    /// Converts JSON. Without valid metadata, the result is an unreadable Etcd with an empty name.
    fn from(object: Value) -> Self {
        match serde_json::from_value::<DeserializeGuard<Etcd>>(object) {
            Ok(object) => Self::of(object),
            Err(error) => Self {
                namespace: String::new(),
                name: String::new(),
                created: None,
                etcd: Err(UnreadableEtcd(error.to_string())),
            },
        }
    }
}

pub(crate) fn annotation<'a>(etcd: &'a Etcd, name: &str) -> Option<&'a str> {
    druid_api::annotation(&etcd.metadata, name).map(String::as_str)
}

/// Returns whether the halt of `attempt` has been acknowledged.
pub(crate) fn is_acknowledged(etcd: &Etcd, attempt: i64) -> bool {
    annotation(etcd, names::ACKNOWLEDGE_HALT) == Some(attempt.to_string().as_str())
}

/// Returns whether the attempt is halted, and the halt is not acknowledged yet.
pub(crate) fn is_halted(etcd: &Etcd) -> bool {
    let record = upgrade_status(etcd).and_then(|upgrade| upgrade.record.as_ref());
    upgrade_phase(etcd).is_some_and(StatusPhase::is_halted)
        && !record.is_some_and(|record| is_acknowledged(etcd, record.attempt))
}

pub(crate) fn upgrade_status(etcd: &Etcd) -> Option<&UpgradeStatus> {
    etcd.status.as_ref()?.upgrade.as_ref()
}

pub(crate) fn upgrade_phase(etcd: &Etcd) -> Option<StatusPhase> {
    StatusPhase::read(upgrade_status(etcd)?.phase.as_deref()?)
}

pub(crate) fn updated_members(members: &[UpgradeMember]) -> usize {
    let is_updated = |member: &&UpgradeMember| member.phase.as_deref() == Some("Replaced");
    members.iter().filter(is_updated).count()
}

pub(crate) fn key(etcd: &Etcd) -> Key {
    let namespace = etcd.metadata.namespace.clone().unwrap_or_default();
    (namespace, etcd.metadata.name.clone().unwrap_or_default())
}

pub(crate) fn is_paused(etcd: &Etcd) -> bool {
    upgrade_settings(etcd).paused == Some(true)
}

pub(crate) fn is_suspended(etcd: &Etcd) -> bool {
    annotation(etcd, names::SUSPEND_RECONCILE).is_some()
}

pub(crate) fn is_hibernated(etcd: &Etcd) -> bool {
    etcd.spec.replicas.0 == 0
}
