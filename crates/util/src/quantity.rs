//! Kubernetes quantities: `8Gi`, `1.5Gi`, `500m`, `1e3`. They are formatted in the API server's canonical form, because
//! a desired object would otherwise never equal the stored object.
//!
//! Source: `k8s.io/apimachinery/pkg/api/resource`, v0.34.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

/// A quantity with nine decimal places, and its original suffix format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quantity {
    /// The value in units of 10^-9.
    nanos: i128,
    format: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    /// `Ki`, `Mi` ...
    Binary,
    /// `m`, `k`, `M` ... or none.
    Decimal,
    /// `e3`.
    Exponent,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("invalid quantity {text:?}; use a value such as 8Gi, 500M or 100m")]
pub struct QuantityError {
    text: String,
}

const NANOS: i128 = 1_000_000_000;
/// Larger values are clamped to this maximum.
const MAX_NANOS: i128 = i64::MAX as i128 * NANOS;

/// Suffixes for powers of 1024, starting at 1024.
const BINARY: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
/// Suffixes for powers of 1000, starting at 1e-9.
const DECIMAL: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];

impl Quantity {
    /// Creates a quantity in decimal format.
    pub const fn whole(number: i64) -> Self {
        Self {
            nanos: number as i128 * NANOS,
            format: Format::Decimal,
        }
    }

    /// Creates a quantity in binary format (`Ki`, `Mi` and so on).
    pub const fn binary(number: i64) -> Self {
        Self {
            nanos: number as i128 * NANOS,
            format: Format::Binary,
        }
    }

    pub const fn milli(thousandths: i64) -> Self {
        Self {
            nanos: thousandths as i128 * (NANOS / 1000),
            format: Format::Decimal,
        }
    }

    /// Returns the value in billionths.
    pub fn nanos(self) -> i128 {
        self.nanos
    }

    /// Returns the value as an integer, rounded away from zero.
    pub fn value(self) -> i64 {
        let whole = self.nanos / NANOS;
        let rounded = match self.nanos % NANOS {
            0 => whole,
            rest => whole + rest.signum(),
        };
        // The magnitude is at most `MAX_NANOS`, so the value fits.
        i64::try_from(rounded).unwrap_or(i64::MAX)
    }
}

impl FromStr for Quantity {
    type Err = QuantityError;

    fn from_str(text: &str) -> Result<Self, QuantityError> {
        parse(text).ok_or_else(|| QuantityError {
            text: text.to_owned(),
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("invalid size {text:?}; use a number of bytes or a value such as 8Gi or 500M")]
pub struct SizeError {
    text: String,
}

/// Formats a size in binary units, as used for quotas.
pub fn format_bytes(size: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB"];
    if size < 1024 {
        return format!("{size} B");
    }
    let mut tenths = size.saturating_mul(10) / 1024;
    let mut unit = 0;
    while tenths >= 10_240 && unit + 1 < units.len() {
        tenths /= 1024;
        unit += 1;
    }
    format!("{}.{} {}", tenths / 10, tenths % 10, units[unit])
}

/// Parses a size in bytes: `8Gi`, `8GiB`, `8 GB`, `8589934592`. `8m` is rejected as ambiguous: users mean megabytes,
/// but Kubernetes reads thousandths.
///
/// # Errors
/// The text is not a valid size.
pub fn bytes(text: &str) -> Result<u64, SizeError> {
    let read = || {
        let text: String = text.trim().replace(' ', "");
        let end = text.find(|it: char| !it.is_ascii_digit() && it != '.');
        let (number, unit) = text.split_at(end.unwrap_or(text.len()));
        let prefix = unit.strip_suffix(['b', 'B']).unwrap_or(unit);
        let suffix = match prefix.to_ascii_lowercase().as_str() {
            "" if number.contains('.') => return None,
            "" => String::new(),
            "m" if unit == "m" => return None,
            "k" => "k".to_owned(),
            letter @ ("m" | "g" | "t" | "p" | "e") => letter.to_ascii_uppercase(),
            binary @ ("ki" | "mi" | "gi" | "ti" | "pi" | "ei") => {
                format!("{}i", binary[..1].to_ascii_uppercase())
            }
            // An exponent or an invalid suffix.
            _ => unit.to_owned(),
        };
        u64::try_from(parse(&format!("{number}{suffix}"))?.value()).ok()
    };
    read().ok_or_else(|| SizeError {
        text: text.to_owned(),
    })
}

fn parse(text: &str) -> Option<Quantity> {
    let (sign, rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let end = rest
        .find(|it: char| !it.is_ascii_digit() && it != '.')
        .unwrap_or(rest.len());
    let (number, suffix) = rest.split_at(end);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.contains('.') || (whole.is_empty() && fraction.is_empty()) {
        return None;
    }
    let (format, scale) = scale(suffix)?;
    let nanos = scaled(whole, fraction, scale);
    Some(Quantity {
        nanos: sign * nanos.min(MAX_NANOS),
        format,
    })
}

/// The multiplier that a suffix stands for.
#[derive(Clone, Copy)]
enum Scale {
    /// A power of 1024.
    Binary(u32),
    /// A power of 10.
    Decimal(i32),
}

fn scale(suffix: &str) -> Option<(Format, Scale)> {
    let at = |all: &[&str]| all.iter().position(|it| *it == suffix);
    if let Some(at) = at(&BINARY) {
        let power = u32::try_from(at + 1).ok()?;
        return Some((Format::Binary, Scale::Binary(power)));
    }
    if let Some(at) = at(&DECIMAL) {
        let power = i32::try_from(at).ok()? * 3 - 9;
        return Some((Format::Decimal, Scale::Decimal(power)));
    }
    let exponent = suffix.strip_prefix(['e', 'E'])?;
    let digits = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
    if digits.is_empty() || !digits.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    Some((Format::Exponent, Scale::Decimal(exponent.parse().ok()?)))
}

/// Returns `whole.fraction` times the scale in units of 10^-9, rounded up. Saturates on overflow.
fn scaled(whole: &str, fraction: &str, scale: Scale) -> i128 {
    let digits = format!("{whole}{fraction}");
    let digits = digits.trim_start_matches('0');
    let places = i32::try_from(fraction.len()).unwrap_or(i32::MAX);
    let (factor, power) = match scale {
        Scale::Binary(power) => (1024_i128.pow(power), 9 - places),
        Scale::Decimal(power) => (1, power.saturating_add(9).saturating_sub(places)),
    };
    if digits.is_empty() {
        return 0;
    }
    // Keep 30 digits so that the number fits in an `i128`. A longer number either exceeds the maximum or has digits
    // that only affect rounding.
    let kept = digits.len().min(30);
    let dropped = i32::try_from(digits.len() - kept).unwrap_or(i32::MAX);
    let (head, tail) = digits.split_at(kept);
    let rest = tail.bytes().any(|it| it != b'0');
    let Ok(number) = head.parse::<i128>() else {
        return MAX_NANOS;
    };
    let power = power.saturating_add(dropped);
    let ceiling = |number: i128, by: i128| number / by + i128::from(number % by != 0 || rest);
    let product = |number: i128| number.checked_mul(factor).unwrap_or(i128::MAX);
    match power {
        0.. => {
            let tens = 10_i128.checked_pow(power.unsigned_abs());
            tens.and_then(|tens| product(number).checked_mul(tens))
                .unwrap_or(MAX_NANOS)
        }
        ..0 => match 10_i128.checked_pow(power.unsigned_abs()) {
            Some(tens) => ceiling(product(number), tens),
            None => 1,
        },
    }
}

impl fmt::Display for Quantity {
    /// Writes the API server's canonical form.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = self.nanos % NANOS == 0;
        let small = self.nanos.abs() < 1024 * NANOS;
        match self.format {
            _ if self.nanos == 0 => f.write_str("0"),
            Format::Binary if whole && !small => {
                let (number, times) = factor_out(self.nanos / NANOS, 1024);
                let suffix = times.checked_sub(1).and_then(|at| BINARY.get(at));
                write!(f, "{number}{}", suffix.unwrap_or(&""))
            }
            Format::Binary | Format::Decimal => {
                let (number, times) = factor_out(self.nanos, 1000);
                write!(f, "{number}{}", DECIMAL.get(times).unwrap_or(&""))
            }
            Format::Exponent => {
                let (number, times) = factor_out(self.nanos, 1000);
                match i32::try_from(times).unwrap_or(3) * 3 - 9 {
                    0 => write!(f, "{number}"),
                    exponent => write!(f, "{number}e{exponent}"),
                }
            }
        }
    }
}

/// Divides by `factor` as often as possible. Returns the quotient and the number of divisions.
fn factor_out(mut number: i128, factor: i128) -> (i128, usize) {
    let mut times = 0;
    while number != 0 && number % factor == 0 {
        number /= factor;
        times += 1;
    }
    (number, times)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_human_readable_sizes() {
        for (text, size) in [
            ("8589934592", Some(8 << 30)),
            ("8Gi", Some(8 << 30)),
            ("8GiB", Some(8 << 30)),
            (" 8 gib\r\n", Some(8 << 30)),
            ("8GB", Some(8_000_000_000)),
            ("8g", Some(8_000_000_000)),
            ("512k", Some(512_000)),
            ("512KB", Some(512_000)),
            ("1.5Gi", Some(3 << 29)),
            ("100B", Some(100)),
            ("1e9", Some(1_000_000_000)),
            ("0", Some(0)),
            ("10m", None),
            ("1.5", None),
            ("8,5Gi", None),
            ("-1", None),
            ("8 gigabytes", None),
            ("", None),
        ] {
            assert_eq!(bytes(text).ok(), size, "{text:?}");
        }
    }

    #[test]
    fn rounding_and_formatting_match_apimachinery() {
        for (text, value, written) in [
            ("0", 0, "0"),
            ("8Gi", 8_589_934_592, "8Gi"),
            ("1024Mi", 1_073_741_824, "1Gi"),
            ("1500Mi", 1_572_864_000, "1500Mi"),
            ("1.5Gi", 1_610_612_736, "1536Mi"),
            ("0.5Ki", 512, "512"),
            ("0.5Mi", 524_288, "512Ki"),
            ("1.1Ki", 1_127, "1126400m"),
            ("1Ki", 1024, "1Ki"),
            ("8589934592", 8_589_934_592, "8589934592"),
            ("1000", 1000, "1k"),
            ("1000000", 1_000_000, "1M"),
            ("100m", 1, "100m"),
            ("0.1", 1, "100m"),
            (".5", 1, "500m"),
            ("5.", 5, "5"),
            ("1500m", 2, "1500m"),
            ("2000m", 2, "2"),
            ("1e3", 1000, "1e3"),
            ("1E3", 1000, "1e3"),
            ("12e-1", 2, "1200e-3"),
            ("100e0", 100, "100"),
            ("1E", 1_000_000_000_000_000_000, "1E"),
            ("9E", 9_000_000_000_000_000_000, "9E"),
            ("10E", i64::MAX, "9223372036854775807"),
            ("-1Gi", -1_073_741_824, "-1Gi"),
            ("-1.5", -2, "-1500m"),
            ("+1k", 1000, "1k"),
            ("1n", 1, "1n"),
            ("0.1n", 1, "1n"),
            (
                "123456789012345678901234567890123456789",
                i64::MAX,
                "9223372036854775807",
            ),
            ("1e-99", 1, "1e-9"),
            ("1e99", i64::MAX, "9223372036854775807"),
        ] {
            let parsed: Quantity = text.parse().unwrap();
            assert_eq!(parsed.value(), value, "{text}");
            assert_eq!(parsed.to_string(), written, "{text}");
            assert_eq!(
                written.parse::<Quantity>().unwrap().nanos,
                parsed.nanos,
                "{text}"
            );
        }
    }

    #[test]
    fn invalid_quantities_are_rejected() {
        for text in [
            "", ".", "-", "8G i", "8gi", "1.2.3", "e3", "1e", "1e+", "1e1.5", "Gi", "1 ",
        ] {
            assert!(text.parse::<Quantity>().is_err(), "{text:?}");
        }
    }
}
