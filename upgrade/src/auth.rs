//! Version changes of a cluster that has users.
//!
//! - etcd 3.5 logs a new password as a hash, in a field that 3.4 does not know. A 3.4 member that applies such an entry
//!   stores **the empty password**, even while authentication is disabled. After a rollback, a restarted or new member can
//!   replay old entries, so the users must be deleted first. `HashKV` does not show the damage.
//! - Members check permissions when they apply a request. If one version rejects a request that another allows, the members
//!   diverge, which the hash comparison detects.

use crate::etcd::cluster::{Answered, PreflightReads, Switch};
use crate::etcd::version::{Minor, Version};

/// For each change of etcd's permission checks, the first patch versions that have it. 3.7 has all of them.
const PERMISSION_CHANGES: [[Version; 3]; 2] = [
    [
        Version::new(3, 4, 42),
        Version::new(3, 5, 28),
        Version::new(3, 6, 9),
    ],
    [
        Version::new(3, 4, 44),
        Version::new(3, 5, 30),
        Version::new(3, 6, 11),
    ],
];

/// Returns whether the two versions log passwords differently.
pub fn changes_password_format(from: Version, to: Version) -> bool {
    let logs_hashes = |it: Version| it.minor >= Minor::new(3, 5);
    logs_hashes(from) != logs_hashes(to)
}

fn changes_permission_checks(from: Version, to: Version) -> bool {
    PERMISSION_CHANGES.iter().any(|first| {
        let lacks = |version: Version| {
            first
                .iter()
                .any(|it| it.minor == version.minor && version < *it)
        };
        lacks(from) != lacks(to)
    })
}

/// Describes the risk of a version change that is allowed.
pub fn warning(from: Version, to: Version, reads: &PreflightReads) -> Option<String> {
    let is_disabled = reads.auth == Answered::Known(Switch::Off);
    if changes_password_format(from, to) {
        return (is_disabled && from < to && reads.has_users == Some(Answered::Known(true))).then(|| {
"a password that is set during this upgrade becomes empty on the 3.4 members: set every password again afterwards, \
             before you enable authentication".to_owned() });
    }
    (!is_disabled && changes_permission_checks(from, to)).then(|| format!(
"{from} and {to} check permissions differently: while both run, a client that exceeds its permissions can make \
             the members diverge, so do not pause this version change"))
}
