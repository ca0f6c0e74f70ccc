//! Queries sidecars through the API server's `pods/proxy` subresource. This requires no network route to the pods, and
//! does not verify their certificates
//! (<https://kubernetes.io/docs/tasks/access-application-cluster/access-cluster-services/>).

use std::collections::BTreeMap;
use std::time::Duration;

use druid_backup_core::access::Access;
use druid_common::body_budget;
use druid_etcd::members::Members;
use druid_operator_core::ops_task::{
    Latest, NotRestorable, SidecarRole, TaskFailure, answering, chain, leading, restorable,
    restore_check,
};
use druid_operator_core::render::Spec;
use druid_operator_core::status::Lookup;
use druid_sidecar_core::member::{merge, parse_answer};
use druid_sidecar_core::recovery::test_restore::{CAPACITY_ROUTE, LATEST_ROUTE};
use druid_upgrade::etcd::cluster::ClusterState;
use druid_upgrade::etcd::member::MemberName;
use druid_util::lines::{MAX_ERROR_CHARS, excerpt};
use druid_util::routes::LEASE_UID_HEADER;
use futures_util::future::join_all;
use http::request::{Builder, Request};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Client;
use kube::client::Body;
use thiserror::Error;

use super::connect::Cluster;
use super::output::eprint_line;
use crate::logic::EtcdObject;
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
    #[error("a test restore requires the permission to list Leases: {0}")]
    LeasesUnknown(String),
    #[error("status {status}: {}", excerpt(body.trim(), MAX_ERROR_CHARS))]
    Status { status: u16, body: String },
    #[error("{}", excerpt(&.0.to_string(), MAX_ERROR_CHARS))]
    Json(#[from] serde_json::Error),
}

#[derive(Debug, Default)]
pub(super) struct MemberAnswers {
    pub(super) live: Option<ClusterState>,
    /// The members that could not be queried, each with the error.
    pub(super) unasked: BTreeMap<MemberName, String>,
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
                unasked: BTreeMap::new(),
            };
        }
        let etcd = etcd.etcd.as_ref().ok();
        // An invalid spec is reported separately.
        match etcd.and_then(|it| Spec::parse(it).ok()) {
            Some(spec) => self.members(&spec).await,
            None => MemberAnswers::default(),
        }
    }

    async fn members(&self, spec: &Spec) -> MemberAnswers {
        let client = self.direct().await.map_err(|error| error.to_string());
        let each = (0..spec.running()).map(async |at| {
            let request = async {
                let client = client.as_ref().map_err(Clone::clone)?;
                let pod = spec.pod(at);
                let answers = self.ask(client, spec, &pod, "/member", MEMBER_TIMEOUT);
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
        for (name, request) in join_all(each).await {
            match request {
                Ok(request) => {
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
        }
    }

    /// Returns the store access check of the first sidecar that provides it, or `Missing` without a store or members.
    pub(super) async fn access(&self, etcd: &EtcdObject) -> Lookup<Access> {
        let spec = etcd.etcd.as_ref().ok();
        let spec = spec.and_then(|it| Spec::parse(it).ok());
        let has_store = |spec: &Spec| spec.pods.as_ref().is_ok_and(|it| it.store.is_some());
        let Some(spec) = spec.filter(|spec| has_store(spec) && spec.replicas > 0) else {
            return Lookup::Missing;
        };
        let client = match self.direct().await {
            Ok(client) => client,
            Err(error) => return Lookup::Unknown(error.to_string()),
        };

        let mut last_error = "the Etcd has no pods whose sidecars could be queried".to_owned();
        for ordinal in 0..spec.running() {
            let pod = spec.pod(ordinal);
            let response = self.ask(&client, &spec, &pod, "/backup/access", LIST_TIMEOUT);
            match parse_access(response.await) {
                Ok(access) => return Lookup::Found(access),
                Err(why) => last_error = format!("{pod}: {why}"),
            }
        }
        Lookup::Unknown(last_error)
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
                .ask(&client, spec, &pod, "/healthz", HEALTH_TIMEOUT)
                .await
            {
                Ok((status, body)) => SidecarRole::through(status, &body),
                Err(why) => SidecarRole::Unknown(why.to_string()),
            };
            (pod, says)
        });
        let answers: BTreeMap<_, _> = join_all(asked).await.into_iter().collect();
        for pod in answering(&answers) {
            let answer = self.ask(&client, spec, pod, CAPACITY_ROUTE, HEALTH_TIMEOUT);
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
        let listed = self.ask(client, spec, leader?, "/snapshot/latest", LIST_TIMEOUT);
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
        let mut request = self.proxy_request(spec, pod, LATEST_ROUTE);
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
            Ok((status, body)) => match dial_error(&body) {
                Some(message) => Err(QueryError::Dial { message, port }),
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

fn parse_access(response: Response) -> Result<Access, QueryError> {
    let (status, body) = response?;
    if status != 200 {
        let body = String::from_utf8_lossy(&body).into_owned();
        return Err(QueryError::Status { status, body });
    }
    Ok(serde_json::from_slice(&body)?)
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
fn dial_error(body: &[u8]) -> Option<String> {
    let status: serde_json::Value = serde_json::from_slice(body).ok()?;
    let message = status["message"].as_str()?;
    message.contains("dial tcp").then(|| message.to_owned())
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
