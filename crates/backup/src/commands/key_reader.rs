//! Reads keys at a point in the history of a backup store, for `druid get`, `druid diff` and `druid objects`.

use std::io;
use std::path::PathBuf;

use druid_backup_core::point::{Point, Target};
use druid_backup_core::restorable::{BaseChoice, Loss, Refusal};
use druid_backup_core::timeline::SelectError;
use druid_etcd_format::Revision;
use druid_store::input::Input;
use druid_store::selection::{StoreSelection, StoreSelectionError};
use thiserror::Error;
use tokio::runtime::Handle;

use super::output::RestoreProgress;
use super::restore::target::TargetArgs;
use crate::restore::database::RestoreError;
use crate::restore::keyspace::Keyspace;
use crate::restore::source::RestoreSource;

/// Exit code for a key or an object that does not exist at the target.
pub(super) const EXIT_NOT_FOUND: u8 = 3;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct KeyReaderArgs {
    #[command(flatten)]
    pub(super) store: StoreSelection,
    #[command(flatten)]
    pub(super) target: TargetArgs,
    /// Directory with space for the uncompressed database and its deltas. Default: the system's temporary directory.
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
}

#[derive(Debug, Error)]
pub(super) enum KeyReadError {
    #[error(transparent)]
    Store(#[from] StoreSelectionError),
    #[error(transparent)]
    Timeline(#[from] SelectError),
    #[error("{0}")]
    Restore(String),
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

impl KeyReaderArgs {
    /// Lists the store, and runs `work` on a thread that may block.
    pub(super) async fn open<T: Send + 'static>(
        self,
        command: &'static str,
        work: impl FnOnce(KeyReader) -> T + Send + 'static,
    ) -> Result<T, KeyReadError> {
        let directory = self.temp_dir.unwrap_or_else(std::env::temp_dir);
        if let Err(source) = tempfile::tempfile_in(&directory) {
            return Err(KeyReadError::Directory {
                path: directory,
                source,
            });
        }
        let mut input = self.store.read(&directory).await?;
        if let Some(damage) = input.damage {
            return Err(damage.into());
        }
        input.listing = input.listing.select(self.target.timeline, None)?;
        let reader = KeyReader {
            command,
            runtime: Handle::current(),
            input,
            directory,
        };
        Ok(tokio::task::spawn_blocking(|| work(reader)).await?)
    }
}

impl KeyReader {
    pub(super) fn read(
        &self,
        target: Target,
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> Result<(Point, Keyspace), KeyReadError> {
        let source = RestoreSource {
            runtime: &self.runtime,
            location: &self.input.location,
            listing: &self.input.listing,
            base_choice: BaseChoice::Newest,
            target,
            loss: Loss::Refused,
            spool: &self.directory,
        };
        let (point, time_warning, keyspace) =
            Keyspace::replay(&source, is_wanted, &RestoreProgress::start())
                .map_err(|it| self.explain(it))?;
        if let Some(warning) = time_warning {
            super::output::warn(self.command, &format!("warning: {warning}"));
        }
        let (found, selected) = (point.timeline, self.input.listing.timeline().id);
        if found != selected {
            super::output::warn(
                self.command,
                &format!("{target} is on timeline {found}, not on timeline {selected}"),
            );
        }
        Ok((point, keyspace))
    }

    /// Replaces the remedies that apply only to `druid restore`.
    fn explain(&self, error: RestoreError) -> KeyReadError {
        let (what, last) = match error {
            RestoreError::Disk { source, .. } => {
                return KeyReadError::Directory {
                    path: self.directory.clone(),
                    source,
                };
            }
            RestoreError::Refused(Refusal::Damaged { reached, .. }) => ("corrupt", reached.get()),
            RestoreError::Refused(Refusal::Hole { missing_from, .. }) => {
                ("missing", missing_from.get() - 1)
            }
            RestoreError::Refused(_) | RestoreError::Store(_) | RestoreError::Plan(_) => {
                return KeyReadError::Restore(self.input.naming.apply(&error.to_string()));
            }
        };
        KeyReadError::Restore(format!(
            "a snapshot after revision {last} is {what}; use --to-revision {last}, and run `druid verify`"
        ))
    }
}

/// Returns the message for a key or an object that does not exist.
pub(super) fn not_found(what: &str, point: Point, deleted: Option<Revision>) -> String {
    let remedy = match deleted {
        Some(it) => format!(
            "it was deleted at revision {it}; use --to-revision {}",
            it.get() - 1
        ),
        None => "list its changes with `druid history`".to_owned(),
    };
    format!(
        "{what} does not exist at revision {} of timeline {}: {remedy}",
        point.revision, point.timeline
    )
}
