//! The flags and environment variables of an etcd process, collected from command lines and shell scripts.

use std::collections::{BTreeMap, BTreeSet};

use druid_upgrade::settings::{Setting, Value, parse_arguments};

use super::MemberSettings;
use super::parse_error::ParseError;

/// Bounds the expansion of variables that refer to each other.
const MAX_WORDS: usize = 1000;

const CONTAINER_RUNTIMES: [&str; 3] = ["docker", "nerdctl", "podman"];

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Process {
    flags: Vec<Setting>,
    /// All variables, including those that etcd does not read.
    pub(super) variables: BTreeMap<String, String>,
    /// The variables that a script assigns without `export`.
    shell_variables: BTreeSet<String>,
    /// Further sources of settings that could not be read.
    pub(super) unchecked: Vec<String>,
}

impl Process {
    /// Fails unless these are etcd's effective settings, so that the flags of a wrapper never pass the check.
    pub(super) fn into_settings(self) -> Result<MemberSettings, ParseError> {
        let mut settings = self.variable_settings();
        settings.extend(self.flags);

        let is_set = |setting: &&Setting| setting.value != Value::Text(String::new());
        let mut set = settings.iter().filter(is_set);
        if set.clone().any(|setting| setting.name == "config-file") {
            return Err(ParseError::OverriddenByConfigFile);
        }

        if !set.any(Setting::is_known) {
            return Err(match self.unchecked.into_iter().next() {
                Some(location) => ParseError::SettingsElsewhere { location },
                None => ParseError::NoSettings,
            });
        }
        Ok(MemberSettings {
            settings,
            unchecked: self.unchecked,
        })
    }

    /// A script may export its variables in many ways. Only one that it passes as a flag is certainly its own, because etcd
    /// does not start with both.
    fn variable_settings(&self) -> Vec<Setting> {
        let mut settings = Vec::new();
        for (name, value) in &self.variables {
            let Some(setting) = Setting::variable(name, value) else {
                continue;
            };

            let is_also_flag = self.flags.iter().any(|flag| flag.name == setting.name);
            if !(is_also_flag && self.shell_variables.contains(name)) {
                settings.push(setting);
            }
        }
        settings
    }

    /// Reads the command that starts etcd: directly, through a wrapper, or with `sh -c`.
    pub(super) fn read_command(&mut self, words: &[String]) {
        let is_shell = |word: &String| matches!(program(word), "sh" | "bash" | "ash" | "dash");
        let takes_script =
            |word: &String| word.starts_with('-') && !word.starts_with("--") && word.contains('c');
        let mut rest = words.iter();
        if rest.any(is_shell)
            && rest.any(takes_script)
            && let Some(script) = rest.find(|it| !it.starts_with('-'))
        {
            self.read_script(script);
            // The script may pass its arguments on with "$@".
            self.read_flags(rest.as_slice());
            return;
        }

        self.read_assignments(words);
        match (arguments_of_etcd(words), words.first()) {
            (Some(arguments), _) => self.read_flags(arguments),
            (None, Some(wrapper)) if !wrapper.starts_with('-') => self.read_wrapper(wrapper, words),
            // The image provides the program.
            (None, _) => self.read_flags(words),
        }
    }

    /// A wrapper may add settings, and may have flags of its own.
    fn read_wrapper(&mut self, wrapper: &str, words: &[String]) {
        self.unchecked.push(format!("the program {wrapper}"));
        // These share flags such as `--name` with etcd.
        if CONTAINER_RUNTIMES.contains(&program(wrapper)) {
            return;
        }

        self.read_flags(words);
        self.flags
            .retain(|flag| flag.is_known() && flag.value != Value::StrayWord);
    }

    /// Reads every etcd command of a script, because any of its branches may run.
    pub(super) fn read_script(&mut self, script: &str) {
        for line in logical_lines(script) {
            for command in commands(&line) {
                let words = split(&join_substitutions(command));
                self.track_exports(&words);
                self.read_assignments(&words);

                let arguments = arguments_of_etcd(&words).unwrap_or_default();
                let end = arguments.iter().position(|word| is_redirection(word));
                self.read_flags(&arguments[..end.unwrap_or(arguments.len())]);
            }
        }
    }

    fn track_exports(&mut self, command: &[String]) {
        let names = command
            .iter()
            .map(|word| assignment(word).map_or(word.as_str(), |(name, _)| name));

        match command.first().map(String::as_str) {
            Some("export") => names.for_each(|name| _ = self.shell_variables.remove(name)),
            Some("unset") => names.for_each(|name| _ = self.variables.remove(name)),
            Some(_) if command.iter().all(|word| assignment(word).is_some()) => {
                let new = names.filter(|name| !self.variables.contains_key(*name));
                self.shell_variables.extend(new.map(str::to_owned));
            }
            Some(_) | None => {}
        }
    }

    pub(super) fn read_assignments(&mut self, words: &[String]) {
        for (name, value) in words.iter().filter_map(|it| assignment(it)) {
            let value = self.expand(value.split_whitespace()).join(" ");
            self.variables.insert(name.to_owned(), value);
        }
    }

    pub(super) fn read_flags(&mut self, words: &[String]) {
        let words = self.expand(words.iter().map(String::as_str));
        let arguments = parse_arguments(words.iter().map(String::as_str));
        self.flags.extend(arguments.flags);

        for word in arguments.unread {
            if word.starts_with(['$', '`']) && word != "$@" {
                // A substitution may contain a secret.
                let source = reference(word).map_or_else(
                    || "a substitution".to_owned(),
                    |it| format!("the variable {it}"),
                );
                self.unchecked
                    .push(format!("{source} in etcd's command line"));
            }
        }
    }

    /// Replaces each word that consists of a known variable with the words of its value.
    fn expand<'a>(&'a self, words: impl Iterator<Item = &'a str>) -> Vec<String> {
        let expanded =
            words.flat_map(
                |word| match reference(word).and_then(|it| self.variables.get(it)) {
                    Some(value) => split(value),
                    None => vec![word.to_owned()],
                },
            );
        expanded.take(MAX_WORDS).collect()
    }
}

fn is_redirection(word: &str) -> bool {
    word.trim_start_matches(|it: char| it.is_ascii_digit())
        .starts_with(['<', '>'])
}

/// Makes each command substitution part of a single word, so that its options are not taken for etcd's flags.
fn join_substitutions(command: &str) -> String {
    let (mut depth, mut is_in_backticks) = (0_usize, false);
    let join = |next: char| {
        match next {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            '`' => is_in_backticks = !is_in_backticks,
            _ => {}
        }
        let is_inside = depth > 0 || is_in_backticks;
        if is_inside && next.is_whitespace() {
            '.'
        } else {
            next
        }
    };

    // A parenthesis at the start opens a subshell.
    command
        .trim_start_matches([' ', '('])
        .chars()
        .map(join)
        .collect()
}

fn program(word: &str) -> &str {
    word.rsplit('/').next().unwrap_or(word)
}

/// Returns the words after the program `etcd`. A flag's value, as in `--name etcd`, is not the program.
fn arguments_of_etcd(words: &[String]) -> Option<&[String]> {
    let is_etcd = |word: &str| program(word) == "etcd" && !word.contains(['=', ':']);
    let is_flag = |word: &str| word.starts_with('-') && word != "--";

    // The words of a container runtime come first, and may include an image named `etcd`.
    let is_in_container = CONTAINER_RUNTIMES.contains(&program(words.first()?));
    let at = if is_in_container {
        let mut pairs = words.array_windows();
        pairs.rposition(|[before, word]| is_etcd(word) && !is_flag(before))? + 1
    } else {
        let is_long_flag = |word: &str| is_flag(word) && word.starts_with("--");
        let mut before_flags = words.iter().take_while(|word| !is_long_flag(word));
        before_flags.position(|word| is_etcd(word))?
    };
    words.get(at + 1..)
}

fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || it == '_')
}

/// Parses `NAME=VALUE`.
pub(super) fn assignment(text: &str) -> Option<(&str, &str)> {
    let (name, value) = text.split_once('=')?;
    is_name(name.trim()).then(|| (name.trim(), value.trim()))
}

/// Parses `$NAME`, `${NAME}` and Kubernetes' `$(NAME)`.
fn reference(word: &str) -> Option<&str> {
    let name = word.strip_prefix('$')?.trim_matches(['{', '}', '(', ')']);
    is_name(name).then_some(name)
}

/// Splits text into shell words, or at whitespace if its quotes are unbalanced.
pub(super) fn split(text: &str) -> Vec<String> {
    shlex::split(text).unwrap_or_else(|| {
        let words = text.split_whitespace();
        words.map(|it| it.replace(['"', '\''], "")).collect()
    })
}

/// Drops comments, and joins lines that end with a backslash or inside double quotes.
pub(super) fn logical_lines(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    let (mut continues, mut is_quoted) = (false, false);
    let physical = text.split(['\n', '\r']).map(str::trim);
    for line in physical.filter(|it| !it.is_empty() && !it.starts_with(['#', ';'])) {
        let content = line.strip_suffix('\\');
        // A stray quote must not hide the assignments that follow it.
        is_quoted &= continues || line.starts_with(['-', '"']);
        match lines.last_mut().filter(|_| continues || is_quoted) {
            Some(last) => last.extend([" ", content.unwrap_or(line)]),
            None => lines.push(content.unwrap_or(line).to_owned()),
        }
        continues = content.is_some();
        is_quoted ^= line.matches('"').count() % 2 == 1;
    }
    lines
}

/// Splits a line at `;`, `&` and `|`, except inside quotes and command substitutions.
fn commands(line: &str) -> impl Iterator<Item = &str> {
    let (mut quote, mut depth) = (None, 0_usize);
    line.split(move |next| {
        match (quote, next) {
            (Some(open), _) if open == next => quote = None,
            (None, '"' | '\'' | '`') => quote = Some(next),
            (None, '(') => depth += 1,
            (None, ')') => depth = depth.saturating_sub(1),
            (None, ';' | '&' | '|') => return depth == 0,
            _ => {}
        }
        false
    })
}
