//! Decides which test group starts next.

use super::group::{Group, INSTALLS_STORES, SHARED_NODE, SLOTS, ZONES};

/// The prefixes of the groups that start first, so that no long group runs alone at the end.
///
/// A group with several slots has to precede the groups with one, which otherwise take each slot as soon as it is free.
/// A node leaves other tests little CPU time, so the groups without short deadlines directly follow the nodes.
const START_FIRST: [&str; 11] = [
    INSTALLS_STORES,
    SHARED_NODE,
    ZONES,
    "operator simulation",
    "upgrade exhaustive",
    "backup lib",
    "rehearse lib",
    "druid rehearse",
    "druid providers",
    "operator lib",
    "etcd lib",
];

/// The groups that have not started, by descending priority.
pub(super) struct Queue(Vec<Group>);

impl Queue {
    pub(super) fn new(mut groups: Vec<Group>) -> Self {
        // Groups that occupy all slots run last, because the slots have to drain before they start.
        groups.sort_by_key(|group| (group.slots() == SLOTS, rank(group)));
        Self(groups)
    }

    pub(super) fn take_first_that_fits(&mut self, free_slots: usize) -> Option<Group> {
        let fits = |group: &Group| group.slots() <= free_slots;
        let index = self.0.iter().position(fits)?;
        Some(self.0.remove(index))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn rank(group: &Group) -> usize {
    let name = group.name();
    let listed = START_FIRST.iter().position(|it| name.starts_with(it));
    listed.unwrap_or(START_FIRST.len())
}

#[cfg(test)]
mod tests {
    use super::super::build::TestBinary;
    use super::*;

    #[test]
    fn a_group_that_waits_for_slots_does_not_block_smaller_ones() {
        let binary = TestBinary {
            directory: "/a/druid".into(),
            target: "integration".to_owned(),
            path: "/t/integration-1".into(),
        };
        let tests = "kill::timing::a kill::b operator_node::c operator_node::d";
        let reasons = "test operator_node::d ... ignored, slow: a kubelet\n";
        let mut queue = Queue::new(Group::split(&binary, tests.split(' '), reasons));
        let mut start = |free_slots| queue.take_first_that_fits(free_slots).map(|it| it.name());

        assert_eq!(start(SLOTS).unwrap(), "druid operator_node");
        assert_eq!(start(1).unwrap(), "druid kill");
        assert_eq!(start(1), None);
        assert_eq!(start(SLOTS).unwrap(), "druid operator_node slow");
        assert_eq!(start(SLOTS).unwrap(), "druid kill timing");
        assert!(queue.is_empty());
    }
}
