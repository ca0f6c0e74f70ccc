//! The work queue of a controller. Only one worker reconciles an object at a time, and an object that changes meanwhile
//! is reconciled again. Each reconcile runs in a tracing span that names the controller and the object.
//!
//! The queue of kube-runtime is not used because it has no priorities: an Etcd with a failed member must not wait
//! behind thousands of idle Etcds.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use druid_common::logging::RECONCILE_SPAN;
use druid_util::backoff::Backoff;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{Instrument as _, Span};

use super::object_key::ObjectKey;
use super::request::ApiError;

tokio::task_local! {
    /// The name of the controller that runs in this task.
    pub(super) static CONTROLLER: &'static str;
}

/// The delay before a failed reconcile is retried.
pub(super) const BACKOFF: Backoff = Backoff::from_millis(250, 30_000);
/// Changes within this interval are coalesced into one reconcile.
const DEBOUNCE: Duration = Duration::from_millis(20);
/// Every n-th reconcile goes to the object that has been due the longest, so that urgent work starves no object.
const OLDEST_EVERY: u64 = 4;

/// When to reconcile again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// When a watch reports a change.
    AwaitChange,
    /// After this delay, or earlier if the object changes.
    RequeueAfter(Duration),
    Failed,
    /// The object no longer exists.
    Gone,
}

impl Next {
    /// Maps the result of a reconcile to the next step. A write conflict is retried at once. Any other error is logged
    /// with the message `failed`.
    pub(super) fn of(
        result: Result<Self, ApiError>,
        key: &ObjectKey,
        failed: &'static str,
    ) -> Self {
        match result {
            Ok(next) => next,
            Err(error) if error.is_conflict() => {
                tracing::debug!(%error, name = key.name, "write conflict; retrying");
                Self::RequeueAfter(Duration::ZERO)
            }
            Err(error) => {
                let (namespace, name) = (&key.namespace, &key.name);
                tracing::warn!(%error, namespace, name, "{failed}");
                Self::Failed
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// A member may be down until the reconcile has run.
    Disrupted,
    /// A user is waiting for the result.
    Awaited,
    /// Thousands of routine reconciles must not delay an upgrade in progress.
    Routine,
}

/// A request to reconcile an object.
#[derive(Debug)]
pub(crate) struct Change {
    pub(super) key: ObjectKey,
    pub(super) cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The initial list of a watch returned the object, which may not have changed at all.
    Listed,
    /// Only reported state has changed, such as the role in a member's Lease.
    Reported,
    /// Anything else.
    Changed,
}

impl Change {
    fn of(key: ObjectKey) -> Self {
        let cause = Cause::Changed;
        Self { key, cause }
    }
}

/// Queues reconciles. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Sender(mpsc::UnboundedSender<Change>);

pub(super) type Receiver = mpsc::UnboundedReceiver<Change>;

pub(super) fn channel() -> (Sender, Receiver) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (Sender(sender), receiver)
}

impl Sender {
    pub(super) fn changed(&self, key: ObjectKey) {
        self.send(Change::of(key));
    }

    pub(super) fn send(&self, change: Change) {
        // The receiver is dropped during shutdown.
        let _ = self.0.send(change);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// The order in which due objects are reconciled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Disrupted,
    /// Awaited, and never reconciled. When many Etcds are created at once, all get their pods before any gets its
    /// remaining objects.
    New,
    Awaited,
    Routine,
    /// Routine, and not known to have changed.
    Listed,
}

/// The objects of one priority, each with the time at which it is due.
#[derive(Default)]
struct Timetable {
    due: HashMap<ObjectKey, Instant>,
    order: BTreeSet<(Instant, ObjectKey)>,
}

impl Timetable {
    /// Schedules the object for `at`, unless it is already due earlier.
    fn insert(&mut self, key: ObjectKey, at: Instant) {
        if self.due.get(&key).is_none_or(|before| at < *before) {
            self.remove(&key);
            self.due.insert(key.clone(), at);
            self.order.insert((at, key));
        }
    }

    fn remove(&mut self, key: &ObjectKey) {
        if let Some((key, at)) = self.due.remove_entry(key) {
            self.order.remove(&(at, key));
        }
    }
}

/// When each object is due.
#[derive(Default)]
struct Queue {
    waiting: BTreeMap<Priority, Timetable>,
    /// The objects that have been reconciled before.
    known: HashSet<ObjectKey>,
    running: HashSet<ObjectKey>,
    /// The objects that have changed since their last reconcile started.
    changed: HashSet<ObjectKey>,
    failures: HashMap<ObjectKey, u32>,
    taken: u64,
}

impl Queue {
    fn put(&mut self, Change { key, cause }: Change, at: Instant, urgency: Urgency) {
        let listed = cause == Cause::Listed;
        let priority = match urgency {
            Urgency::Disrupted => Priority::Disrupted,
            Urgency::Awaited if self.known.contains(&key) => Priority::Awaited,
            Urgency::Awaited => Priority::New,
            Urgency::Routine if listed => Priority::Listed,
            Urgency::Routine => Priority::Routine,
        };
        self.waiting.entry(priority).or_default().insert(key, at);
    }

    /// Returns the earliest object of each priority that is not being reconciled, the most urgent first.
    fn heads(&self) -> impl Iterator<Item = &(Instant, ObjectKey)> {
        let is_free = |(_, key): &&(Instant, ObjectKey)| !self.running.contains(key);
        let all = self.waiting.values();
        all.filter_map(move |it| it.order.iter().find(is_free))
    }

    /// Takes the next due object that is not being reconciled.
    fn take(&mut self, now: Instant) -> Option<ObjectKey> {
        let (_, key) = {
            let mut due = self.heads().filter(|(at, _)| *at <= now);
            let by_age = (self.taken + 1).is_multiple_of(OLDEST_EVERY);
            if by_age { due.min() } else { due.next() }?.clone()
        };
        self.taken += 1;
        for timetable in self.waiting.values_mut() {
            timetable.remove(&key);
        }
        self.running.insert(key.clone());
        self.known.insert(key.clone());
        Some(key)
    }

    /// Returns when the next object is due, ignoring objects that are being reconciled.
    fn next(&self) -> Option<Instant> {
        self.heads().map(|(at, _)| *at).min()
    }

    fn done(&mut self, key: ObjectKey, next: Next, now: Instant, urgency: Urgency) {
        self.running.remove(&key);
        let failures = self.failures.remove(&key).unwrap_or_default();
        let wait = match next {
            Next::Failed => {
                let failures = failures.saturating_add(1);
                self.failures.insert(key.clone(), failures);
                BACKOFF.delay(failures)
            }
            Next::RequeueAfter(wait) => wait,
            Next::AwaitChange => return,
            Next::Gone => {
                self.known.remove(&key);
                return;
            }
        };
        self.put(Change::of(key), now + wait, urgency);
    }
}

/// Returns the span of one reconcile. Its level is `ERROR` so that events of every level carry its fields.
fn reconcile_span(key: &ObjectKey) -> Span {
    let controller = CONTROLLER.try_with(|it| *it).ok();
    let ObjectKey { namespace, name } = key;
    tracing::error_span!(target: RECONCILE_SPAN, "reconcile", controller, namespace, name)
}

/// Reconciles changed objects until the watches end. The second argument of `reconcile` is `false` if only a timer
/// triggered the call. A panic counts as a failure.
pub(super) async fn run<F>(
    mut changes: Receiver,
    max_workers: usize,
    urgency: impl Fn(&ObjectKey) -> Urgency,
    reconcile: impl Fn(ObjectKey, bool) -> F,
) where
    F: Future<Output = Next> + Send + 'static,
{
    let mut queue = Queue::default();
    let mut workers: JoinSet<Next> = JoinSet::new();
    let mut keys: HashMap<tokio::task::Id, ObjectKey> = HashMap::new();
    loop {
        while workers.len() < max_workers
            && let Some(key) = queue.take(Instant::now())
        {
            let changed = queue.changed.remove(&key);
            let work = reconcile(key.clone(), changed).instrument(reconcile_span(&key));
            let worker = workers.spawn(work);
            keys.insert(worker.id(), key);
        }
        let next = queue.next().filter(|_| workers.len() < max_workers);
        tokio::select! {
            change = changes.recv() => match change {
                Some(first) => {
                    // Drain the channel, so that the most urgent change is handled first.
                    let rest = std::iter::from_fn(|| changes.try_recv().ok());
                    let at = Instant::now() + DEBOUNCE;
                    for change in std::iter::once(first).chain(rest) {
                        let urgency = urgency(&change.key);
                        queue.changed.insert(change.key.clone());
                        queue.put(change, at, urgency);
                    }
                }
                None => return,
            },
            Some(done) = workers.join_next_with_id() => {
                let (id, next) = match done {
                    Ok(done) => done,
                    Err(error) => {
                        let (namespace, name) = keys.get(&error.id()).map_or(("", ""), |it| {
                            (it.namespace.as_str(), it.name.as_str())
                        });
                        let _span = keys.get(&error.id()).map(|it| reconcile_span(it).entered());
                        tracing::error!(%error, namespace, name, "reconcile panicked");
                        (error.id(), Next::Failed)
                    }
                };
                if let Some(key) = keys.remove(&id) {
                    let urgency = urgency(&key);
                    queue.done(key, next, Instant::now(), urgency);
                }
            }
            () = until(next) => {}
        }
    }
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use druid_util::logging::{LogFormat, LogLevel, Logging};
    use serde_json::{Value, json};
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    const FIRST: Duration = Duration::from_millis(250);
    const LONGEST: Duration = Duration::from_secs(30);

    fn object_key(name: &str) -> ObjectKey {
        ObjectKey {
            namespace: "n".to_owned(),
            name: name.to_owned(),
        }
    }

    fn changed(name: &str) -> Change {
        let key = object_key(name);
        Change::of(key)
    }

    fn listed(name: &str) -> Change {
        let key = object_key(name);
        let cause = Cause::Listed;
        Change { key, cause }
    }

    #[test]
    fn an_object_has_one_worker_and_is_due_at_its_earliest_time() {
        let (now, mut queue) = (Instant::now(), Queue::default());
        queue.put(changed("a"), now + LONGEST, Urgency::Awaited);
        queue.put(changed("a"), now, Urgency::Routine);
        queue.put(changed("a"), now + FIRST, Urgency::Routine);
        assert_eq!(queue.take(now), Some(object_key("a")));
        assert_eq!((queue.take(now), queue.next()), (None, None));
        // An object that changes during its reconcile is requeued.
        queue.put(changed("a"), now, Urgency::Routine);
        assert_eq!(queue.take(now), None);
        let later = Next::RequeueAfter(LONGEST);
        queue.done(object_key("a"), later, now, Urgency::Routine);
        assert_eq!(queue.take(now), Some(object_key("a")));
        queue.done(object_key("a"), Next::AwaitChange, now, Urgency::Routine);
        assert_eq!((queue.take(now), queue.next()), (None, None));
    }

    #[test]
    fn new_objects_have_priority_and_none_is_dropped() {
        let (now, mut queue) = (Instant::now(), Queue::default());
        queue.known.insert(object_key("old"));
        queue.put(changed("old"), now, Urgency::Awaited);
        let later = now + LONGEST;
        queue.put(changed("new"), later, Urgency::Awaited);
        assert_eq!(queue.take(later), Some(object_key("new")));
        let again = Next::RequeueAfter(Duration::ZERO);
        queue.done(object_key("new"), again, later, Urgency::Awaited);
        assert_eq!(queue.take(later), Some(object_key("old")));
        assert_eq!(queue.take(later), Some(object_key("new")));
    }

    #[test]
    fn disrupted_cluster_has_priority() {
        let (now, mut queue) = (Instant::now(), Queue::default());
        queue.put(listed("a"), now, Urgency::Routine);
        queue.put(listed("b"), now, Urgency::Awaited);
        queue.put(listed("z"), now, Urgency::Disrupted);
        assert_eq!(queue.take(now), Some(object_key("z")));
        let again = Next::RequeueAfter(FIRST);
        queue.done(object_key("z"), again, now, Urgency::Disrupted);
        let order = [(); 3].map(|()| queue.take(now + FIRST).unwrap().name);
        assert_eq!(order, ["z", "b", "a"]);
    }

    #[test]
    fn changed_objects_precede_listed_objects() {
        let (now, mut queue) = (Instant::now(), Queue::default());
        // The initial list of another kind queues the object again.
        queue.known.insert(object_key("a"));
        for name in ["a", "b", "c"] {
            queue.put(listed(name), now, Urgency::Routine);
        }
        queue.put(changed("c"), now + FIRST, Urgency::Routine);
        let order = [(); 4].map(|()| queue.take(now + FIRST).unwrap_or(object_key("-")).name);
        assert_eq!(order, ["c", "a", "b", "-"]);
    }

    #[test]
    fn routine_backlog_gets_every_fourth_turn_alongside_a_busy_object() {
        let (mut now, mut queue) = (Instant::now(), Queue::default());
        for number in 0..10_000 {
            queue.put(listed(&format!("{number:04}")), now, Urgency::Routine);
        }
        queue.put(changed("busy"), now, Urgency::Awaited);
        let order = [(); 8].map(|()| {
            now += FIRST;
            let next = queue.take(now).unwrap();
            if next.name == "busy" {
                let again = Next::RequeueAfter(DEBOUNCE);
                queue.done(next.clone(), again, now, Urgency::Awaited);
            }
            next.name
        });
        assert_eq!(order.join(" "), "busy busy busy 0000 busy busy busy 0001");
    }

    #[tokio::test]
    async fn a_reconcile_that_panics_is_retried() {
        let (sender, changes) = channel();
        let (count, mut counted) = mpsc::unbounded_channel();
        sender.changed(object_key("a"));
        let reconcile = move |_, _| {
            let count = count.clone();
            async move {
                count.send(()).unwrap();
                panic!("a fault of ours")
            }
        };
        tokio::select! {
            () = run(changes, 1, |_| Urgency::Routine, reconcile) => panic!("the queue has closed"),
            () = async {
                for _ in 0..2 {
                    counted.recv().await.unwrap();
                }
            } => {}
        }
        drop(sender);
    }

    /// Returns the log output of one reconcile that logs an error about another object.
    async fn log_of_reconcile(level: LogLevel, format: LogFormat) -> String {
        let log = tempfile::NamedTempFile::new().unwrap();
        let layer = druid_common::logging::layer(
            Logging { level, format },
            Arc::new(log.reopen().unwrap()),
        );
        // With a single subscriber, tracing lets a concurrent test that has none disable the span's call site.
        let _second = tracing::Dispatch::new(tracing_subscriber::registry());
        let _default = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
        let (sender, changes) = channel();
        sender.changed(object_key("a"));
        let sender = std::cell::Cell::new(Some(sender));
        let reconcile = |_, _| {
            let sender = sender.take();
            async move {
                tokio::task::yield_now().await;
                tracing::error!(name = "a-client", "apply failed");
                // Closing the channel ends the controller.
                drop(sender);
                Next::Gone
            }
        };
        CONTROLLER
            .scope("etcd", run(changes, 1, |_| Urgency::Routine, reconcile))
            .await;
        std::fs::read_to_string(log.path()).unwrap()
    }

    #[tokio::test]
    async fn log_lines_name_the_controller_and_the_object_in_every_format_and_level() {
        for level in [LogLevel::Error, LogLevel::Info, LogLevel::Debug] {
            let text = log_of_reconcile(level, LogFormat::Text).await;
            let expected = r#"reconcile{controller="etcd" namespace="n" name="a"}: apply failed"#;
            assert!(text.contains(expected), "{text}");

            let line = log_of_reconcile(level, LogFormat::Json).await;
            let mut line: Value = serde_json::from_str(&line).unwrap();
            line.as_object_mut().unwrap().remove("timestamp").unwrap();
            let expected = json!({
                "level": "ERROR", "message": "apply failed", "name": "a-client",
                "reconcile": { "controller": "etcd", "namespace": "n", "name": "a" },
            });
            assert_eq!(line, expected);
        }
    }

    #[test]
    fn deleted_object_leaves_no_state() {
        let (now, mut queue) = (Instant::now(), Queue::default());
        queue.put(changed("a"), now, Urgency::Awaited);
        for next in [Next::Failed, Next::Gone] {
            assert_eq!(queue.take(now + LONGEST), Some(object_key("a")));
            queue.done(object_key("a"), next, now, Urgency::Routine);
        }
        assert!(queue.known.is_empty() && queue.failures.is_empty() && queue.next().is_none());
    }

    #[test]
    fn failures_back_off() {
        let (now, mut queue) = (Instant::now(), Queue::default());
        let mut last = Duration::ZERO;
        for _ in 0..12 {
            queue.running.insert(object_key("a"));
            queue.done(object_key("a"), Next::Failed, now, Urgency::Routine);
            let wait = queue.next().unwrap().duration_since(now);
            assert!(wait > last || wait == LONGEST, "{wait:?}");
            last = wait;
            assert_eq!(queue.take(now + wait), Some(object_key("a")));
        }
        assert_eq!(last, LONGEST);
        queue.done(object_key("a"), Next::AwaitChange, now, Urgency::Routine);
        queue.running.insert(object_key("a"));
        queue.done(object_key("a"), Next::Failed, now, Urgency::Routine);
        assert_eq!(queue.next(), Some(now + FIRST));
    }
}
