//! Simulates the sidecars' Lease renewals.

use std::sync::Arc;

use futures_util::stream::{self, StreamExt as _};
use http::Method;
use kube::Client;
use serde_json::json;
use tokio::sync::Semaphore;

use super::cluster::{Clusters, MemberRef};
use super::etcd::member_id;
use super::objects::Objects;
use super::{AT_ONCE, FleetError};
use crate::demo::now;

pub(crate) struct Leases {
    client: Client,
    clusters: Arc<Clusters>,
}

impl Leases {
    pub(super) fn new(client: &Client, clusters: &Arc<Clusters>) -> Self {
        Self {
            client: client.clone(),
            clusters: Arc::clone(clusters),
        }
    }

    /// Renews the Lease of every running member once.
    pub(crate) async fn renew(&self) {
        let (permits, clusters) = (&Arc::new(Semaphore::new(AT_ONCE)), &self.clusters);
        let size = clusters.size;
        let members = (0..size.etcds)
            .flat_map(|etcd| (0..size.members).map(move |ordinal| MemberRef { etcd, ordinal }));
        let members = members.filter(|it| clusters.get(it.etcd).members[it.ordinal].up);
        let each = |member: MemberRef| async move {
            let api = Objects::of(&self.client, member.etcd, permits);
            if let Err(error) = renew(&api, clusters, member).await {
                clusters.broke(format!("cannot renew the Lease of {member:?}: {error}"));
            }
        };
        let members = stream::iter(members);
        members.for_each_concurrent(AT_ONCE, each).await;
    }
}

/// Returns whether the Lease exists.
pub(super) async fn renew(
    api: &Objects,
    clusters: &Clusters,
    MemberRef { etcd, ordinal }: MemberRef,
) -> Result<bool, FleetError> {
    let leads = clusters.get(etcd).leader == ordinal;
    let role = if leads { "Leader" } else { "Member" };
    let (id, cluster) = (member_id(etcd, ordinal), member_id(etcd, 0));
    let patch = json!({ "spec": {
        "holderIdentity": format!("{id:x}:{cluster:x}:{role}"),
        "renewTime": format!("{:.6}", now()),
    } });
    let (group, path) = (
        "/apis/coordination.k8s.io/v1",
        format!("leases/e{etcd}-{ordinal}"),
    );
    Ok(!api
        .send(Method::PATCH, group, &path, &patch)
        .await?
        .is_null())
}
