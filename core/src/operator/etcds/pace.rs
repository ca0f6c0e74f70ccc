//! When something is written, and when to reconcile again.

use jiff::{SignedDuration, Timestamp};

use crate::api::EtcdStatus;
use crate::api::conditions::{Kind, find};
use crate::upgrade::refusal::Refusal;
use crate::upgrade::{Step, Wait, WaitReason};

/// For so long what changes is gathered during a roll: a member goes and comes back within it, and
/// people are to hear of a fact within 5 s.
const GATHERED: SignedDuration = SignedDuration::from_millis(4200);

/// What is written, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusWrite {
    /// Nothing has changed.
    Nothing,
    /// Now.
    Now,
    /// Not before then: more is about to change.
    At(Timestamp),
}

impl StatusWrite {
    /// Whether a status is to be written that has differed from what people see since `since`.
    /// Outside of a roll, and if it is of importance, at once.
    pub fn of(
        before: Option<&EtcdStatus>,
        after: &EtcdStatus,
        rolling: bool,
        since: Timestamp,
        now: Timestamp,
    ) -> Self {
        if before == Some(after) {
            return Self::Nothing;
        }
        let until = since.checked_add(GATHERED).unwrap_or(Timestamp::MAX);
        if !rolling || now >= until || important(before, after) {
            Self::Now
        } else {
            Self::At(until)
        }
    }
}

/// Whether a quorum is lost or back, or an upgrade has come to another phase.
fn important(before: Option<&EtcdStatus>, after: &EtcdStatus) -> bool {
    let Some(before) = before else { return true };
    let quorum = |of: &EtcdStatus| find(of, Kind::Ready).map(|it| it.status.clone());
    let phase = |of: &EtcdStatus| {
        let phase = of.upgrade.as_ref().and_then(|it| it.phase.clone());
        phase.filter(|it| ENDS.contains(&it.as_str()))
    };
    quorum(before) != quorum(after) || phase(before) != phase(after)
}

/// Phases that somebody waits for.
const ENDS: [&str; 4] = ["Succeeded", "Blocked", "RolledBack", "Refused"];

/// When to reconcile again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// In a moment: a member is on its way.
    Soon,
    /// Every second or so: something is not as it should be, and may be any moment.
    Often,
    /// Every few seconds: somebody has to do something.
    Seldom,
    /// Every minute: to see whether it is over, all data are read.
    Rarely,
    /// When something happens.
    Idle,
}

impl Pace {
    /// After this step of a roll.
    pub fn of(step: &Step) -> Self {
        match step {
            Step::Done => Self::Idle,
            Step::Wait(wait) => Self::of_wait(wait),
            Step::Observe(_) | Step::Act(_) => Self::Soon,
            Step::Refuse(refusals) if refusals.iter().any(Refusal::needs_deep_reads) => {
                Self::Rarely
            }
            Step::Refuse(_) | Step::Halt(_) => Self::Seldom,
        }
    }

    /// The same while a pod is not ready. No wait is over before it is, and a watch tells of that.
    pub fn with_a_pod_away(step: &Step) -> Self {
        match (step, Self::of(step)) {
            (Step::Wait(_), Self::Soon) => Self::Often,
            (_, pace) => pace,
        }
    }

    fn of_wait(wait: &Wait) -> Self {
        match (&wait.why, wait.overdue) {
            (
                WaitReason::Paused
                | WaitReason::PausedAfter { .. }
                | WaitReason::HeldLast { .. }
                | WaitReason::SnapshotQueued { .. }
                | WaitReason::NotStarted { .. },
                _,
            ) => Self::Seldom,
            (WaitReason::PreflightUnknown(_) | WaitReason::NotComparable(_), true) => Self::Rarely,
            // A watch tells when the task of a snapshot is over.
            (
                WaitReason::PreflightUnknown(_)
                | WaitReason::NotComparable(_)
                | WaitReason::SnapshotTaking(_),
                false,
            )
            | (
                WaitReason::SnapshotTaking(_)
                | WaitReason::SnapshotVerifying(_)
                | WaitReason::SnapshotRejected { .. }
                | WaitReason::GoingDown { .. }
                | WaitReason::ComingUp { .. }
                | WaitReason::Unhealthy { .. }
                | WaitReason::MembershipUnknown(_)
                | WaitReason::MembershipDiffers { .. }
                | WaitReason::AlarmsUnknown(_)
                | WaitReason::AlarmActive(_)
                | WaitReason::NoLeader
                | WaitReason::NoSuccessor
                | WaitReason::Preparing(_)
                | WaitReason::DataNotReady { .. }
                | WaitReason::ClusterVersion { .. },
                true,
            ) => Self::Often,
            (_, false) => Self::Soon,
        }
    }

    /// After how long; `None` for never.
    pub fn after(self) -> Option<SignedDuration> {
        match self {
            Self::Soon => Some(SignedDuration::from_millis(200)),
            Self::Often => Some(SignedDuration::from_secs(1)),
            Self::Seldom => Some(SignedDuration::from_secs(5)),
            Self::Rarely => Some(SignedDuration::from_mins(1)),
            Self::Idle => None,
        }
    }

    /// The faster one.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        let number = |it| match it {
            Self::Soon => 0,
            Self::Often => 1,
            Self::Seldom => 2,
            Self::Rarely => 3,
            Self::Idle => 4,
        };
        if number(other) < number(self) {
            other
        } else {
            self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Condition, Time, UpgradeStatus};

    fn at(milliseconds: i64) -> Timestamp {
        Timestamp::from_millisecond(1_800_000_000_000 + milliseconds).unwrap()
    }

    fn status_with(quorum: &str, phase: &str, ready: i64) -> EtcdStatus {
        let time = || Time::seconds(at(0));
        EtcdStatus {
            conditions: Some(vec![Condition {
                kind: "Ready".to_owned(),
                status: quorum.to_owned(),
                last_transition_time: time(),
                last_update_time: time(),
                reason: "R".to_owned(),
                message: "M".to_owned(),
            }]),
            ready_replicas: Some(crate::api::Int32(ready)),
            upgrade: Some(UpgradeStatus {
                phase: Some(phase.to_owned()),
                ..UpgradeStatus::default()
            }),
            ..EtcdStatus::default()
        }
    }

    #[test]
    fn what_is_the_same_is_not_written() {
        let same = status_with("True", "Rolling", 3);
        for rolling in [true, false] {
            let writing = StatusWrite::of(Some(&same), &same, rolling, at(0), at(60_000));
            assert_eq!(writing, StatusWrite::Nothing);
        }
    }

    #[test]
    fn during_a_roll_changes_are_gathered_for_less_than_five_seconds() {
        let (before, after) = (
            status_with("True", "Rolling", 3),
            status_with("True", "Rolling", 2),
        );
        let of = |rolling, now| StatusWrite::of(Some(&before), &after, rolling, at(0), at(now));
        let StatusWrite::At(until) = of(true, 0) else {
            panic!("it is written at once");
        };
        assert!(until <= at(4500), "{until}");
        assert_eq!(of(true, 4199), StatusWrite::At(until));
        assert_eq!(of(true, 4200), StatusWrite::Now);
        assert_eq!(of(false, 0), StatusWrite::Now);
    }

    #[test]
    fn a_quorum_that_is_lost_or_back_and_an_end_are_told_at_once() {
        let before = status_with("True", "Rolling", 3);
        let of = |before: &EtcdStatus, after: &EtcdStatus| {
            StatusWrite::of(Some(before), after, true, at(0), at(0))
        };
        for phase in ENDS {
            assert_eq!(
                of(&before, &status_with("True", phase, 3)),
                StatusWrite::Now,
                "{phase}"
            );
            assert_eq!(
                of(&status_with("True", phase, 3), &before),
                StatusWrite::Now,
                "{phase}"
            );
        }
        let lost = status_with("False", "Rolling", 3);
        assert_eq!(of(&before, &lost), StatusWrite::Now);
        assert_eq!(of(&lost, &before), StatusWrite::Now);
        assert!(matches!(
            of(&before, &status_with("True", "Finalizing", 3)),
            StatusWrite::At(_)
        ));
        assert_eq!(
            StatusWrite::of(None, &before, true, at(0), at(0)),
            StatusWrite::Now
        );
    }

    #[test]
    fn what_a_watch_tells_of_is_not_asked_for_five_times_a_second() {
        let wait = |why| {
            Step::Wait(Wait {
                why,
                since: at(0),
                deadline: None,
                overdue: false,
            })
        };
        let no_leader = wait(WaitReason::NoLeader);
        assert_eq!(Pace::of(&no_leader), Pace::Soon);
        assert_eq!(Pace::with_a_pod_away(&no_leader), Pace::Often);
        assert_eq!(
            Pace::with_a_pod_away(&wait(WaitReason::Paused)),
            Pace::Seldom
        );
        let observe = Step::Observe(crate::upgrade::Needs::Data);
        assert_eq!(Pace::with_a_pod_away(&observe), Pace::Soon);
        assert_eq!(
            Pace::of(&wait(WaitReason::SnapshotTaking("s".to_owned()))),
            Pace::Often
        );
    }

    #[test]
    fn the_faster_of_two_paces_counts() {
        let all = [
            Pace::Soon,
            Pace::Often,
            Pace::Seldom,
            Pace::Rarely,
            Pace::Idle,
        ];
        for (one, first) in all.into_iter().enumerate() {
            for (other, second) in all.into_iter().enumerate() {
                assert_eq!(first.or(second), all[one.min(other)]);
            }
        }
        let waits = all.map(Pace::after);
        assert!(waits[0] < waits[1] && waits[1] < waits[2] && waits[2] < waits[3]);
        assert_eq!(waits[4], None);
        assert!(waits[2].is_some_and(|it| it <= SignedDuration::from_secs(5)));
    }
}
