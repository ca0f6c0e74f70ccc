//! Stable status messages. They omit numbers that change with every observation and would cause a status write each
//! time. The operator logs the full messages.

use druid_upgrade::refusal::{MAX_QUOTA_PERCENT, Refusal};
use druid_upgrade::{MemberProblem, Wait, WaitReason};

/// Describes a wait and, for a pause or a hold, how to resume.
pub(super) fn wait(wait: &Wait) -> String {
    let message = wait_reason(&wait.why);
    if wait.overdue {
        format!("{message} (overdue)")
    } else {
        message
    }
}

fn wait_reason(why: &WaitReason) -> String {
    match why {
        WaitReason::Unhealthy { member, problem } => format!("{member} {}", self::problem(problem)),
        WaitReason::ComingUp {
            member,
            version,
            problem,
        } => format!(
            "{member} is starting on {version}: it {}",
            self::problem(problem)
        ),
        WaitReason::ClusterVersion { expected, .. } => {
            format!("all members run the target; the cluster version is not {expected} yet")
        }
        WaitReason::Paused => format!("{why}: set spec.upgrade.paused to false to resume"),
        WaitReason::HeldLast { .. } => {
            format!("{why}; set spec.upgrade.holdLast to false to resume")
        }
        WaitReason::PausedAfter { replaced: 0, .. } => {
            "the upgrade is ready and waits for its turn in the rollout".to_owned()
        }
        WaitReason::PausedAfter { .. }
        | WaitReason::PreflightUnknown(_)
        | WaitReason::SnapshotQueued { .. }
        | WaitReason::SnapshotTaking(_)
        | WaitReason::SnapshotVerifying(_)
        | WaitReason::SnapshotRejected { .. }
        | WaitReason::SnapshotBackoff { .. }
        | WaitReason::GoingDown { .. }
        | WaitReason::NotStarted { .. }
        | WaitReason::Comparing(_)
        | WaitReason::NotComparable(_)
        | WaitReason::MembershipUnknown(_)
        | WaitReason::MembershipDiffers { .. }
        | WaitReason::AlarmsUnknown(_)
        | WaitReason::AlarmActive(_)
        | WaitReason::NoLeader
        | WaitReason::NoSuccessor
        | WaitReason::LinkDown(_)
        | WaitReason::LinkSettling(_)
        | WaitReason::Preparing(_)
        | WaitReason::DataNotReady { .. } => why.to_string(),
    }
}

pub(super) fn problem(problem: &MemberProblem) -> String {
    match problem {
        MemberProblem::Behind(_) => "has not caught up".to_owned(),
        MemberProblem::Failing { last_words, .. } => format!("is crash-looping: {last_words}"),
        MemberProblem::Absent
        | MemberProblem::NotStarted(_)
        | MemberProblem::Silent(_)
        | MemberProblem::Learner
        | MemberProblem::NotListed
        | MemberProblem::NotReady(_)
        | MemberProblem::NoLeader
        | MemberProblem::OtherVersion(_)
        | MemberProblem::NoWrites(_)
        | MemberProblem::TargetChanged => problem.to_string(),
    }
}

pub(super) fn refusal(refusal: &Refusal) -> String {
    match refusal {
        Refusal::RaftLag {
            member, allowed, ..
        } => format!("{member} is more than {allowed} raft entries behind"),
        Refusal::QuotaHeadroom { member, quota, .. } => format!(
            "{member} uses more than {MAX_QUOTA_PERCENT}% of its database quota of {quota} bytes"
        ),
        Refusal::HashMismatch { .. } => "the members hold different data (HashKV)".to_owned(),
        Refusal::VersionStepUnsupported(_)
        | Refusal::VersionSkew { .. }
        | Refusal::MemberUnreachable { .. }
        | Refusal::MemberNotReady { .. }
        | Refusal::MemberCountMismatch { .. }
        | Refusal::LearnerPresent { .. }
        | Refusal::NoStableLeader { .. }
        | Refusal::AlarmActive { .. }
        | Refusal::MemberDatabaseCorrupt { .. }
        | Refusal::AuthEnabled
        | Refusal::UsersExist
        | Refusal::DowngradeInProgress { .. }
        | Refusal::ConfigKeyUnsupported { .. }
        | Refusal::ForceNewCluster { .. }
        | Refusal::ClusterVersionUnexpected { .. }
        | Refusal::ZombieMember { .. }
        | Refusal::PromotionLost { .. }
        | Refusal::LearnerFlagLost { .. }
        | Refusal::MemberMarkedRemoved { .. }
        | Refusal::RaftSnapshotRequired { .. }
        | Refusal::DowngradeNotEnabled { .. }
        | Refusal::RaftMembersDiffer { .. }
        | Refusal::V2Data { .. }
        | Refusal::SidecarCannotVerify
        | Refusal::ImageUnusable { .. } => refusal.to_string(),
    }
}
