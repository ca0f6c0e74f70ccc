//! Why a snapshot cannot be encrypted, decrypted or authenticated.

use thiserror::Error;

/// The messages name keys by their public recipients only.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum KeyError {
    #[error("EncryptionKeyInvalid: {what} {why}")]
    Invalid { what: String, why: String },
    #[error(
        "EncryptionKeyMissing: the snapshot is encrypted to {}{}; add the private key to --encryption-key, or to the \
         Secret of spec.backup.encryption",
        alternatives(needed),
        configured_keys(configured)
    )]
    Missing {
        needed: Vec<String>,
        configured: Vec<String>,
    },
    #[error(
        "EncryptionRequired: the backup store has snapshots that are encrypted to {}, so it accepts no plaintext; set \
         --encryption-key or spec.backup.encryption, or use another store prefix",
        alternatives(needed)
    )]
    Required { needed: Vec<String> },
    #[error("EncryptionRequired: a key is configured, so druid uploads no unencrypted snapshot")]
    PlaintextUpload,
    #[error(
        "SnapshotUnauthenticated: the snapshot is not encrypted, so anyone who can write to the store could have forged \
         it; {ALLOW}"
    )]
    Plaintext,
    #[error(
        "SnapshotUnauthenticated: the key decrypts the snapshot, but only the key {} proves who wrote it; add that key \
         or, {ALLOW}",
        alternatives(writers)
    )]
    OtherWriter { writers: Vec<String> },
    #[error(
        "SnapshotUnauthenticated: the timeline record claims a snapshot that was written for another timeline; delete \
         the record or, {ALLOW}"
    )]
    ForgedRecord,
}

const ALLOW: &str = "if you trust the store, set --allow-unauthenticated (in an Etcd: encryption.allowUnauthenticated)";

fn alternatives(recipients: &[String]) -> String {
    if recipients.is_empty() {
        return "an unknown key".to_owned();
    }
    recipients.join(" or ")
}

fn configured_keys(recipients: &[String]) -> String {
    if recipients.is_empty() {
        return String::new();
    }
    format!(", and not to {}", alternatives(recipients))
}
