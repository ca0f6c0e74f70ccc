//! Reads the version and the members of the cluster that wrote a data directory.

use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::NewMember;
use druid_etcd_format::data_dir::members::member;
use druid_etcd_format::data_dir::summary::DataSummary;
use druid_upgrade::etcd::member::MemberId;

use super::database::{Depth, read_members};
use super::inspect::unless_corrupt;
use super::{DataDir, DataDirError};

/// What is readable of the cluster whose data a restore replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredCluster {
    pub members: Vec<NewMember>,
    /// The member that owns the directory.
    pub own: Option<MemberId>,
    pub revision: Option<Revision>,
}

impl DataDir {
    /// Omits whatever is missing, corrupt or unreadable, because that is a common reason for a restore.
    pub fn stored_cluster(&self) -> StoredCluster {
        let database = self.read_database(Depth::LastRow).unwrap_or_default();
        StoredCluster {
            members: read_members(&self.database(), member).unwrap_or_default(),
            own: self.owner().unwrap_or_default().map(|(member, _)| member),
            revision: database.map(|database| database.revision),
        }
    }

    /// Reads the database without locking or modifying it.
    pub fn summary(&self) -> Result<DataSummary, DataDirError> {
        let ready = super::database_of(&self.beside(super::swap::READY));
        let path = if ready.exists() && !self.is_there()? {
            ready
        } else {
            self.database()
        };
        let summary = unless_corrupt(|| {
            let database = self.read_database_at(&path, Depth::LastRow)?;
            let members = read_members(&path, member)?;
            Ok(DataSummary {
                version: database.and_then(|it| it.cluster_version.max(it.storage_version)),
                members: members.iter().map(|it| it.name.0.clone()).collect(),
                peer_urls: members.into_iter().flat_map(|it| it.peer_urls).collect(),
                binary_version: None,
            })
        });
        Ok(summary?.unwrap_or_default())
    }
}
