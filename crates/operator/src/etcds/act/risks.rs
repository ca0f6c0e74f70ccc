//! Warns about the [`druid_operator_core::etcds::risks`] of an Etcd.

use std::collections::BTreeSet;
use std::sync::PoisonError;

use druid_operator_core::etcds::risks::{RiskInputs, SeenNodes};
use druid_upgrade::problem::Diagnostic as _;

use crate::etcds::Context;
use crate::etcds::observe::view::EtcdView;

/// Publishes one Event for each risk that has not been reported, and returns the codes of all reported risks.
///
/// A code stays reported. Otherwise every restart of a member or of the operator would repeat the Event.
pub(crate) async fn warn_about_risks(context: &Context, view: &EtcdView<'_>) -> BTreeSet<String> {
    let inputs = RiskInputs {
        spec: view.spec(),
        version: Some(view.versions().target.minor),
        pods: &view.pods().collect::<Vec<_>>(),
        has_several_nodes: has_seen_several_nodes(context, view),
    };

    let mut reported = view.state.reported_risks.clone();
    for risk in inputs.risks() {
        let code = risk.code();
        if !reported.contains(code)
            && context
                .apis
                .warn(view.etcd, "Reconcile", code, &risk.with_remedy())
                .await
        {
            reported.insert(code.to_owned());
        }
    }
    reported
}

fn has_seen_several_nodes(context: &Context, view: &EtcdView<'_>) -> bool {
    let nodes = context.seen_nodes.lock();
    let mut nodes = nodes.unwrap_or_else(PoisonError::into_inner);
    nodes.note(view.pods());
    *nodes == SeenNodes::Several
}
