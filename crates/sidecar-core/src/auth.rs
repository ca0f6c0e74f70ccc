//! Decides how the leader's sidecar applies `spec.auth`, and what every sidecar reports about its member's users.
//!
//! druid administers etcd as [`OWN_USER`], whose password never changes. A new root password, or an old one that a restore
//! brings back, therefore cannot lock druid out. druid logs in as root only if its own user does not work yet.
//!
//! Each step follows from the users in the database, so an interrupted change resumes on any leader.

pub mod service_gate;

use std::collections::BTreeMap;
use std::fmt;

use druid_backup_core::auth::StoredUsers;
use druid_upgrade::etcd::version::Version;
use druid_util::lines::excerpt;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use thiserror::Error;

/// The name of etcd's administrator, and of its role.
pub const ROOT: &str = "root";
/// druid's etcd user, and the common name of its certificate.
pub const OWN_USER: &str = "druid-system";
/// The annotation of a member Lease that contains the [`AuthReport`].
pub const REPORT: &str = "druid.gardener.cloud/auth";

/// The limit of bcrypt.
const MAX_PASSWORD_BYTES: usize = 72;
const MAX_NAMES_CHARS: usize = 200;

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

impl Password {
    /// Parses a Secret's value. Editors add a final newline, which is not part of the password.
    pub fn parse(bytes: Vec<u8>) -> Result<Self, &'static str> {
        let text = druid_util::text::decode(bytes).map_err(|_| "is not text")?;
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err("is missing or empty"),
            text if text.len() > MAX_PASSWORD_BYTES => Err("is longer than 72 bytes"),
            text => Ok(Self(text.to_owned())),
        }
    }
}

/// User names and passwords, in the order in which a client tries them.
pub type Credentials = Vec<(String, Password)>;

/// `spec.auth`, as one pod sees it.
#[derive(Clone, Debug)]
pub struct DesiredAuth {
    pub is_enabled: bool,
    /// The passwords of [`OWN_USER`] and [`ROOT`], as far as they are readable.
    pub credentials: Credentials,
    /// The common name of the certificate that applications mount.
    pub application_user: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthStep {
    AddUser(String, Password),
    SetPassword(String, Password),
    GrantRoot(String),
    RevokeRoot(String),
    DeleteUser(String),
    Enable,
    Disable,
}

/// Why no step leads to `spec.auth`.
#[derive(Debug, Error)]
pub enum AuthBlocker {
    #[error("the password of {user} is not mounted")]
    PasswordNotMounted { user: String },
    #[error(
        "user {user} was added with --no-password; disable authentication, and delete that user"
    )]
    UserWithoutPassword { user: String },
}

/// Returns the next step, or why there is none although the users differ from `desired`. `verify` checks a bcrypt hash.
pub fn next_step(
    desired: &DesiredAuth,
    stored: &StoredUsers,
    mut verify: impl FnMut(&[u8], &Password) -> bool,
) -> Result<Option<AuthStep>, AuthBlocker> {
    if !desired.is_enabled {
        if stored.is_enabled {
            return Ok(Some(AuthStep::Disable));
        }
        let has_own_user = stored.users.contains_key(OWN_USER);
        return Ok(has_own_user.then(|| AuthStep::DeleteUser(OWN_USER.to_owned())));
    }

    for name in [OWN_USER, ROOT] {
        let found = desired.credentials.iter().find(|it| it.0 == name).cloned();
        let Some((name, password)) = found else {
            return Err(AuthBlocker::PasswordNotMounted {
                user: name.to_owned(),
            });
        };
        let Some(user) = stored.users.get(&name) else {
            return Ok(Some(AuthStep::AddUser(name, password)));
        };
        let Some(hash) = &user.password else {
            return Err(AuthBlocker::UserWithoutPassword { user: name });
        };

        // The password comes first, because a user must not get the role with a password that others may know.
        if !verify(hash, &password) {
            return Ok(Some(AuthStep::SetPassword(name, password)));
        }
        if !user.is_root {
            return Ok(Some(AuthStep::GrantRoot(name)));
        }
    }

    if let Some(name) = &desired.application_user
        && stored.users.get(name).is_some_and(|user| user.is_root)
    {
        return Ok(Some(AuthStep::RevokeRoot(name.clone())));
    }
    Ok((!stored.is_enabled).then_some(AuthStep::Enable))
}

/// Returns the names of the users that accept the empty password. See [`druid_upgrade::auth`].
pub fn empty_passwords(
    stored: &StoredUsers,
    mut verify: impl FnMut(&[u8], &Password) -> bool,
) -> Option<String> {
    let open = stored.users.iter().filter(|(_, it)| {
        it.password
            .as_ref()
            .is_some_and(|hash| verify(hash, &Password::default()))
    });
    let names: Vec<&str> = open.map(|it| it.0.as_str()).collect();
    (!names.is_empty()).then(|| excerpt(&names.join(", "), MAX_NAMES_CHARS))
}

/// A sidecar publishes this if its pod has `spec.auth` or its member has users. The JSON field names are a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuthReport {
    /// The pod's `spec.auth.enabled`.
    pub desired: Option<bool>,
    pub version: Version,
    pub has_users: bool,
    pub empty_passwords: Option<String>,
    pub progress: AuthProgress,
}

/// In ascending order of urgency.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AuthProgress {
    Applied,
    Pending,
    Failed(String),
    /// etcd rejects all credentials of the sidecar.
    Denied,
}

impl AuthReport {
    pub fn from_annotations(annotations: &BTreeMap<String, String>) -> Option<Self> {
        serde_json::from_str(annotations.get(REPORT)?).ok()
    }

    pub fn from_lease(lease: &Value) -> Option<Self> {
        serde_json::from_str(lease["metadata"]["annotations"][REPORT].as_str()?).ok()
    }

    /// Returns whether a follower executes a step itself. The leader's database does not show the follower's empty password.
    pub fn is_repaired_by(&self, step: &AuthStep) -> bool {
        self.empty_passwords.is_some() && matches!(step, AuthStep::SetPassword(..))
    }

    /// Returns whether the sidecar with this report may execute a step. `peers` are the other members that have ever run.
    ///
    /// A sidecar with another `spec.auth` would lose its access or undo the step, and a 3.4 member would store an empty password.
    pub fn permits(&self, step: &AuthStep, peers: &[Option<Self>]) -> bool {
        let agrees = |it: &Self| {
            it.desired == self.desired
                && (*step == AuthStep::Disable
                    || !druid_upgrade::auth::changes_password_format(it.version, self.version))
                && (*step != AuthStep::Enable || it.empty_passwords.is_none())
        };
        agrees(self) && peers.iter().all(|it| it.as_ref().is_some_and(agrees))
    }
}

#[cfg(test)]
mod tests {
    use druid_backup_core::auth::StoredUser;

    use super::*;

    fn apply(step: AuthStep, stored: &mut StoredUsers) {
        let users = &mut stored.users;
        match step {
            AuthStep::AddUser(name, it) => assert_eq!(
                users.insert(
                    name,
                    StoredUser {
                        password: Some(it.0.into()),
                        is_root: false
                    }
                ),
                None
            ),
            AuthStep::SetPassword(name, it) => {
                users.get_mut(&name).unwrap().password = Some(it.0.into());
            }
            AuthStep::GrantRoot(name) => users.get_mut(&name).unwrap().is_root = true,
            AuthStep::RevokeRoot(name) => users.get_mut(&name).unwrap().is_root = false,
            AuthStep::DeleteUser(name) => drop(users.remove(&name).unwrap()),
            AuthStep::Enable | AuthStep::Disable => stored.is_enabled = step == AuthStep::Enable,
        }
    }

    /// The steps have no memory, so the start states include every interruption.
    #[test]
    fn every_state_converges_and_no_step_locks_druid_out() {
        let user = |password: &str, is_root| {
            Some(StoredUser {
                password: Some(password.into()),
                is_root,
            })
        };
        let kinds = [
            None,
            user("new", true),
            user("new", false),
            user("old", true),
            user("old", false),
        ];
        let works =
            |it: &StoredUsers| [OWN_USER, ROOT].map(|name| it.users.get(name) == kinds[1].as_ref());
        let has_access = |it: &StoredUsers| !it.is_enabled || works(it).contains(&true);
        for state in 0..500 {
            let users = [
                (OWN_USER, state / 4),
                (ROOT, state / 20),
                ("app", state / 100),
            ]
            .into_iter();
            let mut stored = StoredUsers {
                is_enabled: state & 1 == 0,
                users: users
                    .filter_map(|(name, kind): (_, usize)| {
                        Some((name.to_owned(), kinds[kind % 5].clone()?))
                    })
                    .collect(),
            };
            let desired = DesiredAuth {
                is_enabled: state & 2 == 0,
                credentials: [OWN_USER, ROOT]
                    .map(|it| (it.to_owned(), Password("new".to_owned())))
                    .into(),
                application_user: Some("app".to_owned()),
            };
            let mut steps = 0;
            while let Some(step) =
                next_step(&desired, &stored, |hash, it| hash == it.0.as_bytes()).unwrap()
            {
                let had_access = has_access(&stored);
                apply(step, &mut stored);
                steps += 1;
                assert!(
                    steps <= 6 && (has_access(&stored) || !had_access),
                    "{state}"
                );
            }
            assert_eq!(
                (stored.is_enabled, stored.users.contains_key(OWN_USER)),
                (desired.is_enabled, desired.is_enabled)
            );
            assert!(
                !stored.is_enabled
                    || works(&stored) == [true; 2]
                        && stored.users.get("app").is_none_or(|it| !it.is_root)
            );
        }
    }

    #[test]
    fn authentication_is_enabled_only_if_no_member_would_be_harmed() {
        let own = AuthReport {
            desired: Some(true),
            version: Version::new(3, 5, 27),
            has_users: true,
            empty_passwords: None,
            progress: AuthProgress::Pending,
        };
        let permits = |change: fn(&mut AuthReport)| {
            let mut peer = own.clone();
            change(&mut peer);
            own.permits(&AuthStep::Enable, &[Some(peer)])
        };
        assert!(permits(|it| it.version = Version::new(3, 6, 15)));
        assert!(!permits(|it| it.version = Version::new(3, 4, 34)));
        assert!(!permits(|it| it.desired = None));
        assert!(!permits(|it| it.empty_passwords = Some(ROOT.to_owned())));
        assert!(!own.permits(&AuthStep::Enable, &[None]));
    }

    #[test]
    fn a_follower_only_sets_a_password_and_only_if_it_has_an_empty_one() {
        let report = |empty: Option<&str>| AuthReport {
            desired: Some(true),
            version: Version::new(3, 4, 34),
            has_users: true,
            empty_passwords: empty.map(str::to_owned),
            progress: AuthProgress::Pending,
        };
        let set = AuthStep::SetPassword(ROOT.to_owned(), Password("a".to_owned()));
        assert!(report(Some(ROOT)).is_repaired_by(&set));
        assert!(!report(None).is_repaired_by(&set));
        assert!(!report(Some(ROOT)).is_repaired_by(&AuthStep::Enable));
    }

    #[test]
    fn a_saved_password_equals_a_typed_one() {
        for saved in [
            &b" a"[..],
            b" a\n",
            b"\xef\xbb\xbf a\r\n",
            b"\xff\xfe \0a\0",
        ] {
            assert_eq!(Password::parse(saved.into()).unwrap().0, " a");
        }
        for invalid in [&b"\n"[..], &[b'a'; 73]] {
            Password::parse(invalid.into()).unwrap_err();
        }
    }
}
