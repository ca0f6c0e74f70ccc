//! Prepares the output of a query for the user. The query itself writes to pipes, and does not know about the plugin.

use druid_backup_core::changes::Escaped;
use druid_util::lines::{Line, is_command};

use super::protocol::PIPED_CONFIG;

/// Reassembles lines, because a frame can end within a line or a character.
#[derive(Debug, Default)]
pub(crate) struct LineBuffer(Vec<u8>);

impl LineBuffer {
    /// Returns the lines that `bytes` completes, without their line breaks.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Vec<Vec<u8>> {
        let mut lines = Vec::new();
        for &byte in bytes {
            if byte == b'\n' {
                lines.push(std::mem::take(&mut self.0));
            } else {
                self.0.push(byte);
            }
        }
        lines
    }

    /// Returns the last line, if it has no line break.
    pub(crate) fn finish(self) -> Option<Vec<u8>> {
        (!self.0.is_empty()).then_some(self.0)
    }
}

/// What a query writes to stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// A stored value, which `druid get` escapes only on a terminal.
    Value,
    /// Text that druid has already escaped. It is checked again, because whoever edits the Etcd chooses the image.
    Text,
}

impl Content {
    pub(crate) fn for_terminal(self, lines: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
        let is_unsafe = |character| is_command(character) && character != '\t';

        let mut text = String::new();
        for line in lines {
            text += &match self {
                Self::Value => Escaped(line).to_string(),
                Self::Text => String::from_utf8_lossy(&line).replace(is_unsafe, "\u{fffd}"),
            };
            text.push('\n');
        }
        text.into_bytes()
    }
}

/// Prepares a line of the query's stderr. The query has redacted its URLs, so whatever still looks like one is a key.
pub(crate) fn relayed_message(line: &[u8], etcd: &str) -> Line {
    Line::with_keys(with_plugin_remedies(&String::from_utf8_lossy(line), etcd))
}

/// Replaces the commands and flags that a message recommends with those of the plugin.
///
/// The query runs the Etcd's image, which can be any released version and knows nothing of the plugin. Only this
/// translation therefore works for every Etcd. It changes what is printed, and no decision reads its result.
fn with_plugin_remedies(message: &str, etcd: &str) -> String {
    let mut message = message
        .replace(
            "`druid inspect`",
            &format!("`kubectl druid backups {etcd}`"),
        )
        .replace(
            "check --store-container and --store-prefix",
            &format!("run `kubectl druid status {etcd}`"),
        )
        .replace("--temp-dir", "--node")
        .replace(&format!("-config {PIPED_CONFIG}"), "-config");

    for command in ["diff", "get", "history", "objects", "usage", "verify"] {
        message = message.replace(
            &format!("`druid {command}"),
            &format!("`kubectl druid {command} {etcd}"),
        );
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_cannot_control_a_terminal_wherever_a_frame_ends() {
        let output = "ü\\\n\x1b[2J\u{9b}".as_bytes();
        for (content, expected) in [
            (Content::Value, "ü\\\\\n\\x1b[2J\\xc2\\x9b\n"),
            (Content::Text, "ü\\\n\u{fffd}[2J\u{fffd}\n"),
        ] {
            for end in 0..output.len() {
                let mut buffer = LineBuffer::default();
                let mut lines = buffer.push(&output[..end]);
                lines.extend(buffer.push(&output[end..]));
                lines.extend(buffer.finish());
                assert_eq!(content.for_terminal(lines), expected.as_bytes());
            }
        }
    }

    #[test]
    fn relayed_message_keeps_a_key_and_cannot_control_a_terminal() {
        let line = relayed_message(b"no key /grpc://host:9000/shop@v2\x1b[2J", "a/b");
        assert_eq!(&*line, "no key /grpc://host:9000/shop@v2 [2J");
    }

    #[test]
    fn remedies_name_the_commands_of_the_plugin() {
        assert_eq!(
            with_plugin_remedies("run `druid inspect` or `druid history`", "a/b"),
            "run `kubectl druid backups a/b` or `kubectl druid history a/b`"
        );
    }
}
