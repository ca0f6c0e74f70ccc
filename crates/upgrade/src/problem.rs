//! The common form of every reported problem: a code, a severity, a message and a remedy. Logs, Events, conditions,
//! metrics, commands and reports all use it.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// The cluster is unavailable or about to be, or its data is at risk of loss or unauthorized access.
    Critical,
    /// The cluster is available but needs attention.
    #[default]
    Warning,
    /// Informational.
    Note,
}

impl Severity {
    /// Returns the name that appears in output.
    pub fn word(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

/// The serializable form of a [`Diagnostic`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// [`Diagnostic::code`].
    pub code: String,
    /// [`Diagnostic::severity`]. Older reports have none.
    #[serde(default)]
    pub severity: Severity,
    pub message: String,
    /// [`Diagnostic::remedy`].
    pub remedy: String,
    /// [`Diagnostic::member`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

/// A typed problem that decisions can match on. Its `Display` output is the message.
pub trait Diagnostic: fmt::Display {
    /// Returns the stable, machine-readable code.
    fn code(&self) -> &'static str;

    /// Returns an instruction that resolves the problem.
    fn remedy(&self) -> String;

    fn severity(&self) -> Severity {
        Severity::Warning
    }

    /// Returns the affected member, if the problem concerns a single member.
    fn member(&self) -> Option<&str> {
        None
    }

    /// Returns the message and the remedy on one line.
    fn with_remedy(&self) -> String {
        format!("{self}: {}", self.remedy())
    }

    /// Returns the serializable form.
    fn problem(&self) -> Problem {
        Problem {
            code: self.code().to_owned(),
            severity: self.severity(),
            message: self.to_string(),
            remedy: self.remedy(),
            member: self.member().map(str::to_owned),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Halt;
    use crate::etcd::cluster::AlarmKind;
    use crate::etcd::member::MemberId;
    use crate::refusal::Refusal;

    #[test]
    fn possible_corruption_is_critical() {
        let alarm = Refusal::AlarmActive {
            member: MemberId(1),
            kind: AlarmKind::Corrupt,
        };
        assert_eq!(alarm.problem().severity, Severity::Critical);
        assert_eq!(Halt::Corrupt.problem().severity, Severity::Critical);
        assert_eq!(Refusal::AuthEnabled.problem().severity, Severity::Warning);
    }
}
