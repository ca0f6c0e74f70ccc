//! What a member does once a [comparison](super::comparison) has shown that its data differs from the majority's.
//!
//! **Invariant:** only a majority of equal hashes takes a member out of service, and that member keeps its data and its vote.
//!
//! 1. The operator copies the newest comparison to every member Lease, as a [`Verdict`].
//! 2. The sidecar of a member in the minority stores a [`Mark`] in the data directory. The mark therefore needs no API server
//!    after a restart, and is moved aside with the data.
//! 3. While the mark exists, `/readyz` fails, the sidecar takes no snapshot, and the member yields leadership.
//! 4. Open connections outlast the removal from the Service, so etcd restarts once.
//! 5. The next leader takes a full snapshot, because the newest one may have the wrong data.
//!
//! Nothing is replaced automatically: two members that have received the same corrupt raft snapshot outvote an intact one.
//! Several marked members can restart at the same time. The majority is a quorum without them.

use std::collections::BTreeSet;
use std::time::Duration;

use druid_upgrade::etcd::member::MemberId;
use serde::{Deserialize, Serialize};

use super::LeaseAnnotation;
use super::comparison::Comparison;
use crate::shutdown::{SERVICE_REMOVAL_TIME, TRANSFER_TIMEOUT};

/// How long a marked member runs on before it restarts. The disruption budget refuses evictions only once its pod is not
/// ready, and a member that was evicted just before that must have stopped, so that the health check finds it.
pub const RESTART_DELAY: Duration = SERVICE_REMOVAL_TIME
    .saturating_mul(2)
    .saturating_add(TRANSFER_TIMEOUT);

/// The newest comparison. It is in the member Leases while it has a minority, or while a member has a mark.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    pub comparison: Comparison,
    /// False while an operation may stop another member.
    pub allows_restart: bool,
}

impl LeaseAnnotation for Verdict {
    const NAME: &'static str = "druid.gardener.cloud/hash-verdict";
}

/// The record of a diverged member. The heartbeat copies it to the member Lease, so it also reaches a recreated Etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Mark {
    pub member: MemberId,
    /// The comparison that has named the member.
    pub comparison: Comparison,
    pub has_restarted: bool,
}

impl LeaseAnnotation for Mark {
    const NAME: &'static str = "druid.gardener.cloud/diverged";
}

/// Returns the mark that `member` must have. `listed` is its cluster's member list.
pub fn next_mark(
    stored: Option<&Mark>,
    newest: Option<&Comparison>,
    member: MemberId,
    listed: &BTreeSet<MemberId>,
) -> Option<Mark> {
    if let Some(mark) = stored.filter(|mark| mark.member == member) {
        // The user has made this member the seed of a recovery, and the others can join only through the Service.
        let is_only_member = listed.iter().all(|id| *id == member);
        let agrees_again = newest.is_some_and(|newest| {
            newest.at > mark.comparison.at && newest.majority().contains(&member)
        });
        return (!is_only_member && !agrees_again).then(|| mark.clone());
    }

    // A comparison with members that a recovery has removed says nothing about the recovered cluster.
    let comparison = newest?;
    let is_outvoted =
        comparison.minority().contains(&member) && !comparison.majority().is_disjoint(listed);
    is_outvoted.then(|| Mark {
        member,
        comparison: comparison.clone(),
        has_restarted: false,
    })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    const MEMBER: MemberId = MemberId(1);

    fn ids(numbers: &[u64]) -> BTreeSet<MemberId> {
        numbers.iter().copied().map(MemberId).collect()
    }

    fn comparison(second: i64, groups: &[&[u64]]) -> Comparison {
        Comparison {
            at: Timestamp::from_second(second).unwrap(),
            groups: groups.iter().map(|group| ids(group)).collect(),
        }
    }

    fn mark() -> Mark {
        Mark {
            member: MEMBER,
            comparison: comparison(10, &[&[1], &[2, 3]]),
            has_restarted: true,
        }
    }

    #[test]
    fn only_a_majority_of_equal_hashes_marks_a_member() {
        type Members = &'static [u64];
        let cases: [(&[Members], Members, bool); 7] = [
            (&[&[1], &[2, 3]], &[1, 2, 3], true),
            (&[&[1, 2], &[3, 4, 5]], &[1, 2, 3, 4, 5], true),
            (&[&[1, 2], &[3]], &[1, 2, 3], false),
            (&[&[1], &[2], &[3]], &[1, 2, 3], false),
            (&[&[1], &[2]], &[1, 2], false),
            (&[&[1, 2, 3]], &[1, 2, 3], false),
            (&[&[1], &[2, 3]], &[1, 8, 9], false),
        ];
        for (groups, listed, is_marked) in cases {
            let next = next_mark(None, Some(&comparison(10, groups)), MEMBER, &ids(listed));
            assert_eq!(next.is_some(), is_marked, "{groups:?} {listed:?}");
        }
    }

    #[test]
    fn mark_stays_until_a_later_majority_includes_the_member() {
        for (newest, stays) in [
            (None, true),
            (Some(comparison(5, &[&[1, 2, 3]])), true),
            (Some(comparison(20, &[&[1], &[2, 3]])), true),
            (Some(comparison(20, &[&[1], &[2], &[3]])), true),
            (Some(comparison(20, &[&[1, 2, 3]])), false),
        ] {
            let next = next_mark(Some(&mark()), newest.as_ref(), MEMBER, &ids(&[1, 2, 3]));
            assert_eq!(next, stays.then(mark), "{newest:?}");
        }
    }

    #[test]
    fn mark_holds_back_neither_the_seed_of_a_recovery_nor_a_new_member() {
        let newest = mark().comparison;
        for (member, listed) in [(MEMBER, ids(&[1])), (MemberId(7), ids(&[2, 3, 7]))] {
            for stored in [Some(mark()), None] {
                let next = next_mark(stored.as_ref(), Some(&newest), member, &listed);
                assert_eq!(next, None, "{member}");
            }
        }
    }
}
