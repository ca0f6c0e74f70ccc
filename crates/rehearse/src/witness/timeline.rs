//! Samples each member's availability, version and leadership ten times per second.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use druid_common::clock;
use druid_etcd::{Client, MemberStatus};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::quorum::is_majority;
use druid_upgrade::etcd::version::Version;
use jiff::Timestamp;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use crate::logic::oracle::gaps::Window;
use crate::logic::report::{Lane, LeaderSince, Span, UpDown};

/// The polling interval.
const PERIOD: Duration = Duration::from_millis(100);
/// The timeout for one request.
const DEADLINE: Duration = Duration::from_millis(400);

/// The observed history of the members.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberTimeline {
    /// The changes of each member, sorted by member name.
    members: Vec<(MemberName, Vec<Change>)>,
    /// Each leader and the start of its leadership.
    leaders: Vec<(Timestamp, Option<MemberName>)>,
    /// The last sample in which the cluster had a leader.
    last_leader: Option<LeaderSample>,
    /// For each leader change, the time from the last sample of the old leader to the first sample of the new one.
    transitions: Vec<Range<Timestamp>>,
}

#[derive(Clone, Debug)]
struct LeaderSample {
    at: Timestamp,
    member: MemberName,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Change {
    at: Timestamp,
    version: Option<Version>,
    up: bool,
}

/// The polling task, which stops on drop.
pub(crate) struct MemberPoller {
    seen: Arc<Mutex<MemberTimeline>>,
    task: JoinHandle<()>,
}

impl Drop for MemberPoller {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl MemberPoller {
    /// Polls the members until dropped. Calls `note` to record the responses.
    pub(crate) fn start(
        clients: Vec<(MemberName, Client)>,
        mut note: impl FnMut(&mut MemberTimeline, Timestamp, &Answers) + Send + 'static,
    ) -> Self {
        let seen = Arc::new(Mutex::new(MemberTimeline::default()));
        let written = Arc::clone(&seen);
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(PERIOD);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            loop {
                ticks.tick().await;
                let answers = ask_all(&clients).await;
                let mut seen = written.lock().unwrap_or_else(PoisonError::into_inner);
                note(&mut seen, clock::now(), &answers);
            }
        });
        Self { seen, task }
    }

    /// Returns a copy of the timeline so far.
    pub(crate) fn seen(&self) -> MemberTimeline {
        self.seen
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// The status of each member, sorted by name. `None` if the member did not respond.
pub(crate) type Answers = Vec<(MemberName, Option<MemberStatus>)>;

async fn ask_all(clients: &[(MemberName, Client)]) -> Answers {
    let asked: Vec<_> = clients
        .iter()
        .map(|(name, client)| {
            let client = client.clone();
            (
                name.clone(),
                tokio::spawn(async move { client.status(DEADLINE).await.ok() }),
            )
        })
        .collect();
    let mut answers = Vec::with_capacity(asked.len());
    for (name, answer) in asked {
        answers.push((name, answer.await.ok().flatten()));
    }
    answers
}

/// Returns the leader that a majority reports in the highest term.
pub(crate) fn leader(answers: &Answers) -> Option<&MemberName> {
    let statuses = || answers.iter().filter_map(|(_, status)| status.as_ref());
    let term = statuses().map(|status| status.term).max()?;
    let named: Vec<MemberId> = statuses()
        .filter(|status| status.term == term)
        .map(|status| status.leader)
        .collect();
    let leads = |id: MemberId| {
        id != MemberId::NONE
            && is_majority(
                named.iter().filter(|named| **named == id).count(),
                answers.len(),
            )
    };
    let (name, _) = answers
        .iter()
        .find(|(_, status)| status.as_ref().is_some_and(|status| leads(status.id)))?;
    Some(name)
}

impl MemberTimeline {
    /// Records the responses when no process information is available. An unresponsive member keeps its last known
    /// version.
    pub(crate) fn note_all(&mut self, at: Timestamp, answers: &Answers) {
        for (name, answer) in answers {
            let says = answer.as_ref().and_then(|it| it.version.parse().ok());
            let version = says.or_else(|| self.version(name));
            self.note(at, name, version, answer.is_some());
        }
        self.note_leader(at, answers);
    }

    fn version(&self, name: &MemberName) -> Option<Version> {
        let (_, changes) = self.members.iter().find(|(known, _)| known == name)?;
        changes.last()?.version
    }

    /// Records the version that a member runs or is starting with, and whether it responds.
    pub(crate) fn note(
        &mut self,
        at: Timestamp,
        name: &MemberName,
        version: Option<Version>,
        up: bool,
    ) {
        let change = Change { at, version, up };
        let Some((_, changes)) = self.members.iter_mut().find(|(known, _)| known == name) else {
            self.members.push((name.clone(), vec![change]));
            return;
        };
        let same = |last: &Change| last.version == change.version && last.up == change.up;
        if !changes.last().is_some_and(same) {
            changes.push(change);
        }
    }

    /// Records the current leader.
    pub(crate) fn note_leader(&mut self, at: Timestamp, answers: &Answers) {
        let leader = leader(answers).cloned();
        if let Some(member) = leader.clone() {
            self.note_transition(LeaderSample { at, member });
        }
        if self.leaders.last().is_none_or(|(_, last)| *last != leader) {
            self.leaders.push((at, leader));
        }
    }

    fn note_transition(&mut self, sample: LeaderSample) {
        if let Some(last) = &self.last_leader
            && last.member != sample.member
        {
            self.transitions.push(last.at..sample.at);
        }
        self.last_leader = Some(sample);
    }

    /// Returns when the leader changed, with a margin of one sample on each side: a leader that hands over drops
    /// proposals while it is still the leader, and a minority can learn of its successor late.
    pub(crate) fn leader_change_windows(&self, origin: Timestamp) -> Vec<Window> {
        self.transitions
            .iter()
            .map(|change| Window::since(origin, change.start - PERIOD..change.end + PERIOD))
            .collect()
    }

    /// Counts the leader changes in a time range. A period without a leader does not count as a change.
    pub(crate) fn leader_changes(&self, from: Timestamp, to: Timestamp) -> u64 {
        let changes = self.transitions.iter();
        changes.filter(|it| (from..to).contains(&it.end)).count() as u64
    }

    /// Returns the timeline, with times in milliseconds since the start.
    pub(crate) fn lanes(&self, since: &impl Fn(Timestamp) -> u64, end: Timestamp) -> Vec<Lane> {
        let lane = |(name, changes): &(MemberName, Vec<Change>)| {
            let ends = changes.iter().skip(1).map(|change| change.at).chain([end]);
            let span = |(change, ends): (&Change, Timestamp)| {
                Some(Span {
                    version: change.version?,
                    state: if change.up { UpDown::Up } else { UpDown::Down },
                    from_ms: since(change.at),
                    to_ms: since(ends),
                })
            };
            Lane {
                name: name.to_string(),
                spans: changes.iter().zip(ends).filter_map(span).collect(),
            }
        };
        self.members.iter().map(lane).collect()
    }

    /// Returns each leader and the start of its leadership.
    pub(crate) fn leaders(&self, since: &impl Fn(Timestamp) -> u64) -> Vec<LeaderSince> {
        self.leaders
            .iter()
            .map(|(at, leader)| LeaderSince {
                at_ms: since(*at),
                member: leader.as_ref().map(ToString::to_string),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_change_spans_the_samples_around_it() {
        let at = |ms| Timestamp::from_millisecond(ms).unwrap();
        let mut timeline = MemberTimeline::default();
        for (ms, member) in [(100, "a"), (500, "a"), (700, "b"), (800, "b")] {
            timeline.note_transition(LeaderSample {
                at: at(ms),
                member: member.into(),
            });
        }

        let expected = Window {
            from: 400_000_000,
            to: 800_000_000,
        };
        assert_eq!(timeline.leader_change_windows(at(0)), [expected]);
        assert_eq!(timeline.leader_changes(at(0), at(700)), 0);
        assert_eq!(timeline.leader_changes(at(700), at(900)), 1);
    }
}
