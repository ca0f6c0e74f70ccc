//! Keeps outdated Kubernetes objects from starting etcd on a volume that does not match them.
//!
//! A backup tool can restore a StatefulSet that predates an upgrade or a scale-out. Its pods start before the operator can
//! check anything. All members would change their minor version at once, without a preflight or a snapshot. A single member
//! could also restore a backup, although its peers' volumes have later writes.
//!
//! To a pod, that start looks like the first restart of a regular rollback. The member Lease shows the difference, because a
//! restored object has a new UID. While etcd runs, the volume records the UID of its Lease. With any other Lease, the pod
//! must match the data.

use std::fmt;

use druid_etcd_format::data_dir::summary::DataSummary;
use druid_upgrade::etcd::version::Minor;
use serde_json::Value;

/// The annotation of a member Lease that skips the comparison.
pub const SKIP_VOLUME_CHECK: &str = "druid.gardener.cloud/skip-volume-check";

/// What the API server reports about the member Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseIdentity {
    Uid(String),
    /// The Lease does not exist, or the pod may not read it. A backup tool restores pods before Leases and Roles.
    Missing,
    /// The API server does not respond, and may depend on this etcd.
    Unavailable,
    /// The user accepts any difference between the pod and the data.
    CheckSkipped,
}

impl LeaseIdentity {
    pub fn from_lease(lease: &Value) -> Self {
        if lease["metadata"]["annotations"][SKIP_VOLUME_CHECK].is_string() {
            return Self::CheckSkipped;
        }
        lease_uid(lease).map_or(Self::Unavailable, |uid| Self::Uid(uid.to_owned()))
    }

    /// Returns whether the member last ran with another Lease, whose UID the volume has `recorded`.
    pub fn replaces(&self, recorded: &str) -> bool {
        match self {
            Self::Uid(uid) => uid != recorded,
            Self::Missing => true,
            Self::Unavailable | Self::CheckSkipped => false,
        }
    }
}

pub fn lease_uid(lease: &Value) -> Option<&str> {
    lease["metadata"]["uid"].as_str()
}

/// How a pod differs from the data on its volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mismatch {
    Version {
        data: Minor,
        image: Minor,
    },
    /// The pod is configured as a single member, but the data has this many.
    Members(usize),
}

impl Mismatch {
    pub fn find(data: &DataSummary, has_peers: bool) -> Option<Self> {
        let data_version = data.version.filter(|version| version.is_decided());
        if let Some((data, image)) = data_version.zip(data.binary_version)
            && data != image
        {
            return Some(Self::Version { data, image });
        }

        // A member with peers never restores a backup by itself, so a wrong number of peers loses nothing.
        let members = data.members.len();
        (!has_peers && members > 1).then_some(Self::Members(members))
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version { data, image } => {
                write!(
                    f,
                    "the volume has data of etcd {data}, but the pod has etcd {image}"
                )
            }
            Self::Members(members) => write!(
                f,
                "the volume belongs to a cluster of {members} members, but the pod is configured as a single member"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_another_or_a_missing_lease_replaces_the_recorded_lease() {
        let lease = |metadata| LeaseIdentity::from_lease(&json!({ "metadata": metadata }));
        let skipped = json!({ "uid": "new", "annotations": { SKIP_VOLUME_CHECK: "true" } });

        assert!(lease(json!({ "uid": "new" })).replaces("old"));
        assert!(LeaseIdentity::Missing.replaces("old"));
        assert!(!lease(json!({ "uid": "old" })).replaces("old"));
        assert!(!lease(skipped).replaces("old"));
        assert!(!LeaseIdentity::Unavailable.replaces("old"));
    }

    #[test]
    fn versions_differ_only_if_both_are_known() {
        let minor = |number: Option<u16>| number.map(|number| Minor::new(3, number));
        for (data, image, differs) in [
            (Some(5), Some(4), true),
            (Some(4), Some(6), true),
            (Some(5), Some(5), false),
            (Some(0), Some(5), false),
            (None, Some(5), false),
            (Some(5), None, false),
        ] {
            let summary = DataSummary {
                version: minor(data),
                binary_version: minor(image),
                ..DataSummary::default()
            };
            let mismatch = Mismatch::find(&summary, true);
            assert_eq!(mismatch.is_some(), differs, "{data:?} {image:?}");
        }
    }

    #[cfg(feature = "kubernetes")]
    #[test]
    fn the_lease_and_the_etcd_use_the_same_annotation() {
        assert_eq!(SKIP_VOLUME_CHECK, druid_api::names::SKIP_VOLUME_CHECK);
    }
}
