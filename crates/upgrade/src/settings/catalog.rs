//! The flags, configuration keys and feature gates of each minor version, with their types.
//!
//! `catalog.txt` has one row for each of them: the kind, the name, and the type in each of [`MINORS`], or `-`. The test
//! `catalog_matches_the_etcd_binaries` generates it.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::Origin;
use crate::etcd::version::{MINORS, Minor};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    Bool,
    Int,
    Uint,
    Uint32,
    Duration,
    /// Also a flag with a list or a choice of values.
    Text,
    /// A list of strings in a file.
    List,
    /// A mapping of further keys in a file.
    Section,
    /// A flag of etcd 2, which is accepted with any value and has no effect.
    Obsolete,
}

/// The types of each name, in the order of [`MINORS`].
type Table = BTreeMap<&'static str, Vec<Option<Type>>>;

static FLAGS: LazyLock<Table> = LazyLock::new(|| table("flag"));
static KEYS: LazyLock<Table> = LazyLock::new(|| table("key"));
static GATES: LazyLock<Table> = LazyLock::new(|| table("gate"));

impl Type {
    const ALL: [Self; 9] = [
        Self::Bool,
        Self::Int,
        Self::Uint,
        Self::Uint32,
        Self::Duration,
        Self::Text,
        Self::List,
        Self::Section,
        Self::Obsolete,
    ];

    /// Returns the name in `catalog.txt`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Uint32 => "uint32",
            Self::Duration => "duration",
            Self::Text => "text",
            Self::List => "list",
            Self::Section => "section",
            Self::Obsolete => "obsolete",
        }
    }

    /// Describes the valid values.
    pub(super) fn expectation(self, origin: Origin) -> &'static str {
        let is_in_file = origin == Origin::File;
        match self {
            Self::Bool if is_in_file => "`true` or `false`, without quotes",
            Self::Bool => "`true` or `false`",
            Self::Int => "an integer",
            Self::Uint => "an integer that is not negative",
            Self::Uint32 => "an integer from 0 to 4294967295",
            Self::Duration if is_in_file => "a number of nanoseconds, such as 5000000000 for 5s",
            Self::Duration => "a duration with a unit, such as `5s`",
            Self::Text if is_in_file => "a string, in quotes",
            Self::Text | Self::Obsolete => "a value",
            Self::List => "a list of strings, such as `[a, b]`",
            Self::Section => "a mapping",
        }
    }
}

fn table(kind: &str) -> Table {
    let mut table = Table::new();
    for row in include_str!("catalog.txt").lines() {
        let mut columns = row.split_whitespace();
        if columns.next() == Some(kind)
            && let Some(name) = columns.next()
        {
            let parse = |column| Type::ALL.into_iter().find(|it| it.as_str() == column);
            table.insert(name, columns.map(parse).collect());
        }
    }
    table
}

/// Every flag is also a variable.
fn table_of(origin: Origin) -> &'static Table {
    match origin {
        Origin::File => &KEYS,
        Origin::Flag | Origin::Variable => &FLAGS,
    }
}

fn look_up(table: &Table, name: &str, minor: Minor) -> Option<Type> {
    let column = MINORS.iter().position(|known| *known == minor)?;
    *table.get(name)?.get(column)?
}

/// Returns `None` if this version does not have the setting.
pub fn type_of(origin: Origin, name: &str, minor: Minor) -> Option<Type> {
    // Images often define `ETCD_VERSION`, so etcd 3.5 has stopped reading it.
    if origin == Origin::Variable && name == "version" && minor >= Minor::new(3, 5) {
        return None;
    }
    look_up(table_of(origin), name, minor)
}

pub fn type_in_any_version(origin: Origin, name: &str) -> Option<Type> {
    table_of(origin).get(name)?.iter().flatten().next().copied()
}

/// Returns the names that at least one version has.
pub fn names(origin: Origin) -> impl Iterator<Item = &'static str> {
    table_of(origin).keys().copied()
}

pub fn has_gate(gate: &str, minor: Minor) -> bool {
    look_up(&GATES, gate, minor).is_some()
}
