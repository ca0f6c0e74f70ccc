//! Reports the progress, the rate and the remaining time of a long transfer.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use druid_common::output;
use druid_common::terminal::Mode;
use druid_util::units;

use indicatif::{ProgressBar, ProgressStyle};

/// The interval between two lines. A shorter operation prints nothing.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
const BAR_INTERVAL: Duration = Duration::from_millis(100);

/// Where progress is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// A progress bar if standard error is a terminal, and lines otherwise.
    Stderr,
    Log,
    Hidden,
}

/// Measures consecutive stages. Several threads can add to one stage. Dropping the meter removes its progress bar.
#[derive(Debug)]
pub struct Meter {
    channel: Channel,
    bar: Option<ProgressBar>,
    stage: Mutex<Stage>,
}

#[derive(Debug)]
struct Stage {
    activity: &'static str,
    done: u64,
    total: Option<u64>,
    started: Instant,
    reported: Instant,
}

impl Meter {
    pub fn new(channel: Channel) -> Self {
        let has_bar = channel == Channel::Stderr && Mode::detect() == Mode::Live;
        let style = ProgressStyle::with_template("{bar:20} {wide_msg}").ok();
        let style = style.filter(|_| has_bar);
        Self {
            channel,
            bar: style.map(|it| ProgressBar::no_length().with_style(it)),
            stage: Mutex::new(Stage::new("starting", None)),
        }
    }

    /// Starts a stage of `total` bytes, if the size is known.
    pub fn start(&self, activity: &'static str, total: Option<u64>) {
        let mut stage = self.stage();
        // The interval continues, or a series of short stages would never be reported.
        *stage = Stage {
            reported: stage.reported,
            ..Stage::new(activity, total)
        };
    }

    pub fn add(&self, bytes: u64) {
        let mut stage = self.stage();
        stage.done = stage.done.saturating_add(bytes);
        let interval = self.bar.as_ref().map_or(LINE_INTERVAL, |_| BAR_INTERVAL);
        let Some(text) = stage.report_if_due(Instant::now(), interval) else {
            return;
        };
        match (&self.bar, self.channel) {
            (Some(bar), _) => {
                bar.update(|it| {
                    it.set_len(stage.total.unwrap_or(u64::MAX));
                    it.set_pos(stage.done);
                });
                bar.set_message(text);
            }
            (None, Channel::Stderr) => output::eprint_line(text),
            (None, Channel::Log) => tracing::info!("{text}"),
            (None, Channel::Hidden) => {}
        }
    }

    /// Returns the activity of the current stage, and the percentage that is done if its size is known.
    pub fn current_stage(&self) -> (&'static str, Option<u8>) {
        let stage = self.stage();
        let percent = stage.total.and_then(|total| {
            let done = stage.done.min(total);
            u8::try_from(done.saturating_mul(100).checked_div(total)?).ok()
        });
        (stage.activity, percent)
    }

    pub(crate) fn print_warning(&self, warning: &str) {
        match self.channel {
            Channel::Stderr => {
                self.suspend(|| output::eprint_line(format_args!("warning: {warning}")));
            }
            Channel::Log | Channel::Hidden => tracing::warn!("{warning}"),
        }
    }

    /// Hides the progress bar while `print` writes to the terminal.
    pub(crate) fn suspend(&self, print: impl FnOnce()) {
        match &self.bar {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }

    fn stage(&self) -> MutexGuard<'_, Stage> {
        self.stage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

impl Stage {
    fn new(activity: &'static str, total: Option<u64>) -> Self {
        let now = Instant::now();
        Self {
            activity,
            done: 0,
            total,
            started: now,
            reported: now,
        }
    }

    fn report_if_due(&mut self, now: Instant, interval: Duration) -> Option<String> {
        let elapsed = now - self.started;
        // The rate at the very start of a stage is not representative.
        if now - self.reported < interval || elapsed < interval / 10 {
            return None;
        }
        self.reported = now;
        Some(self.describe(elapsed))
    }

    fn describe(&self, elapsed: Duration) -> String {
        let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let per_second = self.done.saturating_mul(1000) / elapsed_ms.max(1);
        let (activity, done, rate) = (
            self.activity,
            units::bytes(self.done),
            units::bytes(per_second),
        );
        let Some(total) = self.total.filter(|_| per_second > 0) else {
            return format!("{activity}: {done}, {rate}/s");
        };
        let remaining_ms = total.saturating_sub(self.done).saturating_mul(1000) / per_second;
        format!(
            "{activity}: {done} of {}, {rate}/s, {} remaining",
            units::bytes(total),
            units::duration(remaining_ms)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_between_lines_spans_stages() {
        let meter = Meter::new(Channel::Hidden);
        meter.stage().reported -= Duration::from_millis(9500);
        meter.start("copying", None);
        let mut stage = meter.stage();
        let started = stage.started;
        let is_due = |ms| {
            stage
                .report_if_due(started + Duration::from_millis(ms), LINE_INTERVAL)
                .is_some()
        };
        assert_eq!(
            [600, 1000, 10_999, 11_000].map(is_due),
            [false, true, false, true]
        );
    }

    #[test]
    fn description_has_the_rate_and_the_remaining_time() {
        let describe = |done, total| {
            let stage = Stage {
                done,
                ..Stage::new("copying", total)
            };
            stage.describe(Duration::from_secs(10))
        };
        assert_eq!(
            describe(500_000_000, Some(8_000_000_000)),
            "copying: 476.8 MiB of 7.4 GiB, 47.6 MiB/s, 2 min 30 s remaining"
        );
        assert_eq!(
            describe(500_000_000, None),
            "copying: 476.8 MiB, 47.6 MiB/s"
        );
        assert_eq!(describe(0, Some(1000)), "copying: 0 B, 0 B/s");
    }
}
