//! Random numbers for names, nonces and jitter. They are not suitable for cryptography.

use std::hash::{BuildHasher as _, RandomState};

/// `RandomState` is seeded by the operating system, and each instance has other keys.
pub fn random_number() -> u64 {
    RandomState::new().hash_one(())
}

pub fn wide_random_number() -> u128 {
    u128::from(random_number()) << 64 | u128::from(random_number())
}
