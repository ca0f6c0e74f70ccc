//! Checks of the webhook, which the API server calls through its Service. The rollout test runs them.

use std::sync::Arc;

use serde_json::{Value, json};
use testbed::deploy;

use test_support::operator::namespace::Namespace;
use test_support::operator::{Operator, eventually};

/// Enables the webhook and adds `webhook.yaml`, as the manifests instruct.
pub(super) fn enable_webhook(objects: &mut Vec<Value>) {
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
    template["metadata"]["annotations"]["webhook"] = json!("enabled");
    objects.extend(deploy::webhook_objects());
}

/// Unregisters the webhook when dropped.
pub(super) struct WebhookGuard(pub(super) Arc<Operator>);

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

/// Asserts that a user cannot delete the objects of the Etcd `main`, also after the operator's pod is replaced.
pub(super) fn assert_users_are_denied(ns: &Namespace) {
    let forbidden = [
        ["delete", "statefulset", "main"],
        ["delete", "service", "main-client"],
        ["delete", "persistentvolumeclaim", "main-main-0"],
    ];
    for args in forbidden {
        assert!(is_denied(ns, &args), "{args:?}");
    }

    ns.operator.replace();
    for args in forbidden {
        eventually("it is denied again", || is_denied(ns, &args).then_some(()));
    }
}

/// Deletes all Etcds, and asserts that the operator and the garbage collector may delete their objects.
pub(super) fn assert_controllers_can_delete(ns: &Namespace) {
    ns.kubectl(&["delete", "etcds.druid.gardener.cloud", "--all"]);
    for kind in ["statefulsets", "services", "poddisruptionbudgets", "leases"] {
        eventually(kind, || ns.list(kind).is_empty().then_some(()));
    }
}
