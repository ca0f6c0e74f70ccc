//! The values that one version of etcd reads from a list of settings.

use super::{Origin, Setting, Value, catalog};
use crate::etcd::version::Minor;

/// Why etcd does not start with a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure<'a> {
    pub(super) setting: &'a Setting,
    pub(super) cause: Cause,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    UnknownFlag,
    /// `expected` completes "set it to". The value itself is never shown, because it may be a secret.
    Invalid {
        expected: String,
    },
    /// `condition` completes "does not start".
    Combination {
        condition: String,
        remedy: String,
    },
}

/// A setting that the version knows, with its converted value.
#[derive(Clone, Debug)]
pub(super) struct Entry<'a> {
    pub(super) setting: &'a Setting,
    pub(super) value: Value,
    name: String,
}

#[derive(Debug)]
pub(super) struct Loaded<'a> {
    pub(super) minor: Minor,
    /// All settings, including those that the version ignores or rejects.
    pub(super) settings: &'a [Setting],
    entries: Vec<Entry<'a>>,
}

impl<'a> Failure<'a> {
    /// The remedy removes `setting`.
    pub(super) fn conflict(setting: &'a Setting, other: &Setting) -> Self {
        let condition = format!("if `{}` is also set", other.spelled());
        combination(
            setting,
            condition,
            format!("remove `{}`", setting.spelled()),
        )
    }
}

impl<'a> Entry<'a> {
    pub(super) fn invalid(&self, expected: impl Into<String>) -> Failure<'a> {
        Failure {
            setting: self.setting,
            cause: Cause::Invalid {
                expected: expected.into(),
            },
        }
    }

    pub(super) fn fails(&self, condition: String, remedy: String) -> Failure<'a> {
        combination(self.setting, condition, remedy)
    }

    /// Like [`Self::fails`], with the removal of this setting as the remedy.
    pub(super) fn remove(&self, condition: &str) -> Failure<'a> {
        let remedy = format!("remove `{}`", self.setting.spelled());
        self.fails(condition.to_owned(), remedy)
    }

    pub(super) fn conflicts_with(&self, other: &Entry<'_>) -> Failure<'a> {
        Failure::conflict(self.setting, other.setting)
    }

    /// Reports that this setting needs the setting `other`.
    pub(super) fn requires(&self, other: &str) -> Failure<'a> {
        let other = self.setting.origin.spell(other);
        self.fails(
            format!("without `{other}`"),
            format!("set `{other}`, or remove `{}`", self.setting.spelled()),
        )
    }
}

impl<'a> Loaded<'a> {
    /// Also returns the settings that the version cannot read.
    pub(super) fn new(settings: &'a [Setting], minor: Minor) -> (Self, Vec<Failure<'a>>) {
        let mut entries = Vec::new();
        let mut failures = Vec::new();

        for setting in settings {
            match load(setting, settings, minor) {
                Ok(None) => {}
                Ok(Some(value)) => entries.push(Entry {
                    setting,
                    value,
                    name: setting.flag_name(),
                }),
                Err(failure) => failures.push(failure),
            }
        }
        (
            Self {
                minor,
                settings,
                entries,
            },
            failures,
        )
    }

    /// Returns every occurrence of a setting, including a key without a value.
    pub(super) fn all(&self, name: &str) -> impl DoubleEndedIterator<Item = &Entry<'a>> {
        self.entries.iter().filter(move |entry| entry.name == name)
    }

    pub(super) fn entries(&self) -> &[Entry<'a>] {
        &self.entries
    }

    /// Returns the setting that takes effect. Of a repeated flag, that is the last one.
    pub(super) fn get(&self, name: &str) -> Option<&Entry<'a>> {
        self.all(name).rfind(|entry| entry.value != Value::Null)
    }

    /// Returns a setting that is true.
    pub(super) fn enabled(&self, name: &str) -> Option<&Entry<'a>> {
        self.get(name)
            .filter(|entry| entry.value == Value::Bool(true))
    }

    /// Returns a setting unless it is an empty string or an empty list.
    pub(super) fn non_empty(&self, name: &str) -> Option<&Entry<'a>> {
        let empty = [Value::Text(String::new()), Value::List(Vec::new())];
        self.get(name).filter(|entry| !empty.contains(&entry.value))
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.value.text()
    }

    pub(super) fn integer(&self, name: &str) -> Option<i128> {
        let Value::Integer(number) = self.get(name)?.value else {
            return None;
        };
        Some(number)
    }

    pub(super) fn is_since(&self, minor: u16) -> bool {
        self.minor >= Minor::new(3, minor)
    }
}

/// Returns `None` for a setting that the version ignores.
fn load<'a>(
    setting: &'a Setting,
    all: &[Setting],
    minor: Minor,
) -> Result<Option<Value>, Failure<'a>> {
    let failure = |cause| Failure { setting, cause };
    let spelled = setting.spelled();

    let Some(expected) = catalog::type_of(setting.origin, &setting.name, minor) else {
        return match setting.origin {
            Origin::Flag => Err(failure(Cause::UnknownFlag)),
            Origin::File | Origin::Variable => Ok(None),
        };
    };

    if setting.origin == Origin::Variable {
        let is_flag = |other: &&Setting| other.origin == Origin::Flag && other.name == setting.name;
        if let Some(flag) = all.iter().find(is_flag) {
            return Err(Failure::conflict(setting, flag));
        }
        if setting.is_unset() {
            return Ok(None);
        }
    }

    if setting.value == Value::StrayWord {
        return Err(combination(
            setting,
            "with the word that follows this flag".to_owned(),
            format!("write the flag as `{spelled}=VALUE`, or remove the word"),
        ));
    }

    let value = setting.value.convert(setting.origin, expected);
    let expected = expected.expectation(setting.origin).to_owned();
    value
        .map(Some)
        .ok_or_else(|| failure(Cause::Invalid { expected }))
}

fn combination(setting: &Setting, condition: String, remedy: String) -> Failure<'_> {
    Failure {
        setting,
        cause: Cause::Combination { condition, remedy },
    }
}
