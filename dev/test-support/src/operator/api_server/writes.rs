//! An open-loop writer: requests start at a fixed rate, whether or not earlier ones have ended, and are not retried.
//!
//! Each write creates an object, because a later update would hide the loss of an earlier one.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use http::Request;
use http::header::CONTENT_TYPE;
use jiff::Timestamp;
use kube::Client;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::{Resource, WRITTEN};
use crate::operator::namespace::text;

/// Longer than the API server's own timeout for a write, which is 34 seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(40);

pub(super) struct Write {
    resource: Resource,
    name: String,
    /// When the request was due, so the latency includes any delay of the writer.
    pub(super) started: Timestamp,
    pub(super) latency: Duration,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    Acknowledged { revision: i64 },
    Failed { message: String },
}

pub(super) struct Writes {
    scheduler: JoinHandle<()>,
    /// The requests of the current period.
    requests: Receiver<JoinHandle<Write>>,
    /// The writes of all earlier periods.
    ended: Vec<Write>,
}

impl Writes {
    pub(super) fn start(runtime: &Runtime, client: &Client, per_second: u32) -> Self {
        let (sender, requests) = mpsc::channel();
        let interval = Duration::from_secs(1) / per_second;
        Self {
            scheduler: runtime.spawn(schedule(client.clone(), interval, sender)),
            requests,
            ended: Vec::new(),
        }
    }

    /// Waits for the writes that have started since the previous call, and returns them.
    pub(super) fn end_period(&mut self, runtime: &Runtime) -> &[Write] {
        let first = self.ended.len();
        let requests: Vec<_> = self.requests.try_iter().collect();
        for request in requests {
            self.ended.push(runtime.block_on(request).unwrap());
        }
        &self.ended[first..]
    }

    pub(super) fn stop(&mut self, runtime: &Runtime) {
        self.scheduler.abort();
        let end = runtime.block_on(&mut self.scheduler);
        assert!(end.is_err_and(|error| error.is_cancelled()));
        self.end_period(runtime);
    }

    /// Returns the revision of each acknowledged object by name.
    pub(super) fn acknowledged(&self, resource: Resource) -> BTreeMap<&str, i64> {
        self.ended
            .iter()
            .filter(|write| write.resource == resource)
            .filter_map(|write| match write.outcome {
                Outcome::Acknowledged { revision } => Some((write.name.as_str(), revision)),
                Outcome::Failed { .. } => None,
            })
            .collect()
    }
}

async fn schedule(client: Client, interval: Duration, requests: Sender<JoinHandle<Write>>) {
    let mut ticks = tokio::time::interval(interval);
    for (number, resource) in WRITTEN.into_iter().cycle().enumerate() {
        let due = ticks.tick().await;
        let request = create(client.clone(), resource, format!("object-{number}"), due);
        if requests.send(tokio::spawn(request)).is_err() {
            return;
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "writes are compared with the timestamps of container logs"
)]
async fn create(client: Client, resource: Resource, name: String, due: Instant) -> Write {
    let started = Timestamp::now() - due.elapsed();
    let object = json!({ "metadata": { "name": name } });
    let request = Request::post(resource.path())
        .header(CONTENT_TYPE, "application/json")
        .body(object.to_string().into_bytes())
        .unwrap();

    let response = tokio::time::timeout(REQUEST_TIMEOUT, client.request::<Value>(request)).await;
    let failed = |message| Outcome::Failed { message };
    let outcome = match response {
        Ok(Ok(created)) => Outcome::Acknowledged {
            revision: text(&created["metadata"]["resourceVersion"])
                .parse()
                .unwrap(),
        },
        Ok(Err(kube::Error::Api(status))) => failed(format!("{} {}", status.code, status.message)),
        Ok(Err(error)) => failed(error.to_string()),
        Err(_) => failed(format!("no response within {REQUEST_TIMEOUT:?}")),
    };

    Write {
        resource,
        name,
        started,
        latency: due.elapsed(),
        outcome,
    }
}
