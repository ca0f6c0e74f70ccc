//! Scripted regression tests. Each case fails if its fix is removed.

mod arbitration;
mod bootstrap;
mod data_loss;
mod evictions;
mod fence;
mod gardener;
mod images;
mod links;
mod other_tools;
mod pod_policies;
mod pruning;
mod quota;
mod recreated;
mod relay;
mod remedies;
mod repeated_tasks;
mod restarts;
mod scheduling;
mod secure_defaults;
mod standard_status;
mod tenants;
mod tls;
mod unreadable;
mod versions;
mod volumes;
mod wal_replay;
mod waves;

use druid_api::names;
use druid_operator_core::etcds::{BASE, NEXT};
use druid_operator_core::render::{checksum, deviations};
use druid_upgrade::etcd::version::Version;
use http::Method;
use serde_json::{Value, json};

use super::{Action, Event, Node, Simulation, object_key, rustls_provider, seconds};

/// The latest patch of 3.5 in the image vector, which an Etcd without a version setting starts on.
const LATEST_3_5: Version = Version::new(3, 5, 34);

/// Runs a case with automatic or with manual reconciliation.
fn case(approved: bool, steps: impl AsyncFnOnce(&mut Simulation)) {
    rustls_provider();
    super::TRACES.set(std::env::var_os("DRUID_TRACE").is_some());
    let runtime = super::runtime();
    runtime.block_on(async {
        let mut it = Simulation::new(1, approved);
        it.wait(10).await;
        steps(&mut it).await;
    });
}

impl Simulation {
    async fn wait(&mut self, long: u16) {
        let until = self.now + seconds(long);
        while self.now < until {
            if let Err(why) = self.advance(until).await {
                let writes = self.operator.connection.writes();
                let last = writes.get(writes.len().saturating_sub(9)..);
                panic!("{why}, after {last:#?}");
            }
        }
    }

    /// Returns the versions of the running members.
    fn versions(&self, etcd: &str) -> Vec<Version> {
        let cluster = self.cluster();
        let pods = cluster.members.iter().filter(|(pod, _)| cluster.up(pod));
        let its = pods.filter(|(pod, _)| pod.starts_with(&format!("{etcd}-")));
        its.map(|(_, it)| it.version).collect()
    }

    pub(super) fn get(&self, kind: &str, name: &str) -> Value {
        self.cluster()
            .server
            .get(kind, name)
            .cloned()
            .unwrap_or_default()
    }

    fn replicas(&self, of: usize, many: u16) {
        self.edit(of, |it| it["spec"]["replicas"] = json!(many));
    }

    /// Returns the members' configuration, and the name and UID of each pod.
    fn members(&self, etcd: &str) -> (Value, Vec<(String, Value)>) {
        let cluster = self.cluster();
        let pods = cluster.server.all("pods");
        let its = pods.filter(|(pod, _)| pod.starts_with(&format!("{etcd}-")));
        let its = its.map(|(pod, it)| (pod.clone(), it["metadata"]["uid"].clone()));
        let its = its.collect();
        drop(cluster);
        let config = self.get("configmaps", &format!("{etcd}-config"));
        (config["data"].clone(), its)
    }

    fn condition(&self, etcd: &str, kind: &str) -> Value {
        let object = self.get("etcds", etcd);
        let conditions = object["status"]["conditions"].as_array().cloned();
        let mut all = conditions.into_iter().flatten();
        all.find(|it| it["type"] == kind).unwrap_or_default()
    }

    fn errors(&self, etcd: &str) -> String {
        self.get("etcds", etcd)["status"]["lastErrors"].to_string()
    }

    /// Removes druid's defaults from etcd's configuration, as if all pods had been created without them.
    fn remove_added_defaults(&self, etcd: &str) {
        let name = format!("{etcd}-config");
        let (data, pods) = self.members(etcd);
        let config_map = serde_json::from_value(json!({ "data": data })).unwrap();
        let config_map = deviations::without_added_defaults(config_map);

        let now = self.now;
        let mut cluster = self.cluster();
        cluster.older_pods_stay.insert(etcd.to_owned());
        cluster.server.edit("configmaps", &name, now, |stored| {
            stored["data"] = json!(config_map.data);
        });
        cluster.server.edit("statefulsets", etcd, now, |set| {
            set["spec"]["template"]["metadata"]["annotations"][names::CONFIG_CHECKSUM] =
                json!(checksum(&config_map));
        });
        cluster.advance(now);

        let set = cluster.server.get("statefulsets", etcd).unwrap();
        let revision = set["status"]["updateRevision"].clone();
        for (name, _) in pods {
            cluster.server.edit("pods", &name, now, |pod| {
                pod["metadata"]["labels"][names::REVISION] = revision.clone();
            });
        }
    }

    /// Puts a cluster into the state that etcd-druid leaves: its images, its pod template, and a status without our
    /// fields.
    fn left_by_etcd_druid(&mut self, etcd: &str, wrapper: &str) {
        let now = self.now;
        let mut cluster = self.cluster();
        cluster.server.edit("statefulsets", etcd, now, |it| {
            let containers = &mut it["spec"]["template"]["spec"]["containers"];
            containers[0]["image"] = json!(format!("registry.example/etcd-wrapper:{wrapper}"));
            containers[0]["readinessProbe"]["periodSeconds"] = json!(5);
            containers[1]["image"] = json!("registry.example/etcdbrctl:v0.45.1");
            let env = containers[1]["env"].as_array_mut().unwrap();
            env.push(json!({ "name": "GOOGLE_APPLICATION_CREDENTIALS", "value": "/none" }));
        });
        drop(cluster);
        self.remove_added_defaults(etcd);

        let mut cluster = self.cluster();
        cluster.server.edit("statefulsets", etcd, now, |it| {
            it["spec"]["updateStrategy"] = json!({ "type": "RollingUpdate" });
        });
        cluster.server.edit("etcds", etcd, now, |it| {
            it["spec"].as_object_mut().unwrap().remove("upgrade");
        });
        cluster.server.edit("etcds", etcd, now, |it| {
            it["status"]["observedGeneration"] = it["metadata"]["generation"].clone();
            let status = it["status"].as_object_mut().unwrap();
            status.retain(|key, _| !["upgrade", "observedSpec"].contains(&key.as_str()));
        });
        drop(cluster);
        self.restart();
    }

    /// The phase and the reason in `status.upgrade`.
    fn upgrade_state(&self, etcd: &str) -> String {
        let upgrade = self.get("etcds", etcd)["status"]["upgrade"].take();
        format!("{} {}", upgrade["phase"], upgrade["reason"]).replace('"', "")
    }

    fn operation(&self, etcd: &str) -> Value {
        self.get("etcds", etcd)["status"]["lastOperation"].clone()
    }
}

#[test]
fn resumed_members_keep_their_version_until_the_upgrade_is_allowed() {
    case(true, async |it| {
        it.perform(Action::Pause(0, true));
        it.perform(Action::Upgrade(0, true));
        it.wait(10).await;
        it.perform(Action::Sleep(0));
        it.wait(30).await;
        assert!(it.versions("a").is_empty());
        it.replicas(0, 3);
        it.wait(30).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
        it.perform(Action::DeleteSet(0));
        it.wait(30).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
        it.perform(Action::Pause(0, false));
        it.wait(60).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
    });
}

#[test]
fn members_without_pods_are_not_ready_despite_fresh_leases() {
    case(true, async |it| {
        it.edit(0, |it| {
            it["metadata"]["annotations"][names::SUSPEND_RECONCILE] = json!("");
        });
        it.wait(1).await;
        assert_eq!(it.condition("a", "AllMembersReady")["status"], "True");
        it.perform(Action::DeleteSet(0));
        it.wait(1).await;
        assert_eq!(it.condition("a", "Ready")["status"], "False");
        assert_eq!(it.condition("a", "AllMembersReady")["status"], "False");
    });
}

#[test]
fn members_whose_stateful_set_was_orphaned_are_ready_by_their_leases() {
    case(true, async |it| {
        it.edit(0, |it| {
            it["metadata"]["annotations"][names::SUSPEND_RECONCILE] = json!("");
        });
        let now = it.now;
        for pod in ["a-0", "a-1", "a-2"] {
            it.cluster().server.edit("pods", pod, now, |it| {
                it["metadata"]["ownerReferences"] = json!([]);
            });
        }
        it.perform(Action::DeleteSet(0));
        it.wait(5).await;
        assert_eq!(it.condition("a", "Ready")["status"], "True");
    });
}

#[test]
fn a_cluster_does_not_resume_without_its_quorum() {
    case(true, async |it| {
        it.perform(Action::Sleep(0));
        it.wait(30).await;
        it.replicas(0, 1);
        it.wait(30).await;
        assert!(it.versions("a").is_empty());
        let errors = it.get("etcds", "a")["status"]["lastErrors"].to_string();
        assert!(errors.contains("set spec.replicas to 3"), "{errors}");
        it.replicas(0, 3);
        it.wait(30).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
    });
}

/// Returns the scaling condition of `b`.
fn scaled(it: &Simulation) -> String {
    let condition = it.condition("b", "ScaleOperationComplete");
    format!("{} {}", condition["status"], condition["reason"]).replace('"', "")
}

#[test]
fn cluster_scales_out_and_in() {
    case(true, async |it| {
        assert_eq!(scaled(it), "null null");
        let long = it.now + seconds(30);
        it.cluster().volumes_from = long;
        it.scale(1, 3);
        it.wait(20).await;
        assert_eq!(scaled(it), "False ScalingOut");
        it.wait(30).await;
        assert_eq!(scaled(it), "True NoScaleOperation");
        let before = it.members("b").1;
        assert_eq!(before.len(), 3);
        // The rest of the spec is applied afterwards.
        it.edit(1, |it| {
            it["spec"]["replicas"] = json!(1);
            it["spec"]["etcd"]["quota"] = json!("7Gi");
        });
        it.wait(1).await;
        assert!(scaled(it).starts_with("False "), "{}", scaled(it));
        it.wait(60).await;
        assert_eq!(scaled(it), "True NoScaleOperation");
        assert_eq!(it.operation("b")["state"], "Succeeded");
        let after = it.members("b").1;
        assert_eq!(after.len(), 1);
        assert_ne!(after[0], before[0]);
        assert_eq!(it.get("leases", "b-1"), Value::Null);
        assert_ne!(it.get("persistentvolumeclaims", "b-b-1"), Value::Null);
        it.scale(1, 3);
        it.wait(60).await;
        it.edit(1, |it| {
            it["spec"]["replicas"] = json!(1);
            it["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({ "whenScaled": "Delete" });
        });
        it.wait(60).await;
        assert_eq!(it.members("b").1, after);
        assert_eq!(it.get("persistentvolumeclaims", "b-b-1"), Value::Null);
        assert_ne!(it.get("persistentvolumeclaims", "b-b-0"), Value::Null);
    });
}

#[test]
fn a_scale_in_waits_only_briefly_for_a_sidecar_that_stays_in_the_service() {
    case(true, async |it| {
        it.cluster().sidecars.foreign.insert("a-2".to_owned());
        it.scale(0, 2);
        it.wait(8).await;
        assert!(it.cluster().up("a-2"));

        it.wait(15).await;
        assert_eq!(it.members("a").1.len(), 2);
    });
}

#[test]
fn a_scale_in_waits_for_other_work_and_can_be_reverted() {
    case(true, async |it| {
        it.scale(1, 3);
        it.wait(60).await;
        let long = it.now + seconds(60);
        it.cluster().volumes_from = long;
        it.edit(1, |it| it["spec"]["upgrade"]["replacePods"] = json!(true));
        it.perform(Action::Upgrade(1, true));
        it.wait(20).await;
        it.scale(1, 1);
        it.wait(20).await;
        assert_eq!(scaled(it), "False PodsChange");
        assert_eq!(it.members("b").1.len(), 3);
        it.scale(1, 3);
        it.wait(60).await;
        assert_eq!(scaled(it), "True NoScaleOperation");
        assert_eq!(it.versions("b"), [NEXT; 3]);
        // The remaining members must be healthy.
        it.perform(Action::Fail(1, 0));
        it.scale(1, 1);
        it.wait(20).await;
        assert_eq!(scaled(it), "False MemberUnwell");
        it.wait(60).await;
        assert_eq!(scaled(it), "True NoScaleOperation");
        assert_eq!(it.versions("b"), [NEXT]);
    });
}

#[test]
fn a_takeover_from_etcd_druid_restarts_no_member() {
    case(true, async |it| {
        it.perform(Action::Upgrade(0, true));
        it.edit(0, |it| {
            it["spec"]["volumes"] = json!([{ "name": "more", "emptyDir": {} }]);
            it["spec"]["backup"]["env"] = json!([{ "name": "MORE", "value": "" }]);
            it["spec"]["backup"]["volumeMounts"] =
                json!([{ "name": "more", "mountPath": "/more" }]);
            it["spec"]["schedulingConstraints"] =
                json!({ "tolerations": [{ "operator": "Exists" }] });
        });
        it.wait(90).await;
        let before = it.members("a");
        it.left_by_etcd_druid("a", "v0.8.2");
        it.wait(300).await;
        assert_eq!(it.members("a"), before);
        assert_eq!(it.versions("a"), [NEXT; 3]);
        assert_eq!(it.operation("a")["state"], "Succeeded");
        let set = it.get("statefulsets", "a");
        assert_eq!(set["spec"]["updateStrategy"]["type"], "OnDelete");
        assert_eq!(it.condition("a", "AllMembersUpdated")["status"], "True");
        // The new template takes effect with the next requested restart.
        it.perform(Action::Edit(0));
        it.wait(60).await;
        assert!(it.members("a").1.iter().all(|pod| !before.1.contains(pod)));
    });
}

#[test]
fn etcd_that_shares_its_cluster_keeps_its_membership() {
    case(true, async |it| {
        it.left_by_etcd_druid("a", "v0.8.2");
        let before = it.members("a").1;
        it.edit(0, |it| {
            it["spec"]["etcd"]["quota"] = json!("7Gi");
            it["spec"]["upgrade"] = json!({ "enabled": true });
            it["spec"]["etcd"]["bootstrapWithExistingCluster"] = json!({
                "clientEndpoints": ["http://source:2379"],
                "members": [{ "name": "source-0", "peerUrls": ["http://source:2380"] }],
            });
        });
        it.wait(60).await;
        assert_eq!(it.members("a").1, before);
        let message = it.operation("a");
        assert!(
            message
                .to_string()
                .contains("source cluster's members have been removed"),
            "{message}"
        );
        // The members are still monitored.
        for member in 0..2 {
            it.perform(Action::Fail(0, member));
        }
        it.wait(45).await;
        assert_eq!(it.condition("a", "Ready")["status"], "False");
    });
}

#[test]
fn a_slow_volume_does_not_fail_an_upgrade() {
    case(true, async |it| {
        let until = it.now + seconds(400);
        it.cluster().volumes_from = until;
        it.edit(0, |it| it["spec"]["upgrade"]["replacePods"] = json!(true));
        it.perform(Action::Upgrade(0, true));
        it.wait(300).await;
        let upgrade = it.get("etcds", "a")["status"]["upgrade"].clone();
        let message = upgrade["message"].as_str().unwrap();
        assert!(
            message.contains("its node is preparing volumes"),
            "{upgrade}"
        );
        it.wait(200).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
        assert_eq!(it.operation("a")["state"], "Succeeded");
    });
}

#[test]
fn enabling_tls_survives_a_failover() {
    case(true, async |it| {
        it.perform(Action::Tls(0));
        for _ in 0..8 {
            it.wait(1).await;
            it.restart();
        }
        it.wait(30).await;
        assert_eq!(it.cluster().members.values().filter(|it| it.tls).count(), 3);
        assert_eq!(it.operation("a")["state"], "Succeeded");
    });
}

#[test]
fn an_etcd_with_an_invalid_spec_is_still_reconciled() {
    case(true, async |it| {
        it.perform(Action::EditWrong(0));
        it.wait(5).await;
        assert_eq!(it.operation("a")["state"], "Error");
        for member in 0..2 {
            it.perform(Action::Fail(0, member));
        }
        // Every step checks that quorum loss is reported.
        it.wait(45).await;
        let object = it.get("etcds", "a");
        let conditions = object["status"]["conditions"].as_array().unwrap();
        let ready = conditions.iter().find(|it| it["type"] == "Ready").unwrap();
        assert_eq!(ready["status"], "False", "{ready}");
    });
}

#[test]
fn unapproved_changes_wait_while_drift_is_corrected() {
    let quota = |it: &Simulation| {
        let config = it.get("configmaps", "a-config")["data"]["etcd.conf.yaml"].clone();
        let connection = config.as_str().map_or_default(str::to_owned);
        let mut lines = connection.lines().map(str::to_owned);
        lines.find(|it| it.starts_with("quota-backend-bytes"))
    };
    case(false, async |it| {
        let before = quota(it).unwrap();
        it.perform(Action::Edit(0));
        it.perform(Action::Upgrade(0, true));
        it.wait(60).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
        it.perform(Action::DeleteConfig(0));
        it.wait(5).await;
        assert_eq!(quota(it), Some(before.clone()));
        let message = it.operation("a");
        assert!(message.to_string().contains("approve"), "{message}");
        it.edit(0, |it| {
            it["metadata"]["annotations"]["druid.gardener.cloud/operation"] = json!("reconcile");
        });
        it.wait(30).await;
        assert_ne!(quota(it), Some(before));
    });
}

#[test]
fn volume_expansion_blocks_no_other_work() {
    case(true, async |it| {
        it.perform(Action::Grow(0));
        it.perform(Action::Edit(0));
        it.wait(60).await;
        let pvc = it.get("persistentvolumeclaims", "a-a-0");
        assert_eq!(pvc["spec"]["resources"]["requests"]["storage"], "32Gi");
        assert_eq!(it.operation("a")["state"], "Succeeded");
        it.edit(0, |it| it["spec"]["storageCapacity"] = json!("24Gi"));
        it.wait(5).await;
        let errors = it.get("etcds", "a")["status"]["lastErrors"].to_string();
        assert!(
            errors.contains("set spec.storageCapacity to 32Gi"),
            "{errors}"
        );
    });
}

#[test]
fn orphaned_objects_are_kept() {
    case(true, async |it| {
        it.edit(0, |it| {
            let all = it["metadata"]["finalizers"].as_array_mut().unwrap();
            all.push(json!("orphan"));
        });
        it.delete("etcds", "a".to_owned());
        it.wait(10).await;
        let left = it.get("etcds", "a")["metadata"]["finalizers"].clone();
        assert_eq!(left, json!(["orphan"]));
        assert_eq!(it.versions("a"), [BASE; 3]);
    });
}

#[test]
fn a_paused_upgrade_releases_its_slot() {
    case(true, async |it| {
        it.perform(Action::Pause(0, true));
        it.perform(Action::Upgrade(0, true));
        it.wait(5).await;
        it.perform(Action::Upgrade(1, true));
        it.wait(30).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
        assert_eq!(it.versions("b"), [NEXT]);
    });
}

#[test]
fn queued_snapshot_is_not_reported_as_failed() {
    case(true, async |it| {
        it.perform(Action::Busy(600));
        it.perform(Action::Upgrade(0, true));
        it.wait(500).await;
        let upgrade = it.get("etcds", "a")["status"]["upgrade"].clone();
        assert_eq!(upgrade["reason"], "SnapshotQueued", "{upgrade}");
        assert_eq!(upgrade["attempts"], Value::Null, "{upgrade}");
        it.wait(200).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
    });
}

#[test]
fn a_snapshot_is_read_once_although_requests_fail() {
    case(true, async |it| {
        it.perform(Action::Upgrade(0, true));
        while it.cluster().reads.is_empty() {
            it.wait(1).await;
        }
        it.perform(Action::ApiErrors(3));
        it.wait(60).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
        let reads: Vec<_> = it.cluster().reads.values().copied().collect();
        assert_eq!(reads, [1]);
    });
}

#[test]
fn an_unparsable_etcd_can_be_deleted() {
    case(true, async |it| {
        it.edit(0, |it| it["spec"] = json!("nothing"));
        it.delete("etcds", "a".to_owned());
        it.wait(30).await;
        assert_eq!(it.get("etcds", "a"), Value::Null);
        assert_eq!(it.get("statefulsets", "a"), Value::Null);
    });
}

#[test]
fn a_manual_image_change_is_reported_and_reverted() {
    case(true, async |it| {
        it.perform(Action::Upgrade(0, true));
        it.wait(60).await;
        it.perform(Action::Upgrade(0, false));
        it.wait(60).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
        it.perform(Action::Pause(0, true));
        it.perform(Action::ChangeImage(0, 1));
        it.wait(10).await;
        let upgrade = it.get("etcds", "a")["status"]["upgrade"].clone();
        assert_eq!(upgrade["members"][1]["version"], "3.5.27", "{upgrade}");
        it.perform(Action::Pause(0, false));
        it.wait(60).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
        let upgrade = it.get("etcds", "a")["status"]["upgrade"].clone();
        assert_eq!(upgrade["members"][1]["version"], "3.4.34", "{upgrade}");
    });
}

#[test]
fn a_manually_changed_member_that_stays_down_upgrades_no_other() {
    for upgrade in [false, true] {
        case(true, async |it| {
            it.perform(Action::ChangeImage(0, 1));
            while it
                .cluster()
                .members
                .get("a-1")
                .is_none_or(|it| it.version == NEXT)
            {
                let soon = it.now + jiff::SignedDuration::from_millis(50);
                it.advance(soon).await.unwrap();
            }
            let until = it.now + seconds(300);
            it.cluster().fail("a-1", until);
            it.perform(Action::Upgrade(0, upgrade));
            it.wait(200).await;
            let upgrade_status = it.get("etcds", "a")["status"]["upgrade"].take();
            assert_eq!(upgrade_status["reason"], "StaysDown", "{upgrade_status}");
            it.perform(Action::DeletePod(0, 0));
            it.wait(200).await;
            assert_eq!(it.versions("a"), [if upgrade { NEXT } else { BASE }; 3]);
        });
    }
}

#[test]
fn a_snapshot_is_taken_before_hibernation() {
    case(true, async |it| {
        it.perform(Action::Busy(20));
        it.perform(Action::Sleep(0));
        it.wait(15).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
        let message = it.operation("a");
        assert!(
            message.to_string().contains("snapshot before hibernation"),
            "{message}"
        );
        it.wait(30).await;
        assert!(it.versions("a").is_empty());
        let cluster = it.cluster();
        let mut tasks = cluster.server.all("etcdopstasks");
        assert!(tasks.any(|(name, it)| {
            name.starts_with("a-sleep") && it["status"]["state"] == "Succeeded"
        }));
    });
}

#[test]
fn a_failed_snapshot_does_not_prevent_the_hibernation() {
    case(true, async |it| {
        it.edit(0, |etcd| {
            etcd["spec"]["backup"]["store"]["prefix"] = json!("broken");
        });
        it.wait(30).await;
        it.scale(0, 0);
        it.wait(60).await;

        assert!(it.versions("a").is_empty());
        let events = it.cluster().server.events.concat();
        assert!(
            events.contains("Hibernating without a full snapshot"),
            "{events}"
        );
    });
}

#[test]
fn a_refused_upgrade_seldom_reads_all_data() {
    case(true, async |it| {
        it.perform(Action::Auth);
        it.perform(Action::Upgrade(0, true));
        it.wait(3600).await;
        let deep_reads = it.cluster().deep_reads;
        assert!((30..=70).contains(&deep_reads), "{deep_reads}");
    });
}

#[test]
fn a_queued_upgrade_causes_few_requests() {
    case(true, async |it| {
        it.perform(Action::Upgrade(0, true));
        it.wait(1).await;
        let until = it.now + seconds(700);
        it.cluster().volumes_from = until;
        it.wait(30).await;
        it.perform(Action::Upgrade(1, true));
        it.wait(30).await;
        let before = it.reconciles_of("b");
        it.wait(600).await;
        let reconciles = it.reconciles_of("b") - before;
        assert!(reconciles <= 15, "{reconciles}");
        it.wait(120).await;
        assert_eq!(it.versions("b"), [NEXT]);
    });
}

impl Simulation {
    /// Edits the spec of the Etcd `c`, which a case has created.
    fn edit_new_etcd(&self, edit: impl FnOnce(&mut Value)) {
        self.cluster()
            .server
            .edit("etcds", "c", self.now, |it| edit(&mut it["spec"]));
    }

    fn create(&self, name: &str, mut spec: Value) {
        (spec["labels"], spec["backup"]) = (json!({}), json!({}));
        let object = json!({ "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd", "metadata": {}, "spec": spec });
        self.cluster()
            .server
            .put(("etcds".to_owned(), name.to_owned()), object, self.now);
    }
}

#[test]
fn no_pod_is_created_while_the_source_is_unreachable_or_removed_from_the_spec() {
    case(true, async |it| {
        let source = json!({
            "clientEndpoints": ["http://source:2379"],
            "members": [{ "name": "source-0", "peerUrls": ["http://source:2380"] }],
        });
        it.create(
            "c",
            json!({ "replicas": 1, "etcd": { "bootstrapWithExistingCluster": source } }),
        );
        it.wait(3).await;
        let condition = it.condition("c", "BootstrappedWithExistingCluster");
        assert!(
            condition.to_string().contains("SourceUnreachable"),
            "{condition}"
        );
        it.cluster()
            .server
            .edit("etcds", "c", it.now, |it| it["spec"]["etcd"] = json!({}));
        it.wait(3).await;
        assert!(it.errors("c").contains("before all members had joined"));
        assert_eq!(it.get("statefulsets", "c"), Value::Null);
    });
}

#[test]
fn externally_managed_members_are_tracked_by_their_leases() {
    case(true, async |it| {
        it.create(
            "c",
            json!({ "replicas": 2, "etcd": {}, "externallyManagedMemberAddresses": ["x", "y"] }),
        );
        it.wait(3).await;
        assert_eq!(it.get("services", "c-client"), Value::Null);
        assert_ne!(it.get("leases", "c-y"), Value::Null);
        let held = json!({ "holderIdentity": "1:Leader", "renewTime": format!("{:.6}", it.now) });
        it.cluster()
            .server
            .edit("leases", "c-x", it.now, |it| it["spec"] = held);
        it.wait(3).await;
        assert_eq!(it.get("etcds", "c")["status"]["ready"], false);
        it.cluster().server.edit("etcds", "c", it.now, |it| {
            it["spec"]["replicas"] = json!(1);
            it["spec"]["externallyManagedMemberAddresses"] = json!(["x"]);
        });
        it.wait(3).await;
        assert_eq!(it.get("etcds", "c")["status"]["ready"], true);

        // No member responds, so the one that has left the spec may still be in the cluster.
        assert_ne!(it.get("leases", "c-y"), Value::Null);
        assert_eq!(it.operation("c")["state"], "Processing");
        let config = it.get("configmaps", "c-config")["data"].to_string();
        assert!(config.contains("c-y=http://y:2380"), "{config}");
        assert!(it.members("c").1.is_empty());
    });
}

#[test]
fn external_address_is_dropped_at_once_if_no_member_has_run() {
    case(true, async |it| {
        it.create(
            "c",
            json!({ "replicas": 1, "etcd": {}, "externallyManagedMemberAddresses": ["x"] }),
        );
        it.wait(3).await;
        it.cluster().server.edit("etcds", "c", it.now, |it| {
            it["spec"]["externallyManagedMemberAddresses"] = json!(["y"]);
        });
        it.wait(3).await;
        assert_eq!(it.get("leases", "c-x"), Value::Null);
        assert_eq!(it.operation("c")["state"], "Succeeded");
    });
}

#[test]
fn an_upgrade_to_3_7_waits_for_a_repair_before_3_6_and_rolls_back() {
    case(true, async |it| {
        it.cluster().v2_data = true;
        it.perform(Action::Series(1, 7));
        it.wait(20).await;
        assert_eq!(it.versions("b"), [Version::new(3, 5, 34)]);
        assert_eq!(
            it.get("etcds", "b")["status"]["upgrade"]["reason"],
            "V2Data"
        );
        it.edit(1, |it| {
            it["metadata"]["annotations"] = json!({ "druid.gardener.cloud/repair": "" });
        });
        it.wait(20).await;
        assert_eq!(it.versions("b"), [Version::new(3, 7, 2)]);
        assert_eq!(it.get("etcds", "b")["metadata"]["annotations"], json!({}));
        it.perform(Action::Series(1, 8));
        it.wait(2).await;
        assert!(it.errors("b").contains("etcd-wrapper-3.8.PATCH"));
        it.perform(Action::Series(1, 4));
        it.wait(20).await;
        assert_eq!(it.versions("b"), [BASE]);
    });
}

#[test]
fn upgrade_and_rollback_are_in_place_unless_replace_pods_is_set() {
    case(true, async |it| {
        let (_, pods) = it.members("a");
        for (up, release) in [(true, NEXT), (false, BASE)] {
            it.perform(Action::Upgrade(0, up));
            it.wait(20).await;
            assert_eq!(it.versions("a"), [release; 3]);
            assert_eq!(it.members("a").1, pods);
        }
        it.edit(0, |it| {
            it["spec"]["upgrade"] = json!({ "enabled": true, "replacePods": true });
        });
        it.wait(20).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
        assert!(it.members("a").1.iter().all(|it| !pods.contains(it)));
    });
}

#[test]
fn an_unpatchable_pod_is_replaced_with_an_event() {
    for (fault, code) in Node::FAULTS {
        case(true, async |it| {
            let (_, pods) = it.members("b");
            it.perform(Action::Node(fault));
            it.perform(Action::Upgrade(1, true));
            it.wait(110).await;
            assert_eq!(it.versions("b"), [NEXT], "{fault:?}");
            assert_ne!(it.members("b").1, pods, "{fault:?}");
            let reported = it.cluster().server.events.concat();
            assert!(
                reported.contains(&format!("b-0 is not upgraded in place ({code})")),
                "{reported}"
            );
        });
    }
}

#[test]
fn no_member_restarts_during_a_stalled_pull() {
    for differs in [false, true] {
        case(true, async |it| {
            it.perform(Action::Node(Node::StallsPulls));
            it.perform(Action::Upgrade(1, true));
            if differs {
                it.perform(Action::Edit(1));
            }
            it.wait(80).await;
            it.restart();
            it.wait(20).await;
            assert_eq!(it.versions("b"), [BASE]);
            let why = it.operation("b")["description"].to_string();
            assert!(why.contains("check image pulls on node node"), "{why}");
            it.perform(Action::Node(Node::Well));
            it.wait(10).await;
            assert_eq!(it.versions("b"), [NEXT]);
        });
    }
}

#[test]
fn wave_waits_for_the_previous_wave_while_spec_changes_apply() {
    case(true, async |it| {
        let now = it.now;
        it.cluster().fail("a-1", now + seconds(60));
        it.perform(Action::Rollout(0, 100));
        it.perform(Action::Edit(1));
        let (_, pods) = it.members("b");
        it.wait(50).await;
        assert_eq!(
            it.get("etcds", "a")["status"]["upgrade"]["phase"],
            "Refused"
        );
        assert_ne!(it.members("b").1, pods);
        let status = it.get("etcds", "b")["status"].take();
        assert_eq!(status["lastOperation"]["state"], "Succeeded");
        assert_eq!(status["upgrade"]["pendingVersion"], "3.5.27");
        it.wait(50).await;
        it.restart();
        it.wait(50).await;
        assert_eq!(
            (it.versions("a"), it.versions("b")),
            (vec![NEXT; 3], vec![BASE])
        );
        it.wait(120).await;
        assert_eq!(it.versions("b"), [NEXT]);
        assert_eq!(
            it.get("etcds", "b")["status"]["upgrade"]["pendingVersion"],
            Value::Null
        );
    });
}

#[test]
fn next_etcd_in_a_wave_takes_its_snapshot_in_advance() {
    case(true, async |it| {
        it.perform(Action::Node(Node::IgnoresPatches));
        // Neither Etcd is in the first wave.
        it.perform(Action::Rollout(2, 0));
        it.wait(20).await;
        let upgrade = it.get("etcds", "b")["status"]["upgrade"].take();
        assert!(upgrade["snapshot"]["verifiedAt"].is_string(), "{upgrade}");
        assert_ne!(upgrade["record"]["touched"], true);
        it.perform(Action::Node(Node::Well));
        it.wait(110).await;
        assert_eq!(it.versions("b"), [NEXT]);
        assert_eq!(it.cluster().reads.len(), 2);
    });
}

#[test]
fn an_approval_during_a_rolling_update_is_not_lost() {
    rustls_provider();
    let events = [
        (1, Action::Upgrade(0, true)),
        (0, Action::Node(Node::IgnoresPatches)),
        (3, Action::Grow(0)),
    ];
    super::run(114, &events).unwrap();
}

/// Each worker holds one such future. An unoptimized build also copies its parts on the stack, so large values are boxed.
#[test]
fn a_reconcile_uses_little_memory() {
    case(true, async |it| {
        let bytes = size_of_val(&*it.operator.reconcile("a"));
        assert!(bytes <= 48 * 1024, "{bytes}");
    });
}

#[test]
fn connections_are_kept_only_during_a_rolling_update() {
    case(true, async |it| {
        let kept = |it: &Simulation| {
            let caches = it.operator.context.caches.lock().unwrap();
            let clients = format!("{:?}", caches[&object_key("a")].observer.clients);
            clients.matches("CachedClient").count()
        };
        assert_eq!(kept(it), 0);
        it.perform(Action::Node(Node::StallsPulls));
        it.perform(Action::Upgrade(0, true));
        it.wait(5).await;
        assert_eq!(kept(it), 3);
        it.perform(Action::Node(Node::Well));
        it.wait(60).await;
        assert_eq!((it.versions("a"), kept(it)), (vec![NEXT; 3], 0));
    });
}

#[test]
fn unreadable_secret_is_not_reported_as_quorum_loss() {
    case(true, async |it| {
        it.perform(Action::Tls(0));
        it.wait(60).await;
        it.delete("secrets", "client".to_owned());
        it.restart();
        it.wait(30).await;
        assert_eq!(it.condition("a", "Ready")["status"], "True");
        assert!(it.errors("a").contains("client"), "{}", it.errors("a"));
    });
}

#[test]
fn recreated_etcd_does_not_inherit_a_snapshot() {
    case(true, async |it| {
        let reads = |it: &Simulation| it.cluster().reads.clone().into_values().collect::<Vec<_>>();
        it.perform(Action::Node(Node::StallsPulls));
        it.perform(Action::Upgrade(1, true));
        it.wait(10).await;
        assert_eq!(reads(it), [1]);
        // The Etcd is deleted and recreated between two reconciles.
        let (key, now) = (("etcds".to_owned(), "b".to_owned()), it.now);
        let mut again = it.get("etcds", "b");
        (again["metadata"], again["status"]) = (json!({}), Value::Null);
        again["spec"]["upgrade"]["enabled"] = json!(false);
        let task = ("etcdopstasks".to_owned(), "b-upgrade-1-try-1".to_owned());
        it.cluster().server.remove(&task, now);
        it.cluster().server.remove(&key, now);
        it.perform(Action::Node(Node::Well));
        it.cluster().server.put(key, again, now);
        it.wait(10).await;
        it.perform(Action::Upgrade(1, true));
        it.wait(30).await;
        assert_eq!(reads(it), [2]);
    });
}

/// Replays a minimized failing sequence from the seed search.
fn replay(seed: u64, events: &[Event]) {
    rustls_provider();
    super::run(seed, events).unwrap();
}

#[test]
fn stateful_set_deleted_just_after_a_scale_in_is_recreated() {
    replay(
        7172,
        &[(1000, Action::Shrink(0)), (1000, Action::DeleteSet(0))],
    );
}

#[test]
fn members_removed_just_before_hibernation_can_rejoin() {
    replay(7172, &[(1000, Action::Shrink(0)), (1000, Action::Sleep(0))]);
}

#[test]
fn a_stateful_set_deleted_between_rolling_updates_gets_the_version_of_the_first() {
    let (far, pause) = (Action::Series(0, 6), Action::Pause(0, true));
    replay(
        8519,
        &[(1000, far), (5000, pause), (1000, Action::DeleteSet(0))],
    );
}

#[test]
fn a_manual_image_change_is_reverted_when_the_upgrade_is_canceled() {
    let [up, back] = [true, false].map(|it| Action::Upgrade(0, it));
    replay(
        10_985,
        &[(1000, up), (254, Action::ChangeImage(0, 0)), (316, back)],
    );
}

#[test]
fn removed_members_rejoin_although_a_rolling_update_has_started() {
    let events = [
        (1000, Action::Upgrade(0, true)),
        (0, Action::Node(Node::IgnoresPatches)),
        (939, Action::Fail(0, 1)),
        (32_011, Action::Shrink(0)),
    ];
    replay(13_264, &events);
}

#[test]
fn reverting_a_manual_image_change_does_not_bypass_the_snapshot() {
    let (changed, up) = (Action::ChangeImage(0, 0), Action::Upgrade(0, true));
    replay(14_806, &[(1807, changed), (1071, up)]);
}

#[test]
fn delayed_stateful_set_write_does_not_undo_an_upgrade() {
    case(true, async |it| {
        it.operator
            .connection
            .hang_at(Method::PATCH, "statefulsets");
        it.operator.connection.goes_on_with(1);
        it.perform(Action::Edit(1));
        it.wait(3).await;
        it.perform(Action::Upgrade(1, true));
        it.wait(10).await;
        assert!(it.old_leader.is_some() && it.versions("b") == [NEXT]);
        let generation =
            |it: &Simulation| it.get("statefulsets", "b")["metadata"]["generation"].take();
        let before = generation(it);
        it.wait(30).await;
        assert_eq!(generation(it), before);
    });
}

#[test]
fn stalled_operator_does_not_write_a_stale_stateful_set() {
    rustls_provider();
    // The operator hangs before it compares the StatefulSet, while its successor removes two members and upgrades to
    // 3.6.
    let events = [
        (1000, Action::Series(0, 6)),
        (237, Action::ApiErrors(13)),
        (68, Action::Shrink(0)),
        (2189, Action::Hang(18, 3)),
        (932, Action::ApiErrors(1)),
    ];
    super::run(45547, &events).unwrap();
}

#[test]
fn stalled_operator_does_not_delete_the_volume_of_a_new_member() {
    case(true, async |it| {
        let pvc = |it: &Simulation| it.get("persistentvolumeclaims", "a-a-1");
        let old = pvc(it);
        it.edit(0, |it| {
            it["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({ "whenScaled": "Delete" });
        });
        it.wait(5).await;
        it.scale(0, 1);
        // From then on, the operator reads the PVC only to delete it.
        let deadline = it.now + seconds(8);
        while it.now < deadline && it.get("statefulsets", "a")["spec"]["replicas"] != 1 {
            it.advance(deadline).await.unwrap();
        }
        it.operator.connection.hang_at(Method::GET, "a-a-1");
        it.operator.connection.goes_on_with(3);
        it.wait(8).await;
        assert!(it.old_leader.is_some() && pvc(it).is_null());
        it.scale(0, 3);
        it.wait(5).await;
        let new = pvc(it);
        assert!(it.old_leader.is_some() && !new.is_null() && new != old);
        it.wait(30).await;
        assert_eq!(pvc(it), new);
    });
}

#[test]
fn members_with_slow_clocks_are_ready() {
    case(true, async |it| {
        it.cluster().clock_lag = 200;
        it.wait(120).await;
        let ready = it.condition("a", "AllMembersReady");
        assert_eq!(ready["status"], "True");
        it.wait(600).await;
        assert_eq!(it.condition("a", "AllMembersReady"), ready);
    });
}
