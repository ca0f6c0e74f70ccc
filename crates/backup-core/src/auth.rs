//! Detects changes of users and roles. They create no revision and no watch event, so only a full snapshot stores them.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;

use druid_etcd_format::bolt::{ReadAt, Row};
use druid_etcd_format::mvcc::wire::Fields;
use druid_etcd_format::mvcc::{WireError, auth, bucket};
use druid_etcd_format::scan::is_restorable_row;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::database::{self, CopyError, Rows};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthState {
    /// etcd's auth revision, which counts the changes of users and roles.
    pub revision: u64,
    /// Whether authentication is enabled, if known. Enabling it does not change the auth revision.
    pub enabled: Option<bool>,
}

/// Everything that etcd stores about users, roles and authentication, as a restore copies it.
#[derive(Clone, PartialEq, Eq)]
pub struct AuthTables {
    pub state: AuthState,
    pub names: UserNames,
    pub(crate) buckets: BTreeMap<&'static [u8], Rows>,
}

/// The rows have the hashes of the passwords.
impl fmt::Debug for AuthTables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthTables")
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

impl AuthTables {
    const BUCKETS: [&'static [u8]; 3] = [bucket::AUTH, bucket::AUTH_USERS, bucket::AUTH_ROLES];

    /// Returns the tables of a cluster that never had a user or a role.
    pub fn empty() -> Self {
        Self {
            state: AuthState::UNUSED,
            names: StoredUsers::default().into(),
            buckets: Self::BUCKETS.map(|name| (name, Rows::new())).into(),
        }
    }

    /// Returns `None` if a row is corrupt, or cannot be read.
    pub fn of_database<S: ReadAt + Copy>(source: S) -> Option<Self> {
        let mut reader = database::open::<_, Infallible>(source).ok()?;

        let mut buckets = BTreeMap::new();
        for name in Self::BUCKETS {
            let mut rows = Rows::new();
            let copied = reader.rows(name, |row: Row<'_>| {
                if !is_restorable_row(&row, None) {
                    return Err(CorruptRow);
                }
                rows.insert(row.key.to_vec(), row.value.to_vec());
                Ok(())
            });
            copied.ok()?;
            buckets.insert(name, rows);
        }

        Some(Self {
            state: AuthState::of_database(source).ok()?,
            names: StoredUsers::of_database(source).ok()?.into(),
            buckets,
        })
    }
}

struct CorruptRow;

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

/// The users in a database, without their password hashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserNames {
    /// Whether authentication is enabled.
    pub is_enabled: bool,
    pub names: BTreeSet<String>,
}

impl From<StoredUsers> for UserNames {
    fn from(stored: StoredUsers) -> Self {
        Self {
            is_enabled: stored.is_enabled,
            names: stored.users.into_keys().collect(),
        }
    }
}

/// What a restore removes from the authentication settings of the data that it replaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthLoss {
    pub disables_authentication: bool,
    pub dropped_users: Vec<String>,
}

impl AuthLoss {
    /// Returns `None` if the restore removes nothing.
    pub fn between(current: &UserNames, restored: &UserNames) -> Option<Self> {
        let loss = Self {
            disables_authentication: current.is_enabled && !restored.is_enabled,
            dropped_users: current.names.difference(&restored.names).cloned().collect(),
        };
        let is_loss = loss.disables_authentication || !loss.dropped_users.is_empty();
        is_loss.then_some(loss)
    }
}

/// Returns what a restore changes about the users. `current` is unknown without a quorum, as in a recovery. `taken_at` is
/// the time of the full snapshot that has the restored users.
pub fn users_warning(
    current: Option<&UserNames>,
    restored: &UserNames,
    taken_at: Timestamp,
) -> Option<String> {
    match current {
        Some(current) => AuthLoss::between(current, restored).map(|loss| loss.to_string()),
        None if restored.is_enabled || !restored.names.is_empty() => Some(format!(
            "users and roles are those of the full snapshot of {taken_at}; repeat any later change afterwards"
        )),
        None => None,
    }
}

/// The message names no user, because the sidecar returns it to clients that etcd has not authenticated.
impl fmt::Display for AuthLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut effects = Vec::new();
        let mut remedies = Vec::new();
        if !self.dropped_users.is_empty() {
            effects.push(format!(
                "drops {} of etcd's users",
                self.dropped_users.len()
            ));
            remedies.push("add the users");
        }
        if self.disables_authentication {
            effects.push("disables authentication".to_owned());
            remedies.push("enable authentication");
        }

        write!(
            f,
            "the restore {}, because users and roles are those of the full snapshot; {} again afterwards",
            effects.join(" and "),
            remedies.join(" and ")
        )
    }
}

impl StoredUsers {
    pub fn of_database<S: ReadAt + Copy>(
        source: S,
    ) -> Result<Self, CopyError<S::Error, Infallible>> {
        let (is_enabled, mut users) = (
            AuthState::of_database(source)?.is_enabled(),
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
        database::open(source)?.rows(bucket::AUTH, |row: Row<'_>| {
            match (row.key, row.value) {
                (auth::REVISION, value) => {
                    let truncated = || CopyError::record(&row, WireError::Cut { field: 0 });
                    state.revision =
                        u64::from_be_bytes(*value.first_chunk().ok_or_else(truncated)?);
                }
                (auth::ENABLED, [enabled @ (0 | 1)]) => state.enabled = Some(*enabled == 1),
                (auth::ENABLED, _) => state.enabled = None,
                _ => {}
            }
            Ok::<(), CopyError<_, _>>(())
        })?;
        Ok(state)
    }

    pub fn is_enabled(self) -> bool {
        self.enabled == Some(true)
    }

    /// Returns whether the same cluster reached `other` later. Disabling authentication raises the revision, and enabling it does not.
    pub fn precedes(self, other: Self) -> bool {
        let position = |state: Self| (state.revision.max(1), state.is_enabled());
        position(self) < position(other)
    }

    /// Compares the current state with the stored one. An unknown stored switch counts as changed.
    pub fn differs_from(self, other: Self) -> bool {
        let toggled = self.enabled.is_some() && self.enabled != other.enabled;
        toggled || self.revision.max(1) != other.revision.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(is_enabled: bool, names: &[&str]) -> UserNames {
        let names = names.iter().map(ToString::to_string).collect();
        UserNames { is_enabled, names }
    }

    #[test]
    fn only_dropped_users_and_disabled_authentication_are_a_loss() {
        let current = users(true, &["root", "app"]);
        assert_eq!(AuthLoss::between(&current, &current), None);
        assert_eq!(AuthLoss::between(&users(false, &[]), &current), None);

        for (restored, expected) in [
            (
                users(true, &["root", "former"]),
                "restore drops 1 of etcd's users, ",
            ),
            (
                users(false, &["root", "app"]),
                "restore disables authentication, ",
            ),
            (
                users(false, &[]),
                "drops 2 of etcd's users and disables authentication",
            ),
        ] {
            let message = AuthLoss::between(&current, &restored).unwrap().to_string();
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn restore_names_the_date_of_its_users_if_the_current_ones_are_unknown() {
        let warning = |is_enabled| {
            let restored = UserNames {
                is_enabled,
                names: BTreeSet::new(),
            };
            users_warning(None, &restored, Timestamp::UNIX_EPOCH)
        };
        assert!(warning(true).unwrap().contains("1970-01-01T00:00:00Z"));
        assert_eq!(warning(false), None);
    }
}
