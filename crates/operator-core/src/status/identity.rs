//! Parses the holder identity of a member Lease: `ID:ROLE` or `ID:CLUSTER:ROLE`.

use thiserror::Error;

use super::inputs::MemberLease;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity<'a> {
    /// The member ID, in hexadecimal.
    pub(super) id: &'a str,
    /// The cluster ID, in hexadecimal.
    pub(super) cluster: Option<&'a str>,
    pub(super) role: Option<Role>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Leader,
    Member,
}

impl Role {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Leader => "Leader",
            Self::Member => "Member",
        }
    }

    pub(super) fn read(word: &str) -> Option<Self> {
        [Self::Leader, Self::Member]
            .into_iter()
            .find(|role| role.word() == word)
    }
}

/// Why a Lease identifies no member.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum IdentityError {
    #[error("lease holder identity is nil")]
    NoHolder,
    #[error("unexpected lease holder identity format: {0}")]
    Format(String),
}

impl<'a> Identity<'a> {
    pub(super) fn of(lease: &'a MemberLease) -> Result<Self, IdentityError> {
        let text = lease.holder.as_deref().ok_or(IdentityError::NoHolder)?;
        let parts: Vec<_> = text.split(':').collect();
        match parts[..] {
            [id, role] => Ok(Self {
                id,
                cluster: None,
                role: Role::read(role),
            }),
            [id, cluster, role] => Ok(Self {
                id,
                cluster: Some(cluster),
                role: Role::read(role),
            }),
            [..] => Err(IdentityError::Format(text.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> MemberLease {
        MemberLease {
            start: None,
            standing: None,
            backup_failure: None,
            restore: None,
            loss: None,
            corruption: None,
            auth: None,
            holder: Some(text.to_owned()),
            renewed: None,
        }
    }

    #[test]
    fn identity_requires_two_or_three_parts() {
        let short = of("a1:Leader");
        let found = Identity::of(&short).unwrap();
        assert_eq!(
            (found.id, found.cluster, found.role),
            ("a1", None, Some(Role::Leader))
        );
        let long = of("a1:c1:Member");
        let found = Identity::of(&long).unwrap();
        assert_eq!(
            (found.id, found.cluster, found.role),
            ("a1", Some("c1"), Some(Role::Member))
        );
        assert_eq!(Identity::of(&of("a1:c1:King")).unwrap().role, None);
        for text in ["", "a1", "a1:c1:Leader:x"] {
            let error = Identity::of(&of(text)).unwrap_err();
            assert_eq!(error, IdentityError::Format(text.to_owned()));
        }
        assert_eq!(
            Identity::of(&MemberLease::default()),
            Err(IdentityError::NoHolder)
        );
    }
}
