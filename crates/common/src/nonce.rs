//! Identifies the requests that the operator relays to a sidecar through its Lease.

use std::hash::{BuildHasher as _, RandomState};

use druid_sidecar_core::relay::Nonce;

/// A new nonce. `RandomState` is seeded by the operating system.
pub fn nonce() -> Nonce {
    let half = || u128::from(RandomState::new().hash_one(()));
    Nonce::new(half() << 64 | half())
}
