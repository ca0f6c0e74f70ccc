//! Determines the current and the target etcd version.

use druid_operator_core::etcds::{
    Approval, TargetInputs, VersionTarget, is_reconcile_requested, ready, registered_members,
    stranded,
};
use druid_operator_core::render::SpecError;
use druid_operator_core::rollout::{Permit, Turn};
use druid_upgrade::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_upgrade::etcd::version::{Direction, Version};
use druid_upgrade::problem::Diagnostic as _;
use druid_upgrade::{Phase, Record};

use super::progress::Progress;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::view::EtcdView;
use crate::request::ApiError;

fn approval(view: &EtcdView<'_>) -> Approval {
    let (config, rollout) = (&view.context.config, &view.context.rollout);
    let etcd = &view.desired.etcd;
    if is_reconcile_requested(etcd) || rollout.as_ref().is_some_and(|it| it.governs(etcd)) {
        Approval::Granted
    } else if !config.auto_reconcile {
        Approval::Manual
    } else if rollout.is_some() {
        Approval::OutsideRollout
    } else {
        Approval::Automatic
    }
}

fn version_target(view: &EtcdView<'_>) -> VersionTarget {
    target_from(view, known_version(view))
}

fn target_from(view: &EtcdView<'_>, template: Option<Version>) -> VersionTarget {
    let record = view.current_record().ok();
    view.catalog().target(&TargetInputs {
        settings: view.spec().upgrade,
        minor: view.context.config.etcd_version,
        gates: view.context.gates,
        approval: approval(view),
        last_approved: view.state.current.approved_version,
        taken_over: view.state.current.taken_over_version,
        template,
        record: record.as_ref(),
    })
}

/// Returns the final target, which can be several upgrades away.
pub(crate) fn target_version(view: &EtcdView<'_>) -> Version {
    version_target(view).approved
}

/// Returns the version in the operator's configuration, if that version waits for the reconcile annotation.
pub(crate) fn unapproved_version(view: &EtcdView<'_>) -> Option<Version> {
    let target = version_target(view);
    (target.configured != target.approved).then_some(target.configured)
}

/// Reads the etcd version from etcd-druid's objects, if nothing else shows it.
pub(crate) async fn read_inherited_version(
    view: &EtcdView<'_>,
) -> Result<Option<Version>, ReconcileError> {
    let is_unknown = view.revisions.is_empty() && known_version(view).is_none();
    let set = view.stateful_set();
    let Some(set) = set.filter(|_| is_unknown && view.catalog().custom.is_none()) else {
        return Ok(None);
    };
    let name = view.spec().identity.config_map();
    let config = view.apis.config_map(&view.key.namespace, &name).await?;
    Ok(config.and_then(|it| view.context.releases.rendered_by_etcd_druid(set, &it)))
}

/// Returns the version in the pod template. Only the engine changes it once members have started.
pub(crate) fn template_version(view: &EtcdView<'_>) -> Version {
    let Some(known) = known_version(view) else {
        return target_version(view);
    };
    if view.spec().addresses.is_empty() {
        return known;
    }
    // The engine cannot restart externally managed members, so their template follows the feature gate at once.
    let target = target_version(view);
    let is_gated = known.max(target).minor <= view.context.releases.next.0.minor;
    if is_gated || view.catalog().custom.is_some() {
        target
    } else {
        known
    }
}

/// Returns the version in the pod template, or else that of existing data. `None` if there is no evidence of either.
fn known_version(view: &EtcdView<'_>) -> Option<Version> {
    let (set, running) = (view.stateful_set(), running_versions(view));
    view.catalog()
        .template_version(set, &view.revisions, &running)
        .filter(|_| !view.is_bootstrapping_again)
        .or_else(|| predecessor_version(view).ok()?)
}

fn predecessor_version(view: &EtcdView<'_>) -> Result<Option<Version>, SpecError> {
    match &view.state.current.predecessor {
        Some(it) => it.version(
            view.spec(),
            view.catalog(),
            target_from(view, None).requested.unwrap_or_default(),
        ),
        None => Ok(None),
    }
}

/// Refuses to create pods of a guessed version.
pub(crate) fn check_version(view: &EtcdView<'_>, progress: &mut Progress) {
    let releases = &view.context.releases;
    let is_guess = |requested: Option<Version>| {
        let is_decided = view.catalog().custom.is_some() || view.is_bootstrapping_again;
        !is_decided && requested.is_none_or(|it| it > releases.next.0)
    };
    let set = &view.observed.objects.set;
    let why = match (known_version(view), version_target(view).requested, set) {
        (Some(_), Err(problem), _) => return progress.spec_errors.push(problem),
        (None, Err(problem), _) => problem.with_remedy(),
        (None, Ok(requested), Some(set)) if is_guess(requested) => {
            releases.unknown(set).to_string()
        }
        (None, Ok(_), None) => match predecessor_version(view) {
            Ok(_) => return,
            Err(problem) => problem.with_remedy(),
        },
        (_, Ok(_), _) => return,
    };
    progress.refuse(view.key, [why]);
}

pub(crate) fn running_versions(view: &EtcdView<'_>) -> Vec<Version> {
    let answers = view.observed.survey.etcd.answers();
    let mut versions: Vec<_> = answers.map(|(_, status)| status.version).collect();
    if versions.is_empty() {
        versions.extend(view.inherited_version);
    }
    versions
}

/// Returns the template of the update revision, as far as it is known before the spec is applied.
pub(crate) fn current_template(view: &EtcdView<'_>) -> Result<MemberTemplate, ReconcileError> {
    let known = view
        .observed
        .objects
        .update_revision()
        .and_then(|it| view.revisions.0.get(it));
    let observed = view.status().and_then(|it| it.observed_generation);
    let template = match known {
        Some(member_template) => member_template.template.clone(),
        // After a takeover, the StatefulSet matches the spec only if this generation was reconciled.
        None if observed == view.desired.etcd.metadata.generation => {
            view.revisions.template_hash(&view.template_spec())?
        }
        None => TemplateHash("unknown".to_owned()),
    };
    Ok(MemberTemplate {
        version: template_version(view),
        template,
    })
}

/// Returns the target of the next rolling update.
pub(crate) fn next_version(view: &EtcdView<'_>, record: &Record) -> Version {
    view.catalog()
        .next_version(template_version(view), target_version(view), record)
}

/// Returns what the rollout permits for this Etcd.
pub(crate) fn permit(view: &EtcdView<'_>, record: &Record) -> Permit {
    let rollout = view
        .context
        .rollout
        .as_ref()
        .filter(|it| it.governs(&view.desired.etcd));
    rollout.map_or(Permit::Roll, |it| {
        // The rollout reads `status.upgrade` of all Etcds. Without it, waves and limits would not hold.
        let turn = if view.state.is_hidden_from_status() {
            Turn::Later
        } else {
            it.turn(view.key)
        };
        turn.permit(record, template_version(view), next_version(view, record))
    })
}

/// Returns the target version, if the Etcd is waiting for its turn in the rollout.
pub(crate) fn pending_version(view: &EtcdView<'_>) -> Option<Version> {
    let record = view.current_record().ok()?;
    (permit(view, &record) != Permit::Roll).then(|| target_version(view))
}

/// Returns whether an approved version change is unfinished and is not waiting for its turn in a rollout.
pub(crate) fn is_changing_version(view: &EtcdView<'_>) -> bool {
    let is_unfinished = |it: Record| it.phase != Phase::Done && it.direction() != Direction::Same;
    let differs = template_version(view) != target_version(view);
    view.spec().running() > 0
        && pending_version(view).is_none()
        && (differs || view.current_record().is_ok_and(is_unfinished))
}

/// An Etcd starts over if no member ever ran, because the image cannot be pulled, and its version is no
/// longer offered. The engine cannot correct such a mistyped tag: its preflight needs running members.
pub(crate) async fn has_bootstrap_failed(view: &EtcdView<'_>) -> Result<bool, ApiError> {
    let pods = &view.observed.objects.pods;
    let is_stuck = pods.values().any(stranded)
        && !pods.values().any(ready)
        && view.stored_record().is_none()
        && view.catalog().offered(template_version(view)).is_none();
    // The source store may need another etcd version than the one that was first specified.
    let is_restoring = view.spec().bootstrap.is_some() && !pods.values().any(ready);
    Ok((is_stuck || is_restoring) && registered_members(view.spec(), &view.leases().await?) == 0)
}
