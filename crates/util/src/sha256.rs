//! SHA-256 from AWS-LC.
//!
//! Every byte of a backup is hashed when it is written and when it is read. On a CPU without SHA extensions, that is the
//! slowest step of a restore, and AWS-LC's vector code is faster than a portable implementation.

use std::fmt;

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

/// An incremental hash.
#[derive(Clone)]
pub struct Sha256(Context);

impl Sha256 {
    pub fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    /// Hashes a complete message.
    pub fn digest(bytes: impl AsRef<[u8]>) -> [u8; SHA256_OUTPUT_LEN] {
        Self::new().chain_update(bytes).finalize()
    }

    pub fn update(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.update(bytes.as_ref());
    }

    #[must_use]
    pub fn chain_update(mut self, bytes: impl AsRef<[u8]>) -> Self {
        self.update(bytes);
        self
    }

    pub fn finalize(self) -> [u8; SHA256_OUTPUT_LEN] {
        let mut digest = [0; SHA256_OUTPUT_LEN];
        digest.copy_from_slice(self.0.finish().as_ref());
        digest
    }
}

impl Default for Sha256 {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sha256").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sha2::Digest as _;

    use super::Sha256;

    proptest! {
        #[test]
        fn digest_matches_another_implementation(pieces: Vec<Vec<u8>>) {
            let found = pieces.iter().fold(Sha256::new(), Sha256::chain_update).finalize();
            let expected: [u8; 32] = sha2::Sha256::digest(pieces.concat()).into();
            prop_assert_eq!(found, expected);
        }
    }
}
