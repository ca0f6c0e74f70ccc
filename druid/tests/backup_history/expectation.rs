//! The contract of a restore: which data it may return, and when it may refuse.

use super::host::Exit;
use super::member::Member;
use super::plan::Target;
use super::world::{Damage, World};

#[derive(Debug)]
pub(super) struct Expectation {
    pub(super) name: &'static str,
    /// The store and the flags of `druid restore`.
    pub(super) arguments: String,
    /// The states that are a right result.
    pub(super) states: Vec<usize>,
    pub(super) may_refuse: bool,
    /// Whether the warning about a target after the last backup excuses another state. Nothing excuses data that never existed.
    may_warn: bool,
}

impl World {
    pub(super) fn expect(&self, target: Target) -> Expectation {
        let (record, stored) = (&self.record, &self.record.stored);
        match target {
            Target::Revision(n) => self.expect_revision(n % record.states.len()),
            Target::Time(n) => self.expect_time(n % record.moments.len()),
            Target::Timeline(n) if !stored.is_empty() => {
                self.expect_stored(*stored.keys().nth(n % stored.len()).unwrap())
            }
            Target::Latest | Target::Timeline(_) => self.expect_latest("latest state", "store"),
        }
    }

    /// A snapshotter may have stored more than the test has seen, but never less.
    pub(super) fn expect_latest(&self, name: &'static str, arguments: &str) -> Expectation {
        Expectation {
            name,
            arguments: arguments.to_owned(),
            states: (self.record.last_stored..=self.record.current()).collect(),
            may_refuse: self.damage == Damage::Blocking,
            may_warn: false,
        }
    }

    pub(super) fn expect_stored(&self, state: usize) -> Expectation {
        let (timeline, revision) = (
            &self.record.stored[&state],
            self.record.states[state].revision,
        );
        Expectation {
            name: "retained state",
            arguments: format!("store --timeline={timeline} --to-revision={revision}"),
            states: vec![state],
            may_refuse: !self.host.settings.window && !self.record.abandoned.contains(&state),
            may_warn: false,
        }
    }

    /// If several states had the revision, the one in the member's own past is right.
    fn expect_revision(&self, state: usize) -> Expectation {
        let record = &self.record;
        let revision = record.states[state].revision;
        let matches = |it: &usize| record.states[*it].revision == revision;
        let own = record.lineage().find(matches);
        let own = own.filter(|it| record.store_follows_member() && *it <= record.last_stored);
        let all = (0..record.states.len()).filter(matches).collect();
        let is_stored = own.is_some_and(|it| record.stored.contains_key(&it));
        Expectation {
            name: "revision",
            arguments: format!("store --to-revision={revision}"),
            states: own.map_or(all, |it| vec![it]),
            may_refuse: !(is_stored && self.host.settings.window),
            may_warn: false,
        }
    }

    fn expect_time(&self, moment: usize) -> Expectation {
        let (moment, settings) = (self.record.moments[moment], self.host.settings);
        let is_promised = moment.covered && settings.window && settings.skew_seconds == 0;
        Expectation {
            name: "time",
            arguments: format!("store --to-time={}", moment.time),
            states: vec![moment.state],
            may_refuse: !is_promised,
            may_warn: !is_promised,
        }
    }

    /// Compares a restored member with the expectation, and returns the state that it serves.
    pub(super) fn identify(&self, member: &Member, expected: &Expectation, exit: &Exit) -> usize {
        let ((revision, data), states) = (member.read(), &self.record.states);
        let equal: Vec<_> = (0..states.len())
            .filter(|it| states[*it].data == data)
            .collect();
        let warned = exit.stderr.contains("any later writes are missing");
        // A killed process may not have printed its warning yet.
        let is_excused = expected.may_warn && (warned || exit.code.is_none());
        let right = equal.iter().find(|it| expected.states.contains(it));
        let Some(state) = right.or(equal.first().filter(|_| is_excused)) else {
            let revisions: Vec<_> = expected
                .states
                .iter()
                .map(|it| states[*it].revision)
                .collect();
            panic!(
                "wrong data for the {}: found revision {revision} with the data of states {equal:?}, \
                 expected one of the revisions {revisions:?}\n{expected:?}\n{exit:?}",
                expected.name
            );
        };
        *state
    }
}

impl Expectation {
    pub(super) fn check_refusal(&self, exit: &Exit) {
        let is_allowed = self.may_refuse && matches!(exit.code, Some(1..=3));
        assert!(
            is_allowed,
            "cannot restore the {}: {self:?}\n{exit:?}",
            self.name
        );
    }
}
