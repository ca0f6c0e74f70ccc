//! Replays one chain into a sink. Decompression is half of the work, so it runs on a separate thread.

use std::convert::Infallible;
use std::io::{self, Read};
use std::ops::ControlFlow;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use druid_backup_core::codec::Codec;
use druid_backup_core::database::CopyError;
use druid_backup_core::listing::{Chain, Delta, Object};
use druid_backup_core::names::Key;
use druid_backup_core::replay::{
    Bump, LiveRowScan, Plan, Replay, ReplayError, Report, RowSelection, SelectingSink,
};
use druid_etcd_format::bolt::{DrainError, ReadAt, Sink};
use druid_etcd_format::snapshot_file::Database;
use druid_store::codec::unpack;
use jiff::Timestamp;

use super::evidence::Unreadable;
use super::prefetch;
use super::progress::{ObservedFile, Observer, Progress};
use super::read::{self, Base, Events, PIECE, ReadError};
use super::shrinking_file::ShrinkingFile;
use super::source::RestoreSource;

/// Number of 256 KiB pieces buffered for replay. This bounds memory regardless of delta size.
const BUFFERED_PIECES: usize = 8;

/// Why a chain was not replayed.
#[derive(Debug)]
pub(super) enum Failure {
    /// This object is corrupt or unreadable.
    Object(Box<Key>, ReadError),
    /// The file could not be written, or the observer aborted the replay.
    Output(io::Error),
    /// The requested restore is impossible with this backup.
    Plan(String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

impl From<Unreadable> for Failure {
    fn from(unreadable: Unreadable) -> Self {
        let (key, error) = *unreadable;
        Self::Object(Box::new(key), error)
    }
}

pub(super) struct Written {
    pub(super) report: Report,
    pub(super) rows: u64,
    /// See [`Replay::times`].
    pub(super) times: [Option<Timestamp>; 2],
}

/// A message from the decompression thread.
enum Piece {
    Bytes(Vec<u8>),
    End,
    Failed(ReadError),
}

/// One pass over a chain. The last delta is read to its checksum even if the chain ends inside it.
pub(super) struct Pass<'a> {
    pub(super) source: &'a RestoreSource<'a>,
    pub(super) chain: &'a Chain,
    pub(super) plan: &'a Plan,
    pub(super) progress: &'a dyn Observer,
}

impl Pass<'_> {
    /// Finds the rows that the plan retains. Reads nothing if it retains all.
    pub(super) fn select_rows(&self, base: &Base) -> Result<RowSelection, Failure> {
        let Some(mut scan) = LiveRowScan::new(self.plan.retained) else {
            return Ok(RowSelection::default());
        };
        self.progress.start_stage(
            "scanning the full snapshot",
            Some(base.summary.bytes_in_use),
        )?;
        let mut replay = self.begin(&base.file, &mut scan)?;
        self.deltas("scanning delta snapshots", &mut replay, &mut scan)?;
        let report = replay
            .finish(&mut scan)
            .map_err(|error| of_replay(&self.chain.base.key, error))?;
        Ok(scan.finish(report.revision))
    }

    /// Writes the database into an empty sink. The base is freed while it is copied.
    pub(super) fn write(
        &self,
        base: Base,
        selection: RowSelection,
        into: &mut impl Sink<Error = DrainError<io::Error>>,
    ) -> Result<Written, Failure> {
        let mut sink = SelectingSink::new(into, selection);
        self.progress
            .start_stage("writing the database", Some(base.summary.bytes_in_use))?;
        let mut replay = self.begin(&ShrinkingFile::new(base.file)?, &mut sink)?;
        self.deltas("applying delta snapshots", &mut replay, &mut sink)?;
        let times = replay.times();
        Ok(Written {
            report: replay
                .finish(&mut sink)
                .map_err(|error| of_replay(&self.chain.base.key, error))?,
            rows: sink.kept(),
            times,
        })
    }

    fn begin(
        &self,
        base: &dyn ReadAt<Error = io::Error>,
        sink: &mut impl Sink<Error: SinkError>,
    ) -> Result<Replay, Failure> {
        let database = Database::of(ObservedFile(base, self.progress));
        let replay = Replay::begin(database, self.plan.clone(), Some(self.chain.to), sink);
        replay.map_err(|error| of_copy(&self.chain.base.key, error))
    }

    /// Replays the deltas on this thread while another thread decompresses them.
    fn deltas(
        &self,
        stage: &'static str,
        replay: &mut Replay,
        sink: &mut impl Sink<Error: SinkError>,
    ) -> Result<(), Failure> {
        let (source, deltas, progress) = (self.source, &self.chain.deltas, self.progress);
        progress.start_stage(stage, deltas.iter().map(|it| it.object.bytes).sum())?;
        let (pieces, received) = sync_channel(BUFFERED_PIECES);
        std::thread::scope(|scope| {
            scope.spawn(move || unpack_all(source, deltas, &pieces));
            for (number, delta) in (1..).zip(deltas) {
                progress.observe(Progress::Delta(&delta.object.key, number, deltas.len()))?;
                replay.delta();
                replay_delta(&delta.object, &received, replay, sink, progress)?;
                progress.advance(delta.object.bytes.unwrap_or(0))?;
            }
            // Moving the receiver into the scope unblocks the decompression thread on every exit path.
            drop(received);
            Ok(())
        })
    }
}

fn replay_delta<K: Sink<Error: SinkError>>(
    object: &Object,
    received: &Receiver<Piece>,
    replay: &mut Replay,
    sink: &mut K,
    progress: &dyn Observer,
) -> Result<(), Failure> {
    let of_object = |error| Failure::Object(Box::new(object.key.clone()), error);
    let mut events = Events::new();
    loop {
        match received.recv() {
            Ok(Piece::Bytes(bytes)) => {
                let mut failed = None;
                let taken = events.take(&bytes, |event| {
                    replay.event(event, sink).map_err(|error| {
                        failed = Some(of_replay(&object.key, error));
                        ReadError::Damaged(String::new())
                    })
                });
                if let Some(failed) = failed {
                    return Err(failed);
                }
                taken.map_err(of_object)?;
                // A delta is counted when it ends, but a restore test checks its free space on every report.
                progress.advance(0)?;
            }
            Ok(Piece::End) => return events.finish(object).map(drop).map_err(of_object),
            Ok(Piece::Failed(error)) => return Err(of_object(error)),
            Err(_) => {
                let died = io::Error::other("the decompression thread terminated unexpectedly");
                return Err(Failure::Output(died));
            }
        }
    }
}

/// Sends the pieces of each delta and an end marker, until the receiver is dropped.
fn unpack_all(source: &RestoreSource<'_>, deltas: &[Delta], pieces: &SyncSender<Piece>) {
    let objects = deltas.iter().map(|it| (&it.object, it.object.bytes));
    let open = |object| read::open(source.runtime, &source.location.store, object);
    prefetch::in_order(objects, open, |opened| {
        let end = match opened.and_then(|(codec, packed)| unpack_one(codec, packed, pieces)) {
            Ok(true) => Piece::End,
            Ok(false) => return ControlFlow::Break(()),
            Err(error) => Piece::Failed(error),
        };
        let failed = matches!(end, Piece::Failed(_));
        if pieces.send(end).is_err() || failed {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    });
}

/// Returns `false` if the receiver was dropped.
fn unpack_one(
    codec: Codec,
    packed: impl Read,
    pieces: &SyncSender<Piece>,
) -> Result<bool, ReadError> {
    let mut unpacked = unpack(codec, packed, read::LIMIT);
    loop {
        let mut piece = vec![0; PIECE];
        let length = read::fill(&mut unpacked, &mut piece).map_err(|it| read::classify(&it))?;
        if length == 0 {
            return Ok(true);
        }
        piece.truncate(length);
        if pieces.send(Piece::Bytes(piece)).is_err() {
            return Ok(false);
        }
    }
}

trait SinkError: std::fmt::Display {
    /// `key` is the snapshot whose row was being written.
    fn failure(self, key: &Key) -> Failure;
}

impl SinkError for Infallible {
    fn failure(self, _: &Key) -> Failure {
        match self {}
    }
}

impl SinkError for DrainError<io::Error> {
    fn failure(self, key: &Key) -> Failure {
        match self {
            Self::Drain(error) => Failure::Output(error),
            Self::Row(error) => {
                Failure::Object(Box::new(key.clone()), ReadError::Damaged(error.to_string()))
            }
        }
    }
}

fn of_replay(key: &Key, error: ReplayError<impl SinkError>) -> Failure {
    match error {
        ReplayError::Write(error) => error.failure(key),
        ReplayError::Hole { .. } | ReplayError::Missed { .. } => {
            Failure::Object(Box::new(key.clone()), ReadError::Damaged(error.to_string()))
        }
        ReplayError::Bump {
            bump: Bump::To(_), ..
        } => Failure::Plan(error.to_string()),
        ReplayError::Bump {
            bump: Bump::By(_), ..
        } => Failure::Plan(format!("--bump-revision: {error}")),
    }
}

fn of_copy(key: &Key, error: CopyError<io::Error, impl SinkError>) -> Failure {
    let of_object = |error| Failure::Object(Box::new(key.clone()), error);
    match error {
        CopyError::Read(error) => of_object(ReadError::Spool(error)),
        CopyError::Write(error) => error.failure(key),
        CopyError::UnknownMinorVersion(_) => Failure::Plan(error.to_string()),
        CopyError::Damage(_)
        | CopyError::NotEtcd
        | CopyError::NotARevision { .. }
        | CopyError::Record { .. } => of_object(ReadError::Damaged(error.to_string())),
    }
}
