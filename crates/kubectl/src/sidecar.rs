//! Queries sidecars through the API server's `pods/proxy` subresource. This requires no network route to the pods, and
//! does not verify their certificates
//! (<https://kubernetes.io/docs/tasks/access-application-cluster/access-cluster-services/>).

use std::collections::BTreeMap;
use std::time::Duration;

use druid_backup_core::access::Access;
use druid_backup_core::catalog::{Catalog, Detail};
use druid_common::body_budget;
use druid_etcd::members::Members;
use druid_operator_core::etcds::EffectiveSpec;
use druid_operator_core::ops_task::{
    Latest, NotRestorable, SidecarRole, TaskFailure, answering, chain, leading, restorable,
    restore_check,
};
use druid_operator_core::render::Spec;
use druid_operator_core::status::Lookup;
use druid_sidecar_core::member::{merge, parse_answer};
use druid_upgrade::etcd::cluster::ClusterState;
use druid_upgrade::etcd::member::MemberName;
use druid_util::lines::{MAX_ERROR_CHARS, excerpt};
use druid_util::routes::{LEASE_UID_HEADER, SidecarRoute};
use futures_util::future::join_all;
use http::request::{Builder, Request};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Client;
use kube::client::Body;
use thiserror::Error;

use super::connect::Cluster;
use super::error::KubectlError;
use super::output::eprint_line;
use crate::logic::EtcdObject;
use crate::logic::backups::{NoCatalog, spec_for_listing};
use crate::logic::restore_plan::{RestoreCheck, StoreReport};

const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
const MEMBER_TIMEOUT: Duration = Duration::from_secs(8);
const LIST_TIMEOUT: Duration = Duration::from_secs(15);
/// Allows for the largest backups.
const TEST_RESTORE_TIMEOUT: Duration = Duration::from_mins(30);
/// Responses are untrusted, because the tenant chooses the sidecar image.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// A status code and a body, or the cause of the failure.
type Response = Result<(u16, Vec<u8>), QueryError>;

/// Why a sidecar gave no usable response.
#[derive(Debug, Error)]
enum QueryError {
    #[error(transparent)]
    Send(#[from] SendError),
    #[error("{source}; {}", network_policy_hint(*port))]
    Timeout { source: SendError, port: u16 },
    /// The API server could not connect to the pod.
    #[error("{message}; {}", network_policy_hint(*port))]
    Dial { message: String, port: u16 },
    #[error(
        "the API server cannot proxy to the pod: it is pending or terminating, or has a loopback or link-local IP address"
    )]
    UnusablePodIp,
    #[error("a test restore requires the permission to list Leases: {0}")]
    LeasesUnknown(String),
    #[error("status {status}: {}", excerpt(body.trim(), MAX_ERROR_CHARS))]
    Status { status: u16, body: String },
    #[error("{}", excerpt(&.0.to_string(), MAX_ERROR_CHARS))]
    Json(#[from] serde_json::Error),
    #[error("status {status}: {}", excerpt(message, MAX_ERROR_CHARS))]
    ApiServer { status: u16, message: String },
    #[error("the backup store did not respond within {} s", LIST_TIMEOUT.as_secs())]
    SlowStore,
    #[error("{}", NoCatalog::Unsupported)]
    CatalogUnsupported,
}

/// Why no sidecar reported on the backup store.
#[derive(Debug, Error)]
enum StoreQueryError {
    #[error(transparent)]
    Client(#[from] KubectlError),
    #[error("the Etcd has no pods whose sidecars could be queried")]
    NoPods,
    #[error("{pod}: {source}")]
    Sidecar { pod: String, source: QueryError },
}

#[derive(Debug, Default)]
pub(super) struct MemberAnswers {
    pub(super) live: Option<ClusterState>,
    /// The members that could not be queried, each with the error.
    pub(super) unasked: BTreeMap<MemberName, String>,
    /// The members whose sidecar cannot reach the API server, each with the error.
    pub(super) api_server_errors: BTreeMap<MemberName, String>,
}

impl Cluster {
    /// Queries the members at the given endpoints, or otherwise through their sidecars.
    pub(super) async fn asked(
        &self,
        named: Members,
        deadline: Duration,
        etcd: &EtcdObject,
    ) -> MemberAnswers {
        if let Some(live) = named.query(deadline).await {
            return MemberAnswers {
                live: Some(live),
                ..MemberAnswers::default()
            };
        }
        self.members(etcd).await
    }

    /// Queries the members through their sidecars.
    pub(super) async fn members(&self, etcd: &EtcdObject) -> MemberAnswers {
        // An invalid spec is reported separately.
        let Ok(EffectiveSpec { spec, .. }) = &etcd.applied() else {
            return MemberAnswers::default();
        };

        let client = self.direct().await.map_err(|error| error.to_string());
        let each = (0..spec.running()).map(async |at| {
            let request = async {
                let client = client.as_ref().map_err(Clone::clone)?;
                let pod = spec.pod(at);
                let answers = self.ask(
                    client,
                    spec,
                    &pod,
                    SidecarRoute::Member.path(),
                    MEMBER_TIMEOUT,
                );
                answers
                    .await
                    .map_err(|error| error.to_string())
                    .and_then(|(status, body)| {
                        parse_answer(status, &body).map_err(|error| error.to_string())
                    })
            };
            (MemberName(spec.member(at)), request.await)
        });
        let mut answers = BTreeMap::new();
        let mut unasked = BTreeMap::new();
        let mut api_server_errors = BTreeMap::new();
        for (name, request) in join_all(each).await {
            match request {
                Ok(request) => {
                    if let Some(why) = &request.api_server_error {
                        api_server_errors.insert(name.clone(), why.clone());
                    }
                    answers.insert(name, request);
                }
                Err(why) => {
                    unasked.insert(name, why);
                }
            }
        }
        MemberAnswers {
            live: merge(answers),
            unasked,
            api_server_errors,
        }
    }

    /// Returns the store access check of the first sidecar that provides it, or `Missing` without a store or members.
    pub(super) async fn access(&self, etcd: &EtcdObject) -> Lookup<Access> {
        let spec = etcd.applied().ok().map(|applied| applied.spec);
        let has_store = |spec: &Spec| spec.pods.as_ref().is_ok_and(|pods| pods.store.is_some());
        let Some(spec) = spec.filter(|spec| has_store(spec) && spec.replicas > 0) else {
            return Lookup::Missing;
        };

        let parse = |body: &[u8]| Ok(serde_json::from_slice(body)?);
        match self
            .query_store(&spec, SidecarRoute::StoreAccess.path(), parse)
            .await
        {
            Ok(access) => Lookup::Found(access),
            Err(error) => Lookup::Unknown(error.to_string()),
        }
    }

    /// Lists the store through the first sidecar that supports it.
    pub(super) async fn catalog(
        &self,
        etcd: &EtcdObject,
        detail: Detail,
    ) -> Result<Catalog, NoCatalog> {
        let spec = spec_for_listing(etcd)?;
        let route = format!(
            "{}?{}={}",
            SidecarRoute::LatestSnapshots,
            Detail::PARAMETER,
            detail.as_str()
        );

        let catalog = self.query_store(&spec, &route, parse_catalog).await;
        catalog.map_err(|error| match &error {
            StoreQueryError::Sidecar {
                source: QueryError::CatalogUnsupported,
                ..
            } => NoCatalog::Unsupported,
            StoreQueryError::Sidecar {
                source: QueryError::Status { .. } | QueryError::SlowStore,
                ..
            } => NoCatalog::QueryFailed(error.to_string()),
            StoreQueryError::Client(_)
            | StoreQueryError::NoPods
            | StoreQueryError::Sidecar { .. } => NoCatalog::Unreachable(error.to_string()),
        })
    }

    /// Returns the first valid response to a request that any sidecar can answer from the store.
    ///
    /// All sidecars are probed at once, so that the timeouts of unreachable pods do not add up. The request itself goes to
    /// one sidecar at a time, because each would list the store.
    async fn query_store<T>(
        &self,
        spec: &Spec,
        route: &str,
        parse: impl Fn(&[u8]) -> Result<T, QueryError>,
    ) -> Result<T, StoreQueryError> {
        let client = self.direct().await?;
        let pods: Vec<String> = (0..spec.running())
            .map(|ordinal| spec.pod(ordinal))
            .collect();
        let probes = join_all(pods.iter().map(|pod| self.probe(&client, spec, pod))).await;

        let mut last_error = StoreQueryError::NoPods;
        let mut reachable = Vec::new();
        for (pod, probe) in pods.into_iter().zip(probes) {
            match probe {
                Ok(()) => reachable.push(pod),
                Err(source) => last_error = StoreQueryError::Sidecar { pod, source },
            }
        }

        for pod in reachable {
            let response = self.ask(&client, spec, &pod, route, LIST_TIMEOUT).await;
            match successful_body(response).and_then(|body| parse(&body)) {
                Ok(value) => return Ok(value),
                // The other sidecars would wait for the same store.
                Err(QueryError::Timeout { .. }) => {
                    let source = QueryError::SlowStore;
                    return Err(StoreQueryError::Sidecar { pod, source });
                }
                Err(source) => last_error = StoreQueryError::Sidecar { pod, source },
            }
        }
        Err(last_error)
    }

    /// Succeeds if the sidecar responds with any status. The route waits neither for etcd nor for the store.
    async fn probe(&self, client: &Client, spec: &Spec, pod: &str) -> Result<(), QueryError> {
        let (status, body) = self
            .ask(
                client,
                spec,
                pod,
                SidecarRoute::BackupHealth.path(),
                HEALTH_TIMEOUT,
            )
            .await?;
        match api_server_error(&body) {
            Some(message) => Err(QueryError::ApiServer { status, message }),
            None => Ok(()),
        }
    }

    /// Returns the store listing of the leader's sidecar, and the first successful test restore.
    pub(super) async fn store_report(
        &self,
        spec: &Spec,
        leases: &Lookup<Vec<Lease>>,
    ) -> (StoreReport, RestoreCheck) {
        let mut check = RestoreCheck::default();
        let client = match self.direct().await {
            Ok(client) => client,
            Err(error) => return (StoreReport::Silent(error.to_string()), check),
        };
        let pods = (0..spec.replicas).map(|at| spec.pod(at));
        let asked = pods.map(async |pod| {
            let says = match self
                .ask(
                    &client,
                    spec,
                    &pod,
                    SidecarRoute::Health.path(),
                    HEALTH_TIMEOUT,
                )
                .await
            {
                Ok((status, body)) => SidecarRole::through(status, &body),
                Err(why) => SidecarRole::Unknown(why.to_string()),
            };
            (pod, says)
        });
        let answers: BTreeMap<_, _> = join_all(asked).await.into_iter().collect();
        for pod in answering(&answers) {
            let answer = self.ask(
                &client,
                spec,
                pod,
                SidecarRoute::Capacity.path(),
                HEALTH_TIMEOUT,
            );
            if let Ok((status, body)) = answer.await
                && let Ok(capacity) = restore_check(status, &body)
            {
                check.capacities.insert(pod.to_owned(), capacity);
            }
        }
        let listed = self.listed_by(&client, spec, leading(&answers)).await;
        let mut tried = None;
        for pod in answering(&answers) {
            if !check.may_test_on(pod) {
                continue;
            }
            eprint_line(format_args!(
                "running a test restore of the latest backup on {pod}"
            ));
            check.tested = match self.test_restore(&client, spec, pod, leases).await {
                // etcd-backup-restore has no such route.
                Ok((404, _)) => continue,
                Ok((status, body)) => {
                    tried = restorable(status, &body)
                        .ok()
                        .map(|it| (pod.to_owned(), it));
                    Some(restore_check(status, &body)).filter(|it| it.is_ok() || tried.is_none())
                }
                Err(why) => Some(Err(NotRestorable::Unknown(format!("{pod}: {why}")))),
            };
            if tried.is_some() || matches!(check.tested, Some(Err(NotRestorable::Corrupt(_)))) {
                break;
            }
        }
        let report = match (listed.map_err(|it| it.to_string()), tried) {
            (Ok(latest), _) => StoreReport::Listed(latest),
            (Err(why), Some((pod, covered))) => StoreReport::Tried { pod, covered, why },
            (Err(why), None) => StoreReport::Silent(why),
        };
        (report, check)
    }

    async fn listed_by(
        &self,
        client: &Client,
        spec: &Spec,
        leader: Result<&str, TaskFailure>,
    ) -> Result<Latest, TaskFailure> {
        let listed = self.ask(
            client,
            spec,
            leader?,
            SidecarRoute::LatestSnapshots.path(),
            LIST_TIMEOUT,
        );
        let (status, body) = listed
            .await
            .map_err(|error| TaskFailure::BackupsUnknown(error.to_string()))?;
        chain(status, &body)
    }

    async fn test_restore(
        &self,
        client: &Client,
        spec: &Spec,
        pod: &str,
        leases: &Lookup<Vec<Lease>>,
    ) -> Response {
        let mut request = self.proxy_request(spec, pod, SidecarRoute::Restorable.path());
        if let Some(uid) = lease_uid(spec, pod, leases) {
            request = request.header(LEASE_UID_HEADER, uid);
        }
        let response = send(client, request, TEST_RESTORE_TIMEOUT).await;
        match (response?, leases) {
            ((403, _), Lookup::Unknown(why)) => Err(QueryError::LeasesUnknown(why.clone())),
            (response, _) => Ok(response),
        }
    }

    async fn ask(
        &self,
        client: &Client,
        spec: &Spec,
        pod: &str,
        route: &str,
        deadline: Duration,
    ) -> Response {
        let response = send(client, self.proxy_request(spec, pod, route), deadline).await;
        let port = spec.ports.backup;
        match response {
            Err(source @ SendError::Timeout(_)) => Err(QueryError::Timeout { source, port }),
            Err(source @ SendError::Failed(_)) => Err(source.into()),
            Ok((status, body)) => match proxy_error(&body, port) {
                Some(error) => Err(error),
                None => Ok((status, body)),
            },
        }
    }

    fn proxy_request(&self, spec: &Spec, pod: &str, route: &str) -> Builder {
        let tls = spec.pods.as_ref().is_ok_and(|it| it.backup_tls.is_some());
        let scheme = if tls { "https:" } else { "" };
        let (namespace, port) = (&self.namespace, spec.ports.backup);
        Request::get(format!(
            "/api/v1/namespaces/{namespace}/pods/{scheme}{pod}:{port}/proxy{route}"
        ))
    }
}

fn successful_body(response: Response) -> Result<Vec<u8>, QueryError> {
    let (status, body) = response?;
    if status != 200 {
        let body = String::from_utf8_lossy(&body).into_owned();
        return Err(QueryError::Status { status, body });
    }
    Ok(body)
}

fn parse_catalog(body: &[u8]) -> Result<Catalog, QueryError> {
    // etcd-backup-restore and earlier versions of druid ignore the parameter, and return the latest chain.
    let response: serde_json::Value = serde_json::from_slice(body)?;
    if response.get("fullSnapshot").is_some() {
        return Err(QueryError::CatalogUnsupported);
    }
    Ok(serde_json::from_value(response)?)
}

fn lease_uid<'a>(spec: &Spec, pod: &str, leases: &'a Lookup<Vec<Lease>>) -> Option<&'a str> {
    let member = spec.member((0..spec.replicas).find(|at| spec.pod(*at) == pod)?);
    let Lookup::Found(leases) = leases else {
        return None;
    };
    let mut all = leases.iter().map(|it| &it.metadata);
    all.find(|it| it.name.as_ref() == Some(&member))?
        .uid
        .as_deref()
}

/// Returns the API server's error if it could not connect to the pod.
fn proxy_error(body: &[u8], port: u16) -> Option<QueryError> {
    let message = api_server_error(body)?;

    // This message looks like a denial, but the API server sends it if `status.podIP` is empty or not a global unicast
    // address.
    if message == "address not allowed" {
        return Some(QueryError::UnusablePodIp);
    }

    let is_dial_error = message.contains("dial tcp");
    is_dial_error.then_some(QueryError::Dial { message, port })
}

/// Returns the message of the `Status` object with which the API server responds instead of the pod.
fn api_server_error(body: &[u8]) -> Option<String> {
    let status: serde_json::Value = serde_json::from_slice(body).ok()?;
    status["message"].as_str().map(str::to_owned)
}

/// Depending on the network plugin, a `NetworkPolicy` causes a timeout or a refused connection.
fn network_policy_hint(port: u16) -> String {
    format!(
        "if the sidecar is running, a NetworkPolicy may block the API server: allow ingress to port {port} from an ipBlock \
         with the API server's addresses, for example in the chart value networkPolicy.monitoring"
    )
}

#[derive(Debug, Error)]
enum SendError {
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error(transparent)]
    Failed(#[from] Box<dyn std::error::Error + Send + Sync>),
}

async fn send(
    client: &Client,
    request: Builder,
    deadline: Duration,
) -> Result<(u16, Vec<u8>), SendError> {
    let exchange = async {
        let response = client.send(request.body(Body::empty())?).await?;
        let status = response.status().as_u16();
        let body = body_budget::collect(response.into_body(), MAX_RESPONSE_BYTES).await?;
        Ok((status, body.to_vec()))
    };
    match tokio::time::timeout(deadline, exchange).await {
        Ok(response) => response.map_err(SendError::Failed),
        Err(_) => Err(SendError::Timeout(deadline)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_without_an_ip_address_is_not_reported_as_a_denial() {
        let body = br#"{"kind":"Status","message":"address not allowed","code":400}"#;
        let error = proxy_error(body, 8080);
        assert!(
            matches!(error, Some(QueryError::UnusablePodIp)),
            "{error:?}"
        );
        assert!(error.unwrap().to_string().contains("loopback"));
    }

    #[test]
    fn latest_chain_of_a_released_sidecar_is_not_an_empty_catalog() {
        let body = druid_sidecar_core::snapshot::latest(None, std::iter::empty());
        let result = parse_catalog(body.as_bytes());
        assert!(
            matches!(result, Err(QueryError::CatalogUnsupported)),
            "{result:?}"
        );
    }
}
