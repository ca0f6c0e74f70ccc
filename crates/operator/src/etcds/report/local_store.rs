//! Warns about a Local backup store on a Kubernetes cluster with several nodes.

use std::sync::PoisonError;

use druid_operator_core::etcds::local_store::{
    PROBLEM, REASON, REMEDY, SeenNodes, has_local_store,
};

use crate::etcds::observe::view::EtcdView;

/// Publishes the Event once for each Etcd. Returns whether its current Local store has been reported.
pub(crate) async fn warn_about_local_store(view: &EtcdView<'_>) -> bool {
    let has_several_nodes = {
        let mut nodes = view
            .context
            .seen_nodes
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        nodes.note(view.pods());
        *nodes == SeenNodes::Several
    };
    if !has_local_store(&view.desired.spec) {
        return false;
    }

    // A restarted operator may not have seen the second node yet, so only another store resets this.
    let was_reported = view.state.current.is_local_store_reported;
    if was_reported || !has_several_nodes {
        return was_reported;
    }

    let message = format!("{PROBLEM}; {REMEDY}");
    view.warn("Backup", REASON, &message).await
}
