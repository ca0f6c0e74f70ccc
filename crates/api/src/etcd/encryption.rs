//! `spec.backup.encryption`, and the annotation that replaces it where the CRD prunes it.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use serde_with_macros::skip_serializing_none;
use thiserror::Error;

use super::{Etcd, EtcdSpec};
use crate::{SecretReference, names};

/// Client-side encryption of snapshots.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Encryption {
    /// Whether to encrypt snapshots. A store that has encrypted snapshots accepts no others, so `false` also requires
    /// a new `spec.backup.store.prefix`. Default: true.
    pub enabled: Option<bool>,
    /// Secret with age identity files. The data key `key.txt` encrypts and decrypts; all other data keys only decrypt.
    /// Required unless `enabled` is false.
    pub secret_ref: Option<SecretReference>,
    /// Public keys (`age1...`) that can also decrypt new snapshots, such as an offline recovery key.
    #[schemars(length(max = 16), inner(pattern("^age1[02-9ac-hj-np-z]{58}$")))]
    pub recipients: Option<Vec<String>>,
    /// Whether to restore snapshots that are not encrypted, or that were not written with a key in the Secret. Anyone
    /// who can write to the store can forge those. Default: false.
    pub allow_unauthenticated: Option<bool>,
}

/// The key for reading encrypted snapshots.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Decryption {
    /// Secret with age identity files, one of them in the data key `key.txt`.
    pub secret_ref: SecretReference,
    /// Whether to accept snapshots that were not written with a key in the Secret. Required for a recovery key.
    /// Default: false.
    pub allow_unauthenticated: Option<bool>,
}

/// Why the annotation is invalid. The error has no source, because serde would quote the annotation, into which a private
/// key may have been pasted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum EncryptionAnnotationError {
    #[error("it is not a JSON object")]
    NotAnObject,
    #[error("a field has the wrong type")]
    WrongType,
    #[error("it has an unknown field")]
    UnknownField,
}

impl Etcd {
    /// Returns the encryption settings in effect: the field, else the annotation, else those that were last applied.
    /// A CRD that prunes the field, or a controller that replaces all annotations, must not disable encryption.
    pub fn backup_encryption(&self) -> Option<Box<Encryption>> {
        let applied = || {
            let spec = self.status.as_ref()?.observed_spec.as_ref()?;
            Box::deserialize(spec.pointer("/backup/encryption")?).ok()
        };
        let specified = self.specified_encryption().ok().flatten();
        specified.or_else(applied)
    }

    /// Returns the spec with [`Self::backup_encryption`].
    pub fn spec_with_encryption(&self) -> Cow<'_, EtcdSpec> {
        let (mut spec, encryption) = (Cow::Borrowed(&self.spec), self.backup_encryption());
        if encryption != spec.backup.encryption {
            spec.to_mut().backup.encryption = encryption;
        }
        spec
    }

    /// Returns the field or the annotation, or why the annotation is invalid.
    pub fn specified_encryption(
        &self,
    ) -> Result<Option<Box<Encryption>>, EncryptionAnnotationError> {
        let annotations = self.metadata.annotations.as_ref();
        let annotation = annotations.and_then(|it| it.get(names::BACKUP_ENCRYPTION));
        let (None, Some(text)) = (&self.spec.backup.encryption, annotation) else {
            return Ok(self.spec.backup.encryption.clone());
        };
        let fields: Map<String, Value> =
            serde_json::from_str(text).map_err(|_| EncryptionAnnotationError::NotAnObject)?;
        let parsed: Box<Encryption> =
            serde_json::from_str(text).map_err(|_| EncryptionAnnotationError::WrongType)?;
        let known = json!(parsed);
        let is_unknown =
            |(name, value): (&String, &Value)| !value.is_null() && known[name].is_null();
        if fields.iter().any(is_unknown) {
            return Err(EncryptionAnnotationError::UnknownField);
        }
        Ok(Some(parsed))
    }
}
