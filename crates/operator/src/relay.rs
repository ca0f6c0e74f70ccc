//! The operator's side of the relay: calls to a member, or to its sidecar, through the member's Lease.
//! `druid_sidecar_core::relay` describes the protocol.
//!
//! A lost call to a ready pod invalidates the whole observation. Otherwise the engine could restart or revert a healthy
//! member.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use druid_common::random::wide_random_number;
use druid_common::web::HttpResponse;
use druid_etcd::transport::{Reply, Transport};
use druid_etcd::{self as etcd, Client, Endpoint, Kind};
use druid_etcd_format::call::Call;
use druid_operator_core::etcds::{process, ready};
use druid_operator_core::leases::{Thresholds, renew_time};
use druid_operator_core::render::owner_labels;
use druid_sidecar_core::relay::{
    Nonce, Operation, Request, Response, SidecarReply, SidecarRequest, TRANSIT, is_supported,
};
use druid_upgrade::etcd::cluster::Process;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use http::StatusCode;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, Patch, PatchParams};
use serde::de::DeserializeOwned;
use serde_json::Value;
use thiserror::Error;
use tokio::time::Instant;
use tracing::Instrument as _;

use super::request::{ApiError, with_timeout};

/// The first pause before the Lease is read for a response. Each pause is half as long again.
const FIRST_POLL: Duration = Duration::from_millis(30);
const MAX_POLL: Duration = Duration::from_secs(1);
/// The transit time for the status of a member whose pod is not ready. Such a member is unhealthy whatever it
/// answers, so an observation does not wait long for it.
const UNREADY_TRANSIT: Duration = Duration::from_secs(1);
const SIDECAR_CONTAINER: &str = "backup-restore";

/// Why a relayed call has no result.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum RelayError {
    #[error(
        "the operator cannot reach the pod, and its sidecar does not relay calls through Lease {0}; allow traffic \
         from the operator to the pod, or run this version of druid as the sidecar"
    )]
    Unsupported(String),
    #[error(
        "the container {SIDECAR_CONTAINER} is not running, so it cannot relay calls through Lease {0}"
    )]
    NotRunning(String),
    #[error(
        "the sidecar did not respond through Lease {lease} within {limit:?}; check the log of the container \
         {SIDECAR_CONTAINER}"
    )]
    NoResponse { lease: String, limit: Duration },
    #[error("the call through Lease {lease} failed: {why}")]
    Failed { lease: String, why: String },
}

/// Lets time pass between two reads of a Lease.
#[async_trait]
pub(super) trait Timer: std::fmt::Debug + Send + Sync {
    async fn sleep(&self, pause: Duration);
}

#[derive(Debug)]
pub(super) struct SystemTimer;

#[async_trait]
impl Timer for SystemTimer {
    async fn sleep(&self, pause: Duration) {
        tokio::time::sleep(pause).await;
    }
}

/// Returns whether kubelet reports that the member in this pod serves clients.
pub(super) fn is_serving(pod: &Pod) -> bool {
    // A pod stays ready for a moment after its images were patched. The template does not matter here.
    let template = MemberTemplate::plain(Version::new(0, 0, 0));
    let is_running = matches!(process(Some(pod), template, 1), Process::Running { .. });
    ready(pod) && is_running && pod.metadata.deletion_timestamp.is_none()
}

fn has_running_sidecar(pod: &Pod) -> bool {
    let containers = pod.status.iter().flat_map(|it| &it.container_statuses);
    let mut sidecars = containers
        .flatten()
        .filter(|it| it.name == SIDECAR_CONTAINER);
    sidecars.any(|it| it.state.as_ref().is_some_and(|it| it.running.is_some()))
}

/// The relay to the members of one Etcd, for one observation.
#[derive(Debug)]
pub(super) struct Relay {
    api: Api<Lease>,
    timer: Arc<dyn Timer>,
    leases: Vec<Lease>,
    failure: Arc<OnceLock<String>>,
}

impl Relay {
    /// Reads which sidecars support the relay.
    pub(super) async fn open(
        client: &kube::Client,
        namespace: &str,
        etcd: &str,
        timer: Arc<dyn Timer>,
    ) -> Result<Self, ApiError> {
        let labels = owner_labels(etcd);
        let labels: Vec<_> = labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
        let params = ListParams::default().labels(&labels.join(","));
        let api = Api::namespaced(client.clone(), namespace);
        let leases = with_timeout("list the Leases", api.list(&params))
            .await?
            .items;
        Ok(Self {
            api,
            timer,
            leases,
            failure: Arc::default(),
        })
    }

    /// Returns the first call that was lost on its way to or from a serving member. Such a failure is no evidence about
    /// the member, so nothing may be decided from the answers of this observation.
    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// Returns the channel to the sidecar in a pod.
    pub(super) fn channel(&self, pod: &Pod) -> Channel {
        // A member is named after its pod, with an optional prefix.
        let name = pod.name_any();
        let suffix = format!("-{name}");
        let own = |it: &&Lease| it.name_any() == name || it.name_any().ends_with(&suffix);
        let lease = self
            .leases
            .iter()
            .filter(own)
            .max_by_key(|it| renew_time(it));
        let name = lease.map_or(name, Lease::name_any);
        let is_serving = is_serving(pod);
        let unavailable = if !lease.is_some_and(|it| is_supported(it.annotations(), renew_time(it)))
        {
            Some(RelayError::Unsupported(name.clone()))
        } else if is_serving || has_running_sidecar(pod) {
            None
        } else {
            Some(RelayError::NotRunning(name.clone()))
        };
        Channel {
            api: self.api.clone(),
            timer: self.timer.clone(),
            lease: name,
            renewed: lease.and_then(renew_time),
            unavailable,
            failure: is_serving.then(|| Arc::clone(&self.failure)),
        }
    }
}

/// The Lease of one member, as a route to its sidecar.
#[derive(Clone, Debug)]
pub(super) struct Channel {
    api: Api<Lease>,
    timer: Arc<dyn Timer>,
    lease: String,
    renewed: Option<Timestamp>,
    unavailable: Option<RelayError>,
    /// Where a lost call is recorded, if the member is serving.
    failure: Option<Arc<OnceLock<String>>>,
}

impl Channel {
    /// Returns whether a sidecar that supports the relay is running.
    pub(super) fn is_available(&self) -> bool {
        self.unavailable.is_none()
    }

    /// Returns whether the sidecar also reaches the API server, as far as its heartbeat shows.
    pub(super) fn is_connected(&self, now: Timestamp) -> bool {
        let is_recent = |renewed| now.duration_since(renewed) < Thresholds::DEFAULT.unknown;
        self.is_available() && self.renewed.is_some_and(is_recent)
    }

    /// Makes a request to the sidecar itself.
    pub(super) async fn request(
        &self,
        request: SidecarRequest,
        timeout: Duration,
    ) -> Result<HttpResponse, RelayError> {
        let reply: SidecarReply = self.call(Operation::Sidecar(request), timeout).await?;
        Ok(HttpResponse {
            status: StatusCode::from_u16(reply.status).map_err(|it| self.failed(&it))?,
            content_type: None,
            error_code: reply.code,
            body: reply.body.into(),
        })
    }

    async fn call<T: DeserializeOwned>(
        &self,
        operation: Operation,
        timeout: Duration,
    ) -> Result<T, RelayError> {
        if let Some(error) = &self.unavailable {
            return Err(error.clone());
        }
        let request = Request {
            operation,
            timeout,
            confirmed: None,
        };
        let exchange = Exchange {
            channel: self,
            nonce: Nonce::new(wide_random_number()),
            is_closed: false,
        };
        let result = Box::pin(exchange.run(request)).await;
        let result =
            result.and_then(|it| serde_json::from_value(it).map_err(|it| self.failed(&it)));
        if let (Err(error), Some(failure)) = (&result, &self.failure) {
            failure.get_or_init(|| error.to_string());
        }
        result
    }

    async fn patch(&self, patch: Value) -> Result<(), RelayError> {
        let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
        let patched = with_timeout(
            "patch the Lease",
            self.api.patch(&self.lease, &params, &patch),
        );
        patched.await.map(drop).map_err(|it| self.failed(&it))
    }

    fn failed(&self, why: &dyn std::fmt::Display) -> RelayError {
        RelayError::Failed {
            lease: self.lease.clone(),
            why: why.to_string(),
        }
    }
}

/// One request and its response. Dropping it withdraws the request.
struct Exchange<'a> {
    channel: &'a Channel,
    nonce: Nonce,
    is_closed: bool,
}

impl Exchange<'_> {
    async fn run(mut self, request: Request) -> Result<Value, RelayError> {
        let result = self.complete(request).await;
        // The sidecar removes the annotations later if this patch fails.
        if let Err(error) = self.channel.patch(self.nonce.removal_patch()).await {
            tracing::debug!(%error, "failed to remove a relayed call from its Lease");
        }
        self.is_closed = true;
        result
    }

    async fn complete(&self, mut request: Request) -> Result<Value, RelayError> {
        let is_status = request.operation == Operation::Etcd(Call::Status);
        let transit = if is_status && self.channel.failure.is_none() {
            UNREADY_TRANSIT
        } else {
            TRANSIT
        };
        loop {
            let awaits_offer = request.needs_confirmation() && request.confirmed.is_none();
            let limit = if awaits_offer {
                transit
            } else {
                request.timeout.saturating_add(transit)
            };
            match self.send(&request, limit, awaits_offer).await? {
                Response::Offered(process) => request.confirmed = Some(process),
                Response::Done(result) => return Ok(result),
                Response::Failed(why) => return Err(self.channel.failed(&why)),
            }
        }
    }

    /// Writes the request and reads the Lease until it has a response. A response read after `limit` is ignored.
    async fn send(
        &self,
        request: &Request,
        limit: Duration,
        awaits_offer: bool,
    ) -> Result<Response, RelayError> {
        let Channel {
            api, lease, timer, ..
        } = self.channel;
        let started = Instant::now();
        self.channel
            .patch(self.nonce.request_patch(request))
            .await?;
        let no_response = || RelayError::NoResponse {
            lease: lease.clone(),
            limit,
        };
        let (mut pause, mut slept, mut error) = (FIRST_POLL, Duration::ZERO, no_response());
        loop {
            timer.sleep(pause).await;
            slept += pause;
            let read = with_timeout("get the Lease", api.get(lease)).await;
            // The two differ only with a simulated timer.
            if started.elapsed().max(slept) > limit {
                return Err(error);
            }
            error = match read.map(|it| self.nonce.response(it.annotations())) {
                Ok(Some(Response::Offered(_))) if !awaits_offer => no_response(),
                Ok(Some(response)) => return Ok(response),
                Ok(None) => no_response(),
                Err(error) => self.channel.failed(&error),
            };
            pause = (pause + pause / 2).min(MAX_POLL);
        }
    }
}

impl Drop for Exchange<'_> {
    fn drop(&mut self) {
        if let (false, Ok(runtime)) = (self.is_closed, tokio::runtime::Handle::try_current()) {
            let (channel, patch) = (self.channel.clone(), self.nonce.removal_patch());
            runtime.spawn(async move { channel.patch(patch).await }.in_current_span());
        }
    }
}

/// A member, over the route that the operator has chosen.
#[derive(Clone, Debug)]
pub(super) struct MemberClient {
    pub(super) direct: Client,
    /// Set if calls go through the member's Lease.
    pub(super) relay: Option<Channel>,
}

impl From<Client> for MemberClient {
    fn from(direct: Client) -> Self {
        Self {
            direct,
            relay: None,
        }
    }
}

impl Transport for MemberClient {
    fn endpoint(&self) -> &Endpoint {
        self.direct.endpoint()
    }

    async fn execute(&self, call: Call, deadline: Duration) -> Result<Reply, etcd::Error> {
        let Some(channel) = &self.relay else {
            return self.direct.execute(call, deadline).await;
        };
        let reply = channel.call(Operation::Etcd(call), deadline).await;
        let reply = reply.unwrap_or_else(|error| Err(Kind::NotRelayed(error.to_string())));
        reply.map_err(|kind| etcd::Error {
            call: call.name(),
            endpoint: self.endpoint().clone(),
            kind,
        })
    }
}

#[cfg(test)]
mod tests;
