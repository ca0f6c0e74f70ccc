//! Writes the Prometheus text exposition format, version 0.0.4.
//!
//! The writer is hand-written because metric names must match etcd-backup-restore and etcd-druid. Several of their
//! counters lack the `_total` suffix that `OpenMetrics` requires.

use std::fmt::{self, Write};
use std::time::Duration;

use crate::lines::Line;

/// Default bucket bounds in seconds. A full snapshot of a large database takes minutes.
const BUCKETS: [f64; 14] = [
    0.01, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 180.0, 600.0, 1800.0,
];

/// Collects the output of `write` into a string.
pub fn text(write: impl FnOnce(&mut String) -> fmt::Result) -> String {
    let mut text = String::new();
    // Writing to a string does not fail.
    let _ = write(&mut text);
    text
}

/// Writes the `HELP` and `TYPE` lines before the first sample of a metric.
pub fn head<'a>(
    text: &mut impl Write,
    last: &mut &'a str,
    name: &'a str,
    help: &str,
    kind: &str,
) -> fmt::Result {
    if *last != name {
        *last = name;
        writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}")?;
    }
    Ok(())
}

/// Escapes a label value.
pub fn escaped(label: &str) -> String {
    let label = label.replace('\\', "\\\\").replace('\n', "\\n");
    Line::new(label).replace('"', "\\\"")
}

/// A histogram of durations.
#[derive(Clone, Debug, PartialEq)]
pub struct Histogram {
    /// The upper bounds of the buckets, in seconds.
    bounds: &'static [f64],
    /// Non-cumulative counts per bucket. The last bucket is `+Inf`.
    counts: Vec<u64>,
    sum: f64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self::over(&BUCKETS)
    }
}

impl Histogram {
    /// Creates a histogram with custom bucket bounds.
    pub fn over(bounds: &'static [f64]) -> Self {
        Self {
            bounds,
            counts: vec![0; bounds.len() + 1],
            sum: 0.0,
        }
    }

    pub fn observe(&mut self, time: Duration) {
        let seconds = time.as_secs_f64();
        let bucket = self.bounds.iter().position(|bound| seconds <= *bound);
        let last = self.counts.len() - 1;
        if let Some(count) = self.counts.get_mut(bucket.unwrap_or(last)) {
            *count += 1;
        }
        self.sum += seconds;
    }

    pub fn write(&self, text: &mut impl Write, name: &str, labels: &str) -> fmt::Result {
        let mut total = 0;
        let bounds = self
            .bounds
            .iter()
            .map(ToString::to_string)
            .chain(["+Inf".to_owned()]);
        for (bound, count) in bounds.zip(&self.counts) {
            total += count;
            writeln!(text, "{name}_bucket{{{labels},le=\"{bound}\"}} {total}")?;
        }
        writeln!(text, "{name}_sum{{{labels}}} {}", self.sum)?;
        writeln!(text, "{name}_count{{{labels}}} {total}")
    }
}
