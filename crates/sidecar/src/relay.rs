//! Answers the operator's calls through the member's Lease. [`Responder`] decides what is executed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use druid_common::random::wide_random_number;
use druid_etcd::transport::{Reply, Transport as _};
use druid_etcd_format::call::Call;
use druid_sidecar_core::relay::{
    Action, Annotations, Nonce, Operation, Request, Responder, Response, SidecarRequest,
};
use druid_util::routes::ERROR_CODE_HEADER;
use http::StatusCode;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::api::Api;
use super::api_server::{ApiError, ApiServer};
use super::leases::Leases;
use super::maintenance::divergence::follow_verdict;
use super::out_of_service::{OutOfService, leave_before_removal};

/// The deadline for one request to the API server.
const API_DEADLINE: Duration = Duration::from_secs(10);
/// The pause before a failed request to the API server is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often open exchanges are checked for expiry.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// Without permission to watch the Lease, it is read this often.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The watch is retried after this many reads.
const POLLS_PER_WATCH: u32 = 15;

/// Serves relayed requests, and follows the mark of a scale-in and the verdict of a hash comparison, until the future is dropped.
pub(super) async fn serve(leases: Arc<Leases>, api: Arc<Api>) {
    let Some(server) = leases.api() else { return };
    let lease = loop {
        // The heartbeat logs why the configuration cannot be read.
        match api.source.member_config() {
            Ok(config) => break config.name.0,
            Err(_) => sleep(RETRY_INTERVAL).await,
        }
    };
    let (sender, annotations) = watch::channel(Annotations::new());
    let following = follow(server, &leases, &lease, sender, api.lease_uid.clone());
    let database = api.clients.database().unwrap_or_default();
    let leaving = leave_before_removal(&database, annotations.clone());
    let diverging = Box::pin(follow_verdict(&api, annotations.clone()));
    let worker = Worker {
        leases: Arc::clone(&leases),
        api: Arc::clone(&api),
        lease: lease.clone(),
    };
    tokio::join!(following, leaving, diverging, respond(worker, annotations));
}

/// Publishes the annotations, the instruction and the UID of the Lease whenever they change.
async fn follow(
    server: &ApiServer,
    leases: &Leases,
    name: &str,
    sender: watch::Sender<Annotations>,
    uid: watch::Sender<Option<String>>,
) {
    let publish = |lease: &Value| {
        leases.on_watched(lease);
        uid.send_replace(lease["metadata"]["uid"].as_str().map(str::to_owned));
        let annotations = lease["metadata"]["annotations"].clone();
        sender.send_replace(serde_json::from_value(annotations).unwrap_or_default());
    };
    let mut logged = false;
    loop {
        match server.watch(name, publish).await {
            Ok(()) => logged = false,
            Err(error @ ApiError::Status { status, .. }) if status == StatusCode::FORBIDDEN => {
                if !std::mem::replace(&mut logged, true) {
                    tracing::warn!(
                        %error,
                        "the member Lease cannot be watched, so it is polled and relayed calls are slow; \
                         add the verb `watch` for Leases to the members' Role"
                    );
                }
                for _ in 0..POLLS_PER_WATCH {
                    if let Ok(lease) = server.lease(name, API_DEADLINE).await {
                        publish(&lease);
                    }
                    sleep(POLL_INTERVAL).await;
                }
                continue;
            }
            Err(error) => tracing::debug!(%error, "the watch of the member Lease failed"),
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Each exchange has its own task, so a long call does not block the others.
async fn respond(worker: Worker, mut annotations: watch::Receiver<Annotations>) {
    let (mut responder, started) = (
        Responder::new(Nonce::new(wide_random_number())),
        Instant::now(),
    );
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<Nonce, AbortHandle> = BTreeMap::new();
    loop {
        let actions = responder.observe(&annotations.borrow_and_update(), started.elapsed());
        for (nonce, action) in actions {
            if let Some(previous) = running.remove(&nonce) {
                previous.abort();
            }
            if action != Action::Cancel {
                let task = tasks.spawn(worker.clone().act(nonce.clone(), action));
                running.insert(nonce, task);
            }
        }
        while tasks.try_join_next().is_some() {}
        tokio::select! {
            changed = annotations.changed() => if changed.is_err() { return },
            () = sleep(EXPIRY_INTERVAL), if !responder.is_idle() => {}
        }
    }
}

#[derive(Clone)]
struct Worker {
    leases: Arc<Leases>,
    api: Arc<Api>,
    lease: String,
}

impl Worker {
    /// The write is retried until it succeeds or the exchange ends.
    async fn act(self, nonce: Nonce, action: Action) {
        let patch = match action {
            Action::Execute(request) => nonce.response_patch(&self.execute(request).await),
            Action::Respond(response) => nonce.response_patch(&response),
            Action::Remove => nonce.removal_patch(),
            Action::Cancel => return,
        };
        let Some(server) = self.leases.api() else {
            return;
        };
        while let Err(error) = server.patch(&self.lease, &patch, API_DEADLINE).await {
            tracing::warn!(%error, "the response to a relayed call was not written; retrying");
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn execute(&self, request: Request) -> Response {
        if request.needs_confirmation() {
            tracing::info!(operation = ?request.operation, "executing a relayed call");
        }
        let deadline = request.timeout;
        match request.operation {
            Operation::Etcd(call) => {
                let reply = if call == Call::Defragment {
                    self.defragment(deadline).await
                } else {
                    self.api.clients.local().execute(call, deadline).await
                };
                Response::Done(json!(reply.map_err(|error| error.kind)))
            }
            Operation::Sidecar(request) => timeout(deadline, self.route(&request))
                .await
                .unwrap_or_else(|_| Response::Failed(format!("timed out after {deadline:?}"))),
        }
    }

    /// Defragments the local member while it gets no new connections.
    async fn defragment(&self, deadline: Duration) -> Result<Reply, druid_etcd::Error> {
        let requested = Instant::now();
        let local = self.api.clients.local();

        // The member stays in the Service while its defragmentation is postponed.
        local.require_no_open_read().await?;
        let _out_of_service = self.leave_service().await;

        let began = std::time::Instant::now();
        let remaining = deadline.saturating_sub(requested.elapsed());
        let reply = local.execute(Call::Defragment, remaining).await;

        let error = reply.clone().err().map(Into::into);
        super::defragment::record(&self.api.metrics, &local, error.as_ref(), began);
        reply
    }

    /// A single member does not leave in advance, because its clients have no other member.
    async fn leave_service(&self) -> Option<OutOfService> {
        if !self.api.clients.has_other_voters().await.unwrap_or(false) {
            return None;
        }
        let database = self.api.clients.database()?;
        OutOfService::request(&database)
            .await
            .inspect_err(|error| tracing::warn!(%error, "the member stays in the Service during its defragmentation"))
            .ok()
    }

    /// The API server has authorized the caller, so no client certificate is required.
    async fn route(&self, request: &SidecarRequest) -> Response {
        let Ok(head) = http::Request::get(request.path()).body(()) else {
            return Response::Failed("the request is not a valid URL".to_owned());
        };
        let (head, body) = self.api.route(&head).await.into_parts();
        let Ok(body) = body.collect().await;

        let mut reply = request.reply(head.status.as_u16(), &body.to_bytes());
        let code = head.headers.get(ERROR_CODE_HEADER);
        reply.code = code.and_then(|it| it.to_str().ok()).map(str::to_owned);
        Response::Done(json!(reply))
    }
}
