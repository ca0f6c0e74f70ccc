//! The condition `TLSHandshakeSucceeded`. Open connections and Leases outlast a wrong certificate, so readiness does
//! not reveal one.

use druid_api::conditions::{Finding, Kind, Truth, find, merge};
use druid_api::{Condition, EtcdStatus};
use jiff::Timestamp;

const REJECTED: &str = "No member responds to the operator, because TLS handshakes fail. Check that the server and \
    client certificates are valid, and come from a CA that the members trusted when they started. If a CA was \
    replaced in one step, restore the previous Secrets, or delete all member pods";

/// The outcome of the operator's direct connections to the members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Handshakes {
    /// No member responded, for reasons other than certificates.
    #[default]
    Unknown,
    Accepted,
    /// No member responded, and a certificate was rejected.
    Rejected,
}

impl Handshakes {
    /// Updates the condition, which is absent until the first rejection.
    pub fn apply(self, status: &mut EtcdStatus, now: Timestamp) {
        let kind = Kind::TlsHandshakeSucceeded;
        let finding = match self {
            Self::Rejected => Finding::new(kind, Truth::False, "CertificateRejected", REJECTED),
            Self::Accepted if find(status, kind).is_some() => Finding::new(
                kind,
                Truth::True,
                "MemberResponds",
                "A member responds to the operator",
            ),
            Self::Accepted | Self::Unknown => return,
        };
        merge(status, &[kind], vec![finding], now);
    }

    /// Returns whether the status reports a rejection.
    pub fn are_failing(status: &EtcdStatus) -> bool {
        find(status, Kind::TlsHandshakeSucceeded).is_some_and(Condition::is_false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_is_reported_until_a_member_responds() {
        let mut status = EtcdStatus::default();
        Handshakes::Accepted.apply(&mut status, Timestamp::UNIX_EPOCH);
        assert_eq!(status.conditions, None);
        for (seen, fails) in [
            (Handshakes::Rejected, true),
            (Handshakes::Unknown, true),
            (Handshakes::Accepted, false),
        ] {
            seen.apply(&mut status, Timestamp::UNIX_EPOCH);
            assert_eq!(Handshakes::are_failing(&status), fails);
        }
    }
}
