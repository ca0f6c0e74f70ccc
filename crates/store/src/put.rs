//! Uploads a local file or a buffer as an object.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::{Body, ErrorKind, Piece, Store, StoreError};

const PIECE: usize = 256 << 10;
/// Number of pieces buffered between the reader and the store.
const PIECES: usize = 4;

/// Uploads the first `bytes` bytes of a file. Reads are positional, so the upload can be retried.
pub async fn upload(
    store: &dyn Store,
    key: &str,
    file: &Arc<File>,
    bytes: u64,
) -> Result<u64, StoreError> {
    let (sender, pieces) = mpsc::channel(PIECES);
    let file = Arc::clone(file);
    let reader = tokio::task::spawn_blocking(move || read(&file, bytes, &sender));
    let body = Body::new(pieces, Some(bytes));
    let written = store.put(key, body).await;
    let read = match reader.await {
        Ok(read) => read,
        Err(error) => Err(io::Error::other(error)),
    };
    match (written, read) {
        (Ok(written), _) => Ok(written),
        (Err(error), Err(why)) if error.kind == ErrorKind::Abandoned => Err(StoreError {
            kind: ErrorKind::Other(format!("cannot read the temporary file: {why}")),
            ..error
        }),
        (Err(error), Ok(()) | Err(_)) => Err(error),
    }
}

/// Uploads a small object from memory.
pub async fn put_bytes(store: &dyn Store, key: &str, bytes: Bytes) -> Result<(), StoreError> {
    let (sender, pieces) = mpsc::channel(2);
    let at_most = Some(bytes.len() as u64);
    for piece in [Piece::Bytes(bytes), Piece::End] {
        // This cannot fail: the channel has capacity for both pieces, and the receiver is alive.
        let _ = sender.try_send(piece);
    }
    store.put(key, Body::new(pieces, at_most)).await.map(drop)
}

fn read(file: &File, bytes: u64, pieces: &mpsc::Sender<Piece>) -> io::Result<()> {
    let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
    let mut at = 0;
    while at < bytes {
        let size = usize::try_from(bytes - at).unwrap_or(PIECE).min(PIECE);
        let mut piece = vec![0; size];
        file.read_exact_at(&mut piece, at)?;
        at += size as u64;
        let piece = Piece::Bytes(Bytes::from(piece));
        pieces.blocking_send(piece).map_err(gone)?;
    }
    pieces.blocking_send(Piece::End).map_err(gone)
}
