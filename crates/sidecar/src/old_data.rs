//! `druid old-data`.
//!
//! **Invariant:** the command deletes only directories that were moved aside, and that the user has named. A name only
//! selects from the listing of such directories and never becomes a path, so it cannot refer to the live data.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use druid_common::exit::fail;
use druid_common::output::{eprint_line, say};
use druid_etcd::data_dir::old_data::{delete, disk_usage};
use druid_etcd::data_dir::{DataDir, DataDirError};
use druid_util::lines::Line;
use druid_util::quantity::format_bytes;
use thiserror::Error;

/// List or delete the data directories that were moved aside.
///
/// A restore, a recovery and a member that rejoins keep the previous data in DIRECTORY.before-TIME-N. It can have
/// writes that neither the cluster nor the backups have. This command is safe while etcd runs.
#[derive(Debug, clap::Args)]
#[command(after_long_help = "\
Examples:
  kubectl exec main-0 -c backup-restore -- druid old-data
  druid old-data --data-dir default.etcd --delete default.etcd.before-20260102T150405Z-1")]
pub struct Args {
    /// Data directory of the member
    #[arg(
        long,
        default_value = "/var/etcd/data/new.etcd",
        value_name = "DIRECTORY"
    )]
    data_dir: PathBuf,
    /// Permanently delete the directories with these names
    #[arg(long, value_name = "NAME", num_args = 1..)]
    delete: Vec<String>,
}

#[derive(Debug, Error)]
enum OldDataError {
    #[error("{name} is not old data of {}; omit --delete to list the names", data_dir.display())]
    UnknownName { name: String, data_dir: PathBuf },
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Output(#[from] io::Error),
}

pub fn run(args: &Args) -> ExitCode {
    list_or_delete(args).map_or_else(fail, |()| ExitCode::SUCCESS)
}

fn list_or_delete(args: &Args) -> Result<(), OldDataError> {
    let old_data = DataDir::new(&args.data_dir)?.moved_aside()?;
    require_known_names(args, &old_data)?;

    for path in &old_data {
        let name = directory_name(path);
        let mut line = format!("{name}  {}", format_bytes(disk_usage(path)));
        if args.delete.contains(&name) {
            delete(path)?;
            line.push_str("  deleted");
        }
        say(Line::new(line))?;
    }

    if old_data.is_empty() {
        eprint_line(format_args!("{} has no old data", args.data_dir.display()));
    } else if args.delete.is_empty() {
        eprint_line(
            "to delete a directory, add --delete NAME; it can have writes that no backup has",
        );
    }
    Ok(())
}

/// Checks all names before the first deletion, so that a mistyped command deletes nothing.
fn require_known_names(args: &Args, old_data: &[PathBuf]) -> Result<(), OldDataError> {
    for name in &args.delete {
        if !old_data.iter().any(|path| directory_name(path) == *name) {
            return Err(OldDataError::UnknownName {
                name: name.clone(),
                data_dir: args.data_dir.clone(),
            });
        }
    }
    Ok(())
}

fn directory_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().display().to_string()
}
