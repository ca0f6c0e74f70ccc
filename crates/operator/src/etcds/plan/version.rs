//! Derives the member template and the rollout's permit from the resolved [`Versions`].

use druid_api::Etcd;
use druid_operator_core::etcds::state::State;
use druid_operator_core::etcds::version::Versions;
use druid_operator_core::etcds::{RevisionHistory, ready, stranded};
use druid_operator_core::rollout::{Permit, Turn};
use druid_upgrade::Record;
use druid_upgrade::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_upgrade::etcd::version::Version;

use crate::etcds::observe::objects::ClusterObjects;
use crate::etcds::observe::versions::{VersionFacts, catalog, stored_record};
use crate::etcds::observe::view::EtcdView;

/// Returns the template of the update revision, as far as it is known before the spec is applied.
pub(crate) fn current_template(
    etcd: &Etcd,
    objects: &ClusterObjects,
    state: &State,
    revisions: &RevisionHistory,
    versions: &Versions,
) -> Result<MemberTemplate, serde_json::Error> {
    let update_revision = objects.update_revision();
    let template = match update_revision.and_then(|revision| revisions.0.get(revision)) {
        Some(recorded) => recorded.template.clone(),
        // After a takeover, the StatefulSet matches the spec only if this generation was reconciled.
        None if etcd.is_spec_observed() => {
            revisions.template_hash(&state.tls.template_spec(etcd))?
        }
        None => TemplateHash("unknown".to_owned()),
    };
    Ok(MemberTemplate {
        version: versions.template,
        template,
    })
}

/// Returns whether the Etcd starts over with the requested version, provided that no member ever ran. The engine
/// cannot change the version of such an Etcd, because its preflight needs running members.
pub(crate) fn may_bootstrap_again(facts: &VersionFacts<'_>, template: Version) -> bool {
    let pods = &facts.observed.objects.pods;
    if pods.values().any(ready) {
        return false;
    }

    let catalog = catalog(facts.settings, facts.spec, facts.state);
    let has_mistyped_tag = pods.values().any(stranded)
        && stored_record(facts.etcd).is_none()
        && catalog.offered(template).is_none();
    // The source store may need another etcd version than the one that was first specified.
    let is_restoring = facts.spec.bootstrap.is_some();
    has_mistyped_tag || is_restoring
}

/// Returns whether the members have reported another version since the reconcile was planned. The engine must not act on
/// that observation, because the version is no longer corrected once a version change has begun.
pub(crate) fn is_template_mislabeled(view: &EtcdView<'_>) -> bool {
    let reported = view.versions().reported;
    reported.is_some_and(|version| version != view.template.version)
}

/// Returns what the rollout permits for this Etcd.
pub(crate) fn permit(view: &EtcdView<'_>, record: &Record) -> Permit {
    let rollout = view.settings.rollout.as_ref();
    let Some(rollout) = rollout.filter(|rollout| rollout.governs(view.etcd)) else {
        return Permit::Roll;
    };

    // The rollout reads `status.upgrade` of all Etcds. Without it, waves and limits would not hold.
    let turn = if view.is_state_hidden {
        Turn::Later
    } else {
        rollout.turn(view.key)
    };
    let versions = view.versions();
    turn.permit(record, versions.template, versions.next())
}

/// Returns the target version, if the Etcd is waiting for its turn in the rollout.
pub(crate) fn pending_version(view: &EtcdView<'_>) -> Option<Version> {
    let record = view.current_record().ok()?;
    (permit(view, &record) != Permit::Roll).then(|| view.versions().target)
}

/// Returns whether an approved version change is unfinished and is not waiting for its turn in a rollout.
pub(crate) fn is_changing_version(view: &EtcdView<'_>) -> bool {
    view.spec().running() > 0 && pending_version(view).is_none() && !view.versions().path.is_empty()
}
