//! Blocking writers for uploads, used by threads that compress.

use std::io::{self, Write};
use std::sync::Arc;

use bytes::BytesMut;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::{Body, ErrorKind, Piece, Store, StoreError};

/// Bytes to buffer before sending a piece to the store.
const PIECE: usize = 256 << 10;

const BUFFERED_PIECES: usize = 4;

/// The writing end of an upload body. Dropping it without [`Self::end`] aborts the upload. The caller must drive the
/// store's `put`; [`Upload`] does both.
#[derive(Debug)]
pub struct Sink {
    pieces: mpsc::Sender<Piece>,
    piece: BytesMut,
}

impl Sink {
    /// Returns a sink and the body to pass to the store. `at_most` is an upper bound for the size, if known.
    pub fn new(at_most: Option<u64>) -> (Self, Body) {
        let (sender, pieces) = mpsc::channel(BUFFERED_PIECES);
        let sink = Self {
            pieces: sender,
            piece: BytesMut::with_capacity(PIECE),
        };
        (sink, Body::new(pieces, at_most))
    }

    /// Marks the body as complete.
    pub fn end(mut self) -> io::Result<()> {
        self.send()?;
        self.give(Piece::End)
    }

    fn send(&mut self) -> io::Result<()> {
        if self.piece.is_empty() {
            return Ok(());
        }
        let piece = std::mem::replace(&mut self.piece, BytesMut::with_capacity(PIECE));
        self.give(Piece::Bytes(piece.freeze()))
    }

    fn give(&self, piece: Piece) -> io::Result<()> {
        let gone = |_| io::Error::new(io::ErrorKind::BrokenPipe, "the store closed the upload");
        self.pieces.blocking_send(piece).map_err(gone)
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (now, _) = bytes.split_at(bytes.len().min(PIECE - self.piece.len()));
        self.piece.extend_from_slice(now);
        if self.piece.len() == PIECE {
            self.send()?;
        }
        Ok(now.len())
    }

    /// Does nothing, because only a finished object becomes visible.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// An upload in progress. The object appears only if [`Upload::finish`] succeeds.
///
/// Use only on threads that may block.
#[derive(Debug)]
pub struct Upload {
    sink: Sink,
    answer: Answered,
}

/// The result of an upload, which can be received once.
#[derive(Debug)]
struct Answered {
    key: String,
    end: Option<oneshot::Receiver<Result<u64, StoreError>>>,
}

impl Upload {
    /// Starts an upload from the result of [`Sink::new`].
    pub fn start(
        runtime: &Handle,
        store: Arc<dyn Store>,
        key: String,
        (sink, body): (Sink, Body),
    ) -> Self {
        let (answer, end) = oneshot::channel();
        let name = key.clone();
        runtime.spawn(async move {
            // Sending fails only if the upload has been dropped.
            let _ = answer.send(store.put(&name, body).await);
        });
        let end = Some(end);
        Self {
            sink,
            answer: Answered { key, end },
        }
    }

    /// Completes the upload, waits until the object is stored, and returns its size.
    pub fn finish(mut self) -> Result<u64, StoreError> {
        match self.sink.end() {
            Ok(()) => self.answer.wait(),
            Err(_) => Err(self.answer.why()),
        }
    }

    /// Aborts the upload and waits for the store to clean up.
    pub fn abandon(mut self) {
        drop(self.sink);
        // The expected result is `Abandoned`.
        let _ = self.answer.wait();
    }
}

impl Answered {
    /// Returns the error that made the store stop reading.
    fn why(&mut self) -> StoreError {
        self.wait().err().unwrap_or_else(|| stopping(&self.key))
    }

    fn wait(&mut self) -> Result<u64, StoreError> {
        let end = self.end.take().and_then(|it| it.blocking_recv().ok());
        end.unwrap_or_else(|| Err(stopping(&self.key)))
    }
}

fn stopping(key: &str) -> StoreError {
    StoreError {
        verb: "write",
        object: key.to_owned(),
        kind: ErrorKind::Other("the process is shutting down".to_owned()),
    }
}

/// Errors wrap the store's error: see [`super::read::store_error`].
impl Write for Upload {
    fn write(&mut self, from: &[u8]) -> io::Result<usize> {
        let written = self.sink.write(from);
        written.map_err(|_| io::Error::other(self.answer.why()))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
