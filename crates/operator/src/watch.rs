//! Watches that list in small pages. A page is parsed as a whole, and the allocator retains the memory afterwards.

use std::borrow::Cow;
use std::fmt::Debug;

use futures_util::{Stream, TryStreamExt as _};
use kube::Resource;
use kube::api::{Api, ObjectMeta};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

/// The API server ends each watch after this time, and the operator resumes it without a list. That bounds the silence of
/// a watch behind a proxy, which responds to the keepalive probes itself.
const WATCH_TIMEOUT_SECONDS: u32 = 60;

pub(crate) fn watch_config() -> watcher::Config {
    watcher::Config::default()
        .page_size(100)
        .timeout(WATCH_TIMEOUT_SECONDS)
}

/// Lists and then watches objects, restarting with backoff after an error.
pub(crate) fn watch<K>(
    api: Api<Trimmed<K>>,
    config: watcher::Config,
) -> impl Stream<Item = watcher::Result<Event<K>>> + Send
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let events = watcher(api, config).default_backoff();
    events.map_ok(|event| map_event(event, |it| it.0))
}

pub(crate) fn map_event<K, T>(event: Event<K>, map: impl FnOnce(K) -> T) -> Event<T> {
    match event {
        Event::Init => Event::Init,
        Event::InitApply(object) => Event::InitApply(map(object)),
        Event::InitDone => Event::InitDone,
        Event::Apply(object) => Event::Apply(map(object)),
        Event::Delete(object) => Event::Delete(map(object)),
    }
}

/// Drops `managedFields`, which take most of a parsed object's memory. Only drift detection reads them.
pub(crate) fn without_managed_fields<K: Resource>(mut object: K) -> K {
    object.meta_mut().managed_fields = None;
    object
}

/// An object whose `managedFields` are dropped before the next list item is parsed.
#[derive(Clone, Debug)]
pub(crate) struct Trimmed<K>(K);

impl<'de, K: Resource + Deserialize<'de>> Deserialize<'de> for Trimmed<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        K::deserialize(deserializer).map(|it| Self(without_managed_fields(it)))
    }
}

impl<K: Resource> Resource for Trimmed<K> {
    type DynamicType = K::DynamicType;
    type Scope = K::Scope;

    fn kind(of: &K::DynamicType) -> Cow<'_, str> {
        K::kind(of)
    }

    fn group(of: &K::DynamicType) -> Cow<'_, str> {
        K::group(of)
    }

    fn version(of: &K::DynamicType) -> Cow<'_, str> {
        K::version(of)
    }

    fn plural(of: &K::DynamicType) -> Cow<'_, str> {
        K::plural(of)
    }

    fn metadata_api() -> bool {
        K::metadata_api()
    }

    fn meta(&self) -> &ObjectMeta {
        self.0.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.meta_mut()
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Secret;
    use kube::api::PartialObjectMeta;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_managed_fields_are_stripped() {
        let kept = json!({ "metadata": { "name": "a", "labels": { "b": "c" } }, "type": "Opaque" });
        let mut listed = kept.clone();
        listed["metadata"]["managedFields"] = json!([{ "manager": "somebody" }]);
        let trimmed: Trimmed<Secret> = serde_json::from_value(listed).unwrap();
        assert_eq!(trimmed.0, serde_json::from_value(kept).unwrap());
    }

    #[test]
    fn metadata_watch_requests_only_metadata() {
        assert!(Trimmed::<PartialObjectMeta<Secret>>::metadata_api());
        assert!(!Trimmed::<Secret>::metadata_api());
    }
}
