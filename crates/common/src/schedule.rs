//! Schedules: five-field cron expressions in the syntax of robfig/cron, which etcd-backup-restore uses, or intervals
//! such as `@every 1h`.
//!
//! Full snapshots are scheduled in UTC. etcd-backup-restore uses local time, which is UTC in all of its images.

use croner::parser::{CronParser, Seconds, Year};
use druid_backup_core::snapshotter::Schedule;
use druid_util::duration::{DurationError, GoDuration};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

/// A recurring schedule.
#[derive(Clone, Debug)]
pub enum Cron {
    Fields(Box<croner::Cron>),
    /// An interval in seconds, aligned to the Unix epoch so that restarts do not shift it.
    Every(i64),
}

#[derive(Debug, Error)]
pub enum CronError {
    #[error("unsupported time zone {0}: only UTC is supported")]
    UnsupportedZone(String),
    #[error(transparent)]
    Interval(#[from] DurationError),
    #[error("the interval is less than a second")]
    IntervalTooShort,
    #[error(transparent)]
    Fields(#[from] croner::errors::CronError),
}

impl Cron {
    pub fn parse(text: &str) -> Result<Self, CronError> {
        let text = without_zone(text)?;
        if let Some(length) = text.strip_prefix("@every") {
            let length: GoDuration = length.trim().parse()?;
            let seconds = i64::try_from(length.0.as_secs()).unwrap_or(i64::MAX);
            return if seconds > 0 {
                Ok(Self::Every(seconds))
            } else {
                Err(CronError::IntervalTooShort)
            };
        }
        let parser = CronParser::builder()
            .seconds(Seconds::Disallowed)
            .year(Year::Disallowed)
            .build();
        let cron = parser.parse(text)?;
        Ok(Self::Fields(Box::new(cron)))
    }

    /// Returns the first scheduled time after `time`, if any.
    pub fn next_after(&self, time: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        match self {
            Self::Fields(cron) => {
                let next = cron.find_next_occurrence(&time.to_zoned(zone.clone()), false);
                Some(next.ok()?.timestamp())
            }
            Self::Every(seconds) => {
                let slots = time.as_second().div_euclid(*seconds).checked_add(1)?;
                Timestamp::from_second(slots.checked_mul(*seconds)?).ok()
            }
        }
    }
}

/// Strips an optional time zone prefix, which must be UTC.
fn without_zone(text: &str) -> Result<&str, CronError> {
    let text = text.trim();
    let zone = ["CRON_TZ=", "TZ="]
        .iter()
        .find_map(|it| text.strip_prefix(it));
    match zone.map(|it| it.split_once(' ').unwrap_or((it, ""))) {
        None => Ok(text),
        Some(("UTC" | "Etc/UTC", rest)) => Ok(rest.trim_start()),
        Some((zone, _)) => Err(CronError::UnsupportedZone(zone.to_owned())),
    }
}

/// A schedule with at least one future occurrence.
#[derive(Clone, Debug)]
pub struct CronSchedule {
    cron: Cron,
    window: SignedDuration,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("invalid --schedule {text:?}: {why}; use five cron fields, for example \"0 */1 * * *\"")]
pub struct ScheduleError {
    text: String,
    pub why: String,
}

impl CronSchedule {
    /// Parses `--schedule`. Rejects a schedule without an occurrence after `now`.
    pub fn parse(text: &str, now: Timestamp) -> Result<Self, ScheduleError> {
        let fail = |why: String| ScheduleError {
            text: text.to_owned(),
            why,
        };
        let cron = Cron::parse(text).map_err(|error| fail(error.to_string()))?;
        let window = match cron {
            Cron::Fields(_) => window(without_zone(text).unwrap_or(text)),
            Cron::Every(seconds) => SignedDuration::from_secs(seconds),
        };
        let schedule = Self { cron, window };
        if schedule.next_after(now).is_none() {
            return Err(fail("the schedule never triggers".to_owned()));
        }
        Ok(schedule)
    }
}

impl Schedule for CronSchedule {
    fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        self.cron.next_after(time, &TimeZone::UTC)
    }

    fn window(&self) -> SignedDuration {
        self.window
    }
}

/// Returns the maximum age of the newest full snapshot at startup: N hours if the hour field is `*/N`, a week if
/// weekdays are specified, and otherwise a day.
fn window(text: &str) -> SignedDuration {
    let fields: Vec<&str> = text.split_whitespace().collect();
    let hours = fields.get(1).and_then(|it| it.strip_prefix("*/"));
    let hours = hours.and_then(|it| it.parse::<u32>().ok());
    let weekly = fields.get(4).is_some_and(|it| !matches!(*it, "*" | "?"));
    match hours {
        Some(hours) => SignedDuration::from_hours(hours.into()),
        None if weekly => SignedDuration::from_hours(168),
        None => SignedDuration::from_hours(24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(text: &str, after: &str) -> String {
        let after: Timestamp = after.parse().unwrap();
        let schedule = CronSchedule::parse(text, after).unwrap();
        schedule.next_after(after).unwrap().to_string()
    }

    #[test]
    fn slots_follow_the_cron_schedule_in_utc() {
        let now = "2026-03-01T10:20:30Z";
        assert_eq!(next("0 */1 * * *", now), "2026-03-01T11:00:00Z");
        assert_eq!(
            next("0 11 * * *", "2026-03-01T11:00:00Z"),
            "2026-03-02T11:00:00Z"
        );
        assert_eq!(next("*/7 * * * *", now), "2026-03-01T10:21:00Z");
        assert_eq!(next("@hourly", now), "2026-03-01T11:00:00Z");
        assert_eq!(next("@every 1h30m", now), "2026-03-01T10:30:00Z");
        assert_eq!(next("@every 5m", now), "2026-03-01T10:25:00Z");
        assert_eq!(next("CRON_TZ=UTC 0 11 * * *", now), "2026-03-01T11:00:00Z");
        // If both day of month and day of week are set, either may match. 2026-03-01 is a Sunday.
        assert_eq!(next("0 0 15 * 1", now), "2026-03-02T00:00:00Z");
        assert_eq!(next("0 0 29 2 *", now), "2028-02-29T00:00:00Z");
    }

    #[test]
    fn invalid_or_impossible_schedule_is_rejected() {
        let now = "2026-03-01T10:20:30Z".parse().unwrap();
        for text in [
            "",
            "* * * *",
            "0 0 0 * * *",
            "61 * * * *",
            "0 0 31 2 *",
            "x",
            "@every",
            "@every 0s",
            "@every day",
            "TZ=Europe/Berlin 0 3 * * *",
        ] {
            let error = CronSchedule::parse(text, now).unwrap_err();
            assert!(error.to_string().contains("--schedule"), "{error}");
        }
    }

    #[test]
    fn window_is_derived_from_the_cron_fields() {
        let now = "2026-03-01T10:20:30Z".parse().unwrap();
        for (text, hours) in [
            ("0 */1 * * *", 1),
            ("0 */12 * * *", 12),
            ("0 3 * * *", 24),
            ("0 3 * * 0", 168),
            ("TZ=UTC 0 3 * * 0", 168),
            ("@every 2h", 2),
        ] {
            let window = CronSchedule::parse(text, now).unwrap().window();
            assert_eq!(window, SignedDuration::from_hours(hours), "{text}");
        }
    }
}
