//! Members outside the Etcd's pods: members of a cluster that the Etcd joins, and externally managed members.

use druid_api::conditions::{Kind, find};
use druid_api::{Condition, Etcd, ExternalAddresses, JoinedMember};

use super::problem::SpecError;
use super::reader::Reader;

/// The cluster that an Etcd joins (`bootstrapWithExistingCluster`). Empty if there is none, or once all of its members
/// are removed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Source {
    pub client_endpoints: Vec<String>,
    /// The source members that the spec lists.
    pub kept: Vec<JoinedMember>,
    /// The source members that the spec no longer lists and that await removal.
    pub dropped: Vec<JoinedMember>,
}

impl Source {
    pub fn of(etcd: &Etcd) -> Self {
        let asked = etcd
            .spec
            .etcd
            .bootstrap_with_existing_cluster
            .clone()
            .unwrap_or_default();
        let kept = asked.members.into_iter().map(|it| JoinedMember {
            name: it.name,
            peer_urls: it.peer_urls,
        });
        let kept: Vec<_> = kept.collect();
        let joined = etcd
            .status
            .iter()
            .flat_map(|it| &it.bootstrap_with_existing_cluster);
        let dropped = joined
            .flat_map(|it| &it.members)
            .filter(|it| kept.iter().all(|kept| kept.name != it.name));
        Self {
            client_endpoints: asked.client_endpoints,
            dropped: dropped.cloned().collect(),
            kept,
        }
    }

    pub fn members(&self) -> impl Iterator<Item = &JoinedMember> {
        self.kept.iter().chain(&self.dropped)
    }

    pub fn is_empty(&self) -> bool {
        self.members().next().is_none()
    }
}

pub(super) fn source(etcd: &Etcd, reader: &mut Reader) -> Source {
    let source = Source::of(etcd);
    let joined = etcd
        .status
        .as_ref()
        .and_then(|it| find(it, Kind::BootstrappedWithExistingCluster));
    // Members without data would bootstrap a separate cluster, and the source members to remove would be unknown.
    if source.kept.is_empty() && joined.is_some_and(Condition::is_false) {
        reader.add(SpecError::JoinUnfinished);
    }
    source
}

/// Validates the addresses of externally managed members.
pub(super) fn addresses(etcd: &Etcd, reader: &mut Reader) -> Vec<String> {
    let Some(ExternalAddresses { field, addresses }) = etcd.spec.external_addresses() else {
        return Vec::new();
    };
    // Each address becomes part of a Lease name.
    let fits = |it: &String| {
        !it.is_empty()
            && it
                .bytes()
                .all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-'))
    };
    if addresses.is_empty() || !addresses.iter().all(fits) {
        reader.add(SpecError::Addresses { field });
    }
    if etcd.spec.etcd.bootstrap_with_existing_cluster.is_some() {
        reader.add(SpecError::ExternalMembers);
    }
    addresses.to_vec()
}
