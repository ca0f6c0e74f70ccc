//! Runs `druid` and checks its output for leaks.

use std::fs;
use std::process::{Child, Command};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use tempfile::NamedTempFile;

use crate::untrusted::damage::SECRET;
use test_support::wait::until;
use test_support::workdir::{self, Workdir};

/// Builds a `druid` command from a shell-style line with leading variable assignments. No variable is inherited.
pub(crate) fn druid(workdir: &Workdir, line: &str) -> Command {
    let mut words = line.split_whitespace().peekable();
    let mut command = workdir::druid(&[]);
    command.env_clear().current_dir(workdir.path(""));
    command.env("HOME", workdir.path(""));
    command.env("RUST_LOG", "info,druid=debug");
    while let Some(variable) = words.next_if(|it| it.contains('=')) {
        command.envs(variable.split_once('='));
    }
    command.args(words);
    command
}

/// Killed when dropped.
pub(crate) struct Running {
    command: Command,
    child: Child,
    log: NamedTempFile,
}

impl Running {
    pub(crate) fn start(mut command: Command) -> Self {
        let log = NamedTempFile::new().unwrap();
        let file = || log.as_file().try_clone().unwrap();
        let child = command.stdout(file()).stderr(file()).spawn().unwrap();
        Self {
            command,
            child,
            log,
        }
    }

    fn printed(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap()).into_owned()
    }

    /// Waits until the process exits or `enough` accepts its output, then asserts that the output is clean.
    pub(crate) fn judge(mut self, enough: impl Fn(&str) -> bool) -> String {
        let command = format!("{:?}", self.command);
        until(&command, || {
            self.child.try_wait().unwrap().is_some() || enough(&self.printed())
        });
        let printed = self.printed();
        // After a usage error, the input under test would not have been read.
        assert!(!printed.contains("Usage:"), "{command}: {printed}");
        assert_clean(&command, &printed);
        printed
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs the commands concurrently to completion, and checks the output of each.
pub(crate) fn judge_all(commands: impl IntoIterator<Item = Command>) -> Vec<String> {
    let all: Vec<_> = commands.into_iter().map(Running::start).collect();
    all.into_iter().map(|it| it.judge(|_| false)).collect()
}

/// Asserts that the output has no part of the secret in a common encoding, no control character and no forged line.
pub(crate) fn assert_clean(source: &str, printed: &str) {
    let spellings = [
        (SECRET.to_owned(), 8),
        (BASE64_STANDARD.encode(SECRET), 10),
        (format!("{:?}", SECRET.as_bytes()), 30),
    ];
    for line in printed.split('\n') {
        let has_secret = line.contains("//user:")
            || spellings.iter().any(|(secret, part)| {
                (0..=secret.len() - part).any(|at| line.contains(&secret[at..at + part]))
            });
        let has_escape = line.contains(|it: char| it.is_control() || it == '\u{202e}');
        let is_forged = line.starts_with("FORGED") || line.contains("panicked at");
        assert!(
            !(has_secret || has_escape || is_forged),
            "{source}: {line:?}"
        );
    }
}
