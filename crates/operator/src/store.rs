//! A cache of the objects of one kind, filled by a watch. It keeps only the fields that decisions need, so that
//! thousands of objects take little memory.

use std::collections::{BTreeMap, HashMap};
use std::fmt::{self, Debug};
use std::sync::{Arc, PoisonError, RwLock};

use druid_api::names;
use futures_util::{Stream, StreamExt as _};
use kube::api::{Api, ObjectMeta};
use kube::core::NamespaceResourceScope;
use kube::runtime::watcher::{self, Event};
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::object_key::ObjectKey;
use super::workqueue::{self, Cause, Change};

/// The watched namespaces. An empty list means all namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Namespaces(pub(crate) Vec<String>);

impl fmt::Display for Namespaces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            f.write_str("all")
        } else {
            f.write_str(&self.0.join(","))
        }
    }
}

impl Namespaces {
    /// Returns the scope of each watch. `None` is a cluster-wide watch.
    pub(crate) fn watched(&self) -> Vec<Option<&str>> {
        if self.0.is_empty() {
            return vec![None];
        }
        self.0.iter().map(|it| Some(it.as_str())).collect()
    }

    /// Starts one watch of a kind per scope.
    pub(crate) fn watch<K>(
        &self,
        client: &Client,
        config: &watcher::Config,
    ) -> Vec<impl Stream<Item = watcher::Result<Event<K>>> + Send + use<K>>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
        K: Clone + Debug + DeserializeOwned + Send + 'static,
    {
        let watched = self.watched().into_iter();
        let of = |it| super::watch::watch(api(client, it), config.clone());
        watched.map(of).collect()
    }
}

/// Returns the API of a kind in one namespace, or in all namespaces for `None`.
pub(crate) fn api<K>(client: &Client, namespace: Option<&str>) -> Api<K>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
{
    match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}

/// Returns the name of the Etcd in the object's `part-of` label.
pub(crate) fn part_of(metadata: &ObjectMeta) -> Option<Box<str>> {
    let labels = metadata.labels.as_ref()?;
    labels.get(names::PART_OF).map(|it| it.as_str().into())
}

/// The cached summary of an object.
pub(crate) trait CachedObject: Clone + Send + Sync + 'static {
    /// The object that the watch delivers.
    type Object: Send;

    /// Summarizes an object. Returns `None` if the controller ignores it.
    fn of(object: Self::Object) -> Option<(ObjectKey, Self)>;

    /// Returns the key of the Etcd that the object belongs to.
    fn etcd(&self, key: &ObjectKey) -> ObjectKey;

    /// Returns whether the change from `self` to `next` requires a reconcile.
    fn needs_reconcile(&self, next: &Self) -> bool;

    /// Returns whether the two objects differ only in fields that other components report, and not in fields that the
    /// operator renders.
    fn differs_only_in_reports(&self, _next: &Self) -> bool {
        false
    }
}

/// The objects of one kind, as the watch last reported them.
#[derive(Clone, Debug)]
pub(crate) struct Store<F> {
    /// One map per watch.
    stores: Vec<Objects<F>>,
    /// The number of watches that have completed their initial list.
    synced: watch::Sender<usize>,
}

type Objects<F> = Arc<RwLock<HashMap<ObjectKey, F>>>;

impl<F: CachedObject> Store<F> {
    /// Maps all cached objects. Returns `None` until every watch has completed its initial list.
    pub(crate) fn all<T>(&self, of: impl Fn(&F) -> Option<T>) -> Option<BTreeMap<ObjectKey, T>> {
        if *self.synced.borrow() < self.stores.len() {
            return None;
        }
        let mut all = BTreeMap::new();
        for watch in &self.stores {
            let objects = watch.read().unwrap_or_else(PoisonError::into_inner);
            all.extend(
                objects
                    .iter()
                    .filter_map(|(key, it)| Some((key.clone(), of(it)?))),
            );
        }
        Some(all)
    }

    /// Maps the objects that are cached so far.
    pub(crate) fn filter_map<T>(&self, of: impl Fn(&ObjectKey, &F) -> Option<T>) -> Vec<T> {
        let mut found = Vec::new();
        for watch in &self.stores {
            let objects = watch.read().unwrap_or_else(PoisonError::into_inner);
            found.extend(objects.iter().filter_map(|(key, it)| of(key, it)));
        }
        found
    }

    /// Waits until every watch has completed its initial list.
    pub(crate) async fn listed(&self) {
        let mut synced = self.synced.subscribe();
        // This cannot fail, because the store holds the sender.
        let _ = synced.wait_for(|it| *it == self.stores.len()).await;
    }

    pub(crate) fn get(&self, key: &ObjectKey) -> Option<F> {
        self.stores.iter().find_map(|it| {
            let objects = it.read().unwrap_or_else(PoisonError::into_inner);
            objects.get(key).cloned()
        })
    }
}

/// Fills a store from the watches, and queues the Etcds that need a reconcile. Each watch runs until it ends or the
/// queue is closed.
pub(crate) fn listen<F: CachedObject, S>(
    watches: impl IntoIterator<Item = S>,
    changed: &workqueue::Sender,
) -> Store<F>
where
    S: Stream<Item = watcher::Result<Event<F::Object>>> + Send + 'static,
{
    let synced = watch::Sender::new(0);
    let listened = watches.into_iter().map(|events| {
        let objects = Objects::default();
        let listener = Listener {
            objects: Arc::clone(&objects),
            listed: HashMap::new(),
            changed: changed.clone(),
            synced: Some(synced.clone()),
        };
        tokio::spawn(listener.run(events));
        objects
    });
    Store {
        stores: listened.collect(),
        synced,
    }
}

struct Listener<F> {
    objects: Objects<F>,
    /// The objects that the list in progress has returned so far.
    listed: HashMap<ObjectKey, F>,
    /// Incremented when the initial list is complete.
    synced: Option<watch::Sender<usize>>,
    changed: workqueue::Sender,
}

impl<F: CachedObject> Listener<F> {
    async fn run(mut self, events: impl Stream<Item = watcher::Result<Event<F::Object>>>) {
        let mut events = std::pin::pin!(events);
        while let Some(event) = events.next().await {
            match event {
                // The cached objects stay until the next list is complete.
                Err(error) => tracing::warn!(%error, "watch failed; restarting it"),
                Ok(event) => self.apply(event),
            }
            if self.changed.is_closed() {
                return;
            }
        }
    }

    fn apply(&mut self, event: Event<F::Object>) {
        match event {
            Event::Init => self.listed = HashMap::new(),
            Event::InitApply(object) => self.listed.extend(F::of(object)),
            Event::InitDone => {
                let listed = std::mem::take(&mut self.listed);
                let gone: Vec<_> = self.missing(&listed);
                for (key, cached) in listed {
                    self.set(&key, Some(cached));
                }
                for key in gone {
                    self.set(&key, None);
                }
                if let Some(synced) = self.synced.take() {
                    synced.send_modify(|it| *it += 1);
                }
            }
            Event::Apply(object) => {
                if let Some((key, cached)) = F::of(object) {
                    self.set(&key, Some(cached));
                }
            }
            Event::Delete(object) => {
                if let Some((key, _)) = F::of(object) {
                    self.set(&key, None);
                }
            }
        }
    }

    /// Returns the cached objects that are missing from a new list.
    fn missing(&self, listed: &HashMap<ObjectKey, F>) -> Vec<ObjectKey> {
        let objects = self.objects.read().unwrap_or_else(PoisonError::into_inner);
        let missing = objects.keys().filter(|it| !listed.contains_key(it));
        missing.cloned().collect()
    }

    fn set(&self, key: &ObjectKey, next: Option<F>) {
        let mut objects = self.objects.write().unwrap_or_else(PoisonError::into_inner);
        let before = match &next {
            Some(cached) => objects.insert(key.clone(), cached.clone()),
            None => objects.remove(key),
        };
        drop(objects);
        let matters = match (&before, &next) {
            (Some(before), Some(next)) => before.needs_reconcile(next),
            (None, None) => false,
            (Some(_), None) | (None, Some(_)) => true,
        };
        if !matters {
            return;
        }
        let both = before.as_ref().zip(next.as_ref());
        let reported = both.is_some_and(|(before, next)| before.differs_only_in_reports(next));
        let cause = match (self.synced.is_some(), reported) {
            (true, _) => Cause::Listed,
            (false, true) => Cause::Reported,
            (false, false) => Cause::Changed,
        };
        // An object can move from one Etcd to another.
        let mut etcds: Vec<_> = [before, next]
            .iter()
            .flatten()
            .map(|it| it.etcd(key))
            .collect();
        etcds.dedup();
        for etcd in etcds {
            self.changed.send(Change { key: etcd, cause });
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    /// A test object. Only even values trigger a reconcile.
    #[derive(Clone, Debug, PartialEq)]
    struct Number(i32);

    impl CachedObject for Number {
        type Object = (&'static str, i32);

        fn of((name, number): Self::Object) -> Option<(ObjectKey, Self)> {
            (number >= 0).then(|| (object_key(name), Self(number)))
        }

        fn etcd(&self, key: &ObjectKey) -> ObjectKey {
            key.clone()
        }

        fn needs_reconcile(&self, next: &Self) -> bool {
            self != next && next.0 % 2 == 0
        }
    }

    fn object_key(name: &str) -> ObjectKey {
        ObjectKey {
            namespace: "n".to_owned(),
            name: name.to_owned(),
        }
    }

    async fn after(events: Vec<Event<(&'static str, i32)>>) -> (Store<Number>, Vec<String>) {
        let (changed, mut changes) = workqueue::channel();
        let known = listen([stream::iter(events.into_iter().map(Ok))], &changed);
        drop(changed);
        let mut names = Vec::new();
        while let Some(etcd) = changes.recv().await {
            names.push(etcd.key.name);
        }
        (known, names)
    }

    #[tokio::test]
    async fn all_changes_are_cached_and_relevant_changes_are_queued() {
        let (known, changes) = after(vec![
            Event::Init,
            Event::InitApply(("a", 1)),
            Event::InitApply(("b", 2)),
            Event::InitApply(("c", -1)),
            Event::InitDone,
            Event::Apply(("a", 3)),
            Event::Apply(("a", 4)),
            Event::Delete(("b", 2)),
            Event::Delete(("b", 2)),
        ])
        .await;
        assert_eq!(known.get(&object_key("a")), Some(Number(4)));
        assert_eq!(
            (known.get(&object_key("b")), known.get(&object_key("c"))),
            (None, None)
        );
        let mut first = changes[..2].to_vec();
        first.sort();
        assert_eq!(
            (first.join(""), changes[2..].join("")),
            ("ab".to_owned(), "ab".to_owned())
        );
    }

    #[tokio::test]
    async fn a_relist_queues_only_missed_changes() {
        let (known, changes) = after(vec![
            Event::Init,
            Event::InitApply(("same", 2)),
            Event::InitApply(("gone", 2)),
            Event::InitApply(("other", 2)),
            Event::InitDone,
            Event::Init,
            Event::InitApply(("same", 2)),
            Event::InitApply(("other", 4)),
            Event::InitApply(("new", 6)),
            Event::InitDone,
        ])
        .await;
        let mut second = changes[3..].to_vec();
        second.sort();
        assert_eq!(second, ["gone", "new", "other"]);
        assert_eq!(known.get(&object_key("gone")), None);
    }

    #[tokio::test]
    async fn cache_combines_the_watches_of_several_namespaces() {
        let (changed, mut changes) = workqueue::channel();
        let listed = |name| [Event::Init, Event::InitApply((name, 2)), Event::InitDone];
        let watches = ["a", "b"].map(|it| stream::iter(listed(it).map(Ok)));
        let known: Store<Number> = listen(watches, &changed);
        drop(changed);
        while changes.recv().await.is_some() {}
        let both = ["a", "b"].map(|it| known.get(&object_key(it)));
        assert_eq!(both, [Some(Number(2)), Some(Number(2))]);
    }

    #[tokio::test]
    async fn only_initially_listed_objects_are_not_marked_as_changed() {
        let (changed, mut changes) = workqueue::channel();
        let listing = |number| {
            [
                Event::Init,
                Event::InitApply(("a", number)),
                Event::InitDone,
            ]
        };
        let events = listing(2).into_iter().chain([Event::Apply(("a", 4))]);
        let events = stream::iter(events.chain(listing(6)).map(Ok));
        let known: Store<Number> = listen([events], &changed);
        known.listed().await;
        let listed = [(); 3].map(|()| changes.try_recv().unwrap().cause == Cause::Listed);
        assert_eq!(listed, [true, false, false]);
    }

    #[tokio::test]
    async fn interrupted_list_leaves_the_cache_unchanged() {
        let (known, changes) = after(vec![
            Event::Init,
            Event::InitApply(("a", 2)),
            Event::InitDone,
            Event::Init,
        ])
        .await;
        assert_eq!(
            (known.get(&object_key("a")), changes.len()),
            (Some(Number(2)), 1)
        );
    }
}
