//! Durations in Go's syntax: `10s`, `1h30m`, `1.5h`, `300ms`, `0`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

/// Adds a duration to a timestamp, saturating on overflow.
pub fn later(time: Timestamp, by: SignedDuration) -> Timestamp {
    time.saturating_add(by).unwrap_or(Timestamp::MAX)
}

/// A non-negative duration, formatted as in Go: `1h30m0s`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GoDuration(pub Duration);

/// The duration is negative, or Go's `time.ParseDuration` would reject it.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("invalid duration {text:?}; use a value such as 10s, 5m or 1h30m")]
pub struct DurationError {
    text: String,
}

/// Nanoseconds per unit.
const UNITS: [(&str, u128); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// Go keeps nanoseconds in 63 bits.
const MAX_NANOS: u128 = i64::MAX as u128;

impl GoDuration {
    pub const fn seconds(seconds: u64) -> Self {
        Self(Duration::from_secs(seconds))
    }
}

impl FromStr for GoDuration {
    type Err = DurationError;

    fn from_str(text: &str) -> Result<Self, DurationError> {
        let nanoseconds = parse(text).ok_or_else(|| DurationError {
            text: text.to_owned(),
        })?;
        Ok(Self(Duration::from_nanos(nanoseconds)))
    }
}

fn parse(text: &str) -> Option<u64> {
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Some(0);
    }
    let mut total: u128 = 0;
    while !rest.is_empty() {
        let number = rest.find(|it: char| !it.is_ascii_digit() && it != '.')?;
        let (digits, tail) = rest.split_at(number);
        let unit_end = tail
            .find(|it: char| it.is_ascii_digit() || it == '.')
            .unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(unit_end);
        let (_, size) = UNITS.iter().find(|(name, _)| *name == unit)?;
        total = total.checked_add(scaled(digits, *size)?)?;
        rest = tail;
    }
    let sensible = !text.is_empty() && text != "+" && total <= MAX_NANOS;
    sensible.then(|| u64::try_from(total).ok()).flatten()
}

/// Converts a decimal number of units to nanoseconds, rounding down.
fn scaled(digits: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
        return None;
    }
    let whole: u128 = if whole.is_empty() {
        0
    } else {
        whole.parse().ok()?
    };
    // Further digits are below nanosecond precision.
    let fraction = fraction.get(..fraction.len().min(15))?;
    let tenths = if fraction.is_empty() {
        0
    } else {
        let power = 10_u128.pow(u32::try_from(fraction.len()).ok()?);
        fraction.parse::<u128>().ok()? * unit / power
    };
    whole.checked_mul(unit)?.checked_add(tenths)
}

impl fmt::Display for GoDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanoseconds = self.0.as_nanos();
        if nanoseconds == 0 {
            return f.write_str("0s");
        }
        if nanoseconds < 1_000_000_000 {
            let (unit, size) = match nanoseconds {
                0..1_000 => ("ns", 1),
                1_000..1_000_000 => ("µs", 1_000),
                _ => ("ms", 1_000_000),
            };
            return write!(f, "{}{unit}", decimal(nanoseconds, size));
        }
        let (minutes, rest) = (nanoseconds / 60_000_000_000, nanoseconds % 60_000_000_000);
        let (hours, minutes) = (minutes / 60, minutes % 60);
        if hours > 0 {
            write!(f, "{hours}h")?;
        }
        if hours > 0 || minutes > 0 {
            write!(f, "{minutes}m")?;
        }
        write!(f, "{}s", decimal(rest, 1_000_000_000))
    }
}

/// Formats `value / unit` without trailing zeros.
fn decimal(value: u128, unit: u128) -> String {
    let places = unit.ilog10() as usize;
    let whole = value / unit;
    if value.is_multiple_of(unit) {
        return whole.to_string();
    }
    let text = format!("{whole}.{:0places$}", value % unit);
    text.trim_end_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_and_formatting_match_go() {
        for (text, nanoseconds, printed) in [
            ("0", 0, "0s"),
            ("0s", 0, "0s"),
            ("10s", 10_000_000_000, "10s"),
            ("1h30m", 5_400_000_000_000, "1h30m0s"),
            ("1.5h", 5_400_000_000_000, "1h30m0s"),
            ("90m", 5_400_000_000_000, "1h30m0s"),
            ("300ms", 300_000_000, "300ms"),
            ("1.5s", 1_500_000_000, "1.5s"),
            (".5s", 500_000_000, "500ms"),
            ("1.s", 1_000_000_000, "1s"),
            ("1us", 1_000, "1µs"),
            ("1µs", 1_000, "1µs"),
            ("10ns", 10, "10ns"),
            ("+5m", 300_000_000_000, "5m0s"),
            ("100h", 360_000_000_000_000, "100h0m0s"),
            ("1m0.25s", 60_250_000_000, "1m0.25s"),
        ] {
            let parsed: GoDuration = text.parse().unwrap();
            assert_eq!(parsed.0, Duration::from_nanos(nanoseconds), "{text}");
            assert_eq!(parsed.to_string(), printed, "{text}");
            assert_eq!(printed.parse(), Ok(parsed), "{text}");
        }
    }

    #[test]
    fn invalid_and_negative_durations_are_rejected() {
        for text in [
            "", "+", "10", "s", "1x", "-5s", "1.2.3s", ".s", "1h 30m", "5 s", "1d", "9999999h",
        ] {
            assert!(text.parse::<GoDuration>().is_err(), "{text}");
        }
    }
}
