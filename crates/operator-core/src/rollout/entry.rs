//! Reads the state of one Etcd in a rollout from its spec and status.

use std::fmt;

use druid_api::conditions::{Kind, find};
use druid_api::upgrade_settings::upgrade_settings;
use druid_api::{Etcd, EtcdStatus, Time, UpgradeHistory, UpgradeStatus, names};
use druid_upgrade::WaitReason;
use druid_upgrade::etcd::version::Version;
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};
use kube_core::ResourceExt as _;

use super::history::{healthy_since, history_of, phase, version, was_healthy};
use super::policy::Policy;
use crate::images::{BASE, NEXT};
use crate::spec_approval::is_spec_approved;
use crate::status::operation::is_update_blocked;
use crate::upgrade_summary::StatusPhase;

/// A pending Etcd gives up its turn once a member has not been ready for this long.
const NOT_READY_LIMIT: SignedDuration = SignedDuration::from_mins(1);
/// An Etcd that has its turn is reported once `status.lastOperation` has not changed for this long.
const STALL_LIMIT: SignedDuration = SignedDuration::from_mins(2);
/// An Etcd gives up its turn once other work has blocked its upgrade for this long.
const BLOCKED_LIMIT: SignedDuration = SignedDuration::from_mins(10);
/// An Etcd also gives up its turn after this many snapshot requests that neither succeeded nor failed.
const REJECTED_SNAPSHOTS_LIMIT: i64 = 10;

/// The target version according to the operator's configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// The version that `controllers.etcd.etcdVersion` selects.
    pub series: Option<Version>,
    /// The version that the feature gate selects, if it is enabled.
    pub gate: Option<Version>,
    /// Whether spec changes are applied without approval.
    pub auto_reconcile: bool,
}

impl Target {
    /// Returns the target version of an Etcd, or `None` if the Etcd selects its own version and so waits for no wave.
    pub fn of(&self, etcd: &Etcd) -> Option<Version> {
        let requested = upgrade_settings(etcd);
        match requested.enabled {
            _ if requested.version.is_some() || etcd.spec.etcd.image.is_some() => None,
            Some(false) => None,
            Some(true) => self.series.filter(|it| it.minor.minor > 4),
            None => self.series.or(self.gate),
        }
    }
}

/// An Etcd in a rollout. An entry does not depend on the clock, so it is valid until the Etcd changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The index of its wave.
    pub wave: usize,
    /// The lowest version among its members.
    pub runs: Option<Version>,
    /// `NAMESPACE/NAME`, for messages.
    pub(super) name: String,
    /// Until when its last upgrade delays later waves, whatever has happened to the Etcd since.
    pub(super) pause_ends: Option<Timestamp>,
    /// The waves in `status.upgrade.awaitedWaves`.
    pub(super) awaited: Vec<usize>,
    /// When its current operation counts as stalled, and the description of that operation.
    pub(super) stall: Option<(Timestamp, String)>,
    state: State,
    /// The deadline of its current wait, and the state after that deadline.
    overdue: Option<(Timestamp, State)>,
}

/// The progress of an Etcd in a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// No member has been restarted.
    Pending,
    /// Members are being restarted.
    Rolling,
    /// All members run the target version.
    Done {
        /// From when the Etcd counts as evidence for later waves.
        soaked_at: Timestamp,
    },
    /// The upgrade cannot start.
    Refused(String),
    /// No upgrade is being attempted, and no preflight could pass.
    NotReady(String),
    /// The upgrade has halted, or is stuck after restarting a member.
    Failed(String),
    /// The cluster accepted no write for longer than the policy allows.
    WriteGap(SignedDuration),
    /// The Etcd's own settings roll it back from this version.
    RolledBack(Version),
    /// The Etcd was upgraded, and is unhealthy now.
    Unhealthy(String),
    /// The rollout does not wait for the Etcd, and does not count it as evidence.
    Skipped(&'static str),
    /// Like `Skipped`, and a wave of only such Etcds needs no evidence.
    Excluded,
}

impl State {
    pub(super) fn is_open(&self) -> bool {
        matches!(self, Self::Pending | Self::Rolling)
    }

    /// Whether `stop.failures` counts this state.
    pub(super) fn is_failure(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::NotReady(_) | Self::Failed(_))
    }

    pub(super) fn soaked_at(&self) -> Option<Timestamp> {
        let Self::Done { soaked_at } = self else {
            return None;
        };
        Some(*soaked_at)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pending => f.write_str("its upgrade is pending"),
            Self::Rolling => f.write_str("it is being upgraded"),
            Self::Done { .. } => f.write_str("it runs the target version"),
            Self::Refused(why) | Self::NotReady(why) | Self::Failed(why) => f.write_str(why),
            Self::WriteGap(gap) => write!(f, "it accepted no write for {gap:#}"),
            Self::RolledBack(from) => write!(f, "it was rolled back from etcd {from}"),
            Self::Unhealthy(why) => write!(f, "it is unhealthy after its upgrade ({why})"),
            Self::Skipped(why) => f.write_str(why),
            Self::Excluded => write!(f, "it has the annotation {}", names::EXCLUDE_FROM_ROLLOUT),
        }
    }
}

impl Entry {
    /// Returns an entry that has only a state.
    pub fn new(name: String, wave: usize, state: State) -> Self {
        Self {
            wave,
            runs: None,
            name,
            pause_ends: None,
            awaited: Vec::new(),
            stall: None,
            state,
            overdue: None,
        }
    }

    /// Derives the entry from the Etcd's spec and status.
    pub fn of(etcd: &Etcd, policy: &Policy, target: Target) -> Self {
        let empty = (EtcdStatus::default(), UpgradeStatus::default());
        let status = etcd.status.as_ref().unwrap_or(&empty.0);
        let upgrade = status.upgrade.as_ref().unwrap_or(&empty.1);
        let history = &history_of(upgrade);
        let facts = Facts {
            etcd,
            status,
            upgrade,
            history,
            policy,
        };
        let state = facts.state(target);
        let upgraded_at = history.finished_at.as_ref().or(history.started_at.as_ref());
        let pause_ends = upgraded_at
            .and_then(Time::at)
            .map(|it| later(it, policy.pause));
        Self {
            wave: policy.wave_of(etcd.labels()),
            runs: facts.versions().min(),
            name: format!(
                "{}/{}",
                etcd.namespace().unwrap_or_default(),
                etcd.name_any()
            ),
            pause_ends: pause_ends.map(|it| state.soaked_at().unwrap_or(it)),
            awaited: awaited_waves(etcd, policy),
            stall: facts.stall().filter(|_| state.is_open()),
            overdue: facts.overdue().filter(|_| state.is_open()),
            state,
        }
    }

    /// The state at this time.
    pub fn state(&self, now: Timestamp) -> &State {
        let overdue = self
            .overdue
            .as_ref()
            .filter(|(deadline, _)| now > *deadline);
        overdue.map_or(&self.state, |(_, state)| state)
    }
}

/// The earlier waves that `status.upgrade.awaitedWaves` names and the policy still has.
pub(super) fn awaited_waves(etcd: &Etcd, policy: &Policy) -> Vec<usize> {
    let upgrade = etcd.status.as_ref().and_then(|it| it.upgrade.as_ref());
    let names = upgrade
        .and_then(|it| it.awaited_waves.as_deref())
        .unwrap_or_default();
    (0..policy.wave_of(etcd.labels()))
        .filter(|wave| names.iter().any(|it| it == policy.name(*wave)))
        .collect()
}

struct Facts<'a> {
    etcd: &'a Etcd,
    status: &'a EtcdStatus,
    upgrade: &'a UpgradeStatus,
    history: &'a UpgradeHistory,
    policy: &'a Policy,
}

impl Facts<'_> {
    fn state(&self, target: Target) -> State {
        let Some(wanted) = target.series.or(target.gate) else {
            return State::Skipped("the operator's configuration specifies no upgrade");
        };
        if self
            .etcd
            .annotations()
            .contains_key(names::EXCLUDE_FROM_ROLLOUT)
        {
            return State::Excluded;
        }
        let requested_rollback = self.requested_rollback(wanted);
        // Pausing, hibernating or pinning an Etcd does not erase the result of its upgrade.
        if self.has_reached(wanted) && requested_rollback.is_none() && self.write_gap().is_none() {
            return self.soak();
        }
        if target.of(self.etcd).is_none() {
            let from = version(self.history.rolled_back_from.as_deref()).max(requested_rollback);
            return from.map_or(
                State::Skipped("its own settings choose its etcd version"),
                State::RolledBack,
            );
        }
        if let Some(why) = skip_reason(self.etcd, self.upgrade) {
            return State::Skipped(why);
        }
        let has_failed = |it: StatusPhase| it.is_halted() || it == StatusPhase::PuttingBack;
        if self.is_upgrading() && phase(self.upgrade).is_some_and(has_failed) {
            State::Failed(self.message())
        } else if let Some(gap) = self.write_gap() {
            State::WriteGap(gap)
        } else if self.is_rolling() {
            State::Rolling
        } else {
            refusal_reason(self.etcd, self.upgrade, target).map_or(State::Pending, State::Refused)
        }
    }

    fn versions(&self) -> impl Iterator<Item = Version> {
        let revisions = self.upgrade.revisions.iter().flatten();
        revisions.filter_map(|it| it.version.parse().ok())
    }

    fn message(&self) -> String {
        self.upgrade.message.clone().unwrap_or_default()
    }

    /// A finished attempt has the phase `Refused` while the next requested version has no image.
    fn is_unfinished(&self, direction: &str) -> bool {
        self.upgrade.direction.as_deref() == Some(direction)
            && self.upgrade.finished_at.is_none()
            && phase(self.upgrade) != Some(StatusPhase::Succeeded)
    }

    fn is_upgrading(&self) -> bool {
        self.is_unfinished("Upgrade")
    }

    fn is_rolling(&self) -> bool {
        self.is_upgrading() && self.upgrade.record.as_ref().is_some_and(|it| it.touched)
    }

    /// Whether all members run `wanted` or a later version, and no version change is in progress.
    fn has_reached(&self, wanted: Version) -> bool {
        self.versions().min() >= Some(wanted)
            && self.upgrade.pending_version.is_none()
            && self.history.upgraded_to.is_some() == self.history.finished_at.is_some()
            && !self.is_upgrading()
            && !self.is_unfinished("Rollback")
    }

    /// The version that the spec rolls back from. The status shows a rollback only after the spec is approved.
    fn requested_rollback(&self, wanted: Version) -> Option<Version> {
        let highest = self
            .versions()
            .max()
            .max(version(self.history.upgraded_to.as_deref()))?;
        let settings = upgrade_settings(self.etcd);
        let requested = match settings.version {
            Some(minor) => minor.parse().ok()?,
            None if settings.enabled == Some(false) && highest.minor == NEXT.minor => BASE.minor,
            None => return None,
        };
        (requested < highest.minor.min(wanted.minor)).then_some(highest)
    }

    /// The write gap of the current or the last successful upgrade, if it exceeds the limit.
    fn write_gap(&self) -> Option<SignedDuration> {
        let gap = SignedDuration::from_millis(self.upgrade.longest_write_gap_milliseconds?);
        let counts = self.is_rolling() || self.history.finished_at.is_some();
        (counts && gap > self.policy.max_write_gap?).then_some(gap)
    }

    /// An Etcd on the target version has soaked once it has been healthy for the whole pause without interruption.
    fn soak(&self) -> State {
        if self.etcd.metadata.deletion_timestamp.is_some() {
            return State::Skipped("it is being deleted");
        }
        let done = |since| State::Done {
            soaked_at: later(since, self.policy.pause),
        };
        let healthy_since = healthy_since(self.status);
        let Some(finished) = self.history.finished_at.as_ref().and_then(Time::at) else {
            // The Etcd was created on this version, or an older operator overwrote the time of its upgrade.
            let last_attempt = self.upgrade.started_at.as_ref().and_then(Time::at);
            return match healthy_since {
                Some(since) => done(since.max(last_attempt.unwrap_or(since))),
                None => {
                    State::Skipped("it runs the target version, but is hibernated or not ready")
                }
            };
        };
        let longest = self
            .history
            .longest_healthy_seconds
            .map(SignedDuration::from_secs);
        let has_soaked = longest.unwrap_or_default() >= self.policy.pause;
        match healthy_since {
            None if !was_healthy(self.status) => State::Unhealthy(
                self.not_ready()
                    .map_or_else(|| self.message(), |(_, why)| why),
            ),
            Some(_) | None if has_soaked => done(finished),
            Some(since) => done(since.max(finished)),
            None => State::Skipped("it was hibernated during its soak time"),
        }
    }

    /// Since when a member has not been ready, and the message of the condition.
    fn not_ready(&self) -> Option<(Timestamp, String)> {
        let ready = find(self.status, Kind::AllMembersReady);
        let ready = ready.filter(|it| !it.is_true())?;
        Some((ready.last_transition_time.at()?, ready.message.clone()))
    }

    /// When the Etcd counts as stuck, and its state from then on.
    fn overdue(&self) -> Option<(Timestamp, State)> {
        // An image pull may outlast its wait. It has a timeout of its own, and needs the turn to continue.
        let preparing = WaitReason::Preparing(String::new()).code();
        let deadline = self.upgrade.waiting_until.as_ref().and_then(Time::at);
        let wait = deadline
            .filter(|_| self.upgrade.reason.as_deref() != Some(preparing))
            .map(|it| {
                (
                    it,
                    format!("{}; see `kubectl druid doctor`", self.message()),
                )
            });
        let not_ready = self
            .not_ready()
            .map(|(since, why)| (later(since, NOT_READY_LIMIT), why));
        let blocked = self.blocked();
        let is_blocked = blocked.is_some();
        let wait = blocked.or(wait);
        if self.is_rolling() {
            wait.map(|(at, why)| (at, State::Failed(why)))
        } else if self.is_upgrading() || is_blocked {
            wait.or(not_ready)
                .map(|(at, why)| (at, State::Refused(why)))
        } else {
            not_ready.map(|(at, why)| (at, State::NotReady(why)))
        }
    }

    /// Limits the waits that have no deadline. Each stays in the status after the Etcd has lost its turn.
    fn blocked(&self) -> Option<(Timestamp, String)> {
        // A rejected snapshot is requested again under a new name, which looks like progress.
        if let Some(record) = &self.upgrade.record
            && record.snapshot.state != "Verified"
            && record
                .snapshot
                .tries
                .saturating_sub(record.snapshot.failures)
                > REJECTED_SNAPSHOTS_LIMIT
        {
            return Some((
                Timestamp::MIN,
                "its snapshot requests are rejected".to_owned(),
            ));
        }
        let operation = self.status.last_operation.as_ref()?;
        let is_blocked = is_update_blocked(operation)
            || self.upgrade.reason.as_deref() == Some("SnapshotQueued");
        let at = later(operation.last_update_time.at()?, BLOCKED_LIMIT);
        is_blocked.then(|| (at, operation.description.clone()))
    }

    /// When the lack of progress is reported.
    fn stall(&self) -> Option<(Timestamp, String)> {
        let operation = self.status.last_operation.as_ref();
        let operation = operation.filter(|_| self.upgrade.pending_version.is_none())?;
        let at = later(operation.last_update_time.at()?, STALL_LIMIT);
        Some((at, operation.description.clone()))
    }
}

fn skip_reason(etcd: &Etcd, upgrade: &UpgradeStatus) -> Option<&'static str> {
    let annotated = |name| etcd.annotations().contains_key(name);
    let external = etcd.spec.external_addresses().is_some();
    let reasons = [
        (
            etcd.metadata.deletion_timestamp.is_some(),
            "it is being deleted",
        ),
        (etcd.spec.replicas.0 == 0, "it is hibernated"),
        (
            external || annotated(names::DISABLE_RUNTIME_COMPONENTS),
            "its members are managed externally",
        ),
        (
            annotated(names::SUSPEND_RECONCILE),
            "its reconciliation is suspended",
        ),
        (upgrade_settings(etcd).paused == Some(true), "it is paused"),
        (
            upgrade.reason.as_deref() == Some("HeldLast"),
            "its last member is held",
        ),
    ];
    reasons.into_iter().find_map(|(is, why)| is.then_some(why))
}

fn refusal_reason(etcd: &Etcd, upgrade: &UpgradeStatus, target: Target) -> Option<String> {
    let status = etcd.status.as_ref()?;
    if upgrade.phase.as_deref() == Some(StatusPhase::Refused.word()) {
        return upgrade.message.clone();
    }
    if let Some(failed) = status
        .last_operation
        .as_ref()
        .filter(|it| it.state == "Error")
    {
        return Some(failed.description.clone());
    }

    let is_approved = target.auto_reconcile || is_spec_approved(etcd);
    (!is_approved).then(|| {
        format!(
            "its spec is not approved: annotate it with {}=reconcile",
            names::OPERATION
        )
    })
}
