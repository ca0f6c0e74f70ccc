//! Finds the sidecar of an Etcd's leader, and creates clients for sidecars.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use druid_common::web::{HttpClient, HttpError, HttpResponse, Trust};
use druid_operator_core::etcds::{SidecarConnection, sidecar_connection};
use druid_operator_core::ops_task::{
    Sidecar, SidecarRole, SnapshotRequest, TaskFailure, TaskOutput, any_ca_keys, ca_certificates,
    leading, parse_snapshot_response, pod_addresses,
};
use druid_operator_core::render::owner_labels;
use druid_sidecar_core::relay::SidecarRequest;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use http::Request;
use http::header::CONTENT_LENGTH;
use http_body_util::Full;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::Client;
use kube::api::{Api, ListParams};

use super::relay::{Channel, Relay, RelayError, SystemTimer};
use super::request::{ApiError, with_timeout};

/// The timeout for listing the latest snapshots.
pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(15);
/// Added to the timeout of a request, so that the caller's own timeout expires first and is the reported error.
pub(super) const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);
/// The timeout for querying whether a sidecar's member is the leader.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for probing the direct route.
const ROUTE_PROBE: Duration = Duration::from_millis(1500);

/// How to locate the sidecars of an Etcd.
#[derive(Clone, Debug)]
pub(crate) struct Sidecars(pub(crate) Arc<dyn Locator>);

/// The direct route to each sidecar, as its pod was created, and the pods.
pub(crate) type Located = ((HttpClient, Bases), Vec<Pod>);

#[async_trait]
pub(crate) trait Locator: std::fmt::Debug + Send + Sync {
    async fn locate(&self, client: &Client, sidecar: &Sidecar) -> Result<Located, TaskFailure>;
}

/// Uses a recently read StatefulSet and its pods, or else reads them.
#[derive(Debug)]
struct InPods(Option<(StatefulSet, Vec<Pod>)>);

#[async_trait]
impl Locator for InPods {
    async fn locate(&self, client: &Client, sidecar: &Sidecar) -> Result<Located, TaskFailure> {
        let (set, pods) = match self.0.clone() {
            Some(observed) => observed,
            None => (
                stateful_set(client, &sidecar.namespace, &sidecar.etcd).await?,
                pods(client, sidecar).await?,
            ),
        };
        Ok((in_pods(client, sidecar, &set, &pods).await?, pods))
    }
}

impl Sidecars {
    pub(crate) fn pods() -> Self {
        Self(Arc::new(InPods(None)))
    }

    pub(crate) fn observed(set: Option<StatefulSet>, pods: Vec<Pod>) -> Self {
        Self(Arc::new(InPods(set.map(|it| (it, pods)))))
    }
}

/// One sidecar, over the route that reaches it.
#[derive(Debug)]
pub(super) enum SidecarClient {
    Direct {
        /// Trusts the sidecar's CA.
        http_client: HttpClient,
        /// The base URL.
        base: String,
    },
    Relayed(Channel),
}

impl SidecarClient {
    /// Sends one request.
    pub(super) async fn request(
        &self,
        request: SidecarRequest,
        deadline: Duration,
    ) -> Result<HttpResponse, NoAnswer> {
        match self {
            Self::Relayed(channel) => Ok(channel.request(request, deadline).await?),
            Self::Direct { http_client, base } => {
                let url = format!("{base}{}", request.path());
                let head = if request.is_mutating() {
                    Request::post(url).header(CONTENT_LENGTH, 0)
                } else {
                    Request::get(url)
                };
                let request = head.body(Full::default()).map_err(HttpError::from)?;
                Ok(http_client.send(request, deadline).await?)
            }
        }
    }

    /// Queries `/snapshot/latest`, for which the sidecar lists the backup store.
    pub(super) async fn latest(&self) -> Result<HttpResponse, TaskFailure> {
        Ok(self
            .request(SidecarRequest::LatestSnapshots, LIST_TIMEOUT)
            .await?)
    }

    /// Requests a snapshot. The caller's own timeout must be [`TIMEOUT_MARGIN`] shorter than `deadline`.
    pub(super) async fn take(
        &self,
        take: SnapshotRequest,
        deadline: Duration,
    ) -> Result<TaskOutput, TaskFailure> {
        let request = match take {
            SnapshotRequest::Full { is_final } => SidecarRequest::FullSnapshot { is_final },
            SnapshotRequest::Delta => SidecarRequest::DeltaSnapshot,
        };
        let answer = self.request(request, deadline).await?;
        parse_snapshot_response(take, answer.status.as_u16(), &answer.body)
    }
}

/// Why a sidecar did not respond.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoAnswer {
    #[error(transparent)]
    Direct(#[from] HttpError),
    #[error(transparent)]
    Relayed(#[from] RelayError),
}

impl From<NoAnswer> for TaskFailure {
    fn from(error: NoAnswer) -> Self {
        match error {
            NoAnswer::Direct(error) => unanswered(&error),
            NoAnswer::Relayed(error) => Self::Unreached(error.to_string()),
        }
    }
}

/// Finds the leader's sidecar. The result is not cached, because leadership can change at any time.
pub(super) async fn find(
    client: &Client,
    sidecars: &Sidecars,
    sidecar: &Sidecar,
) -> Result<SidecarClient, TaskFailure> {
    let mut all = all(client, sidecars, sidecar).await?;
    let asked = all
        .iter()
        .map(|(pod, sidecar)| async { (pod.clone(), role(sidecar.as_ref()).await) });
    let roles: BTreeMap<_, _> = join_all(asked).await.into_iter().collect();
    let pod = leading(&roles)?;
    let found = all.remove(pod).flatten();
    found.ok_or_else(|| TaskFailure::Unreached(format!("pod {pod} has no address")))
}

/// The sidecars by pod; `None` for a pod without an address.
pub(super) type SidecarClients = BTreeMap<String, Option<SidecarClient>>;

/// The base URL of each sidecar by pod; `None` for a pod without an address.
type Bases = BTreeMap<String, Option<String>>;

/// Returns all sidecars. If none is reachable directly, those that support the relay are called through their Leases.
/// This route is independent of the route to etcd: a `NetworkPolicy` may allow one port and not the other.
pub(super) async fn all(
    client: &Client,
    sidecars: &Sidecars,
    sidecar: &Sidecar,
) -> Result<SidecarClients, TaskFailure> {
    let ((http_client, bases), pods) = sidecars.0.locate(client, sidecar).await?;
    let direct = |base| SidecarClient::Direct {
        http_client: http_client.clone(),
        base,
    };
    let all = bases.into_iter().map(|(pod, base)| (pod, base.map(direct)));
    let mut all: SidecarClients = all.collect();
    if pods.is_empty() || is_any_reachable(&all).await {
        return Ok(all);
    }
    let relay = Relay::open(
        client,
        &sidecar.namespace,
        &sidecar.etcd,
        Arc::new(SystemTimer),
    )
    .await;
    let relay = relay.map_err(|error| refused("Leases", &error, TaskFailure::Unreached))?;
    for pod in &pods {
        let channel = relay.channel(pod);
        let found = pod.metadata.name.as_ref().and_then(|it| all.get_mut(it));
        if let Some(Some(sidecar)) = found.filter(|_| channel.is_available()) {
            *sidecar = SidecarClient::Relayed(channel);
        }
    }
    Ok(all)
}

/// Probes with a request that costs a sidecar no work. An untrusted certificate also proves that the route is open.
async fn is_any_reachable(all: &SidecarClients) -> bool {
    let sidecars = all.values().flatten();
    let mut probes: FuturesUnordered<_> = sidecars
        .map(|it| it.request(SidecarRequest::Verify(None), ROUTE_PROBE))
        .collect();
    while let Some(answer) = probes.next().await {
        if let Ok(_) | Err(NoAnswer::Direct(HttpError::Untrusted { .. })) = answer {
            return true;
        }
    }
    false
}

async fn role(sidecar: Option<&SidecarClient>) -> SidecarRole {
    let Some(sidecar) = sidecar else {
        return SidecarRole::Unknown("its pod has no address".to_owned());
    };
    match sidecar
        .request(SidecarRequest::Health, HEALTH_TIMEOUT)
        .await
    {
        Ok(answer) => SidecarRole::of(answer.status.as_u16()),
        Err(error) => SidecarRole::Unknown(error.to_string()),
    }
}

pub(crate) async fn stateful_set(
    client: &Client,
    namespace: &str,
    etcd: &str,
) -> Result<StatefulSet, TaskFailure> {
    let api = Api::<StatefulSet>::namespaced(client.clone(), namespace);
    let found = with_timeout("get the StatefulSet", api.get_opt(etcd)).await;
    let found = found.map_err(|error| refused("StatefulSets", &error, TaskFailure::PodsUnknown))?;
    found.ok_or_else(|| {
        TaskFailure::PodsUnknown(format!("StatefulSet {namespace}/{etcd} does not exist"))
    })
}

async fn pods(client: &Client, sidecar: &Sidecar) -> Result<Vec<Pod>, TaskFailure> {
    if !sidecar.addresses.is_empty() {
        return Ok(Vec::new());
    }
    let labels = owner_labels(&sidecar.etcd);
    let labels: Vec<_> = labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
    let params = ListParams::default().labels(&labels.join(","));
    let api = Api::<Pod>::namespaced(client.clone(), &sidecar.namespace);
    let pods = with_timeout("list the pods", api.list(&params)).await;
    let pods = pods.map_err(|error| refused("pods", &error, TaskFailure::PodsUnknown))?;
    Ok(pods.items)
}

async fn in_pods(
    client: &Client,
    sidecar: &Sidecar,
    set: &StatefulSet,
    pods: &[Pod],
) -> Result<(HttpClient, Bases), TaskFailure> {
    if !sidecar.addresses.is_empty() {
        return at_addresses(client, sidecar, set).await;
    }
    let addresses = pod_addresses(set, pods);
    let (mut bases, mut cas, mut own) = (Bases::new(), BTreeSet::new(), None);
    for pod in pods {
        let name = pod.metadata.name.clone().unwrap_or_default();
        let Some(at) = addresses.get(&name) else {
            continue;
        };
        let SidecarConnection {
            port,
            ca,
            client: known,
        } = sidecar_connection(pod);
        let scheme = if ca.is_some() { "https" } else { "http" };
        let at = at.map(|it| SocketAddr::new(it, port.unwrap_or(sidecar.port)));
        bases.insert(name, at.map(|it| format!("{scheme}://{it}")));
        cas.extend(ca);
        own = own.or(known);
    }
    Ok((client_trusting(client, sidecar, &cas, own).await?, bases))
}

/// Returns the routes to externally managed members. The TLS settings come from the StatefulSet's pod template.
async fn at_addresses(
    client: &Client,
    sidecar: &Sidecar,
    set: &StatefulSet,
) -> Result<(HttpClient, Bases), TaskFailure> {
    let template = Pod {
        spec: set.spec.clone().and_then(|it| it.template.spec),
        ..Pod::default()
    };
    let SidecarConnection {
        ca, client: own, ..
    } = sidecar_connection(&template);
    let scheme = if ca.is_some() { "https" } else { "http" };
    let bases = sidecar.addresses.iter().map(|it| {
        (
            it.clone(),
            Some(format!("{scheme}://{it}:{}", sidecar.port)),
        )
    });
    let bases = bases.collect();
    Ok((
        client_trusting(client, sidecar, &ca.into_iter().collect(), own).await?,
        bases,
    ))
}

/// Returns a client that trusts the CAs in the Secrets `cas`. `own` names the Secret of the client certificate.
pub(crate) async fn client_trusting(
    client: &Client,
    sidecar: &Sidecar,
    cas: &BTreeSet<String>,
    own: Option<String>,
) -> Result<HttpClient, TaskFailure> {
    if cas.is_empty() {
        return HttpClient::new(&Trust::default()).map_err(|error| unanswered(&error));
    }
    let namespace = &sidecar.namespace;
    let keys = sidecar.ca_keys.clone().unwrap_or_else(any_ca_keys);
    let api = Api::<Secret>::namespaced(client.clone(), namespace);
    let read = async |name: &str| {
        let secret = with_timeout("get the Secret", api.get_opt(name)).await;
        let secret = secret.map_err(|error| refused("Secrets", &error, TaskFailure::CaUnknown))?;
        secret.ok_or_else(|| TaskFailure::CaSecret {
            secret: format!("{namespace}/{name}"),
            why: "it does not exist".to_owned(),
        })
    };
    let mut ca = Vec::new();
    for name in cas {
        ca.extend(ca_certificates(&read(name).await?, &keys)?);
        ca.push(b'\n');
    }
    let pair = match own {
        Some(name) => pair(&read(&name).await?),
        None => None,
    };
    let all: Vec<_> = cas.iter().map(String::as_str).collect();
    let unusable = |why: String| TaskFailure::CaCertificate {
        secret: format!("{namespace}/{}", all.join(", ")),
        why,
    };
    let trust = Trust { ca, pair };
    if !trust.is_any() {
        return Err(unusable("it contains no certificate".to_owned()));
    }
    let http_client = HttpClient::for_server(&trust, &sidecar.server_name(), &sidecar.local_name());
    http_client.map_err(|error| unusable(error.to_string()))
}

/// Returns the certificate and its key. If either is missing, the sidecar's response reports the problem.
fn pair(secret: &Secret) -> Option<(Vec<u8>, Vec<u8>)> {
    let of = |key: &str| Some(secret.data.as_ref()?.get(key)?.0.clone());
    of("tls.crt").zip(of("tls.key"))
}

fn refused(what: &str, error: &ApiError, other: fn(String) -> TaskFailure) -> TaskFailure {
    match error.status() {
        Some(401 | 403) => TaskFailure::Forbidden {
            what: what.to_owned(),
            why: error.to_string(),
        },
        Some(_) | None => other(error.to_string()),
    }
}

fn unanswered(error: &HttpError) -> TaskFailure {
    match error {
        HttpError::Deadline { .. } | HttpError::Untrusted { .. } | HttpError::Failed { .. } => {
            TaskFailure::Unreached(error.to_string())
        }
        HttpError::Pem { .. }
        | HttpError::Read { .. }
        | HttpError::Identity(_)
        | HttpError::Tls(_)
        | HttpError::Name { .. }
        | HttpError::Http(_) => TaskFailure::Request(error.to_string()),
    }
}
