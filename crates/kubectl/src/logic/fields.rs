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
            Some(line)
                if ends_inside_command(line)
                    || line.chars().count() + word.chars().count() < VALUE_WIDTH =>
            {
                line.push(' ');
                line.push_str(word);
            }
            Some(_) | None => lines.push(word.to_owned()),
        }
    }
    lines
}

/// A `kubectl` command in backticks stays on one line, so that it can be pasted.
fn ends_inside_command(line: &str) -> bool {
    line.rsplit_once('`')
        .is_some_and(|(_, last)| last.starts_with("kubectl"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_is_not_wrapped() {
        let command = format!("`kubectl annotate etcd main {}`;", "--flag ".repeat(20));
        let lines = wrap(&format!("to accept the loss, run {command} and wait"));
        assert!(lines[0].ends_with(&command), "{lines:?}");
        assert_eq!(lines[1..], ["and wait"]);
    }
}
