//! Parses the time of a point-in-time restore.

use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use jiff::{Span, SpanRelativeTo, Timestamp, Zoned};
use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ParseTimeError {
    #[error(
        "invalid time {0:?}: use RFC 3339, such as 2026-03-01T14:05:00Z, or a relative time, such as \"15m ago\""
    )]
    Invalid(String),
    /// The user's clock may be in another zone than the machine's, so not even the local zone is assumed.
    #[error(
        "the time has no zone: use {time}Z for UTC, or {time}{} for this machine's local time",
        local.strftime("%:z")
    )]
    NoZone { time: DateTime, local: Box<Zoned> },
}

/// Parses RFC 3339, a time followed by `UTC`, `now`, or a duration followed by `ago`. `zone` is used only in an error.
pub fn parse_time(text: &str, now: Timestamp, zone: TimeZone) -> Result<Timestamp, ParseTimeError> {
    let invalid = || ParseTimeError::Invalid(text.to_owned());
    let trimmed = text.trim();

    if trimmed == "now" {
        return Ok(now);
    }
    if let Some(duration) = trimmed.strip_suffix("ago") {
        return relative(duration.trim_end(), now).ok_or_else(invalid);
    }
    if let Ok(time) = trimmed.parse() {
        return Ok(time);
    }
    if let Some(time) = trimmed.strip_suffix(" UTC") {
        return in_utc(time).ok_or_else(invalid);
    }

    let time = without_zone(trimmed).ok_or_else(invalid)?;
    let local = Box::new(time.to_zoned(zone).map_err(|_| invalid())?);
    Err(ParseTimeError::NoZone { time, local })
}

fn relative(duration: &str, now: Timestamp) -> Option<Timestamp> {
    let span = duration
        .parse::<Span>()
        .ok()
        .filter(|it| !it.is_negative())?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    now.checked_sub(duration).ok()
}

fn in_utc(text: &str) -> Option<Timestamp> {
    let with_offset = text.parse().ok();
    with_offset.or_else(|| Offset::UTC.to_timestamp(without_zone(text)?).ok())
}

fn without_zone(text: &str) -> Option<DateTime> {
    // The parser would ignore a zone name in brackets, and read an eight-digit revision as a date.
    if text.contains('[') || !text.contains('-') {
        return None;
    }
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, ParseTimeError> {
        let now = Timestamp::constant(1_772_366_400, 0);
        parse_time(text, now, Offset::constant(2).to_time_zone()).map(|it| it.to_string())
    }

    #[test]
    fn absolute_and_relative_times_are_parsed() {
        for (text, expected) in [
            ("now", "2026-03-01T12:00:00Z"),
            ("2026-03-01T10:00:00.25Z", "2026-03-01T10:00:00.25Z"),
            ("2026-03-01T10:00:00+02:00", "2026-03-01T08:00:00Z"),
            (" 2026-03-01 10:00 UTC ", "2026-03-01T10:00:00Z"),
            ("2026-03-01 UTC", "2026-03-01T00:00:00Z"),
            ("15m ago", "2026-03-01T11:45:00Z"),
            ("1h30m ago", "2026-03-01T10:30:00Z"),
            ("2 hours ago", "2026-03-01T10:00:00Z"),
            ("1 day ago", "2026-02-28T12:00:00Z"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn time_without_a_zone_is_refused_with_both_readings() {
        for (text, time) in [
            ("2026-03-01 10:00", "2026-03-01T10:00:00"),
            ("2026-03-01", "2026-03-01T00:00:00"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(&format!("{time}Z for UTC")), "{error}");
            assert!(error.contains(&format!("{time}+02:00 for")), "{error}");
        }
    }

    #[test]
    fn ambiguous_times_are_rejected() {
        for text in [
            "",
            "ago",
            "15m",
            "15 ago",
            "-15m ago",
            "15m ago ago",
            "1 month ago",
            "7000000 days ago",
            "10:00",
            "20260301",
            "2026-02-30T10:00:00Z",
            "2026-03-01T10:00:00[Europe/Berlin]",
            "2026-03-01 10:00 CET",
            "\u{1b}[2J",
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(
                error.contains("RFC 3339") && !error.contains('\u{1b}'),
                "{error}"
            );
        }
    }
}
