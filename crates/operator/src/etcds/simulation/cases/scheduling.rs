//! A scale-out with more pods than nodes, in which new pods take the nodes of recreated members.

use serde_json::json;

use super::super::{Action, Simulation};
use super::case;

impl Simulation {
    /// Scales `a` out to five members on this many nodes.
    pub(super) async fn stall_scale_out(&mut self, nodes: u16) {
        self.cluster().limit_nodes("a", nodes);
        self.scale(0, 5);
        self.wait(20).await;
        let scaling = self.condition("a", "ScaleOperationComplete");
        assert_eq!(scaling["reason"], "ScaleOutStalled");
    }

    /// Returns the ordinals of the running members of `a`.
    fn running(&self) -> Vec<u16> {
        let cluster = self.cluster();
        (0..5).filter(|it| cluster.up(&format!("a-{it}"))).collect()
    }

    pub(super) async fn assert_reverted(&mut self) {
        self.wait(60).await;
        assert_eq!(self.running(), [0, 1, 2], "{}", self.operation("a"));
        assert_eq!(self.cluster().listed("a").len(), 3);
        assert_eq!(self.members("a").1.len(), 3);
        let scaling = self.condition("a", "ScaleOperationComplete");
        assert_eq!(scaling["status"], "True", "{scaling}");
        assert_eq!(self.operation("a")["state"], "Succeeded");
    }
}

#[test]
fn a_stalled_scale_out_without_new_members_allows_drains_and_is_reverted() {
    case(true, async |it| {
        let members = it.members("a").1;
        it.stall_scale_out(3).await;
        let budget = it.get("poddisruptionbudgets", "a");
        assert_eq!(budget["spec"]["minAvailable"], 2);

        it.scale(0, 3);
        it.assert_reverted().await;
        assert_eq!(it.members("a").1, members);
    });
}

#[test]
fn displaced_members_get_their_nodes_back_and_the_scale_out_continues() {
    case(true, async |it| {
        it.stall_scale_out(3).await;
        it.perform(Action::DeletePod(0, 1));
        it.wait(5).await;
        assert_eq!(it.running(), [0, 2]);
        it.wait(25).await;
        assert_eq!(it.running(), [0, 1, 2]);
        assert_eq!(it.get("statefulsets", "a")["spec"]["replicas"], json!(5));
        it.cluster().limit_nodes("a", 5);
        it.wait(20).await;
        assert_eq!(it.running(), [0, 1, 2, 3, 4]);
    });
}

#[test]
fn a_revert_finishes_after_new_pods_have_cost_the_quorum() {
    for crashes_after in 0..6 {
        case(true, async |it| {
            it.stall_scale_out(3).await;
            it.perform(Action::DeletePod(0, 1));
            it.perform(Action::DeletePod(0, 2));
            it.wait(5).await;
            assert_eq!(it.running(), [0]);
            it.scale(0, 3);
            it.wait(4).await;
            if crashes_after > 0 {
                it.perform(Action::Die(crashes_after));
            }
            it.assert_reverted().await;
        });
    }
}

#[test]
fn a_revert_frees_a_node_although_a_new_member_has_joined() {
    case(true, async |it| {
        it.stall_scale_out(4).await;
        it.perform(Action::DeletePod(0, 1));
        it.wait(30).await;
        assert_eq!(it.running(), [0, 2, 4]);
        it.scale(0, 3);
        it.assert_reverted().await;
    });
}

#[test]
fn the_status_names_a_blocking_pvc_that_the_operator_may_not_delete() {
    case(true, async |it| {
        it.perform(Action::GardenerRole);
        it.stall_scale_out(3).await;
        it.perform(Action::DeletePod(0, 1));
        it.wait(50).await;
        assert!(it.operation("a").to_string().contains("PVC a-a-"));
        it.scale(0, 3);
        it.assert_reverted().await;
    });
}
