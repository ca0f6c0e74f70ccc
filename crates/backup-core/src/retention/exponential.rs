//! The `Exponential` policy for full snapshots. It keeps:
//!
//! - every full snapshot of the current hour,
//! - the newest of each of the previous 24 hours,
//! - the newest of each of the previous 7 days,
//! - the newest of each of the previous 5 weeks, which guarantees 4 complete weeks of history and matches the 35 days
//!   that etcd-backup-restore's code intends.
//!
//! Hours, days and ISO weeks are calendar periods in UTC, so a snapshot that represents a period continues to represent
//! it. etcd-backup-restore shifts its windows daily instead, and therefore never keeps a snapshot for more than nine
//! days.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use jiff::Timestamp;
use jiff::tz::Offset;

use super::dating::DatedSnapshot;
use crate::names::Key;

const RETAINED_HOURS: i64 = 24;
const RETAINED_DAYS: i64 = 7;
pub(super) const RETAINED_WEEKS: i64 = 5;

/// Returns the full snapshots that the policy keeps.
pub(super) fn kept(mut fulls: Vec<DatedSnapshot<'_>>, now: Timestamp) -> BTreeSet<&Key> {
    let current = CalendarPeriods::containing(now);
    let mut vacant_hours = periods_before(current.hour, RETAINED_HOURS);
    let mut vacant_days = periods_before(current.day, RETAINED_DAYS);
    let mut vacant_weeks = periods_before(current.week, RETAINED_WEEKS);

    // Snapshots are visited newest first, so the first one in a period represents it.
    fulls.sort_by_key(|full| Reverse((full.taken, full.last_revision())));

    let mut kept = BTreeSet::new();
    for full in fulls {
        // One snapshot can represent its hour, its day and its week at once.
        let taken = CalendarPeriods::containing(full.taken);
        let represents_hour = vacant_hours.remove(&taken.hour);
        let represents_day = vacant_days.remove(&taken.day);
        let represents_week = vacant_weeks.remove(&taken.week);

        if taken.hour == current.hour || represents_hour || represents_day || represents_week {
            kept.insert(&full.object.key);
        }
    }
    kept
}

fn periods_before(current: i64, count: i64) -> BTreeSet<i64> {
    (current - count..current).collect()
}

/// The UTC hour, day and week that contain a timestamp, numbered from 1970. Weeks start on Monday.
struct CalendarPeriods {
    hour: i64,
    day: i64,
    week: i64,
}

impl CalendarPeriods {
    fn containing(time: Timestamp) -> Self {
        let second = time.as_second();
        let day = second.div_euclid(86_400);

        // The epoch is not a Monday, so days are shifted to align the week boundaries.
        let epoch_weekday = Offset::UTC.to_datetime(Timestamp::UNIX_EPOCH).weekday();
        let since_monday = i64::from(epoch_weekday.to_monday_zero_offset());

        Self {
            hour: second.div_euclid(3600),
            day,
            week: (day + since_monday).div_euclid(7),
        }
    }
}
