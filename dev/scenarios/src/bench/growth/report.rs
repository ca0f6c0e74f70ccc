//! Prints each measurement, and the worst of each axis.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

use std::time::Duration;

use crate::bench::measure::Cost;

/// Linux counts CPU time in steps of 10 ms, so a ratio to a shorter time would be noise.
const MIN_CPU_TIME: Duration = Duration::from_millis(50);

/// The cost of each command or route, by its name.
pub(super) type Measurements = Vec<(String, Cost)>;

struct Row {
    name: String,
    large: Cost,
    growth: f64,
}

pub(super) struct Report {
    summaries: Vec<String>,
}

impl Report {
    pub(super) fn start() -> Self {
        println!("| Larger input | Command or route | CPU time | Memory | Growth of CPU time |");
        println!("|---|---|--:|--:|--:|");
        Self {
            summaries: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, input: &str, small: Measurements, large: Measurements) {
        let mut rows = Vec::new();
        for ((name, small), (_, large)) in small.into_iter().zip(large) {
            let growth = large.cpu.div_duration_f64(small.cpu.max(MIN_CPU_TIME));
            println!(
                "| {input} | `{name}` | {:.2} s, {:.2} s | {}, {} | {growth:.1} |",
                small.cpu.as_secs_f64(),
                large.cpu.as_secs_f64(),
                small.memory(),
                large.memory(),
            );
            rows.push(Row {
                name,
                large,
                growth,
            });
        }

        if let Some(steepest) = rows.iter().max_by(|a, b| a.growth.total_cmp(&b.growth))
            && let Some(slowest) = rows.iter().max_by_key(|row| row.large.cpu)
            && let Some(largest) = rows.iter().max_by_key(|row| row.large.anonymous_kib)
        {
            self.summaries.push(format!(
                "| {input} | {:.0} times, `{}` | {:.1} s, `{}` | {}, `{}` |",
                steepest.growth,
                steepest.name,
                slowest.large.cpu.as_secs_f64(),
                slowest.name,
                largest.large.memory(),
                largest.name,
            ));
        }
    }

    pub(super) fn summarize(self) {
        println!("\n| Larger input | Highest growth | Most CPU time | Most memory |");
        println!("|---|---|---|---|");
        for summary in self.summaries {
            println!("{summary}");
        }
    }
}
