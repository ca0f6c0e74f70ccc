//! The types of `report.json` and the verdict derived from them. Field names are API: fields are only added.

use std::collections::BTreeMap;
use std::fmt;

use druid_upgrade::etcd::version::Version;
use druid_upgrade::problem::Problem;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::logic::oracle::client_impact::ClientImpact;
use crate::logic::oracle::findings::Findings;
use crate::logic::oracle::gaps::Bucket;
use crate::logic::oracle::linearizability::Linearizability;

/// The content of `report.json`. Timestamps named `..._ms` are relative to `started`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The druid version that wrote the report.
    pub druid: String,
    pub outcome: Outcome,
    /// The reason for the outcome, in one sentence.
    pub reason: String,
    pub started: Timestamp,
    pub ended: Timestamp,
    /// The initial etcd version.
    pub from: Version,
    /// The target etcd version.
    pub to: Version,
    /// The names of the injected faults.
    pub faults: Vec<String>,
    /// The seed of all random choices.
    pub seed: u64,
    /// The command that reproduces the rehearsal.
    pub command: String,
    pub steps: Vec<Step>,
    pub writes: Writes,
    pub watch: Watch,
    /// The last comparison of all members' data.
    pub hash_kv: HashKv,
    /// Whether the history is linearizable; `None` if the check was inconclusive.
    pub linearizable: Option<bool>,
    pub leader_changes: LeaderChanges,
    /// The members, by name.
    pub members: Vec<Member>,
    /// The blockers that refused or halted the upgrade.
    pub refusals: Vec<Problem>,
    /// The verified pre-upgrade snapshot.
    #[serde(default)]
    pub snapshot: Option<Snapshot>,
    /// The restored backup; `None` for generated data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Source>,
    /// Findings that need attention but do not block the upgrade.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Problem>,
    pub rolls: Vec<Roll>,
    pub load: Load,
    /// Set only when an operator performed the upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durations: Option<Durations>,
    /// Set only when an operator performed the upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshots_taken: Option<u64>,
    /// The operator's writes to the API server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator_writes: Option<OperatorWrites>,
    pub timeline: Timeline,
    pub log: Vec<LogLine>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// All requested passes completed and all checks passed.
    Passed,
    /// A check failed.
    Failed,
    /// A preflight check blocked the upgrade; no member was restarted.
    Refused,
    /// The upgrade stopped before the first restart and needs manual intervention.
    Halted,
    /// The new version failed to run, and the affected member was reverted.
    PutBack,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub name: String,
    pub result: StepResult,
    pub started: Timestamp,
    pub ended: Timestamp,
    /// A short description of the result; may be empty.
    #[serde(default)]
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepResult {
    Passed,
    /// A check failed, or the step could not complete.
    Failed,
    Refused,
    Halted,
    PutBack,
    /// Not requested, or prevented by an earlier step.
    Skipped,
}

impl StepResult {
    pub fn of_check(violations: &[String]) -> Self {
        if violations.is_empty() {
            Self::Passed
        } else {
            Self::Failed
        }
    }
}

/// The writes of all writers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writes {
    pub acknowledged: u64,
    /// Acknowledged writes that were missing or had a different value at the end.
    pub lost: u64,
    /// The longest write gap of all passes; `None` if none ran under load.
    pub longest_gap_ms: Option<u64>,
    pub gaps_over_100ms: u64,
}

/// Watch statistics, aggregated across reconnects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    pub events: u64,
    pub missing: u64,
    pub duplicated: u64,
}

/// The comparison of all members' data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashKv {
    /// The revision of the comparison; `None` if there was no comparison.
    pub revision: Option<i64>,
    /// `None` if the hashes could not be compared.
    pub equal: Option<bool>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderChanges {
    pub upgrade: u64,
    pub rollback: u64,
    #[serde(default)]
    pub upgrade_again: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    /// The versions that the member ran, in order.
    pub versions: Vec<Version>,
    /// Requested restarts and restarts after a crash.
    pub restarts: u64,
}

/// A verified snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The last revision in the snapshot.
    pub revision: i64,
    pub bytes: u64,
    /// The digest, in hexadecimal.
    pub sha256: String,
}

/// The backup that the cluster was restored from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    pub store: String,
    /// The full snapshot.
    pub base: String,
    /// The number of delta snapshots replayed.
    pub deltas: u64,
    /// The restored revision.
    pub revision: i64,
    /// The number of live keys at `revision`.
    pub keys: u64,
    /// The size of the full snapshot's source database.
    pub database_bytes: u64,
    /// The part of `database_bytes` that was in use.
    pub bytes_in_use: u64,
    /// The size of the restored database.
    pub restored_bytes: u64,
    /// How long the restore took, for one member.
    pub restore_ms: u64,
    /// The comparison of the restored keys after each rolling update with their initial state.
    pub survived: Survived,
}

/// Whether the restored keys are unchanged. Keys with a lease are excluded because they may expire.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survived {
    /// The number of keys at the start.
    pub keys: u64,
    /// The SHA-256 of the keys with their values and revisions, in hexadecimal.
    pub sha256: String,
    /// The number of comparisons.
    pub checks: u64,
    /// Whether every comparison matched; `None` if there was no comparison.
    pub same: Option<bool>,
}

/// One rolling update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roll {
    pub direction: Pass,
    pub result: StepResult,
    pub from: Version,
    pub to: Version,
    pub started_ms: u64,
    /// From the start of the preflight until the pass ends.
    pub duration_ms: u64,
    /// The longest time without an acknowledged write; `None` if the pass ran without load.
    pub longest_gap_ms: Option<u64>,
    /// The longest time between two acknowledgements of one writer; `None` if the pass ran without load.
    pub longest_stall_ms: Option<u64>,
    /// The number of write gaps longer than 100 ms.
    pub gaps_over_100ms: u64,
    /// The total length of the gaps over 100 ms.
    pub gap_total_ms: u64,
    pub leader_changes: u64,
    pub restarts: u64,
    /// `None` if the pass ran without load.
    pub client_impact: Option<ClientImpact>,
    /// Whether the pass stopped early on request (`--hold-last`, `--pause-after`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pass {
    Upgrade,
    Rollback,
    /// The second upgrade, which shows that a rolled-back cluster can be upgraded again.
    UpgradeAgain,
}

/// Statistics of the client load.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    pub writers: u64,
    /// The number of completed linearizable reads.
    pub reads: u64,
    /// Writes with an unknown outcome. They count as neither acknowledged nor lost.
    pub ambiguous_writes: u64,
    /// The longest time between two acknowledgements of one writer, also between passes; `None` without writers.
    pub longest_stall_ms: Option<u64>,
}

/// Operator timings in seconds, with millisecond precision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Durations {
    /// From creating the Etcd until all members are ready.
    pub create: Seconds,
    /// From enabling the feature gate until the Etcd status reports the upgrade as done.
    pub upgrade: Seconds,
    /// From disabling the feature gate until the rollback is done.
    pub rollback: Seconds,
}

/// A duration, stored in milliseconds and serialized in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "f64", into = "f64")]
pub struct Seconds {
    pub ms: u32,
}

impl From<Seconds> for f64 {
    fn from(seconds: Seconds) -> Self {
        Self::from(seconds.ms) / 1000.0
    }
}

impl From<f64> for Seconds {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a cast ends at the bounds, and no time of ours is there"
    )]
    fn from(seconds: f64) -> Self {
        let ms = (seconds * 1000.0).round() as u32;
        Self { ms }
    }
}

/// The operator's write requests for the Etcd, counted by verb and resource, such as `patch etcds/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorWrites {
    pub upgrade: BTreeMap<String, u64>,
    pub rollback: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    pub members: Vec<Lane>,
    pub leaders: Vec<LeaderSince>,
    /// Writes per 100 ms. Empty buckets may be omitted.
    pub writes: Vec<WriteBucket>,
    pub marks: Vec<Mark>,
}

/// The version and availability of one member over time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lane {
    pub name: String,
    /// In order, without overlap.
    pub spans: Vec<Span>,
}

/// An interval in which a member's state did not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The version that the member ran or was started with.
    pub version: Version,
    pub state: UpDown,
    pub from_ms: u64,
    pub to_ms: u64,
}

/// Whether a member responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpDown {
    Up,
    Down,
}

/// A leader change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderSince {
    pub at_ms: u64,
    /// `None` while there is no leader.
    pub member: Option<String>,
}

/// The writes that were acknowledged within [`WriteBucket::WIDTH_MS`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteBucket {
    pub at_ms: u64,
    pub count: u64,
    pub max_latency_ms: u64,
}

impl WriteBucket {
    pub const WIDTH_MS: u64 = 100;
}

/// A labeled point on the timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub at_ms: u64,
    pub label: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    pub at_ms: u64,
    pub text: String,
}

impl From<&Findings> for Watch {
    fn from(findings: &Findings) -> Self {
        Self {
            events: findings.watch.events,
            missing: findings.watch.missing,
            duplicated: findings.watch.duplicated,
        }
    }
}

impl From<&Bucket> for WriteBucket {
    fn from(bucket: &Bucket) -> Self {
        Self {
            at_ms: bucket.at_ms,
            count: u64::from(bucket.acknowledged),
            max_latency_ms: bucket.max_latency_us.div_ceil(1000),
        }
    }
}

/// Converts a verdict to the value of [`Report::linearizable`].
pub fn linearizable(verdict: &Linearizability) -> Option<bool> {
    match verdict {
        Linearizability::Linearizable => Some(true),
        Linearizability::NotLinearizable(_) => Some(false),
        Linearizability::Undecided { .. } => None,
    }
}

/// Summarizes the load from the findings.
pub fn load(writers: u16, findings: &Findings) -> Load {
    Load {
        writers: u64::from(writers),
        reads: findings.reads.answered,
        ambiguous_writes: findings.writes.ambiguous,
        longest_stall_ms: (writers > 0).then_some(findings.writes.gaps.longest_stall_ms),
    }
}

impl Outcome {
    /// Returns the exit code of `druid rehearse`. Code 1 is reserved for a rehearsal that could not run.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Passed => 0,
            Self::Failed => 2,
            Self::Refused => 3,
            Self::Halted | Self::PutBack => 4,
        }
    }

    /// Explains what the outcome means for the production cluster.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::Passed => {
                "The checks passed with this data and load on this machine. Durations and write gaps in production \
                 depend on its database size, disks, network and clients."
            }
            Self::Failed => {
                "Do not upgrade production: a check failed with these versions, this data and this load."
            }
            Self::Refused => {
                "A cluster in this state cannot be upgraded; no member was restarted. Fix the blockers below, \
                 then rehearse again."
            }
            Self::Halted => {
                "The safeguard worked: no member was changed. In production, the upgrade would wait for \
                 manual intervention."
            }
            Self::PutBack => {
                "The safeguard worked: one member failed on the new version and was reverted. In production, \
                 the cluster would continue to serve on the old version."
            }
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Refused => "refused",
            Self::Halted => "halted",
            Self::PutBack => "reverted",
        })
    }
}

impl fmt::Display for StepResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Refused => "refused",
            Self::Halted => "halted",
            Self::PutBack => "reverted",
            Self::Skipped => "skipped",
        })
    }
}

impl fmt::Display for Pass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Upgrade => "upgrade",
            Self::Rollback => "rollback",
            Self::UpgradeAgain => "upgrade again",
        })
    }
}

impl Report {
    /// Returns the checks that failed, regardless of the expected outcome.
    pub fn broken_promises(&self) -> Vec<String> {
        let mut broken = Vec::new();
        if self.writes.lost > 0 {
            broken.push(format!(
                "{} of {} acknowledged writes were lost",
                self.writes.lost, self.writes.acknowledged
            ));
        }
        if self.watch.missing > 0 {
            broken.push(format!("the watch missed {} events", self.watch.missing));
        }
        if self.watch.duplicated > 0 {
            broken.push(format!(
                "the watch saw {} events twice",
                self.watch.duplicated
            ));
        }
        // Refusing to upgrade diverged members is correct behavior, not a failure.
        if self.hash_kv.equal == Some(false) && self.outcome != Outcome::Refused {
            broken.push("the members do not hold the same data".to_owned());
        }
        let survived = self.source.as_ref().and_then(|it| it.survived.same);
        if survived == Some(false) {
            broken.push("the keys restored from the backup have changed".to_owned());
        }
        if self.linearizable == Some(false) {
            broken.push("the recorded history is not linearizable".to_owned());
        }
        broken.extend(
            self.steps
                .iter()
                .filter(|step| step.result == StepResult::Failed)
                .map(|step| match step.detail.as_str() {
                    "" => format!("the step \"{}\" failed", step.name),
                    detail => format!("the step \"{}\" failed: {detail}", step.name),
                }),
        );
        broken
    }

    /// Returns a one-sentence summary of the rehearsal, the number of members and the result.
    pub fn verdict(&self) -> String {
        let members = match self.members.len() {
            1 => "a cluster of 1 member".to_owned(),
            n => format!("a cluster of {n} members"),
        };
        let last = self.rolls.last();
        let (from, to) = last.map_or((self.from, self.to), |roll| (roll.from, roll.to));
        match self.outcome {
            Outcome::Passed if self.writes.acknowledged == 0 => {
                format!(
                    "Passed: {members} went {} without client writes.",
                    self.route()
                )
            }
            Outcome::Passed => format!(
                "Passed: {members} went {} under load, and no acknowledged write was lost.",
                self.route()
            ),
            Outcome::Failed => {
                format!("Failed: a check failed while taking {members} from {from} to {to}.")
            }
            Outcome::Refused => {
                format!("Refused: {members} cannot go from {from} to {to} in its current state.")
            }
            Outcome::Halted => format!(
                "Halted: the upgrade of {members} from {from} to {to} stopped before the first restart, as \
                 expected."
            ),
            Outcome::PutBack => format!(
                "Reverted: {to} failed to run, and {members} is healthy on {from}, as expected."
            ),
        }
    }

    /// Returns the longest stall of one writer in any pass; `None` if no pass ran under load.
    pub fn longest_stall_ms(&self) -> Option<u64> {
        self.rolls.iter().filter_map(|it| it.longest_stall_ms).max()
    }

    /// Formats the versions that the cluster went through.
    pub fn route(&self) -> String {
        let first = self.rolls.first().map_or(self.from, |roll| roll.from);
        self.rolls.iter().fold(first.to_string(), |route, roll| {
            let partial = if roll.partial { " (in part)" } else { "" };
            format!("{route} \u{2192} {}{partial}", roll.to)
        })
    }

    /// Returns the milliseconds since the start, or 0 for an earlier time.
    pub fn since_start_ms(&self, moment: Timestamp) -> u64 {
        let since = moment.as_millisecond() - self.started.as_millisecond();
        u64::try_from(since).unwrap_or(0)
    }

    pub fn duration_ms(&self) -> u64 {
        self.since_start_ms(self.ended)
    }
}

#[cfg(test)]
mod tests {
    use druid_upgrade::problem::Diagnostic as _;

    use super::*;

    const SMALL: &str = include_str!("../../tests/golden/report.json");

    fn small() -> Report {
        serde_json::from_str(SMALL).unwrap()
    }

    fn source() -> Source {
        let json = r#"{"store":"/backups","base":"v2/Full-00000000-00000101-1795355041.gz",
            "deltas":1,"revision":102,"keys":100,"database_bytes":1048576,"bytes_in_use":65536,
            "restored_bytes":131072,"restore_ms":41,
            "survived":{"keys":99,"sha256":"00","checks":3,"same":true}}"#;
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn intact_backup_passes_and_has_stable_field_names() {
        let mut report = small();
        report.source = Some(source());
        report.warnings = vec![crate::logic::warnings::Warning::MetricsRemoved.problem()];
        assert_eq!(report.broken_promises(), Vec::<String>::new());
        let written = serde_json::to_string(&report).unwrap();
        assert_eq!(serde_json::from_str::<Report>(&written).unwrap(), report);
    }

    #[test]
    fn json_field_names_are_stable() {
        let written = serde_json::to_string_pretty(&small()).unwrap() + "\n";
        assert_eq!(written, SMALL);
    }

    #[test]
    fn clean_run_passes_and_reports_its_upgrade_path() {
        assert_eq!(small().broken_promises(), Vec::<String>::new());
        assert_eq!(
            small().verdict(),
            "Passed: a cluster of 3 members went 3.4.34 \u{2192} 3.5.27 \u{2192} 3.4.34 under \
             load, and no acknowledged write was lost."
        );
        assert_eq!(small().duration_ms(), 30_000);
    }

    #[test]
    fn each_violation_is_reported() {
        type Break = fn(&mut Report);
        let table: &[(Break, &str)] = &[
            (
                |r| r.writes.lost = 2,
                "2 of 4210 acknowledged writes were lost",
            ),
            (|r| r.watch.missing = 1, "the watch missed 1 events"),
            (|r| r.watch.duplicated = 4, "the watch saw 4 events twice"),
            (
                |r| r.hash_kv.equal = Some(false),
                "the members do not hold the same data",
            ),
            (
                |r| {
                    r.source = Some(Source {
                        survived: Survived {
                            same: Some(false),
                            ..Survived::default()
                        },
                        ..source()
                    });
                },
                "the keys restored from the backup have changed",
            ),
            (
                |r| r.linearizable = Some(false),
                "the recorded history is not linearizable",
            ),
            (
                |r| r.steps[0].result = StepResult::Failed,
                "the step \"preflight\" failed: 3 members, all on 3.4.34",
            ),
        ];
        for (damage, expected) in table {
            let mut report = small();
            damage(&mut report);
            assert_eq!(report.broken_promises(), [*expected]);
        }
        let mut refused = small();
        refused.hash_kv.equal = Some(false);
        refused.outcome = Outcome::Refused;
        assert_eq!(refused.broken_promises(), Vec::<String>::new());
    }

    #[test]
    fn outcome_names_and_exit_codes_are_stable() {
        let table = [
            (Outcome::Passed, "\"passed\"", 0),
            (Outcome::Failed, "\"failed\"", 2),
            (Outcome::Refused, "\"refused\"", 3),
            (Outcome::Halted, "\"halted\"", 4),
            (Outcome::PutBack, "\"put_back\"", 4),
        ];
        for (outcome, json, code) in table {
            assert_eq!(serde_json::to_string(&outcome).unwrap(), json);
            assert_eq!(outcome.exit_code(), code);
        }
    }

    #[test]
    fn time_before_the_start_is_clamped() {
        let report = small();
        let before = Timestamp::from_millisecond(0).unwrap();
        assert_eq!(report.since_start_ms(before), 0);
    }
}
