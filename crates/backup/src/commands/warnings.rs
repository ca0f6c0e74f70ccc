//! Collects the warnings that are logged during a short command. They are printed after a success; a failure is one
//! line with its cause.

use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tracing::Level;

/// Each warning once, in the order of logging. Like the subscriber, the list belongs to the process.
static LOGGED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Runs a command, and prints each of its warnings once.
pub async fn printed(name: &str, command: impl Future<Output = ExitCode>) -> ExitCode {
    install_subscriber();

    let code = command.await;
    if code == ExitCode::SUCCESS {
        for warning in logged() {
            super::output::warn(name, &format!("warning: {warning}"));
        }
    }
    code
}

/// Returns the warnings so far, for a command that also reports them in JSON.
pub(super) fn logged() -> Vec<String> {
    lock().clone()
}

fn lock() -> MutexGuard<'static, Vec<String>> {
    LOGGED.lock().unwrap_or_else(PoisonError::into_inner)
}

fn install_subscriber() {
    // Only a test can have installed a subscriber already.
    let _ = tracing_subscriber::fmt()
        .with_max_level(Level::WARN)
        .with_ansi(false)
        .with_level(false)
        .with_target(false)
        .without_time()
        .with_writer(|| Collector)
        .try_init();
}

/// The formatter passes each event in a single call.
struct Collector;

impl Write for Collector {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let warning = String::from_utf8_lossy(event).trim().to_owned();

        let mut logged = lock();
        if !logged.contains(&warning) {
            logged.push(warning);
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
