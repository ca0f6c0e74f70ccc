//! The identity of this operator among its replicas, and its namespace.

use druid_common::clock;

/// The file in which Kubernetes provides a pod's namespace.
const NAMESPACE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";

#[derive(Clone, Debug)]
pub(super) struct OperatorIdentity {
    /// The name of the pod.
    pub(super) pod: Option<String>,
    /// The unique name of this replica in the leader election.
    pub(super) identity: String,
    /// The namespace of the leader election Lease.
    pub(super) namespace: String,
}

impl OperatorIdentity {
    /// Reads the identity from the environment. Outside a pod, the namespace defaults to the watched `namespace`.
    pub(super) fn find(namespace: Option<&str>) -> Self {
        let text = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
        let file = || std::fs::read_to_string(NAMESPACE).ok();
        let found = text("POD_NAMESPACE")
            .or_else(file)
            .or_else(|| namespace.map(str::to_owned));
        let pod = text("POD_NAME");
        Self {
            // A restarted container keeps its pod's identity. Its predecessor has exited, so it need not wait for the
            // Lease to expire.
            identity: pod
                .clone()
                .map_or_else(process, |pod| match text("POD_UID") {
                    Some(uid) => format!("{pod}_{uid}"),
                    None => pod,
                }),
            pod,
            namespace: found.map_or_else(|| "default".to_owned(), |it| it.trim().to_owned()),
        }
    }
}

/// Returns an identity that is unique across processes and hosts.
fn process() -> String {
    let host = nix::unistd::gethostname().ok();
    let host = host.and_then(|it| it.into_string().ok());
    format!(
        "{}_{}-{:x}",
        host.unwrap_or_else(|| "druid".to_owned()),
        std::process::id(),
        clock::now().as_nanosecond()
    )
}
