//! The member Lease annotations of a cluster that two Etcds share during a move.
//!
//! The source's configuration does not name the target's members, and the target may run in another Kubernetes cluster.
//! Without these annotations, a source member that loses its volume would restore its outdated backup as a second
//! cluster.

use std::collections::BTreeMap;

use druid_etcd_format::data_dir::ClusterId;
use druid_upgrade::etcd::member::MemberName;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::membership::Listed;

/// The annotation that marks a member of a source whose move has finished. The member never starts again.
pub const RETIRED: &str = "druid.gardener.cloud/retired";

/// An annotation that holds a [`Shared`] as JSON. Each has one writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The sidecar derives it from member lists that a quorum has confirmed.
    Observed,
    /// The operator sets it before the first member of the other Etcd starts.
    Announced,
}

/// The part of a cluster that belongs to another Etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Shared {
    /// The cluster ID, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    pub members: Vec<ForeignMember>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ForeignMember {
    pub name: MemberName,
    #[serde(default)]
    pub peer_urls: Vec<String>,
    #[serde(default)]
    pub client_urls: Vec<String>,
}

/// What a starting member knows about a move, from its Lease and its volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sharing {
    pub shared: Option<Shared>,
    pub is_retired: bool,
    /// See [`VolumeRecord::is_rejoining`].
    pub is_rejoining: bool,
    /// Why the Lease cannot be read. Never set for a static pod, whose API server may depend on this etcd.
    pub unknown: Option<String>,
}

/// The copy on the member's volume, which outlasts a recreated Lease and an outage of the API server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeRecord {
    pub shared: Shared,
    /// Whether the member has removed itself in order to rejoin, as opposed to being removed by the end of the move.
    pub is_rejoining: bool,
}

impl Sharing {
    pub fn of_lease(lease: &Value) -> Self {
        Self {
            shared: Shared::of_lease(lease),
            is_retired: !lease["metadata"]["annotations"][RETIRED].is_null(),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn with_record(mut self, record: Option<VolumeRecord>) -> Self {
        if let Some(record) = record {
            self.shared = Some(self.shared.unwrap_or_default().union(record.shared));
            self.is_rejoining = record.is_rejoining;
        }
        self
    }
}

impl Mark {
    pub const fn annotation(self) -> &'static str {
        match self {
            Self::Observed => "druid.gardener.cloud/shared",
            Self::Announced => "druid.gardener.cloud/shared-announced",
        }
    }

    /// An invalid value still means that the cluster is shared, with unknown members.
    pub fn read(self, annotations: &BTreeMap<String, String>) -> Option<Shared> {
        let value = annotations.get(self.annotation())?;
        Some(serde_json::from_str(value).unwrap_or_default())
    }

    /// Returns the merge patch that sets or removes the annotation.
    pub fn patch(self, shared: Option<&Shared>) -> Value {
        let value = shared.map(|it| json!(it).to_string());
        json!({"metadata": {"annotations": {self.annotation(): value}}})
    }
}

impl Shared {
    /// Returns the members of another Etcd in a member list. They are recognized by their names, because the mounted
    /// configuration lags behind a scale-out. A member without a name has never run, and has no data.
    pub fn observe(own: &MemberName, cluster: ClusterId, listed: &[Listed]) -> Option<Self> {
        let etcd = |name: &MemberName| name.0.rsplit_once('-').map(|(etcd, _)| etcd.to_owned());
        let foreign = listed
            .iter()
            .filter(|it| !it.name.0.is_empty() && etcd(&it.name) != etcd(own));
        let member = |it: &Listed| ForeignMember {
            name: it.name.clone(),
            peer_urls: it.peer_urls.clone(),
            client_urls: it.client_urls.clone(),
        };
        let members: Vec<_> = foreign.map(member).collect();
        (!members.is_empty()).then(|| Self {
            cluster: Some(cluster.to_string()),
            members,
        })
    }

    pub fn client_urls(&self) -> Vec<String> {
        self.members
            .iter()
            .flat_map(|it| it.client_urls.clone())
            .collect()
    }

    /// Returns the union of both marks.
    pub fn of(annotations: &BTreeMap<String, String>) -> Option<Self> {
        let marks = [Mark::Observed, Mark::Announced].into_iter();
        marks
            .filter_map(|it| it.read(annotations))
            .reduce(Self::union)
    }

    /// Returns the union of both marks of a Lease object.
    pub fn of_lease(lease: &Value) -> Option<Self> {
        let annotations = lease.pointer("/metadata/annotations")?.as_object()?.iter();
        let texts =
            annotations.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
        Self::of(&texts.collect())
    }

    /// Adds what only `other` knows.
    #[must_use]
    pub fn union(mut self, other: Self) -> Self {
        self.cluster = self.cluster.or(other.cluster);
        for member in other.members {
            if self.members.iter().all(|it| it.name != member.name) {
                self.members.push(member);
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use druid_upgrade::etcd::member::MemberId;

    use super::*;
    use crate::lease;

    fn observe(names: &[&str]) -> Option<Shared> {
        let listed = |name: &&str| Listed {
            id: MemberId(1),
            name: (*name).into(),
            peer_urls: Vec::new(),
            learner: false,
            client_urls: vec![(*name).to_owned()],
        };
        Shared::observe(
            &"main-0".into(),
            ClusterId(7),
            &names.iter().map(listed).collect::<Vec<_>>(),
        )
    }

    #[test]
    fn only_members_of_another_etcd_are_foreign() {
        assert_eq!(observe(&["main-0", "main-4", ""]), None);
        let foreign = ["next-0", "main-2-0", "new-main-0", "infra"];
        assert_eq!(observe(&foreign).unwrap().client_urls(), foreign);
    }

    /// The sidecar also builds without the API types, so it cannot import the name.
    #[cfg(feature = "kubernetes")]
    #[test]
    fn operator_uses_the_same_retirement_annotation() {
        assert_eq!(RETIRED, druid_api::names::RETIRED);
    }

    #[test]
    fn either_mark_or_the_volume_makes_the_cluster_shared() {
        let mut lease = Mark::Observed.patch(None);
        assert_eq!(
            Sharing::of_lease(&lease).with_record(None),
            Sharing::default()
        );
        lease::annotate(
            &mut lease,
            &Mark::Announced.patch(observe(&["b-0"]).as_ref()),
        );
        assert_eq!(Shared::of_lease(&lease), observe(&["b-0"]));
        let record = VolumeRecord {
            shared: observe(&["b-0", "b-1"]).unwrap(),
            is_rejoining: false,
        };
        assert_eq!(
            Sharing::of_lease(&lease).with_record(Some(record)).shared,
            observe(&["b-0", "b-1"])
        );
        lease["metadata"]["annotations"][Mark::Announced.annotation()] = "?".into();
        assert_eq!(Shared::of_lease(&lease), Some(Shared::default()));
    }
}
