//! Authorization for the sidecar's HTTP API. Read-only routes are open to every client, except the hash of the data.

use thiserror::Error;

/// The client that sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Whether the request comes from the sidecar's own pod.
    pub in_pod: bool,
    /// Whether the client has a trusted certificate. `None` if the sidecar does not request client certificates.
    pub known: Option<bool>,
}

/// A client without a trusted certificate requested a protected route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "ClientCertificate: {path} requires a client certificate signed by the CA in \
     spec.backup.tls; use the certificate in clientTLSSecretRef"
)]
pub struct Unknown {
    path: &'static str,
}

/// Each protected route, and whether `start-etcd` calls it. `start-etcd` has no client certificate.
const PROTECTED_ROUTES: [(&str, bool); 5] = [
    ("/initialization/start", true),
    // In etcd-backup-restore, reading the result resets it.
    ("/initialization/status", true),
    // The hashes of two consecutive revisions reveal a checksum of the write between them.
    ("/member/hash", false),
    ("/snapshot/delta", false),
    ("/snapshot/full", false),
];

/// Checks that `caller` may request `path`.
///
/// # Errors
/// Fails if the route requires a client certificate that the caller lacks.
pub fn allowed(caller: Caller, path: &str) -> Result<(), Unknown> {
    let Some((path, starts_etcd)) = PROTECTED_ROUTES.into_iter().find(|it| it.0 == path) else {
        return Ok(());
    };
    if caller.known.unwrap_or(true) || (starts_etcd && caller.in_pod) {
        return Ok(());
    }
    Err(Unknown { path })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protected_routes_require_a_trusted_client() {
        let known = |known, in_pod| Caller { in_pod, known };
        let may = |caller, path| allowed(caller, path).is_ok();
        for path in ["/snapshot/full", "/snapshot/delta", "/member/hash"] {
            assert!(may(known(None, false), path));
            assert!(may(known(Some(true), false), path));
            assert!(!may(known(Some(false), false), path));
            assert!(!may(known(Some(false), true), path));
        }
        for path in ["/initialization/start", "/initialization/status"] {
            assert!(may(known(None, false), path));
            assert!(may(known(Some(false), true), path));
            assert!(!may(known(Some(false), false), path));
        }
        for path in ["/healthz", "/metrics", "/snapshot/latest", "/else"] {
            assert!(may(known(Some(false), false), path));
        }
    }
}
