//! Determines whether any other member has ever run. A member without data must know this before it bootstraps: two
//! empty members of three are a majority, and would form an empty cluster next to the third.
//!
//! There are two sources per peer: its Lease, and its sidecar, which inspects the volume (`GET /member/history`, at the
//! configured host name). Both must show that the peer has never run. An unreachable peer blocks the bootstrap, because
//! its pod may only be late. The Lease alone suffices only if the sidecar cannot provide the history: it is
//! etcd-backup-restore or an older version, or its certificate is not trusted.

use std::collections::BTreeMap;

use druid_etcd_format::data_dir::ClusterId;
use druid_upgrade::etcd::member::MemberName;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::lease::RunHistory;

/// The response of `/member/history`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The responding member. A host name may resolve to a different member than expected.
    pub member: MemberName,
    /// The ID of the cluster that the member belongs to or would bootstrap, in hexadecimal.
    pub cluster: String,
    /// Whether the member was ever in a cluster with a leader, or has data for which that is unknown.
    pub ran: bool,
    /// Whether the data reaches the revision in the parameter `reaches`. `None` without usable data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reaches: Option<bool>,
}

/// The result of querying a peer's sidecar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerAnswer {
    History(History),
    /// The sidecar does not support the route, is not trusted, or is this sidecar itself.
    Unsupported,
    /// The request failed, for the given reason.
    Failed(String),
}

/// Parses a response. etcd-backup-restore and older versions return 404.
pub fn parse_peer_answer(status: u16, body: &[u8]) -> PeerAnswer {
    match (status, serde_json::from_slice(body)) {
        (200, Ok(history)) => PeerAnswer::History(history),
        (404, _) => PeerAnswer::Unsupported,
        (_, _) => PeerAnswer::Failed(format!("its sidecar returned HTTP {status}")),
    }
}

/// Whether any other member has ever run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerHistory {
    /// The peers have not been queried yet.
    NotYet,
    NeverRan,
    /// This member has run.
    Ran(MemberName),
    /// This member's history is unknown, for the given reason.
    Unknown(MemberName, String),
}

/// Why it is unknown whether a peer has run.
#[derive(Debug, Error)]
enum UnknownHistory<'a> {
    #[error("{0}")]
    LeaseUnreadable(&'a str),
    #[error("{0}")]
    RequestFailed(&'a str),
    #[error("its configuration lists different members")]
    OtherConfiguration,
}

/// Combines the histories of all peers. `new_cluster` is the ID of the cluster that this member would bootstrap.
pub fn others(
    peers: &BTreeMap<MemberName, (PeerAnswer, RunHistory)>,
    new_cluster: ClusterId,
) -> PeerHistory {
    let mut unknown = None;
    for (member, (answer, lease)) in peers {
        match has_run(member, answer, lease, new_cluster) {
            Ok(false) => {}
            Ok(true) => return PeerHistory::Ran(member.clone()),
            Err(error) => unknown = Some(PeerHistory::Unknown(member.clone(), error.to_string())),
        }
    }
    unknown.unwrap_or(PeerHistory::NeverRan)
}

fn has_run<'a>(
    member: &MemberName,
    answer: &'a PeerAnswer,
    lease: &'a RunHistory,
    new_cluster: ClusterId,
) -> Result<bool, UnknownHistory<'a>> {
    match lease {
        // The Lease overrides the sidecar, because the volume may have been replaced.
        RunHistory::Before => return Ok(true),
        RunHistory::Unknown(why) => return Err(UnknownHistory::LeaseUnreadable(why)),
        RunHistory::Never | RunHistory::NotKept => {}
    }

    let history = match answer {
        PeerAnswer::History(history) if history.member == *member => history,
        // Another member has responded, or the sidecar cannot provide the history. The Lease alone decides.
        PeerAnswer::History(_) | PeerAnswer::Unsupported => return Ok(false),
        PeerAnswer::Failed(why) => return Err(UnknownHistory::RequestFailed(why)),
    };

    if !history.ran && history.cluster != new_cluster.to_string() {
        return Err(UnknownHistory::OtherConfiguration);
    }
    Ok(history.ran)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: ClusterId = ClusterId(0xab);

    fn response(member: &str, cluster: &str, ran: bool) -> PeerAnswer {
        PeerAnswer::History(History {
            member: member.into(),
            cluster: cluster.to_owned(),
            ran,
            reaches: None,
        })
    }

    fn one(answered: PeerAnswer, lease: RunHistory) -> PeerHistory {
        others(&[("b".into(), (answered, lease))].into(), OURS)
    }

    #[test]
    fn history_combines_the_sidecar_response_and_the_lease() {
        let silent = || PeerAnswer::Failed("refused".to_owned());
        let unread = || RunHistory::Unknown("503".to_owned());
        let unknown = |why: &str| PeerHistory::Unknown("b".into(), why.to_owned());
        let ran = || PeerHistory::Ran("b".into());
        for (answered, lease, expected) in [
            (
                response("b", "ab", false),
                RunHistory::Never,
                PeerHistory::NeverRan,
            ),
            (response("b", "ab", false), RunHistory::Before, ran()),
            (response("b", "ab", false), unread(), unknown("503")),
            (response("b", "ab", true), RunHistory::Never, ran()),
            (
                response("b", "cd", false),
                RunHistory::Never,
                unknown("its configuration lists different members"),
            ),
            // A different member responds at that address.
            (response("a", "ab", false), RunHistory::Before, ran()),
            (
                response("a", "ab", true),
                RunHistory::Never,
                PeerHistory::NeverRan,
            ),
            (
                PeerAnswer::Unsupported,
                RunHistory::Never,
                PeerHistory::NeverRan,
            ),
            (
                PeerAnswer::Unsupported,
                RunHistory::NotKept,
                PeerHistory::NeverRan,
            ),
            (PeerAnswer::Unsupported, RunHistory::Before, ran()),
            (PeerAnswer::Unsupported, unread(), unknown("503")),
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
    fn response_round_trips() {
        let PeerAnswer::History(history) = response("b", "ab", true) else {
            panic!("expected a history");
        };
        let text = serde_json::to_vec(&history).unwrap();
        assert_eq!(text, br#"{"member":"b","cluster":"ab","ran":true}"#);
        assert_eq!(parse_peer_answer(200, &text), PeerAnswer::History(history));
        assert_eq!(
            parse_peer_answer(404, b"404 page not found"),
            PeerAnswer::Unsupported
        );
        for (status, body) in [(200, "<html>"), (500, ""), (503, "{}")] {
            let found = parse_peer_answer(status, body.as_bytes());
            assert!(matches!(found, PeerAnswer::Failed(_)), "{status} {body}");
        }
    }

    #[test]
    fn peer_that_has_run_takes_precedence_over_an_unknown_peer() {
        let all = [
            (
                "a".into(),
                (PeerAnswer::Failed(String::new()), RunHistory::Never),
            ),
            ("b".into(), (response("b", "ab", true), RunHistory::Never)),
            (
                "c".into(),
                (PeerAnswer::Failed(String::new()), RunHistory::Never),
            ),
        ];
        let found = others(&all.into(), OURS);
        assert_eq!(found, PeerHistory::Ran("b".into()));
        assert_eq!(others(&BTreeMap::new(), OURS), PeerHistory::NeverRan);
    }
}
