//! A watch that records its events and its ends. Each end would make an informer list its resource again.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use http::Request;
use kube::Client;
use kube::api::WatchEvent;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::writes::Writes;
use super::{Resource, get};
use crate::operator::eventually;
use crate::operator::namespace::text;

/// By default, the API server ends a watch after 30 to 60 minutes.
const TIMEOUT_SECONDS: u32 = 24 * 60 * 60;
const REOPEN_DELAY: Duration = Duration::from_secs(1);

type Events = BoxStream<'static, kube::Result<WatchEvent<Value>>>;

pub(super) struct Watch {
    resource: Resource,
    history: Arc<Mutex<History>>,
}

#[derive(Default)]
struct History {
    added_names: Vec<String>,
    /// The resource and the reason of each end in the current period.
    ends: Vec<String>,
    has_ever_ended: bool,
}

impl Watch {
    /// Returns when the watch is open.
    pub(super) fn start(runtime: &Runtime, client: &Client, resource: Resource) -> Self {
        let events = eventually(&format!("{} can be watched", resource.plural), || {
            runtime.block_on(open(client, resource)).ok()
        });
        let history = Arc::default();
        runtime.spawn(record(
            client.clone(),
            resource,
            events,
            Arc::clone(&history),
        ));
        Self { resource, history }
    }

    pub(super) fn take_ends(&self) -> Vec<String> {
        std::mem::take(&mut self.history.lock().unwrap().ends)
    }

    /// Asserts that a list has every acknowledged object, and that the watch has delivered each listed object once.
    pub(super) fn assert_complete(&self, runtime: &Runtime, client: &Client, writes: &Writes) {
        let plural = self.resource.plural;
        let listed = eventually(
            &format!("the watch has delivered all {plural} once"),
            || {
                let list = runtime.block_on(get(client, &self.resource.path())).ok()?;
                let mut listed: Vec<_> = list["items"].as_array()?.iter().map(name).collect();
                listed.sort();

                let mut history = self.history.lock().unwrap();
                history.added_names.sort();
                // A watch that has ended has missed events, and its ends are in the reports.
                let is_complete = history.has_ever_ended || history.added_names == listed;
                is_complete.then_some(listed)
            },
        );

        for name in writes.acknowledged(self.resource).into_keys() {
            let position = listed.binary_search_by_key(&name, String::as_str);
            assert!(position.is_ok(), "{plural}/{name} is not listed");
        }

        let ends = self.take_ends();
        assert!(ends.is_empty(), "ended after the last report: {ends:?}");
    }
}

fn name(object: &Value) -> String {
    text(&object["metadata"]["name"])
}

/// Opens a watch at the current revision, so that it does not replay the existing objects.
async fn open(client: &Client, resource: Resource) -> kube::Result<Events> {
    let path = resource.path();
    let list = get(client, &format!("{path}?limit=1")).await?;
    let revision = text(&list["metadata"]["resourceVersion"]);

    let url =
        format!("{path}?watch=true&resourceVersion={revision}&timeoutSeconds={TIMEOUT_SECONDS}");
    let request = Request::get(url)
        .body(Vec::new())
        .map_err(kube::Error::HttpError)?;
    Ok(client.request_events(request).await?.boxed())
}

async fn reopen(client: &Client, resource: Resource) -> Events {
    loop {
        tokio::time::sleep(REOPEN_DELAY).await;
        if let Ok(events) = open(client, resource).await {
            return events;
        }
    }
}

async fn record(
    client: Client,
    resource: Resource,
    mut events: Events,
    history: Arc<Mutex<History>>,
) {
    loop {
        let reason = match events.next().await {
            Some(Ok(WatchEvent::Added(object))) => {
                history.lock().unwrap().added_names.push(name(&object));
                continue;
            }
            Some(Ok(WatchEvent::Error(status))) => status.message,
            Some(Ok(event)) => format!("unexpected {event:?}"),
            Some(Err(error)) => error.to_string(),
            None => "closed by the API server".to_owned(),
        };

        {
            let mut history = history.lock().unwrap();
            history.ends.push(format!("{}: {reason}", resource.plural));
            history.has_ever_ended = true;
        }
        events = reopen(&client, resource).await;
    }
}
