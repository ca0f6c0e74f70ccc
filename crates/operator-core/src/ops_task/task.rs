//! [`Task`], the validated form of an `EtcdOpsTask`.

use std::fmt;

use druid_api::{EtcdOpsTask, EtcdOpsTaskStatus, TaskResult, Time, annotation, names};
use druid_backup_core::restorable::Loss;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use strum::IntoStaticStr;

use super::kind::{Operation, parse_operation};
use super::policy::seconds;
use super::unsupported::Unsupported;

const DEFAULT_TTL_SECONDS: i64 = 3600;

/// A parsed `EtcdOpsTask`.
#[derive(Clone, Debug, PartialEq)]
pub struct Task {
    /// The namespace of both the task and its Etcd.
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// The creation time, with second precision.
    pub created: Timestamp,
    /// The name of the Etcd.
    pub etcd: Option<String>,
    /// The requested operation, or the reason why it is invalid.
    pub wanted: Result<Operation, Unsupported>,
    /// Whether the task requests a recovery from quorum loss or a restore, confirmed or not.
    pub recovers: bool,
    /// How long the task is kept after it has finished.
    pub ttl: SignedDuration,
    pub deleting: bool,
    /// Whether the task has the operator's finalizer.
    pub finalizer: bool,
    pub stage: Stage,
    /// The name of the Etcd that owns the task, if the operator has created the task.
    pub(super) owner: Option<String>,
    /// The field of `spec.config` that is set, even if its value is invalid.
    pub(super) field: Option<&'static str>,
    pub(super) status: EtcdOpsTaskStatus,
}

/// The value of `status.state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
pub enum State {
    Pending,
    InProgress,
    Succeeded,
    Failed,
    /// The task did not pass admission and changed nothing.
    Rejected,
}

/// The lifecycle stage of a task, with the status fields that the decision needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Waiting,
    InProgress {
        started: Timestamp,
        /// The number of failed attempts.
        failed: u32,
        last_failure: Option<Timestamp>,
    },
    Finished {
        /// `Succeeded`, `Failed` or `Rejected`.
        state: State,
        since: Timestamp,
    },
    /// The object cannot be deserialized.
    Unreadable,
}

impl Task {
    /// Parses a task, including the fields that its CRD may have pruned.
    pub fn of(object: &EtcdOpsTask) -> Self {
        let config = object.effective_config();
        let object = object.clone().restored();
        let status = object.status.clone().unwrap_or_default();
        let created = created(&object.metadata);
        let named = object.spec.etcd_name.clone().filter(|it| !it.is_empty());
        let etcd = named.clone().filter(|name| is_object_name(name));
        let stage = stage(&status, created);
        let parsed = match (&etcd, config) {
            (Some(etcd), Ok(config)) => {
                let namespace = object.metadata.namespace.as_deref().unwrap_or_default();
                let confirms =
                    |annotation: &str| is_confirmed(&object.metadata, &stage, annotation);
                let accepted = annotation(&object.metadata, names::ACCEPT_LOSS);
                let accepted = Loss::from_annotation(accepted.map(String::as_str));
                parse_operation(config, &format!("{namespace}/{etcd}"), confirms, accepted)
            }
            (Some(_), Err(invalid)) => Err(invalid.into()),
            (None, _) => Err(named.map_or(Unsupported::NoEtcd, Unsupported::EtcdName)),
        };
        Self {
            etcd,
            field: parsed.as_ref().ok().map(|it| it.0),
            wanted: parsed.and_then(|it| it.1),
            ttl: seconds(object.spec.ttl_seconds_after_finished, DEFAULT_TTL_SECONDS),
            recovers: object.spec.config.recover_from_quorum_loss.is_some()
                || object.spec.config.restore.is_some(),
            stage,
            status,
            ..Self::from_metadata(&object.metadata)
        }
    }

    /// Builds a task from the metadata of an object that cannot be deserialized.
    pub fn unreadable(metadata: &ObjectMeta, why: &str) -> Self {
        Self {
            wanted: Err(Unsupported::Unreadable(why.to_owned())),
            ..Self::from_metadata(metadata)
        }
    }

    fn from_metadata(metadata: &ObjectMeta) -> Self {
        let owners = metadata.owner_references.as_deref().unwrap_or_default();
        let finalizers = metadata.finalizers.as_deref().unwrap_or_default();
        Self {
            namespace: metadata.namespace.clone().unwrap_or_default(),
            name: metadata.name.clone().unwrap_or_default(),
            uid: metadata.uid.clone().unwrap_or_default(),
            created: created(metadata),
            etcd: None,
            field: None,
            wanted: Err(Unsupported::Unknown),
            recovers: false,
            ttl: SignedDuration::from_secs(DEFAULT_TTL_SECONDS),
            deleting: metadata.deletion_timestamp.is_some(),
            finalizer: finalizers.iter().any(|it| it == names::OPS_TASK_FINALIZER),
            stage: Stage::Unreadable,
            owner: owners
                .iter()
                .find(|it| it.kind == "Etcd")
                .map(|it| it.name.clone()),
            status: EtcdOpsTaskStatus::default(),
        }
    }

    /// Returns whether the task has yet to start.
    pub fn waits(&self) -> bool {
        self.stage == Stage::Waiting
    }

    pub fn is_in_progress(&self) -> bool {
        matches!(self.stage, Stage::InProgress { .. })
    }

    pub fn state(&self) -> Option<State> {
        State::parse(self.status.state.as_deref()?)
    }

    /// Returns the result in the status, which may be partial.
    pub fn result(&self) -> TaskResult {
        self.status.result.clone().unwrap_or_default()
    }

    pub fn started(&self) -> Option<Timestamp> {
        self.status.started_at.as_ref()?.at()
    }

    /// Returns the name of the `spec.config` field, for the metric label `type`.
    pub fn kind(&self) -> &'static str {
        self.field.unwrap_or("unknown")
    }

    /// Returns a jitter value from 0 to 999, derived from the UID.
    pub(super) fn jitter(&self) -> u16 {
        let sum = self.uid.bytes().fold(0_u32, |sum, byte| {
            sum.wrapping_mul(31).wrapping_add(byte.into())
        });
        u16::try_from(sum % 1000).unwrap_or_default()
    }
}

impl State {
    const ALL: [Self; 5] = [
        Self::Pending,
        Self::InProgress,
        Self::Succeeded,
        Self::Failed,
        Self::Rejected,
    ];

    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.word() == word)
    }

    /// Returns the value for `status.state`.
    pub fn word(self) -> &'static str {
        self.into()
    }

    /// Returns whether the state is final.
    pub fn is_end(self) -> bool {
        match self {
            Self::Pending | Self::InProgress => false,
            Self::Succeeded | Self::Failed | Self::Rejected => true,
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// The name becomes part of a request path, so it must be a DNS subdomain, as the name of every Etcd is.
fn is_object_name(name: &str) -> bool {
    let is_alphanumeric = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    name.starts_with(is_alphanumeric)
        && name
            .chars()
            .all(|it| is_alphanumeric(it) || matches!(it, '-' | '.'))
}

fn created(metadata: &ObjectMeta) -> Timestamp {
    let created = metadata.creation_timestamp.as_ref();
    created.map_or(Timestamp::UNIX_EPOCH, |it| it.0)
}

/// Returns whether a task is confirmed. Removing the annotation does not affect a task that has started.
fn is_confirmed(metadata: &ObjectMeta, stage: &Stage, annotation: &str) -> bool {
    let annotations = metadata.annotations.as_ref();
    let confirmed = annotations.and_then(|it| it.get(annotation));
    !matches!(
        stage,
        Stage::Waiting
            | Stage::Finished {
                state: State::Rejected,
                ..
            }
    ) || confirmed.is_some_and(|it| it == "true")
}

/// Derives the stage from the status. An unknown state counts as not started.
fn stage(status: &EtcdOpsTaskStatus, created: Timestamp) -> Stage {
    let at = |time: Option<&Time>| time.and_then(Time::at);
    let since = at(status.last_transition_time.as_ref());
    let state = status.state.as_deref().and_then(State::parse);
    match state {
        None | Some(State::Pending) => Stage::Waiting,
        Some(State::InProgress) => {
            let started = at(status.started_at.as_ref()).or(since);
            let errors = status.last_errors.as_deref().unwrap_or_default();
            // An older CRD prunes `failedAttempts`, but keeps `lastErrors`.
            let failed = status.failed_attempts.unwrap_or_default();
            let failed = u32::try_from(failed.max(0)).unwrap_or(u32::MAX);
            let recorded = u32::try_from(errors.len()).unwrap_or(u32::MAX);
            Stage::InProgress {
                started: started.unwrap_or(created),
                failed: failed.max(recorded),
                last_failure: at(errors.last().map(|it| &it.observed_at)),
            }
        }
        Some(state @ (State::Succeeded | State::Failed | State::Rejected)) => Stage::Finished {
            state,
            since: since.unwrap_or(created),
        },
    }
}
