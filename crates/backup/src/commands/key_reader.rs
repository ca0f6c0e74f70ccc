//! Reads keys at a point in the history of a backup store, for the commands that query keys.

use std::io;
use std::path::{Path, PathBuf};

use druid_backup_core::point::{Cause, Target};
use druid_backup_core::restorable::{BaseChoice, Loss, Refusal};
use druid_backup_core::timeline::{SelectError, TimelineSelector};
use druid_store::input::{Input, Preparation};
use druid_store::selection::{StoreSelection, StoreSelectionError};
use thiserror::Error;
use tokio::runtime::Handle;

use super::output::RestoreProgress;
use super::restore::target::TargetArgs;
use crate::restore::database::RestoreError;
use crate::restore::keyspace::{Keyspace, RecordFilter};
use crate::restore::progress::{Observer, Progress};
use crate::restore::source::{RestoreSource, Users};

/// Exit code for a key or an object that does not exist at the target.
pub(super) const EXIT_NOT_FOUND: u8 = 3;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct KeyReaderArgs {
    #[command(flatten)]
    pub(super) store: StoreSelection,
    #[command(flatten)]
    pub(super) target: TargetArgs,
    #[command(flatten)]
    pub(super) temp_dir: TempDirArg,
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct TempDirArg {
    /// Directory with space for the uncompressed database and its deltas. Default: --snapstore-temp-directory if it is
    /// set, or else the system's temporary directory.
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
}

impl TempDirArg {
    pub(super) fn resolve(&self, store: &StoreSelection) -> PathBuf {
        let specified = self.temp_dir.as_deref().or(store.specified_temporary());
        specified.map_or_else(std::env::temp_dir, Path::to_owned)
    }
}

#[derive(Debug, Error)]
pub(super) enum KeyReadError {
    #[error(transparent)]
    Store(#[from] StoreSelectionError),
    #[error(transparent)]
    Timeline(#[from] SelectError),
    #[error("{0}")]
    Restore(String),
    #[error("{file} is corrupt, or changed while it was read: {why}")]
    CorruptFile { file: String, why: String },
    #[error("{}: {source}; specify a --temp-dir with enough space for the database", path.display())]
    Directory { path: PathBuf, source: io::Error },
    #[error("cannot read a temporary file: {0}; specify another --temp-dir")]
    Temporary(#[from] io::Error),
    #[error("the restore task terminated unexpectedly: {0}")]
    Died(#[from] tokio::task::JoinError),
}

pub(super) struct KeyReader {
    command: &'static str,
    runtime: Handle,
    input: Input,
    directory: PathBuf,
}

pub(super) struct QueryProgress {
    shown: RestoreProgress,
    is_single_file: bool,
}

impl Observer for QueryProgress {
    fn observe(&self, progress: Progress<'_>) -> io::Result<()> {
        // A corrupt single file is not skipped: the query fails, with the file's name instead of its synthetic key.
        if self.is_single_file && matches!(progress, Progress::Damaged(..)) {
            return Ok(());
        }
        self.shown.observe(progress)
    }

    fn warn(&self, warning: &str) {
        self.shown.warn(warning);
    }
}

impl KeyReaderArgs {
    /// Lists the store, and runs `work` on a thread that may block.
    pub(super) async fn open<T: Send + 'static>(
        self,
        command: &'static str,
        work: impl FnOnce(KeyReader) -> T + Send + 'static,
    ) -> Result<T, KeyReadError> {
        let reader =
            KeyReader::open(command, &self.store, &self.temp_dir, self.target.timeline).await?;
        Ok(tokio::task::spawn_blocking(|| work(reader)).await?)
    }
}

impl KeyReader {
    /// Lists a backup store, a snapshot file or a member's database.
    pub(super) async fn open(
        command: &'static str,
        store: &StoreSelection,
        temp_dir: &TempDirArg,
        timeline: Option<TimelineSelector>,
    ) -> Result<Self, KeyReadError> {
        let directory = temp_dir.resolve(store);
        if let Err(source) = tempfile::tempfile_in(&directory) {
            return Err(KeyReadError::Directory {
                path: directory,
                source,
            });
        }

        let mut input = store.read_with(&directory, Preparation::Query).await?;
        input.listing = input.listing.select(timeline, None)?;
        Ok(Self {
            command,
            runtime: Handle::current(),
            input,
            directory,
        })
    }

    /// Returns the name of the single file that is read, or `None` for a backup store.
    pub(super) fn file(&self) -> Option<&str> {
        self.input.naming.file()
    }

    pub(super) fn source(&self, target: Target) -> RestoreSource<'_> {
        RestoreSource {
            runtime: &self.runtime,
            location: &self.input.location,
            listing: &self.input.listing,
            base_choice: BaseChoice::Newest,
            target,
            loss: Loss::Refused,
            users: Users::OfBase,
            spool: &self.directory,
        }
    }

    pub(super) fn start_progress(&self) -> QueryProgress {
        QueryProgress {
            shown: RestoreProgress::start(),
            is_single_file: self.file().is_some(),
        }
    }

    pub(super) fn read(
        &self,
        target: Target,
        filter: RecordFilter<'_>,
    ) -> Result<Keyspace, KeyReadError> {
        self.replay(target, filter)
            .map_err(|error| self.explain(error))
    }

    /// Like [`Self::read`], for the start of a period. A time before the backups selects the oldest restorable revision.
    pub(super) fn read_start(
        &self,
        target: Target,
        filter: RecordFilter<'_>,
    ) -> Result<Keyspace, KeyReadError> {
        let error = match self.replay(target, filter) {
            Ok(keyspace) => return Ok(keyspace),
            Err(error) => error,
        };

        if let Target::Time(time) = target
            && let RestoreError::Refused(Refusal::Unreachable(refusal)) = &error
            && refusal.cause == Cause::TooEarly
            && let Some(oldest) = refusal.nearest.later
            && oldest.timeline.is_none()
            && self.file().is_none()
        {
            let revision = oldest.revision;
            super::output::warn(
                self.command,
                &format!(
                    "warning: the backups start after {time:.0}, so the changes up to revision {revision} are unknown"
                ),
            );
            return self.read(Target::Revision(revision), filter);
        }
        Err(self.explain(error))
    }

    fn replay(&self, target: Target, filter: RecordFilter<'_>) -> Result<Keyspace, RestoreError> {
        let keyspace = Keyspace::replay(&self.source(target), filter, &self.start_progress())?;
        if let Some(warning) = &keyspace.time_warning {
            super::output::warn(self.command, &format!("warning: {warning}"));
        }

        let found = keyspace.point.timeline;
        let selected = self.input.listing.timeline().id;
        if found != selected {
            super::output::warn(
                self.command,
                &format!("{target} is on timeline {found}, not on timeline {selected}"),
            );
        }
        Ok(keyspace)
    }

    /// Replaces the remedies that apply only to `druid restore`.
    pub(super) fn explain(&self, error: RestoreError) -> KeyReadError {
        let (what, last) = match error {
            RestoreError::Disk { source, .. } => {
                return KeyReadError::Directory {
                    path: self.directory.clone(),
                    source,
                };
            }
            RestoreError::Refused(Refusal::NoBase { why, .. }) if let Some(file) = self.file() => {
                return KeyReadError::CorruptFile {
                    file: file.to_owned(),
                    why: self.input.naming.apply(&why),
                };
            }
            RestoreError::Refused(Refusal::Damaged { reached, .. }) => ("corrupt", reached.get()),
            RestoreError::Refused(Refusal::Hole { missing_from, .. }) => {
                ("missing", missing_from.get() - 1)
            }
            RestoreError::Refused(_)
            | RestoreError::Loss(_)
            | RestoreError::Store(_)
            | RestoreError::Plan(_) => {
                return KeyReadError::Restore(self.input.naming.apply(&error.to_string()));
            }
        };
        KeyReadError::Restore(format!(
            "a snapshot after revision {last} is {what}; use --to-revision {last}, and run `druid verify`"
        ))
    }
}
