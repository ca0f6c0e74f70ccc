//! The status of an Etcd that the operator cannot parse, and therefore neither observes nor changes.

use druid_api::EtcdStatus;
use druid_api::conditions::{BY_STATUS, Finding, Kind, Truth, find, merge};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::operation::{Code, Component, Failure, Operation, OperationKind, Outcome};

/// The reason of the conditions and of the Event.
pub const REASON: &str = "EtcdUnreadable";

pub fn message(error: &str) -> String {
    format!(
        "the operator cannot parse the Etcd, and does not manage it: {error}; correct the value, or upgrade the operator"
    )
}

/// Parses only the fields that [`report`] changes, because the invalid value may be in the status.
pub fn reported_fields(status: &Value) -> Option<EtcdStatus> {
    let fields = json!({
        "conditions": status["conditions"],
        "lastErrors": status["lastErrors"],
        "lastOperation": status["lastOperation"],
        "ready": status["ready"],
    });
    serde_json::from_value(fields).ok()
}

/// Reports the error, and withdraws what the status says about the cluster's health.
pub fn report(status: &mut EtcdStatus, error: &str, run: &str, now: Timestamp) {
    let unknown = BY_STATUS
        .into_iter()
        .filter(|kind| *kind == Kind::Ready || find(status, *kind).is_some())
        .map(|kind| Finding::new(kind, Truth::Unknown, REASON, message(error)))
        .collect();
    merge(status, &BY_STATUS, unknown, now);
    status.ready = Some(false);

    let operation = Operation {
        kind: OperationKind::Reconcile,
        outcome: Outcome::Failed(vec![Failure {
            code: Code::Sync(Component::StatefulSet),
            message: "the Etcd".to_owned(),
            cause: message(error),
        }]),
    };
    operation.apply(status, run, now);
}
