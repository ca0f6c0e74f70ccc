//! Checks that the documented commands and flags of `druid` and `cargo xtask` exist.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use test_support::docs::repository;

use super::{lines, pages};

/// Returns the help text of each command, from the generated reference.
fn commands() -> BTreeMap<String, String> {
    let reference = repository().join("docs/reference/commands.md");
    let text = fs::read_to_string(reference).unwrap();
    let sections = text.split("\n## `").flat_map(|it| it.split("\n### `"));
    let sections = sections.flat_map(|it| it.split("\n#### `")).skip(1);
    let named = sections.filter_map(|it| it.split_once('`'));
    named
        .map(|(name, help)| (name.to_owned(), help.to_owned()))
        .collect()
}

/// Returns the inline code spans and the lines of code blocks, with continuation lines joined.
fn code(text: &str) -> Vec<String> {
    let inside = lines(text).filter(|(inside, _)| *inside);
    let block: Vec<_> = inside.map(|(_, line)| line).collect();
    let block = block.join("\n").replace("\\\n", " ");
    let outside = lines(text).filter(|(inside, _)| !inside);
    let prose: Vec<_> = outside.map(|(_, line)| line).collect();
    let prose = prose.join("\n");
    let spans = prose.split('`').skip(1).step_by(2);
    let lines = block.lines().map(str::to_owned);
    lines.chain(spans.map(str::to_owned)).collect()
}

/// Returns an error if a `druid` command line has an unknown subcommand or flag.
fn unknown(written: &str, commands: &BTreeMap<String, String>) -> Option<String> {
    let (written, _) = written.split_once(" #").unwrap_or((written, ""));
    let plugin = written.trim().strip_prefix("kubectl druid ");
    let own = written.trim().strip_prefix("druid ");
    let (mut name, rest) = match (plugin, own) {
        (Some(rest), _) => ("druid kubectl".to_owned(), rest),
        (None, Some(rest)) => ("druid".to_owned(), rest),
        (None, None) => return None,
    };
    // The words after `|` or `--` belong to another program.
    let mut words = rest
        .split_whitespace()
        .take_while(|it| !matches!(*it, "|" | "--"))
        .peekable();
    while let Some(longer) = words.peek().map(|it| format!("{name} {it}")) {
        if !commands.contains_key(&longer) {
            break;
        }
        name = longer;
        words.next();
    }
    let help = &commands[&name];
    // A command with subcommands takes no positional arguments.
    let verb = words.peek().filter(|it| !it.starts_with('-'));
    if let Some(verb) = verb.filter(|_| help.contains("Commands:\n")) {
        return Some(format!("{name} has no command {verb}: {written}"));
    }
    let flags = words.filter(|it| it.starts_with("--"));
    let flags = flags.map(|it| it.split_once('=').map_or(it, |(flag, _)| flag));
    let missing = flags.map(|it| it.trim_end_matches(['*', ']', '`']));
    let mut missing = missing.filter(|it| !help.contains(it));
    let flag = missing.next()?;
    Some(format!("{name} has no {flag}: {written}"))
}

#[test]
fn documented_druid_commands_and_flags_exist() {
    let commands = commands();
    assert!(commands.len() > 30, "{:?}", commands.keys());
    let mut wrong = Vec::new();
    for (page, text) in pages() {
        let code = code(&text);
        let found = code.iter().filter_map(|it| unknown(it, &commands));
        wrong.extend(found.map(|it| format!("{}: {it}", page.display())));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    for (written, why) in [
        ("druid restor x", "no command restor"),
        ("kubectl druid upgrade stop main", "no command stop"),
        ("druid verify x --fast", "no --fast"),
    ] {
        assert!(unknown(written, &commands).unwrap().contains(why));
    }
}

#[test]
fn documented_xtask_commands_parse() {
    let takes = |written: &str| {
        let words = written.split(" -- ").next().unwrap_or_default();
        let words = words.split([')', '#', '&']).next().unwrap_or_default();
        let program = match words.split_whitespace().next() {
            Some("cluster" | "deploy" | "manifests") => "testbed",
            Some("bench" | "chaos" | "demo" | "goldens") => "scenarios",
            _ => "xtask",
        };
        let program = Path::new(env!("CARGO_BIN_EXE_druid")).with_file_name(program);
        // clap parses from the left, so it reaches `--help` only if all earlier arguments are valid.
        let words = words
            .replace(['[', ']'], "")
            .replace("--seed N", "--seed 1");
        let mut command = Command::new(program);
        command.args(words.split_whitespace());
        command.arg("--help").output().unwrap().status.success()
    };
    assert!(!takes("chaos --sead 1") && !takes("clutser up"));
    let code = pages().into_values().flat_map(|it| code(&it));
    let written = code.flat_map(|it| {
        let commands = it.split("cargo xtask ").skip(1);
        commands.map(str::to_owned).collect::<Vec<_>>()
    });
    let written: BTreeSet<_> = written.collect();
    assert!(written.len() > 20, "{written:?}");
    let wrong: Vec<_> = written.iter().filter(|it| !takes(it)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}
