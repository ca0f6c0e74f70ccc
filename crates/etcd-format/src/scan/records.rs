//! Checks the rows of every bucket except `key`. Rows and buckets that etcd does not know are ignored, as etcd ignores them.

use std::collections::BTreeSet;

use druid_upgrade::etcd::version::{MINORS, Minor};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::finding::{Finding, RestoreImpact, RowDefect, RowName, V3_5, V3_6, V3_7, Versions};
use super::history::{revision_as_read_by_etcd, versions_failing_on_revision};
use super::protobuf::{self, Schema};
use crate::Revision;
use crate::bolt::Row;
use crate::data_dir::database::Database;
use crate::data_dir::members;
use crate::mvcc::{Fields, Lease, auth, bucket, cluster, meta};

/// The field of `authpb.User` that names a role.
const USER_ROLE_FIELD: u64 = 3;

/// What the rows that were checked so far say about the database.
#[derive(Debug)]
pub(super) struct Records {
    /// The revision is that of the compaction.
    database: Database,
    granted_roles: BTreeSet<Vec<u8>>,
    member_count: u64,
    /// The position of the first member whose record is malformed.
    malformed_member: Option<u64>,
}

impl Default for Records {
    fn default() -> Self {
        Self {
            database: Database::none(),
            granted_roles: BTreeSet::new(),
            member_count: 0,
            malformed_member: None,
        }
    }
}

/// Returns whether a restore may copy a row of a bucket other than `key`. A restore omits the other rows, so that etcd starts.
/// `cluster_version` is that of the database.
pub fn is_restorable_row(row: &Row<'_>, cluster_version: Option<Minor>) -> bool {
    let mut records = Records::default();
    records.database.cluster_version = cluster_version;
    records.check(row, 1).is_none()
}

impl Records {
    /// Returns the later of the scheduled and the finished compaction.
    pub(super) fn compaction_revision(&self) -> Revision {
        self.database.revision
    }

    pub(super) fn applied_index(&self) -> u64 {
        self.database.applied
    }

    pub(super) fn summary(self, revision: Revision) -> Database {
        Database {
            revision,
            ..self.database
        }
    }

    /// A restore refuses a storage version that it does not know. In the database of a known cluster version, that is corruption.
    pub(super) fn check_versions(&self) -> Option<Finding> {
        let is_known = |version: Option<Minor>| version.map(|version| MINORS.contains(&version));
        let is_contradiction = is_known(self.database.storage_version) == Some(false)
            && is_known(self.database.cluster_version) == Some(true);

        // Since 3.6, etcd refuses a storage version that it cannot migrate.
        is_contradiction.then(|| Finding {
            may_fail: Versions::Since(V3_6),
            ..malformed("storageVersion", RestoreImpact::Impossible, Versions::None)
        })
    }

    /// Checks the row that is at `position` in its bucket.
    pub(super) fn check(&mut self, row: &Row<'_>, position: u64) -> Option<Finding> {
        let numbered = NumberedRow { row, position };
        match row.bucket {
            bucket::META => self.check_meta(row.key, row.value),
            bucket::CLUSTER => self.check_cluster(row.key, row.value),
            bucket::AUTH => check_auth_state(row.key, row.value),
            bucket::AUTH_USERS => self.check_user(numbered),
            bucket::AUTH_ROLES => self.check_role(numbered),
            bucket::LEASE => check_lease(numbered),
            bucket::ALARM => {
                numbered.check_encoding(row.key, protobuf::ALARM, RestoreImpact::Impossible)
            }
            bucket::MEMBERS => self.check_member(numbered),
            bucket::MEMBERS_REMOVED => check_member_id(numbered),
            _ => None,
        }
    }

    fn check_meta(&mut self, key: &[u8], value: &[u8]) -> Option<Finding> {
        // A restore writes its own raft state and no storage version.
        let replaced = RestoreImpact::Unaffected;
        match key {
            meta::FINISHED_COMPACTION => self.check_compaction("finishedCompactRev", value),
            meta::SCHEDULED_COMPACTION => self.check_compaction("scheduledCompactRev", value),
            meta::CONSISTENT_INDEX => {
                self.database.applied = number(value).unwrap_or(0);
                check_number("consistent_index", value, replaced)
            }
            meta::TERM => {
                self.database.term = number(value).unwrap_or(0);
                check_number("term", value, replaced)
            }
            // Only 3.4 reads the row, to recognize the data of 3.5.
            meta::CONF_STATE if parse_json::<ConfState>(value).is_none() => {
                Some(malformed("confState", replaced, Versions::Before(V3_5)))
            }
            meta::STORAGE_VERSION => {
                self.database.storage_version = minor(value);
                let is_malformed = self.database.storage_version.is_none();
                is_malformed.then(|| malformed("storageVersion", replaced, Versions::None))
            }
            _ => None,
        }
    }

    /// Without the mark, a restored etcd would answer reads of compacted revisions with incomplete data.
    fn check_compaction(&mut self, name: &'static str, value: &[u8]) -> Option<Finding> {
        if let Some(revision) = revision_as_read_by_etcd(value) {
            self.database.revision = self.database.revision.max(revision);
        }

        let fails = versions_failing_on_revision(value);
        (fails != Versions::None).then(|| malformed(name, RestoreImpact::Incomplete, fails))
    }

    fn check_cluster(&mut self, key: &[u8], value: &[u8]) -> Option<Finding> {
        let dropped = RestoreImpact::Unaffected;
        match key {
            // Earlier versions read the cluster version from the v2 store.
            cluster::VERSION => {
                self.database.cluster_version = minor(value);
                let is_malformed = self.database.cluster_version.is_none();
                is_malformed.then(|| malformed("clusterVersion", dropped, Versions::Since(V3_6)))
            }
            cluster::DOWNGRADE if !is_valid_downgrade(value) => {
                Some(malformed("downgrade", dropped, Versions::Since(V3_5)))
            }
            _ => None,
        }
    }

    /// Checks the ID. The verdict on the record follows in [`Self::check_member_records`].
    fn check_member(&mut self, member: NumberedRow<'_>) -> Option<Finding> {
        self.member_count += 1;
        if parse_json::<Member>(member.row.value).is_none() {
            self.malformed_member.get_or_insert(member.position);
        }
        check_member_id(member)
    }

    /// etcd 3.5 rewrites its own record before it reads the members, which repairs the record of a single member.
    pub(super) fn check_member_records(&self) -> Option<Finding> {
        let row = RowName::numbered(bucket::MEMBERS, self.malformed_member?);
        let may_fail = if self.member_count > 1 {
            Versions::Since(V3_5)
        } else {
            Versions::None
        };
        Some(malformed_member(row, may_fail))
    }

    /// etcd decodes every user when it starts, even if authentication is disabled.
    fn check_user(&mut self, user: NumberedRow<'_>) -> Option<Finding> {
        let record = user.row.value;
        if let Some(finding) =
            user.check_encoding(record, protobuf::USER, RestoreImpact::Incomplete)
        {
            return Some(finding);
        }

        let roles = roles_of(record);
        self.granted_roles
            .extend(roles.iter().map(|role| role.to_vec()));

        // Earlier versions accept any bytes as the name of a role.
        let requires_utf8 = self.database.cluster_version >= Some(V3_7);
        let has_invalid_role = roles.iter().any(|role| str::from_utf8(role).is_err());
        (requires_utf8 && has_invalid_role).then(|| {
            user.finding(
                RowDefect::Malformed,
                RestoreImpact::Incomplete,
                Versions::Since(V3_7),
            )
        })
    }

    /// etcd decodes only the roles that a user has when it starts.
    fn check_role(&self, role: NumberedRow<'_>) -> Option<Finding> {
        let mut finding =
            role.check_encoding(role.row.value, protobuf::ROLE, RestoreImpact::Incomplete)?;
        if !self.granted_roles.contains(role.row.key) {
            finding.fails = Versions::None;
            finding.may_fail = Versions::None;
        }
        Some(finding)
    }
}

#[derive(Clone, Copy)]
struct NumberedRow<'a> {
    row: &'a Row<'a>,
    position: u64,
}

impl NumberedRow<'_> {
    fn finding(self, defect: RowDefect, restore: RestoreImpact, fails: Versions) -> Finding {
        let name = RowName::numbered(self.row.bucket, self.position);
        Finding::in_row(name, defect, restore, fails)
    }

    fn check_encoding(
        self,
        record: &[u8],
        schema: Schema,
        restore: RestoreImpact,
    ) -> Option<Finding> {
        let undecodable = protobuf::check(record, schema).err()?;
        let name = RowName::numbered(self.row.bucket, self.position);
        Some(undecodable.finding(name, restore))
    }
}

fn check_auth_state(key: &[u8], value: &[u8]) -> Option<Finding> {
    match key {
        auth::REVISION => check_number("authRevision", value, RestoreImpact::Incomplete),
        // etcd treats any other value as disabled.
        auth::ENABLED if !matches!(value, [0 | 1]) => Some(malformed(
            "authEnabled",
            RestoreImpact::Incomplete,
            Versions::None,
        )),
        _ => None,
    }
}

fn check_lease(lease: NumberedRow<'_>) -> Option<Finding> {
    let Row { key, value, .. } = *lease.row;
    let Ok(record) = Lease::decode(value) else {
        return lease.check_encoding(value, protobuf::LEASE, RestoreImpact::Impossible);
    };

    // etcd uses the ID in the record, so the keys of the original lease never expire.
    let is_misplaced = key != record.id.to_be_bytes();
    is_misplaced.then(|| {
        lease.finding(
            RowDefect::Misplaced,
            RestoreImpact::Incomplete,
            Versions::None,
        )
    })
}

fn check_member_id(member: NumberedRow<'_>) -> Option<Finding> {
    let is_malformed = members::id(member.row.key).is_none();
    is_malformed.then(|| {
        malformed_member(
            RowName::numbered(member.row.bucket, member.position),
            Versions::Since(V3_5),
        )
    })
}

/// Before 3.6, etcd takes its members from the v2 store. Since 3.5.26, it also reads them from the database, to compare both.
fn malformed_member(row: RowName, may_fail: Versions) -> Finding {
    Finding {
        may_fail,
        ..Finding::in_row(
            row,
            RowDefect::Malformed,
            RestoreImpact::Unaffected,
            Versions::Since(V3_6),
        )
    }
}

fn malformed(name: &'static str, restore: RestoreImpact, fails: Versions) -> Finding {
    Finding::in_row(RowName::Named(name), RowDefect::Malformed, restore, fails)
}

/// etcd ignores the bytes after a number.
fn number(value: &[u8]) -> Option<u64> {
    value.first_chunk().copied().map(u64::from_be_bytes)
}

fn check_number(name: &'static str, value: &[u8], restore: RestoreImpact) -> Option<Finding> {
    number(value)
        .is_none()
        .then(|| malformed(name, restore, Versions::All))
}

/// Parses a version as etcd stores it, with all three numbers.
fn minor(text: &[u8]) -> Option<Minor> {
    let (minor, patch) = str::from_utf8(text).ok()?.rsplit_once('.')?;
    let (major, minor) = minor.split_once('.')?;

    patch.parse::<u16>().ok()?;
    Some(Minor::new(major.parse().ok()?, minor.parse().ok()?))
}

fn roles_of(user: &[u8]) -> Vec<&[u8]> {
    let mut fields = Fields::of(user);
    std::iter::from_fn(|| fields.next_field().ok()?)
        .filter(|field| field.number == USER_ROLE_FIELD)
        .filter_map(|field| field.bytes().ok())
        .collect()
}

fn is_valid_downgrade(value: &[u8]) -> bool {
    parse_json::<Downgrade>(value).is_some_and(|downgrade| {
        !downgrade.enabled || minor(downgrade.target_version.as_bytes()).is_some()
    })
}

/// Go's decoder replaces invalid UTF-8 instead of rejecting it.
fn parse_json<T: DeserializeOwned>(value: &[u8]) -> Option<T> {
    serde_json::from_str(&String::from_utf8_lossy(value)).ok()
}

/// A member, with the field types that etcd requires.
#[derive(Deserialize)]
#[expect(dead_code, reason = "only the types of the fields are checked")]
struct Member {
    id: Option<u64>,
    name: Option<String>,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "clientURLs")]
    client_urls: Option<Vec<String>>,
    #[serde(rename = "isLearner")]
    is_learner: Option<bool>,
}

#[derive(Deserialize)]
#[expect(dead_code, reason = "only the types of the fields are checked")]
struct ConfState {
    voters: Option<Vec<u64>>,
    learners: Option<Vec<u64>>,
    auto_leave: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Downgrade {
    enabled: bool,
    target_version: String,
}
