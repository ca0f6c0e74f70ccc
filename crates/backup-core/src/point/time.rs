//! Parses the time of a point-in-time restore.

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{Span, SpanRelativeTo, Timestamp};
use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "invalid time {0:?}: use RFC 3339, such as 2026-03-01T14:05:00Z, or a relative time, such as \"15m ago\""
)]
pub struct ParseTimeError(String);

/// Parses RFC 3339, a time without a zone as UTC, `now`, or a duration followed by `ago`.
pub fn parse_time(text: &str, now: Timestamp) -> Result<Timestamp, ParseTimeError> {
    let trimmed = text.trim();
    let parsed = match trimmed.strip_suffix("ago") {
        Some(duration) => relative(duration.trim_end(), now),
        None if trimmed == "now" => Some(now),
        None => absolute(trimmed.strip_suffix(" UTC").unwrap_or(trimmed)),
    };
    parsed.ok_or_else(|| ParseTimeError(text.to_owned()))
}

/// Returns whether [`parse_time`] assumes UTC for this text.
pub fn lacks_zone(text: &str) -> bool {
    text.trim().parse::<Timestamp>().is_err() && absolute(text.trim()).is_some()
}

fn relative(duration: &str, now: Timestamp) -> Option<Timestamp> {
    let span = duration
        .parse::<Span>()
        .ok()
        .filter(|it| !it.is_negative())?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    now.checked_sub(duration).ok()
}

fn absolute(text: &str) -> Option<Timestamp> {
    if let Ok(time) = text.parse() {
        return Some(time);
    }

    // The parser would ignore a zone name in brackets, and read an eight-digit revision as a date.
    if text.contains('[') || !text.contains('-') {
        return None;
    }

    let civil = text.parse::<DateTime>().ok()?;
    Offset::UTC.to_timestamp(civil).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, ParseTimeError> {
        let now = Timestamp::constant(1_772_366_400, 0);
        parse_time(text, now).map(|it| it.to_string())
    }

    #[test]
    fn absolute_and_relative_times_are_parsed() {
        for (text, expected) in [
            ("now", "2026-03-01T12:00:00Z"),
            ("2026-03-01T10:00:00.25Z", "2026-03-01T10:00:00.25Z"),
            ("2026-03-01T10:00:00+02:00", "2026-03-01T08:00:00Z"),
            ("2026-03-01T10:00:00", "2026-03-01T10:00:00Z"),
            (" 2026-03-01 10:00 UTC ", "2026-03-01T10:00:00Z"),
            ("2026-03-01", "2026-03-01T00:00:00Z"),
            ("15m ago", "2026-03-01T11:45:00Z"),
            ("1h30m ago", "2026-03-01T10:30:00Z"),
            ("2 hours ago", "2026-03-01T10:00:00Z"),
            ("1 day ago", "2026-02-28T12:00:00Z"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn missing_zone_is_recognized() {
        let texts = [
            "2026-03-01 10:00",
            "2026-03-01",
            "2026-03-01 10:00 UTC",
            "2026-03-01T10:00:00+02:00",
            "5m ago",
        ];
        assert_eq!(texts.map(lacks_zone), [true, true, false, false, false]);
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
