//! What a data directory records about its cluster. The operator's volume check reads it as JSON.

use druid_upgrade::etcd::version::Minor;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DataSummary {
    /// The later of the cluster version and the storage version. A restored database has neither until etcd starts.
    pub version: Option<Minor>,
    /// The names of the members. Empty if the database is missing or corrupt.
    pub members: Vec<String>,
    /// The peer URLs of all members.
    pub peer_urls: Vec<String>,
    /// The version of the etcd binary in the image that has read the directory.
    pub binary_version: Option<Minor>,
}
