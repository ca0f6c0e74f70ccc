//! `kubectl druid reconciliation trigger`: the progress of a requested reconcile.

use std::fmt;
use std::time::Duration;

use druid_api::conditions::{self, Kind};
use druid_api::{Etcd, names};
use druid_util::lines::{Line, Lines};
use serde::Serialize;

use super::colour::{Colours, Tone};
use super::etcd_object::annotation;
use super::operator_error::OperatorError;
use super::stop::{RECHECK_TIME, Stop, StopTimer, operator_activity};
use super::table::{Cell, lines};
use super::target::{Key, qualified_name};

/// Conditions may describe an older spec, so they count only after `Asked` and `Behind`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReconciliationState {
    Asked,
    Behind,
    Updating(String),
    Starting(String),
    Stopped(Stop),
    /// The members of a new Etcd are ready, but have stored no backup.
    AwaitingBackup(String),
    Done,
}

impl fmt::Display for ReconciliationState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Asked => f.write_str("waiting for the operator"),
            Self::Behind => f.write_str("the status reflects an older spec"),
            Self::Updating(why) => write!(f, "pods are not up to date: {why}"),
            Self::Starting(why) => write!(f, "members are not ready: {why}"),
            Self::Stopped(stop) => f.write_str(&stop.describe_wait()),
            Self::AwaitingBackup(why) => write!(f, "waiting for the first backup: {why}"),
            Self::Done => f.write_str("all members are up to date and ready"),
        }
    }
}

impl ReconciliationState {
    pub fn of(etcd: &Etcd) -> Self {
        let state = Self::from_conditions(etcd);
        let stop = match state {
            // The attempt in the status belongs to an older spec, and the new spec may be its remedy.
            Self::Asked | Self::Behind => Stop::before_reconcile(etcd),
            Self::Updating(_) | Self::Starting(_) => {
                Stop::from_attempt(etcd).or_else(|| Stop::before_reconcile(etcd))
            }
            // The conditions describe only the pods. Another part of the spec, such as the volume size, may have failed.
            Self::Done => Stop::from_operator_error(etcd),
            Self::Stopped(_) | Self::AwaitingBackup(_) => None,
        };
        stop.map_or(state, Self::Stopped)
    }

    fn from_conditions(etcd: &Etcd) -> Self {
        let asked = [names::OPERATION, names::LEGACY_OPERATION];
        let is_asked = |it| annotation(etcd, it) == Some(names::OPERATION_RECONCILE);
        if asked.into_iter().any(is_asked) {
            return Self::Asked;
        }
        if !etcd.is_spec_observed() {
            return Self::Behind;
        }
        // The operator creates no pods in this case.
        if annotation(etcd, names::DISABLE_RUNTIME_COMPONENTS).is_some() {
            return Self::Done;
        }
        if let Some(why) = unmet_condition(etcd, Kind::AllMembersUpdated) {
            return Self::Updating(why);
        }
        match unmet_condition(etcd, Kind::AllMembersReady) {
            Some(why) if etcd.spec.replicas.0 > 0 => Self::Starting(why),
            Some(_) | None => Self::Done,
        }
    }

    /// Also waits for a backup, because only a backup proves that the store of a new Etcd accepts writes.
    pub fn of_new_etcd(etcd: &Etcd) -> Self {
        let state = Self::of(etcd);
        if state == Self::Done {
            return unmet_condition(etcd, Kind::BackupReady).map_or(state, Self::AwaitingBackup);
        }

        // A new Etcd has no older spec.
        if state == Self::Behind {
            return Self::Asked;
        }
        state
    }
}

/// Returns why a condition is not true.
fn unmet_condition(etcd: &Etcd, kind: Kind) -> Option<String> {
    let status = etcd.status.as_ref();
    match status.and_then(|status| conditions::find(status, kind)) {
        Some(condition) if condition.is_true() => None,
        Some(condition) => Some(condition.message.clone()),
        None => Some(format!("the status has no condition {}", kind.word())),
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Reconciliation {
    pub namespace: String,
    pub name: String,
    pub triggered: bool,
    /// `None` if the command did not wait.
    pub pods_up_to_date: Option<bool>,
    /// The time spent waiting.
    pub seconds: Option<u64>,
    /// Whether all members are up to date and ready; `None` if the command did not wait.
    pub completed: Option<bool>,
    pub says: String,
    /// Whether a permanent error occurred, or the operator has stopped.
    #[serde(skip)]
    ended: bool,
    #[serde(skip)]
    stop_timer: StopTimer,
}

impl Reconciliation {
    pub fn triggered(key: &Key) -> Self {
        Self::of(key, true, "triggered".to_owned())
    }

    pub fn failed(key: &Key, why: String) -> Self {
        Self::of(key, false, why)
    }

    fn of((namespace, name): &Key, triggered: bool, says: String) -> Self {
        Self {
            namespace: namespace.clone(),
            name: name.clone(),
            triggered,
            pods_up_to_date: None,
            seconds: None,
            completed: None,
            says,
            ended: !triggered,
            stop_timer: StopTimer::default(),
        }
    }

    pub fn observed(&mut self, state: &ReconciliationState, seconds: u64) {
        self.seconds = Some(seconds);
        self.completed = Some(*state == ReconciliationState::Done);
        self.pods_up_to_date = Some(match state {
            ReconciliationState::Asked
            | ReconciliationState::Behind
            | ReconciliationState::Stopped(_)
            | ReconciliationState::Updating(_) => false,
            ReconciliationState::Starting(_)
            | ReconciliationState::AwaitingBackup(_)
            | ReconciliationState::Done => true,
        });
        self.says = state.to_string();

        let stop = if let ReconciliationState::Stopped(stop) = state {
            Some(stop)
        } else {
            None
        };
        let lasted = self.stop_timer.observe(stop, Duration::from_secs(seconds));
        // Even a halt can outlast the spec that ends it, until the upgrade engine has seen the new pod template.
        if let Some(stop) = stop
            && lasted >= stop.grace().max(RECHECK_TIME)
        {
            self.says = stop.with_remedy(&(self.namespace.clone(), self.name.clone()));
            self.ended = true;
        }
    }

    /// Adds what the operator is doing, or an error that does not end the wait. The conditions report neither, and this
    /// text is also the message of a timeout.
    pub fn add_activity(&mut self, state: &ReconciliationState, etcd: &Etcd) {
        let activity = match state {
            ReconciliationState::Stopped(_) | ReconciliationState::Done => return,
            ReconciliationState::Starting(_) | ReconciliationState::AwaitingBackup(_) => None,
            ReconciliationState::Asked
            | ReconciliationState::Behind
            | ReconciliationState::Updating(_) => operator_activity(etcd),
        };

        if let Some(error) = OperatorError::from_status(etcd) {
            self.says = format!("{}; {error}", self.says);
        } else if let Some(activity) = activity {
            self.says = format!("{}; {activity}", self.says);
        }
    }

    /// Records a failure to read the Etcd.
    pub fn record_error(&mut self, why: String, is_transient: bool, seconds: u64) {
        self.seconds = Some(seconds);
        self.completed = Some(false);
        self.says = why;
        self.ended = !is_transient;
    }

    /// Returns whether the caller can stop waiting.
    pub fn is_over(&self) -> bool {
        self.ended || self.completed == Some(true)
    }

    pub fn is_failed(&self) -> bool {
        !self.triggered || self.completed == Some(false)
    }

    pub fn line(&self) -> Line {
        let seconds = self.seconds.map(|it| format!(" after {it} s"));
        Line::new(format_args!(
            "{}/{}{}: {}",
            self.namespace,
            self.name,
            seconds.unwrap_or_default(),
            self.says
        ))
    }

    fn cells(&self) -> [Cell; 5] {
        let yes = |it: Option<bool>| match it {
            Some(true) => Cell::toned("true", Tone::Good),
            Some(false) => Cell::toned("false", Tone::Bad),
            None => Cell::known(None),
        };
        let seconds = self.seconds.map(|it| format!("{it}s"));
        [
            Cell::plain(&qualified_name(&(
                self.namespace.clone(),
                self.name.clone(),
            ))),
            yes(Some(self.triggered)),
            yes(self.pods_up_to_date),
            Cell::known(seconds.as_deref()),
            yes(self.completed),
        ]
    }
}

pub fn reconciliations(all: &[Reconciliation], colours: Colours) -> Lines {
    let header = [
        "ETCD",
        "TRIGGERED",
        "PODS UP TO DATE",
        "DURATION",
        "COMPLETED",
    ];
    let cells: Vec<_> = all.iter().map(Reconciliation::cells).collect();
    lines(header, &cells, colours).into_iter().collect()
}
