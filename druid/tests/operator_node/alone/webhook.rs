//! The webhook, called by the API server through its Service.

use std::sync::Arc;

use serde_json::{Value, json};
use testbed::deploy;

use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, enabled};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, Operator, eventually};

/// Enables the webhook and adds `webhook.yaml`, as the manifests instruct.
fn enable_webhook(objects: &mut Vec<Value>) {
    let named = |objects: &mut [Value], kind: &str, name: &str| -> usize {
        let mut all = objects.iter();
        all.position(|it| it["kind"] == kind && it["metadata"]["name"] == name)
            .unwrap()
    };
    let map = named(objects, "ConfigMap", "druid-config");
    let off = "etcdComponentProtection:\n    enabled: false";
    let text = objects[map]["data"]["config.yaml"].as_str().unwrap();
    assert!(text.contains(off), "{text}");
    let on = text.replace(off, "etcdComponentProtection:\n    enabled: true");
    objects[map]["data"]["config.yaml"] = json!(on);
    // The operator reads its configuration only at startup.
    let deployment = named(objects, "Deployment", "druid");
    let template = &mut objects[deployment]["spec"]["template"];
    template["metadata"]["annotations"]["checksum/config"] = json!("protected");
    objects.extend(deploy::webhook_objects());
}

/// Unregisters the webhook when dropped.
struct WebhookGuard(Arc<Operator>);

impl Drop for WebhookGuard {
    fn drop(&mut self) {
        let delete = ["delete", "validatingwebhookconfiguration", "druid-webhook"];
        let _ = self.0.cluster.try_kubectl(&delete);
    }
}

/// Returns whether the webhook denies the command because the object belongs to an Etcd.
fn is_denied(ns: &Namespace, args: &[&str]) -> bool {
    let of = ["--namespace", ns.name];
    let output = ns.operator.cluster.try_kubectl(&[&of[..], args].concat());
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{args:?} was done");
    let denied = text.contains("denied the request") && text.contains("belongs to Etcd");
    if !denied {
        eprintln!("{args:?}: {text}");
    }
    denied
}

#[test]
fn the_webhook_admits_kubernetes_controllers_and_denies_users() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "protected");
    let asked = WebhookGuard(Arc::clone(&ns.operator));
    ns.operator.install_with(false, enable_webhook);
    ns.ready("main", &ns.spec("main"));
    let forbidden = [
        ["delete", "statefulset", "main"],
        ["delete", "service", "main-client"],
        ["delete", "persistentvolumeclaim", "main-main-0"],
    ];
    for args in forbidden {
        assert!(is_denied(&ns, &args), "{args:?}");
    }
    // The webhook must admit every request of a rolling update.
    let writer = Writer::start(Address::plain(ns.client("main")));
    ns.patch("main", &enabled(true));
    ns.await_phase("main", 1, NEW, "Succeeded");
    writer.finish();
    // A replacement pod serves the webhook too.
    ns.operator.replace();
    for args in forbidden {
        eventually("it is denied again", || is_denied(&ns, &args).then_some(()));
    }
    // The operator and the garbage collector may delete the Etcd's objects.
    ns.kubectl(&["delete", "etcds.druid.gardener.cloud", "main"]);
    for kind in ["statefulsets", "services", "poddisruptionbudgets", "leases"] {
        eventually(kind, || ns.list(kind).is_empty().then_some(()));
    }
    drop(asked);
    ns.operator.install(false);
}
