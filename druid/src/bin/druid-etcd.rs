//! `druid-etcd` bundles the etcd binaries that `druid rehearse` uses by default. It is a separate binary because
//! embedding them would triple the size of `druid` in every container.

use std::env;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use thiserror::Error;

// `build.rs` generates `RELEASES`, the list of versions and their binaries.
include!(concat!(env!("OUT_DIR"), "/etcd.rs"));

/// The exit code for an invalid command line, as in `druid`.
const USAGE: u8 = 64;

#[derive(Debug, Error)]
#[error("{}: {source}", path.display())]
struct WriteError {
    path: PathBuf,
    source: io::Error,
}

fn main() -> ExitCode {
    let args: Vec<_> = env::args_os().skip(1).collect();
    match args.as_slice() {
        [word] if word == "--help" || word == "-h" => match writeln!(io::stdout(), "{}", usage()) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                let _ = writeln!(
                    io::stderr(),
                    "druid-etcd: cannot write to standard output: {error}"
                );
                ExitCode::FAILURE
            }
            Ok(()) | Err(_) => ExitCode::SUCCESS,
        },
        [directory] if !directory.as_encoded_bytes().starts_with(b"-") => {
            match unpack(Path::new(directory)) {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => {
                    let remedy =
                        "Specify an existing, writable directory with 50 MB of free space.";
                    let _ = writeln!(io::stderr(), "druid-etcd: {error}\n{remedy}");
                    ExitCode::FAILURE
                }
            }
        }
        _ => {
            let _ = writeln!(io::stderr(), "{}", usage());
            USAGE.into()
        }
    }
}

fn usage() -> String {
    let versions: Vec<&str> = RELEASES.iter().map(|(version, _)| *version).collect();
    let has = if versions.is_empty() {
        "No etcd is bundled for this platform; pass your own binaries to `druid rehearse --etcd`."
            .to_owned()
    } else {
        format!("Includes etcd {}.", versions.join(" and "))
    };
    format!(
        "Extract the bundled etcd binaries into a directory for `druid rehearse --etcd-dir`. {has}\n\n\
         Usage: druid-etcd DIRECTORY"
    )
}

fn unpack(directory: &Path) -> Result<(), WriteError> {
    for (version, program) in RELEASES {
        let path = directory.join(format!("etcd-{version}"));
        write(&path, program).map_err(|source| WriteError { path, source })?;
    }
    Ok(())
}

/// Replaces the file atomically, because an existing binary may be running.
fn write(path: &Path, program: &[u8]) -> io::Result<()> {
    let unfinished = path.with_extension(format!("{}.new", std::process::id()));
    let written = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o755)
        .open(&unfinished)
        .and_then(|mut file| file.write_all(program))
        .and_then(|()| fs::rename(&unfinished, path));
    if written.is_err() {
        // The temporary file may not exist.
        let _ = fs::remove_file(&unfinished);
    }
    written
}
