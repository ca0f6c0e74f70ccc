//! Shell completion. kubectl runs `kubectl_complete-druid` with the words after `druid`, the last of which is
//! incomplete. The output follows Cobra's protocol: one line per candidate, then a directive for file completion
//! (<https://github.com/kubernetes/kubernetes/blob/v1.34.0/staging/src/k8s.io/kubectl/pkg/cmd/plugin/plugin_completion.go>,
//! <https://github.com/spf13/cobra/blob/v1.9.1/site/content/completions/_index.md>).

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::builder::ValueHint;
use clap::{Arg, Command};
use druid_util::lines::Line;

use super::args::ETCD;
use super::connect::Connection;

/// The directive that enables file completion.
const FILES: &str = ":0";
const NO_FILES: &str = ":4";

/// The candidates for the last word.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Choices {
    /// The finished output.
    These(String),
    /// The Etcds whose names start with `begins`, to be listed through `connection`.
    Etcds {
        begins: String,
        connection: Connection,
    },
}

/// Formats Etcd names as candidates, with file completion disabled.
pub(super) fn etcds(called: impl IntoIterator<Item = String>) -> String {
    let lines = called.into_iter().map(|it| format!("{}\n", Line::new(it)));
    lines.collect::<String>() + NO_FILES + "\n"
}

pub(super) fn choices(mut command: Command, words: &[OsString]) -> Choices {
    // Propagates global flags to the subcommands.
    command.build();
    let words: Vec<_> = words.iter().map(|it| it.to_string_lossy()).collect();
    let (last, before) = words
        .split_last()
        .map_or(("", &[][..]), |(last, before)| (last, before));
    let mut at = &command;
    let mut wants: Option<&Arg> = None;
    let mut connection = Connection::default();
    let mut positionals = 0;
    for word in before {
        if let Some(wanted) = wants.take() {
            connection.set(wanted.get_id().as_str(), word);
            continue;
        }
        if let Some((flag, value)) = word.strip_prefix("--").and_then(|it| it.split_once('=')) {
            connection.set(flag, value);
            continue;
        }
        wants = flag(at, word);
        if let Some(inner) = at.find_subcommand(word.as_ref()) {
            at = inner;
            positionals = 0;
        } else if !word.starts_with('-') {
            positionals += 1;
        }
    }
    // In a query, a -n that is not the global flag selects objects in the backup.
    if flag(at, "-n").is_some_and(|namespace| !namespace.is_global_set()) {
        connection.namespace = None;
    }

    let mut text = String::new();
    let mut choice = |name: &str, help: String| {
        if name.starts_with(last) {
            let _ = writeln!(text, "{name}\t{}", help.lines().next().unwrap_or_default());
        }
    };
    if let Some(wanted) = wants {
        for value in wanted.get_possible_values() {
            let help = value.get_help().map(ToString::to_string);
            choice(value.get_name(), help.unwrap_or_default());
        }
        // clap sets this hint for path arguments.
        let file = wanted.get_value_hint() == ValueHint::AnyPath;
        text += if file { FILES } else { NO_FILES };
        return Choices::These(text + "\n");
    }
    if last.starts_with('-') {
        for arg in at.get_arguments().filter(|it| !it.is_hide_set()) {
            let help = arg.get_help().map(ToString::to_string);
            if let Some(long) = arg.get_long() {
                choice(&format!("--{long}"), help.unwrap_or_default());
            }
        }
    } else {
        for inner in at.get_subcommands().filter(|it| !it.is_hide_set()) {
            let help = inner.get_about().map(ToString::to_string);
            choice(inner.get_name(), help.unwrap_or_default());
        }
        if takes_etcd(at, positionals) {
            return Choices::Etcds {
                begins: last.to_owned(),
                connection,
            };
        }
    }
    Choices::These(text + NO_FILES + "\n")
}

/// Returns whether the positional argument at `index` is an Etcd. The last positional argument may be repeatable.
fn takes_etcd(command: &Command, index: usize) -> bool {
    let positional = command.get_positionals().take(index + 1).last();
    let names = positional.and_then(Arg::get_value_names);
    names.is_some_and(|names| names.iter().any(|name| name == ETCD))
}

/// Returns the flag that `word` names, if that flag takes a value.
fn flag<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let (long, short) = (word.strip_prefix("--"), word.strip_prefix('-'));
    let named = |it: &&Arg| {
        let letter = it.get_short().map(String::from);
        long.is_some_and(|long| it.get_long() == Some(long))
            || short.is_some_and(|short| letter.as_deref() == Some(short))
    };
    let found = command.get_arguments().find(named)?;
    found.get_action().takes_values().then_some(found)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::super::Plugin;
    use super::*;

    /// The choices without their descriptions, and the directive.
    fn of(line: &str) -> (Vec<String>, String) {
        let words: Vec<OsString> = line.split(' ').map(Into::into).collect();
        let Choices::These(text) = choices(Plugin::command(), &words) else {
            panic!("{line}: Etcds");
        };
        let mut lines: Vec<_> = text.lines().collect();
        let last = lines.pop().unwrap().to_owned();
        let name = |it: &str| it.split('\t').next().unwrap().to_owned();
        (lines.into_iter().map(name).collect(), last)
    }

    #[test]
    fn commands_flags_and_values_are_completed_in_valid_positions() {
        for (line, choices, last) in [
            ("do", &["doctor"][..], NO_FILES),
            ("upgrade st", &["start", "status"], NO_FILES),
            ("-n shoot upgrade pa", &["pause"], NO_FILES),
            ("--namespace=shoot upgrade pa", &["pause"], NO_FILES),
            ("doctor main --out", &["--output"], NO_FILES),
            ("doctor main -o ", &["text", "json", "yaml"], NO_FILES),
            ("doctor main --output j", &["json"], NO_FILES),
            ("list --output=json --all", &["--all-namespaces"], NO_FILES),
            // Connection flags are valid in any position.
            ("upgrade pause --kubec", &["--kubeconfig"], NO_FILES),
            ("upgrade pause --kubeconfig ", &[], FILES),
            ("-n do", &[], NO_FILES),
            ("objects main --exp", &["--export"], NO_FILES),
            ("objects main c", &[], NO_FILES),
        ] {
            let choices = choices.iter().map(ToString::to_string).collect();
            assert_eq!(of(line), (choices, last.to_owned()), "{line}");
        }
    }

    #[test]
    fn etcd_arguments_are_completed_using_the_connection_flags() {
        for (line, begins, asks) in [
            ("doctor ma", "ma", ""),
            ("doctor ", "", ""),
            ("objects -n shop m", "m", ""),
            ("get -n shoot m", "m", "-n shoot"),
            ("doctor -o json shoot/", "shoot/", ""),
            ("upgrade pause main se", "se", ""),
            ("-n shoot defrag m", "m", "-n shoot"),
            (
                "--namespace=shoot recover --context c m",
                "m",
                "-n shoot --context c",
            ),
            ("list-resources --kubeconfig k m", "m", "--kubeconfig k"),
        ] {
            let words: Vec<OsString> = line.split(' ').map(Into::into).collect();
            let asks = ["kubectl-druid"].into_iter().chain(asks.split_whitespace());
            let connection = Plugin::parse_from(asks.chain(["list"])).args.connection;
            let begins = begins.to_owned();
            let wanted = Choices::Etcds { begins, connection };
            assert_eq!(choices(Plugin::command(), &words), wanted, "{line}");
        }
    }

    #[test]
    fn empty_input_completes_to_all_commands() {
        let (all, _) = of("");
        let Choices::These(none) = choices(Plugin::command(), &[]) else {
            panic!("Etcds");
        };
        for name in ["list", "doctor", "restore-plan", "snapshot", "upgrade"] {
            assert!(all.contains(&name.to_owned()), "{all:?}");
            assert!(none.contains(name), "{none}");
        }
        let Choices::These(described) = choices(Plugin::command(), &["lis".into()]) else {
            panic!("Etcds");
        };
        assert!(described.starts_with("list\tList Etcds"), "{described}");
    }
}
