//! A restore, a recovery or a member replacement is confirmed once, although GitOps and backup tools recreate its task.
//!
//! A ConfigMap without an owner maps each task's fingerprint to its first UID, so the record outlives the Etcd, as the
//! PVCs do. A rejected task counts too, because it could be admitted much later. A restore, which discards writes, is
//! also recorded in its timeline, and that record outlives the namespace.
//!
//! If the ConfigMap is denied, an annotation of the Etcd holds the entry, which needs no new object.

use std::collections::BTreeMap;

use druid_backup_core::timeline::TaskFingerprint;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::failure::TaskFailure;
use super::kind::Kind;
use super::task::Task;

/// Where the entries of an Etcd's tasks are stored.
#[derive(Clone, Debug, Default)]
pub struct ConfirmationRecords {
    pub config_map: Option<ConfigMap>,
    pub etcd_annotations: BTreeMap<String, String>,
}

/// The entry of a destructive task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Confirmation {
    pub namespace: String,
    pub etcd: String,
    pub config_map: String,
    pub fingerprint: TaskFingerprint,
    /// Whether the task fails if a ResourceQuota or an admission policy denies the ConfigMap. The other kinds end an outage
    /// and have a second safeguard: a recovery is refused while a quorum responds, and a restore has its timeline.
    pub is_required: bool,
    /// The name and the UID of the task.
    holder: String,
}

impl Confirmation {
    /// Returns `None` if the task is not destructive, or not confirmed.
    pub fn of(task: &Task) -> Option<Self> {
        let target = match &task.wanted.as_ref().ok()?.kind {
            Kind::Recovery(recovery) => match &recovery.restore {
                Some(restore) => restore.target.query(),
                None => format!("allowDataLoss={}", recovery.allow_data_loss),
            },
            Kind::Replacement(member) => format!("member={member}"),
            Kind::Snapshot(_)
            | Kind::Maintenance(_)
            | Kind::SnapshotCompaction
            | Kind::CaRotation(_)
            | Kind::Verification { .. } => return None,
        };
        Some(Self {
            namespace: task.namespace.clone(),
            etcd: task.etcd.clone()?,
            config_map: format!("{}-druid-tasks", task.etcd.as_ref()?),
            fingerprint: TaskFingerprint::new(&task.name, &target),
            is_required: !task.recovers,
            holder: format!("{} {}", task.name, task.uid),
        })
    }

    /// Returns the entry as the key and the value of an annotation.
    pub fn annotation(&self) -> (String, &str) {
        (
            format!("druid.gardener.cloud/task-{}", self.fingerprint),
            &self.holder,
        )
    }

    /// Returns the ConfigMap to create or to merge into the stored one, unless that already has the entry.
    ///
    /// # Errors
    /// Fails if an earlier object has used the confirmation.
    pub fn consume(&self, records: &ConfirmationRecords) -> Result<Option<ConfigMap>, TaskFailure> {
        let (annotation, own) = self.annotation();
        if records
            .etcd_annotations
            .get(&annotation)
            .is_some_and(|holder| holder != own)
        {
            return Err(TaskFailure::Repeated(format!(
                "the annotation {annotation} of Etcd {}",
                self.etcd
            )));
        }

        let stored = records.config_map.as_ref();
        let key = self.fingerprint.to_string();
        match stored.and_then(|it| it.data.as_ref()?.get(&key)) {
            Some(holder) if *holder == self.holder => Ok(None),
            Some(_) => Err(TaskFailure::Repeated(format!(
                "ConfigMap {}",
                self.config_map
            ))),
            None => Ok(Some(ConfigMap {
                metadata: ObjectMeta {
                    name: Some(self.config_map.clone()),
                    ..ObjectMeta::default()
                },
                data: Some([(key, self.holder.clone())].into()),
                ..ConfigMap::default()
            })),
        }
    }
}

#[cfg(test)]
mod tests {
    use druid_api::names;
    use serde_json::{Value, json};

    use super::*;

    fn confirmation(uid: &str, config: &Value, confirmed: &str) -> Option<Confirmation> {
        let annotations =
            json!({ names::CONFIRM_RESTORE: confirmed, names::CONFIRM_RECOVERY: confirmed });
        let object = json!({
            "metadata": { "name": "t", "namespace": "n", "uid": uid, "annotations": annotations },
            "spec": { "etcdName": "e", "config": config },
            "status": { "state": "Rejected" },
        });
        Confirmation::of(&Task::of(&serde_json::from_value(object).unwrap()))
    }

    #[test]
    fn only_the_first_object_with_a_name_and_target_may_run() {
        for (config, stored_key) in [
            (json!({ "restore": { "revision": 5 } }), "195429682600485"),
            (json!({ "recoverFromQuorumLoss": {} }), "173768472582097"),
            (
                json!({ "replaceMember": { "member": "e-0" } }),
                "136894908243632",
            ),
        ] {
            let first = confirmation("1", &config, "true").unwrap();
            assert_eq!(first.is_required, config["replaceMember"].is_object());
            let mut records = ConfirmationRecords::default();
            records.config_map = first.consume(&records).unwrap();
            assert_eq!(
                json!(records.config_map)["data"],
                json!({ stored_key: "t 1" })
            );
            assert_eq!(first.consume(&records), Ok(None));
            let recreate = |config| {
                confirmation("2", &config, "true")
                    .unwrap()
                    .consume(&records)
            };
            assert!(recreate(config).unwrap_err().rejects());
            assert!(recreate(json!({ "restore": { "revision": 6 } })).is_ok());
        }
    }

    #[test]
    fn a_task_that_was_rejected_as_unconfirmed_keeps_its_name_free() {
        assert_eq!(
            confirmation("1", &json!({ "restore": { "revision": 5 } }), ""),
            None
        );
    }
}
