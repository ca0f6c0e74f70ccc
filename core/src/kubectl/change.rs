//! What people want of an Etcd with one word: merge patches.

use serde::Serialize;
use serde_json::{Value, json};
use thiserror::Error;

use super::etcd_object::{annotation, is_acknowledged, is_paused};
use super::target::{Key, qualified_name};
use crate::api::upgrade_settings::{UPGRADE_ANNOTATION, upgrade_annotation_error};
use crate::api::{Etcd, Upgrade, names};
use crate::upgrade::ShownPhase;

/// What a person wants of an Etcd.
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
    /// Nothing was ever upgraded.
    #[error("no upgrade of it was ever begun, so there is no halt to acknowledge")]
    Never,
    /// It goes on, or waits for something else.
    #[error(
        "its upgrade is in phase {0} and not halted; `kubectl druid upgrade status` says what it waits for"
    )]
    Phase(String),
    /// The number of the attempt is not there.
    #[error(
        "the upgrade record is missing, so the number of the attempt is unknown; check the operator's log"
    )]
    NoRecord,
}

/// Why a wish makes no sense.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvalidChange {
    /// There is no halt to acknowledge.
    #[error(transparent)]
    NotHalted(#[from] NotHalted),
    /// Nobody would reconcile it.
    #[error(
        "its reconciliation is suspended, so nothing would come of it; let it go on first: kubectl druid \
         reconciliation resume"
    )]
    Suspended,
    /// It goes.
    #[error("it is being deleted, so nothing is reconciled any more")]
    Deleting,
    /// An invalid annotation pauses upgrades, and overwriting it would discard its other settings.
    #[error("annotation {UPGRADE_ANNOTATION} is invalid ({0}); correct it with kubectl edit etcd")]
    UpgradeAnnotation(String),
}

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlannedChange {
    /// Write this.
    Write {
        /// The merge patch.
        patch: Value,
        /// What is so then.
        says: String,
    },
    /// Nothing: it is so already; in words.
    Already(String),
}

impl ChangeRequest {
    /// What it is, in a question that goes on with `of 3 Etcds`.
    pub fn asks(self) -> &'static str {
        match self {
            Self::Pause => "Pause the upgrade",
            Self::Resume => "Resume the upgrade",
            Self::Acknowledge => "Acknowledge the halt",
            Self::Trigger => "Trigger the reconciliation",
            Self::Suspend => "Suspend the reconciliation",
            Self::Follow => "Resume the reconciliation",
            Self::Protect => "Protect the components",
            Self::Unprotect => "Lift the protection of the components",
        }
    }

    /// What comes of it.
    ///
    /// # Errors
    /// If it makes no sense for this Etcd.
    pub fn decide(self, etcd: &Etcd) -> Result<PlannedChange, InvalidChange> {
        Ok(match self {
            Self::Pause => pause(etcd),
            Self::Resume => resume(etcd)?,
            Self::Acknowledge => acknowledge(etcd)?,
            Self::Trigger => trigger(etcd)?,
            Self::Suspend => mark(etcd, names::SUSPEND_RECONCILE, true, SUSPENDED),
            Self::Follow => mark(etcd, names::SUSPEND_RECONCILE, false, SUSPENDED),
            Self::Protect => mark(etcd, names::DISABLE_PROTECTION, false, UNPROTECTED),
            Self::Unprotect => mark(etcd, names::DISABLE_PROTECTION, true, UNPROTECTED),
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

    /// Whether the API server has kept it: etcd-druid's definition knows no `spec.upgrade`, and drops it.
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

/// What is said of an annotation.
#[derive(Clone, Copy)]
struct AnnotationMessages {
    /// It was put on.
    on: &'static str,
    /// It was there.
    was_on: &'static str,
    /// It was taken off.
    off: &'static str,
    /// It was not there.
    was_off: &'static str,
}

const SUSPENDED: AnnotationMessages = AnnotationMessages {
    on: "is suspended: what its spec asks for is not done until its reconciliation is resumed",
    was_on: "is suspended already",
    off: "is reconciled again",
    was_off: "is not suspended",
};
const UNPROTECTED: AnnotationMessages = AnnotationMessages {
    on: "is not protected any more: everybody who has the right may change what belongs to it",
    was_on: "is not protected already",
    off: "is protected: the webhook lets only the operator change what belongs to it",
    was_off: "is protected already",
};

fn mark(etcd: &Etcd, name: &str, on: bool, words: AnnotationMessages) -> PlannedChange {
    let value = match (annotation(etcd, name), on) {
        (Some(_), true) => return PlannedChange::Already(words.was_on.to_owned()),
        (None, false) => return PlannedChange::Already(words.was_off.to_owned()),
        (None, true) => json!(""),
        (Some(_), false) => Value::Null,
    };
    let says = if on { words.on } else { words.off };
    PlannedChange::Write {
        patch: annotate(name, &value),
        says: says.to_owned(),
    }
}

fn annotate(name: &str, value: &Value) -> Value {
    json!({ "metadata": { "annotations": { name: value } } })
}

/// Asks for one reconciliation.
fn trigger(etcd: &Etcd) -> Result<PlannedChange, InvalidChange> {
    if etcd.metadata.deletion_timestamp.is_some() {
        return Err(InvalidChange::Deleting);
    }
    if annotation(etcd, names::SUSPEND_RECONCILE).is_some() {
        return Err(InvalidChange::Suspended);
    }
    if annotation(etcd, names::OPERATION) == Some(names::OPERATION_RECONCILE) {
        let already = "is to be reconciled already; the operator has yet to take it up";
        return Ok(PlannedChange::Already(already.to_owned()));
    }
    Ok(PlannedChange::Write {
        patch: annotate(names::OPERATION, &json!(names::OPERATION_RECONCILE)),
        says: "is to be reconciled".to_owned(),
    })
}

/// Acknowledges the halt that is in the status, and no later one.
fn acknowledge(etcd: &Etcd) -> Result<PlannedChange, NotHalted> {
    let upgrade = etcd.status.as_ref().and_then(|it| it.upgrade.as_ref());
    let upgrade = upgrade.ok_or(NotHalted::Never)?;
    let phase = upgrade.phase.as_deref().ok_or(NotHalted::Never)?;
    if !ShownPhase::read(phase).is_some_and(ShownPhase::is_halted) {
        return Err(NotHalted::Phase(phase.to_owned()));
    }
    let record = upgrade.record.as_ref().ok_or(NotHalted::NoRecord)?;
    if is_acknowledged(etcd, record.attempt) {
        let already = "has its halt acknowledged already; the operator has yet to take it up";
        return Ok(PlannedChange::Already(already.to_owned()));
    }
    let attempt = record.attempt.to_string();
    let message = upgrade.message.as_ref().or(upgrade.reason.as_ref());
    let message = message.map_or(phase, String::as_str);
    Ok(PlannedChange::Write {
        patch: annotate(names::ACKNOWLEDGE_HALT, &json!(attempt)),
        says: format!("has its halt acknowledged: {message}"),
    })
}

fn pause(etcd: &Etcd) -> PlannedChange {
    if is_paused(etcd) {
        return PlannedChange::Already("is paused already".to_owned());
    }
    PlannedChange::Write {
        patch: json!({ "spec": { "upgrade": { "paused": true } } }),
        says: "is paused: a member in hand is finished, no further one is touched".to_owned(),
    }
}

/// Clears the pause in the spec and in the annotation. A pause that `spec.upgrade` only overrides would return as
/// soon as a CRD prunes that field.
fn resume(etcd: &Etcd) -> Result<PlannedChange, InvalidChange> {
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
        return Ok(PlannedChange::Already("is not paused".to_owned()));
    }
    let says = "is resumed".to_owned();
    Ok(PlannedChange::Write { patch, says })
}

/// The settings in [`UPGRADE_ANNOTATION`] alone.
fn annotated_settings(etcd: &Etcd) -> Result<Upgrade, InvalidChange> {
    if let Some(error) = upgrade_annotation_error(etcd) {
        return Err(InvalidChange::UpgradeAnnotation(error));
    }
    let settings =
        annotation(etcd, UPGRADE_ANNOTATION).and_then(|it| serde_json::from_str(it).ok());
    Ok(settings.unwrap_or_default())
}

fn annotate_settings(settings: &Upgrade) -> Value {
    annotate(UPGRADE_ANNOTATION, &json!(settings).to_string().into())
}

/// What came of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ChangeResult {
    /// It was written.
    Changed,
    /// It was so already.
    Unchanged,
    /// It was not done.
    Failed,
}

/// What came of a wish for one Etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Outcome {
    /// The namespace of the Etcd.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// What came of it.
    pub outcome: ChangeResult,
    /// In words.
    pub says: String,
}

impl Outcome {
    /// Of a wish that was decided on and done.
    pub fn done(key: &Key, decided: PlannedChange) -> Self {
        let (outcome, says) = match decided {
            PlannedChange::Write { says, .. } => (ChangeResult::Changed, says),
            PlannedChange::Already(says) => (ChangeResult::Unchanged, says),
        };
        Self::of(key, outcome, format!("Etcd {} {says}", qualified_name(key)))
    }

    /// Of one that came to nothing.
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
