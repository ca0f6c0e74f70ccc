//! Human-readable formatting of counts, sizes and durations.

pub use crate::quantity::format_bytes as bytes;

/// Adds thousands separators: `12,345`.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with its noun: `1 member`, `2 members`.
pub fn counted(number: u64, what: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {what}{plural}", grouped(number))
}

/// Formats a duration: `41 ms`, `1.2 s`, `3 min 20 s`.
pub fn duration(ms: u64) -> String {
    match ms {
        0..1000 => format!("{ms} ms"),
        1000..120_000 => format!("{}.{} s", ms / 1000, ms % 1000 / 100),
        _ => format!("{} min {} s", ms / 60_000, ms % 60_000 / 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_for_humans() {
        assert_eq!(
            [0, 999, 1000, 1_234_567].map(grouped),
            ["0", "999", "1,000", "1,234,567"]
        );
        assert_eq!(counted(1, "member"), "1 member");
        assert_eq!(counted(1200, "write"), "1,200 writes");
        assert_eq!(
            [0, 1023, 1024, 14_256_000, 8 << 30].map(bytes),
            ["0 B", "1023 B", "1.0 KiB", "13.5 MiB", "8.0 GiB"]
        );
        assert_eq!(
            [41, 1250, 119_999, 200_000].map(duration),
            ["41 ms", "1.2 s", "119.9 s", "3 min 20 s"]
        );
    }
}
