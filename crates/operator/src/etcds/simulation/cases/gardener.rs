//! The operator with etcd-druid's CRDs, Gardener's role and Gardener's reconcile semantics.

use druid_api::names;
use druid_operator_core::etcds::{BASE, NEXT, state};
use http::Method;
use serde_json::{Value, json};

use super::{Action, Simulation, case};

/// Runs a case without automatic reconciliation, with etcd-druid's CRDs, Gardener's role and its network.
fn under_gardener(steps: impl AsyncFnOnce(&mut Simulation)) {
    case(false, async |it| {
        for of in 0..2 {
            it.edit(of, |etcd| etcd["spec"]["upgrade"] = json!({}));
        }
        it.perform(Action::PruneFields(true));
        it.perform(Action::GardenerRole);
        it.perform(Action::BlockNetwork);
        it.set_gate(false);
        it.wait(10).await;
        steps(it).await;
    });
}

impl Simulation {
    fn set_gate(&mut self, on: bool) {
        self.deployment.gate = Some(on);
        self.restart();
    }

    /// Patches an Etcd as gardenlet does, and waits as gardenlet does. Returns the operator's writes meanwhile.
    async fn deploy(&mut self, of: usize, edit: impl FnOnce(&mut Value)) -> Vec<String> {
        let before = self.operator.connection.writes().len();
        self.request_reconcile(of, edit);
        for _ in 0..300 {
            self.wait(1).await;
            if self.is_deployed(["a", "b"][of]) {
                return self.operator.connection.writes().split_off(before);
            }
        }
        panic!("not deployed: {}", self.operation(["a", "b"][of]));
    }

    fn request_reconcile(&self, of: usize, edit: impl FnOnce(&mut Value)) {
        self.edit(of, |it| {
            it["metadata"]["annotations"][names::LEGACY_OPERATION] = json!("reconcile");
            edit(&mut it["spec"]);
        });
    }

    fn is_deployed(&self, etcd: &str) -> bool {
        let object = self.get("etcds", etcd);
        let (metadata, status) = (&object["metadata"], &object["status"]);
        metadata["annotations"][names::LEGACY_OPERATION].is_null()
            && status["observedGeneration"] == metadata["generation"]
            && status["lastErrors"].is_null()
            && status["ready"] == true
            && self.condition(etcd, "AllMembersUpdated")["status"] == "True"
    }

    fn pod_specs(&self, etcd: &str) -> Vec<Value> {
        let pods = self.members(etcd).1.into_iter();
        pods.map(|(pod, _)| self.get("pods", &pod)["spec"].clone())
            .collect()
    }

    /// Runs until one member of `a` has the next version.
    async fn until_halfway(&mut self) {
        for _ in 0..600 {
            let until = self.now + jiff::SignedDuration::from_millis(100);
            self.advance(until).await.unwrap();
            if self.versions("a").contains(&NEXT) {
                return;
            }
        }
        panic!("no member was upgraded: {}", self.operation("a"));
    }
}

fn deleted_pods(writes: &[String]) -> Vec<&str> {
    let deletions = writes
        .iter()
        .filter_map(|it| it.strip_prefix("DELETE pods/"));
    deletions.filter_map(|it| it.split(' ').next()).collect()
}

#[test]
fn the_gate_upgrades_and_rolls_back_only_after_the_reconcile_annotation() {
    under_gardener(async |it| {
        for (gate, from, to) in [(true, BASE, NEXT), (false, NEXT, BASE)] {
            let before = it.members("a");
            it.set_gate(gate);
            it.wait(600).await;
            assert_eq!((it.members("a"), it.versions("a")), (before, vec![from; 3]));
            assert!(it.is_deployed("a"), "the shoot stays healthy meanwhile");
            let description = it.operation("a")["description"].to_string();
            assert!(description.contains(&format!("etcd {to} waits for the annotation")));

            let writes = it.deploy(0, |_| {}).await;
            assert_eq!(it.versions("a"), [to; 3]);
            assert_eq!(deleted_pods(&writes).len(), 3);
            assert_eq!(it.versions("b"), [BASE], "nobody has annotated b");
        }
        assert!(it.get("etcds", "a")["status"]["upgrade"].is_null());
    });
}

#[test]
fn an_approved_upgrade_resumes_after_a_restart_and_restarts_each_member_once() {
    under_gardener(async |it| {
        it.set_gate(true);
        it.request_reconcile(0, |_| {});
        it.until_halfway().await;
        let mut writes = it.operator.connection.writes();
        it.restart();
        it.wait(60).await;
        writes.extend(it.operator.connection.writes());
        assert_eq!(it.versions("a"), [NEXT; 3]);
        assert_eq!(deleted_pods(&writes).len(), 3);
        assert_eq!(it.condition("a", "UpgradeComplete")["status"], "True");
    });
}

#[test]
fn a_record_that_is_only_in_the_status_is_migrated_and_its_upgrade_is_finished() {
    case(false, async |it| {
        it.edit(0, |etcd| etcd["spec"]["upgrade"] = json!({}));
        it.set_gate(true);
        it.request_reconcile(0, |_| {});
        it.until_halfway().await;
        let attempt = it.get("etcds", "a")["status"]["upgrade"]["record"]["attempt"].clone();
        it.delete("configmaps", state::config_map_name("a"));
        it.restart();
        it.wait(60).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
        let stored = it.get("configmaps", &state::config_map_name("a"));
        let stored: Value =
            serde_json::from_str(stored["data"]["state.json"].as_str().unwrap()).unwrap();
        assert_eq!(stored["state"]["upgrade"]["record"]["attempt"], attempt);
        assert_eq!(stored["state"]["upgrade"]["phase"], "Succeeded");
    });
}

#[test]
fn the_mirror_returns_with_our_crds() {
    under_gardener(async |it| {
        it.perform(Action::PruneFields(false));
        it.restart();
        it.wait(10).await;
        let status = it.get("etcds", "a")["status"].clone();
        assert_eq!(status["observedSpec"]["replicas"], 3);
        assert!(status["upgrade"]["revisions"].is_array());
    });
}

#[test]
fn an_unapproved_spec_is_not_applied_although_the_status_is_pruned() {
    under_gardener(async |it| {
        let before = it.members("a");
        it.perform(Action::Edit(0));
        it.perform(Action::DeleteConfig(0));
        it.restart();
        it.wait(60).await;
        assert_eq!(it.members("a"), before, "the approved spec is restored");
    });
}

#[test]
fn a_pause_survives_gardenlet_replacing_the_annotations() {
    under_gardener(async |it| {
        it.perform(Action::Pause(0, true));
        it.wait(5).await;
        it.cluster().server.edit("etcds", "a", it.now, |etcd| {
            etcd["metadata"]["annotations"] = json!({ names::LEGACY_OPERATION: "reconcile" });
        });
        it.set_gate(true);
        it.wait(120).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
        assert_eq!(it.condition("a", "UpgradeComplete")["reason"], "Paused");
        it.perform(Action::Pause(0, false));
        it.wait(60).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
    });
}

#[test]
fn new_images_and_placement_arrive_with_the_reconcile_annotation() {
    under_gardener(async |it| {
        let before = it.members("a").1;
        it.cluster()
            .older_pods_stay
            .extend(["a", "b"].map(str::to_owned));
        it.deployment.sidecar_image = Some("example.org/druid:new");
        it.restart();
        it.wait(120).await;
        assert_eq!(it.members("a").1, before);
        assert_eq!(deleted_pods(&it.deploy(0, |_| {}).await).len(), 3);
        for pod in it.pod_specs("a") {
            assert_eq!(pod["containers"][1]["image"], "example.org/druid:new");
        }

        let tolerations = json!([{ "key": "zone", "operator": "Exists" }]);
        it.cluster().server.webhook_tolerations = Some(tolerations.clone());
        assert_eq!(deleted_pods(&it.deploy(0, |_| {}).await).len(), 3);
        for pod in it.pod_specs("a") {
            assert_eq!(pod["tolerations"], tolerations);
        }

        it.restart();
        assert!(deleted_pods(&it.deploy(0, |_| {}).await).is_empty());
    });
}

/// Replaces an operator that did not set druid's defaults for etcd, and then requests a reconcile.
async fn add_defaults_by_operator_upgrade(simulation: &mut Simulation) {
    let with_defaults = simulation.members("a");
    let revision = || simulation.get("statefulsets", "a")["status"]["updateRevision"].take();
    let new_revision = revision();
    simulation.remove_added_defaults("a");
    let old_revision = revision();
    assert_ne!(old_revision, new_revision);

    // The previous operator has recorded the revision that it rendered.
    let rename_revision = |object: &mut Value| {
        let text = object.to_string().replace(
            new_revision.as_str().unwrap(),
            old_revision.as_str().unwrap(),
        );
        *object = serde_json::from_str(&text).unwrap();
    };
    for (kind, name) in [("etcds", "a"), ("configmaps", &state::config_map_name("a"))] {
        simulation
            .cluster()
            .server
            .edit(kind, name, simulation.now, rename_revision);
    }

    simulation.restart();
    for _ in 0..60 {
        simulation.wait(1).await;
        assert!(simulation.is_deployed("a"), "{}", simulation.operation("a"));
    }
    assert_eq!(simulation.members("a"), with_defaults);

    simulation.deploy(0, |_| {}).await;
    simulation.wait(60).await;
    assert!(simulation.is_deployed("a"));
    assert_eq!(simulation.members("a"), with_defaults);
    for (pod, _) in with_defaults.1 {
        let pod = simulation.get("pods", &pod);
        assert_eq!(pod["metadata"]["labels"][names::REVISION], old_revision);
    }
}

#[test]
fn new_defaults_for_etcd_restart_no_member_and_keep_the_etcd_updated() {
    case(true, add_defaults_by_operator_upgrade);
    under_gardener(add_defaults_by_operator_upgrade);
}

#[test]
fn a_takeover_replaces_the_sidecars_on_pod_readiness_and_then_upgrades() {
    under_gardener(async |it| {
        let pods = it.cluster().listed("a");
        it.cluster().sidecars.foreign.extend(pods);
        it.wait(30).await;
        it.delete("configmaps", state::config_map_name("a"));
        it.left_by_etcd_druid("a", "v0.6.2");
        it.set_gate(true);
        let (before, leader) = (it.members("a").1, it.cluster().leader("a").cloned());
        it.wait(120).await;
        assert_eq!(it.members("a").1, before);

        let writes = it.deploy(0, |_| {}).await;
        let deleted = deleted_pods(&writes);
        assert_eq!((deleted.len(), Some(deleted[2])), (6, leader.as_deref()));
        let events = it.cluster().server.events.clone();
        let on_readiness = events.iter().filter(|it| it.contains("on pod readiness"));
        assert_eq!(on_readiness.count(), 3);
        assert_eq!(it.versions("a"), [NEXT; 3]);
    });
}

#[test]
fn the_existing_member_is_updated_before_members_are_added() {
    under_gardener(async |it| {
        it.cluster().older_pods_stay.insert("b".to_owned());
        let highly_available = |spec: &mut Value| {
            spec["replicas"] = json!(3);
            spec["labels"]["peers"] = json!("allowed");
        };
        let writes = it.deploy(1, highly_available).await;
        let scales =
            |it: &String| it.starts_with("PATCH statefulsets/b") && it.contains(r#""replicas":3"#);
        let (before, after) = writes.split_at(writes.iter().position(scales).unwrap());
        assert_eq!(deleted_pods(before), ["b-0"]);
        assert!(deleted_pods(after).is_empty());
        it.wait(5).await;
        assert_eq!(it.versions("b"), [BASE; 3]);
    });
}

#[test]
fn a_required_permission_that_is_missing_is_named_in_the_status() {
    under_gardener(async |it| {
        for (method, resource) in [(Method::GET, "pods"), (Method::DELETE, "pods")] {
            it.cluster().server.denied.push((method, resource));
            it.request_reconcile(0, |spec| {
                spec["labels"]["step"] = json!(it.now.as_second().to_string());
            });
            it.wait(60).await;
            let errors = it.errors("a");
            assert!(
                errors.contains("ERR_FORBIDDEN") && errors.contains("pod"),
                "{errors}"
            );
            it.cluster().server.denied.pop();
            it.deploy(0, |_| {}).await;
        }
    });
}

#[test]
fn an_invalid_state_config_map_stops_the_reconcile_and_is_reported() {
    under_gardener(async |it| {
        let before = it.members("a");
        let name = state::config_map_name("a");
        it.cluster().server.edit("configmaps", &name, it.now, |it| {
            it["data"]["state.json"] = json!("{");
        });
        it.request_reconcile(0, |spec| spec["etcd"]["quota"] = json!("7Gi"));
        it.wait(30).await;
        assert_eq!(it.members("a"), before);
        assert!(it.errors("a").contains(&name));
        it.delete("configmaps", name);
        assert_eq!(deleted_pods(&it.deploy(0, |_| {}).await).len(), 3);
    });
}

#[test]
fn a_rollout_reports_that_it_requires_our_crds() {
    under_gardener(async |it| {
        it.deployment.gate = None;
        it.perform(Action::Rollout(0, 10));
        it.wait(120).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
        assert!(it.operation("a").to_string().contains("needs druid's CRDs"));
    });
}

#[test]
fn the_current_revision_advances_unless_a_webhook_would_outdate_the_pods() {
    for tolerations in [None, Some(json!([{ "key": "zone", "operator": "Exists" }]))] {
        under_gardener(async |it| {
            it.set_gate(true);
            it.request_reconcile(0, |_| {});
            it.until_halfway().await;
            it.cluster()
                .server
                .webhook_tolerations
                .clone_from(&tolerations);
            it.wait(60).await;
            let set = it.get("statefulsets", "a");
            assert_eq!(set["spec"]["updateStrategy"]["type"], "OnDelete");
            assert_eq!(
                set["status"]["currentRevision"] == set["status"]["updateRevision"],
                tolerations.is_none()
            );
            assert!(it.is_deployed("a"));
        });
    }
}

#[test]
fn an_approval_ends_when_etcd_druid_writes_the_template() {
    under_gardener(async |it| {
        it.cluster()
            .server
            .edit("configmaps", "a-druid-state", it.now, |it| {
                let text = &mut it["data"]["state.json"];
                let mut stored: Value = serde_json::from_str(text.as_str().unwrap()).unwrap();
                stored["state"]["approvedVersion"] = json!(NEXT);
                *text = json!(stored.to_string());
            });
        it.left_by_etcd_druid("a", "v0.6.2");
        it.set_gate(true);
        it.wait(60).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
        assert!(
            it.operation("a")
                .to_string()
                .contains("3.5.27 waits for the annotation")
        );
    });
}
