//! The operator gets the setting `secureDefaults` while the Etcd `a` runs without TLS.

use druid_sidecar_core::data_loss::DataPolicy;
use serde_json::{Value, json};

use super::{Action, Simulation, case};

impl Simulation {
    async fn enable_secure_defaults(&mut self) {
        self.deployment.secure_defaults = true;
        self.restart();
        self.wait(30).await;
    }

    fn uses_tls(&self, etcd: &str) -> bool {
        let pod = self.get("pods", &format!("{etcd}-0"));
        assert!(pod.is_object(), "{}", self.operation(etcd));
        pod["spec"]["volumes"].to_string().contains("-server-tls")
    }

    async fn create_smallest(&mut self) {
        self.create("c", json!({ "replicas": 1, "etcd": {} }));
        self.wait(30).await;
    }
}

#[test]
fn existing_etcd_keeps_plaintext_through_a_hibernation_and_a_recreation() {
    case(true, async |it| {
        let before = it.members("a");
        it.enable_secure_defaults().await;
        assert_eq!(it.members("a"), before);

        for replicas in [0, 3] {
            it.replicas(0, replicas);
            it.wait(30).await;
        }
        assert!(!it.uses_tls("a"));

        it.recreate(|_| {}).await;
        it.wait(30).await;
        assert!(!it.uses_tls("a"));
    });
}

#[test]
fn new_etcd_keeps_managed_tls_although_its_manifest_never_has_the_field() {
    case(true, async |it| {
        it.enable_secure_defaults().await;
        it.create_smallest().await;
        assert!(it.uses_tls("c"));
        let policy = DataPolicy::from_lease(&it.get("leases", "c-0"));
        assert_eq!(policy, DataPolicy::Protected);

        // `kubectl replace` removes the field.
        for replicas in [0, 1] {
            it.edit_new_etcd(|spec| {
                spec["tls"] = Value::Null;
                spec["replicas"] = json!(replicas);
            });
            it.wait(30).await;
        }
        assert!(it.uses_tls("c"));
        assert_eq!(it.operation("c")["state"], "Succeeded");

        it.delete("etcds", "c".to_owned());
        it.wait(30).await;
        assert!(it.get("pods", "c-0").is_null());
        it.create_smallest().await;
        assert!(it.uses_tls("c"));
    });
}

#[test]
fn explicit_plaintext_and_etcd_druids_crd_get_no_default() {
    for is_pruned in [false, true] {
        case(true, async |it| {
            it.install_crds(is_pruned);
            it.enable_secure_defaults().await;
            if is_pruned {
                it.create_smallest().await;
            } else {
                let spec = json!({ "replicas": 1, "etcd": {}, "tls": { "managed": false } });
                it.create("c", spec);
                it.wait(30).await;
            }
            assert!(!it.uses_tls("c"));
            assert_eq!(it.operation("c")["state"], "Succeeded");
        });
    }
}

#[test]
fn default_is_recorded_despite_a_crash_after_any_write() {
    for writes in 1..6 {
        case(true, async |it| {
            it.enable_secure_defaults().await;
            it.perform(Action::Die(writes));
            it.create_smallest().await;

            // A new operator of the simulation lists only `a` and `b`.
            it.cluster().server.changed.insert("c".to_owned());
            it.wait(30).await;
            let record = it.get("configmaps", "c-druid-origin")["data"]["origin.json"].take();
            assert_eq!(record, r#"{"hasManagedTls":true}"#, "{writes}");
            assert!(it.uses_tls("c"), "{writes}");
        });
    }
}
