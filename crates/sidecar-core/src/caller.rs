//! Authorization for the sidecar's HTTP API. Routes that only report status or metrics are open to every client.

use thiserror::Error;

use super::recovery::test_restore::{LATEST_ROUTE, POINT_ROUTE};
use super::relay::RESTORE_TEST_ROUTE;

/// Carries the UID of the member Lease, which shows that the caller may read that Lease. `kubectl druid` cannot present
/// a certificate, because the API server proxies its requests.
pub const LEASE_UID_HEADER: &str = "druid-lease-uid";

/// The client that sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Whether the request comes from the sidecar's own pod.
    pub in_pod: bool,
    /// Whether the request has the correct [`LEASE_UID_HEADER`].
    pub reads_lease: bool,
    /// Whether the client has a trusted certificate. `None` if the sidecar does not request client certificates.
    pub known: Option<bool>,
}

/// A client without a trusted certificate requested a protected route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "ClientCertificate: {path} requires a client certificate signed by the CA in \
     spec.backup.tls; use the certificate in clientTLSSecretRef"
)]
pub struct Unknown<'a> {
    path: &'a str,
}

/// Checks that `caller` may request `path`.
///
/// # Errors
/// Fails if the route requires a client certificate that the caller lacks.
pub fn allowed(caller: Caller, path: &str) -> Result<(), Unknown<'_>> {
    let is_exempt = match path {
        // `start-etcd` has no client certificate. In etcd-backup-restore, reading the result resets it.
        "/initialization/start" | "/initialization/status" => caller.in_pod,
        LATEST_ROUTE => caller.reads_lease,
        // The hashes of two consecutive revisions reveal a checksum of the write between them.
        "/member/hash" | "/snapshot/delta" | "/snapshot/full" | "/snapshot/verify"
        | POINT_ROUTE | RESTORE_TEST_ROUTE => false,
        _ => true,
    };
    if is_exempt || caller.known.unwrap_or(true) {
        return Ok(());
    }
    Err(Unknown { path })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protected_routes_require_a_trusted_client() {
        let known = |known, in_pod| Caller {
            in_pod,
            reads_lease: false,
            known,
        };
        let plugin = Caller {
            reads_lease: true,
            ..known(Some(false), false)
        };
        let may = |caller, path| allowed(caller, path).is_ok();
        for path in [
            "/snapshot/full",
            "/snapshot/delta",
            "/member/hash",
            "/snapshot/verify",
            "/backup/restorable",
            POINT_ROUTE,
            RESTORE_TEST_ROUTE,
        ] {
            assert_eq!(may(plugin, path), path == "/backup/restorable");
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
