//! Runs a command on the async runtime and maps failures to exit codes.

use std::process::ExitCode;

use tokio::runtime::Builder;

use crate::output;

/// The exit code for an invalid command line (`EX_USAGE`). clap's default, 2, already reports a command's result.
pub const USAGE: u8 = 64;

/// How long to wait for blocking tasks after the command finishes.
const SHUTDOWN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Prints a usage error, or the requested help or version, and returns the exit code.
pub fn misread(error: &clap::Error) -> ExitCode {
    if error.use_stderr() {
        // clap echoes the input, which may be a URL with a password, so each line is sanitized.
        error
            .render()
            .to_string()
            .lines()
            .for_each(output::eprint_line);
        return USAGE.into();
    }
    if let Err(error) = error.print() {
        output::record_failure(&error);
    }
    ExitCode::SUCCESS
}

/// Reports output that could not be written, and turns success into failure. Other codes keep their meaning.
pub fn after_output(code: ExitCode) -> ExitCode {
    let Some(why) = output::failure() else {
        return code;
    };
    let failure = fail(format_args!("cannot write to standard output: {why}"));
    if code == ExitCode::SUCCESS {
        failure
    } else {
        code
    }
}

/// Runs a command on a single-threaded runtime. CPU-intensive work has its own threads, and a multi-threaded scheduler
/// would account for much of an idle server's memory.
pub fn on(command: impl Future<Output = ExitCode>) -> ExitCode {
    match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            let code = runtime.block_on(command);
            // Abandoned blocking tasks must not delay the exit.
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
            code
        }
        Err(error) => fail(format_args!("cannot start the async runtime: {error}")),
    }
}

/// Prints an error to stderr and returns exit code 1.
pub fn fail(why: impl std::fmt::Display) -> ExitCode {
    print_error(why);
    ExitCode::FAILURE
}

/// Prints an error to stderr, after the name of the program.
pub fn print_error(why: impl std::fmt::Display) {
    output::eprint_line(format_args!("druid: {why}"));
}
