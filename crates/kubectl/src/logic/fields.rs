//! Labeled values that fit a terminal of 80 columns.

use druid_util::lines::{Line, Lines};

const SCREEN_WIDTH: usize = 80;
const LABEL_WIDTH: usize = 12;
const VALUE_WIDTH: usize = SCREEN_WIDTH - LABEL_WIDTH;
const ELLIPSIS: &str = "...";

/// Adds a value, wrapped at spaces. An empty label continues the previous field.
pub(crate) fn add_field(text: &mut Lines, label: &str, value: &str) {
    for (index, line) in wrap(&Line::new(value)).iter().enumerate() {
        add_unwrapped_field(text, if index == 0 { label } else { "" }, line);
    }
}

/// Adds a value that users copy, such as a command.
pub(crate) fn add_unwrapped_field(text: &mut Lines, label: &str, value: &str) {
    text.add(format_args!("{label:<LABEL_WIDTH$}{value}"));
}

/// Shortens a value to one line.
pub(crate) fn abbreviate(value: &str) -> String {
    // A password is recognized only in a complete URL, so the text is sanitized before it is cut.
    let value = Line::new(value);
    if value.chars().count() <= VALUE_WIDTH {
        return value.into();
    }

    let start: String = value.chars().take(VALUE_WIDTH - ELLIPSIS.len()).collect();
    start + ELLIPSIS
}

fn wrap(value: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in value.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < VALUE_WIDTH => {
                line.push(' ');
                line.push_str(word);
            }
            Some(_) | None => lines.push(word.to_owned()),
        }
    }
    lines
}
