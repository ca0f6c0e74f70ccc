//! Reads a file with one flag per line.

use super::process::{Process, logical_lines, split};

/// Returns `None` unless the text starts with a flag. YAML's `---` and `- item` are not flags.
pub(super) fn parse(text: &str) -> Option<Process> {
    let lines = logical_lines(text);
    let first_flag = lines.first()?.strip_prefix('-')?.trim_start_matches('-');
    if !first_flag.starts_with(|letter: char| letter.is_ascii_alphabetic()) {
        return None;
    }

    let words: Vec<_> = lines.iter().flat_map(|line| split(line)).collect();
    let mut process = Process::default();
    process.read_flags(&words);
    Some(process)
}
