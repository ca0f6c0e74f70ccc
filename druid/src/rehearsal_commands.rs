//! The command line of the rehearsal-only build that `cargo xtask rehearse` uses.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use druid_common::exit::misread;
use druid_common::exit::on;
use druid_rehearse as rehearse;

/// Run, back up and upgrade etcd clusters, safely. This build supports only rehearsals.
#[derive(Debug, Parser)]
#[command(name = "druid", version, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Rehearse(Box<rehearse::Args>),
}

/// Parses and runs a command line.
pub(crate) fn run(line: Vec<OsString>) -> ExitCode {
    match Cli::try_parse_from(line) {
        Ok(Cli {
            command: Command::Rehearse(args),
        }) => on(async { rehearse::run(*args).await.into() }),
        Err(error) => misread(&error),
    }
}
