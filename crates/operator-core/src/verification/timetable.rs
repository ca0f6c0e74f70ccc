//! The times at which the restore tests of one Etcd are due.

use druid_api::{Etcd, names};
use druid_backup_core::snapshotter::Schedule;
use druid_util::duration::later;
use druid_util::sha256::Sha256;
use jiff::{SignedDuration, Timestamp};

/// The schedule that disables restore tests.
pub const NEVER: &str = "never";
/// The tests of a fleet start within this time after each scheduled time.
const MAX_SPREAD: SignedDuration = SignedDuration::from_hours(1);

/// Returns the schedule of an Etcd: its spec, else its annotation, else the operator's default.
pub fn schedule_of<'a>(etcd: &'a Etcd, default: Option<&'a str>) -> Option<&'a str> {
    let annotations = etcd.metadata.annotations.as_ref();
    let annotation = annotations.and_then(|it| it.get(names::VERIFICATION_SCHEDULE));
    let own = etcd
        .spec
        .backup
        .verification_schedule
        .as_ref()
        .or(annotation);
    own.map(String::as_str)
        .or(default)
        .filter(|it| it.trim() != NEVER)
}

/// A schedule with a stable delay for one Etcd.
#[derive(Clone, Copy)]
pub struct Timetable<'a> {
    schedule: &'a dyn Schedule,
    /// The delay, in 65,536ths of the spread.
    share: u16,
}

impl<'a> Timetable<'a> {
    pub fn new(schedule: &'a dyn Schedule, namespace: &str, name: &str) -> Self {
        let digest = Sha256::digest(format!("{namespace}/{name}"));
        let share = u16::from_be_bytes(digest.first_chunk().copied().unwrap_or_default());
        Self { schedule, share }
    }

    /// Returns the first due time after `time`. A delay never reaches the next scheduled time.
    pub fn next_after(self, time: Timestamp) -> Option<Timestamp> {
        let mut scheduled = self
            .schedule
            .next_after(time.checked_sub(MAX_SPREAD).ok()?)?;
        loop {
            let next = self.schedule.next_after(scheduled);
            let spread = next.map_or(MAX_SPREAD, |it| {
                it.duration_since(scheduled).min(MAX_SPREAD)
            });
            let delay = (spread.as_secs() * i64::from(self.share)) >> u16::BITS;
            let due = later(scheduled, SignedDuration::from_secs(delay));
            if due > time {
                return Some(due);
            }
            scheduled = next?;
        }
    }
}
