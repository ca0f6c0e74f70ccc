//! Derives a member's status from the cluster's member list.
//!
//! [`crate::discovery`] selects the list, and refines the status with the cluster ID in the local data.

use std::collections::BTreeSet;

use druid_upgrade::etcd::member::{MemberId, MemberName};

/// This member's status in the member list of the running cluster. The variant names appear in the sidecar's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipStatus {
    /// The member list has not been requested yet.
    NotYet,
    /// The member is listed and has run.
    Listed,
    /// The member is listed, but its volume lacks entries that it has acknowledged. The others have quorum without it.
    SetBack,
    /// The member was added but has never run.
    Added,
    /// The member was never added, or was removed.
    NotListed,
    /// The member is not listed, and has the intact data of a voter in a cluster with another ID.
    OtherCluster,
    /// Another running member has the same name.
    Taken,
    /// A member of this name is listed, but the local data has a different member ID or cluster ID.
    OtherData,
    /// The member is listed as a learner with different peer URLs.
    Elsewhere,
    /// No other member responds with a trusted member list that a quorum has confirmed.
    Silent,
}

/// An entry of the member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub id: MemberId,
    /// Empty if the member was added but has never run.
    pub name: MemberName,
    pub peer_urls: Vec<String>,
    pub learner: bool,
    /// The member publishes these URLs itself, so they are empty until it has run in the cluster.
    pub client_urls: Vec<String>,
}

/// The observed state of the other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// No other member responds with a trusted member list that a quorum has confirmed.
    Silent,
    /// The member list that the cluster agrees on.
    List(Vec<Listed>),
}

impl Listed {
    /// Returns whether this entry is the given member. An entry without a name is matched by peer URL, ignoring the
    /// scheme, because TLS may have been enabled since the member was added.
    pub fn is_member(&self, name: &MemberName, peer_urls: &[String]) -> bool {
        if self.name.0.is_empty() {
            peer_urls.iter().any(|it| self.peer_url_at(it).is_some())
        } else {
            self.name == *name
        }
    }

    /// Returns the entry's peer URL that differs from `url` at most in its scheme.
    pub fn peer_url_at(&self, url: &str) -> Option<&String> {
        let exact = self.peer_urls.iter().find(|listed| *listed == url);
        let same_address = self
            .peer_urls
            .iter()
            .find(|listed| without_scheme(listed) == without_scheme(url));
        exact.or(same_address)
    }

    /// Returns whether the entry has exactly these peer URLs.
    pub fn has_peer_urls(&self, peer_urls: &[String]) -> bool {
        let sorted = |urls: &[String]| urls.iter().cloned().collect::<BTreeSet<_>>();
        sorted(&self.peer_urls) == sorted(peer_urls)
    }
}

fn without_scheme(url: &str) -> Option<&str> {
    let (_scheme, address) = url.split_once("://")?;
    Some(address)
}

/// Returns the status of a member whose etcd is not running. `is_name_taken` is whether a member of the same name responds
/// nevertheless. `id_in_data` is the member ID in the local data, if any.
pub fn member_status(
    peers: &PeerState,
    name: &MemberName,
    peer_urls: &[String],
    is_name_taken: bool,
    id_in_data: Option<MemberId>,
) -> MembershipStatus {
    let PeerState::List(members) = peers else {
        return MembershipStatus::Silent;
    };
    if is_name_taken {
        return MembershipStatus::Taken;
    }

    let Some(entry) = members
        .iter()
        .find(|member| member.is_member(name, peer_urls))
    else {
        return MembershipStatus::NotListed;
    };
    if id_in_data.is_some_and(|id| id != entry.id) {
        return MembershipStatus::OtherData;
    }
    if entry.learner && !entry.has_peer_urls(peer_urls) {
        return MembershipStatus::Elsewhere;
    }

    // The name does not show whether the member has run: an initial member that starts late is already listed by name.
    let has_run = !entry.client_urls.is_empty();
    if has_run {
        MembershipStatus::Listed
    } else {
        MembershipStatus::Added
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(name: &str, url: &str, ran: bool) -> Listed {
        Listed {
            id: MemberId(1),
            name: name.into(),
            peer_urls: vec![url.to_owned()],
            learner: false,
            client_urls: ran
                .then(|| "http://x:2379".to_owned())
                .into_iter()
                .collect(),
        }
    }

    #[test]
    fn member_is_found_by_name_or_peer_url() {
        let own = ["http://c:2380".to_owned()];
        let of = |members: &[Listed]| {
            member_status(
                &PeerState::List(members.to_vec()),
                &"c".into(),
                &own,
                false,
                None,
            )
        };
        let a = listed("a", "http://a:2380", true);
        assert_eq!(of(std::slice::from_ref(&a)), MembershipStatus::NotListed);
        assert_eq!(
            of(&[a.clone(), listed("c", "http://old:1", true)]),
            MembershipStatus::Listed
        );
        assert_eq!(
            of(&[a.clone(), listed("c", "http://c:2380", false)]),
            MembershipStatus::Added
        );
        assert_eq!(
            of(&[a.clone(), listed("", "http://c:2380", false)]),
            MembershipStatus::Added
        );
        let all = PeerState::List(vec![a.clone()]);
        let as_a = |answers, data| member_status(&all, &"a".into(), &own, answers, data);
        assert_eq!(as_a(true, None), MembershipStatus::Taken);
        assert_eq!(as_a(false, Some(MemberId(1))), MembershipStatus::Listed);
        assert_eq!(as_a(false, Some(MemberId(2))), MembershipStatus::OtherData);
        // Peer TLS has been enabled or disabled since the member was added.
        for (name, learner, expected) in [
            ("", true, MembershipStatus::Elsewhere),
            ("c", true, MembershipStatus::Elsewhere),
            ("c", false, MembershipStatus::Listed),
        ] {
            let moved = Listed {
                learner,
                ..listed(name, "https://c:2380", !name.is_empty())
            };
            assert_eq!(of(&[a.clone(), moved]), expected, "{name} {learner}");
        }
        // An entry with the same URL but another name is a different member.
        assert_eq!(
            of(&[a, listed("d", "http://c:2380", true)]),
            MembershipStatus::NotListed
        );
    }
}
