//! Collects the warnings that are logged during a single snapshot. They are printed after a success; a failure is one
//! line with its cause.

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, Sender, channel};

use tracing::Level;

/// Installs the subscriber, and returns one message for each warning.
pub(super) fn collect() -> Receiver<String> {
    let (sender, warnings) = channel();
    // Only a test can have installed a subscriber already.
    let _ = tracing_subscriber::fmt()
        .with_max_level(Level::WARN)
        .with_ansi(false)
        .with_level(false)
        .with_target(false)
        .without_time()
        .with_writer(move || Collector(sender.clone()))
        .try_init();
    warnings
}

/// The formatter passes each event in a single call.
struct Collector(Sender<String>);

impl Write for Collector {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        // The receiver is gone only after the command has ended.
        let _ = self
            .0
            .send(String::from_utf8_lossy(event).trim().to_owned());
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
