//! At every start, etcd replays its write-ahead log (WAL) from the last raft snapshot. Two minor versions mishandle
//! entries that a busy cluster has long left behind, so the engine moves an idle cluster past them.
//!
//! - 3.4 saves its applied index only with a write. 3.5 therefore applies the membership changes since the last write
//!   again, and marks live members as removed. One write of the probe key prevents that.
//! - 3.4 and 3.5 log a v2 entry whenever a member starts, and 3.7 panics on such an entry. A raft snapshot on 3.6 takes
//!   those entries out of the replay.

use jiff::Timestamp;

use super::refusal::Refusal;
use super::{Act, Decision, Limits, MemberProblem, Record, Step, Wait, WaitReason};
use crate::etcd::cluster::{
    AlarmKind, Answered, ClusterState, ForcedSnapshots, Observation, PreflightReads,
};
use crate::etcd::member::MemberName;
use crate::etcd::version::{Minor, Version};

/// The first minor version that saves its applied index with every entry.
const SAVES_APPLIED_INDEX: Minor = Minor::new(3, 5);
/// The first minor version that cannot decode v2 entries.
const WITHOUT_V2_ENTRIES: Minor = Minor::new(3, 7);
/// After this many tries to force a raft snapshot in one attempt, the upgrade is refused.
const MAX_SNAPSHOT_TRIES: u32 = 3;

fn leaves_3_4(from: Version, to: Version) -> bool {
    from.minor < SAVES_APPLIED_INDEX && SAVES_APPLIED_INDEX <= to.minor
}

/// Whether this step leads to 3.7 from an earlier minor version.
pub fn reaches_3_7(from: Version, to: Version) -> bool {
    from.minor < WITHOUT_V2_ENTRIES && WITHOUT_V2_ENTRIES <= to.minor
}

/// Returns a 3.4 member that the decided action can start on 3.5, in which case the cluster must apply a write first.
/// Rollbacks, reverts and same-version updates never depend on a write.
pub fn member_to_probe<'a>(decision: &Decision, seen: &'a Observation) -> Option<&'a MemberName> {
    // No write can succeed, and the restart may apply the quota that ends the alarm. 3.5 ignores a false removal mark,
    // the sidecar clears it at the next start, and the preflight for 3.6 checks that.
    if seen.etcd.has_alarm(AlarmKind::NoSpace) {
        return None;
    }
    let Decision { record, step } = decision;
    let starts_as = |name: &MemberName| {
        if let Step::Act(Act::SetTemplate(version)) = step {
            // From then on, any eviction starts a member on that version.
            return Some(*version);
        }
        let is_restarted = matches!(step, Step::Act(Act::Restart { member, .. }) if member == name);
        is_restarted.then_some(seen.template.version)
    };
    let mut answers = seen.etcd.answers();
    let (member, _) =
        answers.find(|(name, it)| starts_as(name).is_some_and(|to| leaves_3_4(it.version, to)))?;
    leaves_3_4(record.from.version, record.to.version).then_some(member)
}

/// Returns the step that replaces an action whose probe write failed.
pub fn after_failed_probe(
    member: &MemberName,
    why: &str,
    record: &Record,
    limits: &Limits,
    now: Timestamp,
) -> Step {
    let current = record.current.as_ref();
    let since = current.map_or(record.started, |it| it.since);
    let deadline = since + limits.wait;
    Step::Wait(Wait {
        why: WaitReason::Unhealthy {
            member: member.clone(),
            problem: MemberProblem::NoWrites(format!("the probe write failed: {why}")),
        },
        since,
        deadline: Some(deadline),
        overdue: now > deadline,
    })
}

/// Returns the warning for a manual upgrade of a 3.4 cluster that has never applied a write.
pub(super) fn never_written(from: Version, to: Version, etcd: &ClusterState) -> Option<String> {
    (leaves_3_4(from, to) && etcd.revision() <= 1).then(|| {
        "the cluster has never applied a write, so etcd 3.5 would mark live members as removed, which stops them on \
         3.6: write any key before the first restart, for example with --probe-writes"
            .to_owned()
    })
}

/// Returns a refusal for each member whose WAL may crash 3.7. A member whose sidecar does not report v2 entries is
/// included until a forced snapshot has succeeded.
pub(super) fn v2_entries(etcd: &ClusterState, reads: &PreflightReads) -> Vec<Refusal> {
    let may_have = |member: &MemberName| {
        let found = match reads.files.get(member) {
            None => return false,
            Some(Answered::Known(files)) => files.v2_entries,
            Some(Answered::Unknown(_)) => None,
        };
        found.unwrap_or(!reads.forced_snapshots.is_saved)
    };
    etcd.answers()
        .filter(|(member, it)| it.version.minor < WITHOUT_V2_ENTRIES && may_have(member))
        .map(|(member, _)| Refusal::RaftSnapshotRequired {
            member: member.clone(),
        })
        .collect()
}

/// Whether the engine forces a raft snapshot instead of refusing: nothing else is wrong, and it has tries left.
pub(super) fn forces_snapshot(refusals: &[Refusal], forced: ForcedSnapshots) -> bool {
    let is_fixed = |it| matches!(it, &Refusal::RaftSnapshotRequired { .. });
    !refusals.is_empty() && refusals.iter().all(is_fixed) && forced.tries < MAX_SNAPSHOT_TRIES
}
