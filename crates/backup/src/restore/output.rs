//! Writes a bbolt database to a file: the data pages in order, then the two meta pages.
//!
//! The kernel takes as long to copy the pages as the replay takes to build them, so a separate thread writes them.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread::{self, JoinHandle};

use druid_common::files::scratch::{Volume, WritePacer};
use druid_etcd_format::bolt::{DrainError, PageSize, Sink, Writer};

const BATCH_BYTES: usize = 512 << 10;
/// Number of batches that wait for the thread.
const BUFFERED_BATCHES: usize = 4;

/// Writes rows to a file. No write follows the drop of the sink.
pub(super) struct FileSink<'a> {
    file: &'a File,
    writer: Writer,
    /// `None` once the thread has ended.
    thread: Option<WriteThread>,
}

struct WriteThread {
    batches: SyncSender<Vec<u8>>,
    /// Buffers are reused, because each new page costs a fault.
    spare: Receiver<Vec<u8>>,
    result: JoinHandle<io::Result<()>>,
}

impl<'a> FileSink<'a> {
    /// `file` must be empty.
    pub(super) fn new(file: &'a File, volume: Volume) -> io::Result<Self> {
        let (batches, to_write) = sync_channel(BUFFERED_BATCHES);
        let (written, spare) = channel();
        let own_file = file.try_clone()?;
        let result = thread::Builder::new()
            .name("write".to_owned())
            .spawn(move || write_batches(&own_file, volume, to_write, &written))?;

        Ok(Self {
            file,
            writer: Writer::new(PageSize::DEFAULT),
            thread: Some(WriteThread {
                batches,
                spare,
                result,
            }),
        })
    }

    /// Writes the meta pages after the last row, and returns the size of the database.
    pub(super) fn close(mut self) -> io::Result<u64> {
        let finish = self.writer.finish();
        self.send_batch()?;
        self.end_thread()?;

        self.file.write_all_at(&finish.metas, 0)?;
        Ok(finish.bytes)
    }

    fn send_batch(&mut self) -> io::Result<()> {
        let thread = self.thread.as_ref().ok_or_else(thread_ended)?;
        let empty = thread.spare.try_recv().unwrap_or_default();
        let batch = std::mem::replace(self.writer.out(), empty);

        if thread.batches.send(batch).is_err() {
            // The thread ends early only after a failed write, whose error is the cause.
            self.end_thread()?;
            return Err(thread_ended());
        }
        Ok(())
    }

    /// Waits for the pending writes, and returns their result.
    fn end_thread(&mut self) -> io::Result<()> {
        let thread = self.thread.take().ok_or_else(thread_ended)?;
        drop(thread.batches);
        thread.result.join().map_err(|_| thread_ended())?
    }
}

impl Drop for FileSink<'_> {
    fn drop(&mut self) {
        // The output is abandoned, but the next attempt reuses the file.
        let _ = self.end_thread();
    }
}

impl Sink for FileSink<'_> {
    type Error = DrainError<io::Error>;

    fn bucket(&mut self, name: &[u8]) -> Result<(), Self::Error> {
        Ok(self.writer.bucket(name)?)
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Self::Error> {
        self.writer.row(key, value)?;
        if self.writer.out().len() >= BATCH_BYTES {
            self.send_batch().map_err(DrainError::Drain)?;
        }
        Ok(())
    }
}

fn write_batches(
    file: &File,
    volume: Volume,
    batches: Receiver<Vec<u8>>,
    written: &Sender<Vec<u8>>,
) -> io::Result<()> {
    let mut offset = 2 * PageSize::DEFAULT.bytes();
    let mut pacer = WritePacer::new(volume);

    for mut batch in batches {
        file.write_all_at(&batch, offset)?;
        pacer.after_write(file, batch.len())?;
        offset += batch.len() as u64;

        batch.clear();
        // Sending fails only if the sink is ending.
        let _ = written.send(batch);
    }
    Ok(())
}

fn thread_ended() -> io::Error {
    io::Error::other("the thread that writes the database terminated unexpectedly")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_rows(file: &File, volume: Volume, rows: u8) -> Result<u64, DrainError<io::Error>> {
        let mut sink = FileSink::new(file, volume).map_err(DrainError::Drain)?;
        sink.bucket(b"key")?;
        for key in 0..rows {
            sink.row(&[key], &vec![0; 1 << 20])?;
        }
        sink.close().map_err(DrainError::Drain)
    }

    #[test]
    fn writer_waits_for_syncs_only_beside_etcd() {
        // This device accepts writes, and fails every sync.
        let file = File::options().write(true).open("/dev/null").unwrap();

        for (volume, expects_sync) in [(Volume::Idle, false), (Volume::SharedWithEtcd, true)] {
            let written = write_rows(&file, volume, 6);
            assert_eq!(written.is_err(), expects_sync, "{volume:?}");
        }
    }

    /// With one row, only the end of the database reveals the failure. With many, the failure interrupts the rows.
    #[test]
    fn full_disk_is_reported_whenever_the_write_fails() {
        let file = File::options().write(true).open("/dev/full").unwrap();

        for rows in [1, 30] {
            let written = write_rows(&file, Volume::Idle, rows);
            assert!(
                matches!(&written, Err(DrainError::Drain(error)) if error.kind() == io::ErrorKind::StorageFull),
                "{rows}: {written:?}"
            );
        }
    }
}
