//! The queue of a controller. Each object is reconciled by one worker at a time; if it changes
//! meanwhile, it is reconciled once more.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use druid_core::backoff::Backoff;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::object_key::ObjectKey;
use super::request::ApiError;

/// How long to wait after failures.
pub(super) const BACKOFF: Backoff = Backoff::from_millis(250, 30_000);
/// Changes within this time lead to one reconcile.
const TOGETHER: Duration = Duration::from_millis(20);
/// One reconcile in so many goes to whoever has been due the longest, so that urgent work starves nobody.
const OLDEST_EVERY: u64 = 4;

/// When to reconcile again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// When a watch reports a change.
    AwaitChange,
    /// After this time, or earlier if it changes.
    RequeueAfter(Duration),
    Failed,
    /// There is no such object any more.
    Gone,
}

impl Next {
    /// What follows a reconcile. A write by somebody else in between is no failure. `failed`: what
    /// to log of one.
    pub(super) fn of(
        result: Result<Self, ApiError>,
        key: &ObjectKey,
        failed: &'static str,
    ) -> Self {
        match result {
            Ok(next) => next,
            Err(error) if error.status() == Some(409) => {
                tracing::debug!(%error, name = key.name, "it has changed meanwhile");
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

/// How urgent the reconcile of an object is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// Something may be down until then.
    Disrupted,
    /// Somebody waits for it.
    Awaited,
    /// Thousands of these must not hold up an upgrade that is under way.
    Routine,
}

/// Why an object is to be reconciled.
#[derive(Debug)]
pub(crate) struct Change {
    pub(super) key: ObjectKey,
    pub(super) cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// An object was only found by the first listing of a watch, and may be as it has long been.
    Listed,
    /// Somebody has reported something in an object, as a member does in its Lease.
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
        // Nobody listens any more at the end of the process.
        let _ = self.0.send(change);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// The order in which those that are due are reconciled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Disrupted,
    /// Awaited, and never reconciled: of many new Etcds, all get their pods before any gets the rest.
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
    /// Makes it due then, unless it is earlier already.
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
    /// Those that were reconciled before.
    known: HashSet<ObjectKey>,
    running: HashSet<ObjectKey>,
    /// Those that have changed since their last reconcile began.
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

    /// The earliest of each priority that is not being reconciled, the most urgent first.
    fn heads(&self) -> impl Iterator<Item = &(Instant, ObjectKey)> {
        let is_free = |(_, key): &&(Instant, ObjectKey)| !self.running.contains(key);
        let all = self.waiting.values();
        all.filter_map(move |it| it.order.iter().find(is_free))
    }

    /// The next one that is due by now and is not being reconciled.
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

    /// When the next one is due that is not being reconciled.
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

/// Reconciles whatever changes, so many at once, until the watches end. `reconcile` is told whether
/// there was a change, or time alone is the reason. A panic counts as a failure.
pub(super) async fn run<F>(
    mut changes: Receiver,
    most: usize,
    urgency: impl Fn(&ObjectKey) -> Urgency,
    reconcile: impl Fn(ObjectKey, bool) -> F,
) where
    F: Future<Output = Next> + Send + 'static,
{
    let mut queue = Queue::default();
    let mut workers: JoinSet<Next> = JoinSet::new();
    let mut of: HashMap<tokio::task::Id, ObjectKey> = HashMap::new();
    loop {
        while workers.len() < most
            && let Some(key) = queue.take(Instant::now())
        {
            let changed = queue.changed.remove(&key);
            let worker = workers.spawn(reconcile(key.clone(), changed));
            of.insert(worker.id(), key);
        }
        let next = queue.next().filter(|_| workers.len() < most);
        tokio::select! {
            change = changes.recv() => match change {
                Some(first) => {
                    // All changes so far, so that the most urgent is the first.
                    let rest = std::iter::from_fn(|| changes.try_recv().ok());
                    let at = Instant::now() + TOGETHER;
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
                        let (namespace, name) = of.get(&error.id()).map_or(("", ""), |it| {
                            (it.namespace.as_str(), it.name.as_str())
                        });
                        tracing::error!(%error, namespace, name, "a reconcile ended in the middle");
                        (error.id(), Next::Failed)
                    }
                };
                if let Some(key) = of.remove(&id) {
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
    fn one_is_looked_at_by_one_at_a_time_and_the_earliest_wish_counts() {
        let (now, mut queue) = (Instant::now(), Queue::default());
        queue.put(changed("a"), now + LONGEST, Urgency::Awaited);
        queue.put(changed("a"), now, Urgency::Routine);
        queue.put(changed("a"), now + FIRST, Urgency::Routine);
        assert_eq!(queue.take(now), Some(object_key("a")));
        assert_eq!((queue.take(now), queue.next()), (None, None));
        // Changed while it is reconciled: once more after that.
        queue.put(changed("a"), now, Urgency::Routine);
        assert_eq!(queue.take(now), None);
        let later = Next::RequeueAfter(LONGEST);
        queue.done(object_key("a"), later, now, Urgency::Routine);
        assert_eq!(queue.take(now), Some(object_key("a")));
        queue.done(object_key("a"), Next::AwaitChange, now, Urgency::Routine);
        assert_eq!((queue.take(now), queue.next()), (None, None));
    }

    #[test]
    fn new_ones_go_first_and_nobody_is_forgotten() {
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
    fn a_member_in_hand_is_looked_at_before_all_others_every_time() {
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
    fn what_has_changed_goes_before_what_was_only_listed() {
        let (now, mut queue) = (Instant::now(), Queue::default());
        // The first listing of another kind finds it again.
        queue.known.insert(object_key("a"));
        for name in ["a", "b", "c"] {
            queue.put(listed(name), now, Urgency::Routine);
        }
        queue.put(changed("c"), now + FIRST, Urgency::Routine);
        let order = [(); 4].map(|()| queue.take(now + FIRST).unwrap_or(object_key("-")).name);
        assert_eq!(order, ["c", "a", "b", "-"]);
    }

    #[test]
    fn ten_thousand_routine_ones_get_every_fourth_turn_beside_one_that_is_busy() {
        let (mut now, mut queue) = (Instant::now(), Queue::default());
        for number in 0..10_000 {
            queue.put(listed(&format!("{number:04}")), now, Urgency::Routine);
        }
        queue.put(changed("busy"), now, Urgency::Awaited);
        let order = [(); 8].map(|()| {
            now += FIRST;
            let next = queue.take(now).unwrap();
            if next.name == "busy" {
                let again = Next::RequeueAfter(TOGETHER);
                queue.done(next.clone(), again, now, Urgency::Awaited);
            }
            next.name
        });
        assert_eq!(order.join(" "), "busy busy busy 0000 busy busy busy 0001");
    }

    #[tokio::test]
    async fn a_reconcile_that_panics_is_tried_again() {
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
            () = run(changes, 1, |_| Urgency::Routine, reconcile) => panic!("nobody tells any more"),
            () = async {
                for _ in 0..2 {
                    counted.recv().await.unwrap();
                }
            } => {}
        }
        drop(sender);
    }

    #[test]
    fn nothing_is_kept_of_an_object_that_is_gone() {
        let (now, mut queue) = (Instant::now(), Queue::default());
        queue.put(changed("a"), now, Urgency::Awaited);
        for next in [Next::Failed, Next::Gone] {
            assert_eq!(queue.take(now + LONGEST), Some(object_key("a")));
            queue.done(object_key("a"), next, now, Urgency::Routine);
        }
        assert!(queue.known.is_empty() && queue.failures.is_empty() && queue.next().is_none());
    }

    #[test]
    fn failures_are_repeated_later_and_later() {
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
