//! Why a command did not do what it was asked for.

use std::path::PathBuf;
use std::time::Duration;

use druid_core::kubectl::{InvalidChange, NotChosen, Unanswered};
use kube::config::{InClusterError, KubeconfigError};
use thiserror::Error;

use crate::etcd::members::MembersError;
use crate::kubeconfig::why;

/// Why a command did not do what it was asked for.
#[derive(Debug, Error)]
pub(super) enum KubectlError {
    /// Nobody says where the API server is.
    #[error(
        "there is no kubeconfig ({}); name one with --kubeconfig or in KUBECONFIG",
        searched.iter().map(|it| it.display().to_string()).collect::<Vec<_>>().join(", ")
    )]
    NoKubeconfig {
        /// Where one was looked for.
        searched: Vec<PathBuf>,
    },
    /// It cannot be read, or does not name an API server.
    #[error("the kubeconfig cannot be used: {}; correct it, or name another with --kubeconfig", why(.0))]
    Kubeconfig(KubeconfigError),
    /// There is no such context.
    #[error("the kubeconfig has no context {name:?}; {}", choices(contexts))]
    NoContext { name: String, contexts: Vec<String> },
    /// What is asked for may lose data.
    #[error(
        "a recovery stops all members of Etcd {0}, and gives up what only lost members had; if that is \
         wanted: kubectl druid recover {0} --confirm"
    )]
    Unconfirmed(String),
    /// The operator is not where it was looked for.
    #[error(
        "there is no ConfigMap {0} with a config.yaml; name the operator's namespace with --operator-namespace, or its file with --config"
    )]
    NoOperatorConfig(String),
    #[error("the operator's configuration is no YAML: {0}")]
    OperatorConfigNoYaml(String),
    #[error(transparent)]
    OperatorConfig(#[from] druid_core::operator::ConfigErrors),
    #[error("{}: {source}", path.display())]
    File {
        path: PathBuf,
        source: std::io::Error,
    },
    /// A cluster cannot be moved.
    #[error(transparent)]
    Move(#[from] druid_core::kubectl::move_cluster::Refusal),
    /// What was begun takes longer.
    #[error("it is not done yet: {0}; the same command goes on with it")]
    Unfinished(String),
    /// No context was chosen.
    #[error("the kubeconfig has no current context; {}", choices(contexts))]
    NoCurrentContext { contexts: Vec<String> },
    #[error("the service account of this pod cannot be used: {}; name a kubeconfig with --kubeconfig", why(.0))]
    InCluster(InClusterError),
    #[error(
        "cannot log in to {server}: {}; correct the user in the kubeconfig",
        why(&**source)
    )]
    Login {
        server: String,
        source: Box<kube::Error>,
    },
    /// The login takes too long.
    #[error("the kubeconfig and the login that it asks for took longer than {} s", .0.as_secs())]
    LoginDeadline(Duration),
    #[error(
        "cannot {what}: the API server {server} was not reached ({}); see whether the kubeconfig names the right one",
        why(&**source)
    )]
    Unreachable {
        what: &'static str,
        server: String,
        source: Box<kube::Error>,
    },
    /// It does not answer.
    #[error("cannot {what}: the API server {server} did not answer within {} s; try again", limit.as_secs())]
    Deadline {
        what: &'static str,
        server: String,
        /// How long it was waited for.
        limit: Duration,
    },
    /// There is no such Etcd.
    #[error(
        "there is no Etcd {name} in namespace {namespace}; choose a namespace with -n, or see `kubectl druid list -A`"
    )]
    NoEtcd {
        name: String,
        /// Where it was looked for.
        namespace: String,
    },
    /// There is no such namespace.
    #[error("there is no namespace {0}; choose one with -n")]
    NoNamespace(String),
    /// The API server does not know the kind.
    #[error(
        "cannot {what}: the API server {server} has no such kind; apply the definitions: druid crds | kubectl apply --server-side -f -"
    )]
    NoDefinition { what: &'static str, server: String },
    #[error("cannot {what}: {message}; ask for that right, or choose another user with --context")]
    Forbidden {
        what: &'static str,
        /// What the API server said.
        message: String,
    },
    /// It does not know us.
    #[error(
        "cannot {what}: the API server {server} does not know who you are; log in again, or choose another user with --context"
    )]
    Unauthorized { what: &'static str, server: String },
    /// It says no for another reason.
    #[error("cannot {what}: the API server says {code}: {message}")]
    Answer {
        what: &'static str,
        code: u16,
        message: String,
    },
    /// The Etcd is not what we think an Etcd is.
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
    /// The members cannot be asked.
    #[error(transparent)]
    Members(#[from] MembersError),
    /// What is wanted makes no sense.
    #[error("Etcd {name}: {why}")]
    InvalidChange { name: String, why: InvalidChange },
    /// It is not said which Etcds are meant.
    #[error(transparent)]
    NotChosen(#[from] NotChosen),
    /// Nobody has said yes.
    #[error(transparent)]
    Unanswered(#[from] Unanswered),
    /// Somebody has said no.
    #[error("nothing was changed")]
    Declined,
    /// The task came to nothing.
    #[error("EtcdOpsTask {task}: {message}")]
    Task { task: String, message: String },
    /// The task did not end in time.
    #[error(
        "EtcdOpsTask {task} is not over after {} s ({message}); it goes on: kubectl get eot {task} -n {namespace}",
        limit.as_secs()
    )]
    TaskDeadline {
        task: String,
        namespace: String,
        message: String,
        /// How long it was waited for.
        limit: Duration,
    },
}

impl KubectlError {
    /// Whether the API server knows the kind, and not the object.
    pub(super) fn is_missing(&self) -> bool {
        matches!(self, Self::Answer { code: 404, .. })
    }

    /// Whether the same request may be answered otherwise in a moment.
    pub(super) fn may_pass(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Deadline { .. } => true,
            Self::Answer { code, .. } => *code == 429 || *code >= 500,
            Self::NoKubeconfig { .. }
            | Self::Unconfirmed(_)
            | Self::NoOperatorConfig(_)
            | Self::OperatorConfigNoYaml(_)
            | Self::OperatorConfig(_)
            | Self::File { .. }
            | Self::Move(_)
            | Self::Unfinished(_)
            | Self::Kubeconfig(_)
            | Self::NoContext { .. }
            | Self::NoCurrentContext { .. }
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
            | Self::NotChosen(_)
            | Self::Unanswered(_)
            | Self::Declined
            | Self::Task { .. }
            | Self::TaskDeadline { .. } => false,
        }
    }
}

fn choices(contexts: &[String]) -> String {
    match contexts {
        [] => "it has none at all: name another with --kubeconfig".to_owned(),
        some => format!("choose one with --context: {}", some.join(", ")),
    }
}
