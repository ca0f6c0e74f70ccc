//! Measures the tests of a process from its output, because the stable test harness reports no durations.
//!
//! The harness starts the tests in the order of its listing: one per thread, and the next whenever one ends. A duration
//! includes the wait for a shared fixture.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub(super) struct TestDurations {
    queued: VecDeque<String>,
    /// The start of each running test, since the start of the process.
    running: BTreeMap<String, Duration>,
    pub(super) finished: Vec<(Duration, String)>,
}

impl TestDurations {
    pub(super) fn new(tests: &[String], threads: usize) -> Self {
        let (first, later) = tests.split_at(threads.min(tests.len()));
        Self {
            queued: later.iter().cloned().collect(),
            running: first
                .iter()
                .map(|it| (it.clone(), Duration::ZERO))
                .collect(),
            finished: Vec::new(),
        }
    }

    /// Returns the tests that have started and not ended.
    pub(super) fn running(&self) -> Vec<String> {
        self.running.keys().cloned().collect()
    }

    /// Reads a complete line of output.
    pub(super) fn observe(&mut self, line: &str, now: Duration) {
        let ended = line
            .split_once(" ... ")
            .and_then(|(before, _)| before.rsplit_once("test "));
        // A test that must panic has a remark after its name.
        let name = ended.and_then(|(_, name)| name.split(' ').next());
        if let Some((test, started)) = name.and_then(|it| self.running.remove_entry(it)) {
            self.finished.push((now.saturating_sub(started), test));
            self.running
                .extend(self.queued.pop_front().map(|it| (it, now)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queued_test_starts_when_another_ends() {
        let mut durations = TestDurations::new(&["a", "b", "c"].map(str::to_owned), 2);
        for (line, second) in [
            ("test b ... ok", 2),
            ("test c - should panic ... ok", 5),
            ("test a has been running for over 60 seconds", 60),
            ("test a ... FAILED", 70),
        ] {
            durations.observe(line, Duration::from_secs(second));
        }
        let found = durations
            .finished
            .iter()
            .map(|(took, test)| (took.as_secs(), test.as_str()));
        assert_eq!(found.collect::<Vec<_>>(), [(2, "b"), (3, "c"), (70, "a")]);
    }
}
