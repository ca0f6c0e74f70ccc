//! Signal handling for commands that clean up when interrupted.

use nix::sys::signal::{SigSet, Signal};

/// Calls `on_interrupt` for SIGINT, SIGTERM and SIGHUP instead of exiting, until the callback returns `false`. Child
/// processes are not affected. Call this before starting any other thread.
pub(crate) fn on_interrupt(
    mut on_interrupt: impl FnMut() -> bool + Send + 'static,
) -> nix::Result<()> {
    let signals: SigSet = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]
        .into_iter()
        .collect();
    signals.thread_block()?;
    std::thread::spawn(move || while signals.wait().is_ok() && on_interrupt() {});
    Ok(())
}
