//! Reads the snapshots of one chain and passes them to [`Replay`], which decides what the new database contains.
//!
//! A replay succeeds only if every delta of the chain matches its checksum and its name, and continues the snapshot
//! before it. The checksum comes last, so each delta is read to its end, even if the chain ends inside it. Events reach the
//! sink before that check, so the caller must discard the output of a failed replay.
//!
//! Decompression is half of the work, so it runs on a separate thread.
//!
//! A restore that omits the key history needs two passes. The first reads the outline of the full snapshot, and keeps a
//! [`Recording`] of what the deltas add. The second then downloads and parses no delta.

mod decompress;
mod failure;
mod recording;

use std::io;
use std::sync::mpsc::{Receiver, RecvError, sync_channel};

use druid_backup_core::history::{Fingerprint, LastRevision};
use druid_backup_core::listing::{Chain, Object};
use druid_backup_core::replay::{
    BoundaryTimes, LiveRowScan, Plan, Replay, ReplayReport, RowSelection, SelectingSink,
};
use druid_backup_core::restorable::{ChainEnd, DeltaEnds};
use druid_common::files::scratch::Scratch;
use druid_etcd_format::bolt::{DrainError, ReadAt, Sink};
use druid_etcd_format::snapshot_file::Database;

use self::decompress::Piece;
pub use self::failure::PlanError;
pub(super) use self::failure::ReplayFailure;
use self::failure::SinkError;
use self::recording::{Recorder, Recording, RecordingFile};
use super::base::Base;
use super::progress::{ObservedFile, Observer, Progress};
use super::read::Events;
use super::source::RestoreSource;
use super::spare_space::spare_bytes;

/// Number of 256 KiB pieces buffered for replay. This bounds memory regardless of delta size.
const BUFFERED_PIECES: usize = 8;
/// A recording of this size usually stays in the page cache.
const ALWAYS_USEFUL_RECORDING_BYTES: u64 = 1 << 30;

/// Whether a sink needs the values of etcd's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Values {
    Required,
    /// The sink depends only on the length of each row.
    Ignored,
}

pub(super) struct WrittenDatabase {
    pub(super) report: ReplayReport,
    /// Number of rows that were written to bucket `key`.
    pub(super) rows: u64,
    pub(super) boundary_times: BoundaryTimes,
}

/// The result of the first pass.
#[derive(Default)]
pub(super) struct Selected {
    selection: RowSelection,
    /// `None` if the second pass must replay the deltas itself.
    recorded: Option<(Recording, Ending)>,
}

/// What a replay knows after its last delta.
struct Ending {
    report: ReplayReport,
    boundary_times: BoundaryTimes,
}

/// The two passes over a chain: [`Self::select_rows`], and then [`Self::write`].
pub(super) struct ChainReplay<'a> {
    pub(super) source: &'a RestoreSource<'a>,
    pub(super) chain: &'a Chain,
    /// The last revision of the chain's base, if it is known.
    pub(super) base_end: Option<Fingerprint>,
    pub(super) plan: &'a Plan,
    pub(super) values: Values,
    pub(super) progress: &'a dyn Observer,
}

impl ChainReplay<'_> {
    /// Finds the rows that the plan retains. Reads nothing if it retains all.
    pub(super) fn select_rows(&self, base: &Base) -> Result<Selected, ReplayFailure> {
        let Some(mut scan) = LiveRowScan::new(self.plan.retained) else {
            return Ok(Selected::default());
        };

        self.progress.start_stage(
            "scanning the full snapshot",
            Some(base.summary.bytes_in_use),
        )?;
        let replay = self.copy_base(&base.structure(), &mut scan)?;

        let mut recorder = Recorder::new(&mut scan, self.recording_file(base)?);
        let ending = self.complete("scanning delta snapshots", replay, &mut recorder)?;
        let recording = recorder.finish();

        Ok(Selected {
            selection: scan.finish(ending.report.revision),
            recorded: recording.map(|recording| (recording, ending)),
        })
    }

    /// Writes the database into an empty sink. The temporary file of the base is freed while it is copied.
    pub(super) fn write(
        &self,
        base: Base,
        selected: Selected,
        into: &mut impl Sink<Error = DrainError<io::Error>>,
    ) -> Result<WrittenDatabase, ReplayFailure> {
        let mut sink = SelectingSink::new(into, selected.selection);

        let activity = match self.values {
            Values::Required => "writing the database",
            Values::Ignored => "measuring the database",
        };
        self.progress
            .start_stage(activity, Some(base.summary.bytes_in_use))?;
        let database_bytes = base.summary.database_bytes();
        let file = base.into_file()?;
        let replay = self.copy_base(&Database::with_size(&*file, database_bytes), &mut sink)?;
        drop(file);

        let stage = "applying delta snapshots";
        let ending = match selected.recorded {
            Some((recording, ending)) => {
                self.progress.start_stage(stage, Some(recording.bytes()))?;
                recording.play(&mut sink, self.progress)?;
                ending
            }
            None => self.complete(stage, replay, &mut sink)?,
        };

        Ok(WrittenDatabase {
            report: ending.report,
            rows: sink.kept(),
            boundary_times: ending.boundary_times,
        })
    }

    /// The rows of the recording enlarge the database too, by up to twice their size. Beyond the size of the base, the
    /// deltas mostly overwrite each other, and a slow volume would take longer than a second download.
    fn recording_file(&self, base: &Base) -> io::Result<RecordingFile> {
        let directory = self.source.spool;
        let fitting_bytes = spare_bytes(directory, base.summary.bytes)? / 3;
        let useful_bytes = base.summary.bytes.max(ALWAYS_USEFUL_RECORDING_BYTES);

        let scratch = Scratch::new(directory, self.progress.volume())?;
        let max_bytes = fitting_bytes.min(useful_bytes);
        Ok(RecordingFile::new(scratch, max_bytes, self.values))
    }

    /// Continues a replay from the end of its base.
    fn complete(
        &self,
        stage: &'static str,
        mut replay: Replay,
        sink: &mut impl Sink<Error: SinkError>,
    ) -> Result<Ending, ReplayFailure> {
        self.apply_deltas(stage, &mut replay, sink)?;

        let boundary_times = replay.boundary_times();
        Ok(Ending {
            report: self.finish(replay, sink)?,
            boundary_times,
        })
    }

    fn copy_base(
        &self,
        base: &dyn ReadAt<Error = io::Error>,
        sink: &mut impl Sink<Error: SinkError>,
    ) -> Result<Replay, ReplayFailure> {
        let database = ObservedFile(base, self.progress);

        Replay::begin(database, self.plan.clone(), Some(self.chain.to), sink)
            .map_err(|error| ReplayFailure::from_copy(&self.chain.base.key, error))
    }

    /// Replays the deltas on this thread while another thread decompresses them.
    fn apply_deltas(
        &self,
        stage: &'static str,
        replay: &mut Replay,
        sink: &mut impl Sink<Error: SinkError>,
    ) -> Result<(), ReplayFailure> {
        let source = self.source;
        let deltas = &self.chain.deltas;
        let stored_bytes = deltas.iter().map(|delta| delta.object.bytes).sum();
        self.progress.start_stage(stage, stored_bytes)?;

        std::thread::scope(|scope| {
            // The scope waits for the decompression thread, which blocks while the channel is full. The receiver belongs to
            // this closure, so every exit path drops the receiver and thereby unblocks that thread.
            let (sender, receiver) = sync_channel(BUFFERED_PIECES);
            scope.spawn(move || decompress::send_deltas(source, deltas, &sender));

            let mut end = ChainEnd::new(&self.chain.base.key, self.base_end);
            for (number, delta) in (1..).zip(deltas) {
                self.progress
                    .observe(Progress::Delta(&delta.object.key, number, deltas.len()))?;
                let ends = self.apply_delta(&delta.object, &receiver, replay, sink)?;
                end.extend(&delta.object.key, ends)
                    .map_err(ReplayFailure::Discontinuity)?;
                self.progress.advance(delta.object.bytes.unwrap_or(0))?;
            }
            Ok(())
        })
    }

    /// Applies the events of one delta, and then verifies its checksum and its name.
    fn apply_delta(
        &self,
        delta: &Object,
        receiver: &Receiver<Piece>,
        replay: &mut Replay,
        sink: &mut impl Sink<Error: SinkError>,
    ) -> Result<DeltaEnds, ReplayFailure> {
        let unreadable = |error| ReplayFailure::unreadable(&delta.key, error);
        let mut events = Events::new();
        let mut last = LastRevision::default();
        replay.start_delta();

        loop {
            match receiver.recv() {
                Ok(Piece::Bytes(bytes)) => events.feed(&bytes),
                Ok(Piece::EndOfDelta) => break,
                Ok(Piece::Failed(error)) => return Err(unreadable(error)),
                Err(RecvError) => {
                    let error =
                        io::Error::other("the decompression thread terminated unexpectedly");
                    return Err(ReplayFailure::Output(error));
                }
            }

            while let Some(event) = events.next_event().map_err(unreadable)? {
                if event.revision == delta.key.name.last() {
                    last.push(&event);
                }
                replay
                    .apply(&event, sink)
                    .map_err(|error| ReplayFailure::from_replay(&delta.key, error))?;
            }

            // A delta is counted when it ends, but a restore test checks its free space on every report.
            self.progress.advance(0)?;
        }

        let summary = events.finish(delta).map_err(unreadable)?;
        Ok(DeltaEnds {
            continues: summary.continues,
            last: last.fingerprint(),
        })
    }

    /// Attributes a missed target to the base. No delta can lack a revision by now: the decoder has checked that the
    /// revisions of each delta are consecutive, and their range has matched the name of the delta.
    fn finish(
        &self,
        replay: Replay,
        sink: &mut impl Sink<Error: SinkError>,
    ) -> Result<ReplayReport, ReplayFailure> {
        replay
            .finish(sink)
            .map_err(|error| ReplayFailure::from_replay(&self.chain.base.key, error))
    }
}
