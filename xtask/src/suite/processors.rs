//! How busy the processors are, and with what.

use std::time::Duration;

/// How long they have been busy and idle since the machine began, in ticks of all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ticks {
    idle: u64,
    all: u64,
}

impl Ticks {
    /// Nothing where the system has no `/proc/stat`.
    pub(crate) fn now() -> Option<Self> {
        Self::read(&std::fs::read_to_string("/proc/stat").ok()?)
    }

    /// What is done for somebody who said `nice` can wait, and counts as idle.
    fn read(text: &str) -> Option<Self> {
        let numbers: Vec<u64> = text
            .lines()
            .next()?
            .strip_prefix("cpu ")?
            .split_whitespace()
            .map_while(|word| word.parse().ok())
            .collect();
        // user, nice, system, idle, iowait, ...
        let [_, nice, _, idle, waiting, ..] = numbers[..] else {
            return None;
        };
        Some(Self {
            idle: nice + idle + waiting,
            // Later ones are parts of the first two.
            all: numbers.iter().take(8).sum(),
        })
    }

    /// Which part of the time since then nobody needed them.
    pub(crate) fn idle_since(self, before: Self) -> f64 {
        let all = self.all.saturating_sub(before.all);
        if all == 0 {
            return 0.0;
        }
        #[expect(clippy::cast_precision_loss, reason = "a few seconds")]
        let part = self.idle.saturating_sub(before.idle) as f64 / all as f64;
        part
    }
}

/// For how long a process was given one, with all that it has waited for.
pub(crate) fn used_by(process: u32) -> Option<Duration> {
    read_used(&std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?)
}

fn read_used(text: &str) -> Option<Duration> {
    // The name of the program is between brackets, and may have any in it.
    let (_, rest) = text.rsplit_once(')')?;
    let own_and_waited_for = rest.split_whitespace().skip(11).take(4);
    let ticks: u64 = own_and_waited_for
        .map_while(|it| it.parse::<u64>().ok())
        .sum();
    // A hundred a second, whatever the kernel counts in.
    Some(Duration::from_millis(ticks * 10))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_idle_part_is_what_nobody_needed() {
        let before = Ticks::read("cpu  100 10 50 800 40 0 0 0 7 0\ncpu0 1").unwrap();
        let after = Ticks::read("cpu  160 20 60 810 50 0 0 0 9 0\n").unwrap();
        assert!((after.idle_since(before) - 0.3).abs() < 1e-9);
        assert!(before.idle_since(before).abs() < 1e-9);
        assert_eq!(Ticks::read("intr 1 2"), None);
    }

    #[test]
    fn what_a_process_has_waited_for_is_its_own() {
        let output = "7 (a) b) S 1 7 7 0 -1 4194304 100 200 0 0 150 50 900 100 20 0 1 0 5 6 7";
        assert_eq!(read_used(output), Some(Duration::from_secs(12)));
        assert_eq!(read_used("7"), None);
    }
}
