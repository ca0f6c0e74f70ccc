//! An Etcd's cluster at one moment: its objects, and what its members answer.

use std::collections::BTreeMap;

use druid_core::api::TaskSnapshot;
use druid_core::operator::render::Spec;
use druid_core::operator::status::{ClaimWarning, Lookup};
use druid_core::upgrade::SnapshotTask;

use super::Context;
use super::cache::ReconcileCache;
use super::claims::claims;
use super::cluster_objects::ClusterObjects;
use super::members::{Certificates, Clients, certificates};
use crate::etcd::observe::Survey;

/// All of it was read live: watches only say that there is something to see.
pub(super) struct ObservedCluster {
    pub(super) objects: ClusterObjects,
    /// The volumes that its pods wait for.
    pub(super) claims: Lookup<BTreeMap<String, Vec<ClaimWarning>>>,
    pub(super) certificates: Certificates,
    pub(super) survey: Survey,
    /// Whether nothing was decided by it yet, and nothing changed since.
    pub(super) fresh: bool,
    /// The task that takes the snapshot before a roll, once it was looked for.
    pub(super) snapshot_task: Option<SnapshotTask>,
    /// What that task has taken.
    pub(super) snapshot: Option<TaskSnapshot>,
}

impl ObservedCluster {
    /// Whether no member answered over the direct route, or that route is known to be blocked.
    #[allow(dead_code, reason = "the rolling update on Leases will use it")]
    pub(super) fn is_unreachable(&self) -> bool {
        self.survey.etcd.answers().next().is_none()
    }

    /// Asks the members in these objects, if there are any.
    pub(super) async fn of(
        context: &Context,
        spec: &Spec,
        objects: ClusterObjects,
        cache: &mut ReconcileCache,
    ) -> Self {
        let (apis, namespace) = (&context.apis, &spec.identity.namespace);
        let claims = claims(apis, namespace, &objects).await;
        let certificates = certificates(apis, namespace, objects.pods.values()).await;
        // Connections take much memory, so only a roll keeps them beyond one survey.
        let reached = if cache.clients.is_empty() {
            Clients::default().of(spec, &objects.pods, &certificates)
        } else {
            cache.clients.of(spec, &objects.pods, &certificates)
        };
        if let Some(gap) = &cache.write_gap {
            gap.follow(reached.members.clone());
        }
        Self {
            survey: objects.survey(&context.network, spec, &reached).await,
            objects,
            claims,
            certificates,
            fresh: true,
            snapshot_task: None,
            snapshot: None,
        }
    }
}
