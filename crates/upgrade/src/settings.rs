//! One model of etcd's settings, whether they come from a configuration file, flags or environment variables.
//!
//! Every input of `druid preflight --config` becomes a list of [`Setting`]s, and every check runs on that list:
//!
//! | Module | Question |
//! |---|---|
//! | [`catalog`] | Which names and types does a version have? Generated from etcd's binaries. |
//! | `loaded` | Which values does a version read from the list? |
//! | `rules` | On which values and combinations does a version not start? |
//! | [`spelling`] | What does another version call a setting? |
//! | `step` | What does that mean for a step between two versions? |
//!
//! The tests of `druid-upgrade-engine` start real etcd on generated settings, and compare the result with [`evaluate`].

mod arguments;
pub mod catalog;
mod loaded;
mod rules;
pub mod spelling;
mod step;
mod value;

pub use arguments::{Arguments, parse_arguments};
pub use step::{Findings, Step, evaluate, unchecked_warning};
pub use value::Value;

/// Where a setting is written. etcd exits on an unknown flag, and ignores an unknown key or variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    File,
    Flag,
    Variable,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub origin: Origin,
    /// The name of the flag, also for a variable. The keys of nested sections of a file are joined with dots.
    pub name: String,
    pub value: Value,
}

impl Origin {
    /// Returns a name as the user writes it.
    pub fn spell(self, name: &str) -> String {
        match self {
            Self::File => name.to_owned(),
            Self::Flag => format!("--{name}"),
            Self::Variable => format!("ETCD_{}", name.to_uppercase().replace('-', "_")),
        }
    }

    /// Returns a setting with its value as the user writes it.
    fn assignment(self, name: &str, value: &str) -> String {
        match self {
            Self::File => format!("{name}: {value}"),
            Self::Flag | Self::Variable => format!("{}={value}", self.spell(name)),
        }
    }
}

impl Setting {
    /// etcd matches the keys of its file regardless of their case.
    pub fn key(path: &str, value: Value) -> Self {
        Self {
            origin: Origin::File,
            name: path.to_lowercase(),
            value,
        }
    }

    /// Returns `None` for a variable that cannot be one of etcd's.
    pub fn variable(variable: &str, text: &str) -> Option<Self> {
        let suffix = variable.strip_prefix("ETCD_")?;
        let name = suffix.to_lowercase().replace('_', "-");

        (Origin::Variable.spell(&name) == variable).then(|| Self {
            origin: Origin::Variable,
            name,
            value: Value::from_word(text),
        })
    }

    /// Returns whether the setting has an effect in at least one version.
    pub fn is_known(&self) -> bool {
        catalog::type_in_any_version(self.origin, &self.name)
            .is_some_and(|known| known != catalog::Type::Obsolete)
    }

    pub fn spelled(&self) -> String {
        self.origin.spell(&self.name)
    }

    /// Returns the name that the setting has as a flag, by which the rules refer to it in every origin.
    fn flag_name(&self) -> String {
        self.name
            .replace("client-transport-security.", "")
            .replace("peer-transport-security.", "peer-")
    }

    /// etcd treats an empty variable, and a key without a value, as not set.
    fn is_unset(&self) -> bool {
        match self.origin {
            Origin::File => self.value == Value::Null,
            Origin::Flag => false,
            Origin::Variable => self.value.text() == Some(""),
        }
    }
}

#[cfg(test)]
mod tests;
