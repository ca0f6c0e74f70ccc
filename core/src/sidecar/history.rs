//! Whether the other members of a cluster ever ran: what a member without data has to know before it begins
//! a new one. Two members of three are a majority, and would make an empty cluster beside the third.
//!
//! A member that ran has told its Lease, and its sidecar knows what is on its volume (`GET /member/history`, at
//! the names that the configuration has). Both have to say no, and one that does not answer is waited for: its
//! pod may come late. Only where the sidecar cannot say, because it is etcd-backup-restore's or an earlier
//! release, or has a certificate that is not trusted, the Lease has to suffice.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::lease::RunHistory;
use crate::etcd::data_dir::ClusterId;
use crate::etcd::member::MemberName;

/// What a sidecar answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// Whose it is: a name may lead elsewhere.
    pub member: MemberName,
    /// The cluster that it is of, or is to begin by its configuration; in hexadecimal.
    pub cluster: String,
    /// Whether it was ever part of a cluster that had a leader, or holds data of which that is not known.
    pub ran: bool,
}

/// What another member's sidecar answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerAnswer {
    /// This.
    History(History),
    /// It does not know the question, is not trusted, or is our own.
    CannotSay,
    /// Nothing, and why.
    Nothing(String),
}

/// Reads an answer. etcd-backup-restore and earlier releases do not know the path.
pub fn parse_peer_answer(status: u16, body: &[u8]) -> PeerAnswer {
    match (status, serde_json::from_slice(body)) {
        (200, Ok(history)) => PeerAnswer::History(history),
        (404, _) => PeerAnswer::CannotSay,
        (_, _) => PeerAnswer::Nothing(format!("its sidecar says {status}")),
    }
}

/// What is known of the other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerHistory {
    /// Nobody was asked.
    NotYet,
    /// None of them ever ran.
    NeverRan,
    /// This one did.
    Ran(MemberName),
    /// It is not known of this one, and why.
    Unknown(MemberName, String),
}

/// Judges all others. `founded`: the cluster that this member would begin.
pub fn others(
    answered: &BTreeMap<MemberName, (PeerAnswer, RunHistory)>,
    founded: ClusterId,
) -> PeerHistory {
    let mut unknown = None;
    for (member, (answered, lease)) in answered {
        match ran(member, answered, lease, founded) {
            Ok(false) => {}
            Ok(true) => return PeerHistory::Ran(member.clone()),
            Err(why) => unknown = Some(PeerHistory::Unknown(member.clone(), why)),
        }
    }
    unknown.unwrap_or(PeerHistory::NeverRan)
}

/// Whether one of them ever ran; `Err`: why that is not known.
fn ran(
    member: &MemberName,
    answered: &PeerAnswer,
    lease: &RunHistory,
    founded: ClusterId,
) -> Result<bool, String> {
    match lease {
        // Its volume may be a new one.
        RunHistory::Before => return Ok(true),
        RunHistory::Unknown(why) => return Err(why.clone()),
        RunHistory::Never | RunHistory::NotKept => {}
    }
    match answered {
        PeerAnswer::History(it) if it.member == *member && it.ran => Ok(true),
        PeerAnswer::History(it) if it.member == *member && it.cluster != founded.to_string() => {
            Err("its configuration names other members than ours".to_owned())
        }
        PeerAnswer::Nothing(why) => Err(why.clone()),
        PeerAnswer::History(_) | PeerAnswer::CannotSay => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: ClusterId = ClusterId(0xab);

    fn says(member: &str, cluster: &str, ran: bool) -> PeerAnswer {
        PeerAnswer::History(History {
            member: member.into(),
            cluster: cluster.to_owned(),
            ran,
        })
    }

    fn one(answered: PeerAnswer, lease: RunHistory) -> PeerHistory {
        others(&[("b".into(), (answered, lease))].into(), OURS)
    }

    #[test]
    fn a_sidecar_is_believed_and_else_the_lease() {
        let silent = || PeerAnswer::Nothing("refused".to_owned());
        let unread = || RunHistory::Unknown("503".to_owned());
        let unknown = |why: &str| PeerHistory::Unknown("b".into(), why.to_owned());
        let ran = || PeerHistory::Ran("b".into());
        for (answered, lease, expected) in [
            (
                says("b", "ab", false),
                RunHistory::Never,
                PeerHistory::NeverRan,
            ),
            (says("b", "ab", false), RunHistory::Before, ran()),
            (says("b", "ab", false), unread(), unknown("503")),
            (says("b", "ab", true), RunHistory::Never, ran()),
            (
                says("b", "cd", false),
                RunHistory::Never,
                unknown("its configuration names other members than ours"),
            ),
            // Another one answers there.
            (says("a", "ab", false), RunHistory::Before, ran()),
            (
                says("a", "ab", true),
                RunHistory::Never,
                PeerHistory::NeverRan,
            ),
            (
                PeerAnswer::CannotSay,
                RunHistory::Never,
                PeerHistory::NeverRan,
            ),
            (
                PeerAnswer::CannotSay,
                RunHistory::NotKept,
                PeerHistory::NeverRan,
            ),
            (PeerAnswer::CannotSay, RunHistory::Before, ran()),
            (PeerAnswer::CannotSay, unread(), unknown("503")),
            (silent(), RunHistory::Before, ran()),
            (silent(), RunHistory::Never, unknown("refused")),
            (silent(), RunHistory::NotKept, unknown("refused")),
            (silent(), unread(), unknown("503")),
        ] {
            let found = one(answered.clone(), lease.clone());
            assert_eq!(found, expected, "{answered:?} {lease:?}");
        }
    }

    #[test]
    fn an_answer_is_read_as_it_was_written() {
        let PeerAnswer::History(history) = says("b", "ab", true) else {
            panic!("it is one");
        };
        let text = serde_json::to_vec(&history).unwrap();
        assert_eq!(text, br#"{"member":"b","cluster":"ab","ran":true}"#);
        assert_eq!(parse_peer_answer(200, &text), PeerAnswer::History(history));
        assert_eq!(
            parse_peer_answer(404, b"404 page not found"),
            PeerAnswer::CannotSay
        );
        for (status, body) in [(200, "<html>"), (500, ""), (503, "{}")] {
            let found = parse_peer_answer(status, body.as_bytes());
            assert!(matches!(found, PeerAnswer::Nothing(_)), "{status} {body}");
        }
    }

    #[test]
    fn one_that_ran_counts_more_than_one_that_is_not_known() {
        let all = [
            (
                "a".into(),
                (PeerAnswer::Nothing(String::new()), RunHistory::Never),
            ),
            ("b".into(), (says("b", "ab", true), RunHistory::Never)),
            (
                "c".into(),
                (PeerAnswer::Nothing(String::new()), RunHistory::Never),
            ),
        ];
        let found = others(&all.into(), OURS);
        assert_eq!(found, PeerHistory::Ran("b".into()));
        assert_eq!(others(&BTreeMap::new(), OURS), PeerHistory::NeverRan);
    }
}
