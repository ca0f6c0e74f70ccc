//! `kubectl druid switch-back`: whether etcd-druid can run the Etcds, and etcd-backup-restore can restore them.

pub mod admission;
pub mod cleanup;
mod fields;

use std::collections::BTreeSet;

use druid_api::Etcd;
use druid_api::conditions::{Kind, find};
use druid_api::own_fields::OWN_FIELDS;
use druid_operator_core::etcds::current_revision::is_behind;
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::etcds::{BASE, NEXT, RevisionHistory};
use druid_operator_core::ops_task::{Stage, Task};
use druid_operator_core::status::RECENT_FORK_REASON;
use druid_upgrade::etcd::version::{Minor, Version, known_issues};
use druid_util::lines::Lines;
use k8s_openapi::api::apps::v1::StatefulSet;
use serde::Serialize;

use self::admission::PodAdmission;
use self::fields::{Consequence, consequence};
use super::etcd_object::EtcdObject;
use super::move_cluster::busy;
use super::{Scope, Targets};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SwitchBack {
    pub etcds: Vec<EtcdCheck>,
    /// What the user has to do afterwards. Empty if there is a blocker.
    pub steps: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EtcdCheck {
    pub namespace: String,
    pub name: String,
    /// The minor version that etcd-druid's feature gate must select. `None` with a custom image.
    version: Option<Minor>,
    pub takes_snapshot: bool,
    pub blockers: Vec<String>,
    warnings: Vec<String>,
}

impl EtcdCheck {
    /// `tasks` holds the tasks of all Etcds.
    pub fn of(found: &EtcdObject, set: Option<&StatefulSet>, tasks: &[Task]) -> Self {
        let (namespace, name) = found.key();
        let mut check = Self {
            namespace,
            name,
            ..Self::default()
        };
        match &found.etcd {
            Err(why) => check
                .blockers
                .push(format!("the Etcd cannot be read: {why}")),
            Ok(etcd) => {
                check.check_own_fields(etcd);
                check.check_advertised_urls(etcd);
                check.check_backups(etcd);
                check.check_members(etcd);
                check.check_tls(etcd);
            }
        }
        for task in tasks
            .iter()
            .filter(|it| it.namespace == found.namespace && it.etcd.as_ref() == Some(&found.name))
        {
            if task.finalizer || !matches!(task.stage, Stage::Finished { .. }) {
                check.blockers.push(format!(
                    "EtcdOpsTask {} has not finished; wait for it, or delete it",
                    task.name
                ));
            }
        }
        if set.is_some_and(is_behind) && found.readable().is_some_and(|it| it.spec.replicas.0 > 0) {
            check.warnings.push(OUTDATED_PODS.to_owned());
        }
        check
    }

    /// A denial blocks the replacement of the operator, which only a check of all Etcds permits. A run for selected Etcds
    /// permits nothing, so it warns and still prepares them: the policy can then stay strict until just before the switch.
    pub fn check_admission(&mut self, admission: &PodAdmission, targets: &Targets) {
        match admission {
            PodAdmission::Admitted => {}
            PodAdmission::Unknown(why) => self.warnings.push(format!(
                "cannot check whether the namespace admits etcd-druid's pods: {why}"
            )),
            PodAdmission::Denied(why) => {
                let message = format!(
                    "the namespace denies etcd-druid's pods, so a replaced member would stay down: {why}; relax that \
                     policy before you replace the operator, for example to the Pod Security level baseline"
                );
                if selects_all_etcds(targets) {
                    self.blockers.push(message);
                } else {
                    self.warnings.push(message);
                }
            }
        }
    }

    fn check_own_fields(&mut self, etcd: &Etcd) {
        for field in OWN_FIELDS {
            let cause = format!("etcd-druid ignores {}", field.path());
            match consequence(field, etcd) {
                None => {}
                Some(Consequence::Warning { effect }) => {
                    self.warnings.push(format!("{cause}: {effect}"));
                }
                Some(Consequence::Blocker { effect, remedy }) => {
                    self.blockers.push(format!("{cause}: {effect}; {remedy}"));
                }
            }
        }
    }

    /// etcd-druid has each of these fields in some versions only.
    fn check_advertised_urls(&mut self, etcd: &Etcd) {
        let config = &etcd.spec.etcd;
        let effect = "the members stop advertising those URLs";

        if config.additional_advertised_urls.is_some() {
            self.warnings.push(format!(
                "etcd-druid before v0.39 ignores spec.etcd.additionalAdvertisedURLs: {effect}"
            ));
        }
        if config.additional_advertise_peer_urls.is_some() {
            self.warnings.push(format!(
                "etcd-druid from v0.39 on ignores spec.etcd.additionalAdvertisePeerURLs: {effect}"
            ));
        }
    }

    fn check_backups(&mut self, etcd: &Etcd) {
        if etcd.spec.backup.store.is_none() {
            return;
        }
        let history = etcd
            .status
            .as_ref()
            .and_then(|it| find(it, Kind::BackupHistoryConsistent));
        let conflict = history.filter(|it| it.is_false() && it.reason != RECENT_FORK_REASON);
        self.blockers.extend(conflict.map(|it| it.message.clone()));
        self.takes_snapshot = etcd.spec.replicas.0 > 0;
        if !self.takes_snapshot {
            self.warnings.push(HIBERNATED.to_owned());
        } else if let Some(backup) = etcd
            .status
            .as_ref()
            .and_then(|it| find(it, Kind::BackupReady))
            && backup.is_false()
        {
            self.blockers
                .push(format!("BackupReady is False: {}", backup.message));
        }
    }

    /// The CRD accepts TLS settings with which etcd-druid starts no member.
    fn check_tls(&mut self, etcd: &Etcd) {
        if etcd.spec.has_managed_tls() {
            return;
        }

        let of_etcd = etcd.spec.etcd.client_url_tls.as_ref();
        let of_sidecar = etcd.spec.backup.tls.as_ref();
        if of_etcd.is_some() != of_sidecar.is_some() {
            self.blockers.push(PARTIAL_TLS.to_owned());
        }

        for (field, tls) in [
            ("spec.etcd.clientUrlTls", of_etcd),
            ("spec.backup.tls", of_sidecar),
        ] {
            if tls.is_some_and(|tls| tls.client_secret().is_none()) {
                self.blockers.push(format!(
                    "etcd-druid renders an invalid StatefulSet without a client certificate; set {field}.clientTLSSecretRef"
                ));
            }
        }
    }

    fn check_members(&mut self, etcd: &Etcd) {
        self.blockers
            .extend(busy(etcd).map(|why| format!("the Etcd has not settled: {why}")));
        if Role::of(etcd) != Role::Alone {
            self.blockers.push(
                "the Etcd is part of a move; finish the move, and delete its source".to_owned(),
            );
        }
        let revisions = etcd
            .status
            .as_ref()
            .and_then(|it| it.upgrade.as_ref()?.revisions.as_deref());
        match RevisionHistory::read(revisions).last_known_version() {
            None => self.blockers.push(
                "druid has recorded no etcd version; check that druid manages the Etcd".to_owned(),
            ),
            Some(running) if running.minor > NEXT.minor => self.blockers.push(format!(
                "etcd-druid does not support etcd {}; roll back to {}",
                running.minor, NEXT.minor
            )),
            // etcd-druid keeps a custom image.
            Some(_) if etcd.spec.etcd.image.is_some() => {}
            Some(running) => {
                self.version = Some(running.minor);
                self.warnings.extend(patch_version_warning(running));
            }
        }
    }
}

/// Describes the change to the patch version in etcd-druid's default images.
fn patch_version_warning(running: Version) -> Option<String> {
    let default = [BASE, NEXT]
        .into_iter()
        .find(|version| version.minor == running.minor && *version != running)?;
    let change = format!("etcd-druid's default image replaces etcd {running} with {default}");

    let lost_fixes: Vec<_> = known_issues(default)
        .filter(|issue| issue.fixed_in <= running)
        .map(|issue| issue.what)
        .collect();
    if lost_fixes.is_empty() {
        return Some(change);
    }
    Some(format!(
        "{change}, which has these issues: {}",
        lost_fixes.join("; ")
    ))
}

fn selects_all_etcds(targets: &Targets) -> bool {
    matches!(
        targets,
        Targets::Found(Scope {
            namespace: None,
            selector: None
        })
    )
}

const PARTIAL_TLS: &str = "etcd-druid's readiness probe would use the wrong scheme, so no new pod would become ready; \
    set both spec.etcd.clientUrlTls and spec.backup.tls, or neither";
const HIBERNATED: &str =
    "the Etcd is hibernated, so no snapshot is taken and its backup store is not checked";
const OUTDATED_PODS: &str = "the pods have an earlier template, so etcd-druid reports the Etcd as not ready until its \
    next reconcile annotation";

impl SwitchBack {
    pub fn new(mut etcds: Vec<EtcdCheck>, targets: &Targets) -> Self {
        let versions: BTreeSet<_> = etcds.iter().filter_map(|it| it.version).collect();
        let is_next = versions.contains(&NEXT.minor);
        for etcd in etcds
            .iter_mut()
            .filter(|it| is_next && it.version.is_some_and(|it| it < NEXT.minor))
        {
            etcd.blockers.push(format!(
                "other Etcds run etcd {}, and etcd-druid has one feature gate for all; upgrade this Etcd, or roll back the others",
                NEXT.minor
            ));
        }
        let mut report = Self {
            etcds,
            steps: Vec::new(),
        };
        if report.is_blocked() {
            return report;
        }
        if selects_all_etcds(targets) {
            report.steps.push(format!(
                "Set etcd-druid's feature gate UpgradeEtcdVersion to {is_next}."
            ));
            report.steps.extend(STEPS.map(String::from));
        } else {
            report.steps.push(CHECK_ALL.to_owned());
        }
        report
    }

    pub fn is_blocked(&self) -> bool {
        self.etcds.iter().any(|it| !it.blockers.is_empty())
    }

    pub fn text(&self) -> Lines {
        let mut text = Lines::default();
        for etcd in &self.etcds {
            for (kind, all) in [("blocker", &etcd.blockers), ("warning", &etcd.warnings)] {
                for why in all {
                    text.add(format_args!(
                        "{}/{}: {kind}: {why}",
                        etcd.namespace, etcd.name
                    ));
                }
            }
        }
        let verdict = if self.is_blocked() {
            "Fix the blockers before you switch back."
        } else {
            "No blockers. Remaining steps:"
        };
        text.add(format_args!("Etcds: {}. {verdict}", self.etcds.len()));
        for (step, number) in self.steps.iter().zip(1_u8..) {
            text.add(format_args!("  {number}. {step}"));
        }
        text
    }
}

const CHECK_ALL: &str =
    "Before you replace the operator, check all Etcds: kubectl druid switch-back -A";
const STEPS: [&str; 6] = [
    "Under Gardener, remove both image overrides, and skip to the last step.",
    "Delete the ValidatingWebhookConfiguration druid-webhook.",
    "Scale druid's Deployment to 0, and wait for its pods to terminate.",
    "Scale up etcd-druid, and apply its chart again to recreate its ValidatingWebhookConfiguration.",
    "Run kubectl druid reconciliation trigger -A, so that etcd-druid replaces the pods.",
    "Once etcd-druid has reconciled the Etcds, remove druid's status: kubectl druid switch-back -A --clean-up",
];

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const ALL: Targets = Targets::Found(Scope {
        namespace: None,
        selector: None,
    });

    fn check(version: &str, edit: impl FnOnce(&mut Value)) -> EtcdCheck {
        let mut etcd = json!({
            "metadata": { "name": "main", "namespace": "n", "uid": "u", "generation": 1 },
            "spec": { "replicas": 3, "labels": {}, "etcd": {}, "backup": { "store": { "prefix": "p" } } },
            "status": {
                "observedGeneration": 1,
                "upgrade": { "revisions": [{ "name": "r", "version": version, "template": "t" }] },
            },
        });
        edit(&mut etcd);
        EtcdCheck::of(&etcd.into(), None, &[])
    }

    fn conflict(etcd: &mut Value, reason: &str) {
        etcd["status"]["conditions"] = json!([{
            "type": "BackupHistoryConsistent", "status": "False", "reason": reason, "message": reason,
            "lastTransitionTime": "2026-01-01T00:00:00Z", "lastUpdateTime": "2026-01-01T00:00:00Z",
        }]);
    }

    #[test]
    fn a_blocker_withholds_the_steps() {
        let encrypt =
            |it: &mut Value| it["status"]["observedSpec"]["backup"]["encryption"] = json!({});
        for (blocked, cause) in [
            (check("3.5.27", encrypt), "encrypted"),
            (
                check("3.5.27", |it| conflict(it, "BehindStore")),
                "BehindStore",
            ),
            (
                check("3.5.27", |it| it["spec"]["tls"]["managed"] = json!(true)),
                "TLS",
            ),
            (
                check("3.5.27", |it| it["metadata"]["generation"] = json!(2)),
                "not settled",
            ),
            (check("3.6.15", |_| {}), "roll back to 3.5"),
            (check("3.4.34", |_| {}), "one feature gate"),
        ] {
            let report = SwitchBack::new(vec![blocked, check("3.5.27", |_| {})], &ALL);
            assert!(
                matches!(&report.etcds[0].blockers[..], [it] if it.contains(cause)),
                "{report:?}"
            );
            assert!(report.steps.is_empty());
        }
    }

    #[test]
    fn authentication_blocks_until_the_sidecars_have_disabled_it() {
        for (is_enabled, reason, blockers) in [
            (None, "AuthenticationEnabled", 1),
            (Some(true), "AuthenticationDisabled", 1),
            (Some(false), "AuthenticationPending", 1),
            (Some(false), "AuthenticationDisabled", 0),
        ] {
            let checked = check("3.5.27", |etcd| {
                etcd["spec"]["auth"] =
                    json!({ "enabled": is_enabled, "rootPasswordSecretRef": { "name": "root" } });
                etcd["status"]["observedSpec"] = etcd["spec"].clone();
                conflict(etcd, reason);
                etcd["status"]["conditions"][0]["type"] = json!("AuthenticationReady");
            });
            assert_eq!(checked.blockers.len(), blockers, "{checked:?}");
            assert!(checked.warnings.is_empty(), "{checked:?}");
        }
    }

    #[test]
    fn a_field_blocks_only_if_its_value_matters_to_clients_or_backups() {
        let tolerations = json!({ "tolerations": [{ "operator": "Exists" }] });
        let store = json!({ "prefix": "p", "sseKMSKeyID": "key" });
        for (spec, blockers, warnings) in [
            (json!({ "etcd": { "serverOnlyTLS": true } }), 1, 0),
            (json!({ "etcd": { "serverOnlyTLS": false } }), 0, 0),
            (json!({ "imagePullSecrets": [{ "name": "s" }] }), 1, 0),
            (json!({ "imagePullSecrets": [] }), 0, 0),
            (json!({ "schedulingConstraints": tolerations }), 1, 0),
            (json!({ "backup": { "store": store } }), 1, 0),
            (json!({ "backup": { "restoreWindow": "24h" } }), 0, 1),
            (json!({ "upgrade": { "enabled": true } }), 0, 1),
        ] {
            let checked = check("3.5.27", |etcd| json_patch::merge(&mut etcd["spec"], &spec));
            assert_eq!(checked.blockers.len(), blockers, "{spec}");
            assert_eq!(checked.warnings.len(), warnings, "{spec}");
        }
    }

    #[test]
    fn a_changed_patch_version_is_named() {
        let warnings = check("3.5.34", |_| {}).warnings.concat();
        assert!(warnings.contains("3.5.34 with 3.5.27, which"), "{warnings}");

        let custom = check("3.5.34", |etcd| etcd["spec"]["etcd"]["image"] = json!("i"));
        assert!(custom.warnings.is_empty());
    }

    fn tls() -> Value {
        let secret = json!({ "name": "s" });
        json!({ "tlsCASecretRef": secret, "serverTLSSecretRef": secret, "clientTLSSecretRef": secret })
    }

    fn enable_all_tls(etcd: &mut Value) {
        etcd["spec"]["etcd"]["clientUrlTls"] = tls();
        etcd["spec"]["backup"]["tls"] = tls();
    }

    #[test]
    fn tls_settings_that_etcd_druid_cannot_run_are_blockers() {
        assert!(check("3.5.27", enable_all_tls).blockers.is_empty());

        let only_etcd = check("3.5.27", |it| it["spec"]["etcd"]["clientUrlTls"] = tls());
        let only_sidecar = check("3.5.27", |it| it["spec"]["backup"]["tls"] = tls());
        assert_eq!(only_etcd.blockers, [PARTIAL_TLS]);
        assert_eq!(only_sidecar.blockers, [PARTIAL_TLS]);

        let no_client = check("3.5.27", |etcd| {
            enable_all_tls(etcd);
            etcd["spec"]["etcd"]["clientUrlTls"]["clientTLSSecretRef"] = json!({});
        });
        let remedy = "set spec.etcd.clientUrlTls.clientTLSSecretRef";
        assert!(matches!(&no_client.blockers[..], [blocker] if blocker.ends_with(remedy)));
    }

    #[test]
    fn the_gate_follows_the_running_version() {
        for (version, gate) in [("3.4.34", "to false"), ("3.5.27", "to true")] {
            let report = SwitchBack::new(
                vec![check(version, |it| conflict(it, RECENT_FORK_REASON))],
                &ALL,
            );
            assert!(report.etcds[0].takes_snapshot && report.steps[0].contains(gate));
            assert_eq!(
                SwitchBack::new(report.etcds, &Targets::Named(Vec::new())).steps,
                [CHECK_ALL]
            );
        }
    }

    #[test]
    fn advertised_urls_that_some_versions_ignore_cause_a_warning() {
        for (field, value) in [
            ("additionalAdvertisedURLs", json!({})),
            ("additionalAdvertisePeerURLs", json!([])),
        ] {
            let check = check("3.4.34", |etcd| etcd["spec"]["etcd"][field] = value);
            assert!(check.warnings.concat().contains(field), "{check:?}");
        }
    }
}
