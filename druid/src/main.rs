//! `druid`: run, back up and upgrade etcd clusters, safely.
//!
//! This crate performs the I/O for the decisions of `druid_core` and has the same layers. A layer may use only the
//! layers declared before it.
#![cfg_attr(
    not(feature = "full"),
    allow(
        dead_code,
        unused_imports,
        reason = "the rehearsal-only build uses part of the crate"
    )
)]

mod etcd;

mod backup;

#[cfg(feature = "full")]
mod sidecar;

mod upgrade;

#[cfg(feature = "full")]
mod operator;

#[cfg(feature = "full")]
mod kubectl;

mod rehearse;

// Shared by all layers.
mod body_budget;
mod clock;
#[cfg_attr(not(feature = "full"), path = "rehearse/commands.rs")]
mod commands;
mod exit;
#[cfg(feature = "full")]
mod expiry;
mod files;
#[cfg(feature = "full")]
mod kubeconfig;
#[cfg(feature = "full")]
mod logging;
#[cfg(feature = "full")]
mod memory;
mod nonce;
mod output;
mod schedule;
mod terminal;
mod text;
mod units;
mod web;

use std::path::Path;
use std::process::ExitCode;

use exit::{fail, on};

fn main() -> ExitCode {
    let mut args = std::env::args_os();
    let program = args.next().unwrap_or_default();
    if Path::new(&program).ends_with(files::chown::NAME) {
        return files::chown::chown(args);
    }
    let first = args.next();
    if first
        .as_deref()
        .is_some_and(|first| first == etcd::shim::NAME)
    {
        return etcd::shim::shim(args);
    }
    if rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .is_err()
    {
        return fail("the TLS provider was installed twice");
    }
    if first
        .as_deref()
        .is_some_and(|first| first == rehearse::worker::NAME)
    {
        let state = args.next().unwrap_or_default();
        return on(async {
            match Box::pin(rehearse::worker::run(Path::new(&state))).await {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => fail(error),
            }
        });
    }
    exit::after_output(commands::run(std::env::args_os().collect()))
}
