//! Simulates the part of the sidecar's API that an upgrade uses.

use std::time::Instant;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use serde_json::json;

use super::cluster::Cluster;
use super::network::{Body, text};

pub(super) const PORT: u16 = 8080;

pub(super) fn answer(
    cluster: &mut Cluster,
    ordinal: usize,
    request: &Request<Bytes>,
) -> Response<Body> {
    let snapshot = json!({
        "kind": "Full", "snapName": format!("Full-00000000-{:08}", cluster.revision),
        "lastRevision": cluster.revision, "sizeBytes": 1 << 20, "sha256": "0".repeat(64),
    });
    let names_one = request.uri().query().is_some();
    match request.uri().path() {
        "/healthz" if cluster.leader == ordinal => text(StatusCode::OK, &""),
        "/healthz" => text(StatusCode::SERVICE_UNAVAILABLE, &""),
        "/config/mounted" => text(StatusCode::OK, &cluster.members[ordinal].config),
        "/snapshot/latest" => text(StatusCode::OK, &"{}"),
        "/snapshot/full" => {
            cluster.snapshot.get_or_insert_with(Instant::now);
            text(StatusCode::OK, &snapshot)
        }
        "/snapshot/verify" if names_one => {
            cluster.verified = cluster.snapshot.is_some();
            text(StatusCode::OK, &snapshot)
        }
        "/snapshot/verify" => text(StatusCode::BAD_REQUEST, &"no snapshot specified"),
        _ => text(StatusCode::NOT_FOUND, &"it is not simulated"),
    }
}
