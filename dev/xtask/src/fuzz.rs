//! `cargo xtask fuzz`: searches for inputs that make a parser panic, hang or return inconsistent results.
#![expect(clippy::print_stdout, reason = "command output")]

use std::path::PathBuf;
use std::process::{Command, ExitCode};

use thiserror::Error;

use xtask::command;
use xtask::root;

/// The cargo-fuzz version that `dev/fuzz/` is written for.
const CARGO_FUZZ: &str = "0.13.2";

#[derive(clap::Args)]
pub(crate) struct Fuzz {
    /// The fuzz target: the name of a file in `dev/fuzz/fuzz_targets` [default: all, in sequence]
    target: Option<String>,
    /// The time to fuzz each target
    #[arg(long, default_value_t = 60)]
    seconds: u32,
}

#[derive(Debug, Error)]
enum FuzzError {
    #[error("unknown fuzz target {name}; use one of {}", known.join(", "))]
    Unknown { name: String, known: Vec<String> },
    #[error("cannot read {}: {source}", path.display())]
    Targets {
        path: PathBuf,
        source: std::io::Error,
    },
}

/// Runs the targets and stops at the first failure.
pub(crate) fn run(options: &Fuzz) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let known = targets()?;
    let chosen = match &options.target {
        None => known,
        Some(name) if known.contains(name) => vec![name.clone()],
        Some(name) => {
            let name = name.clone();
            return Err(FuzzError::Unknown { name, known }.into());
        }
    };
    let tool = command::installed("cargo-fuzz", CARGO_FUZZ)?;
    for target in chosen {
        println!("== {target}, {} s", options.seconds);
        let mut fuzz = Command::new(&tool);
        fuzz.current_dir(root().join("dev/fuzz"))
            // Coverage instrumentation requires unstable compiler flags.
            .env("RUSTC_BOOTSTRAP", "1")
            .args(["fuzz", "run", "--sanitizer=none", "--fuzz-dir=.", &target])
            .args([
                "--",
                "-timeout=10",
                "-rss_limit_mb=2048",
                "-print_final_stats=1",
            ])
            .arg(format!("-max_total_time={}", options.seconds));
        let status = command::run(&mut fuzz)?;
        if !status.success() {
            println!("== {target} failed; the input is in dev/fuzz/artifacts/{target}");
            return Ok(ExitCode::FAILURE);
        }
    }
    println!("== no failures");
    Ok(ExitCode::SUCCESS)
}

fn targets() -> Result<Vec<String>, FuzzError> {
    let path = root().join("dev/fuzz/fuzz_targets");
    let failed = |source| FuzzError::Targets {
        path: path.clone(),
        source,
    };
    let mut names = Vec::new();
    for entry in std::fs::read_dir(&path).map_err(failed)? {
        let file = entry.map_err(failed)?.path();
        names.extend(file.file_stem().map(|it| it.to_string_lossy().into_owned()));
    }
    names.sort();
    Ok(names)
}
