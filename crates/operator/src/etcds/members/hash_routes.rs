//! Routes hashes to the members' sidecars, which compute them without blocking etcd.

use druid_etcd::hashing::MIN_OFFLOADED_BYTES;
use druid_operator_core::ops_task::Sidecar;
use druid_operator_core::render::Spec;
use druid_upgrade::etcd::cluster::ClusterState;
use druid_upgrade::etcd::member::MemberName;

use crate::relay::MemberClient;
use crate::sidecar_client::{self, SidecarClient, Sidecars};

/// Locates the sidecars of one Etcd.
#[derive(Clone)]
pub(crate) struct HashRoutes {
    client: kube::Client,
    sidecar: Sidecar,
    pods: Vec<(MemberName, String)>,
}

impl HashRoutes {
    pub(crate) fn new(client: &kube::Client, sidecar: Sidecar, spec: &Spec) -> Self {
        let pods = (0..spec.replicas).map(|it| (MemberName(spec.member(it)), spec.pod(it)));
        Self {
            client: client.clone(),
            sidecar,
            pods: pods.collect(),
        }
    }

    /// Changes the clients of this Etcd's members. A relayed call already runs in the sidecar.
    pub(crate) async fn apply(
        &self,
        members: &mut [(MemberName, MemberClient)],
        seen: &ClusterState,
    ) {
        let is_small = seen.database_bytes() < Some(MIN_OFFLOADED_BYTES);
        if is_small || members.iter().all(|(_, it)| it.relay.is_some()) {
            return;
        }
        let mut sidecars = match sidecar_client::all(&self.client, &Sidecars::pods(), &self.sidecar)
            .await
        {
            Ok(sidecars) => sidecars,
            Err(error) => {
                return tracing::warn!(%error, "cannot locate the sidecars; etcd computes the hashes");
            }
        };
        for (name, member) in members {
            let pod = self.pods.iter().find(|it| it.0 == *name);
            match pod.and_then(|(_, pod)| sidecars.remove(pod)?) {
                Some(SidecarClient::Direct { http_client, base }) => {
                    member.direct = member.direct.clone().with_sidecar(http_client, base);
                }
                Some(SidecarClient::Relayed(channel)) => member.relay = Some(channel),
                None => {}
            }
        }
    }
}
