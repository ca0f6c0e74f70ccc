//! Reads, decompresses and verifies one object. Errors distinguish a corrupt object from a failure of the store or the
//! local disk.

use std::io::{self, Read};
use std::sync::Arc;

use druid_backup_core::codec::{self, Codec, HEAD, Magic};
use druid_backup_core::delta::{Decoder, Event, Summary};
use druid_backup_core::listing::Object;
use druid_backup_core::names::Kind;
use druid_etcd_format::bolt::ReadAt;
use druid_etcd_format::snapshot_file::{Extent, SnapshotDamage};
use druid_store::codec::{Limit, unpack};
use druid_store::encrypted::is_name_of;
use druid_store::encryption::Keys;
use druid_store::encryption::format::{self, DecryptFailure};
use druid_store::location::Location;
use druid_store::read::{ObjectReader, store_error};
use druid_store::{ErrorKind, Store, StoreError};
use thiserror::Error;
use tokio::runtime::Handle;

/// Bytes decompressed at a time. The first piece is large enough for [`Extent`].
pub(super) const PIECE: usize = 2 * Extent::HEAD;

/// The size limit is eight times etcd's recommended maximum database size. Deflate can reach a ratio of 1032, and a
/// database of identical values comes close.
pub(super) const LIMIT: Limit = Limit {
    bytes: 64 << 30,
    ratio: 1100,
};

#[derive(Debug, Error)]
pub enum ReadError {
    /// The object is corrupt or incomplete.
    #[error("{0}")]
    Damaged(String),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "cannot write the decompressed snapshot: {0}; specify a directory with enough space for the database"
    )]
    Spool(io::Error),
}

impl From<SnapshotDamage> for ReadError {
    fn from(damage: SnapshotDamage) -> Self {
        Self::Damaged(damage.to_string())
    }
}

/// Opens the compressed bytes of an object. See [`decode`].
pub(super) fn open(
    runtime: &Handle,
    store: &Arc<dyn Store>,
    object: &Object,
) -> Result<(Codec, impl Read + Send + use<>), ReadError> {
    decode(stored(runtime, store, object), store.keys(), object)
}

/// Opens the stored bytes of an object.
pub(super) fn stored(runtime: &Handle, store: &Arc<dyn Store>, object: &Object) -> ObjectReader {
    let key = object.key.to_string();
    ObjectReader::open(runtime, Arc::clone(store), key, object.bytes)
}

/// Authenticates and decrypts stored bytes if the name requires it, and checks that their format matches the name.
pub(super) fn decode<R: Read + Send + 'static>(
    stored: R,
    keys: Option<&Keys>,
    object: &Object,
) -> Result<(Codec, impl Read + Send + use<R>), ReadError> {
    let key = &object.key;
    let mut packed: Box<dyn Read + Send> = if key.name.is_encrypted() {
        let decrypted = format::decrypt(stored, keys, &|it| is_name_of(key, it));
        Box::new(decrypted.map_err(|it| of_decryption(object, it))?)
    } else if object.codec().is_some() {
        let accepted = keys.map_or(Ok(()), Keys::accept_plaintext);
        accepted.map_err(|it| StoreError::key("read", key, it))?;
        Box::new(stored)
    } else {
        let defect = object.defect().map(|it| it.to_string());
        return Err(ReadError::Damaged(defect.unwrap_or_default()));
    };
    let mut head = Vec::with_capacity(HEAD);
    packed
        .by_ref()
        .take(HEAD as u64)
        .read_to_end(&mut head)
        .map_err(|error| classify(&error))?;
    let named = match (object.codec(), codec::sniff(&head)) {
        (Some(codec), _) | (None, Magic::Packed(codec)) => codec,
        (None, _) => Codec::Plain,
    };
    codec::check(&key.to_string(), named, &head)
        .map_err(|it| ReadError::Damaged(it.to_string()))?;
    Ok((named, io::Cursor::new(head).chain(packed)))
}

/// A key that is missing or invalid says nothing about the object, so it is an error of the store.
pub(super) fn of_decryption(object: &Object, failure: DecryptFailure) -> ReadError {
    match failure {
        DecryptFailure::Key(error) => StoreError::key("read", &object.key, error).into(),
        DecryptFailure::Damaged(why) => ReadError::Damaged(why),
        DecryptFailure::Read(error) => classify(&error),
    }
}

/// Attributes an error from a decompressing reader to either the store or the object.
pub(super) fn classify(error: &io::Error) -> ReadError {
    match store_error(error) {
        Some(failure) if failure.kind == ErrorKind::MissingSegment => {
            ReadError::Damaged(failure.kind.to_string())
        }
        Some(failure) => ReadError::Store(failure.clone()),
        None => ReadError::Damaged(error.to_string()),
    }
}

/// Passes the input to `take` piece by piece, until the input ends or `take` fails.
pub(super) fn each_piece(
    from: &mut impl Read,
    mut take: impl FnMut(&[u8]) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    let mut piece = vec![0; PIECE];
    loop {
        let length = fill(from, &mut piece).map_err(|it| classify(&it))?;
        if length == 0 {
            return Ok(());
        }
        take(&piece[..length])?;
    }
}

/// Fills the buffer. The piece is empty at the end of the input.
pub(super) fn next_piece(input: &mut impl Read, mut buffer: Vec<u8>) -> Result<Vec<u8>, ReadError> {
    let length = fill(input, &mut buffer).map_err(|error| classify(&error))?;
    buffer.truncate(length);
    Ok(buffer)
}

/// Returns the first piece of a local file, which suffices for its meta pages.
pub(super) fn head(file: &dyn ReadAt<Error = io::Error>) -> io::Result<Vec<u8>> {
    let mut head = vec![0; piece_length(file.size())];
    file.read_at(0, &mut head)?;
    Ok(head)
}

/// Like [`each_piece`], for a local file.
pub(super) fn each_piece_at(
    file: &dyn ReadAt<Error = io::Error>,
    mut take: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut buffer = vec![0; PIECE];
    for offset in (0..file.size()).step_by(PIECE) {
        let piece = &mut buffer[..piece_length(file.size() - offset)];
        file.read_at(offset, piece)?;
        take(piece)?;
    }
    Ok(())
}

fn piece_length(remaining: u64) -> usize {
    usize::try_from(remaining).map_or(PIECE, |remaining| remaining.min(PIECE))
}

/// Reads until the buffer is full or the input ends.
pub(super) fn fill(from: &mut impl Read, piece: &mut [u8]) -> io::Result<usize> {
    let mut length = 0;
    while length < piece.len() {
        match from.read(&mut piece[length..]) {
            Ok(0) => break,
            Ok(more) => length += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(length)
}

/// Decodes the events of an uncompressed delta. The events are unverified until `finish` succeeds.
#[derive(Debug)]
pub(super) struct Events {
    decoder: Decoder,
}

impl Events {
    pub(super) fn new() -> Self {
        Self {
            decoder: Decoder::new(Decoder::LIMIT),
        }
    }

    /// Passes every event that this piece completes to `each`, stopping at the first error.
    pub(super) fn take<E: From<ReadError>>(
        &mut self,
        piece: &[u8],
        mut each: impl FnMut(&Event<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.feed(piece);
        while let Some(event) = self.next_event()? {
            each(&event)?;
        }
        Ok(())
    }

    pub(super) fn feed(&mut self, piece: &[u8]) {
        self.decoder.feed(piece);
    }

    /// Returns `None` if the next event needs another piece.
    pub(super) fn next_event(&mut self) -> Result<Option<Event<'_>>, ReadError> {
        self.decoder
            .next_event()
            .map_err(|damage| ReadError::Damaged(damage.to_string()))
    }

    /// Verifies the checksum, and that the delta covers the revisions in its name.
    pub(super) fn finish(self, object: &Object) -> Result<Summary, ReadError> {
        let damaged =
            |it: druid_backup_core::delta::DeltaDamage| ReadError::Damaged(it.to_string());
        let summary = self.decoder.finish().map_err(damaged)?;
        if let Kind::Delta { start } = object.key.name.kind() {
            summary
                .check(start, object.key.name.last())
                .map_err(damaged)?;
        }
        Ok(summary)
    }
}

/// Passes each event of a delta to `each`. The checksum comes last, so the events are unverified until this succeeds.
pub(crate) fn events<E: From<ReadError>>(
    runtime: &Handle,
    location: &Location,
    object: &Object,
    mut each: impl FnMut(&Event<'_>) -> Result<(), E>,
) -> Result<Summary, E> {
    let (codec, packed) = open(runtime, &location.store, object)?;
    let mut unpacked = unpack(codec, packed, LIMIT);
    let (mut events, mut piece) = (Events::new(), vec![0; PIECE]);
    loop {
        match fill(&mut unpacked, &mut piece).map_err(|it| classify(&it))? {
            0 => return Ok(events.finish(object)?),
            length => events.take(&piece[..length], &mut each)?,
        }
    }
}

/// Verifies an uncompressed delta and discards its events.
pub(super) fn drain(unpacked: &mut impl Read, object: &Object) -> Result<Summary, ReadError> {
    let mut events = Events::new();
    each_piece(unpacked, |piece| {
        events.take(piece, |_| Ok::<(), ReadError>(()))
    })?;
    events.finish(object)
}
