//! The webhook's verdicts. An admission has a reason, and a warning or denial includes a remedy.

use std::fmt;

use druid_api::names;
use serde_json::{Value, json};
use strum::IntoStaticStr;

use super::etcd::Work;
use super::request::{Item, Operation, VERSION};

/// The verdict on a request.
#[derive(Clone, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Admission {
    Allowed(AllowReason),
    /// The request is allowed, and the client gets a warning.
    Warned(Warning),
    Denied(Denial),
}

/// The reason why a request is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowReason {
    /// The operation is neither an update nor a deletion.
    Operation,
    /// The resource type is not protected.
    Kind,
    /// The operator does not manage the object.
    Unmanaged,
    /// The StatefulSet of a scale request does not exist.
    NoStatefulSet,
    /// The Etcd has disabled the protection.
    ProtectionDisabled,
    /// The Etcd has disabled its runtime components, and the object is one of them.
    RuntimeComponent,
    /// The request comes from the operator.
    Operator,
    /// The request only restarts the pods of a StatefulSet.
    Restart,
    /// A member is renewing a Lease of its own Etcd.
    OwnLease,
    /// The request comes from an exempt service account and does not conflict with a reconcile.
    Exempt,
}

/// A warning about an object that is labeled as managed but is not protected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// The object has no label `part-of`.
    NoEtcdNamed {
        item: Item,
    },
    EtcdMissing {
        item: Item,
        etcd: String,
    },
}

/// The reason why a request is denied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The Etcd is being deleted, and the operator deletes its objects.
    EtcdDeleting { item: Item, etcd: String },
    /// The user is exempt, but the operator is reconciling the Etcd.
    Reconciled {
        item: Item,
        etcd: String,
        user: String,
        work: Work,
    },
    /// The user is neither the operator nor exempt.
    NotExempt {
        item: Item,
        etcd: String,
        user: String,
        operation: Operation,
    },
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoEtcdNamed { item } => write!(
                f,
                "{item} is not protected: it has the label {}={} but names no Etcd; add the label {}=ETCD",
                names::MANAGED_BY,
                names::MANAGER,
                names::PART_OF
            ),
            Self::EtcdMissing { item, etcd } => write!(
                f,
                "{item} is not protected: its Etcd {}/{etcd} does not exist; delete the object if it is no longer \
                 needed",
                item.namespace
            ),
        }
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (item, etcd) = match self {
            Self::EtcdDeleting { item, etcd } => {
                write!(
                    f,
                    "{item} belongs to Etcd {}/{etcd}, which is being deleted: wait for the operator to delete its \
                     objects",
                    item.namespace
                )?;
                (item, etcd)
            }
            Self::Reconciled {
                item,
                etcd,
                user,
                work,
            } => {
                write!(
                    f,
                    "{item} belongs to Etcd {}/{etcd}, which the operator is reconciling ({}): {user} is not exempt \
                     during a reconcile, retry later",
                    item.namespace,
                    work.word()
                )?;
                (item, etcd)
            }
            Self::NotExempt {
                item,
                etcd,
                user,
                operation,
            } => {
                let what = match operation {
                    Operation::Create => "create",
                    Operation::Update => "change",
                    Operation::Delete => "delete",
                    Operation::Connect => "connect to",
                };
                write!(
                    f,
                    "{item} belongs to Etcd {}/{etcd} and {user} may not {what} it: change the Etcd instead, or use a \
                     service account listed in webhooks.etcdComponentProtection.exemptServiceAccounts",
                    item.namespace
                )?;
                (item, etcd)
            }
        };
        write!(
            f,
            "; to disable the protection: kubectl annotate etcd {etcd} --namespace {} {}=true",
            item.namespace,
            names::DISABLE_PROTECTION
        )
    }
}

impl Admission {
    /// Ranks verdicts. The highest rank wins.
    pub(super) const fn strictness(&self) -> u8 {
        match self {
            Self::Allowed(_) => 0,
            Self::Warned(_) => 1,
            Self::Denied(_) => 2,
        }
    }

    /// Returns the value of the metric label `decision`.
    pub fn word(&self) -> &'static str {
        self.into()
    }

    /// Returns the status code inside the `AdmissionReview` response.
    pub const fn code(&self) -> u16 {
        match self {
            Self::Allowed(_) | Self::Warned(_) => 200,
            Self::Denied(_) => 403,
        }
    }

    /// Builds the `AdmissionReview` response.
    pub fn review(&self, uid: &str) -> Value {
        match self {
            Self::Allowed(_) => review(&json!({ "uid": uid, "allowed": true })),
            Self::Warned(warning) => {
                let warnings = [warning.to_string()];
                review(&json!({ "uid": uid, "allowed": true, "warnings": warnings }))
            }
            Self::Denied(denial) => deny(uid, self.code(), "Forbidden", &denial.to_string()),
        }
    }
}

/// Builds the response for a failed lookup. As in etcd-druid, it denies the request with status 500.
pub fn failure(uid: &str, why: &str) -> Value {
    deny(uid, 500, "InternalError", why)
}

fn deny(uid: &str, code: u16, reason: &str, message: &str) -> Value {
    let status = json!({ "code": code, "reason": reason, "message": message });
    review(&json!({ "uid": uid, "allowed": false, "status": status }))
}

fn review(response: &Value) -> Value {
    json!({ "apiVersion": VERSION, "kind": "AdmissionReview", "response": response })
}
