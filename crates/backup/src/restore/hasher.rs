//! Checks the digest of a full snapshot on a separate thread. Hashing can take longer than all other steps of a
//! download together.

use std::io;
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::thread::JoinHandle;

use druid_etcd_format::snapshot_file::Trailer;

/// Number of pieces that wait for the thread.
const BUFFERED_PIECES: usize = 8;

/// The thread ends when the hasher is dropped.
pub(super) struct Hasher {
    pieces: SyncSender<Vec<u8>>,
    hashed: Receiver<Vec<u8>>,
    thread: JoinHandle<Trailer>,
}

impl Hasher {
    pub(super) fn start() -> io::Result<Self> {
        let (pieces, received) = sync_channel::<Vec<u8>>(BUFFERED_PIECES);
        let (spare, hashed) = channel();
        let hash = move || {
            let mut trailer = Trailer::new();
            for piece in received {
                trailer.feed(&piece);
                // Sending fails only if the hasher has been dropped.
                let _ = spare.send(piece);
            }
            trailer
        };
        let thread = std::thread::Builder::new().name("sha256".to_owned());
        Ok(Self {
            pieces,
            hashed,
            thread: thread.spawn(hash)?,
        })
    }

    /// Returns a buffer of `length` bytes for the next piece. Buffers are reused, because each new page costs a fault.
    pub(super) fn buffer(&self, length: usize) -> Vec<u8> {
        let mut buffer = self.hashed.try_recv().unwrap_or_default();
        buffer.resize(length, 0);
        buffer
    }

    pub(super) fn feed(&self, piece: Vec<u8>) -> io::Result<()> {
        self.pieces.send(piece).map_err(|_| died())
    }

    /// Waits until all pieces are hashed.
    pub(super) fn finish(self) -> io::Result<Trailer> {
        drop(self.pieces);
        self.thread.join().map_err(|_| died())
    }
}

fn died() -> io::Error {
    io::Error::other("the checksum thread terminated unexpectedly")
}
