//! Reads and publishes Events in the core API group. kube's recorder writes to `events.k8s.io`, which Gardener's
//! `ClusterRole` does not allow. Both groups serve the same objects.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use druid_common::clock;
use druid_util::lines::Line;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Event as CoreEvent, EventSeries, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use kube::api::{ListParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::runtime::events::{Event, EventType};
use kube::{Api, Client, ResourceExt as _};

use super::request::with_timeout;

const MAX_MESSAGE_BYTES: usize = 1000;
/// A repeat within this time increases the count of the earlier Event, as in client-go.
const SERIES_WINDOW: SignedDuration = SignedDuration::from_mins(6);

/// Identifies the repeats of an Event: the object's namespace, name and UID, then type, reason, action and message.
type SeriesKey = [Option<String>; 7];

/// Lists the Events of an object. They only explain a wait, so a failed request yields none.
pub(super) async fn events_about(client: &Client, object: &ObjectMeta) -> Vec<CoreEvent> {
    let namespace = object.namespace.as_deref().unwrap_or_default();
    let uid = object.uid.as_deref().unwrap_or_default();
    let params = ListParams::default().fields(&format!("involvedObject.uid={uid}"));

    let api = Api::<CoreEvent>::namespaced(client.clone(), namespace);
    match with_timeout("list the Events", api.list(&params)).await {
        Ok(events) => events.items,
        Err(error) => {
            tracing::warn!(%error, namespace, name = object.name, "cannot determine why a pod is missing");
            Vec::new()
        }
    }
}

/// Publishes Events in the name of a controller. Cheap to clone.
#[derive(Clone)]
pub(super) struct EventRecorder {
    client: Client,
    controller: String,
    instance: String,
    recent: Arc<Mutex<BTreeMap<SeriesKey, CoreEvent>>>,
}

impl EventRecorder {
    /// `controller` and `instance` identify the reporter. The instance defaults to the controller's name.
    pub(super) fn new(client: Client, controller: &str, instance: Option<String>) -> Self {
        Self {
            client,
            controller: controller.to_owned(),
            instance: instance.unwrap_or_else(|| controller.to_owned()),
            recent: Arc::default(),
        }
    }

    /// Publishes an Event, truncating a long message. Logs a failure, and returns whether the Event was stored.
    pub(super) async fn publish(&self, event: Event, regarding: &ObjectReference) -> bool {
        // An Event is large, and every reconcile would hold it in its future.
        Box::pin(self.write(event, regarding)).await
    }

    async fn write(&self, event: Event, regarding: &ObjectReference) -> bool {
        let now = clock::now();
        let first = self.first_occurrence(event, regarding, now);
        let key = series_key(&first);
        let earlier = self.with_recent(|recent| {
            let is_recent = |last: &Time| now.duration_since(last.0) < SERIES_WINDOW;
            recent.retain(|_, it| it.last_timestamp.as_ref().is_some_and(is_recent));
            recent.get(&key).cloned()
        });
        let event = earlier.map_or(first, |earlier| repeated(earlier, now));
        let namespace = regarding.namespace.as_deref().unwrap_or("default");
        let api = Api::<CoreEvent>::namespaced(self.client.clone(), namespace);
        let written = async {
            if event.series.is_some() {
                let (name, patch) = (event.name_any(), Patch::Merge(&event));
                api.patch(&name, &PatchParams::default(), &patch).await
            } else {
                api.create(&PostParams::default(), &event).await
            }
        };
        if let Err(error) = with_timeout("publish an Event", written).await {
            tracing::warn!(%error, "failed to publish an Event");
            return false;
        }

        self.with_recent(|recent| recent.insert(key, event));
        true
    }

    fn with_recent<T>(&self, access: impl FnOnce(&mut BTreeMap<SeriesKey, CoreEvent>) -> T) -> T {
        access(&mut self.recent.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sets the fields of both API groups, so that readers of either see a time, a count and a source.
    fn first_occurrence(
        &self,
        event: Event,
        regarding: &ObjectReference,
        now: Timestamp,
    ) -> CoreEvent {
        let name = regarding.name.as_ref().unwrap_or(&self.controller);
        let type_ = match event.type_ {
            EventType::Normal => "Normal",
            EventType::Warning => "Warning",
        };
        CoreEvent {
            metadata: ObjectMeta {
                name: Some(format!("{name}.{:x}", now.as_nanosecond())),
                namespace: regarding.namespace.clone(),
                ..ObjectMeta::default()
            },
            involved_object: regarding.clone(),
            related: event.secondary,
            type_: Some(type_.to_owned()),
            reason: Some(event.reason),
            action: Some(event.action),
            message: event.note.map(|it| truncate(&Line::new(it)).to_owned()),
            event_time: Some(MicroTime(now)),
            first_timestamp: Some(Time(now)),
            last_timestamp: Some(Time(now)),
            count: Some(1),
            series: None,
            source: Some(EventSource {
                component: Some(self.controller.clone()),
                host: None,
            }),
            reporting_component: Some(self.controller.clone()),
            reporting_instance: Some(self.instance.clone()),
        }
    }
}

fn series_key(event: &CoreEvent) -> SeriesKey {
    let object = &event.involved_object;
    [
        &object.namespace,
        &object.name,
        &object.uid,
        &event.type_,
        &event.reason,
        &event.action,
        &event.message,
    ]
    .map(Clone::clone)
}

fn repeated(earlier: CoreEvent, now: Timestamp) -> CoreEvent {
    let count = earlier.count.map(|it| it.saturating_add(1));
    CoreEvent {
        count,
        last_timestamp: Some(Time(now)),
        series: Some(EventSeries {
            count,
            last_observed_time: Some(MicroTime(now)),
        }),
        ..earlier
    }
}

/// Truncates the text to [`MAX_MESSAGE_BYTES`], at a character boundary.
fn truncate(text: &str) -> &str {
    let end = (0..=text.len().min(MAX_MESSAGE_BYTES))
        .rev()
        .find(|it| text.is_char_boundary(*it));
    text.get(..end.unwrap_or_default()).unwrap_or_default()
}
