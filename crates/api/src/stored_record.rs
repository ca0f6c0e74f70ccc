//! Converts between a [`Record`] and `status.upgrade.record` of an Etcd.

use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_upgrade::etcd::version::Version;
use druid_upgrade::problem::Diagnostic as _;
use druid_upgrade::{
    Halt, MemberPhase, MemberProblem, MemberRestart, Phase, Record, Restarts, Snapshot,
    SnapshotState, Startup,
};
use jiff::Timestamp;
use thiserror::Error;

use crate::{
    HaltRecord, MemberRecord, ProblemRecord, ReplacementRecord, SnapshotRecord, Time,
    UpgradeRecord, WaitRecord,
};

/// An invalid stored record, from which the attempt cannot resume.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "status.upgrade.record.{field}: {what}. Run the druid version that wrote the record, or remove \
     status.upgrade once all members run the same etcd version"
)]
pub struct StoredError {
    /// The path of the field within the record.
    pub field: &'static str,
    pub what: FieldDefect,
}

/// Why a field of a stored record is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FieldDefect {
    #[error("is missing")]
    Missing,
    /// An unknown enum value, possibly from a later druid version.
    #[error("unknown value `{0}`")]
    Word(String),
    #[error("invalid timestamp `{0}`")]
    Time(String),
    #[error("invalid etcd version `{0}`")]
    Version(String),
    #[error("{0} is out of range")]
    Number(i64),
}

impl FieldDefect {
    fn of(self, field: &'static str) -> StoredError {
        StoredError { field, what: self }
    }
}

impl From<&Record> for UpgradeRecord {
    fn from(record: &Record) -> Self {
        Self {
            attempt: record.attempt.into(),
            from: record.from.version.to_string(),
            from_template: Some(record.from.template.0.clone()),
            to: record.to.version.to_string(),
            to_template: Some(record.to.template.0.clone()),
            phase: phase_name(record.phase).to_owned(),
            started: Time::exact(record.started),
            mixed: record
                .mixed
                .iter()
                .flat_map(|(one, other)| [one.to_string(), other.to_string()])
                .collect(),
            cleared: record.cleared.map(Time::exact),
            snapshot: (&record.snapshot).into(),
            touched: record.touched,
            restarts: Some(record.restarts.count.into()).filter(|it| *it > 0),
            current: record.current.as_ref().map(Into::into),
            members: record
                .members
                .iter()
                .map(|(name, phase)| MemberRecord {
                    name: name.0.clone(),
                    phase: member_phase_name(*phase).to_owned(),
                })
                .collect(),
            waiting: record.waiting.as_ref().map(|(code, since)| WaitRecord {
                code: code.clone(),
                since: Time::exact(*since),
            }),
            halt: record.halt.as_ref().map(Into::into),
        }
    }
}

impl UpgradeRecord {
    /// Parses the record. `present` is the template hash for older records, which store none.
    pub fn read(&self, present: &TemplateHash) -> Result<Record, StoredError> {
        let current = self.current.as_ref();
        Ok(Record {
            attempt: number(self.attempt, "attempt")?,
            from: member_template(&self.from, self.from_template.as_ref(), present, "from")?,
            to: member_template(&self.to, self.to_template.as_ref(), present, "to")?,
            phase: parse_variant(&self.phase, "phase", &PHASES, phase_name)?,
            started: timestamp(&self.started, "started")?,
            mixed: mixed(&self.mixed)?,
            cleared: self
                .cleared
                .as_ref()
                .map(|at| timestamp(at, "cleared"))
                .transpose()?,
            snapshot: (&self.snapshot).try_into()?,
            touched: self.touched,
            restarts: Restarts {
                count: number(self.restarts.unwrap_or_default(), "restarts")?,
                last: None,
            },
            current: current.map(|stored| stored.read(present)).transpose()?,
            begun: None,
            startup: Startup::default(),
            links_awaited: None,
            members: self
                .members
                .iter()
                .map(|member| {
                    let phase = parse_variant(
                        &member.phase,
                        "members.phase",
                        &MEMBER_PHASES,
                        member_phase_name,
                    )?;
                    Ok((MemberName(member.name.clone()), phase))
                })
                .collect::<Result<_, StoredError>>()?,
            waiting: self
                .waiting
                .as_ref()
                .map(|wait| Ok((wait.code.clone(), timestamp(&wait.since, "waiting.since")?)))
                .transpose()?,
            halt: self.halt.as_ref().map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<&Snapshot> for SnapshotRecord {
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
            at: at.map(Time::exact),
        }
    }
}

impl TryFrom<&SnapshotRecord> for Snapshot {
    type Error = StoredError;

    fn try_from(stored: &SnapshotRecord) -> Result<Self, StoredError> {
        let at = || timestamp(required(stored.at.as_ref(), "snapshot.at")?, "snapshot.at");
        let revision = || required(stored.revision, "snapshot.revision");
        let state = match stored.state.as_str() {
            "Missing" => SnapshotState::Missing,
            "Asked" => SnapshotState::Asked {
                floor: revision()?,
                at: at()?,
            },
            "Verified" => SnapshotState::Verified {
                revision: revision()?,
                sha256: required(stored.sha256.clone(), "snapshot.sha256")?,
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

impl From<&MemberRestart> for ReplacementRecord {
    fn from(restart: &MemberRestart) -> Self {
        Self {
            member: restart.member.0.clone(),
            from: restart.from.version.to_string(),
            from_template: Some(restart.from.template.0.clone()),
            to: restart.to.version.to_string(),
            to_template: Some(restart.to.template.0.clone()),
            since: Time::exact(restart.since),
            failed: restart.failed.as_ref().map(Into::into),
        }
    }
}

impl ReplacementRecord {
    fn read(&self, present: &TemplateHash) -> Result<MemberRestart, StoredError> {
        let (from, to) = (self.from_template.as_ref(), self.to_template.as_ref());
        Ok(MemberRestart {
            member: MemberName(self.member.clone()),
            from: member_template(&self.from, from, present, "current.from")?,
            to: member_template(&self.to, to, present, "current.to")?,
            since: timestamp(&self.since, "current.since")?,
            failed: self.failed.as_ref().map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<&MemberProblem> for ProblemRecord {
    fn from(problem: &MemberProblem) -> Self {
        let with_code = |code: &str| Self {
            code: code.to_owned(),
            ..Self::default()
        };
        let with_text = |code: &str, text: &str| Self {
            text: Some(text.to_owned()),
            ..with_code(code)
        };
        match problem {
            MemberProblem::Absent => with_code("Absent"),
            MemberProblem::Failing { exits, last_words } => Self {
                exits: Some((*exits).into()),
                ..with_text("Failing", last_words)
            },
            MemberProblem::NotStarted(text) => with_text("NotStarted", text),
            MemberProblem::Silent(text) => with_text("Silent", text),
            MemberProblem::Learner => with_code("Learner"),
            MemberProblem::NotListed => with_code("NotListed"),
            MemberProblem::NotReady(text) => with_text("NotReady", text),
            MemberProblem::NoLeader => with_code("NoLeader"),
            MemberProblem::Behind(entries) => Self {
                behind: Some(i64::try_from(*entries).unwrap_or(i64::MAX)),
                ..with_code("Behind")
            },
            MemberProblem::OtherVersion(version) => Self {
                version: Some(version.to_string()),
                ..with_code("OtherVersion")
            },
            MemberProblem::NoWrites(text) => with_text("NoWrites", text),
            MemberProblem::TargetChanged => with_code("TargetChanged"),
        }
    }
}

impl TryFrom<&ProblemRecord> for MemberProblem {
    type Error = StoredError;

    fn try_from(stored: &ProblemRecord) -> Result<Self, StoredError> {
        let text = || required(stored.text.clone(), "trouble.text");
        Ok(match stored.code.as_str() {
            "Absent" => Self::Absent,
            "Failing" => Self::Failing {
                exits: number(required(stored.exits, "trouble.exits")?, "trouble.exits")?,
                last_words: text()?,
            },
            "NotStarted" => Self::NotStarted(text()?),
            "Silent" => Self::Silent(text()?),
            "Learner" => Self::Learner,
            "NotListed" => Self::NotListed,
            "NotReady" => Self::NotReady(text()?),
            "NoLeader" => Self::NoLeader,
            "Behind" => {
                let entries = required(stored.behind, "trouble.behind")?;
                let out_of_range = |_| FieldDefect::Number(entries).of("trouble.behind");
                Self::Behind(u64::try_from(entries).map_err(out_of_range)?)
            }
            "OtherVersion" => Self::OtherVersion(version(
                &required(stored.version.clone(), "trouble.version")?,
                "trouble.version",
            )?),
            "NoWrites" => Self::NoWrites(text()?),
            "TargetChanged" => Self::TargetChanged,
            other => return Err(FieldDefect::Word(other.to_owned()).of("trouble.code")),
        })
    }
}

impl From<&Halt> for HaltRecord {
    fn from(halt: &Halt) -> Self {
        let base = Self {
            code: halt.code().to_owned(),
            ..Self::default()
        };
        match halt {
            Halt::SnapshotFailed { failures, last } => Self {
                failures: Some((*failures).into()),
                text: Some(last.clone()),
                ..base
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
                ..base
            },
            Halt::StaysDown { member, problem } => Self {
                member: Some(member.0.clone()),
                problem: Some(problem.into()),
                ..base
            },
            Halt::PutBackFailed {
                member,
                version,
                problem,
            } => Self {
                member: Some(member.0.clone()),
                version: Some(version.to_string()),
                problem: Some(problem.into()),
                ..base
            },
            Halt::HashMismatch { revision, hashes } => Self {
                revision: Some(*revision),
                text: Some(hashes.clone()),
                ..base
            },
            Halt::RestartLimit { member, restarts } => Self {
                member: Some(member.0.clone()),
                failures: Some((*restarts).into()),
                ..base
            },
            Halt::Corrupt => base,
        }
    }
}

impl TryFrom<&HaltRecord> for Halt {
    type Error = StoredError;

    fn try_from(stored: &HaltRecord) -> Result<Self, StoredError> {
        let text = || required(stored.text.clone(), "halt.text");
        let member = || required(stored.member.clone(), "halt.member").map(MemberName);
        let failures = || number(required(stored.failures, "halt.failures")?, "halt.failures");
        let of_version = || {
            let text = required(stored.version.as_deref(), "halt.version")?;
            version(text, "halt.version")
        };
        let problem =
            || MemberProblem::try_from(required(stored.problem.as_ref(), "halt.trouble")?);
        Ok(match stored.code.as_str() {
            "SnapshotFailed" => Self::SnapshotFailed {
                failures: failures()?,
                last: text()?,
            },
            "PutBack" => Self::PutBack {
                member: member()?,
                version: of_version()?,
                back: version(required(stored.back.as_deref(), "halt.back")?, "halt.back")?,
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
                revision: required(stored.revision, "halt.revision")?,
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

/// Returns the stored name of a phase.
fn phase_name(phase: Phase) -> &'static str {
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

fn member_phase_name(phase: MemberPhase) -> &'static str {
    match phase {
        MemberPhase::Replacing => "Replacing",
        MemberPhase::Replaced => "Replaced",
        MemberPhase::PutBack => "PutBack",
    }
}

fn parse_variant<T: Copy>(
    text: &str,
    field: &'static str,
    all: &[T],
    name_of: fn(T) -> &'static str,
) -> Result<T, StoredError> {
    all.iter()
        .copied()
        .find(|it| name_of(*it) == text)
        .ok_or_else(|| FieldDefect::Word(text.to_owned()).of(field))
}

fn required<T>(value: Option<T>, field: &'static str) -> Result<T, StoredError> {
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
            let count = i64::try_from(stored.len()).unwrap_or(i64::MAX);
            Err(FieldDefect::Number(count).of("mixed"))
        }
    }
}

fn member_template(
    version_text: &str,
    template: Option<&String>,
    present: &TemplateHash,
    field: &'static str,
) -> Result<MemberTemplate, StoredError> {
    Ok(MemberTemplate {
        version: version(version_text, field)?,
        template: template.map_or_else(|| present.clone(), |text| TemplateHash(text.clone())),
    })
}

fn timestamp(time: &Time, field: &'static str) -> Result<Timestamp, StoredError> {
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
