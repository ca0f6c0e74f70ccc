//! Every HTTP route of every listener, and who may call it.
//!
//! The server passes a request to its handler only if this table has its path and the caller meets its access rule. A new
//! route is therefore unreachable until it is listed here. The threat model's table is generated from [`ROUTES`].

/// Carries the UID of the member Lease, which shows that the caller may read that Lease. `kubectl druid` cannot present
/// a certificate, because the API server proxies its requests.
pub const LEASE_UID_HEADER: &str = "druid-lease-uid";
/// The response header with the stable code of an error. The body has the message, whose wording can change.
pub const ERROR_CODE_HEADER: &str = "druid-error-code";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    Sidecar,
    /// `druid start-etcd`, in the etcd container.
    StartEtcd,
    /// The operator's probes and metrics.
    Operator,
    Webhook,
    /// `druid snapshot --metrics-address`.
    Snapshot,
}

/// Who may call a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Anyone,
    /// Requires a client certificate if the listener verifies certificates. Otherwise the route is open, as in
    /// etcd-backup-restore.
    Authenticated,
    /// Like [`Self::Authenticated`], and open to the pod. `start-etcd` has no client certificate.
    AuthenticatedOrPod,
    /// Like [`Self::Authenticated`], and open with [`LEASE_UID_HEADER`].
    AuthenticatedOrLeaseReader,
    /// Never open to others, whatever the configuration.
    CertificateOrPod,
}

/// The client that sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Whether the request comes from the listener's own pod.
    pub in_pod: bool,
    /// Whether the request has the correct [`LEASE_UID_HEADER`].
    pub reads_lease: bool,
    pub certificate: ClientCertificate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertificate {
    /// The listener does not verify client certificates.
    NotRequested,
    Trusted,
    /// The client has presented no certificate, or one from another CA.
    Untrusted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub listener: Listener,
    pub path: &'static str,
    pub access: Access,
    /// What a caller learns or causes.
    pub effect: &'static str,
}

const fn route(
    listener: Listener,
    path: &'static str,
    access: Access,
    effect: &'static str,
) -> Route {
    Route {
        listener,
        path,
        access,
        effect,
    }
}

#[rustfmt::skip]
pub const ROUTES: &[Route] = {
    use Access::{Anyone, Authenticated, AuthenticatedOrLeaseReader, AuthenticatedOrPod, CertificateOrPod};
    use Listener::{Operator, Sidecar, Snapshot, StartEtcd, Webhook};
    &[
        route(Sidecar, "/healthz", Anyone, "Reports whether the member is the leader"),
        route(Sidecar, "/metrics", Anyone, "Returns the sidecar's metrics"),
        route(Sidecar, "/config", Anyone, "Returns etcd's configuration, which contains no private key"),
        route(Sidecar, "/config/mounted", Anyone, "Returns the mounted ConfigMap"),
        route(Sidecar, "/member", Anyone, "Returns the member's status"),
        route(Sidecar, "/member/metrics", Anyone, "Returns etcd's metrics"),
        route(Sidecar, "/member/files", Anyone, "Reports the format of the data directory"),
        route(Sidecar, "/member/history", Anyone, "Reports whether the member has run, and has reached a revision"),
        route(Sidecar, "/member/capacity", Anyone, "Returns the volume's free space and the quota"),
        route(Sidecar, "/backup/healthz", Anyone, "Reports whether the backups are current"),
        route(Sidecar, "/backup/access", Anyone, "Reports whether the bucket is public, or its credentials see other buckets"),
        route(Sidecar, "/snapshot/latest", Anyone, "Returns the names and sizes of the latest snapshots. With `catalog`, lists all snapshots and timelines"),
        route(Sidecar, "/snapshot/full", Authenticated, "Takes a full snapshot. With `final=true`, a waiting copy starts"),
        route(Sidecar, "/snapshot/delta", Authenticated, "Takes a delta snapshot"),
        route(Sidecar, "/snapshot/verify", Authenticated, "Downloads and verifies a snapshot"),
        route(Sidecar, "/member/hash", Authenticated, "Hashes the database. Two consecutive hashes reveal a CRC-32 of the write between them"),
        route(Sidecar, "/backup/verify", Authenticated, "Runs a test restore on the volume, and compares it with the member"),
        route(Sidecar, "/backup/restorable/point", Authenticated, "Runs a test restore to a revision or time"),
        route(Sidecar, "/member/prepare-restore", Authenticated, "Builds a restored data directory on the volume, which only a restore task can put in place"),
        route(Sidecar, "/backup/restorable", AuthenticatedOrLeaseReader, "Runs a test restore of the latest backup"),
        route(Sidecar, "/initialization/start", AuthenticatedOrPod, "Prepares the data directory of a stopped etcd"),
        route(Sidecar, "/initialization/status", AuthenticatedOrPod, "Returns the result of that preparation"),
        route(Sidecar, "/initialization/authentication", AuthenticatedOrPod, "Reports whether the member waits for `spec.auth` to take effect, or for the links to its peers"),
        route(Sidecar, "/member/hibernating", AuthenticatedOrPod, "Reports whether the StatefulSet is scaled to zero"),
        route(StartEtcd, "/readyz", Anyone, "Reports whether the member serves clients"),
        route(StartEtcd, "/stop", CertificateOrPod, "Stops etcd"),
        route(Operator, "/healthz", Anyone, "Reports that the operator runs"),
        route(Operator, "/readyz", Anyone, "Reports whether the operator is ready"),
        route(Operator, "/metrics", Anyone, "Returns the operator's metrics, with the names of all Etcds"),
        route(Webhook, "/webhooks/etcdcomponents", Anyone, "Evaluates an admission request, and changes nothing"),
        route(Snapshot, "/metrics", Anyone, "Returns the backup metrics, only with `--metrics-address`"),
    ]
};

impl Listener {
    /// Returns the access rule of a path, or `None` if the listener has no such route.
    pub fn access(self, path: &str) -> Option<Access> {
        let route = ROUTES
            .iter()
            .find(|route| route.listener == self && route.path == path)?;
        Some(route.access)
    }
}

impl Access {
    pub fn admits(self, caller: Caller) -> bool {
        let is_authenticated = caller.certificate != ClientCertificate::Untrusted;
        match self {
            Self::Anyone => true,
            Self::Authenticated => is_authenticated,
            Self::AuthenticatedOrPod => is_authenticated || caller.in_pod,
            Self::AuthenticatedOrLeaseReader => is_authenticated || caller.reads_lease,
            Self::CertificateOrPod => {
                caller.certificate == ClientCertificate::Trusted || caller.in_pod
            }
        }
    }

    /// Returns the response to a caller that is not admitted.
    pub fn denial(self, path: &str) -> String {
        let requirement = if self == Self::CertificateOrPod {
            "a caller in the pod, or a client certificate signed by the CA in spec.etcd.clientUrlTls"
        } else {
            "a client certificate signed by the CA in spec.backup.tls"
        };
        format!(
            "ClientCertificate: {path} requires {requirement}; use the certificate in clientTLSSecretRef"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::ClientCertificate::{NotRequested, Trusted, Untrusted};
    use super::*;

    fn outsider(certificate: ClientCertificate) -> Caller {
        Caller {
            in_pod: false,
            reads_lease: false,
            certificate,
        }
    }

    fn denied_paths(caller: Caller) -> Vec<&'static str> {
        let denied = ROUTES.iter().filter(|route| !route.access.admits(caller));
        denied.map(|route| route.path).collect()
    }

    const WORK: [&str; 7] = [
        "/snapshot/full",
        "/snapshot/delta",
        "/snapshot/verify",
        "/member/hash",
        "/backup/verify",
        "/backup/restorable/point",
        "/member/prepare-restore",
    ];
    const PLAN: [&str; 1] = ["/backup/restorable"];
    const LIFECYCLE: [&str; 5] = [
        "/initialization/start",
        "/initialization/status",
        "/initialization/authentication",
        "/member/hibernating",
        "/stop",
    ];

    #[test]
    fn an_outsider_needs_a_certificate_for_every_route_that_does_work() {
        assert_eq!(
            denied_paths(outsider(Untrusted)),
            [&WORK[..], &PLAN, &LIFECYCLE].concat()
        );
        assert_eq!(denied_paths(outsider(Trusted)), [""; 0]);
    }

    #[test]
    fn an_outsider_cannot_stop_etcd_even_without_tls() {
        assert_eq!(denied_paths(outsider(NotRequested)), ["/stop"]);
    }

    #[test]
    fn the_pod_and_a_lease_reader_gain_only_their_own_routes() {
        let pod = Caller {
            in_pod: true,
            ..outsider(Untrusted)
        };
        let plugin = Caller {
            reads_lease: true,
            ..outsider(Untrusted)
        };
        assert_eq!(denied_paths(pod), [&WORK[..], &PLAN].concat());
        assert_eq!(denied_paths(plugin), [&WORK[..], &LIFECYCLE].concat());
    }

    #[test]
    fn a_listener_has_only_its_own_routes() {
        assert_eq!(Listener::StartEtcd.access("/readyz"), Some(Access::Anyone));
        for path in ["/stop", "/else", "/healthz/", "//healthz"] {
            assert_eq!(Listener::Sidecar.access(path), None, "{path}");
        }
    }
}
