//! `kubectl druid switch-back`: whether etcd-druid can run the Etcds, and etcd-backup-restore can restore them.

use std::collections::BTreeSet;

use druid_api::Etcd;
use druid_api::conditions::{Kind, find};
use druid_api::own_fields::{OWN_FIELDS, paths};
use druid_operator_core::etcds::current_revision::is_behind;
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::etcds::{NEXT, RevisionHistory};
use druid_operator_core::ops_task::{Stage, Task};
use druid_operator_core::status::RECENT_FORK_REASON;
use druid_upgrade::etcd::version::Minor;
use druid_util::lines::Lines;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube_core::ResourceExt as _;
use serde::Serialize;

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
    /// `sets` and `tasks` hold the objects of all Etcds.
    pub fn of(found: &EtcdObject, sets: &[StatefulSet], tasks: &[Task]) -> Self {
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
        let set = sets.iter().find(|it| {
            it.name_any() == found.name && it.namespace().as_ref() == Some(&found.namespace)
        });
        if set.is_some_and(is_behind) && found.readable().is_some_and(|it| it.spec.replicas.0 > 0) {
            check.warnings.push(OUTDATED_PODS.to_owned());
        }
        check
    }

    fn check_backups(&mut self, etcd: &Etcd) {
        if etcd.spec.backup.store.is_none() {
            return;
        }
        // The sidecars run with the applied settings, and only a snapshot proves that a change has reached the store.
        let applied = etcd
            .status
            .as_ref()
            .and_then(|it| it.observed_spec.as_ref()?.pointer("/backup/encryption"));
        if etcd
            .backup_encryption()
            .is_some_and(|it| it.enabled != Some(false) || etcd.spec.replicas.0 == 0)
            || applied.is_some_and(|it| it["enabled"] != false)
        {
            self.blockers.push(ENCRYPTED.to_owned());
        }
        let history = etcd
            .status
            .as_ref()
            .and_then(|it| find(it, Kind::BackupHistoryConsistent));
        let conflict = history.filter(|it| it.status == "False" && it.reason != RECENT_FORK_REASON);
        self.blockers.extend(conflict.map(|it| it.message.clone()));
        self.takes_snapshot = etcd.spec.replicas.0 > 0;
        if !self.takes_snapshot {
            self.warnings.push(HIBERNATED.to_owned());
        } else if let Some(backup) = etcd
            .status
            .as_ref()
            .and_then(|it| find(it, Kind::BackupReady))
            && backup.status == "False"
        {
            self.blockers
                .push(format!("BackupReady is False: {}", backup.message));
        }
    }

    /// The CRD accepts TLS settings with which etcd-druid starts no member.
    fn check_tls(&mut self, etcd: &Etcd) {
        if etcd.spec.has_managed_tls() {
            return self.blockers.push(MANAGED_TLS.to_owned());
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
        let version = RevisionHistory::read(revisions)
            .last_known_version()
            .map(|it| it.minor);
        match version {
            None => self.blockers.push(
                "druid has recorded no etcd version; check that druid manages the Etcd".to_owned(),
            ),
            Some(it) if it > NEXT.minor => self.blockers.push(format!(
                "etcd-druid does not support etcd {it}; roll back to {}",
                NEXT.minor
            )),
            Some(_) => self.version = version.filter(|_| etcd.spec.etcd.image.is_none()),
        }
        let ignored: Vec<_> = OWN_FIELDS
            .into_iter()
            // TLS and encryption are blockers unless they are disabled.
            .filter(|it| {
                it.is_set(etcd) && !matches!(it.path, "spec.tls" | "spec.backup.encryption")
            })
            .collect();
        if !ignored.is_empty() {
            self.warnings
                .push(format!("etcd-druid ignores {}", paths(&ignored)));
        }
    }
}

const ENCRYPTED: &str = "etcd-backup-restore cannot restore encrypted backups; run the members with enabled: false in \
    spec.backup.encryption or in the annotation druid.gardener.cloud/backup-encryption, and with a new prefix for the \
    store and the secondary store";
const MANAGED_TLS: &str = "etcd-druid would disable TLS, because it ignores spec.tls; with druid's CRDs, set \
    spec.tls.managed to false and reference the Secrets NAME-server-tls, NAME-peer-tls and NAME-client-tls in one change";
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
        if matches!(
            targets,
            Targets::Found(Scope {
                namespace: None,
                selector: None
            })
        ) {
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
const STEPS: [&str; 5] = [
    "Under Gardener, remove both image overrides, and skip the other steps.",
    "Delete the ValidatingWebhookConfiguration druid-webhook.",
    "Scale druid's Deployment to 0, and wait for its pods to terminate.",
    "Scale up etcd-druid, and apply its chart again to recreate its ValidatingWebhookConfiguration.",
    "Run kubectl druid reconciliation trigger -A, so that etcd-druid replaces the pods.",
];

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const ALL: Targets = Targets::Found(Scope {
        namespace: None,
        selector: None,
    });

    fn check(version: &str, edit: fn(&mut Value)) -> EtcdCheck {
        let mut etcd = json!({
            "metadata": { "name": "main", "namespace": "n", "uid": "u", "generation": 1 },
            "spec": { "replicas": 3, "labels": {}, "etcd": {}, "backup": { "store": { "prefix": "p" } } },
            "status": {
                "observedGeneration": 1,
                "upgrade": { "revisions": [{ "name": "r", "version": version, "template": "t" }] },
            },
        });
        edit(&mut etcd);
        EtcdCheck::of(&etcd.into(), &[], &[])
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
}
