//! Detects changes of users and roles. They create no revision and no watch event, so only a full snapshot stores them.

use std::collections::BTreeMap;
use std::convert::Infallible;

use super::database::{self, CopyError};
use crate::etcd::bolt::{ReadAt, Row};
use crate::etcd::mvcc::wire::Fields;
use crate::etcd::mvcc::{WireError, bucket};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthState {
    /// etcd's auth revision, which counts the changes of users and roles.
    pub revision: u64,
    /// Whether authentication is enabled, if known. Enabling it does not change the auth revision.
    pub enabled: Option<bool>,
}

/// The users in a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredUsers {
    pub is_enabled: bool,
    pub users: BTreeMap<String, StoredUser>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredUser {
    /// The bcrypt hash, or `None` for a user that was added with `--no-password`.
    pub password: Option<Vec<u8>>,
    pub is_root: bool,
}

impl StoredUsers {
    pub fn of_database<S: ReadAt + Copy>(
        source: S,
    ) -> Result<Self, CopyError<S::Error, Infallible>> {
        let (is_enabled, mut users) = (
            AuthState::of_database(source)?.enabled == Some(true),
            BTreeMap::new(),
        );
        database::open(source)?.rows(bucket::AUTH_USERS, |row: Row<'_>| {
            let user = StoredUser::decode(row.value).map_err(|why| CopyError::record(&row, why))?;
            users.insert(String::from_utf8_lossy(row.key).into_owned(), user);
            Ok::<(), CopyError<_, _>>(())
        })?;
        Ok(Self { is_enabled, users })
    }
}

impl StoredUser {
    /// Decodes `authpb.User`. Its options have only one field, `no_password`, which is omitted if it is false.
    fn decode(record: &[u8]) -> Result<Self, WireError> {
        let (mut fields, mut hash, mut has_password, mut is_root) =
            (Fields::of(record), &[][..], true, false);
        while let Some(field) = fields.next_field()? {
            match field.number {
                2 => hash = field.bytes()?,
                3 => is_root |= field.bytes()? == b"root",
                4 => has_password = field.bytes()?.is_empty(),
                _ => {}
            }
        }
        Ok(Self {
            password: has_password.then(|| hash.to_vec()),
            is_root,
        })
    }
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
