//! The thread that downloads and decompresses the deltas of a chain.

use std::io::Read;
use std::ops::ControlFlow;
use std::sync::mpsc::SyncSender;

use druid_backup_core::codec::Codec;
use druid_backup_core::listing::Delta;
use druid_store::codec::unpack;

use crate::restore::prefetch;
use crate::restore::read::{self, PIECE, ReadError};
use crate::restore::source::RestoreSource;

/// A message from the decompression thread. The deltas arrive in the order of the chain.
pub(super) enum Piece {
    Bytes(Vec<u8>),
    EndOfDelta,
    /// The current delta is unreadable. No message follows.
    Failed(ReadError),
}

/// Sends the pieces of each delta, until a delta is unreadable or the receiver is dropped.
pub(super) fn send_deltas(
    source: &RestoreSource<'_>,
    deltas: &[Delta],
    sender: &SyncSender<Piece>,
) {
    let objects = deltas
        .iter()
        .map(|delta| (&delta.object, delta.object.bytes));
    let open = |object| read::open(source.runtime, &source.location.store, object);

    prefetch::in_order(objects, open, |opened| match opened {
        Ok((codec, compressed)) => send_delta(codec, compressed, sender),
        Err(error) => send(Piece::Failed(error), sender),
    });
}

fn send_delta(codec: Codec, compressed: impl Read, sender: &SyncSender<Piece>) -> ControlFlow<()> {
    let mut decompressed = unpack(codec, compressed, read::LIMIT);

    loop {
        let mut bytes = vec![0; PIECE];
        match read::fill(&mut decompressed, &mut bytes) {
            Ok(0) => return send(Piece::EndOfDelta, sender),
            Ok(length) => {
                bytes.truncate(length);
                send(Piece::Bytes(bytes), sender)?;
            }
            Err(error) => return send(Piece::Failed(read::classify(&error)), sender),
        }
    }
}

/// Breaks if the replay needs no further piece.
fn send(piece: Piece, sender: &SyncSender<Piece>) -> ControlFlow<()> {
    let is_failure = matches!(piece, Piece::Failed(_));
    let is_receiver_dropped = sender.send(piece).is_err();

    if is_failure || is_receiver_dropped {
        ControlFlow::Break(())
    } else {
        ControlFlow::Continue(())
    }
}
