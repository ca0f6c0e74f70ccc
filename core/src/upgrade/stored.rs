//! The record, as it is kept in `status.upgrade.record` of an Etcd, and back.

use jiff::Timestamp;
use thiserror::Error;

use super::{
    Halt, MemberPhase, MemberProblem, Phase, Record, Replacement, Restarts, Snapshot, SnapshotState,
};
use crate::api;
use crate::etcd::member::MemberName;
use crate::etcd::member_template::{MemberTemplate, TemplateHash};
use crate::etcd::version::Version;
use crate::problem::Diagnostic as _;

/// A stored record that cannot be gone on from.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "status.upgrade.record.{field}: {what}. Run the release of druid that wrote it, or, once all \
     members run one release of etcd, remove status.upgrade"
)]
pub struct StoredError {
    /// Where in the record.
    pub field: &'static str,
    /// What is wrong there.
    pub what: FieldDefect,
}

/// What is wrong with a field of a stored record.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FieldDefect {
    #[error("is missing")]
    Missing,
    /// A word that this release does not know.
    #[error("`{0}` is a word that this release does not know")]
    Word(String),
    #[error("`{0}` is no time")]
    Time(String),
    #[error("`{0}` is no release of etcd")]
    Version(String),
    #[error("{0} cannot be")]
    Number(i64),
}

impl FieldDefect {
    fn of(self, field: &'static str) -> StoredError {
        StoredError { field, what: self }
    }
}

impl From<&Record> for api::UpgradeRecord {
    fn from(record: &Record) -> Self {
        Self {
            attempt: record.attempt.into(),
            from: record.from.version.to_string(),
            from_template: Some(record.from.template.0.clone()),
            to: record.to.version.to_string(),
            to_template: Some(record.to.template.0.clone()),
            phase: phase_word(record.phase).to_owned(),
            started: api::Time::exact(record.started),
            mixed: record
                .mixed
                .iter()
                .flat_map(|(one, other)| [one.to_string(), other.to_string()])
                .collect(),
            cleared: record.cleared.map(api::Time::exact),
            snapshot: (&record.snapshot).into(),
            touched: record.touched,
            restarts: Some(record.restarts.count.into()).filter(|it| *it > 0),
            current: record.current.as_ref().map(Into::into),
            members: record
                .members
                .iter()
                .map(|(name, phase)| api::MemberRecord {
                    name: name.0.clone(),
                    phase: member_word(*phase).to_owned(),
                })
                .collect(),
            waiting: record
                .waiting
                .as_ref()
                .map(|(code, since)| api::WaitRecord {
                    code: code.clone(),
                    since: api::Time::exact(*since),
                }),
            halt: record.halt.as_ref().map(Into::into),
        }
    }
}

impl api::UpgradeRecord {
    /// Reads it. Where it was stored without a template, members were made from the `present` one.
    pub fn read(&self, present: &TemplateHash) -> Result<Record, StoredError> {
        let current = self.current.as_ref();
        Ok(Record {
            attempt: number(self.attempt, "attempt")?,
            from: member_template(&self.from, self.from_template.as_ref(), present, "from")?,
            to: member_template(&self.to, self.to_template.as_ref(), present, "to")?,
            phase: word(&self.phase, "phase", &PHASES, phase_word)?,
            started: moment(&self.started, "started")?,
            mixed: mixed(&self.mixed)?,
            cleared: self
                .cleared
                .as_ref()
                .map(|at| moment(at, "cleared"))
                .transpose()?,
            snapshot: (&self.snapshot).try_into()?,
            touched: self.touched,
            restarts: Restarts {
                count: number(self.restarts.unwrap_or_default(), "restarts")?,
                last: None,
            },
            current: current.map(|stored| stored.read(present)).transpose()?,
            begun: None,
            members: self
                .members
                .iter()
                .map(|member| {
                    let phase = word(&member.phase, "members.phase", &MEMBER_PHASES, member_word)?;
                    Ok((MemberName(member.name.clone()), phase))
                })
                .collect::<Result<_, StoredError>>()?,
            waiting: self
                .waiting
                .as_ref()
                .map(|wait| Ok((wait.code.clone(), moment(&wait.since, "waiting.since")?)))
                .transpose()?,
            halt: self.halt.as_ref().map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<&Snapshot> for api::SnapshotRecord {
    fn from(snapshot: &Snapshot) -> Self {
        let (state, revision, sha256, at) = match &snapshot.state {
            SnapshotState::Missing => ("Missing", None, None, None),
            SnapshotState::Asked { floor, at } => ("Asked", Some(*floor), None, Some(*at)),
            SnapshotState::Verified {
                revision,
                sha256,
                at,
            } => ("Verified", Some(*revision), Some(sha256.clone()), Some(*at)),
        };
        Self {
            tries: snapshot.tries.into(),
            failures: snapshot.failures.into(),
            state: state.to_owned(),
            revision,
            sha256,
            at: at.map(api::Time::exact),
        }
    }
}

impl TryFrom<&api::SnapshotRecord> for Snapshot {
    type Error = StoredError;

    fn try_from(stored: &api::SnapshotRecord) -> Result<Self, StoredError> {
        let at = || moment(needed(stored.at.as_ref(), "snapshot.at")?, "snapshot.at");
        let revision = || needed(stored.revision, "snapshot.revision");
        let state = match stored.state.as_str() {
            "Missing" => SnapshotState::Missing,
            "Asked" => SnapshotState::Asked {
                floor: revision()?,
                at: at()?,
            },
            "Verified" => SnapshotState::Verified {
                revision: revision()?,
                sha256: needed(stored.sha256.clone(), "snapshot.sha256")?,
                at: at()?,
            },
            other => return Err(FieldDefect::Word(other.to_owned()).of("snapshot.state")),
        };
        Ok(Self {
            tries: number(stored.tries, "snapshot.tries")?,
            failures: number(stored.failures, "snapshot.failures")?,
            state,
        })
    }
}

impl From<&Replacement> for api::ReplacementRecord {
    fn from(replacement: &Replacement) -> Self {
        Self {
            member: replacement.member.0.clone(),
            from: replacement.from.version.to_string(),
            from_template: Some(replacement.from.template.0.clone()),
            to: replacement.to.version.to_string(),
            to_template: Some(replacement.to.template.0.clone()),
            since: api::Time::exact(replacement.since),
            failed: replacement.failed.as_ref().map(Into::into),
        }
    }
}

impl api::ReplacementRecord {
    fn read(&self, present: &TemplateHash) -> Result<Replacement, StoredError> {
        let (from, to) = (self.from_template.as_ref(), self.to_template.as_ref());
        Ok(Replacement {
            member: MemberName(self.member.clone()),
            from: member_template(&self.from, from, present, "current.from")?,
            to: member_template(&self.to, to, present, "current.to")?,
            since: moment(&self.since, "current.since")?,
            failed: self.failed.as_ref().map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<&MemberProblem> for api::ProblemRecord {
    fn from(problem: &MemberProblem) -> Self {
        let of = |code: &str| Self {
            code: code.to_owned(),
            ..Self::default()
        };
        let with_text = |code: &str, text: &str| Self {
            text: Some(text.to_owned()),
            ..of(code)
        };
        match problem {
            MemberProblem::Absent => of("Absent"),
            MemberProblem::Failing { exits, last_words } => Self {
                exits: Some((*exits).into()),
                ..with_text("Failing", last_words)
            },
            MemberProblem::NotStarted(text) => with_text("NotStarted", text),
            MemberProblem::Silent(text) => with_text("Silent", text),
            MemberProblem::Learner => of("Learner"),
            MemberProblem::NotListed => of("NotListed"),
            MemberProblem::NotReady(text) => with_text("NotReady", text),
            MemberProblem::NoLeader => of("NoLeader"),
            MemberProblem::Behind(entries) => Self {
                behind: Some(i64::try_from(*entries).unwrap_or(i64::MAX)),
                ..of("Behind")
            },
            MemberProblem::OtherVersion(version) => Self {
                version: Some(version.to_string()),
                ..of("OtherVersion")
            },
            MemberProblem::NoWrites(text) => with_text("NoWrites", text),
            MemberProblem::TargetChanged => of("TargetChanged"),
        }
    }
}

impl TryFrom<&api::ProblemRecord> for MemberProblem {
    type Error = StoredError;

    fn try_from(stored: &api::ProblemRecord) -> Result<Self, StoredError> {
        let text = || needed(stored.text.clone(), "trouble.text");
        Ok(match stored.code.as_str() {
            "Absent" => Self::Absent,
            "Failing" => Self::Failing {
                exits: number(needed(stored.exits, "trouble.exits")?, "trouble.exits")?,
                last_words: text()?,
            },
            "NotStarted" => Self::NotStarted(text()?),
            "Silent" => Self::Silent(text()?),
            "Learner" => Self::Learner,
            "NotListed" => Self::NotListed,
            "NotReady" => Self::NotReady(text()?),
            "NoLeader" => Self::NoLeader,
            "Behind" => {
                let entries = needed(stored.behind, "trouble.behind")?;
                let wrong = |_| FieldDefect::Number(entries).of("trouble.behind");
                Self::Behind(u64::try_from(entries).map_err(wrong)?)
            }
            "OtherVersion" => Self::OtherVersion(version(
                &needed(stored.version.clone(), "trouble.version")?,
                "trouble.version",
            )?),
            "NoWrites" => Self::NoWrites(text()?),
            "TargetChanged" => Self::TargetChanged,
            other => return Err(FieldDefect::Word(other.to_owned()).of("trouble.code")),
        })
    }
}

impl From<&Halt> for api::HaltRecord {
    fn from(halt: &Halt) -> Self {
        let of = Self {
            code: halt.code().to_owned(),
            ..Self::default()
        };
        match halt {
            Halt::SnapshotFailed { failures, last } => Self {
                failures: Some((*failures).into()),
                text: Some(last.clone()),
                ..of
            },
            Halt::PutBack {
                member,
                version,
                back,
                problem,
            } => Self {
                member: Some(member.0.clone()),
                version: Some(version.to_string()),
                back: Some(back.to_string()),
                problem: Some(problem.into()),
                ..of
            },
            Halt::StaysDown { member, problem } => Self {
                member: Some(member.0.clone()),
                problem: Some(problem.into()),
                ..of
            },
            Halt::PutBackFailed {
                member,
                version,
                problem,
            } => Self {
                member: Some(member.0.clone()),
                version: Some(version.to_string()),
                problem: Some(problem.into()),
                ..of
            },
            Halt::HashMismatch { revision, hashes } => Self {
                revision: Some(*revision),
                text: Some(hashes.clone()),
                ..of
            },
            Halt::RestartLimit { member, restarts } => Self {
                member: Some(member.0.clone()),
                failures: Some((*restarts).into()),
                ..of
            },
            Halt::Corrupt => of,
        }
    }
}

impl TryFrom<&api::HaltRecord> for Halt {
    type Error = StoredError;

    fn try_from(stored: &api::HaltRecord) -> Result<Self, StoredError> {
        let text = || needed(stored.text.clone(), "halt.text");
        let member = || needed(stored.member.clone(), "halt.member").map(MemberName);
        let failures = || number(needed(stored.failures, "halt.failures")?, "halt.failures");
        let of_version = || {
            let text = needed(stored.version.as_deref(), "halt.version")?;
            version(text, "halt.version")
        };
        let problem = || MemberProblem::try_from(needed(stored.problem.as_ref(), "halt.trouble")?);
        Ok(match stored.code.as_str() {
            "SnapshotFailed" => Self::SnapshotFailed {
                failures: failures()?,
                last: text()?,
            },
            "PutBack" => Self::PutBack {
                member: member()?,
                version: of_version()?,
                back: version(needed(stored.back.as_deref(), "halt.back")?, "halt.back")?,
                problem: problem()?,
            },
            "StaysDown" => Self::StaysDown {
                member: member()?,
                problem: problem()?,
            },
            "PutBackFailed" => Self::PutBackFailed {
                member: member()?,
                version: of_version()?,
                problem: problem()?,
            },
            "HashMismatch" => Self::HashMismatch {
                revision: needed(stored.revision, "halt.revision")?,
                hashes: text()?,
            },
            "RestartLimit" => Self::RestartLimit {
                member: member()?,
                restarts: failures()?,
            },
            "Corrupt" => Self::Corrupt,
            other => return Err(FieldDefect::Word(other.to_owned()).of("halt.code")),
        })
    }
}

const PHASES: [Phase; 8] = [
    Phase::Preflight,
    Phase::Snapshot,
    Phase::Rolling,
    Phase::AwaitingClusterVersion,
    Phase::Done,
    Phase::PuttingBack,
    Phase::RolledBack,
    Phase::Blocked,
];

/// How people are told of a phase.
fn phase_word(phase: Phase) -> &'static str {
    match phase {
        Phase::Preflight => "Preflight",
        Phase::Snapshot => "Snapshot",
        Phase::Rolling => "Rolling",
        Phase::AwaitingClusterVersion => "Finalizing",
        Phase::Done => "Succeeded",
        Phase::PuttingBack => "PuttingBack",
        Phase::RolledBack => "RolledBack",
        Phase::Blocked => "Blocked",
    }
}

const MEMBER_PHASES: [MemberPhase; 3] = [
    MemberPhase::Replacing,
    MemberPhase::Replaced,
    MemberPhase::PutBack,
];

fn member_word(phase: MemberPhase) -> &'static str {
    match phase {
        MemberPhase::Replacing => "Replacing",
        MemberPhase::Replaced => "Replaced",
        MemberPhase::PutBack => "PutBack",
    }
}

fn word<T: Copy>(
    text: &str,
    field: &'static str,
    all: &[T],
    of: fn(T) -> &'static str,
) -> Result<T, StoredError> {
    all.iter()
        .copied()
        .find(|it| of(*it) == text)
        .ok_or_else(|| FieldDefect::Word(text.to_owned()).of(field))
}

fn needed<T>(value: Option<T>, field: &'static str) -> Result<T, StoredError> {
    value.ok_or_else(|| FieldDefect::Missing.of(field))
}

fn version(text: &str, field: &'static str) -> Result<Version, StoredError> {
    text.parse()
        .map_err(|_| FieldDefect::Version(text.to_owned()).of(field))
}

fn mixed(stored: &[String]) -> Result<Option<(Version, Version)>, StoredError> {
    match stored {
        [] => Ok(None),
        [one, other] => Ok(Some((version(one, "mixed")?, version(other, "mixed")?))),
        [_] | [_, _, ..] => {
            let many = i64::try_from(stored.len()).unwrap_or(i64::MAX);
            Err(FieldDefect::Number(many).of("mixed"))
        }
    }
}

fn member_template(
    release: &str,
    template: Option<&String>,
    present: &TemplateHash,
    field: &'static str,
) -> Result<MemberTemplate, StoredError> {
    Ok(MemberTemplate {
        version: version(release, field)?,
        template: template.map_or_else(|| present.clone(), |text| TemplateHash(text.clone())),
    })
}

fn moment(time: &api::Time, field: &'static str) -> Result<Timestamp, StoredError> {
    time.at()
        .ok_or_else(|| FieldDefect::Time(time.0.clone()).of(field))
}

fn number(number: i64, field: &'static str) -> Result<u32, StoredError> {
    number
        .try_into()
        .map_err(|_| FieldDefect::Number(number).of(field))
}

#[cfg(test)]
mod tests;
