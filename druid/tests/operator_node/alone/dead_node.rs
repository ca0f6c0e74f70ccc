//! Recovery after two of three volumes are lost, while one affected pod is on an unresponsive node where its etcd might
//! still be running.

use serde_json::json;

use crate::operator_node::recovery::{
    TIMEOUT, await_end, await_free, await_loss, await_recovered, destroy, leader, others, recover,
};
use crate::operator_node::tasks::succeeded;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, text};
use test_support::operator::writer::Writer;
use test_support::operator::{Operator, eventually};
use test_support::wait::within;

/// A Node object without a kubelet.
struct Dead<'a> {
    ns: &'a Namespace,
    /// The name of the working node.
    other: String,
}

const NAME: &str = "dead";

impl<'a> Dead<'a> {
    /// Creates the dead node, and recreates the pod on it, where it never starts.
    fn with_pod(ns: &'a Namespace, pod: &str) -> Self {
        let all = ns.list("nodes");
        let other = text(&all[0]["metadata"]["name"]);
        let dead = Self { ns, other };
        dead.ns.kubectl(&["cordon", &dead.other]);
        // A node without a kubelet is schedulable only for its grace period, which the deletion can exceed.
        ns.kubectl(&["delete", "pod", pod]);
        let node = json!({
            "apiVersion": "v1", "kind": "Node", "metadata": { "name": NAME },
        });
        ns.operator.cluster.apply(&[node]);
        let capacity = json!({ "cpu": "8", "memory": "16Gi", "pods": "100" });
        let status = json!({ "status": {
            "capacity": capacity, "allocatable": capacity,
            "conditions": [{ "type": "Ready", "status": "True" }],
        } });
        let patch = [
            "patch",
            "node",
            NAME,
            "--subresource=status",
            "--type=merge",
        ];
        ns.kubectl(&[&patch[..], &["--patch", &status.to_string()]].concat());
        eventually("the pod is on the dead node", || {
            let pods = ns.member_pods();
            let pod = pods.iter().find(|it| it["metadata"]["name"] == pod)?;
            (pod["spec"]["nodeName"] == NAME).then_some(())
        });
        // The scheduler would prefer the empty node for the pods that the recovery recreates.
        ns.kubectl(&["cordon", NAME]);
        ns.kubectl(&["uncordon", &dead.other]);
        dead
    }

    /// Deletes the Node, as an administrator would after a permanent failure.
    fn is_given_up(&self) {
        self.ns.kubectl(&["delete", "node", NAME]);
    }
}

impl Drop for Dead<'_> {
    fn drop(&mut self) {
        let cluster = &self.ns.operator.cluster;
        let _ = cluster.try_kubectl(&["uncordon", &self.other]);
        let _ = cluster.try_kubectl(&["delete", "node", NAME, "--ignore-not-found"]);
    }
}

#[test]
#[ignore = "slow: a pod stays Terminating without its kubelet, until Kubernetes collects it with its Node"]
fn a_pod_on_an_unresponsive_node_fails_recovery_until_the_node_is_deleted() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "deadnode");
    ns.ready("main", &ns.spec("main"));
    let writer = Writer::start(Address::plain(ns.client("main")));
    let survivor = leader(&ns);
    let lost = others(&survivor);
    destroy(&ns, &lost);
    await_loss(&ns);
    let dead = Dead::with_pod(&ns, lost[0]);

    recover(&ns, "early", &json!({ "scaleDownTimeout": "45s" }));
    let output = await_end(&ns, "early", "Failed", "ERR_MEMBERS_NOT_HELD");
    assert!(
        output.contains(lost[0]) && output.contains("Node"),
        "{output}"
    );
    assert!(!output.contains(&survivor), "{output}");
    await_free(&ns);

    dead.is_given_up();
    recover(&ns, "recover", &json!({}));
    // Kubernetes takes more than a minute to delete the pod of a deleted Node.
    let status = within(TIMEOUT, "the recovery succeeds", || {
        succeeded(&ns, "recover")
    });
    assert_eq!(
        text(&status["result"]["recoveredFrom"]),
        survivor,
        "{status:#}"
    );
    await_recovered(&ns);
    writer.finish();
}
