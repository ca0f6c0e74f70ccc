//! Passes etcd's standard error through, and watches it for the panic of a member whose volume was set back.

use std::io::{self, BufRead as _, BufReader, PipeWriter, Read, Write};
use std::thread;
use std::time::Duration;

use druid_sidecar_core::set_back::is_missing_entry_panic;
use tokio::sync::oneshot;

/// A longer line is passed on in pieces.
const MAX_LINE_BYTES: u64 = 64 << 10;
/// How long to wait for the rest of the output. A process that etcd left behind may keep the pipe open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Stderr(oneshot::Receiver<bool>);

impl Stderr {
    /// Returns the watcher and the pipe for etcd.
    pub(super) fn watch() -> io::Result<(Self, PipeWriter)> {
        let (reader, writer) = io::pipe()?;
        let (sender, result) = oneshot::channel();
        let thread = thread::Builder::new().name("stderr".to_owned());
        thread.spawn(move || sender.send(forward(reader, io::stderr())))?;
        Ok((Self(result), writer))
    }

    /// Waits for the end of the output, and returns whether it contained the panic.
    pub(super) async fn found_missing_entry(self) -> bool {
        matches!(
            tokio::time::timeout(DRAIN_TIMEOUT, self.0).await,
            Ok(Ok(true))
        )
    }
}

fn forward(from: impl Read, mut to: impl Write) -> bool {
    let mut from = BufReader::new(from);
    let (mut piece, mut starts_line, mut found) = (Vec::new(), true, false);
    while let Ok(1..) = from
        .by_ref()
        .take(MAX_LINE_BYTES)
        .read_until(b'\n', &mut piece)
    {
        // etcd logs keys, so text within a line may come from a client.
        found |= starts_line && is_missing_entry_panic(&piece);
        starts_line = piece.ends_with(b"\n");
        // etcd must keep running if its log cannot be written.
        let _ = to.write_all(&piece);
        piece.clear();
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_unchanged_and_only_the_start_of_a_line_counts() {
        let long = "k".repeat(MAX_LINE_BYTES.try_into().unwrap());
        for (before, expected) in [("log\n", true), ("key: ", false), (&long, false)] {
            let text = format!("{before}panic: tocommit(9) is out of range [lastIndex(3)]\nstack");
            let mut copy = Vec::new();
            assert_eq!(forward(text.as_bytes(), &mut copy), expected);
            assert_eq!(copy, text.as_bytes());
        }
    }
}
