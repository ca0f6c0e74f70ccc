//! Detects volumes that were set back, for example to a volume snapshot.
//!
//! *One member of a running cluster.* Its data looks like that of a lagging follower. Only the leader knows which
//! entries the member has acknowledged, and etcd panics when the leader commits one that is missing. `start-etcd`
//! records that panic in the data directory, and the next initialization rejoins.
//!
//! *A majority.* Every revision in the backup store was committed, so a majority must have it in its WAL. A member that
//! lacks it therefore starts only together with a peer that has it.

use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::quorum::is_majority;

use super::history::PeerAnswer;

/// The file that records the panic, relative to the data directory.
pub const MARKER: &str = "member/set_back";

/// Returns whether a line of etcd's standard error is the panic about an acknowledged entry that the WAL lacks.
pub fn is_missing_entry_panic(line: &[u8]) -> bool {
    line.starts_with(b"panic: tocommit(")
}

/// How a peer's data relates to the last revision in the backup store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerData {
    Current,
    Behind,
    /// The peer is down, or has no usable data.
    Unknown,
}

impl PeerData {
    /// A sidecar may be old, untrusted or blocked by a network policy. A peer whose etcd runs then counts as current,
    /// because it has passed this check or does not have it. Waiting for any other peer costs no availability.
    pub fn from_answer(member: &MemberName, answer: &PeerAnswer, etcd_runs: bool) -> Self {
        let reaches_store = match answer {
            PeerAnswer::History(history) if history.member == *member => history.reaches,
            PeerAnswer::History(_) | PeerAnswer::Unsupported | PeerAnswer::Failed(_) => None,
        };

        match reaches_store {
            Some(true) => Self::Current,
            Some(false) => Self::Behind,
            None if etcd_runs => Self::Current,
            None => Self::Unknown,
        }
    }
}

/// Returns whether a member that is behind the store merely lags, given all its peers. A majority that is behind could
/// elect a leader without the current peer.
pub fn only_lags(peers: &[PeerData]) -> bool {
    // Both counts include this member.
    let members = 1 + peers.len();
    let behind = 1 + peers
        .iter()
        .filter(|peer| **peer == PeerData::Behind)
        .count();
    let is_majority_behind = is_majority(behind, members);

    peers.contains(&PeerData::Current) && !is_majority_behind
}

#[cfg(test)]
mod tests {
    use super::super::history::parse_peer_answer;
    use super::PeerData::{Behind, Current, Unknown};
    use super::*;

    #[test]
    fn lagging_requires_a_current_peer_and_no_majority_behind() {
        for (peers, expected) in [
            (&[Current, Unknown][..], true),
            (&[Current], true),
            (&[Current, Behind, Unknown, Unknown], true),
            (&[Current, Behind], false),
            (&[Unknown, Unknown], false),
            (&[Current, Current, Behind, Behind], false),
        ] {
            assert_eq!(only_lags(peers), expected, "{peers:?}");
        }
    }

    #[test]
    fn running_etcd_stands_in_for_a_sidecar_that_cannot_answer() {
        for (status, field, expected) in [
            (200, r#","reaches":true"#, [Current, Current]),
            (200, r#","reaches":false"#, [Behind, Behind]),
            (200, "", [Unknown, Current]),
            (404, "", [Unknown, Current]),
            (503, "", [Unknown, Current]),
        ] {
            let body = format!(r#"{{"member":"b","cluster":"1","ran":true{field}}}"#);
            let answer = parse_peer_answer(status, body.as_bytes());
            let found = [false, true].map(|runs| PeerData::from_answer(&"b".into(), &answer, runs));
            assert_eq!(found, expected, "{status} {field}");
        }
    }
}
