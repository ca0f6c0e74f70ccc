//! Reads credentials from Kubernetes manifests, as `kubectl get secret -o yaml` or `-o json` prints them.

use std::collections::BTreeMap;
use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use druid_common::text::{self, YamlError};
use serde::Deserialize;
use thiserror::Error;

/// Why manifests provide no credentials. No variant quotes the file.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ManifestError {
    #[error("{0}; correct the syntax")]
    Syntax(#[from] YamlError),
    #[error("it has no Secret; save the output of `kubectl get secret NAME -o yaml`")]
    NoSecret,
    #[error("it has {0} Secrets; save only the one with the store's credentials")]
    SeveralSecrets(usize),
}

/// A Secret, a list, or any other object.
#[derive(Deserialize)]
struct Object {
    kind: Option<String>,
    items: Option<Vec<Self>>,
    data: Option<Keys>,
    #[serde(rename = "stringData")]
    string_data: Option<Keys>,
}

type Keys = BTreeMap<String, String>;

impl Object {
    fn into_secrets(self) -> Vec<Self> {
        if self.kind.as_deref() == Some("Secret") {
            return vec![self];
        }

        let items = self.items.into_iter().flatten();
        items.flat_map(Self::into_secrets).collect()
    }
}

/// The keys of a manifest beside `kind`. A provider's credentials can have a `kind` among their ignored keys.
const MANIFEST_KEYS: [&str; 5] = ["apiVersion", "metadata", "items", "data", "stringData"];

/// Returns whether a text has the keys of a Kubernetes object. It does not parse the text, so that a manifest with a
/// syntax error is recognized too.
pub(super) fn is_manifest(text: &str) -> bool {
    let is_manifest_key = |key: &str| MANIFEST_KEYS.contains(&key);

    // kubectl prints `kind` after `data`, so truncated YAML can lack it. JSON quotes its keys, and no provider's
    // `NAME=VALUE` lines use the keys of a manifest.
    if keys(text.lines()).any(is_manifest_key) {
        return true;
    }

    let entries = text.split(['\n', '\r', '{', ',']);
    let unquoted: Vec<_> = keys(entries)
        .map(|key| key.trim_matches(['"', '\'']))
        .collect();
    unquoted.contains(&"kind") && unquoted.into_iter().any(is_manifest_key)
}

/// Returns the key of each `KEY: VALUE` entry.
fn keys<'a>(entries: impl Iterator<Item = &'a str>) -> impl Iterator<Item = &'a str> {
    entries.filter_map(|entry| Some(entry.split_once(':')?.0.trim()))
}

/// Returns the decoded keys of the only Secret.
pub(super) fn fields(text: &str) -> Result<BTreeMap<String, io::Result<String>>, ManifestError> {
    let secret = only_secret(text)?;

    let mut fields = BTreeMap::new();
    for (name, encoded) in secret.data.unwrap_or_default() {
        fields.insert(name, decode(&encoded));
    }
    // As in the API server, `stringData` overrides `data`.
    for (name, value) in secret.string_data.unwrap_or_default() {
        fields.insert(name, Ok(value));
    }
    Ok(fields)
}

fn only_secret(text: &str) -> Result<Object, ManifestError> {
    let documents: Vec<Object> = text::kubernetes_documents(text)?;
    let mut secrets: Vec<_> = documents
        .into_iter()
        .flat_map(Object::into_secrets)
        .collect();

    match secrets.len() {
        0 => Err(ManifestError::NoSecret),
        1 => Ok(secrets.remove(0)),
        count => Err(ManifestError::SeveralSecrets(count)),
    }
}

/// The decoder's own error is dropped, because it quotes a byte of the secret.
fn decode(encoded: &str) -> io::Result<String> {
    let bytes = STANDARD.decode(encoded.trim()).ok();
    bytes
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .ok_or_else(|| io::Error::other("the value is not base64-encoded text"))
}
