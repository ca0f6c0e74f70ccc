//! The texts that have a meaning in relayed replies. **They must not be reworded.**
//!
//! Released operators reject a reply with an unknown variant, and released sidecars send these failures only as text. This module
//! is the only one that interprets them.

/// The text of [`crate::Kind::Refused`] for a postponed defragmentation.
pub(crate) const OPEN_READ: &str = "a snapshot or a hash of the database is in progress";
pub(crate) const UNTRUSTED_SERVER: &str = "the member's certificate is not valid";
pub(crate) const REJECTED_CLIENT: &str = "the member rejected the TLS handshake";

pub(crate) fn is_open_read(refusal: &str) -> bool {
    refusal == OPEN_READ
}

/// Returns whether the message of a failed call reports that either side rejected a certificate.
pub(crate) fn is_certificate_failure(message: &str) -> bool {
    message.contains(UNTRUSTED_SERVER) || message.contains(REJECTED_CLIENT)
}
