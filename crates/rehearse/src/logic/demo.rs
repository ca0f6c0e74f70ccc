//! The Kubernetes upgrade demo: the protocol between the demo and its load generator, and the report built from the
//! load's results, the API server and its log.

use std::collections::BTreeMap;

use druid_upgrade::etcd::version::Version;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::logic::oracle::client_impact::ClientImpact;
use crate::logic::oracle::gaps::Gaps;
use crate::logic::report::{
    Durations, HashKv, Lane, LeaderChanges, LeaderSince, Load, LogLine, Mark, Member,
    OperatorWrites, Outcome, Pass, Report, Roll, Seconds, Snapshot, Step, StepResult, Timeline,
    Watch, WriteBucket, Writes,
};

/// A request to the load generator, sent as one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoadRequest {
    Start,
    /// Report the client observations and check member health after a rolling update.
    Pass {
        from: Timestamp,
        to: Timestamp,
        /// The version that all members should now run.
        runs: Version,
    },
    /// Stop the load and report the results.
    End,
    /// Like `End`, but keep the process running for [`LoadRequest::Reread`].
    Stop,
    /// Verify that an etcd restored from the backups contains the acknowledged writes.
    Reread {
        /// The client URL of the restored etcd.
        url: String,
    },
}

/// A response from the load generator, sent as one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoadResponse {
    Started,
    /// The response to [`LoadRequest::Pass`].
    Passed(Box<ClientObservations>),
    /// The response to [`LoadRequest::End`] and [`LoadRequest::Stop`].
    Ended(Box<Account>),
    /// The response to [`LoadRequest::Reread`]: a description of each violation.
    Reread(Vec<String>),
    /// A fatal error. No further responses follow.
    Failed(String),
}

/// The client-side measurements of one rolling update.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientObservations {
    pub gaps: Gaps,
    pub client_impact: Option<ClientImpact>,
    pub leader_changes: u64,
    /// The HashKV comparison after the rolling update.
    pub hash_kv: HashKv,
    /// A description of each violated guarantee.
    pub broken: Vec<String>,
}

/// The results of a load run. Timestamps named `..._ms` are relative to the start of the demo.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The seed of the random number generator.
    pub seed: u64,
    /// Write statistics. The gaps cover the entire run.
    pub writes: Writes,
    pub watch: Watch,
    /// Whether the history is linearizable; `None` if undecided.
    pub linearizable: Option<bool>,
    pub load: Load,
    /// The HashKV comparison after all writes stopped.
    pub hash_kv: HashKv,
    /// The version and availability of each member over time.
    pub members: Vec<Lane>,
    /// The leadership history.
    pub leaders: Vec<LeaderSince>,
    /// Writes over time.
    pub series: Vec<WriteBucket>,
    /// A description of each violated guarantee.
    pub broken: Vec<String>,
}

/// The combined observations of one rolling update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedPass {
    pub pass: Pass,
    pub from: Version,
    pub to: Version,
    /// The time just before the feature gate was changed.
    pub switched: Timestamp,
    /// When the Etcd status reported completion.
    pub done: Timestamp,
    pub seen: ClientObservations,
    /// The number of pod replacements and container restarts per member.
    pub restarts: BTreeMap<String, u64>,
    /// The operator's API writes, if they were counted; see [`OperatorWrites`].
    pub operator_writes: Option<BTreeMap<String, u64>>,
    /// The number of full snapshots taken for this rolling update.
    pub snapshots: u64,
}

impl ObservedPass {
    pub fn violations(&self) -> Vec<String> {
        let mut broken = Vec::new();
        let Self {
            pass,
            seen,
            restarts,
            ..
        } = self;
        broken.extend(seen.broken.iter().map(|it| format!("{pass}: {it}")));
        if seen.hash_kv.equal != Some(true) {
            broken.push(format!("{pass}: the members' data was not found equal"));
        }
        if seen.leader_changes != 1 {
            let changes = seen.leader_changes;
            broken.push(format!(
                "{pass}: the leader changed {changes} times, not once"
            ));
        }
        for (member, restarts) in restarts.iter().filter(|(_, restarts)| **restarts != 1) {
            broken.push(format!(
                "{pass}: {member} was restarted {restarts} times, not once"
            ));
        }
        let expected = u64::from(*pass != Pass::Rollback);
        if self.snapshots != expected {
            let taken = self.snapshots;
            broken.push(format!(
                "{pass}: {taken} snapshots were taken, not {expected}"
            ));
        }
        broken
    }
}

/// The input for the demo's report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DemoObservations {
    /// The druid version.
    pub druid: String,
    /// The command that reproduces the run.
    pub command: String,
    pub started: Timestamp,
    pub ended: Timestamp,
    /// The time from creating the Etcd until all members were ready.
    pub create_ms: u64,
    pub passes: Vec<ObservedPass>,
    /// The verified snapshot.
    pub snapshot: Option<Snapshot>,
    pub account: Account,
    pub steps: Vec<Step>,
    /// Labeled points on the timeline.
    pub marks: Vec<Mark>,
    pub log: Vec<LogLine>,
}

/// Describes each violated guarantee. The operator's API writes are reported but not checked.
pub fn broken(observations: &DemoObservations) -> Vec<String> {
    let mut broken = Vec::new();
    for passed in &observations.passes {
        broken.extend(passed.violations());
    }
    broken.extend(observations.account.broken.iter().cloned());
    if observations.account.hash_kv.equal != Some(true) {
        broken.push("the members' data was not found equal in the end".to_owned());
    }
    broken
}

pub fn report(observations: DemoObservations) -> Report {
    let broken = broken(&observations);
    let (outcome, reason) = match broken.first() {
        None => {
            let reason = "all checks passed".to_owned();
            (Outcome::Passed, reason)
        }
        Some(first) => (Outcome::Failed, first.clone()),
    };
    let since = |moment: Timestamp| milliseconds(observations.started, moment);
    let rolls: Vec<Roll> = observations
        .passes
        .iter()
        .map(|it| roll(it, &since))
        .collect();
    let of = |pass| observations.passes.iter().find(move |it| it.pass == pass);
    let took = |pass| of(pass).map_or(0, |it| milliseconds(it.switched, it.done));
    let wrote =
        |pass| of(pass).map_or_else(|| Some(BTreeMap::new()), |it| it.operator_writes.clone());
    let wrote = wrote(Pass::Upgrade).zip(wrote(Pass::Rollback));
    let changes = |pass| of(pass).map_or(0, |it| it.seen.leader_changes);
    let (first, last) = (observations.passes.first(), of(Pass::Upgrade));
    let unknown = Version::new(0, 0, 0);
    Report {
        druid: observations.druid.clone(),
        outcome,
        reason,
        started: observations.started,
        ended: observations.ended,
        from: first.map_or(unknown, |it| it.from),
        to: last.map_or(unknown, |it| it.to),
        faults: Vec::new(),
        seed: observations.account.seed,
        command: observations.command.clone(),
        steps: observations.steps.clone(),
        writes: Writes {
            longest_gap_ms: rolls.iter().filter_map(|it| it.longest_gap_ms).max(),
            gaps_over_100ms: rolls.iter().map(|it| it.gaps_over_100ms).sum(),
            ..observations.account.writes.clone()
        },
        watch: observations.account.watch.clone(),
        hash_kv: observations.account.hash_kv.clone(),
        linearizable: observations.account.linearizable,
        leader_changes: LeaderChanges {
            upgrade: changes(Pass::Upgrade),
            rollback: changes(Pass::Rollback),
            upgrade_again: 0,
        },
        members: members(&observations),
        refusals: Vec::new(),
        snapshot: observations.snapshot.clone(),
        source: None,
        warnings: Vec::new(),
        load: observations.account.load.clone(),
        durations: Some(Durations {
            create: seconds(observations.create_ms),
            upgrade: seconds(took(Pass::Upgrade)),
            rollback: seconds(took(Pass::Rollback)),
        }),
        snapshots_taken: Some(observations.passes.iter().map(|it| it.snapshots).sum()),
        operator_writes: wrote.map(|(upgrade, rollback)| OperatorWrites { upgrade, rollback }),
        rolls,
        timeline: Timeline {
            members: observations.account.members.clone(),
            leaders: observations.account.leaders.clone(),
            writes: observations.account.series.clone(),
            marks: observations.marks,
        },
        log: observations.log,
    }
}

fn members(observations: &DemoObservations) -> Vec<Member> {
    let member = |lane: &Lane| {
        let mut versions: Vec<_> = lane.spans.iter().map(|span| span.version).collect();
        versions.dedup();
        let restarts = observations
            .passes
            .iter()
            .filter_map(|it| it.restarts.get(&lane.name));
        Member {
            name: lane.name.clone(),
            versions,
            restarts: restarts.sum(),
        }
    };
    observations.account.members.iter().map(member).collect()
}

fn roll(passed: &ObservedPass, since: &impl Fn(Timestamp) -> u64) -> Roll {
    let gaps = &passed.seen.gaps;
    Roll {
        direction: passed.pass,
        result: StepResult::of_check(&passed.violations()),
        from: passed.from,
        to: passed.to,
        started_ms: since(passed.switched),
        duration_ms: milliseconds(passed.switched, passed.done),
        longest_gap_ms: Some(gaps.longest_gap_ms),
        longest_stall_ms: Some(gaps.longest_stall_ms),
        gaps_over_100ms: gaps.gaps_over_100ms,
        gap_total_ms: gaps.gaps_over_100ms_total_ms,
        leader_changes: passed.seen.leader_changes,
        restarts: passed.restarts.values().sum(),
        client_impact: passed.seen.client_impact.clone(),
        partial: false,
    }
}

fn milliseconds(from: Timestamp, to: Timestamp) -> u64 {
    u64::try_from(to.as_millisecond() - from.as_millisecond()).unwrap_or(0)
}

fn seconds(ms: u64) -> Seconds {
    Seconds {
        ms: u32::try_from(ms).unwrap_or(u32::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::report::{Span, UpDown};

    const OLD: Version = Version::new(3, 4, 34);
    const NEW: Version = Version::new(3, 5, 27);

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_millisecond(1_795_000_000_000 + ms).unwrap()
    }

    fn passed(pass: Pass, from: Version, to: Version, began: i64) -> ObservedPass {
        ObservedPass {
            pass,
            from,
            to,
            switched: at(began),
            done: at(began + 9_250),
            seen: ClientObservations {
                gaps: Gaps {
                    longest_gap_ms: 41,
                    ..Gaps::default()
                },
                client_impact: Some(ClientImpact {
                    failed_requests: 2,
                    ..ClientImpact::default()
                }),
                leader_changes: 1,
                hash_kv: HashKv {
                    revision: Some(7),
                    equal: Some(true),
                },
                broken: Vec::new(),
            },
            restarts: [("main-0".to_owned(), 1)].into(),
            operator_writes: Some([("patch etcds/status".to_owned(), 9)].into()),
            snapshots: u64::from(pass == Pass::Upgrade),
        }
    }

    fn observations() -> DemoObservations {
        let span = |version, from_ms| Span {
            version,
            state: UpDown::Up,
            from_ms,
            to_ms: from_ms + 1,
        };
        DemoObservations {
            druid: "0.1.0".to_owned(),
            command: "cargo xtask demo upgrade".to_owned(),
            started: at(0),
            ended: at(60_000),
            create_ms: 4_001,
            passes: vec![
                passed(Pass::Upgrade, OLD, NEW, 10_000),
                passed(Pass::Rollback, NEW, OLD, 30_000),
            ],
            snapshot: None,
            account: Account {
                hash_kv: HashKv {
                    revision: Some(9),
                    equal: Some(true),
                },
                linearizable: Some(true),
                members: vec![Lane {
                    name: "main-0".to_owned(),
                    spans: vec![span(OLD, 0), span(NEW, 1), span(NEW, 2), span(OLD, 3)],
                }],
                ..Account::default()
            },
            steps: Vec::new(),
            marks: Vec::new(),
            log: Vec::new(),
        }
    }

    #[test]
    fn demo_without_violations_passes() {
        let report = report(observations());
        assert_eq!(report.outcome, Outcome::Passed, "{}", report.reason);
        assert_eq!(report.broken_promises(), [""; 0]);
        assert_eq!(report.members[0].versions, [OLD, NEW, OLD]);
        assert_eq!(report.members[0].restarts, 2);
        assert_eq!((report.from, report.to), (OLD, NEW));
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(json["durations"]["create"], 4.001);
        assert_eq!(json["durations"]["upgrade"], 9.25);
        assert_eq!(json["rolls"][0]["client_impact"]["failed_requests"], 2);
        assert_eq!(json["snapshots_taken"], 1);
        assert_eq!(json["writes"]["longest_gap_ms"], 41);
        assert_eq!(json["operator_writes"]["upgrade"]["patch etcds/status"], 9);
        assert_eq!(serde_json::from_value::<Report>(json).unwrap(), report);
    }

    #[test]
    fn each_violated_guarantee_is_reported() {
        type Break = fn(&mut DemoObservations);
        let table: &[(Break, &str)] = &[
            (
                |it| it.passes[0].seen.leader_changes = 2,
                "upgrade: the leader changed 2 times, not once",
            ),
            (
                |it| it.passes[1].seen.leader_changes = 0,
                "rollback: the leader changed 0 times, not once",
            ),
            (
                |it| *it.passes[0].restarts.get_mut("main-0").unwrap() = 2,
                "upgrade: main-0 was restarted 2 times, not once",
            ),
            (
                |it| it.passes[0].snapshots = 0,
                "upgrade: 0 snapshots were taken, not 1",
            ),
            (
                |it| it.passes[1].snapshots = 1,
                "rollback: 1 snapshots were taken, not 0",
            ),
            (
                |it| it.passes[0].seen.hash_kv.equal = None,
                "upgrade: the members' data was not found equal",
            ),
            (
                |it| it.account.hash_kv.equal = Some(false),
                "the members' data was not found equal in the end",
            ),
            (
                |it| it.account.broken.push("lost: one".to_owned()),
                "lost: one",
            ),
        ];
        for (damage, expected) in table {
            let mut observations = observations();
            damage(&mut observations);
            assert_eq!(broken(&observations), [*expected]);
            let report = report(observations);
            assert_eq!(report.outcome, Outcome::Failed);
            assert_eq!(
                report.rolls[0].result == StepResult::Failed,
                expected.starts_with("upgrade")
            );
        }
    }
}
