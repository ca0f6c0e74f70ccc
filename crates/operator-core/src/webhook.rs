//! The admission rules of the validating webhook "etcd component protection", which restricts changes to the objects of
//! an Etcd.
//!
//! [`judge`] and [`Case::decide`] apply the rules in the order of etcd-druid v0.37.1. These differences close loopholes
//! or avoid needless waits:
//!
//! - An update is checked against both the old and the new object, and the stricter verdict wins. etcd-druid checks
//!   only the new object, so removing a label removes the protection.
//! - The operator, and a member that renews its own Lease, are admitted before the Etcd is fetched. The Etcd could not
//!   change that verdict, and a slow API server should not delay them.
//! - Exempt service accounts are denied only while the operator changes objects, not while an upgrade is paused,
//!   refused, halted or waiting. etcd-druid also denies them in the state `Requeue`.
//! - The compaction Job is protected, whereas etcd-druid admits all changes to Jobs. The Job controller writes only
//!   `jobs/status`, which the webhook does not intercept. The garbage collector deletes the Jobs of tasks, so it must
//!   be exempt, as it is by default. A copy Job belongs to a task and is not protected.
//! - `kubectl rollout restart` is admitted. It changes no setting, and the operator restarts one member at a time.
//! - A PVC is identified by its own labels, which Kubernetes copies from the StatefulSet's selector. It therefore stays
//!   protected while the StatefulSet does not exist.
//!
//! As in etcd-druid, a change to an object whose Etcd does not exist is admitted with a warning. Otherwise, neither
//! administrators nor the namespace controller could delete leftover PVCs, or Leases that a sidecar has recreated.

pub mod certificate;
mod etcd;
pub mod metrics;
mod request;
mod restart;
mod verdict;

use std::collections::BTreeSet;

pub use etcd::{ProtectedEtcd, Work};
pub use request::{Component, Item, Object, Operation, Request, ReviewError};
pub use verdict::{Admission, AllowReason, Denial, Warning, failure};

use crate::config::{Protection, ServiceAccount};

pub use druid_util::routes::WEBHOOK_PATH as PATH;

/// A verdict, or the objects that must be fetched to reach one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next<'a> {
    Answer(Admission),
    /// Fetch the StatefulSet that is being scaled, and continue with [`scaled`].
    StatefulSet(Item),
    /// Fetch the Etcds that own the object, and continue with [`Case::decide`].
    Etcds(Case<'a>),
}

/// A request to change a managed object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case<'a> {
    request: &'a Request,
    component: Component,
    owners: BTreeSet<Owner>,
    deleting: bool,
}

/// The owner that the labels of a managed object name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    /// The label `part-of` is missing.
    Unlabeled,
    /// An Etcd in the object's namespace.
    Etcd(String),
}

/// Applies the rules that need only the request.
pub fn judge<'a>(request: &'a Request, rules: &Protection) -> Next<'a> {
    let component = match (request.operation, request.component) {
        (Operation::Create | Operation::Connect, _) => return Next::from(AllowReason::Operation),
        (Operation::Update | Operation::Delete, None) => return Next::from(AllowReason::Kind),
        (Operation::Update | Operation::Delete, Some(component)) => component,
    };
    if request.user == rules.operator.to_string() {
        return Next::from(AllowReason::Operator);
    }
    if request.is_restart {
        return Next::from(AllowReason::Restart);
    }
    if component == Component::Scale {
        return Next::StatefulSet(request.item(component));
    }
    judge_by_labels(request, component, &request.objects)
}

/// Continues with the StatefulSet of a scale request, or `None` if it does not exist.
pub fn scaled(request: &Request, stateful_set: Option<Object>) -> Next<'_> {
    match stateful_set {
        Some(object) => judge_by_labels(request, Component::Scale, &[object]),
        None => Next::from(AllowReason::NoStatefulSet),
    }
}

/// Determines the owners from the labels of the old and the new object.
fn judge_by_labels<'a>(request: &'a Request, component: Component, objects: &[Object]) -> Next<'a> {
    let copies = |it: &Object| component == Component::Job && it.copies;
    let ours = objects.iter().filter(|it| it.managed && !copies(it));
    let owners: BTreeSet<_> = ours
        .map(|it| it.part_of.clone().map_or(Owner::Unlabeled, Owner::Etcd))
        .collect();
    if owners.is_empty() {
        return Next::from(AllowReason::Unmanaged);
    }
    let case = Case {
        request,
        component,
        owners,
        deleting: objects.iter().any(|it| it.deleting),
    };
    if request.operation == Operation::Update && case.owners.iter().all(|it| case.is_own_lease(it))
    {
        return Next::from(AllowReason::OwnLease);
    }
    Next::Etcds(case)
}

impl Case<'_> {
    /// Returns the names of the Etcds to fetch from the namespace of the request.
    pub fn etcds(&self) -> Vec<&str> {
        let named = self.owners.iter().filter_map(|owner| match owner {
            Owner::Unlabeled => None,
            Owner::Etcd(name) => Some(name.as_str()),
        });
        named.collect()
    }

    /// Returns the strictest verdict of all owners. `etcds` contains the owners that exist.
    pub fn decide(&self, rules: &Protection, etcds: &[ProtectedEtcd]) -> Admission {
        let answers = self.owners.iter().map(|owner| match owner {
            Owner::Unlabeled => Admission::Warned(Warning::NoEtcdNamed { item: self.item() }),
            Owner::Etcd(name) => match etcds.iter().find(|it| it.name == *name) {
                None => Admission::Warned(Warning::EtcdMissing {
                    item: self.item(),
                    etcd: name.clone(),
                }),
                Some(etcd) => self.verdict_for(etcd, owner, rules),
            },
        });
        answers
            .max_by_key(Admission::strictness)
            .unwrap_or(Admission::Allowed(AllowReason::Unmanaged))
    }

    fn verdict_for(&self, etcd: &ProtectedEtcd, owner: &Owner, rules: &Protection) -> Admission {
        let exempt = rules.exempt.contains(&self.request.user);
        if etcd.protection_disabled {
            return Admission::Allowed(AllowReason::ProtectionDisabled);
        }
        if etcd.runtime_components_disabled && self.component.is_runtime() {
            return Admission::Allowed(AllowReason::RuntimeComponent);
        }
        if etcd.deleting && self.request.operation == Operation::Delete {
            return if exempt {
                Admission::Allowed(AllowReason::Exempt)
            } else {
                Admission::Denied(Denial::EtcdDeleting {
                    item: self.item(),
                    etcd: etcd.name.clone(),
                })
            };
        }
        if self.is_own_lease(owner) {
            return Admission::Allowed(AllowReason::OwnLease);
        }
        match (exempt, etcd.work) {
            (true, Some(work)) if !self.deleting => Admission::Denied(Denial::Reconciled {
                item: self.item(),
                etcd: etcd.name.clone(),
                user: self.request.user.clone(),
                work,
            }),
            (true, _) => Admission::Allowed(AllowReason::Exempt),
            (false, _) => Admission::Denied(Denial::NotExempt {
                item: self.item(),
                etcd: etcd.name.clone(),
                user: self.request.user.clone(),
                operation: self.request.operation,
            }),
        }
    }

    /// Returns whether the Etcd's own service account is changing one of its Leases.
    fn is_own_lease(&self, owner: &Owner) -> bool {
        match owner {
            Owner::Unlabeled => false,
            Owner::Etcd(name) => {
                let account = ServiceAccount {
                    namespace: self.request.namespace.clone(),
                    name: name.clone(),
                };
                self.component == Component::Lease && self.request.user == account.to_string()
            }
        }
    }

    fn item(&self) -> Item {
        self.request.item(self.component)
    }
}

impl From<AllowReason> for Next<'_> {
    fn from(why: AllowReason) -> Self {
        Self::Answer(Admission::Allowed(why))
    }
}

#[cfg(test)]
mod tests;
