//! Limits how many upgrades run at once. One that does not progress gives its slot to another.

use std::collections::VecDeque;

use crate::upgrade::Step;

/// The upgrades that are under way, and those that wait for one of them to be over.
#[derive(Clone, Debug)]
pub struct UpgradeSlots<K> {
    most: usize,
    under_way: Vec<K>,
    waiting: VecDeque<K>,
}

/// How far the upgrade that asks for a slot is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeProgress {
    /// None of its members was touched.
    Nothing,
    /// Some members run another release than others.
    Halfway,
    /// A member is being replaced: it cannot wait.
    Replacing,
}

impl<K: Clone + PartialEq> UpgradeSlots<K> {
    /// So many at once.
    pub fn new(most: usize) -> Self {
        Self {
            most,
            under_way: Vec::new(),
            waiting: VecDeque::new(),
        }
    }

    /// Whether this one may go on now. If not, [`UpgradeSlots::leave`] names it when it may.
    pub fn enter(&mut self, who: &K, begun: UpgradeProgress) -> bool {
        if self.under_way.contains(who) {
            return true;
        }
        if begun == UpgradeProgress::Replacing || self.under_way.len() < self.most {
            self.waiting.retain(|it| it != who);
            self.under_way.push(who.clone());
            return true;
        }
        if !self.waiting.contains(who) {
            match begun {
                UpgradeProgress::Halfway => self.waiting.push_front(who.clone()),
                UpgradeProgress::Nothing | UpgradeProgress::Replacing => {
                    self.waiting.push_back(who.clone());
                }
            }
        }
        false
    }

    /// This one does not move, or has arrived. Returns who may go on instead.
    #[must_use = "nobody else tells it"]
    pub fn leave(&mut self, who: &K) -> Option<K> {
        self.under_way.retain(|it| it != who);
        self.waiting.retain(|it| it != who);
        if self.under_way.len() < self.most {
            self.waiting.pop_front()
        } else {
            None
        }
    }
}

/// Whether an upgrade moves, and so needs its place. `is_replacing`: a member is.
pub fn moves(step: &Step, is_replacing: bool) -> bool {
    match step {
        Step::Observe(_) | Step::Act(_) => true,
        Step::Wait(wait) => is_replacing || !wait.overdue && !wait.why.is_for_a_person(),
        Step::Done | Step::Refuse(_) | Step::Halt(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_waits_is_named_when_another_leaves_and_one_that_is_halfway_first() {
        let mut slots = UpgradeSlots::new(1);
        assert!(slots.enter(&'a', UpgradeProgress::Nothing));
        assert!(slots.enter(&'a', UpgradeProgress::Nothing));
        for who in ['b', 'c', 'b'] {
            assert!(!slots.enter(&who, UpgradeProgress::Nothing));
        }
        assert!(!slots.enter(&'d', UpgradeProgress::Halfway));
        // A member that is down cannot wait.
        assert!(slots.enter(&'e', UpgradeProgress::Replacing));
        assert_eq!(slots.leave(&'e'), None);
        assert_eq!(slots.leave(&'a'), Some('d'));
        assert!(slots.enter(&'d', UpgradeProgress::Halfway));
        // One that is gone is not named.
        assert_eq!(slots.leave(&'b'), None);
        assert_eq!(slots.leave(&'d'), Some('c'));
        assert_eq!(slots.leave(&'d'), None);
    }

    #[test]
    fn none_begins_where_none_may() {
        let mut slots = UpgradeSlots::new(0);
        assert!(!slots.enter(&'a', UpgradeProgress::Nothing));
        assert_eq!(slots.leave(&'b'), None);
        assert!(slots.enter(&'a', UpgradeProgress::Replacing));
    }
}
