//! Limits the number of concurrent upgrades. An upgrade that makes no progress releases its slot.

use std::collections::VecDeque;

use druid_upgrade::Step;

/// The running upgrades, and the queue for a slot.
#[derive(Clone, Debug)]
pub struct UpgradeSlots<K> {
    limit: usize,
    running: Vec<K>,
    waiting: VecDeque<K>,
}

/// The progress of an upgrade that requests a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeProgress {
    /// No member has been restarted.
    Nothing,
    /// The members run mixed versions, so the upgrade goes to the front of the queue.
    Halfway,
    /// A member is restarting, so the upgrade continues even beyond the limit.
    Replacing,
}

impl<K: Clone + PartialEq> UpgradeSlots<K> {
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            running: Vec::new(),
            waiting: VecDeque::new(),
        }
    }

    /// Returns whether `etcd` holds a slot now. Otherwise it is queued, and [`Self::release`] returns it when a slot is
    /// free.
    pub fn acquire(&mut self, etcd: &K, progress: UpgradeProgress) -> bool {
        if self.running.contains(etcd) {
            return true;
        }
        if progress == UpgradeProgress::Replacing || self.running.len() < self.limit {
            self.waiting.retain(|it| it != etcd);
            self.running.push(etcd.clone());
            return true;
        }
        if !self.waiting.contains(etcd) {
            match progress {
                UpgradeProgress::Halfway => self.waiting.push_front(etcd.clone()),
                UpgradeProgress::Nothing | UpgradeProgress::Replacing => {
                    self.waiting.push_back(etcd.clone());
                }
            }
        }
        false
    }

    /// Releases the slot or queue position of `etcd`. Returns the next Etcd in the queue if a slot is free.
    #[must_use = "nobody else tells it"]
    pub fn release(&mut self, etcd: &K) -> Option<K> {
        self.running.retain(|it| it != etcd);
        self.waiting.retain(|it| it != etcd);
        if self.running.len() < self.limit {
            self.waiting.pop_front()
        } else {
            None
        }
    }
}

/// Returns whether an upgrade is progressing, and so keeps its slot. `is_replacing` is set while a member restarts.
pub fn is_progressing(step: &Step, is_replacing: bool) -> bool {
    match step {
        Step::Observe(_) | Step::Act(_) => true,
        Step::Wait(wait) => is_replacing || !wait.overdue && !wait.why.is_requested_pause(),
        Step::Done | Step::Refuse(_) | Step::Halt(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_slot_goes_to_a_half_finished_upgrade_first() {
        let mut slots = UpgradeSlots::new(1);
        assert!(slots.acquire(&'a', UpgradeProgress::Nothing));
        assert!(slots.acquire(&'a', UpgradeProgress::Nothing));
        for etcd in ['b', 'c', 'b'] {
            assert!(!slots.acquire(&etcd, UpgradeProgress::Nothing));
        }
        assert!(!slots.acquire(&'d', UpgradeProgress::Halfway));
        // A member that is down cannot wait.
        assert!(slots.acquire(&'e', UpgradeProgress::Replacing));
        assert_eq!(slots.release(&'e'), None);
        assert_eq!(slots.release(&'a'), Some('d'));
        assert!(slots.acquire(&'d', UpgradeProgress::Halfway));
        // An Etcd that has left the queue is skipped.
        assert_eq!(slots.release(&'b'), None);
        assert_eq!(slots.release(&'d'), Some('c'));
        assert_eq!(slots.release(&'d'), None);
    }

    #[test]
    fn a_limit_of_zero_starts_no_upgrade() {
        let mut slots = UpgradeSlots::new(0);
        assert!(!slots.acquire(&'a', UpgradeProgress::Nothing));
        assert_eq!(slots.release(&'b'), None);
        assert!(slots.acquire(&'a', UpgradeProgress::Replacing));
    }
}
