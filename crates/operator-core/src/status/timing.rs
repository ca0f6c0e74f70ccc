//! Tracks the deadlines that a status depends on.

use jiff::Timestamp;

/// The current time, and the earliest future deadline that was compared with it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    pub(super) now: Timestamp,
    next: Option<Timestamp>,
}

impl Timing {
    pub(super) fn at(now: Timestamp) -> Self {
        Self { now, next: None }
    }

    /// Returns whether `moment` has passed, and otherwise records it as a deadline.
    pub(super) fn passed(&mut self, moment: Timestamp) -> bool {
        let passed = self.now >= moment;
        if !passed && moment < Timestamp::MAX {
            self.next = Some(self.next.map_or(moment, |next| next.min(moment)));
        }
        passed
    }

    pub(super) fn next(self) -> Option<Timestamp> {
        self.next
    }
}
