//! The scan of a running member's database, which each sidecar runs for its own member.
//!
//! **Invariant:** a report names only the member whose data was scanned. The report contains the member ID, which a
//! rejoin, a restore and a replacement all change, and it counts only beside that ID. The sidecar also stores the report
//! inside the data directory, so the report outlasts a restart, and is moved aside with the data.

use druid_etcd_format::Revision;
use druid_etcd_format::scan::Findings;
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::version::{MINORS, Minor};
use druid_util::lines::excerpt;
use serde::{Deserialize, Serialize};

use super::LeaseAnnotation;

/// The report of a running member whose database is corrupt. [`crate::corruption`] reports data that a start has replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ScanReport {
    pub member: MemberId,
    /// What the scan has found. The text contains no keys or values.
    pub findings: String,
    /// A revision whose rows are lost. A full snapshot shows that loss only until etcd compacts this revision.
    pub missing_revision: Option<Revision>,
    /// The versions of etcd that may fail to start on the database.
    pub failing_versions: Vec<Minor>,
}

impl LeaseAnnotation for ScanReport {
    const NAME: &'static str = "druid.gardener.cloud/database-scan";
}

impl ScanReport {
    /// The maximum length of [`Self::findings`].
    pub const MAX_CHARS: usize = 300;

    /// Returns `None` if the database is intact.
    pub fn from_findings(member: MemberId, findings: &Findings) -> Option<Self> {
        if findings.is_empty() {
            return None;
        }
        Some(Self {
            member,
            findings: excerpt(&findings.to_string(), Self::MAX_CHARS),
            missing_revision: findings.missing_revision(),
            failing_versions: MINORS
                .iter()
                .copied()
                .filter(|minor| findings.possibly_preventing_start(Some(*minor)).is_some())
                .collect(),
        })
    }

    /// Returns whether this report stays although `member` has been scanned again. Other corruption ends when etcd
    /// deletes the record. A compaction only hides missing revisions from a scan, and their keys stay lost.
    pub fn outlasts_scan_of(&self, member: MemberId) -> bool {
        self.member == member && self.missing_revision.is_some()
    }
}
