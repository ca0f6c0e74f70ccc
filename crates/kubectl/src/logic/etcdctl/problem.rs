//! The reasons for which `kubectl druid etcdctl` does not run etcdctl.

use druid_upgrade::problem::Diagnostic;
use thiserror::Error;

use super::SKIP_VERIFICATION;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EtcdctlProblem {
    /// No `etcdctl` is in the `PATH`, or it cannot be executed.
    #[error("cannot run etcdctl: {0}")]
    NotStarted(String),
    /// The Etcd has never had a valid spec, or this version of the plugin cannot read it.
    #[error("the client settings of Etcd {etcd} are unknown: {cause}")]
    UnusableSpec { etcd: String, cause: String },
    /// The members are managed externally, so there is no pod to forward a port to.
    #[error("the members of Etcd {etcd} do not run in its pods")]
    NoPods { etcd: String },
    /// The Etcd is hibernated.
    #[error("Etcd {etcd} is hibernated")]
    Hibernated { etcd: String },
    /// No member is ready. A member that is not ready may have outdated or wrong data.
    #[error("no member of Etcd {etcd} is ready")]
    NoReadyMember { etcd: String },
    /// You lack an RBAC permission for the port-forward or the client certificate.
    #[error("you may not {} in namespace {namespace}", missing.join(", "))]
    Forbidden {
        namespace: String,
        missing: Vec<String>,
    },
    /// The Secret of the CA or the client certificate does not exist, or lacks a key.
    #[error("Secret {secret} of Etcd {etcd} does not exist, or lacks the key {key}")]
    CredentialMissing {
        etcd: String,
        secret: String,
        key: String,
    },
    /// Your own server certificate is not valid for 127.0.0.1, the address of the port-forward.
    #[error("the server certificate in Secret {secret} is not valid for 127.0.0.1")]
    LoopbackNotInCertificate { secret: String },
    /// The plugin cannot create its temporary files, or listen on a loopback port.
    #[error("cannot {what}: {cause}")]
    LocalSetupFailed { what: &'static str, cause: String },
}

impl Diagnostic for EtcdctlProblem {
    fn code(&self) -> &'static str {
        match self {
            Self::NotStarted(_) => "EtcdctlUnavailable",
            Self::UnusableSpec { .. } => "UnusableSpec",
            Self::NoPods { .. } => "NoMemberPods",
            Self::Hibernated { .. } => "Hibernated",
            Self::NoReadyMember { .. } => "NoReadyMember",
            Self::Forbidden { .. } => "EtcdctlForbidden",
            Self::CredentialMissing { .. } => "CredentialMissing",
            Self::LoopbackNotInCertificate { .. } => "LoopbackNotInCertificate",
            Self::LocalSetupFailed { .. } => "LocalSetupFailed",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::NotStarted(_) => {
                "install etcdctl 3.4 or later in your PATH; see https://etcd.io/docs/latest/install/".to_owned()
            }
            Self::UnusableSpec { etcd, .. } | Self::NoReadyMember { etcd } | Self::CredentialMissing { etcd, .. } => {
                format!("run `kubectl druid doctor {etcd}`")
            }
            Self::NoPods { .. } => "run etcdctl with the addresses of the members in --endpoints".to_owned(),
            Self::Hibernated { etcd } => {
                format!("raise spec.replicas to resume it, or read a key from its backup with `kubectl druid get {etcd} KEY`")
            }
            Self::Forbidden { .. } => {
                "request these RBAC permissions (see docs/reference/rbac.md), or choose another user with --context".to_owned()
            }
            Self::LoopbackNotInCertificate { .. } => format!(
                "add this IP address to the certificate, or pass {SKIP_VERIFICATION} to etcdctl, which leaves it to the API \
                 server to connect you to the right pod"
            ),
            Self::LocalSetupFailed { .. } => "check that TMPDIR is writable, and that the loopback interface is up".to_owned(),
        }
    }
}
