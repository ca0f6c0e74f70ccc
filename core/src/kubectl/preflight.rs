//! `kubectl druid preflight`: what the Kubernetes API says against an upgrade.

mod blocker;
mod members;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use serde::Serialize;

pub use self::blocker::UpgradeBlocker;
use self::members::Member;
use super::colour::Colours;
use super::etcd_object::{EtcdObject, annotation, is_acknowledged, is_paused};
use super::table::{Cell, lines};
use crate::api::conditions::{self, Kind};
use crate::api::upgrade_settings::upgrade_settings;
use crate::api::{Condition, Etcd, EtcdStatus, UpgradeStatus, names};
use crate::lines::Lines;
use crate::operator::render::Spec;
use crate::operator::status::Lookup;
use crate::problem::Diagnostic as _;
use crate::upgrade::ShownPhase;

/// The objects that it is judged by.
#[derive(Clone, Debug)]
pub struct PreflightInputs {
    /// The Etcd.
    pub etcd: EtcdObject,
    /// Its StatefulSet.
    pub stateful_set: Lookup<StatefulSet>,
    /// The pods of the Etcd. `Missing` is as good as none.
    pub pods: Lookup<Vec<Pod>>,
}

/// What was found.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PreflightReport {
    namespace: String,
    name: String,
    hibernated: bool,
    members: Vec<Member>,
    under_way: Option<String>,
    #[serde(rename = "against", serialize_with = "blocker::serialize")]
    blockers: Vec<UpgradeBlocker>,
    warnings: Vec<String>,
}

/// Looks at everything that the API server has.
pub fn judge(inputs: &PreflightInputs) -> PreflightReport {
    let EtcdObject {
        namespace,
        name,
        created: _,
        etcd,
    } = &inputs.etcd;
    let mut judged = PreflightReport {
        namespace: namespace.clone(),
        name: name.clone(),
        hibernated: false,
        members: Vec::new(),
        under_way: None,
        blockers: Vec::new(),
        warnings: Vec::new(),
    };
    match etcd {
        Ok(etcd) => judged.check_all(etcd, inputs),
        Err(why) => judged
            .blockers
            .push(UpgradeBlocker::Unreadable(why.clone())),
    }
    judged
}

impl PreflightReport {
    /// Whether nothing stands against it.
    pub fn is_clear(&self) -> bool {
        self.blockers.is_empty()
    }

    /// What stands against it.
    pub fn blockers(&self) -> &[UpgradeBlocker] {
        &self.blockers
    }

    fn check_all(&mut self, etcd: &Etcd, inputs: &PreflightInputs) {
        let nothing = EtcdStatus::default();
        let status = etcd.status.as_ref().unwrap_or(&nothing);
        self.hibernated = etcd.spec.replicas.0 == 0;
        self.check_requests(etcd);
        self.specification(etcd);
        if let Some(upgrade) = &status.upgrade {
            self.upgrade(etcd, upgrade);
        }
        if etcd.status.is_none() {
            self.blockers.push(UpgradeBlocker::NoStatus);
        } else if !self.hibernated {
            self.conditions(status);
        }
        self.members = members::members(etcd, status, &inputs.pods);
        if !self.hibernated {
            let found = members::blockers(etcd, inputs, &self.members);
            self.blockers.extend(found);
        }
        self.doubts(etcd, status);
    }

    /// What a person has said.
    fn check_requests(&mut self, etcd: &Etcd) {
        let upgrade = upgrade_settings(etcd);
        let found = [
            (
                etcd.metadata.deletion_timestamp.is_some(),
                UpgradeBlocker::Deleting,
            ),
            (
                annotation(etcd, names::SUSPEND_RECONCILE).is_some(),
                UpgradeBlocker::Suspended,
            ),
            (
                upgrade.enabled == Some(false) && upgrade.version.is_none(),
                UpgradeBlocker::OptedOut,
            ),
            (is_paused(etcd), UpgradeBlocker::Paused),
        ];
        let found = found.into_iter().filter(|(is, _)| *is);
        self.blockers.extend(found.map(|(_, blockers)| blockers));
    }

    fn specification(&mut self, etcd: &Etcd) {
        let problems = Spec::problems(etcd);
        self.blockers
            .extend(problems.into_iter().map(UpgradeBlocker::Spec));
    }

    /// What the operator has said.
    fn upgrade(&mut self, etcd: &Etcd, upgrade: &UpgradeStatus) {
        let Some(word) = upgrade.phase.clone() else {
            return;
        };
        let text = |it: &Option<String>| it.clone().unwrap_or_default();
        let (reason, message) = (text(&upgrade.reason), text(&upgrade.message));
        let blockers = match ShownPhase::read(&word) {
            Some(ShownPhase::Refused) => UpgradeBlocker::Refused { reason, message },
            Some(ShownPhase::RolledBack | ShownPhase::Blocked) => {
                let attempt = upgrade.record.as_ref().map(|it| it.attempt);
                if attempt.is_some_and(|it| is_acknowledged(etcd, it)) {
                    return;
                }
                UpgradeBlocker::Halted {
                    reason,
                    message,
                    name: self.name.clone(),
                    namespace: self.namespace.clone(),
                }
            }
            Some(ShownPhase::Waiting) => UpgradeBlocker::Waiting { reason, message },
            Some(
                ShownPhase::Preflight
                | ShownPhase::Snapshot
                | ShownPhase::Rolling
                | ShownPhase::Finalizing
                | ShownPhase::PuttingBack
                | ShownPhase::Paused,
            )
            | None => {
                self.under_way = Some(format!("{word}: {message}"));
                return;
            }
            Some(ShownPhase::Succeeded) => return,
        };
        self.blockers.push(blockers);
    }

    /// What must be so, and is not.
    fn conditions(&mut self, status: &EtcdStatus) {
        for (kind, wanted) in [
            (Kind::Ready, "True"),
            (Kind::AllMembersReady, "True"),
            (Kind::ClusterIdMismatch, "False"),
        ] {
            match conditions::find(status, kind) {
                Some(it) if it.status == wanted => {}
                Some(it) => self.blockers.push(UpgradeBlocker::condition(it)),
                // etcd-druid makes it only where there are several members.
                None if kind == Kind::ClusterIdMismatch => {}
                None => self.blockers.push(UpgradeBlocker::NoCondition(kind.word())),
            }
        }
    }

    /// What stands against nothing, and should be known.
    fn doubts(&mut self, etcd: &Etcd, status: &EtcdStatus) {
        let store = etcd.spec.backup.store.as_ref();
        if store.and_then(|it| it.provider.as_ref()).is_none() {
            self.warnings.push(
                "there is no backup store (spec.backup.store), so no snapshot is taken before"
                    .to_owned(),
            );
        }
        let seen = status.observed_generation;
        let generation = etcd.metadata.generation;
        if etcd.status.is_some() && seen.unwrap_or(0) < generation.unwrap_or(0) {
            self.warnings.push(format!(
                "the operator has not reconciled the last change of the spec (annotate the Etcd with {}={})",
                names::OPERATION,
                names::OPERATION_RECONCILE
            ));
        }
        for kind in [Kind::BackupReady, Kind::DataVolumesReady] {
            let found = conditions::find(status, kind).filter(|it| it.status == "False");
            self.warnings.extend(found.map(condition_text));
        }
    }

    /// For people.
    pub fn text(&self, colours: Colours) -> Lines {
        let (namespace, name) = (&self.namespace, &self.name);
        let mut text = Lines::default();
        text.add(match self.blockers.len() {
            0 => format!("{namespace}/{name}: nothing stands against an upgrade"),
            1 => format!("{namespace}/{name}: 1 reason stands against an upgrade"),
            all => format!("{namespace}/{name}: {all} reasons stand against an upgrade"),
        });
        if self.hibernated {
            text.add("It is hibernated (spec.replicas is 0): no member is there to be restarted.");
        }
        if let Some(under_way) = &self.under_way {
            text.add(format_args!("An upgrade is under way: {under_way}"));
        }
        if !self.members.is_empty() {
            let header = ["MEMBER", "POD", "VERSION", "ROLE", "STATUS", "UPGRADE"];
            let cells: Vec<[Cell; 6]> = self.members.iter().map(Member::cells).collect();
            text.add("");
            for line in lines(header, &cells, colours) {
                text.push(&line);
            }
        }
        if !self.blockers.is_empty() || !self.warnings.is_empty() {
            text.add("");
        }
        for blockers in &self.blockers {
            text.add(format_args!("{}: {blockers}", blockers.code()));
            text.add(format_args!("  remedy: {}", blockers.remedy()));
        }
        for warning in &self.warnings {
            text.add(format_args!("warning: {warning}"));
        }
        text.add("");
        text.add("No member was asked. Before it begins, the operator also looks at members, alarms and data,");
        text.add("as `druid preflight --endpoints` does.");
        text
    }
}

fn condition_text(condition: &Condition) -> String {
    let Condition {
        kind,
        status,
        reason,
        message,
        ..
    } = condition;
    format!("{kind} is {status} ({reason}): {message}")
}
