//! Starts garbage collection periodically.

use druid_util::duration::later;
use jiff::Timestamp;

use crate::snapshotter::shared::Shared;
use crate::snapshotter::{Action, Config};

#[derive(Debug)]
pub(super) struct GarbageCollection {
    /// `None` if garbage collection is disabled.
    pub(super) next: Option<Timestamp>,
    is_running: bool,
}

impl GarbageCollection {
    pub(super) fn new(config: &Config, now: Timestamp) -> Self {
        Self {
            next: config.collection_period.map(|period| later(now, period)),
            is_running: false,
        }
    }

    /// A run that is due during another run, or during a shutdown, is skipped.
    pub(super) fn start_if_due(&mut self, shared: &mut Shared, now: Timestamp) {
        let (Some(period), Some(next)) = (shared.config.collection_period, self.next) else {
            return;
        };
        if now < next {
            return;
        }

        self.next = Some(later(now, period));
        if !self.is_running && !shared.is_stopping() {
            self.is_running = true;
            shared.emit(Action::CollectGarbage);
        }
    }

    pub(super) fn on_collected(&mut self) {
        self.is_running = false;
    }
}
