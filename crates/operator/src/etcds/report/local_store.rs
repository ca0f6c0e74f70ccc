//! Warns about a Local backup store on a Kubernetes cluster with several nodes.

use std::sync::PoisonError;

use druid_core::operator::etcds::local_store::{
    PROBLEM, REASON, REMEDY, SeenNodes, has_local_store,
};

use crate::etcds::reconcile::Reconcile;
use crate::etcds::warning;

impl Reconcile<'_> {
    /// Publishes the Event once for each Etcd and operator process.
    pub(crate) async fn warn_about_local_store(&mut self) {
        let has_several_nodes = {
            let mut nodes = self
                .context
                .seen_nodes
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            nodes.note(self.observed.objects.pods.values());
            *nodes == SeenNodes::Several
        };
        let applies = has_several_nodes && has_local_store(&self.desired.spec);
        let was_reported = std::mem::replace(&mut self.cache.is_local_store_reported, applies);
        if applies && !was_reported {
            let (apis, message) = (&self.context.apis, format!("{PROBLEM}; {REMEDY}"));
            apis.report(
                &self.desired.etcd,
                "Backup",
                warning(true),
                REASON,
                &message,
            )
            .await;
        }
    }
}
