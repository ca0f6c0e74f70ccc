//! The metrics of the sidecar and of `druid snapshot`, including the process and network statistics from `/proc`.

pub mod health;
pub mod snapshots;

use std::fs;
use std::sync::{Arc, Mutex, PoisonError};

use druid_sidecar_core::metrics::{Counter, Metrics, Process};
use jiff::Timestamp;

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct SharedMetrics {
    metrics: Arc<Mutex<Metrics>>,
    started: Timestamp,
}

/// `USER_HZ`, the unit of CPU time in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

impl SharedMetrics {
    /// Creates zeroed metrics for the given member endpoints.
    pub fn new<'a>(endpoints: impl IntoIterator<Item = &'a str>) -> Self {
        Self {
            metrics: Arc::new(Mutex::new(Metrics::new(endpoints))),
            started: druid_common::clock::now(),
        }
    }

    pub fn with(&self, count: impl FnOnce(&mut Metrics)) {
        count(&mut self.metrics.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Renders the current values.
    pub fn text(&self) -> String {
        let network = network(&fs::read_to_string("/proc/self/net/dev").unwrap_or_default());
        let mut metrics = self.metrics.lock().unwrap_or_else(PoisonError::into_inner);
        metrics.set_counter(Counter::Received, network.0);
        metrics.set_counter(Counter::Transmitted, network.1);
        metrics.text(self.process())
    }

    fn process(&self) -> Process {
        let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
        let memory = fs::read_to_string("/proc/self/status").unwrap_or_default();
        Process {
            cpu_seconds: cpu_ticks(&stat) / TICKS_PER_SECOND,
            resident_bytes: resident_bytes(&memory).unwrap_or(0),
            open_files: fs::read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64),
            started: self.started.as_duration().as_secs_f64(),
        }
    }
}

/// Returns user plus system time from `/proc/PID/stat`. The preceding process name may contain any character.
fn cpu_ticks(stat: &str) -> f64 {
    let after = stat.rsplit_once(") ").map_or("", |(_, after)| after);
    let field = |index: usize| -> f64 {
        let text = after.split(' ').nth(index);
        text.and_then(|text| text.parse().ok()).unwrap_or(0.0)
    };
    field(11) + field(12)
}

/// Parses the resident memory from `/proc/self/status`, whose unit does not depend on the page size.
fn resident_bytes(status: &str) -> Option<u64> {
    let value = status.lines().find_map(|it| it.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = value.split_whitespace().next()?.parse().ok()?;
    kibibytes.checked_mul(1024)
}

/// Returns the bytes received and sent on all interfaces except loopback.
fn network(dev: &str) -> (u64, u64) {
    let mut total = (0_u64, 0_u64);
    for line in dev.lines() {
        let Some((name, numbers)) = line.split_once(':') else {
            continue;
        };
        if name.trim() == "lo" {
            continue;
        }
        let numbers: Vec<u64> = numbers
            .split_whitespace()
            .filter_map(|text| text.parse().ok())
            .collect();
        if let (Some(received), Some(sent)) = (numbers.first(), numbers.get(8)) {
            total = (total.0 + received, total.1 + sent);
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        let dev = "Inter-|   Receive  |  Transmit\n face |bytes packets\n    \
            lo: 5 1 0 0 0 0 0 0 5 1 0 0 0 0 0 0\n  eth0: 100 2 0 0 0 0 0 0 200 3 0 0 0 0 0 0\n";
        assert_eq!(network(dev), (100, 200));
        let stat = "7 (a) b) S 1 7 7 0 -1 4 1 0 0 0 150 50 0 0 20 0 3 0 1 2 3";
        assert!((cpu_ticks(stat) - 200.0).abs() < f64::EPSILON);
        assert!(cpu_ticks("").abs() < f64::EPSILON);
    }

    #[test]
    fn resident_memory_is_read_in_kibibytes() {
        assert_eq!(
            resident_bytes("VmHWM:\t 128 kB\nVmRSS:\t  64 kB\n"),
            Some(65_536)
        );
        assert_eq!(resident_bytes(""), None);
    }

    #[test]
    fn process_memory_and_open_files_are_reported() {
        let process = SharedMetrics::new([]).process();
        assert!(process.resident_bytes > 1 << 20 && process.open_files > 0);
    }
}
