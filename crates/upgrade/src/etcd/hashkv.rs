//! Compares the members' `HashKV` responses to determine whether they hold the same data.
//!
//! A hash covers the revisions since the last compaction, so hashes are comparable only at the same compact revision.
//! After a compaction at revision R, 3.5 returns the hash from before the compaction for R, and 3.4 the hash from after
//! it. Both agree at any newer revision. An idle cluster has no newer revision, so it is queried without a revision:
//! etcd then computes the hash instead of returning the hash that it cached during the compaction.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::etcd::cluster::{Answered, ClusterState, Hashes};
use crate::etcd::member::MemberName;

/// The number of inconclusive rounds after which the result is unknown.
pub const MAX_ROUNDS: usize = 5;

/// The maximum age of a result on which a decision is made.
pub const MAX_AGE: Duration = Duration::from_hours(1);

/// One member's `HashKV` response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hash {
    pub hash: u32,
    pub compact_revision: i64,
}

/// The responses of all voters for one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    pub revision: i64,
    pub answers: BTreeMap<MemberName, Answered<Hash>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoundResult {
    Done(Hashes),
    /// The round is inconclusive. Retry at a newer revision.
    Inconclusive(String),
}

/// Compares the hashes of a round. Any two comparable hashes can prove a difference; equality requires all voters.
pub fn evaluate(round: &Round) -> RoundResult {
    let mut groups: BTreeMap<i64, BTreeMap<MemberName, u32>> = BTreeMap::new();
    let mut errors = Vec::new();
    for (member, answer) in &round.answers {
        match answer {
            Answered::Known(found) => {
                let group = groups.entry(found.compact_revision).or_default();
                group.insert(member.clone(), found.hash);
            }
            Answered::Unknown(why) => errors.push(format!("{member}: {why}")),
        }
    }
    let differs = |group: &&BTreeMap<MemberName, u32>| {
        let mut hashes = group.values();
        let first = hashes.next();
        hashes.any(|hash| Some(hash) != first)
    };
    if let Some(group) = groups.values().find(differs) {
        return RoundResult::Done(Hashes::Different {
            revision: round.revision,
            hashes: group.clone(),
        });
    }
    if !errors.is_empty() {
        return RoundResult::Inconclusive(errors.join("; "));
    }
    let mut groups = groups.into_values();
    match (groups.next(), groups.next()) {
        (Some(_), None) => RoundResult::Done(Hashes::Equal {
            revision: round.revision,
        }),
        (Some(_), Some(_)) => {
            RoundResult::Inconclusive("the members have different compact revisions".to_owned())
        }
        (None, _) => RoundResult::Inconclusive("no voter was queried".to_owned()),
    }
}

/// Returns the voters in the order of hashing: the restarted member, the followers, and the leader.
pub fn order<'a>(seen: &'a ClusterState, restarted: Option<&MemberName>) -> Vec<&'a MemberName> {
    let voters = seen.answers().filter(|(_, status)| !status.learner);
    let mut voters: Vec<_> = voters.collect();
    voters.sort_by_key(|(name, status)| (Some(*name) != restarted, status.leader == status.id));
    voters.into_iter().map(|(name, _)| name).collect()
}

/// Returns how long a result is used again while no member restarts. A paused or refused upgrade repeats its preflight
/// indefinitely, and its members then spend about 1% of the time on hashes.
pub fn reuse_period(result: &Hashes, took: Duration) -> Duration {
    let minute = Duration::from_mins(1);
    match result {
        Hashes::Equal { .. } => (100 * took).min(MAX_AGE),
        Hashes::Different { .. } => (100 * took).clamp(minute, 10 * minute),
        Hashes::Unknown(_) => took.min(minute),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hash and the compact revision, or an error.
    type Found = Result<(u32, i64), &'static str>;

    fn round(answers: &[(&str, Found)]) -> RoundResult {
        let answer = |found: &Found| match found {
            Ok((hash, compact_revision)) => Answered::Known(Hash {
                hash: *hash,
                compact_revision: *compact_revision,
            }),
            Err(why) => Answered::Unknown((*why).to_owned()),
        };
        evaluate(&Round {
            revision: 9,
            answers: answers
                .iter()
                .map(|(name, found)| (MemberName::from(*name), answer(found)))
                .collect(),
        })
    }

    fn is_inconclusive(verdict: &RoundResult) -> bool {
        matches!(verdict, RoundResult::Inconclusive(_))
    }

    #[test]
    fn equal_hashes_at_same_compaction_match() {
        let equal = RoundResult::Done(Hashes::Equal { revision: 9 });
        assert_eq!(round(&[("a", Ok((7, 1)))]), equal);
        assert_eq!(round(&[("a", Ok((7, 1))), ("b", Ok((7, 1)))]), equal);
    }

    #[test]
    fn different_hashes_at_same_compaction_mismatch() {
        let found = round(&[("a", Ok((7, 1))), ("b", Ok((8, 1))), ("c", Ok((7, 1)))]);
        let RoundResult::Done(Hashes::Different { revision, hashes }) = found else {
            panic!("{found:?}");
        };
        assert_eq!((revision, hashes.len()), (9, 3));
        assert_eq!(hashes[&MemberName::from("b")], 8);
    }

    #[test]
    fn different_hashes_at_different_compactions_are_inconclusive() {
        assert!(is_inconclusive(&round(&[
            ("a", Ok((7, -1))),
            ("b", Ok((8, 5)))
        ])));
    }

    #[test]
    fn equal_hashes_at_different_compactions_are_inconclusive() {
        assert!(is_inconclusive(&round(&[
            ("a", Ok((7, -1))),
            ("b", Ok((7, 5)))
        ])));
    }

    #[test]
    fn unresponsive_voter_makes_the_round_inconclusive() {
        assert!(is_inconclusive(&round(&[
            ("a", Ok((7, 1))),
            ("b", Err("gone"))
        ])));
        assert!(is_inconclusive(&round(&[("a", Err("gone"))])));
        assert!(is_inconclusive(&round(&[])));
    }

    #[test]
    fn mismatch_is_detected_despite_incomparable_members() {
        let found = round(&[
            ("a", Ok((7, 1))),
            ("b", Ok((8, 1))),
            ("c", Ok((9, 2))),
            ("d", Err("gone")),
        ]);
        assert!(matches!(found, RoundResult::Done(Hashes::Different { .. })));
    }
}
