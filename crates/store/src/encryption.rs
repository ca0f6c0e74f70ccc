//! Client-side encryption of snapshots in the age format, after compression.
//!
//! The [`Keys`] are part of an opened store. `encrypted` encrypts every snapshot that is uploaded through it, and
//! the restore decrypts every snapshot that is read. [`format`](mod@format) authenticates the writer.
//!
//! A [`KeyError`] is an error of the store and never a corrupt object. A restore therefore stops instead of falling
//! back to an older chain.

pub mod format;
mod key_error;
mod keys;
#[cfg(test)]
mod tests;

pub use key_error::KeyError;
pub use keys::{EncryptionArgs, Keyring, Keys};
