//! Members that run although a recovery has ordered them to join.

use druid_sidecar_core::recovery::{Instruction, Order, OrderProgress};

use super::case;

#[test]
fn only_a_pod_with_an_unfollowed_join_is_deleted() {
    case(true, async |it| {
        let before = it.members("a").1;
        for (member, order, is_done) in [
            ("a-0", Order::Hold, false),
            ("a-1", Order::Join, true),
            ("a-2", Order::Join, false),
        ] {
            let instruction = Instruction::new("t", order);
            it.cluster().server.edit("leases", member, it.now, |lease| {
                let version = lease["metadata"]["resourceVersion"].as_str();
                let patch = Instruction::patch(Some(&instruction), version);
                json_patch::merge(lease, &patch);

                let progress = if is_done {
                    OrderProgress::Done
                } else {
                    OrderProgress::Failed { why: String::new() }
                };
                let report = instruction.report(progress).patch(lease).unwrap();
                json_patch::merge(lease, &report);
            });
        }
        it.restart();
        it.wait(5).await;
        let after = it.members("a").1;
        assert_eq!(
            before
                .iter()
                .map(|it| after.contains(it))
                .collect::<Vec<_>>(),
            [true, true, false]
        );
    });
}
