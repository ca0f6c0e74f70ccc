//! Version changes of a cluster that has users.
//!
//! - etcd 3.5 logs a new password as a hash, in a field that 3.4 does not know. A 3.4 member that applies such an entry
//!   stores **the empty password**, even while authentication is disabled. After a rollback, a restarted or new member can
//!   replay old entries, so the users must be deleted first. `HashKV` does not show the damage.
//! - A user that was added with `--no-password` can never log in with a password, on either version. If there are no other
//!   users, authentication can stay enabled.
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

const SET_PASSWORDS_AGAIN: &str = "a password that is set during this upgrade becomes empty on the 3.4 members: set every \
    password again afterwards, before you enable authentication";
const ADD_NO_PASSWORD: &str = "add users only with --no-password until this version change has ended, because a new password \
    can become empty on the 3.4 members";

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

/// Returns whether authentication is enabled, and every user is known to have no password.
pub(crate) fn is_passwordless(reads: &PreflightReads) -> bool {
    reads.auth == Answered::Known(Switch::On) && reads.has_passwords == Some(Answered::Known(false))
}

/// Describes the risks of a version change that is allowed.
pub fn warning(from: Version, to: Version, reads: &PreflightReads) -> Option<String> {
    if reads.auth == Answered::Known(Switch::Off) {
        let leaves_3_4 = changes_password_format(from, to) && from < to;
        let has_users = reads.has_users == Some(Answered::Known(true));
        return (leaves_3_4 && has_users).then(|| SET_PASSWORDS_AGAIN.to_owned());
    }

    let mut risks = Vec::new();
    if changes_password_format(from, to) {
        if !is_passwordless(reads) {
            return None;
        }
        risks.push(ADD_NO_PASSWORD.to_owned());
    }
    if changes_permission_checks(from, to) {
        risks.push(format!(
            "{from} and {to} check permissions differently: while both run, a client that exceeds its permissions can make \
             the members diverge, so do not pause this version change"
        ));
    }
    (!risks.is_empty()).then(|| risks.join("; "))
}
