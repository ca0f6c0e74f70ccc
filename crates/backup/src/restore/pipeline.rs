//! Writes and hashes the pieces of a full snapshot while the next pieces are decompressed.
//!
//! Each step has its own thread, because each can be the slowest: the hash on a CPU without SHA extensions, the write on
//! a slow volume, and otherwise the decompression.

use std::io;
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread::{self, Scope, ScopedJoinHandle};

use druid_etcd_format::snapshot_file::Trailer;

use super::read::{PIECE, ReadError};

/// Number of pieces that wait for each thread.
const BUFFERED_PIECES: usize = 8;

/// The producer's end of the pipeline. The threads end when it is dropped.
pub(super) struct Pipeline {
    pieces: SyncSender<Vec<u8>>,
    spare: Receiver<Vec<u8>>,
}

impl Pipeline {
    /// Returns a buffer for the next piece. Buffers are reused, because each new page costs a fault.
    pub(super) fn buffer(&self) -> Vec<u8> {
        let mut buffer = self.spare.try_recv().unwrap_or_default();
        buffer.resize(PIECE, 0);
        buffer
    }

    /// Fails if an earlier piece could not be written. [`run`] then returns the error of that write.
    pub(super) fn feed(&self, piece: Vec<u8>) -> Result<(), ReadError> {
        self.pieces.send(piece).map_err(|_| thread_ended())
    }
}

/// Runs `produce` on this thread, and passes its pieces to `write`. Returns their hash once all are written.
pub(super) fn run(
    produce: impl FnOnce(Pipeline) -> Result<(), ReadError>,
    write: impl FnMut(&[u8]) -> io::Result<()> + Send,
) -> Result<Trailer, ReadError> {
    thread::scope(|scope| {
        let (pieces, to_write) = sync_channel(BUFFERED_PIECES);
        let (written, to_hash) = sync_channel(BUFFERED_PIECES);
        let (hashed, spare) = channel();
        let writer = spawn(scope, "write", move || {
            write_pieces(to_write, write, &written)
        })?;
        let hasher = spawn(scope, "sha256", move || hash_pieces(to_hash, &hashed))?;

        let produced = produce(Pipeline { pieces, spare });
        let write_result = writer.join().map_err(|_| thread_ended())?;
        let trailer = hasher.join().map_err(|_| thread_ended())?;

        // A failed write also stops the producer, so the write's error is the cause.
        write_result.map_err(ReadError::Spool)?;
        produced?;
        Ok(trailer)
    })
}

fn spawn<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    name: &str,
    work: impl FnOnce() -> T + Send + 'scope,
) -> Result<ScopedJoinHandle<'scope, T>, ReadError> {
    thread::Builder::new()
        .name(name.to_owned())
        .spawn_scoped(scope, work)
        .map_err(ReadError::Spool)
}

fn write_pieces(
    pieces: Receiver<Vec<u8>>,
    mut write: impl FnMut(&[u8]) -> io::Result<()>,
    written: &SyncSender<Vec<u8>>,
) -> io::Result<()> {
    for piece in pieces {
        write(&piece)?;
        // Sending fails only if the hash thread has panicked, which `run` reports.
        let _ = written.send(piece);
    }
    Ok(())
}

fn hash_pieces(pieces: Receiver<Vec<u8>>, hashed: &Sender<Vec<u8>>) -> Trailer {
    let mut trailer = Trailer::new();
    for piece in pieces {
        trailer.feed(&piece);
        // Sending fails only if the producer has finished.
        let _ = hashed.send(piece);
    }
    trailer
}

fn thread_ended() -> ReadError {
    ReadError::Spool(io::Error::other(
        "a thread of the download terminated unexpectedly",
    ))
}

#[cfg(test)]
mod tests {
    use druid_util::sha256::Sha256;

    use super::*;

    fn feed_all(pipeline: &Pipeline, bytes: &[u8]) -> Result<(), ReadError> {
        bytes
            .chunks(100)
            .try_for_each(|piece| pipeline.feed(piece.to_vec()))
    }

    #[test]
    fn all_pieces_are_written_and_hashed_in_order() {
        let mut snapshot: Vec<u8> = (0..=250).cycle().take(8192).collect();
        snapshot.extend(Sha256::digest(&snapshot));
        let mut file = Vec::new();

        let trailer = run(
            |pipeline| feed_all(&pipeline, &snapshot),
            |piece| io::Write::write_all(&mut file, piece),
        );

        assert_eq!(trailer.unwrap().finish().unwrap().database_bytes, 8192);
        assert_eq!(file, snapshot);
    }

    /// With one piece, the producer has finished before the write fails. With many, the failure interrupts it.
    #[test]
    fn full_disk_is_reported_whenever_the_write_fails() {
        for bytes in [100, 100_000] {
            let result = run(
                |pipeline| feed_all(&pipeline, &vec![0; bytes]),
                |_| Err(io::ErrorKind::StorageFull.into()),
            );

            assert!(
                matches!(&result, Err(ReadError::Spool(error)) if error.kind() == io::ErrorKind::StorageFull),
                "{bytes}: {result:?}"
            );
        }
    }
}
