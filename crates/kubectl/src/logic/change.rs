//! Merge patches for the commands that change an Etcd, such as `upgrade pause`.

use druid_api::upgrade_settings::{UPGRADE_ANNOTATION, upgrade_annotation_error, upgrade_settings};
use druid_api::{Etcd, Upgrade, names};
use druid_operator_core::upgrade_summary::StatusPhase;
use serde::Serialize;
use serde_json::{Value, json};
use thiserror::Error;

use super::etcd_object::{annotation, is_acknowledged, is_halted, is_paused, is_suspended, key};
use super::target::{Key, command, qualified_name};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeRequest {
    /// `upgrade pause`
    Pause,
    /// `upgrade resume`
    Resume,
    /// `upgrade acknowledge`
    Acknowledge,
    /// `reconciliation trigger`
    Trigger,
    /// `reconciliation suspend`
    Suspend,
    /// `reconciliation resume`
    Follow,
    /// `component-protection add`
    Protect,
    /// `component-protection remove`
    Unprotect,
}

/// Why there is no halt to acknowledge.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NotHalted {
    #[error("no upgrade has started, so there is no halt to acknowledge")]
    Never,
    #[error("the upgrade is in phase {0} and not halted; see `kubectl druid upgrade status`")]
    Phase(String),
    #[error(
        "the upgrade record is missing, so the number of the attempt is unknown; check the operator's log"
    )]
    NoRecord,
}

/// Why a request does not apply to an Etcd.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvalidChange {
    #[error(transparent)]
    NotHalted(#[from] NotHalted),
    #[error(
        "the upgrade is halted, which resume does not end; fix the cause, then run: {}",
        command("upgrade acknowledge", .0)
    )]
    Halted(Key),
    #[error("reconciliation is suspended; resume it first: kubectl druid reconciliation resume")]
    Suspended,
    #[error("it is being deleted and is no longer reconciled")]
    Deleting,
    /// An invalid annotation pauses upgrades, and overwriting it would discard its other settings.
    #[error("annotation {UPGRADE_ANNOTATION} is invalid ({0}); correct it with kubectl edit etcd")]
    UpgradeAnnotation(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlannedChange {
    Write {
        /// A JSON merge patch.
        patch: Value,
        /// The message to print after the patch is applied.
        says: String,
    },
    /// The Etcd is already in the requested state.
    Already(String),
}

impl ChangeRequest {
    /// Returns the start of the confirmation prompt, which continues with `of 3 Etcds`.
    pub fn prompt(self) -> &'static str {
        match self {
            Self::Pause => "Pause the upgrade",
            Self::Resume => "Resume the upgrade",
            Self::Acknowledge => "Acknowledge the halt",
            Self::Trigger => "Trigger the reconciliation",
            Self::Suspend => "Suspend the reconciliation",
            Self::Follow => "Resume the reconciliation",
            Self::Protect => "Enable the component protection",
            Self::Unprotect => "Disable the component protection",
        }
    }

    /// Plans the change, or fails if the request does not apply to this Etcd.
    pub fn decide(self, etcd: &Etcd) -> Result<PlannedChange, InvalidChange> {
        Ok(match self {
            Self::Pause => pause(etcd),
            Self::Resume => resume(etcd)?,
            Self::Acknowledge => acknowledge(etcd)?,
            Self::Trigger => trigger(etcd)?,
            Self::Suspend => toggle_annotation(etcd, names::SUSPEND_RECONCILE, true, SUSPENDED),
            Self::Follow => toggle_annotation(etcd, names::SUSPEND_RECONCILE, false, SUSPENDED),
            Self::Protect => toggle_annotation(etcd, names::DISABLE_PROTECTION, false, UNPROTECTED),
            Self::Unprotect => {
                toggle_annotation(etcd, names::DISABLE_PROTECTION, true, UNPROTECTED)
            }
        })
    }

    /// Whether the decision depends on the operator's state ConfigMap.
    pub fn needs_stored_state(self) -> bool {
        matches!(self, Self::Pause | Self::Resume | Self::Acknowledge)
    }

    /// The patch to send instead if the API server did not keep the planned one. `etcd` is the one that
    /// [`Self::decide`] got.
    pub fn fallback(self, etcd: &Etcd) -> Option<Value> {
        let settings = Upgrade {
            paused: Some(true),
            ..annotated_settings(etcd).ok()?
        };
        (self == Self::Pause).then(|| annotate_settings(&settings))
    }

    /// Returns whether the API server stored the change. etcd-druid's CRD prunes `spec.upgrade`.
    pub fn is_kept(self, answer: &Etcd) -> bool {
        match self {
            Self::Pause => is_paused(answer),
            Self::Resume => !is_paused(answer),
            Self::Acknowledge
            | Self::Trigger
            | Self::Suspend
            | Self::Follow
            | Self::Protect
            | Self::Unprotect => true,
        }
    }
}

/// The messages for adding (`on`) and removing (`off`) an annotation. `was_*` applies if nothing changes.
#[derive(Clone, Copy)]
struct AnnotationMessages {
    on: &'static str,
    was_on: &'static str,
    off: &'static str,
    was_off: &'static str,
}

const SUSPENDED: AnnotationMessages = AnnotationMessages {
    on: "is suspended: spec changes are not applied until reconciliation is resumed",
    was_on: "is already suspended",
    off: "is no longer suspended",
    was_off: "is not suspended",
};
const UNPROTECTED: AnnotationMessages = AnnotationMessages {
    on: "is no longer protected: any user with RBAC permissions can change its resources",
    was_on: "is already unprotected",
    off: "is protected: the webhook allows only the operator to change its resources",
    was_off: "is already protected",
};

fn toggle_annotation(
    etcd: &Etcd,
    name: &str,
    on: bool,
    messages: AnnotationMessages,
) -> PlannedChange {
    let value = match (annotation(etcd, name), on) {
        (Some(_), true) => return PlannedChange::Already(messages.was_on.to_owned()),
        (None, false) => return PlannedChange::Already(messages.was_off.to_owned()),
        (None, true) => json!(""),
        (Some(_), false) => Value::Null,
    };
    let says = if on { messages.on } else { messages.off };
    PlannedChange::Write {
        patch: annotate(name, &value),
        says: says.to_owned(),
    }
}

fn annotate(name: &str, value: &Value) -> Value {
    json!({ "metadata": { "annotations": { name: value } } })
}

fn trigger(etcd: &Etcd) -> Result<PlannedChange, InvalidChange> {
    if etcd.metadata.deletion_timestamp.is_some() {
        return Err(InvalidChange::Deleting);
    }
    if is_suspended(etcd) {
        return Err(InvalidChange::Suspended);
    }
    if annotation(etcd, names::OPERATION) == Some(names::OPERATION_RECONCILE) {
        let already = "is already marked for reconciliation; waiting for the operator";
        return Ok(PlannedChange::Already(already.to_owned()));
    }
    Ok(PlannedChange::Write {
        patch: annotate(names::OPERATION, &json!(names::OPERATION_RECONCILE)),
        says: "is marked for reconciliation".to_owned(),
    })
}

/// Acknowledges the halt in the status. The attempt number keeps this from applying to a later halt.
fn acknowledge(etcd: &Etcd) -> Result<PlannedChange, NotHalted> {
    let upgrade = etcd.status.as_ref().and_then(|it| it.upgrade.as_ref());
    let upgrade = upgrade.ok_or(NotHalted::Never)?;
    let phase = upgrade.phase.as_deref().ok_or(NotHalted::Never)?;
    if !StatusPhase::read(phase).is_some_and(StatusPhase::is_halted) {
        return Err(NotHalted::Phase(phase.to_owned()));
    }
    let record = upgrade.record.as_ref().ok_or(NotHalted::NoRecord)?;
    if is_acknowledged(etcd, record.attempt) {
        let already = "already has its halt acknowledged; waiting for the operator";
        return Ok(PlannedChange::Already(already.to_owned()));
    }
    let attempt = record.attempt.to_string();
    Ok(PlannedChange::Write {
        patch: annotate(names::ACKNOWLEDGE_HALT, &json!(attempt)),
        says: "has its halt acknowledged; the operator retries".to_owned(),
    })
}

fn pause(etcd: &Etcd) -> PlannedChange {
    if is_paused(etcd) {
        return PlannedChange::Already("is already paused".to_owned());
    }
    PlannedChange::Write {
        patch: json!({ "spec": { "upgrade": { "paused": true } } }),
        says: "is paused: a member restart in progress completes, and no other member is restarted"
            .to_owned(),
    }
}

/// Clears the pause in the spec and in the annotation. A pause that `spec.upgrade` only overrides would return as
/// soon as a CRD prunes that field.
fn resume(etcd: &Etcd) -> Result<PlannedChange, InvalidChange> {
    if is_halted(etcd) {
        return Err(InvalidChange::Halted(key(etcd)));
    }

    let mut annotated = annotated_settings(etcd)?;
    // The operator remembers a removed annotation, so the annotation stays, without the pause.
    let mut patch = match annotated.paused.take() {
        Some(true) => annotate_settings(&annotated),
        Some(false) | None => Value::Null,
    };
    if etcd.spec.upgrade.as_ref().and_then(|it| it.paused) == Some(true) {
        patch["spec"] = json!({ "upgrade": { "paused": false } });
    }
    if patch.is_null() {
        let state = if upgrade_settings(etcd).hold_last == Some(true) {
            "is not paused, but holdLast keeps its last member on the old version until you remove that setting"
        } else {
            "is not paused"
        };
        return Ok(PlannedChange::Already(state.to_owned()));
    }
    let says = "is resumed".to_owned();
    Ok(PlannedChange::Write { patch, says })
}

/// The settings in [`UPGRADE_ANNOTATION`] alone.
pub(super) fn annotated_settings(etcd: &Etcd) -> Result<Upgrade, InvalidChange> {
    if let Some(error) = upgrade_annotation_error(etcd) {
        return Err(InvalidChange::UpgradeAnnotation(error));
    }
    let settings =
        annotation(etcd, UPGRADE_ANNOTATION).and_then(|it| serde_json::from_str(it).ok());
    Ok(settings.unwrap_or_default())
}

pub(super) fn annotate_settings(settings: &Upgrade) -> Value {
    annotate(UPGRADE_ANNOTATION, &json!(settings).to_string().into())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ChangeResult {
    Changed,
    Unchanged,
    Failed,
}

/// The result of a request for one Etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Outcome {
    pub namespace: String,
    pub name: String,
    pub outcome: ChangeResult,
    pub says: String,
}

impl Outcome {
    pub fn done(key: &Key, decided: PlannedChange) -> Self {
        let (outcome, says) = match decided {
            PlannedChange::Write { says, .. } => (ChangeResult::Changed, says),
            PlannedChange::Already(says) => (ChangeResult::Unchanged, says),
        };
        Self::of(key, outcome, format!("Etcd {} {says}", qualified_name(key)))
    }

    pub fn failed(key: &Key, why: String) -> Self {
        Self::of(key, ChangeResult::Failed, why)
    }

    fn of((namespace, name): &Key, outcome: ChangeResult, says: String) -> Self {
        Self {
            namespace: namespace.clone(),
            name: name.clone(),
            outcome,
            says,
        }
    }
}
