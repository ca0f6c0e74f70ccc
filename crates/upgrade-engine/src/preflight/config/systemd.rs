//! Reads etcd's settings from a systemd unit or an environment file.

use std::path::Path;

use super::process::{Process, assignment, logical_lines, split};

/// Returns `None` if the text has neither format.
pub(super) fn parse(text: &str, path: &Path) -> Option<Process> {
    let lines = logical_lines(text);
    if lines.iter().any(|it| it == "[Service]") {
        return Some(unit(&lines, path));
    }
    variable(lines.first()?)?;
    let mut process = Process::default();
    process
        .variables
        .extend(lines.iter().filter_map(|it| variable(it)));
    // Units pass variables such as `DAEMON_ARGS` and `ETCD_OPTS` on etcd's command line.
    let has_flags = |name: &str| {
        !name.starts_with("ETCDCTL")
            && ["ARGS", "FLAGS", "OPTIONS", "OPTS"]
                .iter()
                .any(|it| name.ends_with(it))
    };
    let lists = process.variables.iter().filter(|(name, _)| has_flags(name));
    let words: Vec<_> = lists.flat_map(|(_, value)| split(value)).collect();
    process.read_flags(&words);
    // A file that a shell reads may also start etcd.
    for line in lines.iter().filter(|it| variable(it).is_none()) {
        process.read_script(line);
    }
    Some(process)
}

/// Parses a line of an environment file.
fn variable(line: &str) -> Option<(String, String)> {
    let (name, value) = assignment(line.strip_prefix("export ").unwrap_or(line))?;
    Some((name.to_owned(), split(value).join(" ")))
}

/// Reads a unit, which its drop-ins may follow, as in the output of `systemctl cat`.
fn unit(lines: &[String], path: &Path) -> Process {
    let mut process = Process::default();
    for list in values(lines, "Environment") {
        process.read_assignments(&split(list));
    }
    let name = path
        .file_stem()
        .filter(|_| path.extension().is_some_and(|it| it == "service"));
    let name = name.and_then(|it| it.to_str()).unwrap_or("etcd");
    for file in values(lines, "EnvironmentFile") {
        let file = file
            .trim_start_matches('-')
            .replace("%p", name)
            .replace("%N", name);
        match druid_common::text::read(Path::new(&file)) {
            Ok(text) => process
                .variables
                .extend(logical_lines(&text).iter().filter_map(|it| variable(it))),
            Err(error) => process
                .unchecked
                .push(format!("the EnvironmentFile {file} ({error})")),
        }
    }
    for command in values(lines, "ExecStart") {
        process.read_command(&split(
            command.trim_start_matches(['-', '@', '+', '!', ':']),
        ));
    }
    process
}

/// Returns the values of a directive. An empty value discards those before it.
fn values<'a>(lines: &'a [String], directive: &str) -> Vec<&'a str> {
    let all = lines.iter().rev().filter_map(|it| assignment(it));
    let values = all
        .filter(|(name, _)| *name == directive)
        .map(|(_, value)| value);
    let mut values: Vec<_> = values.take_while(|it| !it.is_empty()).collect();
    values.reverse();
    values
}
