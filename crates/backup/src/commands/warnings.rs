//! Collects the warnings that are logged during a short command. They are printed after a success; a failure is one
//! line with its cause.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, Sender, channel};

use tracing::Level;

/// Runs a command, and prints each of its warnings once.
pub async fn printed(name: &str, command: impl Future<Output = ExitCode>) -> ExitCode {
    let (warnings, mut seen) = (collect(), BTreeSet::new());
    let code = command.await;
    for warning in warnings.try_iter() {
        if code == ExitCode::SUCCESS && seen.insert(warning.clone()) {
            super::output::warn(name, &format!("warning: {warning}"));
        }
    }
    code
}

/// Installs the subscriber, and returns one message for each warning.
fn collect() -> Receiver<String> {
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
