//! Copies one object between stores and verifies it in transit. Only an intact object appears at the destination. An
//! encrypted object stays encrypted; without keys, only the form of its header is checked.

use std::io::{self, Read, Write as _};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use druid_backup_core::listing::Object;
use druid_backup_core::names::{Key, Kind};
use druid_store::StoreError;
use druid_store::codec::unpack;
use druid_store::encryption::{Keys, format};
use druid_store::location::Location;
use druid_store::read::store_error;
use druid_store::upload::{Sink, Upload};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, spawn_blocking};

use super::pipeline::{self, Pipeline};
use super::progress::{Observer, Unobserved};
use super::read::{self, LIMIT, PIECE, ReadError};
use crate::meter::Meter;

/// A failed copy leaves nothing at the destination.
#[derive(Debug, Error)]
pub enum CopyObjectError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Write(#[from] StoreError),
    #[error("the copy task terminated unexpectedly")]
    Died,
}

/// Number of compressed pieces buffered for verification.
const BUFFERED_PIECES: usize = 4;

/// Copies an object and returns its size. Blocks.
pub(crate) fn copy_object(
    runtime: &Handle,
    from: &Location,
    object: &Object,
    to: &Location,
    key: &Key,
    meter: &Meter,
) -> Result<u64, CopyObjectError> {
    let (mut packed, keys) = (
        read::stored(runtime, &from.store, object),
        from.store.keys(),
    );
    let store = Arc::clone(&to.store);
    let mut upload = Upload::start(runtime, store, key.to_string(), Sink::new(object.bytes));
    let (pieces, received) = sync_channel(BUFFERED_PIECES);
    let passed = std::thread::scope(|scope| {
        let checker = scope.spawn(move || check_in_transit(object, Pieces::new(received), keys));
        let passed = pass(&mut packed, &mut upload, &pieces, meter);
        // Closing the channel signals the end of input to the verifier.
        drop(pieces);
        let checked = checker.join().map_err(|_| CopyObjectError::Died)?;
        // A transfer error takes precedence, because the verifier would only report truncation.
        passed.and(checked.map_err(CopyObjectError::Read))
    });
    // The upload is committed only after verification.
    match passed {
        Ok(()) => Ok(upload.finish()?),
        Err(error) => {
            upload.abandon();
            Err(error)
        }
    }
}

/// Succeeds only after reading all of its input, because the transfer ends with it.
fn check_in_transit(
    object: &Object,
    mut stored: Pieces,
    keys: Option<&Keys>,
) -> Result<(), ReadError> {
    if keys.is_none() && object.key.name.is_encrypted() {
        let head = format::read_head(&mut stored).map_err(|it| read::classify(&it))?;
        format::recipients(&head).map_err(|it| read::of_decryption(object, it))?;
        return read::each_piece(&mut stored, |_| Ok(()));
    }
    let (codec, packed) = read::decode(stored, keys, object)?;
    check(object, unpack(codec, packed, LIMIT), &Unobserved)
}

/// Sends each compressed piece to both the destination and the verifier.
fn pass(
    packed: &mut impl Read,
    upload: &mut Upload,
    pieces: &SyncSender<Vec<u8>>,
    meter: &Meter,
) -> Result<(), CopyObjectError> {
    loop {
        let mut piece = vec![0; PIECE];
        let length = read::fill(packed, &mut piece).map_err(|it| read::classify(&it))?;
        if length == 0 {
            return Ok(());
        }
        piece.truncate(length);
        meter.add(length as u64);
        upload
            .write_all(&piece)
            .map_err(|error| match store_error(&error) {
                Some(failure) => CopyObjectError::Write(failure.clone()),
                None => CopyObjectError::Died,
            })?;
        if pieces.send(piece).is_err() {
            // The verifier has stopped and reports its own error.
            return Ok(());
        }
    }
}

/// Returns whether an object is what was uploaded. Only [`super::integrity`] shows whether a restore can use it.
pub(crate) fn has_valid_checksum(
    location: Location,
    object: Object,
) -> JoinHandle<Result<bool, ReadError>> {
    spawn_blocking(
        move || match verify(&Handle::current(), &location, &object, &Unobserved) {
            Ok(()) => Ok(true),
            Err(ReadError::Damaged(_)) => Ok(false),
            Err(error) => Err(error),
        },
    )
}

/// Verifies the checksum of an object without using the disk. A full snapshot advances the current stage by its
/// uncompressed bytes.
pub(super) fn verify(
    runtime: &Handle,
    location: &Location,
    object: &Object,
    progress: &dyn Observer,
) -> Result<(), ReadError> {
    let (codec, packed) = read::open(runtime, &location.store, object)?;
    check(object, unpack(codec, packed, LIMIT), progress)
}

fn check(
    object: &Object,
    mut unpacked: impl Read,
    progress: &dyn Observer,
) -> Result<(), ReadError> {
    match object.key.name.kind() {
        Kind::Full => {
            let decompress = |pipeline| feed_all(&mut unpacked, &pipeline, progress);
            pipeline::run(decompress, |_| Ok(()))?.finish()?;
            Ok(())
        }
        Kind::Delta { .. } => read::drain(&mut unpacked, object).map(drop),
    }
}

fn feed_all(
    unpacked: &mut impl Read,
    pipeline: &Pipeline,
    progress: &dyn Observer,
) -> Result<(), ReadError> {
    loop {
        let piece = read::next_piece(unpacked, pipeline.buffer())?;
        if piece.is_empty() {
            return Ok(());
        }

        progress
            .advance(piece.len() as u64)
            .map_err(ReadError::Spool)?;
        pipeline.feed(piece)?;
    }
}

/// Adapts a channel of byte buffers to `Read`.
struct Pieces {
    received: Receiver<Vec<u8>>,
    current: io::Cursor<Vec<u8>>,
}

impl Pieces {
    fn new(received: Receiver<Vec<u8>>) -> Self {
        Self {
            received,
            current: io::Cursor::default(),
        }
    }
}

impl Read for Pieces {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.current.read(to)?;
            if length > 0 || to.is_empty() {
                return Ok(length);
            }
            match self.received.recv() {
                Ok(piece) => self.current = io::Cursor::new(piece),
                Err(_) => return Ok(0),
            }
        }
    }
}
