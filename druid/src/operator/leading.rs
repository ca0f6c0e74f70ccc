//! Finds the sidecar beside the leading member of an Etcd, and a client that trusts it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use druid_core::operator::etcds::{SidecarConnection, sidecar_connection};
#[cfg(test)]
use druid_core::operator::ops_task::ca_secret;
use druid_core::operator::ops_task::{
    Sidecar, SidecarRole, SnapshotRequest, TaskFailure, TaskOutput, any_ca_keys, ca_certificates,
    leading, pod_addresses, taken,
};
use druid_core::operator::render::owner_labels;
use futures_util::future::join_all;
use http::Request;
use http::header::CONTENT_LENGTH;
use http_body_util::Full;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::Client;
use kube::api::{Api, ListParams};

use super::request::{ApiError, within};
use crate::web::{Answer, HttpClient, HttpError, Trust};

/// For a look at the newest snapshots.
pub(super) const LISTING: Duration = Duration::from_secs(15);
/// So much later than what is tried the request for it would end by itself: the end of what is tried is
/// the one that is told.
pub(super) const MARGIN: Duration = Duration::from_secs(1);
/// For a sidecar to say whether it leads.
const HEALTH: Duration = Duration::from_secs(3);

/// Where the sidecars of an Etcd are.
#[derive(Clone, Debug)]
pub(crate) enum Sidecars {
    /// In its pods, which are read for that.
    Pods,
    /// In these pods of this StatefulSet, which were read a moment ago.
    Observed(Box<StatefulSet>, Vec<Pod>),
    /// On ports of this machine, by namespace and Etcd.
    #[cfg(test)]
    Loopback(super::ops_task::tests::Ports),
}

/// A sidecar: the one beside the leading member, unless somebody says otherwise.
#[derive(Debug)]
pub(super) struct SidecarClient {
    /// Trusts it.
    pub(super) http_client: HttpClient,
    /// What paths are appended to.
    pub(super) base: String,
}

impl SidecarClient {
    /// What it answers at `/snapshot/latest`. It lists the store for that.
    pub(super) async fn latest(&self, deadline: Duration) -> Result<Answer, TaskFailure> {
        let url = format!("{}/snapshot/latest", self.base);
        let answer = self.http_client.get(&url, deadline).await;
        answer.map_err(|error| unanswered(&error))
    }

    /// Asks it for a snapshot. Whoever asks has a deadline of its own, [`MARGIN`] before this one.
    pub(super) async fn take(
        &self,
        take: SnapshotRequest,
        deadline: Duration,
    ) -> Result<TaskOutput, TaskFailure> {
        let request = Request::post(format!("{}{}", self.base, take.path()))
            .header(CONTENT_LENGTH, 0)
            .body(Full::default())
            .map_err(|error| TaskFailure::Request(error.to_string()))?;
        let answer = self.http_client.send(request, deadline).await;
        let answer = answer.map_err(|error| unanswered(&error))?;
        taken(take, answer.status.as_u16(), &answer.body)
    }
}

/// Finds it now; no copy of who leads is kept.
pub(super) async fn find(
    client: &Client,
    sidecars: &Sidecars,
    sidecar: &Sidecar,
) -> Result<SidecarClient, TaskFailure> {
    let (http_client, bases) = all(client, sidecars, sidecar).await?;
    let asked = bases
        .iter()
        .map(|(pod, base)| async { (pod.clone(), says(&http_client, base.as_deref()).await) });
    let message: BTreeMap<_, _> = join_all(asked).await.into_iter().collect();
    let base = bases.get(leading(&message)?).cloned().flatten();
    let base = base.unwrap_or_default();
    Ok(SidecarClient { http_client, base })
}

/// What the paths of each sidecar are appended to, by pod; `None` for one without an address.
pub(super) type Bases = BTreeMap<String, Option<String>>;

/// All of them, each reached as its pod was made, and a client that trusts them.
pub(super) async fn all(
    client: &Client,
    sidecars: &Sidecars,
    sidecar: &Sidecar,
) -> Result<(HttpClient, Bases), TaskFailure> {
    match sidecars {
        Sidecars::Pods => {
            let set = stateful_set(client, &sidecar.namespace, &sidecar.etcd).await?;
            in_pods(client, sidecar, &set, &pods(client, sidecar).await?).await
        }
        Sidecars::Observed(set, pods) => in_pods(client, sidecar, set, pods).await,
        #[cfg(test)]
        Sidecars::Loopback(ports) => {
            let (namespace, etcd) = (&sidecar.namespace, &sidecar.etcd);
            let (scheme, cas) = match sidecar.ca_keys {
                Some(_) => {
                    let set = stateful_set(client, namespace, etcd).await?;
                    ("https", BTreeSet::from([ca_secret(&set)?]))
                }
                None => ("http", BTreeSet::new()),
            };
            let addresses = ports.of(namespace, etcd).into_iter();
            let bases = addresses.map(|(pod, at)| (pod, at.map(|at| format!("{scheme}://{at}"))));
            Ok((
                trusting(client, sidecar, &cas, None).await?,
                bases.collect(),
            ))
        }
    }
}

async fn says(http_client: &HttpClient, base: Option<&str>) -> SidecarRole {
    let Some(base) = base else {
        return SidecarRole::Unknown("it has no address".to_owned());
    };
    match http_client.get(&format!("{base}/healthz"), HEALTH).await {
        Ok(answer) => SidecarRole::of(answer.status.as_u16()),
        Err(error) => SidecarRole::Unknown(error.to_string()),
    }
}

async fn stateful_set(
    client: &Client,
    namespace: &str,
    etcd: &str,
) -> Result<StatefulSet, TaskFailure> {
    let api = Api::<StatefulSet>::namespaced(client.clone(), namespace);
    let found = within("get the StatefulSet", api.get_opt(etcd)).await;
    let found = found.map_err(|error| refused("StatefulSets", &error, TaskFailure::PodsUnknown))?;
    found.ok_or_else(|| {
        TaskFailure::PodsUnknown(format!("there is no StatefulSet {namespace}/{etcd}"))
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
    let pods = within("list the pods", api.list(&params)).await;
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
    Ok((trusting(client, sidecar, &cas, own).await?, bases))
}

/// Those that somebody else runs, from the template of the StatefulSet.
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
        trusting(client, sidecar, &ca.into_iter().collect(), own).await?,
        bases,
    ))
}

/// A client that trusts whoever is in these Secrets. `own`: the Secret with what it shows if it is asked.
async fn trusting(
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
        let secret = within("get the Secret", api.get_opt(name)).await;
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
        return Err(unusable("there is no certificate in it".to_owned()));
    }
    let http_client = HttpClient::for_server(&trust, &sidecar.server_name());
    http_client.map_err(|error| unusable(error.to_string()))
}

/// A certificate and its key. Without them the sidecar says what is missing.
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

/// Why a sidecar did not answer.
pub(super) fn unanswered(error: &HttpError) -> TaskFailure {
    match error {
        HttpError::Deadline { .. } | HttpError::Untrusted { .. } | HttpError::Failed { .. } => {
            TaskFailure::Unreached(error.to_string())
        }
        HttpError::Pem { .. }
        | HttpError::Read { .. }
        | HttpError::Tls(_)
        | HttpError::Name { .. }
        | HttpError::Http(_) => TaskFailure::Request(error.to_string()),
    }
}
