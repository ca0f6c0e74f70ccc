//! Builds a database from the newest chain by executing the steps that `restorable` returns.

use std::fs::File;
use std::io;

use druid_core::backup::listing::Chain;
use druid_core::backup::names::Key;
use druid_core::backup::replay::{Plan, Report};
use druid_core::backup::restorable::{self, ReadSoFar, Refusal, Step};
use druid_core::etcd::snapshot_file::SnapshotSummary;
use thiserror::Error;

use super::read::{self, Base, ReadError};
use super::replay::{self, Failure};
use super::source::{Progress, Source};
use crate::backup::store::StoreError;

/// A database that is written but not yet synced to disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Replayed {
    pub(crate) chain: Chain,
    /// The accepted data loss, if any.
    pub(crate) lost: Option<Box<Refusal>>,
    pub(crate) report: Report,
    /// The summary of the full snapshot, before replay.
    pub(crate) base: SnapshotSummary,
    /// Size of the new database.
    pub(crate) bytes: u64,
}

#[derive(Debug, Error)]
pub(crate) enum RestoreError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{}: {source}; free disk space, or specify another directory", path.display())]
    Disk {
        path: std::path::PathBuf,
        source: io::Error,
    },
    /// The requested restore is impossible with this backup.
    #[error("{0}")]
    Plan(String),
}

/// Replays the newest chain into a file, which is truncated first. Every object is verified. If an object is corrupt,
/// the replay restarts without it.
pub(crate) fn replay(
    source: &Source<'_>,
    plan: &Plan,
    into: &File,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<Replayed, RestoreError> {
    let mut known = ReadSoFar::default();
    let mut spooled: Option<(Key, Base)> = None;
    loop {
        let step = restorable::next(source.listing, &known, &source.begin, source.loss)?;
        match step {
            Step::ReadBase(object) => {
                // Free the disk space of the previous base first.
                drop(spooled.take());
                progress(Progress::Base(&object.key));
                let bytes = |more| progress(Progress::Bytes(more));
                let Source {
                    runtime, location, ..
                } = source;
                match read::base(runtime, location, &object, source.spool, bytes) {
                    Ok(base) => {
                        known.holds.insert(object.key.clone(), base.holds);
                        spooled = Some((object.key, base));
                    }
                    Err(error) => damaged(&mut known, object.key, error, source, progress)?,
                }
            }
            Step::Replay { chain, lost } => {
                let Some((_, base)) = spooled.as_ref().filter(|(key, _)| *key == chain.base.key)
                else {
                    // Another base has replaced this base's temporary file, so read it again.
                    known.holds.remove(&chain.base.key);
                    continue;
                };
                match replay::chain(source, base, &chain, plan, into, progress) {
                    Ok((report, bytes)) => {
                        return Ok(Replayed {
                            chain,
                            lost,
                            report,
                            base: base.summary.clone(),
                            bytes,
                        });
                    }
                    Err(Failure::Object(key, error)) => {
                        damaged(&mut known, *key, error, source, progress)?;
                    }
                    Err(Failure::Output(source)) => {
                        let path = "the new database".into();
                        return Err(RestoreError::Disk { path, source });
                    }
                    Err(Failure::Plan(why)) => return Err(RestoreError::Plan(why)),
                }
            }
        }
    }
}

/// Records a corrupt object. Any other error aborts the restore.
fn damaged(
    known: &mut ReadSoFar,
    key: Key,
    error: ReadError,
    source: &Source<'_>,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<(), RestoreError> {
    match error {
        ReadError::Damaged(why) => {
            progress(Progress::Damaged(&key, &why));
            known.damaged.insert(key, why);
            Ok(())
        }
        ReadError::Store(error) => Err(error.into()),
        ReadError::Spool(error) => Err(RestoreError::Disk {
            path: source.spool.to_owned(),
            source: error,
        }),
    }
}
