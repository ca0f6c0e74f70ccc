//! `druid`: run, back up and upgrade etcd clusters, safely.
//!
//! This crate only parses the command line. The commands are in the libraries under `crates/`.

#[cfg_attr(not(feature = "full"), path = "rehearsal_commands.rs")]
mod commands;
#[cfg(feature = "full")]
mod help;
#[cfg(feature = "full")]
mod memory;

use std::path::Path;
use std::process::ExitCode;

use druid_common::build;
use druid_common::exit::{self, fail, on};
use druid_common::files::chown;
use druid_etcd::shim;
use druid_rehearse::worker;

fn main() -> ExitCode {
    if let Some(commit) = option_env!("DRUID_COMMIT") {
        build::set_commit(commit);
    }

    let mut args = std::env::args_os();
    let program = args.next().unwrap_or_default();
    if Path::new(&program).ends_with(chown::NAME) {
        return chown::chown(args);
    }
    let first = args.next();
    if first.as_deref().is_some_and(|first| first == shim::NAME) {
        return shim::shim(args);
    }
    if rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .is_err()
    {
        return fail("the TLS provider was installed twice");
    }
    if first.as_deref().is_some_and(|first| first == worker::NAME) {
        let state = args.next().unwrap_or_default();
        return on(async {
            match Box::pin(worker::run(Path::new(&state))).await {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => fail(error),
            }
        });
    }
    exit::after_output(commands::run(std::env::args_os().collect()))
}
