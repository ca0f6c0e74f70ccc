//! Decides when to write the status, and when to reconcile again.

use druid_api::EtcdStatus;
use druid_api::conditions::{Kind, find};
use druid_upgrade::refusal::Refusal;
use druid_upgrade::{Step, Wait, WaitReason};
use jiff::{SignedDuration, Timestamp};

/// How long status changes are batched during a rolling update. A member restart fits into this window, and every
/// change is still visible within 5 s.
const BATCH_WINDOW: SignedDuration = SignedDuration::from_millis(4200);

/// When to write the status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusWrite {
    /// Nothing has changed.
    Nothing,
    Now,
    /// At this time, because more changes are expected.
    At(Timestamp),
}

impl StatusWrite {
    /// Decides when to write a status that has differed from the stored status since `since`. Only non-urgent changes
    /// during a rolling update are delayed.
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
        let until = since.checked_add(BATCH_WINDOW).unwrap_or(Timestamp::MAX);
        if !rolling || now >= until || is_urgent(before, after) {
            Self::Now
        } else {
            Self::At(until)
        }
    }
}

/// Returns whether quorum was lost or regained, or an upgrade entered or left one of the [`FINAL_PHASES`].
fn is_urgent(before: Option<&EtcdStatus>, after: &EtcdStatus) -> bool {
    let Some(before) = before else { return true };
    let quorum = |of: &EtcdStatus| find(of, Kind::Ready).map(|it| it.status.clone());
    let phase = |of: &EtcdStatus| {
        let phase = of.upgrade.as_ref().and_then(|it| it.phase.clone());
        phase.filter(|it| FINAL_PHASES.contains(&it.as_str()))
    };
    quorum(before) != quorum(after) || phase(before) != phase(after)
}

/// The phases that users and scripts wait for.
const FINAL_PHASES: [&str; 4] = ["Succeeded", "Blocked", "RolledBack", "Refused"];

/// When to reconcile again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// A member is restarting or being removed.
    Soon,
    /// The cluster is unsettled, and may recover at any moment.
    Often,
    /// Progress depends on an external action.
    Seldom,
    /// Checking again reads all data.
    Rarely,
    /// Only when a watch reports a change.
    Idle,
}

impl Pace {
    /// Returns the pace after a step of a rolling update.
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

    /// Like [`Self::of`], while a pod is not ready. No wait can end before the pod is ready, and a watch reports that.
    pub fn with_unready_pod(step: &Step) -> Self {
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
            )
            | (WaitReason::LinkDown(_), true) => Self::Seldom,
            (WaitReason::PreflightUnknown(_) | WaitReason::NotComparable(_), true) => Self::Rarely,
            // A watch reports the end of the snapshot task.
            (
                WaitReason::PreflightUnknown(_)
                | WaitReason::NotComparable(_)
                | WaitReason::LinkDown(_)
                | WaitReason::SnapshotTaking(_),
                false,
            )
            | (
                WaitReason::SnapshotBackoff { .. }
                | WaitReason::Comparing(_)
                | WaitReason::LinkSettling(_),
                _,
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

    /// Returns the delay, or `None` if no timer is needed.
    pub fn after(self) -> Option<SignedDuration> {
        match self {
            Self::Soon => Some(SignedDuration::from_millis(200)),
            Self::Often => Some(SignedDuration::from_secs(1)),
            Self::Seldom => Some(SignedDuration::from_secs(5)),
            Self::Rarely => Some(SignedDuration::from_mins(1)),
            Self::Idle => None,
        }
    }

    /// Returns the faster of two paces.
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
    use druid_api::{Condition, Time, UpgradeStatus};

    use super::*;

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
            ready_replicas: Some(druid_api::Int32(ready)),
            upgrade: Some(UpgradeStatus {
                phase: Some(phase.to_owned()),
                ..UpgradeStatus::default()
            }),
            ..EtcdStatus::default()
        }
    }

    #[test]
    fn an_unchanged_status_is_not_written() {
        let same = status_with("True", "Rolling", 3);
        for rolling in [true, false] {
            let writing = StatusWrite::of(Some(&same), &same, rolling, at(0), at(60_000));
            assert_eq!(writing, StatusWrite::Nothing);
        }
    }

    #[test]
    fn a_rolling_update_batches_changes_for_less_than_five_seconds() {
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
    fn quorum_changes_and_final_phases_are_written_at_once() {
        let before = status_with("True", "Rolling", 3);
        let of = |before: &EtcdStatus, after: &EtcdStatus| {
            StatusWrite::of(Some(before), after, true, at(0), at(0))
        };
        for phase in FINAL_PHASES {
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
    fn watched_state_is_polled_less_often() {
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
        assert_eq!(Pace::with_unready_pod(&no_leader), Pace::Often);
        assert_eq!(
            Pace::with_unready_pod(&wait(WaitReason::Paused)),
            Pace::Seldom
        );
        let observe = Step::Observe(druid_upgrade::Needs::Data);
        assert_eq!(Pace::with_unready_pod(&observe), Pace::Soon);
        assert_eq!(
            Pace::of(&wait(WaitReason::SnapshotTaking("s".to_owned()))),
            Pace::Often
        );
    }

    #[test]
    fn faster_pace_wins() {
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
