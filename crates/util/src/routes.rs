//! Every HTTP route of every listener, and who may call it.
//!
//! The server passes a request to its handler only if this table has its path and the caller meets its access rule. A new
//! route is therefore unreachable until it is listed here. The threat model's table is generated from [`ROUTES`].

use std::fmt;

/// The route of the webhook, identical to etcd-druid's.
pub const WEBHOOK_PATH: &str = "/webhooks/etcdcomponents";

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

/// A route of the sidecar, whose server matches this enum exhaustively. [`ROUTES`] describes each route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SidecarRoute {
    Health,
    Metrics,
    Config,
    MountedConfig,
    Member,
    MemberMetrics,
    MemberFiles,
    MemberHistory,
    Capacity,
    BackupHealth,
    StoreAccess,
    LatestSnapshots,
    FullSnapshot,
    DeltaSnapshot,
    VerifySnapshot,
    Hash,
    RestoreTest,
    /// This is a route of its own, because an older sidecar would ignore a target on [`Self::Restorable`].
    RestorablePoint,
    PrepareRestore,
    Restorable,
    StartInitialization,
    InitializationStatus,
    ServiceGate,
    Hibernating,
}

impl SidecarRoute {
    pub const fn path(self) -> &'static str {
        match self {
            Self::Health => "/healthz",
            Self::Metrics => "/metrics",
            Self::Config => "/config",
            Self::MountedConfig => "/config/mounted",
            Self::Member => "/member",
            Self::MemberMetrics => "/member/metrics",
            Self::MemberFiles => "/member/files",
            Self::MemberHistory => "/member/history",
            Self::Capacity => "/member/capacity",
            Self::BackupHealth => "/backup/healthz",
            Self::StoreAccess => "/backup/access",
            Self::LatestSnapshots => "/snapshot/latest",
            Self::FullSnapshot => "/snapshot/full",
            Self::DeltaSnapshot => "/snapshot/delta",
            Self::VerifySnapshot => "/snapshot/verify",
            Self::Hash => "/member/hash",
            Self::RestoreTest => "/backup/verify",
            Self::RestorablePoint => "/backup/restorable/point",
            Self::PrepareRestore => "/member/prepare-restore",
            Self::Restorable => "/backup/restorable",
            Self::StartInitialization => "/initialization/start",
            Self::InitializationStatus => "/initialization/status",
            Self::ServiceGate => "/initialization/authentication",
            Self::Hibernating => "/member/hibernating",
        }
    }

    pub fn from_path(path: &str) -> Option<Self> {
        Listener::Sidecar.route(path)?.of_sidecar
    }
}

/// Displays the path.
impl fmt::Display for SidecarRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path())
    }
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
    of_sidecar: Option<SidecarRoute>,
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
        of_sidecar: None,
    }
}

const fn sidecar(name: SidecarRoute, access: Access, effect: &'static str) -> Route {
    Route {
        of_sidecar: Some(name),
        ..route(Listener::Sidecar, name.path(), access, effect)
    }
}

#[rustfmt::skip]
pub const ROUTES: &[Route] = {
    use Access::{Anyone, Authenticated, AuthenticatedOrLeaseReader, AuthenticatedOrPod, CertificateOrPod};
    use Listener::{Operator, Snapshot, StartEtcd, Webhook};
    &[
        sidecar(SidecarRoute::Health, Anyone, "Reports whether the member is the leader"),
        sidecar(SidecarRoute::Metrics, Anyone, "Returns the sidecar's metrics"),
        sidecar(SidecarRoute::Config, Anyone, "Returns etcd's configuration, which contains no private key"),
        sidecar(SidecarRoute::MountedConfig, Anyone, "Returns the mounted ConfigMap"),
        sidecar(SidecarRoute::Member, Anyone, "Returns the member's status"),
        sidecar(SidecarRoute::MemberMetrics, Anyone, "Returns etcd's metrics"),
        sidecar(SidecarRoute::MemberFiles, Anyone, "Reports the format of the data directory"),
        sidecar(SidecarRoute::MemberHistory, Anyone, "Reports whether the member has run, and has reached a revision"),
        sidecar(SidecarRoute::Capacity, Anyone, "Returns the volume's free space and the quota"),
        sidecar(SidecarRoute::BackupHealth, Anyone, "Reports whether the backups are current"),
        sidecar(SidecarRoute::StoreAccess, Anyone, "Reports whether the bucket is public, or its credentials see other buckets"),
        sidecar(SidecarRoute::LatestSnapshots, Anyone, "Returns the names and sizes of the latest snapshots. With `catalog`, lists all snapshots and timelines"),
        sidecar(SidecarRoute::FullSnapshot, Authenticated, "Takes a full snapshot. With `final=true`, a waiting copy starts"),
        sidecar(SidecarRoute::DeltaSnapshot, Authenticated, "Takes a delta snapshot"),
        sidecar(SidecarRoute::VerifySnapshot, Authenticated, "Downloads and verifies a snapshot"),
        sidecar(SidecarRoute::Hash, Authenticated, "Hashes the database. Two consecutive hashes reveal a CRC-32 of the write between them"),
        sidecar(SidecarRoute::RestoreTest, Authenticated, "Runs a test restore on the volume, and compares it with the member"),
        sidecar(SidecarRoute::RestorablePoint, Authenticated, "Runs a test restore to a revision or time"),
        sidecar(SidecarRoute::PrepareRestore, Authenticated, "Builds a restored data directory on the volume, which only a restore task can put in place"),
        sidecar(SidecarRoute::Restorable, AuthenticatedOrLeaseReader, "Runs a test restore of the latest backup"),
        sidecar(SidecarRoute::StartInitialization, AuthenticatedOrPod, "Prepares the data directory of a stopped etcd"),
        sidecar(SidecarRoute::InitializationStatus, AuthenticatedOrPod, "Returns the result of that preparation"),
        sidecar(SidecarRoute::ServiceGate, AuthenticatedOrPod, "Reports whether the member waits for `spec.auth` to take effect, or for the links to its peers"),
        sidecar(SidecarRoute::Hibernating, AuthenticatedOrPod, "Reports whether the StatefulSet is scaled to zero"),
        route(StartEtcd, "/readyz", Anyone, "Reports whether the member serves clients"),
        route(StartEtcd, "/stop", CertificateOrPod, "Stops etcd"),
        route(Operator, "/healthz", Anyone, "Reports that the operator runs"),
        route(Operator, "/readyz", Anyone, "Reports whether the operator is ready"),
        route(Operator, "/metrics", Anyone, "Returns the operator's metrics, with the names of all Etcds"),
        route(Webhook, WEBHOOK_PATH, Anyone, "Evaluates an admission request, and changes nothing"),
        route(Snapshot, "/metrics", Anyone, "Returns the backup metrics, only with `--metrics-address`"),
    ]
};

impl Listener {
    /// Returns the access rule of a path, or `None` if the listener has no such route.
    pub fn access(self, path: &str) -> Option<Access> {
        Some(self.route(path)?.access)
    }

    fn route(self, path: &str) -> Option<&'static Route> {
        ROUTES
            .iter()
            .find(|route| route.listener == self && route.path == path)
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
