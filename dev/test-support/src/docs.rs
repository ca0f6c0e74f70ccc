//! Extracts and runs the code blocks of the documentation.

pub mod examples;

use std::path::Path;
use std::process::{Command, Stdio};

pub use examples::{example, repository};

/// A code block that tests use verbatim.
pub enum Block {
    /// Shell commands and their expected exit code.
    Shell(String, i32),
    /// A YAML manifest or fragment.
    Object(String),
}

/// Returns the arguments of a command line, without the binary's name.
pub fn arguments(command: &str) -> Vec<String> {
    shlex::split(command).unwrap().split_off(1)
}

/// Runs commands in a directory, with the binary under test in the `PATH`. Asserts the exit code and returns stdout.
pub fn run_in(directory: &Path, commands: &str, code: i32) -> String {
    let druid = crate::druid_binary().parent().unwrap();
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

/// Returns the `sh` and `yaml` blocks of a page in `docs/`, in order.
pub fn blocks(page: &str) -> Vec<Block> {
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
            Some(_) | None => panic!("{page}: unsupported code block type {kind:?}"),
        });
    }
    assert!(!blocks.is_empty(), "{page}");
    blocks
}

impl Block {
    /// Replaces the Etcd name `main` with `name`.
    pub fn about(self, name: &str) -> Self {
        let renamed = |text: String| {
            let ends = ["/main ", "=main,", " main ", " main\n"];
            ends.iter().fold(text + "\n", |text, end| {
                text.replace(end, &end.replace("main", name))
            })
        };
        match self {
            Self::Shell(commands, code) => Self::Shell(renamed(commands), code),
            Self::Object(object) => Self::Object(renamed(object)),
        }
    }
}
