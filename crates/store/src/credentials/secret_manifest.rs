//! Reads credentials from the manifest of a Kubernetes Secret, as `kubectl get secret -o yaml` or `-o json` prints it.

use std::collections::BTreeMap;
use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use druid_common::text;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    kind: String,
    #[serde(default)]
    data: BTreeMap<String, String>,
    #[serde(default)]
    string_data: BTreeMap<String, String>,
}

/// Returns the decoded keys of the Secret, or `None` if the text is not a Secret.
pub(super) fn fields(text: &str) -> Option<BTreeMap<String, io::Result<String>>> {
    let manifest: Manifest = text::kubernetes_yaml(text).ok()?;
    if manifest.kind != "Secret" {
        return None;
    }

    let mut fields = BTreeMap::new();
    for (name, encoded) in manifest.data {
        fields.insert(name, decode(&encoded));
    }
    // As in the API server, `stringData` overrides `data`.
    for (name, value) in manifest.string_data {
        fields.insert(name, Ok(value));
    }
    Some(fields)
}

/// The decoder's own error is dropped, because it quotes a byte of the secret.
fn decode(encoded: &str) -> io::Result<String> {
    let bytes = STANDARD.decode(encoded.trim()).ok();
    bytes
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .ok_or_else(|| io::Error::other("the value is not base64-encoded text"))
}
