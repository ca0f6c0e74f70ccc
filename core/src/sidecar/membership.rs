//! What a cluster's member list says of one of its members.

use std::collections::BTreeSet;

use super::initialize::Cluster;
use crate::etcd::member::{MemberId, MemberName};

/// A line of a member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its number.
    pub id: MemberId,
    /// Empty for one that was added and never ran.
    pub name: MemberName,
    /// Where its peers reach it.
    pub peer_urls: Vec<String>,
    /// Whether it is a learner.
    pub learner: bool,
    /// Where clients reach it. It tells that itself: one without any never ran with the others.
    pub client_urls: Vec<String>,
}

/// What is known of the other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// None of them answers.
    Silent,
    /// They agree on this list.
    List(Vec<Listed>),
}

impl Listed {
    /// Whether it is the member of that name, or was added for these addresses and never ran. TLS may have
    /// come to them since.
    pub fn is(&self, name: &MemberName, peer_urls: &[String]) -> bool {
        let address = |url: &str| url.split_once("://").map(|it| it.1.to_owned());
        let known = |url: &String| peer_urls.iter().any(|it| address(it) == address(url));
        if self.name.0.is_empty() {
            self.peer_urls.iter().any(known)
        } else {
            self.name == *name
        }
    }

    /// Whether the others reach it there, and nowhere else.
    pub fn is_at(&self, peer_urls: &[String]) -> bool {
        let sorted = |urls: &[String]| urls.iter().cloned().collect::<BTreeSet<_>>();
        sorted(&self.peer_urls) == sorted(peer_urls)
    }
}

/// Where a member that does not run stands. `answers`: whether one of its name does, all the same. `data`:
/// whose data it has, if any.
///
/// A founder that comes late is listed under its name before it ever ran.
pub fn standing(
    seen: &PeerState,
    name: &MemberName,
    peer_urls: &[String],
    answers: bool,
    data: Option<MemberId>,
) -> Cluster {
    match seen {
        PeerState::List(_) if answers => Cluster::Taken,
        PeerState::Silent => Cluster::Silent,
        PeerState::List(members) => match members.iter().find(|it| it.is(name, peer_urls)) {
            None => Cluster::NotListed,
            Some(member) if data.is_some_and(|it| it != member.id) => Cluster::OtherData,
            Some(member) if member.learner && !member.is_at(peer_urls) => Cluster::Elsewhere,
            Some(member) if !member.client_urls.is_empty() => Cluster::Listed,
            Some(_) => Cluster::Added,
        },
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
    fn a_member_is_found_by_its_name_or_by_the_address_it_was_added_for() {
        let own = ["http://c:2380".to_owned()];
        let of = |members: &[Listed]| {
            standing(
                &PeerState::List(members.to_vec()),
                &"c".into(),
                &own,
                false,
                None,
            )
        };
        let a = listed("a", "http://a:2380", true);
        assert_eq!(of(std::slice::from_ref(&a)), Cluster::NotListed);
        assert_eq!(
            of(&[a.clone(), listed("c", "http://old:1", true)]),
            Cluster::Listed
        );
        assert_eq!(
            of(&[a.clone(), listed("c", "http://c:2380", false)]),
            Cluster::Added
        );
        assert_eq!(
            of(&[a.clone(), listed("", "http://c:2380", false)]),
            Cluster::Added
        );
        let all = PeerState::List(vec![a.clone()]);
        let as_a = |answers, data| standing(&all, &"a".into(), &own, answers, data);
        assert_eq!(as_a(true, None), Cluster::Taken);
        assert_eq!(as_a(false, Some(MemberId(1))), Cluster::Listed);
        assert_eq!(as_a(false, Some(MemberId(2))), Cluster::OtherData);
        // At an address that TLS has come to since, or gone from.
        for (name, learner, expected) in [
            ("", true, Cluster::Elsewhere),
            ("c", true, Cluster::Elsewhere),
            ("c", false, Cluster::Listed),
        ] {
            let moved = Listed {
                learner,
                ..listed(name, "https://c:2380", !name.is_empty())
            };
            assert_eq!(of(&[a.clone(), moved]), expected, "{name} {learner}");
        }
        // Another's name at our address is not us.
        assert_eq!(
            of(&[a, listed("d", "http://c:2380", true)]),
            Cluster::NotListed
        );
    }
}
