//! Decides which member template the StatefulSet's revisions stand for.

use druid_operator_core::etcds::RevisionHistory;
use druid_operator_core::spec_approval::is_reconcile_requested;

use crate::etcds::observe::objects::revision;
use crate::etcds::observe::versions::running_versions;
use crate::etcds::observe::view::EtcdView;

/// Returns the first history of a cluster that is taken over, or `None` if there is nothing to adopt.
pub(crate) fn adopted_revisions(view: &EtcdView<'_>) -> Option<RevisionHistory> {
    let newest = view.observed.objects.update_revision()?;
    if !view.revisions.is_empty() || view.observed.objects.pods.is_empty() {
        return None;
    }

    let mut template = view.template.clone();
    let running = running_versions(view.observed, view.desired.evidence);
    if let Some(latest) = running.into_iter().max() {
        template.version = latest;
    }

    let mut revisions = view.revisions.clone();
    revisions.note(newest, template, view.pods().filter_map(revision));
    Some(revisions)
}

/// Returns whether the members must restart although the spec is unchanged: after `kubectl rollout restart`, and on a
/// requested reconcile if a pod lacks images or placement that the StatefulSet has. Without a request, a change of the
/// StatefulSet restarts no member.
pub(crate) fn is_restart_requested(view: &EtcdView<'_>) -> bool {
    let newest = view.observed.objects.update_revision();
    let Some((newest, template)) = newest.zip(view.pod_template()) else {
        return false;
    };

    let pod_revisions = view.pods().filter_map(revision);
    let has_approved_changes = is_reconcile_requested(view.etcd)
        && view
            .revisions
            .hides_changes(newest, &view.state.pod_specs, pod_revisions);
    has_approved_changes
        || view
            .pods()
            .any(|pod| view.revisions.hides_restart_request(newest, template, pod))
}
