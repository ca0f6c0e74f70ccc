//! `kubectl druid preflight`: finds upgrade blockers through the Kubernetes API.

mod blocker;
mod members;

use druid_api::conditions::{self, Kind};
use druid_api::upgrade_settings::upgrade_settings;
use druid_api::{Condition, Etcd, EtcdStatus, UpgradeStatus, names};
use druid_operator_core::render::Spec;
use druid_operator_core::rollout::is_image_missing;
use druid_operator_core::status::Lookup;
use druid_operator_core::upgrade_summary::StatusPhase;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::etcd::version_selector::VersionSelector;
use druid_upgrade::problem::Diagnostic as _;
use druid_util::lines::Lines;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use serde::Serialize;

pub use self::blocker::UpgradeBlocker;
use self::members::Member;
use super::colour::Colours;
use super::etcd_object::{EtcdObject, is_acknowledged, is_hibernated, is_paused, is_suspended};
use super::table::{Cell, lines};
use super::version_change::{ReportedVersions, VersionRefusal, describe_path, missing_image};

#[derive(Clone, Debug)]
pub struct PreflightInputs {
    pub etcd: EtcdObject,
    pub stateful_set: Lookup<StatefulSet>,
    /// `Missing` is treated as an empty list.
    pub pods: Lookup<Vec<Pod>>,
    /// The version that the user plans to request.
    pub to: Option<VersionSelector>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PreflightReport {
    namespace: String,
    name: String,
    hibernated: bool,
    members: Vec<Member>,
    under_way: Option<String>,
    /// The version that the members leave, followed by the version after each step to `--to`.
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<Vec<Version>>,
    #[serde(rename = "against", serialize_with = "blocker::serialize")]
    blockers: Vec<UpgradeBlocker>,
    warnings: Vec<String>,
}

pub fn judge(inputs: &PreflightInputs) -> PreflightReport {
    let EtcdObject {
        namespace,
        name,
        created: _,
        etcd,
    } = &inputs.etcd;
    let mut report = PreflightReport {
        namespace: namespace.clone(),
        name: name.clone(),
        hibernated: false,
        members: Vec::new(),
        under_way: None,
        path: None,
        blockers: Vec::new(),
        warnings: Vec::new(),
    };
    match etcd {
        Ok(etcd) => report.check_all(etcd, inputs),
        Err(why) => report
            .blockers
            .push(UpgradeBlocker::Unreadable(why.to_string())),
    }
    report
}

impl PreflightReport {
    pub fn is_clear(&self) -> bool {
        self.blockers.is_empty()
    }

    pub fn blockers(&self) -> &[UpgradeBlocker] {
        &self.blockers
    }

    fn check_all(&mut self, etcd: &Etcd, inputs: &PreflightInputs) {
        let nothing = EtcdStatus::default();
        let status = etcd.status.as_ref().unwrap_or(&nothing);
        self.hibernated = is_hibernated(etcd);
        self.check_requests(etcd, inputs.to);
        self.check_versions(etcd, inputs.to);
        self.check_spec(etcd);
        if let Some(upgrade) = &status.upgrade {
            self.upgrade(etcd, upgrade);
        }
        if !etcd.has_written_status() {
            self.blockers.push(UpgradeBlocker::NoStatus);
        } else if !self.hibernated {
            self.conditions(status);
        }
        self.members = members::members(etcd, status, &inputs.pods);
        if !self.hibernated {
            let found = members::blockers(etcd, inputs, &self.members);
            self.blockers.extend(found);
        }
        self.collect_warnings(etcd, status);
    }

    /// Checks for a deletion, a suspension, an opt-out and a pause. A requested version takes precedence over an opt-out.
    fn check_requests(&mut self, etcd: &Etcd, to: Option<VersionSelector>) {
        let upgrade = upgrade_settings(etcd);
        let found = [
            (
                etcd.metadata.deletion_timestamp.is_some(),
                UpgradeBlocker::Deleting,
            ),
            (is_suspended(etcd), UpgradeBlocker::Suspended),
            (
                upgrade.enabled == Some(false) && upgrade.version.is_none() && to.is_none(),
                UpgradeBlocker::OptedOut,
            ),
            (
                is_paused(etcd),
                UpgradeBlocker::Paused {
                    name: etcd.metadata.name.clone().unwrap_or_default(),
                    namespace: etcd.metadata.namespace.clone().unwrap_or_default(),
                },
            ),
        ];
        let found = found.into_iter().filter(|(is, _)| *is);
        self.blockers.extend(found.map(|(_, blockers)| blockers));
    }

    /// Checks the path to the version that the user plans to request, which would replace the version in the spec.
    fn check_versions(&mut self, etcd: &Etcd, to: Option<VersionSelector>) {
        let refusal = match to.map(|request| path_to(etcd, request)) {
            Some(Ok(path)) => {
                self.path = Some(path);
                None
            }
            Some(Err(refusal)) => Some(refusal),
            None => missing_image(etcd),
        };
        self.blockers.extend(refusal.map(UpgradeBlocker::Version));
    }

    fn check_spec(&mut self, etcd: &Etcd) {
        let problems = Spec::problems(etcd);
        self.blockers
            .extend(problems.into_iter().map(UpgradeBlocker::Spec));
    }

    /// Checks the upgrade status that the operator reported.
    fn upgrade(&mut self, etcd: &Etcd, upgrade: &UpgradeStatus) {
        let Some(word) = upgrade.phase.clone() else {
            return;
        };
        let text = |it: &Option<String>| it.clone().unwrap_or_default();
        let (reason, message) = (text(&upgrade.reason), text(&upgrade.message));
        let blockers = match StatusPhase::read(&word) {
            // `check_versions` has reported this refusal, unless `--to` replaces the request.
            Some(StatusPhase::Refused)
                if is_image_missing(upgrade) && missing_image(etcd).is_some() =>
            {
                return;
            }
            Some(StatusPhase::Refused) => UpgradeBlocker::Refused { reason, message },
            Some(StatusPhase::RolledBack | StatusPhase::Blocked) => {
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
            Some(StatusPhase::Waiting) => UpgradeBlocker::Waiting { reason, message },
            Some(
                StatusPhase::Preflight
                | StatusPhase::Snapshot
                | StatusPhase::Rolling
                | StatusPhase::Finalizing
                | StatusPhase::PuttingBack
                | StatusPhase::Paused,
            )
            | None => {
                self.under_way = Some(format!("{word}: {message}"));
                return;
            }
            Some(StatusPhase::Succeeded) => return,
        };
        self.blockers.push(blockers);
    }

    fn conditions(&mut self, status: &EtcdStatus) {
        for (kind, wanted) in [
            (Kind::Ready, "True"),
            (Kind::AllMembersReady, "True"),
            (Kind::ClusterIdMismatch, "False"),
        ] {
            match conditions::find(status, kind) {
                Some(it) if it.status == wanted => {}
                Some(it) => self.blockers.push(UpgradeBlocker::condition(it)),
                // etcd-druid sets this condition only for clusters with several members.
                None if kind == Kind::ClusterIdMismatch => {}
                None => self.blockers.push(UpgradeBlocker::NoCondition(kind.word())),
            }
        }
    }

    fn collect_warnings(&mut self, etcd: &Etcd, status: &EtcdStatus) {
        let store = etcd.spec.backup.store.as_ref();
        if store.and_then(|it| it.provider.as_ref()).is_none() {
            self.warnings.push(
                "no backup store is configured (spec.backup.store), so no snapshot is taken before the upgrade"
                    .to_owned(),
            );
        }
        if etcd.has_written_status() && !etcd.is_spec_observed() {
            self.warnings.push(format!(
                "the operator has not reconciled the latest spec change (annotate the Etcd with {}={})",
                names::OPERATION,
                names::OPERATION_RECONCILE
            ));
        }
        for kind in [Kind::BackupReady, Kind::DataVolumesReady] {
            let found = conditions::find(status, kind).filter(|it| it.is_false());
            self.warnings.extend(found.map(condition_text));
        }
    }

    pub fn text(&self, colours: Colours) -> Lines {
        let (namespace, name) = (&self.namespace, &self.name);
        let mut text = Lines::default();
        text.add(match self.blockers.len() {
            0 => format!("{namespace}/{name}: no upgrade blockers"),
            1 => format!("{namespace}/{name}: 1 upgrade blocker"),
            all => format!("{namespace}/{name}: {all} upgrade blockers"),
        });
        if let Some(path) = &self.path {
            text.add(format_args!("Path: {}", describe_path(path)));
        }
        if self.hibernated {
            text.add(
                "The Etcd is hibernated (spec.replicas is 0): there are no members to restart.",
            );
        }
        if let Some(under_way) = &self.under_way {
            text.add(format_args!("An upgrade is in progress: {under_way}"));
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
        text.add("No member was queried. Before an upgrade, the operator also checks members, alarms and data,");
        text.add("as `druid preflight --endpoints` does.");
        text
    }
}

fn path_to(etcd: &Etcd, request: VersionSelector) -> Result<Vec<Version>, VersionRefusal> {
    let versions = ReportedVersions::from_etcd(etcd)?;
    versions.path_to(versions.select(request)?)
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
