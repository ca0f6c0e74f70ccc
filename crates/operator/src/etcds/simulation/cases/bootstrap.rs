//! The Etcd `c` is bootstrapped from the backup of `a`.

use druid_operator_core::etcds::{BASE, NEXT};
use druid_sidecar_core::backup_report::RESTORE;
use druid_sidecar_core::lease::START;
use serde_json::{Value, json};

use super::{Action, Simulation, case, seconds};

fn bootstrap() -> Value {
    let store = json!({ "provider": "S3", "container": "bucket", "prefix": "a", "secretRef": { "name": "source" } });
    json!({ "restore": { "store": store, "revision": 7 } })
}

impl Simulation {
    pub(super) fn put_object(&self, kind: &str, name: &str, object: Value) {
        let key = (kind.to_owned(), name.to_owned());
        self.cluster().server.put(key, object, self.now);
    }

    /// Creates the clone. Its first member needs a minute to start.
    fn create_clone(&self, edit: impl FnOnce(&mut Value)) {
        let mut spec = self.get("etcds", "a")["spec"].take();
        spec["backup"]["store"]["prefix"] = json!("c");
        spec["bootstrap"] = bootstrap();
        edit(&mut spec);
        self.cluster().volumes_from = self.now + seconds(60);
        self.cluster().older_pods_stay.insert("c".to_owned());
        self.put_object("secrets", "source", json!({ "metadata": {} }));
        let version = "druid.gardener.cloud/v1alpha1";
        self.put_object(
            "etcds",
            "c",
            json!({ "apiVersion": version, "kind": "Etcd", "metadata": {}, "spec": spec }),
        );
    }

    fn annotate_lease(&self, name: &str, value: &str) {
        self.cluster().server.edit("leases", "c-0", self.now, |it| {
            it["metadata"]["annotations"][name] = json!(value);
        });
    }

    fn uses_source(&self, etcd: &str) -> bool {
        let all = [
            self.get("statefulsets", etcd),
            self.get("pods", &format!("{etcd}-0")),
        ];
        all.iter()
            .any(|it| it["spec"].to_string().contains("source-"))
    }

    /// Plays the first member's sidecar, and waits for the first sign of readiness.
    async fn await_clone(&mut self, members: usize) {
        let report = json!({
            "reason": "Clone", "point": { "timeline": "1", "revision": 7 }, "bumpedTo": 1_000_000_007, "at": self.now,
        });
        let deadline = self.now + seconds(300);
        while self.get("etcds", "c")["status"]["ready"] != true
            && ["Ready", "AllMembersReady"]
                .iter()
                .all(|it| self.condition("c", it)["status"] != "True")
        {
            assert!(
                self.now < deadline,
                "{:#}",
                self.get("etcds", "c")["status"]
            );
            assert!(self.members("c").1.len() <= 1 || !self.uses_source("c"));
            if self.get("leases", "c-0")["metadata"]["annotations"][RESTORE].is_null() {
                self.annotate_lease(RESTORE, &report.to_string());
            }
            // A new operator of the simulation lists only `a` and `b`.
            self.operator
                .due
                .entry("c".to_owned())
                .or_insert(deadline.min(self.now + seconds(20)));
            self.advance(deadline).await.unwrap();
        }
        assert_eq!(
            (self.versions("c").len(), self.uses_source("c")),
            (members, false)
        );
        assert_eq!(
            self.get("etcds", "c")["status"]["bootstrap"],
            json!({ "phase": "Completed", "revision": 7, "timeline": "1" })
        );
    }

    async fn assert_no_writes(&mut self) {
        let before = self.operator.connection.writes().len();
        self.cluster().server.changed.insert("c".to_owned());
        self.wait(10).await;
        assert_eq!(self.operator.connection.writes()[before..], [""; 0]);
    }

    fn count_events(&self, text: &str) -> usize {
        self.cluster()
            .server
            .events
            .iter()
            .filter(|it| it.contains(text))
            .count()
    }
}

#[test]
fn a_clone_is_ready_only_at_its_size_and_never_uses_the_source_again() {
    for (members, is_restricted) in [(1, false), (3, true), (5, false)] {
        case(!is_restricted, async |it| {
            if is_restricted {
                it.perform(Action::GardenerRole);
                it.perform(Action::BlockNetwork);
            }
            it.create_clone(|spec| spec["replicas"] = json!(members));
            it.wait(5).await;
            assert!(it.uses_source("c"));
            it.await_clone(members).await;
            it.wait(30).await;
            it.restart();
            it.assert_no_writes().await;
            assert_eq!(it.count_events("Restored revision 7"), 1);

            it.delete("secrets", "source".to_owned());
            it.delete("statefulsets", "c".to_owned());
            for ordinal in 0..members {
                it.delete("leases", format!("c-{ordinal}"));
            }
            it.cluster()
                .server
                .edit("etcds", "c", it.now, |etcd| etcd["status"] = json!({}));
            it.wait(30).await;
            assert_eq!(
                (it.versions("c").len(), it.uses_source("c")),
                (members, false)
            );

            let before = it.members("c");
            it.edit_new_etcd(|spec| spec["bootstrap"] = Value::Null);
            it.wait(30).await;
            assert_eq!(
                (it.members("c"), it.errors("c")),
                (before, "null".to_owned())
            );
            assert_eq!(it.condition("c", "Bootstrapped")["status"], "True");
        });
    }
}

#[test]
#[ignore = "slow: crashes and stalls the operator at each of 45 points of a clone"]
fn a_clone_survives_a_crash_or_a_stall_of_the_operator_at_any_point() {
    for fault in (1..=45).flat_map(|it| [Action::Die(it), Action::Hang(it * 3, 3)]) {
        case(true, async |it| {
            it.create_clone(|_| {});
            it.cluster().volumes_from = it.now;
            it.perform(fault);
            it.await_clone(3).await;
            it.wait(30).await;
            assert_eq!(it.versions("c"), [BASE; 3], "{fault:?}");
        });
    }
}

#[test]
fn a_refused_restore_is_reported_and_can_be_corrected() {
    case(false, async |it| {
        it.create_clone(|spec| spec["bootstrap"]["restore"]["revision"] = json!(999));
        it.wait(5).await;
        it.annotate_lease(START, "revision 999 is unreachable");
        it.wait(5).await;
        for kind in ["Bootstrapped", "AllMembersReady"] {
            assert!(
                it.condition("c", kind)
                    .to_string()
                    .contains("c-0: revision 999")
            );
        }
        assert_eq!(it.count_events("revision 999"), 1);
        it.assert_no_writes().await;

        it.edit_new_etcd(|spec| spec["bootstrap"] = Value::Null);
        it.wait(5).await;
        assert!(it.errors("c").contains("was removed") && it.uses_source("c"));

        // The simulation gives every pod data, but this member has none.
        it.cluster().data.remove("c-0");
        it.edit_new_etcd(|spec| {
            spec["bootstrap"] = bootstrap();
            spec["upgrade"]["enabled"] = json!(true);
        });
        it.wait(5).await;
        assert!(
            it.get("pods", "c-0")
                .to_string()
                .contains("--bootstrap-revision=7")
        );
        it.await_clone(3).await;
        assert_eq!(it.versions("c"), [NEXT; 3]);
    });
}

#[test]
fn a_future_time_is_refused_before_anything_is_created() {
    case(true, async |it| {
        it.create_clone(|spec| {
            spec["bootstrap"]["restore"]["revision"] = Value::Null;
            spec["bootstrap"]["restore"]["time"] = json!("2099-01-01T00:00:00Z");
        });
        let before = it.cluster().server.objects.len();
        it.wait(5).await;
        let errors = it.errors("c");
        assert!(errors.contains("2099"), "{errors}");
        assert_eq!(it.cluster().server.objects.len(), before);
        it.assert_no_writes().await;
        it.edit_new_etcd(|spec| spec["bootstrap"] = bootstrap());
        it.await_clone(3).await;
    });
}

#[test]
fn a_recreated_clone_starts_all_members_on_its_pvcs() {
    case(true, async |it| {
        it.put_object("persistentvolumeclaims", "c-c-1", json!({ "metadata": {} }));
        it.create_clone(|_| {});
        it.wait(30).await;

        assert_eq!(it.get("statefulsets", "c")["spec"]["replicas"], 3);
        assert!(!it.uses_source("c") && it.errors("c") == "null");
        assert_eq!(
            it.condition("c", "Bootstrapped")["reason"],
            "BootstrapSkipped"
        );
    });
}

#[test]
fn a_single_member_is_restored_beside_the_pvc_of_a_removed_member() {
    case(true, async |it| {
        it.put_object("persistentvolumeclaims", "c-c-1", json!({ "metadata": {} }));
        it.create_clone(|spec| spec["replicas"] = json!(1));
        it.wait(30).await;

        assert!(it.uses_source("c"));
    });
}

#[test]
fn an_existing_etcd_ignores_the_field() {
    case(true, async |it| {
        let before = it.members("a");
        for (field, reason) in [
            (bootstrap(), json!("BootstrapSkipped")),
            (Value::Null, Value::Null),
        ] {
            it.edit(0, |etcd| etcd["spec"]["bootstrap"] = field);
            it.wait(30).await;
            assert_eq!(it.members("a"), before);
            assert!(!it.uses_source("a") && it.errors("a") == "null");
            assert_eq!(it.condition("a", "Bootstrapped")["reason"], reason);
        }
    });
}

#[test]
fn a_clone_completes_although_its_upgrades_are_paused() {
    case(true, async |it| {
        it.create_clone(|spec| spec["upgrade"]["paused"] = json!(true));
        it.wait(5).await;
        it.await_clone(3).await;
    });
}

#[test]
fn a_clone_that_is_recreated_with_another_revision_is_refused() {
    case(true, async |it| {
        it.create_clone(|spec| spec["replicas"] = json!(1));
        it.await_clone(1).await;
        it.delete("etcds", "c".to_owned());
        it.wait(30).await;

        it.create_clone(|spec| {
            spec["replicas"] = json!(1);
            spec["bootstrap"]["restore"]["revision"] = json!(8);
        });
        it.wait(90).await;
        let errors = it.errors("c");
        assert!(errors.contains("spec.bootstrap differs"), "{errors}");
        assert!(it.get("statefulsets", "c").is_null());

        it.edit_new_etcd(|spec| spec["bootstrap"] = Value::Null);
        it.wait(90).await;
        assert_eq!(it.get("etcds", "c")["status"]["ready"], true);
    });
}
