//! The plugin's errors.

use std::path::PathBuf;
use std::time::Duration;

use druid_common::kubeconfig::{InvalidProxy, RouteError, why};
use druid_etcd::members::MembersError;
use druid_upgrade::problem::Diagnostic as _;
use kube::config::InClusterError;
use thiserror::Error;

use crate::logic::etcdctl::EtcdctlProblem;
use crate::logic::query::problem::{DELETED_ETCD_HINT, QueryProblem};
use crate::logic::version_change::VersionRefusal;
use crate::logic::{InvalidChange, NotChosen, Unanswered};

#[derive(Debug, Error)]
pub(super) enum KubectlError {
    #[error(
        "no kubeconfig found ({}); specify one with --kubeconfig or KUBECONFIG",
        searched.iter().map(|it| it.display().to_string()).collect::<Vec<_>>().join(", ")
    )]
    NoKubeconfig { searched: Vec<PathBuf> },
    #[error("invalid kubeconfig: {}; correct it, or specify another with --kubeconfig", why(.0))]
    Kubeconfig(RouteError),
    #[error(transparent)]
    Proxy(InvalidProxy),
    #[error("the kubeconfig has no context {name:?}; {}", choices(contexts))]
    NoContext { name: String, contexts: Vec<String> },
    #[error(
        "a recovery stops all members of Etcd {name} and discards data that only the lost members had; to proceed: \
         kubectl druid recover {name} -n {namespace} --confirm"
    )]
    Unconfirmed { name: String, namespace: String },
    #[error(
        "a restore stops all members of {namespace}/{name} and rolls back its later writes; add --confirm to proceed"
    )]
    RestoreUnconfirmed { name: String, namespace: String },
    #[error(
        "ConfigMap {0} does not exist or has no config.yaml; specify the operator's namespace with \
         --operator-namespace, or its configuration file with --config"
    )]
    NoOperatorConfig(String),
    #[error("the operator's configuration is not valid YAML: {0}")]
    OperatorConfigNoYaml(druid_common::text::YamlError),
    #[error(transparent)]
    OperatorConfig(#[from] druid_operator_core::ConfigErrors),
    #[error("{}: {source}", path.display())]
    File {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error(transparent)]
    Move(#[from] crate::logic::move_cluster::Refusal),
    #[error(transparent)]
    Create(#[from] crate::logic::create::Refusal),
    #[error(
        "Etcd {namespace}/{name} exists, but is not ready ({state}); diagnose it with: kubectl druid doctor {name} -n \
         {namespace}"
    )]
    NotReady {
        namespace: String,
        name: String,
        state: String,
    },
    #[error("timed out: {0}; run the same command again to resume")]
    Unfinished(String),
    #[error("the kubeconfig has no current context; {}", choices(contexts))]
    NoCurrentContext { contexts: Vec<String> },
    #[error("cannot use this pod's service account: {}; specify a kubeconfig with --kubeconfig", why(.0))]
    InCluster(InClusterError),
    #[error(
        "cannot log in to {server}: {}; correct the user in the kubeconfig",
        why(&**source)
    )]
    Login {
        server: String,
        source: Box<kube::Error>,
    },
    #[error("loading the kubeconfig and logging in timed out after {} s", .0.as_secs())]
    LoginDeadline(Duration),
    #[error(
        "cannot {what}: the API server {server} is unreachable ({}); check the server and any proxy, in the kubeconfig and in \
         HTTPS_PROXY",
        why(&**source)
    )]
    Unreachable {
        what: &'static str,
        server: String,
        source: Box<kube::Error>,
    },
    #[error("cannot {what}: the API server {server} did not respond within {} s; retry the command", limit.as_secs())]
    Deadline {
        what: &'static str,
        server: String,
        limit: Duration,
    },
    #[error(
        "Etcd {name} does not exist in namespace {namespace}; choose a namespace with -n, or see `kubectl druid \
         list -A`. {DELETED_ETCD_HINT}"
    )]
    NoEtcd { name: String, namespace: String },
    #[error("namespace {0} does not exist; choose another with -n")]
    NoNamespace(String),
    #[error(
        "cannot {what}: the API server {server} does not serve this kind; install the CRDs: druid crds | kubectl \
         apply --server-side -f -"
    )]
    NoDefinition { what: &'static str, server: String },
    #[error(
        "cannot {what}: {message}; request this RBAC permission, or choose another user with --context"
    )]
    Forbidden { what: &'static str, message: String },
    #[error(
        "cannot {what}: authentication to the API server {server} failed; log in again, or choose another user with \
         --context"
    )]
    Unauthorized { what: &'static str, server: String },
    #[error("cannot {what}: the API server returned {code}: {message}")]
    Answer {
        what: &'static str,
        code: u16,
        message: String,
    },
    #[error("Etcd {name} cannot be read ({why}); update kubectl-druid")]
    Unreadable { name: String, why: String },
    /// The API server accepted a change and stored something else.
    #[error(
        "the API server did not store the change of Etcd {0}; check whether an admission webhook reverts it"
    )]
    NotKept(String),
    /// The installed CRD prunes a field that the command needs.
    #[error(
        "the installed Etcd CRD has no field {0}; this command needs druid's CRD: druid crds etcds | kubectl \
         apply --server-side --force-conflicts -f -"
    )]
    Pruned(String),
    #[error(transparent)]
    Members(#[from] MembersError),
    #[error("Etcd {name}: {why}")]
    InvalidChange { name: String, why: InvalidChange },
    #[error("Etcd {name}: {}: {refusal}; {}", refusal.code(), refusal.remedy())]
    VersionRefused {
        name: String,
        refusal: VersionRefusal,
    },
    #[error("timed out ({state}); the operator continues, and to follow it: {command}")]
    VersionDeadline { state: String, command: String },
    #[error("{cause}; then run the same command again to resume the move to Etcd {target}")]
    MoveStopped { cause: String, target: String },
    #[error(transparent)]
    NotChosen(#[from] NotChosen),
    #[error(transparent)]
    Unanswered(#[from] Unanswered),
    #[error("{}; {}", .0.problem(), .0.remedy())]
    Query(#[from] QueryProblem),
    #[error("{}; {}", .0.problem(), .0.remedy())]
    Etcdctl(#[from] EtcdctlProblem),
    #[error("cannot install the signal handlers: {0}")]
    Signals(std::io::Error),
    /// The user declined the confirmation prompt.
    #[error("nothing was changed")]
    Declined,
    #[error(
        "EtcdOpsTask {task} is already restoring this Etcd, so no second restore was started; follow it with: \
         kubectl druid tasks -w -n {namespace}; its undo command will be in: kubectl get eot {task} -n {namespace} \
         -o yaml"
    )]
    RestoreInProgress { task: String, namespace: String },
    #[error("EtcdOpsTask {task}: {message}")]
    Task { task: String, message: String },
    #[error(
        "EtcdOpsTask {task} did not finish within {} s ({message}) and was not canceled; check it with: kubectl get \
         eot {task} -n {namespace}",
        limit.as_secs()
    )]
    TaskDeadline {
        task: String,
        namespace: String,
        message: String,
        limit: Duration,
    },
}

impl KubectlError {
    /// Returns whether the kind exists but the object does not.
    pub(super) fn is_missing(&self) -> bool {
        matches!(self, Self::Answer { code: 404, .. })
    }

    /// Returns whether a retry may succeed.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Deadline { .. } => true,
            Self::Answer { code, .. } => *code == 429 || *code >= 500,
            Self::NoKubeconfig { .. }
            | Self::Unconfirmed { .. }
            | Self::RestoreUnconfirmed { .. }
            | Self::NoOperatorConfig(_)
            | Self::OperatorConfigNoYaml(_)
            | Self::OperatorConfig(_)
            | Self::File { .. }
            | Self::Move(_)
            | Self::Create(_)
            | Self::NotReady { .. }
            | Self::Unfinished(_)
            | Self::Kubeconfig(_)
            | Self::NoContext { .. }
            | Self::NoCurrentContext { .. }
            | Self::Proxy(_)
            | Self::InCluster(_)
            | Self::Login { .. }
            | Self::LoginDeadline(_)
            | Self::NoEtcd { .. }
            | Self::NoNamespace(_)
            | Self::NoDefinition { .. }
            | Self::Forbidden { .. }
            | Self::Unauthorized { .. }
            | Self::Unreadable { .. }
            | Self::NotKept(_)
            | Self::Pruned(_)
            | Self::Members(_)
            | Self::InvalidChange { .. }
            | Self::VersionRefused { .. }
            | Self::VersionDeadline { .. }
            | Self::MoveStopped { .. }
            | Self::NotChosen(_)
            | Self::Unanswered(_)
            | Self::Query(_)
            | Self::Etcdctl(_)
            | Self::Signals(_)
            | Self::Declined
            | Self::RestoreInProgress { .. }
            | Self::Task { .. }
            | Self::TaskDeadline { .. } => false,
        }
    }
}

fn choices(contexts: &[String]) -> String {
    match contexts {
        [] => "it defines no contexts: specify another file with --kubeconfig".to_owned(),
        some => format!("choose one with --context: {}", some.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suggested_recovery_names_the_namespace() {
        let error = KubectlError::Unconfirmed {
            name: "main".to_owned(),
            namespace: "shoot".to_owned(),
        };
        let text = error.to_string();
        assert!(text.ends_with("recover main -n shoot --confirm"), "{text}");
    }
}
