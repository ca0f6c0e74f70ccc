//! Summarizes a reconcile for `status.lastOperation`.

use druid_api::{self as api, names};
use druid_operator_core::etcds::ready;
use druid_operator_core::pod_blocker::PodBlocker;
use druid_operator_core::render::SpecError;
use druid_operator_core::status::operation::{Code, Component, Failure, Outcome};
use druid_operator_core::tls::peer_stage::PeerStage;
use druid_upgrade::problem::Diagnostic as _;

use crate::etcds::error::forbidden;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::etcds::plan::version::pending_version;

/// Returns the outcome for `status.lastOperation`.
pub(crate) fn outcome(view: &EtcdView<'_>, progress: Progress<'_>) -> Outcome {
    let denied = view.settings.permissions.missing(&view.key.namespace);
    let denied = denied
        .into_iter()
        .map(forbidden)
        .chain(progress.conflict.cloned());
    let mut spec_errors = failures(spec_errors(view, progress))
        .chain(denied)
        .peekable();
    let outcome = match progress.waiting_for() {
        Some(event) if !progress.is_blocked() => Outcome::Waiting(event.message().to_owned()),
        Some(_) | None => {
            let failures = progress.failures().cloned().collect();
            Outcome::reconciled(
                failures,
                progress.update.summary.as_ref(),
                pending_work(view, progress),
            )
        }
    };
    let approved = view.spec().suspended || view.desired.newest && view.desired.applies;
    match outcome {
        Outcome::Failed(mut all) => {
            all.extend(spec_errors);
            Outcome::Failed(all)
        }
        Outcome::Processing(_)
        | Outcome::Succeeded
        | Outcome::Approved(_)
        | Outcome::Waiting(_)
            if spec_errors.peek().is_some() =>
        {
            Outcome::Failed(spec_errors.collect())
        }
        Outcome::Succeeded if !approved => Outcome::Approved(unapproved_message(view)),
        Outcome::Succeeded => withheld_version(view).map_or(outcome, Outcome::Approved),
        Outcome::Processing(Some(what)) => Outcome::Processing(Some(with_denial(view, what))),
        Outcome::Waiting(what) => Outcome::Waiting(with_denial(view, what)),
        Outcome::Processing(None) | Outcome::Approved(_) => outcome,
    }
}

/// Appends why a pod is missing. To the upgrade engine, such a member only seems to start slowly.
fn with_denial(view: &EtcdView<'_>, message: String) -> String {
    let mut blockers = view.observed.pod_blockers.iter();
    match blockers.find(|(_, blocker)| matches!(blocker, PodBlocker::Denied(_))) {
        Some((pod, denial)) => format!("{message}; {pod}: {denial}"),
        None => message,
    }
}

/// Returns the parts of the spec that cannot be applied.
pub(crate) fn spec_errors<'a>(
    view: &'a EtcdView<'_>,
    progress: Progress<'a>,
) -> impl Iterator<Item = &'a SpecError> {
    view.desired.problems.iter().chain(progress.spec_errors())
}

/// Explains why the members do not get the configured etcd version, with the remedy.
fn withheld_version(view: &EtcdView<'_>) -> Option<String> {
    if let Some(version) = pending_version(view).filter(|_| view.is_state_hidden) {
        return Some(format!(
            "the rollout of etcd {version} needs druid's CRDs: install them, or remove `rollout` from the \
             operator's configuration"
        ));
    }
    let version = view.versions().unapproved()?;
    let (name, value) = (names::OPERATION, names::OPERATION_RECONCILE);
    Some(format!(
        "the change to etcd {version} waits for the annotation {name}={value}"
    ))
}

/// Returns the message for an unapproved spec change.
pub(crate) fn unapproved_message(view: &EtcdView<'_>) -> String {
    let generation = view.etcd.metadata.generation.unwrap_or_default();
    let (name, value) = (names::OPERATION, names::OPERATION_RECONCILE);
    format!(
        "generation {generation} of the spec is not approved; annotate the Etcd with {name}={value}"
    )
}

/// Describes why the pods do not match the spec yet.
fn pending_work(view: &EtcdView<'_>, progress: Progress<'_>) -> Option<String> {
    if let Some(scale_in) = &progress.scale_in.status {
        return Some(scale_in.to_string());
    }
    if let Some(deferred) = progress.deferred_scale_out() {
        return Some(deferred.to_string());
    }
    if let Some(what) = &progress.sync.pending_check {
        return Some(what.clone());
    }
    let wanted = usize::from(view.spec().replicas);
    if !view.spec().has_pods() || wanted == 0 {
        return None;
    }
    if view.spec().bootstrap.is_some() {
        return Some("the first member has not restored the source store yet".to_owned());
    }
    let ready = view.pods().filter(|it| ready(it)).count();
    if ready < wanted {
        return Some(format!("{ready} of {wanted} members are ready"));
    }
    // Whether members must restart is known only after the StatefulSet controller has observed the template.
    if view.observed.objects.update_revision().is_none() {
        return Some("the pod template has just changed".to_owned());
    }
    if PeerStage::of_spec(&view.desired.spec) == PeerStage::Dial {
        return Some("peer TLS is being switched, which takes two rolling updates".to_owned());
    }
    let old = view.templates_of_pods().filter(|it| it != view.template);
    let old = if view.spec().suspended {
        0
    } else {
        old.count()
    };
    (old > 0).then(|| format!("{old} of {wanted} members are not yet updated"))
}

pub(crate) fn failures<'a>(
    problems: impl IntoIterator<Item = &'a SpecError>,
) -> impl Iterator<Item = Failure> {
    problems.into_iter().map(|problem| Failure {
        code: Code::Sync(Component::StatefulSet),
        message: problem.field().to_owned(),
        cause: problem.with_remedy(),
    })
}

pub(crate) fn run_id(etcd: &api::Etcd) -> String {
    let metadata = &etcd.metadata;
    let uid = metadata.uid.as_deref().unwrap_or_default();
    format!("{uid}-{}", metadata.generation.unwrap_or_default())
}
