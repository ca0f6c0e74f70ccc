//! Validates the encryption settings, and gives a container access to the keys.
//!
//! The settings are flags and not environment variables. etcd-backup-restore rejects an unknown flag, but it would
//! ignore a variable and upload plaintext.

use druid_api as api;
use druid_backup_core::encryption::MAX_RECIPIENTS;
use k8s_openapi::api::core::v1::{Container, Volume, VolumeMount};

use super::problem::SpecError;
use super::reader::Reader;
use super::store::{PRIVATE, Role, mount, secret_volume};

pub(super) const OWN_SECRET: &str = "spec.backup.encryption.secretRef.name";
pub(super) const BOOTSTRAP_SECRET: &str = "spec.bootstrap.restore.encryption.secretRef.name";
pub(super) const COPY_SECRET: &str = "spec.encryption.secretRef.name";

/// The other half of a snapshot's recipients is left for the keys in the Secret.
const MAX_SPEC_RECIPIENTS: usize = MAX_RECIPIENTS / 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encryption {
    /// The Secret with the identities.
    pub secret: String,
    pub recipients: Vec<String>,
    pub allow_unauthenticated: bool,
}

impl Encryption {
    /// Returns `None` if the Etcd has no store, or does not encrypt.
    pub(super) fn parse(backup: &api::Backup, reader: &mut Reader) -> Option<Self> {
        let wanted = backup.encryption.as_ref()?;
        if wanted.enabled == Some(false) || backup.store.is_none() {
            return None;
        }
        let recipients = wanted.recipients.clone().unwrap_or_default();
        for (index, recipient) in recipients.iter().enumerate() {
            if index >= MAX_SPEC_RECIPIENTS || !has_recipient_syntax(recipient) {
                reader.add(SpecError::Recipient { index });
            }
        }
        let name = wanted.secret_ref.as_ref().and_then(|it| it.name.as_ref());
        Some(Self {
            secret: reader.secret(OWN_SECRET, name),
            recipients,
            allow_unauthenticated: wanted.allow_unauthenticated == Some(true),
        })
    }

    pub(super) fn for_reading(
        wanted: &api::Decryption,
        field: &'static str,
        reader: &mut Reader,
    ) -> Self {
        Self {
            secret: reader.secret(field, wanted.secret_ref.name.as_ref()),
            recipients: Vec::new(),
            allow_unauthenticated: wanted.allow_unauthenticated == Some(true),
        }
    }

    /// Adds the flags and the mount of [`Self::volume`].
    pub(super) fn add_to(&self, container: &mut Container, role: Role) {
        let (names, keys) = (role.names(), key_mount(role));
        let args = container.args.get_or_insert_default();
        args.push(format!("--{names}encryption-key={}", keys.mount_path));
        let recipients = self.recipients.iter();
        args.extend(recipients.map(|it| format!("--encryption-recipient={it}")));
        if self.allow_unauthenticated {
            args.push(format!("--{names}allow-unauthenticated"));
        }
        container.volume_mounts.get_or_insert_default().push(keys);
    }

    pub(super) fn volume(&self, role: Role) -> Volume {
        secret_volume(&key_mount(role).name, &self.secret, Some(PRIVATE))
    }
}

/// The whole Secret is mounted, because kubelet does not update a `subPath` mount.
pub(super) fn key_mount(role: Role) -> VolumeMount {
    let name = format!("{}backup-encryption-keys", role.names());
    VolumeMount {
        read_only: Some(true),
        ..mount(&name, format!("/var/{name}"))
    }
}

/// Checks the form of an X25519 recipient. The sidecar verifies its checksum.
fn has_recipient_syntax(text: &str) -> bool {
    const BECH32: &str = "qpzry9x8gf2tvdw0s3jn54khce6mua7l";
    let data = text.strip_prefix("age1");
    data.is_some_and(|it| it.len() == 58 && it.chars().all(|it| BECH32.contains(it)))
}
