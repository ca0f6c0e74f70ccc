//! Flushes a large file while it is being written.
//!
//! Linux can keep gigabytes of a new file in memory. The final `fsync` would then write all of it while the CPUs are
//! idle, and delay the WAL syncs of an etcd on the same disk.

use std::fs::File;
use std::io;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

const FLUSH_INTERVAL: Duration = Duration::from_millis(200);

/// Runs `write` while another thread flushes `file` periodically. The caller must still sync the file afterwards.
///
/// Linux reports a write error to only one sync call, so a failed flush is returned as an error, through `on_failure`.
/// That error takes precedence, because `write` may have read back the lost pages and taken them for corrupt input.
pub fn during<T, E>(
    file: &File,
    write: impl FnOnce() -> Result<T, E>,
    on_failure: impl FnOnce(io::Error) -> E,
) -> Result<T, E> {
    let (writing, finished) = channel::<()>();
    std::thread::scope(|scope| {
        let flusher = scope.spawn(move || {
            while finished.recv_timeout(FLUSH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                file.sync_data()?;
            }
            Ok(())
        });
        let written = write();
        drop(writing);
        let died = |_| Err(io::Error::other("the flush thread terminated unexpectedly"));
        let flushed = flusher.join().unwrap_or_else(died);
        flushed.map_err(on_failure)?;
        written
    })
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use super::*;

    #[test]
    fn failed_flush_is_reported_whatever_the_write_returns() {
        // A pipe cannot be synced.
        let (_reader, writer) = io::pipe().unwrap();
        let pipe = File::from(OwnedFd::from(writer));

        for result in [Ok(()), Err(io::ErrorKind::InvalidData)] {
            let slow_write = || {
                std::thread::sleep(10 * FLUSH_INTERVAL);
                result
            };
            assert_eq!(
                during(&pipe, slow_write, |error| error.kind()),
                Err(io::ErrorKind::InvalidInput)
            );
        }
    }
}
