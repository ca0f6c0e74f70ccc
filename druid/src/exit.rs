//! How a command is run, and how it ends.

use std::process::ExitCode;

use tokio::runtime::Builder;

use crate::output;

/// The exit code of a command line that makes no sense (`EX_USAGE`): 2 is a verdict here.
pub(crate) const USAGE: u8 = 64;

/// How long threads may go on after the command is done.
const LEFTOVERS: std::time::Duration = std::time::Duration::from_secs(2);

/// Says what is wrong with a command line.
pub(crate) fn misread(error: &clap::Error) -> ExitCode {
    if error.use_stderr() {
        // What was given is repeated, which may be an address with a password.
        error
            .render()
            .to_string()
            .lines()
            .for_each(output::eprint_line);
        return USAGE.into();
    }
    // Nobody reads it: the exit code still tells.
    let _ = error.print();
    ExitCode::SUCCESS
}

/// All that waits does so on one thread: nothing here computes for long but what has a thread of its
/// own, and a scheduler for many would be a large part of what a server that is idle has in memory.
pub(crate) fn on(command: impl Future<Output = ExitCode>) -> ExitCode {
    match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            let code = runtime.block_on(command);
            // What blocks, and nobody waits for any more, does not hold up the end.
            runtime.shutdown_timeout(LEFTOVERS);
            code
        }
        Err(error) => fail(format_args!("cannot start: {error}")),
    }
}

/// Says why a command cannot be carried out.
pub(crate) fn fail(why: impl std::fmt::Display) -> ExitCode {
    output::eprint_line(format_args!("druid: {why}"));
    ExitCode::FAILURE
}
