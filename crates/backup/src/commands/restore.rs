//! `druid restore`: restores a backup into a member's data directory, and never writes to the backup store.

mod args;
mod members;
mod report;
pub(crate) mod target;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use druid_backup_core::point::Target;
use druid_backup_core::restorable::{BaseChoice, Loss};
use druid_backup_core::timeline::SelectError;
use druid_common::{clock, exit};
use druid_etcd::data_dir::destination::DestinationError;
use druid_etcd::data_dir::{DataDir, DataDirError};
use druid_etcd_format::Revision;
use druid_store::input::{Input, Preparation};
use druid_store::selection::StoreSelectionError;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::time::Instant;

pub use self::args::{Args, Embedded};
use self::members::{CommandLine, MemberError};
use self::report::Report;
use super::output::{self, Format, RestoreProgress};
use crate::meter::{Channel, Meter};
use crate::restore::data_dir::restore;
use crate::restore::progress::Observer;
use crate::restore::source::{RestoreSource, Users};

#[derive(Debug, Error)]
enum Error {
    #[error(transparent)]
    At(#[from] StoreSelectionError),
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error(transparent)]
    Destination(#[from] DestinationError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Timeline(#[from] SelectError),
    #[error(
        "--to-time needs a backup store: {0} is a single snapshot, which records no times; use --to-revision"
    )]
    NoTimes(String),
    /// The message names a single snapshot as the user did.
    #[error("{0}")]
    Restore(String),
    #[error("{}: {source}; specify another --temp-dir", path.display())]
    Temporary {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("the restore task terminated unexpectedly: {0}")]
    Died(#[from] tokio::task::JoinError),
}

pub async fn run(args: Args) -> ExitCode {
    let began = Instant::now();
    if let Err(why) = args.check() {
        druid_common::output::eprint_line(format_args!("druid restore: {why}"));
        return exit::USAGE.into();
    }
    let output = args.output;
    match restored(args).await {
        Err(error) => output::fail("restore", &error),
        Ok(mut report) => {
            report.milliseconds = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            report.add_logged_warnings(super::warnings::logged());
            match output {
                Format::Json => output::json(&report),
                Format::Text => output::say(report.text()),
            }
            for warning in &report.unlogged_warnings {
                output::warn("restore", &format!("warning: {warning}"));
            }
            ExitCode::SUCCESS
        }
    }
}

async fn restored(args: Args) -> Result<Report, Error> {
    let dir = DataDir::for_restore(&args.data_dir, args.wal_dir())?;
    let replaced = dir.stored_cluster();
    let identity = members::identity(&args, &replaced, &CommandLine::of_process())?;
    let spool = spool(&args, &dir)?;
    let input = input(&args, &spool).await?;

    // Several members must bump alike, so only what they all read counts for them.
    let seen = match replaced.revision {
        Some(revision) if identity.cluster().count() == 1 => revision,
        Some(_) | None => Revision::FIRST,
    };
    let options = args.options(input.listing.timelines().bumped_revision(seen));

    let runtime = Handle::current();
    let work = tokio::task::spawn_blocking(move || {
        let source = RestoreSource {
            runtime: &runtime,
            location: &input.location,
            listing: &input.listing,
            base_choice: args
                .base
                .clone()
                .map_or(BaseChoice::Newest, BaseChoice::Named),
            loss: if args.accept_loss {
                Loss::Accepted
            } else {
                Loss::Refused
            },
            users: if args.base.is_some() {
                Users::OfNamedBase {
                    replaced: Some(&dir),
                }
            } else {
                Users::Newest {
                    replaced: Some(&dir),
                }
            },
            target: args.target.target(),
            spool: &spool,
        };
        let progress: &dyn Observer = match input.naming.file() {
            // A corrupt single snapshot is not skipped. It fails the restore.
            Some(_) => &Meter::new(Channel::Stderr),
            None => &RestoreProgress::start(),
        };
        let earlier = dir.wals_moved_aside()?;
        let restored = restore(&source, &identity, options, &dir, clock::now(), progress);
        let restored =
            restored.map_err(|error| Error::Restore(input.naming.apply(&error.to_string())))?;
        // The restore has succeeded, even if the previous WAL cannot be named.
        let mut wals = dir.wals_moved_aside().unwrap_or_default().into_iter();
        Ok(Report::new(
            &args,
            &input,
            &restored,
            wals.find(|it| !earlier.contains(it)),
        ))
    });
    work.await?
}

/// Opens the backup, and checks the flags against its kind.
async fn input(args: &Args, spool: &Path) -> Result<Input, Error> {
    let target = args.target.target();
    let preparation = match target {
        _ if args.skip_hash_check => Preparation::AddChecksum,
        Target::Revision(_) => Preparation::FindRevision,
        Target::Latest | Target::Time(_) => Preparation::None,
    };
    let mut input = args.store.read_with(spool, preparation).await?;
    if let Some(damage) = input.damage.take() {
        return Err(damage.into());
    }
    if let (Some(file), Target::Time(_)) = (input.naming.file(), target) {
        return Err(Error::NoTimes(file.to_owned()));
    }
    for warning in args.unused(input.naming.file().is_some()) {
        output::warn("restore", &warning);
    }
    if args.target.timeline.is_some() {
        input.listing = input.listing.select(args.target.timeline, None)?;
    } else if input.listing.timeline().record.is_none()
        && input.listing.timelines().populated().count() > 1
    {
        let warning = format!(
            "the record of timeline {} is unreadable; if another cluster has used this prefix, check `druid inspect` and specify --timeline",
            input.listing.timeline().id
        );
        output::warn("restore", &warning);
    }
    Ok(input)
}

/// Returns the directory for temporary files, creating it if necessary.
fn spool(args: &Args, dir: &DataDir) -> Result<PathBuf, Error> {
    let Some(path) = args.restoration_temp_snapshots_dir.clone() else {
        return Ok(dir.existing_on_volume().to_owned());
    };
    match std::fs::create_dir_all(&path) {
        Ok(()) => Ok(path),
        Err(source) => Err(Error::Temporary { path, source }),
    }
}
