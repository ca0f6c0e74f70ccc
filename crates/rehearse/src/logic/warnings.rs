//! Warnings about a backup or an upgrade path. They need attention but do not block the upgrade.

use std::fmt;

use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::{Minor, Version};
use druid_upgrade::problem::Diagnostic;

/// The database size on the member that the snapshot was taken from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Database {
    pub bytes: u64,
    pub bytes_in_use: u64,
}

/// A warning in a rehearsal report.
///
/// `docs/reference/codes.md` is generated from the doc comments of the variants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// The database is close to its quota, at which etcd rejects writes.
    NearQuota { bytes: u64, quota: u64 },
    /// Much of the database is free pages.
    Fragmented(Database),
    /// 3.5 has a different default freelist type than 3.4.
    FreelistType,
    /// etcd 3.5 removes some metrics, so alerts on them stop firing.
    MetricsRemoved,
    /// etcd 3.5 fails to start with some flags that 3.4 accepts.
    FlagsRemoved,
    /// A backup object is corrupt, but other objects cover its revisions.
    DamagedObject { object: String, why: String },
    /// The restore was incomplete, which `--accept-loss` allowed.
    Lost { what: String },
    /// The rehearsal ran without the users and roles of the backup.
    UsersOmitted,
    /// A member fell so far behind during its restart that the leader sent it the whole database again.
    DatabaseResent {
        member: MemberName,
        version: Version,
    },
}

const NEAR_QUOTA_PERCENT: u64 = 80;

/// Less free space than this is not worth a defragmentation.
const MIN_RECLAIMABLE_BYTES: u64 = 64 << 20;

/// Returns the warnings for a database and an upgrade path.
pub fn of(database: Database, quota: u64, from: Version, to: Version) -> Vec<Warning> {
    let mut warnings = Vec::new();
    let Database {
        bytes,
        bytes_in_use,
    } = database;
    if u128::from(bytes) * 100 >= u128::from(quota) * u128::from(NEAR_QUOTA_PERCENT) {
        warnings.push(Warning::NearQuota { bytes, quota });
    }
    let free = bytes.saturating_sub(bytes_in_use);
    if free >= MIN_RECLAIMABLE_BYTES && free > bytes / 2 {
        warnings.push(Warning::Fragmented(database));
    }
    if from.minor == V3_4 && to.minor == V3_5 {
        warnings.extend([
            Warning::FreelistType,
            Warning::MetricsRemoved,
            Warning::FlagsRemoved,
        ]);
    }
    warnings
}

const V3_4: Minor = Minor::new(3, 4);
const V3_5: Minor = Minor::new(3, 5);

impl Diagnostic for Warning {
    fn code(&self) -> &'static str {
        match self {
            Self::NearQuota { .. } => "NearQuota",
            Self::Fragmented(_) => "Fragmented",
            Self::FreelistType => "FreelistType",
            Self::MetricsRemoved => "MetricsRemoved",
            Self::FlagsRemoved => "FlagsRemoved",
            Self::DamagedObject { .. } => "DamagedObject",
            Self::Lost { .. } => "Lost",
            Self::UsersOmitted => "UsersOmitted",
            Self::DatabaseResent { .. } => "DatabaseResent",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::NearQuota { .. } => {
                "defragment each member, compact if that does not suffice, or raise \
                 --quota-backend-bytes before the upgrade"
            }
            Self::Fragmented(_) => "defragment each member before the upgrade, one after another",
            Self::FreelistType => {
                "set backend-bbolt-freelist-type and experimental-backend-bbolt-freelist-type to array \
                 in the configuration, and monitor the database size for \
                 a few days"
            }
            Self::MetricsRemoved => {
                "change alerts and dashboards to etcd_mvcc_* before the upgrade"
            }
            Self::FlagsRemoved => {
                "remove these settings from the configuration; in a configuration file, 3.5 silently ignores \
                 all of them except the logger"
            }
            Self::DamagedObject { .. } => {
                "find the cause of the corruption and take a new full snapshot; run druid verify to check the \
                 entire store"
            }
            Self::UsersOmitted => "run druid preflight on the real cluster; between 3.4 and 3.5, follow docs/guides/authentication.md",
            Self::Lost { .. } => "take a new full snapshot and rehearse again",
            Self::DatabaseResent { .. } => {
                "if your cluster writes as fast as the rehearsal, raise snapshot-catchup-entries (etcd 3.5 and \
                 later) or snapshot-count before the upgrade; see \
                 docs/reference/sizing.md#restarts-with-a-large-database"
            }
        }
        .to_owned()
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = |bytes: u64| bytes >> 20;
        match self {
            Self::NearQuota { bytes, quota } => write!(
                f,
                "the database uses {} MiB of its {} MiB quota; etcd rejects writes at the quota",
                mib(*bytes),
                mib(*quota)
            ),
            Self::Fragmented(database) => write!(
                f,
                "only {} MiB of the database's {} MiB are in use",
                mib(database.bytes_in_use),
                mib(database.bytes)
            ),
            Self::FreelistType => f.write_str(
                "3.5 changes the default freelist type from array to map, which has caused databases to grow",
            ),
            Self::MetricsRemoved => f.write_str(
                "3.5 removes etcd_debugging_mvcc_db_total_size_in_bytes, _put_total, _delete_total, \
                 _txn_total and _range_total: alerts on them stop firing",
            ),
            Self::FlagsRemoved => f.write_str(
                "3.5 fails to start with the flags --debug, --log-package-levels, --log-output, \
                 --next-cluster-version-compatible and --experimental-backend-bbolt-freelist-type, and \
                 with the logger capnslog",
            ),
            Self::DamagedObject { object, why } => {
                write!(
                    f,
                    "{object} is corrupt, but other snapshots cover its revisions: {why}"
                )
            }
            Self::UsersOmitted => f.write_str("the rehearsal ran without the users of the backup, and with authentication disabled"),
            Self::Lost { what } => {
                write!(f, "the rehearsal ran on an incomplete restore: {what}")
            }
            Self::DatabaseResent { member, version } => write!(
                f,
                "{member} received the whole database from the leader after its restart on {version}; the transfer \
                 prolongs the restart, and can delay writes"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Version = Version::new(3, 4, 34);
    const NEW: Version = Version::new(3, 5, 27);
    const MIB: u64 = 1 << 20;

    fn codes(bytes: u64, bytes_in_use: u64, from: Version, to: Version) -> Vec<&'static str> {
        let database = Database {
            bytes: bytes * MIB,
            bytes_in_use: bytes_in_use * MIB,
        };
        let warnings = of(database, 1000 * MIB, from, to);
        warnings.iter().map(Warning::code).collect()
    }

    #[test]
    fn quota_warning_starts_at_80_percent() {
        assert_eq!(codes(799, 799, NEW, NEW), [""; 0]);
        assert_eq!(codes(800, 800, NEW, NEW), ["NearQuota"]);
        assert_eq!(codes(2000, 2000, NEW, NEW), ["NearQuota"]);
    }

    #[test]
    fn fragmentation_warning_requires_absolute_and_relative_thresholds() {
        assert_eq!(codes(200, 100, NEW, NEW), [""; 0]);
        assert_eq!(codes(200, 99, NEW, NEW), ["Fragmented"]);
        assert_eq!(codes(64, 1, NEW, NEW), [""; 0]);
    }

    #[test]
    fn only_minor_upgrades_warn_about_removals() {
        let removed = ["FreelistType", "MetricsRemoved", "FlagsRemoved"];
        assert_eq!(codes(1, 1, OLD, NEW), removed);
        assert_eq!(codes(1, 1, NEW, OLD), [""; 0]);
        assert_eq!(codes(1, 1, OLD, Version::new(3, 4, 35)), [""; 0]);
    }

    #[test]
    fn warnings_include_their_findings() {
        let near = Warning::NearQuota {
            bytes: 900 * MIB,
            quota: 1000 * MIB,
        };
        assert_eq!(
            near.problem().message,
            "the database uses 900 MiB of its 1000 MiB quota; etcd rejects writes at the quota"
        );
        let damaged = Warning::DamagedObject {
            object: "v2/x".to_owned(),
            why: "it is cut".to_owned(),
        };
        assert!(damaged.to_string().starts_with("v2/x is corrupt"));
        assert!(damaged.remedy().contains("druid verify"));
    }
}
