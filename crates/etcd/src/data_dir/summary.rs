//! Reads the version and the members of the cluster that wrote a data directory.

use druid_etcd_format::data_dir::members::member;
use druid_etcd_format::data_dir::summary::DataSummary;

use super::database::{Depth, read_members};
use super::inspect::unless_corrupt;
use super::{DataDir, DataDirError};

impl DataDir {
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
