//! Members that a recovery has ordered to join.

use druid_operator_core::arbiter::Activity;
use druid_sidecar_core::recovery::{Instruction, Order, OrderProgress};

use super::{Simulation, case};

impl Simulation {
    fn report_order(&self, member: &str, instruction: &Instruction, is_done: bool) {
        let server = &mut self.cluster().server;
        server.edit("leases", member, self.now, |lease| {
            let version = lease["metadata"]["resourceVersion"].as_str();
            let patch = Instruction::patch(Some(instruction), version);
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

    fn has_instruction(&self, member: &str) -> bool {
        let lease = self.get("leases", member);
        Instruction::from_lease(&lease).unwrap().is_some()
    }
}

#[test]
fn only_a_pod_with_an_unfollowed_join_is_deleted() {
    case(true, async |it| {
        let before = it.members("a").1;
        for (member, order, is_done) in [
            ("a-0", Order::Hold, false),
            ("a-1", Order::Join, true),
            ("a-2", Order::Join, false),
        ] {
            it.report_order(member, &Instruction::new("t", order), is_done);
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
        assert!(it.has_instruction("a-0") && it.has_instruction("a-2"));
    });
}

#[test]
fn join_is_removed_once_it_was_followed_and_its_task_has_ended() {
    case(true, async |it| {
        // Any unfinished task stands for the recovery here.
        let name = it.cluster().create_task("a", Activity::Maintenance);
        let task = it.get("etcdopstasks", &name);
        let running = task["metadata"]["uid"].as_str().unwrap();

        it.report_order("a-0", &Instruction::new("deleted", Order::Join), true);
        it.report_order("a-1", &Instruction::new(running, Order::Join), true);
        it.restart();
        it.wait(2).await;

        assert!(!it.has_instruction("a-0"));
        assert!(it.has_instruction("a-1"));
    });
}
