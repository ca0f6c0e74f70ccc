//! Detects changes of users and roles. They create no revision and no watch event, so only a full snapshot stores them.

use std::convert::Infallible;

use super::database::{self, CopyError};
use crate::etcd::bolt::{ReadAt, Row};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthState {
    /// etcd's auth revision, which counts the changes of users and roles.
    pub revision: u64,
    /// Whether authentication is enabled, if known. Enabling it does not change the auth revision.
    pub enabled: Option<bool>,
}

impl AuthState {
    /// The state of a cluster that never had a user or a role.
    pub const UNUSED: Self = Self {
        revision: 1,
        enabled: Some(false),
    };

    pub fn of_database<S: ReadAt>(source: S) -> Result<Self, CopyError<S::Error, Infallible>> {
        let mut state = Self::UNUSED;
        database::open(source)?.rows(b"auth", |row: Row<'_>| {
            match (row.key, row.value.try_into()) {
                (b"authRevision", Ok(bytes)) => state.revision = u64::from_be_bytes(bytes),
                (b"authEnabled", _) => state.enabled = Some(row.value == [1]),
                _ => {}
            }
            Ok::<(), CopyError<_, _>>(())
        })?;
        Ok(state)
    }

    /// Compares the current state with the stored one. An unknown stored switch counts as changed.
    pub fn differs_from(self, other: Self) -> bool {
        let toggled = self.enabled.is_some() && self.enabled != other.enabled;
        toggled || self.revision.max(1) != other.revision.max(1)
    }
}
