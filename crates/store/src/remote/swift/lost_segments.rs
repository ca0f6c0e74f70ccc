//! Distinguishes a lost segment from an outage.
//!
//! A server that misses a segment stalls, drops the connection, or reports a conflict or a missing object. A restore must then
//! fall back to an older snapshot, but not during an outage. Therefore, only a response counts as evidence of a loss.

use bytes::Bytes;
use http::{Method, Response};
use serde::Deserialize;

use super::{Swift, is_set};
use crate::ErrorKind;
use crate::remote::keystone::PLACEHOLDER;
use crate::remote::protocol::{Protocol as _, encode_path};
use crate::remote::transport::Call;

#[derive(Deserialize)]
struct ManifestEntry {
    /// `/CONTAINER/KEY`.
    name: String,
}

/// Returns whether a lost segment explains the `failure` to read `key`.
pub(super) async fn is_cause_of(
    swift: &Swift,
    key: &str,
    failure: &ErrorKind,
) -> Result<bool, ErrorKind> {
    // Ceph reports the object itself as missing, except to a request for its manifest.
    if *failure == ErrorKind::NotFound {
        let manifest = read_manifest(swift, key).await?;
        return Ok(is_set(&manifest, "x-object-meta-static-large-object"));
    }

    // An empty listing proves nothing: the object may be an ordinary one, or its segments may be elsewhere.
    let segments = swift.list(&format!("{key}/")).await?;
    if segments.is_empty() {
        return references_missing_segment(swift, key).await;
    }

    let stored: u64 = segments.iter().filter_map(|segment| segment.bytes).sum();
    let object = swift.head(key).await?;
    Ok(object.bytes.is_some_and(|size| stored < size))
}

/// Requests each segment that the manifest names. Ceph does not return a manifest's entries.
async fn references_missing_segment(swift: &Swift, key: &str) -> Result<bool, ErrorKind> {
    let manifest = read_manifest(swift, key).await?;
    if !is_set(&manifest, "x-static-large-object") {
        return Ok(false);
    }

    let entries: Vec<ManifestEntry> = serde_json::from_slice(manifest.body()).unwrap_or_default();
    for entry in entries {
        let path = encode_path(entry.name.trim_start_matches('/'));
        let call = Call::new(Method::HEAD, format!("{PLACEHOLDER}/{path}"));
        match swift.http.send(call).await {
            Ok(_) => {}
            Err(ErrorKind::NotFound) => return Ok(true),
            Err(kind) => return Err(kind),
        }
    }
    Ok(false)
}

async fn read_manifest(swift: &Swift, key: &str) -> Result<Response<Bytes>, ErrorKind> {
    let call = swift.read(Method::GET, key).query("multipart-manifest=get");
    swift.http.send(call).await
}
