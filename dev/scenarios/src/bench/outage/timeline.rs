//! Divides a task into its phases, from the steps that `--wait` prints and the writes that were acknowledged.

use std::time::Duration;

use crate::bench::measure::seconds;

/// All times count from the start of the command.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    pub(super) steps: Vec<(Duration, String)>,
    pub(super) acknowledged: Vec<Duration>,
    /// When all members had rejoined.
    pub(super) ended: Duration,
}

impl Timeline {
    pub(super) const TABLE_HEADER: &str = "| Operation | Outage | Outage less 10 s, in P | Before the pods stop | Pods stop and \
        report | The seed restores | All members ready |\n|---|--:|--:|--:|--:|--:|--:|";

    pub(super) fn row(&self, name: &str, peer: Duration) -> String {
        let (last_write, first_write) = self.outage();
        let outage = first_write.saturating_sub(last_write);
        let beyond_allowance = outage.saturating_sub(Duration::from_secs(10));

        // A short step can pass unprinted, so a phase starts with any of its steps.
        let seeding = self.first_step(&["to serve", "to back up", "to restore", "to continue"]);
        let seeding = seeding.unwrap_or(first_write);
        let holding = self.first_step(&["to hold", "Replacing", "to stop", "to report"]);
        let holding = holding.unwrap_or(seeding);

        format!(
            "| {name} | {} | {:.1} | {} | {} | {} | {} |",
            seconds(outage),
            beyond_allowance.div_duration_f64(peer),
            seconds(holding),
            seconds(seeding.saturating_sub(holding)),
            seconds(first_write.saturating_sub(seeding)),
            seconds(self.ended),
        )
    }

    /// Returns the start and the end of the longest time without an acknowledged write.
    fn outage(&self) -> (Duration, Duration) {
        let starts = std::iter::once(Duration::ZERO).chain(self.acknowledged.iter().copied());
        let ends = self.acknowledged.iter().copied().chain([self.ended]);
        let longest = starts
            .zip(ends)
            .max_by_key(|(start, end)| end.saturating_sub(*start));
        longest.unwrap_or_default()
    }

    fn first_step(&self, phrases: &[&str]) -> Option<Duration> {
        let mut steps = self.steps.iter();
        let found = steps.find(|(_, step)| phrases.iter().any(|phrase| step.contains(phrase)));
        found.map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_is_the_longest_gap_and_starts_with_the_command_at_the_earliest() {
        let at = Duration::from_secs;
        let mut timeline = Timeline {
            steps: vec![
                (at(1), "Running a test restore of the backup".to_owned()),
                (at(3), "Waiting for the pods of main-0 to stop".to_owned()),
                (at(8), "Waiting for main-0 to serve".to_owned()),
            ],
            acknowledged: vec![at(20), at(21), at(24)],
            ended: at(30),
        };
        assert_eq!(
            timeline.row("Recovery", at(4)),
            "| Recovery | 20.0 s | 2.5 | 3.0 s | 5.0 s | 12.0 s | 30.0 s |"
        );

        timeline.acknowledged.insert(0, at(4));
        assert_eq!(timeline.outage(), (at(4), at(20)));
    }
}
