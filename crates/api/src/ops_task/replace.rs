//! The config and the result of a member replacement.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use super::quarter_of_an_hour;
use crate::number::Int32;

/// Removes a member from the cluster, deletes its pod and PVC, and waits until a new member has joined.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplaceMember {
    /// Name of the member's pod, such as `main-1`. The member name is accepted too.
    #[schemars(length(min = 1, max = 253))]
    pub member: String,
    /// Timeout of the entire replacement, in seconds. The operator adds two minutes per GiB of database and member.
    #[serde(default = "quarter_of_an_hour")]
    #[schemars(range(min = 10))]
    pub timeout_seconds: Int32,
}

/// The member that is replaced. The old IDs are recorded before anything changes.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplacementResult {
    /// Name of the member.
    pub member: String,
    /// ID of the old member, in hexadecimal. Absent if it was not in the member list.
    #[serde(rename = "oldMemberID")]
    pub old_member_id: Option<String>,
    /// UID of the old pod.
    #[serde(rename = "oldPodUID")]
    pub old_pod_uid: Option<String>,
    /// UID of the old PVC. The task deletes no other PVC.
    #[serde(rename = "oldClaimUID")]
    pub old_claim_uid: Option<String>,
    /// ID of the new member, once it votes and has the same data as the others.
    #[serde(rename = "newMemberID")]
    pub new_member_id: Option<String>,
    /// Whether the old PVC is still in use, because the operator may not delete PVCs.
    pub volume_kept: Option<bool>,
    /// Member that keeps the new member from joining. The join follows automatically when that ends.
    pub join_blocked_by: Option<String>,
}
