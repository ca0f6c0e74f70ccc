//! The flags and environment variables of an etcd process, collected from command lines and shell scripts.

use std::collections::BTreeMap;

use druid_upgrade::config_keys::{self, Config};
use druid_upgrade::etcd::version::{Minor, Version};
use druid_upgrade::flags;
use druid_upgrade::refusal::Refusal;

use super::parse_error::ParseError;

/// Bounds the expansion of variables that refer to each other.
const MAX_WORDS: usize = 1000;

#[derive(Debug, Default, PartialEq, Eq)]
pub(in super::super) struct Process {
    pub(super) flags: Config,
    /// All variables, including those that etcd does not read.
    pub(super) variables: BTreeMap<String, String>,
    /// Further sources of settings that could not be read.
    pub(super) unchecked: Vec<String>,
}

impl Process {
    /// Returns the settings that work on `from`, and that `to` rejects or ignores.
    pub(in super::super) fn refusals(&self, from: Version, to: Version) -> Vec<Refusal> {
        // etcd ignores an unknown variable, as it does an unknown key in a file. Images and Kubernetes define `ETCD_`
        // variables of their own, so only those that one of the versions reads are checked.
        let is_key = |key: &str| has_key(from.minor, key) || has_key(to.minor, key);
        let (keys, others) = self.settings().partition(|(key, _)| is_key(key));
        let (keys, others) = (Config(keys), Config(others));
        let mut found = config_keys::evaluate(&keys, from, to).refusals;
        found.extend(flags::evaluate(&others, from, to));
        found.retain_mut(|refusal| {
            let Refusal::ConfigKeyUnsupported { key, why, .. } = refusal else {
                return true;
            };
            if others.0.contains_key(key) {
                *why = format!("etcd {} ignores this variable", to.minor);
            }
            *key = format!("ETCD_{}", key.to_uppercase().replace('-', "_"));
            self.variables.contains_key(key)
        });
        found.extend(flags::evaluate(&self.flags, from, to));
        found
    }

    pub(in super::super) fn warnings(&self) -> impl Iterator<Item = String> {
        let sources = self.unchecked.iter();
        sources.map(|it| {
            format!("--config: {it} was not checked; pass its content with --config in another run")
        })
    }

    /// Returns the variables by the name of their flag. etcd treats an empty variable as unset.
    fn settings(&self) -> impl Iterator<Item = (String, String)> {
        self.variables.iter().filter_map(|(name, value)| {
            let key = name.strip_prefix("ETCD_").filter(|_| !value.is_empty())?;
            Some((key.to_lowercase().replace('_', "-"), value.clone()))
        })
    }

    /// Fails unless these are etcd's effective settings, so that the flags of a wrapper never pass the check.
    pub(super) fn require_effective(self) -> Result<Self, ParseError> {
        let keys: Vec<_> = self
            .settings()
            .map(|(key, _)| key)
            .chain(self.flags.0.keys().cloned())
            .collect();
        if keys.iter().any(|it| it == "config-file") {
            return Err(ParseError::OverriddenByConfigFile);
        }
        let tables = (4..).map_while(|minor| config_keys::keys(Minor::new(3, minor)));
        if tables
            .flatten()
            .any(|known| keys.iter().any(|it| it == known))
        {
            return Ok(self);
        }
        Err(match self.unchecked.first() {
            Some(location) => ParseError::SettingsElsewhere {
                location: location.clone(),
            },
            None => ParseError::NoSettings,
        })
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
        } else {
            self.read_assignments(words);
            self.read_flags(arguments_of_etcd(words).unwrap_or(words));
        }
    }

    /// Reads every etcd command of a script, because any of its branches may run.
    pub(super) fn read_script(&mut self, script: &str) {
        for line in logical_lines(script) {
            for command in commands(&line) {
                let words = split(command);
                self.read_assignments(&words);
                self.read_flags(arguments_of_etcd(&words).unwrap_or_default());
            }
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
        let mut is_value = false;
        for word in &words {
            if let Some(name) = reference(word).filter(|_| !is_value) {
                self.unchecked
                    .push(format!("the variable {name} in etcd's command line"));
            }
            is_value = word.starts_with('-') && !word.contains('=');
        }
        self.flags
            .0
            .extend(flags::parse(words.iter().map(String::as_str)).0);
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

fn has_key(version: Minor, key: &str) -> bool {
    config_keys::keys(version).is_some_and(|it| it.contains(key))
}

fn program(word: &str) -> &str {
    word.rsplit('/').next().unwrap_or(word)
}

/// Returns the words after the program `etcd`. A flag's value, as in `--name etcd`, is not the program.
fn arguments_of_etcd(words: &[String]) -> Option<&[String]> {
    let mut before_flags = words
        .iter()
        .take_while(|it| !it.starts_with("--") || *it == "--");
    let at = before_flags.position(|it| program(it) == "etcd" && !it.contains('='))?;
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
