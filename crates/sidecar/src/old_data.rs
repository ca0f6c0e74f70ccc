//! `druid old-data`.

use std::path::PathBuf;
use std::process::ExitCode;

use druid_common::exit::fail;
use druid_common::output::{eprint_line, say};
use druid_etcd::data_dir::DataDir;
use druid_etcd::data_dir::old_data::{delete, disk_usage};
use druid_util::lines::Line;
use druid_util::quantity::format_bytes;

use super::seed::Fallible;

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

pub fn run(args: &Args) -> ExitCode {
    list_or_delete(args).map_or_else(fail, |()| ExitCode::SUCCESS)
}

fn list_or_delete(args: &Args) -> Fallible<()> {
    let all = DataDir::new(&args.data_dir)?.moved_aside()?;
    let name_of = |path: &PathBuf| path.file_name().unwrap_or_default().display().to_string();
    let names: Vec<_> = all.iter().map(name_of).collect();
    let dir = args.data_dir.display();
    if let Some(name) = args.delete.iter().find(|it| !names.contains(it)) {
        return Err(
            format!("{name} is not old data of {dir}; omit --delete to list the names").into(),
        );
    }
    for (path, name) in all.iter().zip(&names) {
        let mut line = format!("{name}  {}", format_bytes(disk_usage(path)));
        if args.delete.contains(name) {
            delete(path)?;
            line.push_str("  deleted");
        }
        say(Line::new(line))?;
    }
    if all.is_empty() {
        eprint_line(format_args!("{dir} has no old data"));
    } else if args.delete.is_empty() {
        eprint_line(
            "to delete a directory, add --delete NAME; it can have writes that no backup has",
        );
    }
    Ok(())
}
