//! Tracks the deadlines that an assessment depends on.

use jiff::Timestamp;

/// The current time, and the earliest future deadline that was compared with it.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub now: Timestamp,
    next: Option<Timestamp>,
}

impl Timing {
    pub fn at(now: Timestamp) -> Self {
        Self { now, next: None }
    }

    /// Returns whether `moment` has passed, and otherwise records it as a deadline.
    pub fn passed(&mut self, moment: Timestamp) -> bool {
        let passed = self.now >= moment;
        if !passed && moment < Timestamp::MAX {
            self.next = Some(self.next.map_or(moment, |next| next.min(moment)));
        }
        passed
    }

    pub fn next(self) -> Option<Timestamp> {
        self.next
    }
}
