//! Checks the documentation: links resolve, documented commands and flags exist, and examples run.
//!
//! `operator_node` runs the examples that need a Kubernetes cluster.

mod images;
mod secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use test_support::docs::examples::{README, examples};
use test_support::docs::{Block, blocks, example, repository, run_in};

/// The sample backup store that the examples use.
const STORE: &str = "druid/tests/data/store";

/// Returns the Markdown files in a directory, and with `recursive` in its subdirectories.
fn markdown_files(directory: &Path, recursive: bool) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if recursive && path.is_dir() {
            files.extend(markdown_files(&path, true));
        } else if path.extension().is_some_and(|it| it == "md") {
            files.push(path);
        }
    }
    files
}

/// Returns the path of every page of the manual, relative to `docs/`.
fn manual_pages() -> BTreeSet<String> {
    let docs = repository().join("docs");
    markdown_files(&docs, true)
        .iter()
        .map(|it| it.strip_prefix(&docs).unwrap().display().to_string())
        .collect()
}

/// Returns the text of every page, by path.
fn pages() -> BTreeMap<PathBuf, String> {
    markdown_files(&repository(), false)
        .into_iter()
        .chain(markdown_files(&repository().join("docs"), true))
        .map(|it| (it.clone(), fs::read_to_string(&it).unwrap()))
        .collect()
}

/// Returns the lines of a page, each with whether it is in a code block.
fn lines(text: &str) -> impl Iterator<Item = (bool, &str)> {
    text.lines().scan(false, |inside, line| {
        let fence = line.starts_with("```");
        *inside ^= fence;
        Some((*inside || fence, line))
    })
}

/// Returns the link anchor of a heading.
fn anchor(heading: &str) -> String {
    let kept = heading
        .trim()
        .chars()
        .filter(|it| it.is_alphanumeric() || " -_".contains(*it));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

fn anchors(text: &str) -> BTreeSet<String> {
    let prose = lines(text).filter(|(inside, _)| !inside);
    let headings = prose.filter(|(_, line)| line.starts_with('#'));
    headings
        .map(|(_, line)| anchor(line.trim_start_matches('#')))
        .collect()
}

/// Returns the reason why a link is broken, if it is.
fn broken(page: &Path, target: &str) -> Option<String> {
    let (file, heading) = target.split_once('#').unwrap_or((target, ""));
    let path = if file.is_empty() {
        page.to_owned()
    } else {
        page.with_file_name(file)
    };
    if !path.exists() {
        return Some(format!("{}: {target} does not exist", page.display()));
    }
    let missing =
        !heading.is_empty() && !anchors(&fs::read_to_string(&path).unwrap()).contains(heading);
    missing.then(|| format!("{}: {target} matches no heading", page.display()))
}

#[test]
fn every_link_resolves() {
    let mut wrong = Vec::new();
    for (page, text) in pages() {
        let prose = lines(&text).filter(|(inside, _)| !inside);
        for (_, line) in prose {
            let links = line.split("](").skip(1).filter_map(|it| it.split_once(')'));
            let ours = links.filter(|(target, _)| !target.contains("://"));
            wrong.extend(ours.filter_map(|(target, _)| broken(&page, target)));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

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
    let mut words = rest
        .split_whitespace()
        .take_while(|it| *it != "|")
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
fn every_alert_links_to_a_runbook_that_starts_with_a_command() {
    let path = "docs/runbooks/alerts.md";
    let page = fs::read_to_string(repository().join(path)).unwrap();
    let sections = page.split("\n### ").skip(1);
    let mut runbooks: BTreeMap<_, _> = sections.filter_map(|it| it.split_once("\n\n")).collect();
    let rules = testbed::deploy::monitoring::rules();
    let groups = rules["spec"]["groups"].as_array().unwrap();
    for rule in groups.iter().flat_map(|it| it["rules"].as_array().unwrap()) {
        let name = rule["alert"].as_str().unwrap();
        let link = format!("{path}#{}", anchor(name));
        assert_eq!(rule["annotations"]["runbook_url"], link);
        let runbook = runbooks.remove(name).unwrap_or_default();
        assert!(runbook.starts_with("```text\nkubectl "), "{link}");
    }
    assert!(runbooks.is_empty(), "no such alerts: {runbooks:#?}");
}

#[test]
fn every_page_is_in_the_summary() {
    let summary = fs::read_to_string(repository().join("SUMMARY.md")).unwrap();
    let mut unlisted = manual_pages();
    unlisted.retain(|it| !summary.contains(&format!("](docs/{it})")));
    // Error messages of earlier builds name these two files, which only point to the guides.
    assert_eq!(
        unlisted,
        BTreeSet::from(["etcd.md", "tls.md"].map(str::to_owned))
    );
}

/// Creates a directory with a writable copy of the sample store.
fn checkout_with_store() -> tempfile::TempDir {
    let checkout = tempfile::tempdir().unwrap();
    let store = checkout.path().join(STORE);
    fs::create_dir_all(store.join("v2")).unwrap();
    for file in fs::read_dir(repository().join(STORE).join("v2")).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), store.join("v2").join(file.file_name())).unwrap();
    }
    checkout
}

#[test]
fn copy_example_runs() {
    let checkout = checkout_with_store();
    for block in blocks("guides/stores.md") {
        let Block::Shell(commands, code) = block else {
            continue;
        };
        run_in(checkout.path(), &commands, code);
    }
}

#[test]
fn backup_tool_examples_run() {
    let checkout = checkout_with_store();
    let store = [("s3://my-bucket/production", STORE)];
    for command in [
        example("guides/backup-restore.md", "druid inspect", &store),
        example("guides/backup-restore.md", "druid verify", &store),
        example("guides/backup-restore.md", "druid compact", &store),
    ] {
        run_in(checkout.path(), &command, 0);
    }
}

#[test]
fn plugin_installation_example_runs() {
    let dir = tempfile::tempdir().unwrap();
    let here = [("/usr/local/bin", ".")];
    run_in(
        dir.path(),
        &example("guides/plugin.md", "/kubectl-druid", &here),
        0,
    );
    run_in(
        dir.path(),
        &example("guides/plugin.md", "/kubectl_complete-druid", &here),
        0,
    );
    assert!(run_in(dir.path(), "./kubectl-druid --help", 0).contains("doctor"));
    assert!(run_in(dir.path(), "./kubectl_complete-druid doc", 0).starts_with("doctor"));
}

/// Returns the Rust sources under a directory, without whitespace.
fn sources(directory: &Path) -> String {
    let read = |path: PathBuf| match path.extension() {
        None if path.is_dir() => sources(&path),
        Some(it) if it == "rs" => fs::read_to_string(path)
            .unwrap()
            .split_whitespace()
            .collect(),
        Some(_) | None => String::new(),
    };
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|it| read(it.unwrap().path())).collect()
}

#[test]
fn every_example_is_run_by_a_test() {
    let tests = ["druid", "dev/scenarios", "dev/testbed", "dev/xtask"]
        .map(|it| repository().join(it).join("tests"));
    let sources: String = tests.iter().map(|it| sources(it)).collect();
    let sources = sources.replace("(README,", &format!("(\"{README}\","));
    let mut not_run = Vec::new();
    // The commands in development.md are the test suite itself, or take too long for it. A test that calls
    // `examples` runs the whole page.
    for page in manual_pages()
        .into_iter()
        .filter(|it| it != "development.md")
        .filter(|it| !sources.contains(&format!("examples(\"{it}\")")))
        .chain([README.to_owned()])
    {
        let mut all = examples(&page);
        all.sort_by_key(String::len);
        for call in sources.split(&format!("example(\"{page}\",\"")).skip(1) {
            let part = call.split_once('"').unwrap().0;
            let at = all.iter().position(|it| it.replace(' ', "").contains(part));
            all.remove(at.unwrap());
        }
        not_run.extend(all);
    }
    assert!(not_run.is_empty(), "{not_run:#?}");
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
