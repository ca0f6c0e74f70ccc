//! The shape of every "no": a code, a severity, a message and a remedy. Log, Event, condition, metric, command line
//! and report all take it from here.

use std::fmt;

use serde::{Deserialize, Serialize};

/// How urgent something is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// The cluster does not serve, or is about to stop, or data may be lost, or is open to anybody.
    Critical,
    /// It serves, and somebody has to look.
    #[default]
    Warning,
    /// Good to know.
    Note,
}

impl Severity {
    /// As it is written.
    pub fn word(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

/// A problem as programs read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// [`Diagnostic::code`].
    pub code: String,
    /// [`Diagnostic::severity`]. Older reports have none.
    #[serde(default)]
    pub severity: Severity,
    /// What was found.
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

/// Something that is wrong, as decisions match on it. Its `Display` is the message.
pub trait Diagnostic: fmt::Display {
    /// A stable name for programs.
    fn code(&self) -> &'static str;

    /// What the user can do about it, as an instruction.
    fn remedy(&self) -> String;

    /// How urgent it is.
    fn severity(&self) -> Severity {
        Severity::Warning
    }

    /// The member that it is about, if it is about one.
    fn member(&self) -> Option<&str> {
        None
    }

    /// Message and remedy on one line.
    fn with_remedy(&self) -> String {
        format!("{self}: {}", self.remedy())
    }

    /// As programs read it.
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
    fn doubt_about_the_data_is_critical() {
        let alarm = Refusal::AlarmActive {
            member: MemberId(1),
            kind: AlarmKind::Corrupt,
        };
        assert_eq!(alarm.problem().severity, Severity::Critical);
        assert_eq!(Halt::Corrupt.problem().severity, Severity::Critical);
        assert_eq!(Refusal::AuthEnabled.problem().severity, Severity::Warning);
    }
}
