//! The pages of the manual, and the commands in them that are run as they stand.

#![allow(dead_code, reason = "each test file uses its part")]
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a page that cannot be read fails the test"
)]

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A block of a page.
pub(crate) enum Block {
    /// Commands, and the code that they end with.
    Shell(String, i32),
    /// An object, or a part of one.
    Object(String),
}

pub(crate) fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The commands in the `console` blocks of a page of `docs/`, each on one line. They name things of the reader's.
pub(crate) fn examples(page: &str) -> Vec<String> {
    let text = std::fs::read_to_string(repository().join("docs").join(page)).unwrap();
    let blocks = text.split("\n```console\n").skip(1);
    let blocks = blocks.map(|it| it.split_once("\n```").unwrap().0.replace("\\\n", ""));
    let all = blocks.collect::<Vec<_>>().join("\n");
    all.lines().map(str::to_owned).collect()
}

/// The shortest of them that has `part` in it, with things of the test's in place of the reader's.
pub(crate) fn example(page: &str, part: &str, instead: &[(&str, &str)]) -> String {
    let found = examples(page).into_iter().filter(|it| it.contains(part));
    let found = found.min_by_key(String::len);
    let mut command = found.unwrap_or_else(|| panic!("{page} has no {part}"));
    for (written, ours) in instead {
        assert!(command.contains(written), "{command} has no {written}");
        command = command.replace(written, ours);
    }
    command
}

/// The words of a command after the name of its program.
pub(crate) fn arguments(command: &str) -> Vec<String> {
    shlex::split(command).unwrap().split_off(1)
}

/// Runs commands in a directory, with this druid in the `PATH`.
pub(crate) fn run_in(directory: &Path, commands: &str, code: i32) -> String {
    let druid = Path::new(env!("CARGO_BIN_EXE_druid")).parent().unwrap();
    let path = std::env::var("PATH").unwrap_or_default();
    let output = Command::new("bash")
        .args(["-euo", "pipefail", "-c", commands])
        .env("PATH", format!("{}:{path}", druid.display()))
        .current_dir(directory)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(code), "{commands}\n{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The blocks of a page of `docs/` that run as they stand, in order.
pub(crate) fn blocks(page: &str) -> Vec<Block> {
    let text = std::fs::read_to_string(repository().join("docs").join(page)).unwrap();
    let mut blocks = Vec::new();
    let mut fences = text.split("\n```").skip(1);
    while let (Some(inside), Some(_)) = (fences.next(), fences.next()) {
        let (kind, body) = inside.split_once('\n').unwrap();
        let body = body.to_owned();
        blocks.push(match kind.split_once(" exit=") {
            Some(("sh", code)) => Block::Shell(body, code.parse().unwrap()),
            None if kind == "sh" => Block::Shell(body, 0),
            None if kind == "yaml" => Block::Object(body),
            None if ["console", "text"].contains(&kind) => continue,
            Some(_) | None => panic!("{page}: nobody runs a block of {kind:?}"),
        });
    }
    assert!(!blocks.is_empty(), "{page}");
    blocks
}

impl Block {
    /// The same about an Etcd of another name than `main`.
    pub(crate) fn about(self, name: &str) -> Self {
        let renamed = |text: String| {
            let ends = ["/main ", "=main,", " main "];
            ends.iter().fold(text, |text, end| {
                text.replace(end, &end.replace("main", name))
            })
        };
        match self {
            Self::Shell(commands, code) => Self::Shell(renamed(commands), code),
            Self::Object(object) => Self::Object(renamed(object)),
        }
    }
}
