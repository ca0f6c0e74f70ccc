//! Ties the lifetime of etcd to its parent. The druid binary is started with a hidden subcommand, sets the parent-death
//! signal, and then executes etcd. etcd therefore exits even if its parent is killed with SIGKILL.

use std::convert::Infallible;
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use druid_common::os;
use nix::unistd::getppid;
use thiserror::Error;

/// The hidden first argument under which `main` calls [`shim`].
pub const NAME: &str = "__exec-etcd";
/// Replaces `--` to make the shim exit immediately, which simulates a version that cannot start.
const BROKEN: &str = "--broken";

/// Without this variable, etcd 3.4 does not even print its version on arm64.
pub const ARCHITECTURE_VARIABLE: Option<(&str, &str)> = if cfg!(target_arch = "aarch64") {
    Some(("ETCD_UNSUPPORTED_ARCH", "arm64"))
} else {
    None
};

/// Admission often injects a proxy for the internet into every pod. etcd would call its peers through it, because the usual
/// `NO_PROXY` lacks their domain, `.svc`.
const PROXY_VARIABLES: [&str; 4] = ["HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"];

/// The command that starts the shim.
#[derive(Clone, Debug)]
pub struct Shim {
    pub program: PathBuf,
    /// The arguments that precede the shim's own.
    pub prefix: Vec<OsString>,
}

#[derive(Debug, Error)]
pub(crate) enum ShimError {
    #[error("{NAME} is an internal command: PARENT_PID (-- | --broken) PROGRAM [ARGUMENT...]")]
    Usage,
    /// The parent exited before the parent-death signal was set.
    #[error("the parent process of this etcd has exited")]
    Orphan,
    #[error("cannot set the parent-death signal for etcd, which requires Linux: {0}")]
    Prctl(nix::Error),
    #[error("{program}: {source}")]
    Exec {
        program: PathBuf,
        source: std::io::Error,
    },
    #[error("simulated startup failure (fault bad-image)")]
    Broken,
}

impl Shim {
    /// Uses the running binary as the shim.
    pub fn of_this_binary() -> std::io::Result<Self> {
        Ok(Self {
            program: std::env::current_exe()?,
            prefix: vec![NAME.into()],
        })
    }

    /// Returns the arguments that make the shim execute `program`.
    pub fn args(&self, broken: bool, program: PathBuf, args: Vec<OsString>) -> Vec<OsString> {
        let parent = std::process::id().to_string();
        let mode = if broken { BROKEN } else { "--" };
        let mut all = self.prefix.clone();
        all.extend([parent.into(), mode.into(), program.into_os_string()]);
        all.extend(args);
        all
    }
}

/// Runs the hidden subcommand with the arguments after its name. Returns only on failure.
pub fn shim(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    match become_etcd(args.into_iter()) {
        Ok(never) => match never {},
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn become_etcd(mut args: impl Iterator<Item = OsString>) -> Result<Infallible, ShimError> {
    let parent: i32 = args
        .next()
        .and_then(|pid| pid.to_str()?.parse().ok())
        .ok_or(ShimError::Usage)?;
    let mode = args.next().ok_or(ShimError::Usage)?;
    let program = PathBuf::from(args.next().ok_or(ShimError::Usage)?);
    os::exit_with_parent().map_err(ShimError::Prctl)?;
    // Detect a parent that exited before the parent-death signal was set.
    if getppid().as_raw() != parent {
        return Err(ShimError::Orphan);
    }
    if mode == BROKEN {
        return Err(ShimError::Broken);
    }
    if mode != "--" {
        return Err(ShimError::Usage);
    }

    let mut etcd = Command::new(&program);
    etcd.args(args).envs(ARCHITECTURE_VARIABLE);
    for variable in PROXY_VARIABLES {
        etcd.env_remove(variable);
    }
    let source = etcd.exec();
    Err(ShimError::Exec { program, source })
}
