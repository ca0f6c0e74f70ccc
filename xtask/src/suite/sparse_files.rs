//! Starts programs for which `fallocate` is not supported, as on some file systems.
//!
//! Each etcd reserves 128 MB for its log when it starts, and makes sparse files where it cannot. In memory, reserving
//! is a quarter of what a short rehearsal takes of a processor.

use std::error::Error;
use std::io;
use std::process::{Child, Command};

use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

/// Where the machine cannot do that, the program runs all the same.
pub(crate) fn spawn(command: &mut Command) -> io::Result<Child> {
    // A filter holds for a thread and all that it starts.
    let filtered = || {
        let _ = refuse_fallocate();
        command.spawn()
    };
    let spawned = std::thread::scope(|scope| scope.spawn(filtered).join());
    spawned.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn refuse_fallocate() -> Result<(), Box<dyn Error>> {
    let filter = SeccompFilter::new(
        [(libc::SYS_fallocate, Vec::new())].into(),
        SeccompAction::Allow,
        SeccompAction::Errno(libc::EOPNOTSUPP.cast_unsigned()),
        std::env::consts::ARCH.try_into()?,
    )?;
    Ok(seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?)
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use super::*;

    #[test]
    fn only_what_is_started_so_cannot_reserve() {
        let directory = tempfile::tempdir().unwrap();
        let mut reserve = Command::new("fallocate");
        reserve.args(["--length=1M", "file"]).stderr(Stdio::null());
        reserve.current_dir(directory.path());
        assert!(!spawn(&mut reserve).unwrap().wait().unwrap().success());
        assert!(reserve.status().unwrap().success());
    }
}
