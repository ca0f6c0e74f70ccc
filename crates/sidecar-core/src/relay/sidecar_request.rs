//! The requests that the operator makes to a sidecar itself, over either transport.

use druid_util::routes::SidecarRoute;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::recovery::test_restore::RestoreTarget;

/// A relayed `/snapshot/latest` lists the oldest deltas of the chain, up to this many. A shorter chain is safe:
/// maintenance then compacts less history.
const MAX_DELTAS: usize = 400;
/// The fields of a delta that the operator reads.
const DELTA_FIELDS: [&str; 5] = [
    "snapName",
    "startRevision",
    "lastRevision",
    "createdOn",
    "sizeBytes",
];

/// An allow-list of the sidecar's routes. None of them returns a key, a value or a credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum SidecarRequest {
    /// Whether its member is the leader.
    Health,
    /// What the member's data directory contains.
    MemberFiles,
    /// etcd's configuration, as it is mounted from the `ConfigMap`.
    MountedConfig,
    /// Verifies this snapshot. Without a name, the answer shows whether the sidecar can verify snapshots.
    Verify(Option<String>),
    /// Takes a full snapshot.
    FullSnapshot {
        /// Whether the snapshot is marked as the cluster's final snapshot.
        is_final: bool,
    },
    /// Takes a delta snapshot.
    DeltaSnapshot,
    /// The newest full snapshot and the deltas after it.
    LatestSnapshots,
    /// Runs a test restore.
    Restorable,
    /// Runs a test restore to a chosen point.
    RestorableTo(RestoreTarget),
    /// Builds the data directory for a chosen point.
    PrepareRestore(RestoreTarget),
    /// The member's free space and quota.
    Capacity,
    /// Runs a test restore, and compares the result with the member.
    RestoreTest,
}

/// The HTTP answer to a relayed [`SidecarRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SidecarReply {
    pub status: u16,
    pub body: String,
    /// The error code that a direct response has in a header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
}

impl SidecarRequest {
    /// The path and query of the route.
    pub fn path(&self) -> String {
        match self.query() {
            Some(query) => format!("{}?{query}", self.route()),
            None => self.route().to_string(),
        }
    }

    fn route(&self) -> SidecarRoute {
        match self {
            Self::Health => SidecarRoute::Health,
            Self::MemberFiles => SidecarRoute::MemberFiles,
            Self::MountedConfig => SidecarRoute::MountedConfig,
            Self::Verify(_) => SidecarRoute::VerifySnapshot,
            Self::FullSnapshot { .. } => SidecarRoute::FullSnapshot,
            Self::DeltaSnapshot => SidecarRoute::DeltaSnapshot,
            Self::LatestSnapshots => SidecarRoute::LatestSnapshots,
            Self::Restorable => SidecarRoute::Restorable,
            Self::RestorableTo(_) => SidecarRoute::RestorablePoint,
            Self::PrepareRestore(_) => SidecarRoute::PrepareRestore,
            Self::Capacity => SidecarRoute::Capacity,
            Self::RestoreTest => SidecarRoute::RestoreTest,
        }
    }

    fn query(&self) -> Option<String> {
        match self {
            Self::Verify(Some(name)) => Some(format!("name={name}")),
            Self::FullSnapshot { is_final: true } => Some("final=true".to_owned()),
            Self::RestorableTo(target) | Self::PrepareRestore(target) => Some(target.query()),

            Self::Health
            | Self::MemberFiles
            | Self::MountedConfig
            | Self::Verify(None)
            | Self::FullSnapshot { is_final: false }
            | Self::DeltaSnapshot
            | Self::LatestSnapshots
            | Self::Restorable
            | Self::Capacity
            | Self::RestoreTest => None,
        }
    }

    /// Whether the request writes to the backup store.
    pub fn is_mutating(&self) -> bool {
        matches!(self, Self::FullSnapshot { .. } | Self::DeltaSnapshot)
    }

    /// The answer to this request, shortened to fit into a Lease.
    pub fn reply(&self, status: u16, body: &[u8]) -> SidecarReply {
        let shortened = (*self == Self::LatestSnapshots).then(|| shorten_chain(body));
        let body = shortened
            .flatten()
            .unwrap_or_else(|| String::from_utf8_lossy(body).into_owned());
        SidecarReply {
            status,
            body,
            code: None,
        }
    }
}

fn shorten_chain(body: &[u8]) -> Option<String> {
    let mut latest: Value = serde_json::from_slice(body).ok()?;
    let deltas = latest.get_mut("deltaSnapshots")?.as_array_mut()?;
    deltas.truncate(MAX_DELTAS);
    for delta in deltas.iter_mut().filter_map(Value::as_object_mut) {
        delta.retain(|field, _| DELTA_FIELDS.contains(&field.as_str()));
    }
    Some(latest.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn code_is_an_optional_field_of_a_reply() {
        let released = json!({ "status": 422, "body": "why" });
        let mut reply = SidecarReply::deserialize(&released).unwrap();
        assert_eq!(json!(reply), released);

        reply.code = Some("BackupEmpty".to_owned());
        assert_eq!(
            json!(reply),
            json!({ "status": 422, "body": "why", "code": "BackupEmpty" })
        );
    }
}
