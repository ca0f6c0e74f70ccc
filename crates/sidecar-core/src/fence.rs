//! Recognizes an etcd that runs on data which a recovery has replaced.
//!
//! A member with data starts even if its Lease is unreadable, so it can miss the order to join the recovered cluster. A
//! majority of such members would be a second cluster. The order stays in the Lease, so the sidecar stops etcd once it reads
//! the Lease again, and the operator deletes the pod if the sidecar does not.

use std::time::Duration;

use serde_json::Value;

use super::recovery::{Instruction, Order, OrderProgress, OrderReport};

/// The file that makes `start-etcd` stop etcd, relative to the data directory. Unlike `POST /stop`, it depends on
/// neither DNS nor certificates.
pub const MARKER: &str = "member/fenced";

/// How long a fenced etcd may take to stop before it is killed. It commits its database every 100 ms, and its WAL has every
/// acknowledged write. It would otherwise wait up to 7 s for its watches, and 7 s for a leadership transfer.
pub const GRACE_PERIOD: Duration = Duration::from_millis(500);

/// Returns the order in a member Lease unless it is reported as done. A sidecar reports that before etcd starts.
pub fn unfollowed_order(lease: &Value) -> Option<Order> {
    let instruction = Instruction::from_lease(lease).ok()??;
    let is_done = OrderReport::from_lease(lease).is_some_and(|report| {
        report.answers(&instruction) && report.progress == OrderProgress::Done
    });

    if is_done {
        None
    } else {
        Some(instruction.order)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::annotate;
    use crate::recovery::INSTRUCTION;

    #[test]
    fn only_the_report_of_the_same_task_ends_an_order() {
        let join = Instruction::new("t", Order::Join);
        let mut lease = Instruction::patch(Some(&join), None);
        assert_eq!(unfollowed_order(&lease), Some(Order::Join));
        let failed = OrderProgress::Failed { why: String::new() };
        for (progress, expected) in [(failed, Some(Order::Join)), (OrderProgress::Done, None)] {
            let report = join.report(progress).patch(&lease).unwrap();
            annotate(&mut lease, &report);
            assert_eq!(unfollowed_order(&lease), expected);
        }
        lease["metadata"]["annotations"][INSTRUCTION] =
            Instruction::new("later", Order::Join).to_text().into();
        assert_eq!(unfollowed_order(&lease), Some(Order::Join));
    }
}
