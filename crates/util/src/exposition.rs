//! Writes the Prometheus text exposition format, version 0.0.4.
//!
//! The writer is hand-written because metric names must match etcd-backup-restore and etcd-druid. Several of their
//! counters lack the `_total` suffix that `OpenMetrics` requires.

use std::fmt::{self, Display, Write};
use std::time::Duration;

use crate::lines::Line;

/// Default bucket bounds in seconds. A full snapshot of a large database takes minutes.
const BUCKETS: [f64; 14] = [
    0.01, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 180.0, 600.0, 1800.0,
];

/// Writes samples. The samples of one metric must be consecutive; the first one writes the `HELP` and `TYPE` lines.
///
/// `labels` is a comma-separated list of `name="value"` with [`escaped`] values, and may be empty.
pub struct Exposition<'a> {
    output: &'a mut dyn Write,
    current_metric: String,
}

impl<'a> Exposition<'a> {
    pub fn new(output: &'a mut dyn Write) -> Self {
        Self {
            output,
            current_metric: String::new(),
        }
    }

    pub fn counter(
        &mut self,
        name: &str,
        help: &str,
        labels: impl Display,
        value: impl Display,
    ) -> fmt::Result {
        self.describe(name, help, "counter")?;
        self.sample(name, labels, value)
    }

    pub fn gauge(
        &mut self,
        name: &str,
        help: &str,
        labels: impl Display,
        value: impl Display,
    ) -> fmt::Result {
        self.describe(name, help, "gauge")?;
        self.sample(name, labels, value)
    }

    /// Writes the buckets, the sum and the count. `labels` must not be empty.
    pub fn histogram(
        &mut self,
        name: &str,
        help: &str,
        labels: impl Display,
        histogram: &Histogram,
    ) -> fmt::Result {
        self.describe(name, help, "histogram")?;

        let finite_bounds = histogram.bounds.iter().map(ToString::to_string);
        let bounds = finite_bounds.chain(["+Inf".to_owned()]);
        let mut total = 0;
        for (bound, count) in bounds.zip(&histogram.counts) {
            total += count;
            writeln!(
                self.output,
                "{name}_bucket{{{labels},le=\"{bound}\"}} {total}"
            )?;
        }
        writeln!(self.output, "{name}_sum{{{labels}}} {}", histogram.sum)?;
        writeln!(self.output, "{name}_count{{{labels}}} {total}")
    }

    fn describe(&mut self, name: &str, help: &str, kind: &str) -> fmt::Result {
        if self.current_metric == name {
            return Ok(());
        }
        name.clone_into(&mut self.current_metric);
        writeln!(self.output, "# HELP {name} {help}\n# TYPE {name} {kind}")
    }

    fn sample(&mut self, name: &str, labels: impl Display, value: impl Display) -> fmt::Result {
        match labels.to_string().as_str() {
            "" => writeln!(self.output, "{name} {value}"),
            labels => writeln!(self.output, "{name}{{{labels}}} {value}"),
        }
    }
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
}
