//! Checks that a history is linearizable: each key behaves like an atomic register, and each operation takes effect
//! between its call and its return.
//!
//! The search is Lowe's just-in-time variant of the Wing and Gong algorithm. It runs per key, because a history is
//! linearizable if and only if each key's history is. It processes the history chronologically and tracks every
//! possible *explanation*: a register value and the set of in-flight operations that have taken effect. When an
//! operation returns, only the explanations in which it can have taken effect are kept. If none remains, the history is
//! not linearizable.
//!
//! Three optimizations limit the number of explanations without affecting the result:
//! * An in-flight read takes effect as soon as the register has its value, which excludes no ordering.
//! * An indeterminate write takes effect only immediately before an operation that observes its value. An unobserved
//!   write is equivalent to a write that never happened.
//! * If two explanations differ only in the indeterminate writes they consumed, the one that consumed fewer is kept.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Serialize, Serializer};

use crate::logic::oracle::{Key, Tag};

mod search;
#[cfg(test)]
mod tests;

/// The maximum number of explanations per key that [`check`] explores, which takes one to two seconds.
pub const BOUND: u64 = 4_000_000;

/// How many operations of a failing history a [`Witness`] shows.
const SHOWN: usize = 16;

/// One operation of one client on one register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Operation {
    pub client: u16,
    /// The register, which reads as absent before its first write.
    pub register: u16,
    /// When the request was sent, in nanoseconds.
    pub call: u64,
    pub end: End,
}

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    Known {
        /// When the response arrived, in nanoseconds. An operation called at the same instant counts as concurrent.
        returned: u64,
        action: Action,
    },
    /// The outcome is indeterminate: the operation may take effect at any time after the call, or never.
    Unknown(Intent),
}

/// The effect of a completed operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Write(Tag),
    /// A read returned this value; `None` if the key was absent.
    Read(Option<Tag>),
    /// A compare-and-swap found the expected value and set the new value.
    Swapped {
        expect: Option<Tag>,
        new: Tag,
    },
    /// A compare-and-swap found an unexpected value and changed nothing.
    Refused {
        expect: Option<Tag>,
        found: Option<Tag>,
    },
}

/// The intended effect of an indeterminate operation. Reads without a response have no effect and are not recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Intent {
    Write(Tag),
    /// A compare-and-swap.
    Swap {
        expect: Option<Tag>,
        new: Tag,
    },
}

/// The result of a linearizability check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Linearizability {
    Linearizable,
    NotLinearizable(Box<Witness>),
    /// The search reached its bound, so the result is inconclusive.
    Undecided {
        register: u16,
        /// The number of explanations explored.
        after: u64,
    },
}

/// A counterexample to linearizability.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Witness {
    pub register: u16,
    /// The operation whose response no ordering explains. Its return ends the shortest non-linearizable prefix.
    pub culprit: Operation,
    /// The possible register values just before the culprit returned, ignoring in-flight operations.
    pub possible: Vec<Option<Tag>>,
    /// The number of operations called before the culprit returned.
    pub called: usize,
    /// The most recent operations in call order, preceded by the writes of the value that the culprit observed.
    pub last: Vec<Operation>,
}

/// Checks whether `history`, which may be unsorted, is linearizable. Explores at most `bound` explanations per
/// register, normally [`BOUND`].
pub fn check(history: &[Operation], bound: u64) -> Linearizability {
    let mut registers: BTreeMap<u16, Vec<Operation>> = BTreeMap::new();
    for operation in history {
        registers
            .entry(operation.register)
            .or_default()
            .push(*operation);
    }
    let mut verdict = Linearizability::Linearizable;
    for (register, operations) in registers {
        match search::explain(&operations, bound) {
            search::Outcome::Explained => {}
            search::Outcome::Unexplained { culprit, possible } => {
                return Linearizability::NotLinearizable(Box::new(witness(
                    operations, culprit, possible,
                )));
            }
            // Another register may still reveal a violation.
            search::Outcome::TooMany { after } => {
                verdict = Linearizability::Undecided { register, after };
            }
        }
    }
    verdict
}

fn witness(
    mut operations: Vec<Operation>,
    culprit: Operation,
    possible: Vec<Option<Tag>>,
) -> Witness {
    let until = match culprit.end {
        End::Known { returned, .. } => returned,
        End::Unknown(_) => u64::MAX,
    };
    operations.retain(|operation| operation.call <= until);
    operations.sort_by_key(|operation| operation.call);
    let called = operations.len();
    let first_shown = called.saturating_sub(SHOWN);
    let mut last = operations.split_off(first_shown);
    let around = operations.into_iter().filter(|operation| {
        *operation == culprit || wrote(operation).is_some_and(|tag| Some(tag) == seen(&culprit))
    });
    let mut shown: Vec<_> = around.collect();
    shown.append(&mut last);
    Witness {
        register: culprit.register,
        culprit,
        possible,
        called,
        last: shown,
    }
}

fn wrote(operation: &Operation) -> Option<Tag> {
    match operation.end {
        End::Known { action, .. } => match action {
            Action::Write(new) | Action::Swapped { new, .. } => Some(new),
            Action::Read(_) | Action::Refused { .. } => None,
        },
        End::Unknown(Intent::Write(new) | Intent::Swap { new, .. }) => Some(new),
    }
}

fn seen(operation: &Operation) -> Option<Tag> {
    match operation.end {
        End::Known { action, .. } => match action {
            Action::Write(_) => None,
            Action::Read(found) | Action::Refused { found, .. } => found,
            Action::Swapped { expect, .. } => expect,
        },
        End::Unknown(_) => None,
    }
}

impl Serialize for Linearizability {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "snake_case", tag = "verdict")]
        enum LinearizabilityJson<'a> {
            Linearizable,
            NotLinearizable { witness: &'a Witness, text: String },
            Undecided { register: String, after: u64 },
        }
        match self {
            Self::Linearizable => LinearizabilityJson::Linearizable,
            Self::NotLinearizable(witness) => LinearizabilityJson::NotLinearizable {
                witness,
                text: witness.to_string(),
            },
            Self::Undecided { register, after } => LinearizabilityJson::Undecided {
                register: Key::Register(*register).to_string(),
                after: *after,
            },
        }
        .serialize(serializer)
    }
}

impl fmt::Display for Linearizability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Linearizable => f.write_str("linearizable"),
            Self::NotLinearizable(witness) => write!(f, "not linearizable: {witness}"),
            Self::Undecided { register, after } => write!(
                f,
                "undecided: {} has more than {after} explanations",
                Key::Register(*register)
            ),
        }
    }
}

impl fmt::Display for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "nothing explains this operation on {}, which held {} before it:",
            Key::Register(self.register),
            Values(&self.possible)
        )?;
        writeln!(f, "  {}", self.culprit)?;
        write!(
            f,
            "the last of {} operations up to its return:",
            self.called
        )?;
        for operation in &self.last {
            write!(f, "\n  {operation}")?;
        }
        Ok(())
    }
}

struct Values<'a>(&'a [Option<Tag>]);

impl fmt::Display for Values<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, value) in self.0.iter().enumerate() {
            write!(f, "{}{}", if at == 0 { "" } else { " or " }, Value(*value))?;
        }
        Ok(())
    }
}

struct Value(Option<Tag>);

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(tag) => tag.fmt(f),
            None => f.write_str("nothing"),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |ns: u64| format!("{}.{:06}", ns / 1_000_000, ns % 1_000_000);
        write!(f, "client {} at {} ms ", self.client, ms(self.call))?;
        match self.end {
            End::Known { returned, action } => {
                write!(f, "to {} ms: {action}", ms(returned))
            }
            End::Unknown(intent) => write!(f, "with no answer: {intent}"),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write(tag) => write!(f, "wrote {tag}"),
            Self::Read(found) => write!(f, "read {}", Value(*found)),
            Self::Swapped { expect, new } => {
                write!(f, "swapped {} for {new}", Value(*expect))
            }
            Self::Refused { expect, found } => write!(
                f,
                "did not swap: expected {}, found {}",
                Value(*expect),
                Value(*found)
            ),
        }
    }
}

impl fmt::Display for Intent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write(tag) => write!(f, "write {tag}"),
            Self::Swap { expect, new } => {
                write!(f, "swap {} for {new}", Value(*expect))
            }
        }
    }
}
