//! Parses the holder identity of a member Lease: `ID:ROLE` or `ID:CLUSTER:ROLE`.

use thiserror::Error;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity<'a> {
    /// The member ID, in hexadecimal.
    pub id: &'a str,
    /// The cluster ID, in hexadecimal.
    pub cluster: Option<&'a str>,
    pub role: Option<Role>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Member,
}

impl Role {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "Leader",
            Self::Member => "Member",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        [Self::Leader, Self::Member]
            .into_iter()
            .find(|role| role.as_str() == text)
    }
}

/// Why a Lease identifies no member.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum IdentityError {
    #[error("lease holder identity is nil")]
    NoHolder,
    #[error("unexpected lease holder identity format: {0}")]
    Format(String),
}

impl<'a> Identity<'a> {
    pub(super) fn parse(holder: Option<&'a str>) -> Result<Self, IdentityError> {
        let text = holder.ok_or(IdentityError::NoHolder)?;
        let parts: Vec<_> = text.split(':').collect();
        match parts[..] {
            [id, role] => Ok(Self {
                id,
                cluster: None,
                role: Role::parse(role),
            }),
            [id, cluster, role] => Ok(Self {
                id,
                cluster: Some(cluster),
                role: Role::parse(role),
            }),
            [..] => Err(IdentityError::Format(text.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_requires_two_or_three_parts() {
        let found = Identity::parse(Some("a1:Leader")).unwrap();
        assert_eq!(
            (found.id, found.cluster, found.role),
            ("a1", None, Some(Role::Leader))
        );
        let found = Identity::parse(Some("a1:c1:Member")).unwrap();
        assert_eq!(
            (found.id, found.cluster, found.role),
            ("a1", Some("c1"), Some(Role::Member))
        );
        assert_eq!(Identity::parse(Some("a1:c1:King")).unwrap().role, None);

        for text in ["", "a1", "a1:c1:Leader:x"] {
            let error = Identity::parse(Some(text)).unwrap_err();
            assert_eq!(error, IdentityError::Format(text.to_owned()));
        }
        assert_eq!(Identity::parse(None), Err(IdentityError::NoHolder));
    }
}
