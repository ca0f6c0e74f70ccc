//! Whose turn it is.

use std::collections::BTreeMap;

use jiff::Timestamp;
use thiserror::Error;

use super::entry::{Entry, State};
use super::policy::Policy;
use super::turn::Turn;
use crate::duration::later;

/// Why no further upgrade begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Hold {
    /// So many Etcds.
    #[error(
        "stopped: {0} failed or refused; remove the cause and acknowledge, or pause them to go on without them"
    )]
    Failures(usize),
    /// One Etcd is enough.
    #[error(
        "stopped: a cluster took no write for longer than rollout.stop.writeGap; pause it, or raise the limit"
    )]
    WriteGap,
    /// Until when.
    #[error("the pause between waves ends at {0:.0}")]
    Pause(Timestamp),
    /// Until when.
    #[error("the next window opens at {0:.0}")]
    Window(Timestamp),
}

impl Hold {
    /// As a word.
    pub fn code(self) -> &'static str {
        match self {
            Self::Failures(_) => "StoppedByFailures",
            Self::WriteGap => "StoppedByWriteGap",
            Self::Pause(_) => "PauseBetweenWaves",
            Self::Window(_) => "OutsideWindow",
        }
    }

    /// When it ends by itself.
    pub fn ends(self) -> Option<Timestamp> {
        match self {
            Self::Failures(_) | Self::WriteGap => None,
            Self::Pause(at) | Self::Window(at) => Some(at),
        }
    }
}

/// A rollout at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule<K> {
    /// The first wave with an Etcd that has yet to arrive.
    pub wave: Option<usize>,
    /// Why none of it begins.
    pub hold: Option<Hold>,
    /// Whose turn is not [`Turn::Later`].
    pub turns: BTreeMap<K, Turn>,
}

impl<K: Clone + Ord> Schedule<K> {
    /// Decides. `most`: so many upgrades the operator runs at once.
    pub fn of(policy: &Policy, fleet: &BTreeMap<K, Entry>, most: usize, now: Timestamp) -> Self {
        let open = fleet
            .values()
            .filter(|it| matches!(it.state, State::Pending | State::Rolling));
        let wave = open.map(|it| it.wave).min();
        // Nobody is blamed for a refusal before its wave has come.
        let is_failure = |it: &Entry| {
            matches!(it.state, State::Failed(_))
                || matches!(it.state, State::Refused(_)) && wave.is_none_or(|wave| it.wave <= wave)
        };
        let failures = fleet.iter().filter(|(_, it)| is_failure(it));
        let mut turns: BTreeMap<_, _> =
            failures.map(|(key, _)| (key.clone(), Turn::Soon)).collect();
        let hold = wave.and_then(|wave| hold(policy, fleet, wave, turns.len(), now));
        if let (Some(wave), None) = (wave, hold) {
            let its = || fleet.iter().filter(|(_, it)| it.wave == wave);
            let at_once = policy.at_a_time(wave, its().count(), most);
            let rolling = its().filter(|(_, it)| it.state == State::Rolling);
            let queue = rolling.chain(its().filter(|(_, it)| it.state == State::Pending));
            let places = [Turn::Now, Turn::Soon]
                .into_iter()
                .flat_map(|it| std::iter::repeat_n(it, at_once));
            turns.extend(queue.map(|(key, _)| key.clone()).zip(places));
        }
        Self { wave, hold, turns }
    }
}

fn hold<K>(
    policy: &Policy,
    fleet: &BTreeMap<K, Entry>,
    wave: usize,
    failures: usize,
    now: Timestamp,
) -> Option<Hold> {
    if policy.max_failures.is_some_and(|most| failures >= most) {
        return Some(Hold::Failures(failures));
    }
    if fleet
        .values()
        .any(|it| matches!(it.state, State::WriteGap(_)))
    {
        return Some(Hold::WriteGap);
    }
    let earlier = fleet.values().filter(|it| it.wave < wave);
    let ended = earlier
        .filter_map(|it| {
            if let State::Done(at) = it.state {
                at
            } else {
                None
            }
        })
        .max();
    let rested = ended.map(|it| later(it, policy.pause));
    let window = || {
        Some(policy.opens(now))
            .filter(|it| *it > now)
            .map(Hold::Window)
    };
    rested
        .filter(|it| *it > now)
        .map(Hold::Pause)
        .or_else(window)
}
