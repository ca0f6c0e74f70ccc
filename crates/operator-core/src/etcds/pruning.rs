//! The condition `AllFieldsStored`, which exists only while a CRD prunes druid's fields or has pruned them.

use druid_api::EtcdStatus;
use druid_api::conditions::{Finding, Kind, Truth, find, merge};
use druid_api::own_fields::{OWN_FIELDS, OwnField, paths};
use jiff::Timestamp;

const KIND: Kind = Kind::AllFieldsStored;
const LOST: &str = "FieldsLost";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pruning {
    /// Whether the installed CRD is etcd-druid's.
    pub is_active: bool,
    /// The pruned fields whose last applied values stay in effect.
    pub kept: Vec<OwnField>,
    /// The fields of the manifest that were pruned before the operator could apply them.
    pub lost: Vec<OwnField>,
}

impl Pruning {
    /// Returns whether the status reports lost fields. Installing druid's CRDs does not bring those back.
    pub fn has_reported_loss(status: &EtcdStatus) -> bool {
        find(status, KIND).is_some_and(|it| it.reason == LOST)
    }

    pub fn apply(&self, status: &mut EtcdStatus, now: Timestamp) {
        let pruned = |reason, fields, effect| {
            let fields = paths(fields);
            let message = format!(
                "The CRD has pruned {fields}: {effect}; apply the manifest again once druid's CRDs are installed"
            );
            vec![Finding::new(KIND, Truth::False, reason, message)]
        };
        let found = if !self.lost.is_empty() {
            pruned(
                LOST,
                &self.lost,
                "the values in the manifest have no effect",
            )
        } else if !self.kept.is_empty() {
            pruned(
                "FieldsKept",
                &self.kept,
                "the last applied values stay in effect",
            )
        } else if self.is_active {
            let message = format!("The installed CRD cannot store {}", paths(&OWN_FIELDS));
            vec![Finding::new(
                KIND,
                Truth::Unknown,
                "CRDPrunesFields",
                message,
            )]
        } else {
            Vec::new()
        };
        merge(status, &[KIND], found, now);
    }
}
