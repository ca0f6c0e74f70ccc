//! The pages of the manual, and the commands in them that are run as they stand.

pub mod examples;

use std::path::Path;
use std::process::{Command, Stdio};

#[allow(unused_imports, reason = "each test file uses its part")]
pub use examples::{example, repository};

/// A block of a page.
pub enum Block {
    /// Commands, and the code that they end with.
    Shell(String, i32),
    /// An object, or a part of one.
    Object(String),
}

/// The words of a command after the name of its program.
pub fn arguments(command: &str) -> Vec<String> {
    shlex::split(command).unwrap().split_off(1)
}

/// Runs commands in a directory, with this druid in the `PATH`.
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

/// The blocks of a page of `docs/` that run as they stand, in order.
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
            Some(_) | None => panic!("{page}: nobody runs a block of {kind:?}"),
        });
    }
    assert!(!blocks.is_empty(), "{page}");
    blocks
}

impl Block {
    /// The same about an Etcd of another name than `main`.
    pub fn about(self, name: &str) -> Self {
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
