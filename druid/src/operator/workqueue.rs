//! The queue of a controller. Each object is reconciled by one worker at a time; if it changes
//! meanwhile, it is reconciled once more.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use druid_core::backoff::Backoff;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::request::ApiError;
use super::store::ObjectKey;

/// How long to wait after failures.
pub(super) const BACKOFF: Backoff = Backoff::from_millis(250, 30_000);
/// Changes within this time lead to one reconcile.
const TOGETHER: Duration = Duration::from_millis(20);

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

/// How urgent the first reconcile of an object is, after a start of the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// Something may be down until then: it comes before all others.
    Disrupted,
    /// Somebody waits for it: it comes after those.
    Awaited,
    /// Nothing is known to have changed. Thousands of these must not hold up an upgrade that is under way.
    Routine,
}

/// When each object is due.
struct Queue {
    began: Instant,
    /// Those that were reconciled before.
    known: HashSet<ObjectKey>,
    due: HashMap<ObjectKey, Instant>,
    order: BTreeSet<(Instant, ObjectKey)>,
    /// Those whose first reconcile is routine. One of them at a time is among those that are due.
    backlog: BTreeSet<ObjectKey>,
    from_backlog: Option<ObjectKey>,
    running: HashSet<ObjectKey>,
    /// Those that have changed since their last reconcile began.
    changed: HashSet<ObjectKey>,
    failures: HashMap<ObjectKey, u32>,
}

impl Queue {
    fn new(now: Instant) -> Self {
        Self {
            began: now,
            known: HashSet::new(),
            due: HashMap::new(),
            order: BTreeSet::new(),
            backlog: BTreeSet::new(),
            from_backlog: None,
            running: HashSet::new(),
            changed: HashSet::new(),
            failures: HashMap::new(),
        }
    }

    /// Makes it due then. One that was never reconciled goes by its urgency.
    fn put(&mut self, key: ObjectKey, at: Instant, urgency: Urgency) {
        let at = match urgency {
            _ if self.known.contains(&key) => at,
            Urgency::Disrupted => self.began.checked_sub(TOGETHER).unwrap_or(self.began),
            Urgency::Awaited => self.began,
            Urgency::Routine => {
                self.backlog.insert(key);
                return;
            }
        };
        self.schedule(key, at);
    }

    /// Makes it due then, unless it is earlier already.
    fn schedule(&mut self, key: ObjectKey, at: Instant) {
        if let Some(before) = self.due.get(&key).copied() {
            if before <= at {
                return;
            }
            self.order.remove(&(before, key.clone()));
        }
        self.due.insert(key.clone(), at);
        self.order.insert((at, key));
    }

    /// The next one that is due by now and is not being reconciled.
    fn take(&mut self, now: Instant) -> Option<ObjectKey> {
        if self.from_backlog.is_none()
            && let Some(key) = self.backlog.pop_first()
        {
            self.from_backlog = Some(key.clone());
            self.schedule(key, now);
        }
        let next = self.order.iter().take_while(|(at, _)| *at <= now);
        let mut free = next.filter(|(_, key)| !self.running.contains(key));
        let (at, key) = free.next()?.clone();
        self.order.remove(&(at, key.clone()));
        self.due.remove(&key);
        self.backlog.remove(&key);
        self.from_backlog.take_if(|it| *it == key);
        self.running.insert(key.clone());
        self.known.insert(key.clone());
        Some(key)
    }

    /// When the next one is due that is not being reconciled.
    fn next(&self) -> Option<Instant> {
        let mut free = self.order.iter();
        let free = free.find(|(_, key)| !self.running.contains(key));
        free.map(|(at, _)| *at)
    }

    fn done(&mut self, key: ObjectKey, next: Next, now: Instant) {
        self.running.remove(&key);
        match next {
            Next::Failed => {
                let failures = self.failures.entry(key.clone()).or_default();
                *failures = failures.saturating_add(1);
                let wait = BACKOFF.delay(*failures);
                self.put(key, now + wait, Urgency::Routine);
            }
            Next::RequeueAfter(wait) => {
                self.failures.remove(&key);
                self.put(key, now + wait, Urgency::Routine);
            }
            Next::AwaitChange => {
                self.failures.remove(&key);
            }
            Next::Gone => {
                self.failures.remove(&key);
                self.known.remove(&key);
            }
        }
    }
}

/// Reconciles whatever changes, so many at once, until the watches end. `reconcile` is told whether
/// there was a change, or time alone is the reason. A panic counts as a failure.
pub(super) async fn run<F>(
    mut changes: mpsc::UnboundedReceiver<ObjectKey>,
    most: usize,
    urgency: impl Fn(&ObjectKey) -> Urgency,
    reconcile: impl Fn(ObjectKey, bool) -> F,
) where
    F: Future<Output = Next> + Send + 'static,
{
    let mut queue = Queue::new(Instant::now());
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
                    for key in std::iter::once(first).chain(rest) {
                        let urgency = urgency(&key);
                        queue.changed.insert(key.clone());
                        queue.put(key, Instant::now() + TOGETHER, urgency);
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
                    queue.done(key, next, Instant::now());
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

    #[test]
    fn one_is_looked_at_by_one_at_a_time_and_the_earliest_wish_counts() {
        let now = Instant::now();
        let mut queue = Queue::new(now);
        queue.known.insert(object_key("a"));
        queue.put(object_key("a"), now + LONGEST, Urgency::Routine);
        queue.put(object_key("a"), now, Urgency::Routine);
        queue.put(object_key("a"), now + FIRST, Urgency::Routine);
        assert_eq!(queue.take(now), Some(object_key("a")));
        assert_eq!((queue.take(now), queue.next()), (None, None));
        // Changed while it is reconciled: once more after that.
        queue.put(object_key("a"), now, Urgency::Routine);
        assert_eq!(queue.take(now), None);
        queue.done(object_key("a"), Next::RequeueAfter(LONGEST), now);
        assert_eq!(queue.take(now), Some(object_key("a")));
        queue.done(object_key("a"), Next::AwaitChange, now);
        assert_eq!((queue.take(now), queue.next()), (None, None));
    }

    #[test]
    fn new_ones_go_first_and_nobody_is_forgotten() {
        let now = Instant::now();
        let mut queue = Queue::new(now);
        queue.put(object_key("old"), now, Urgency::Routine);
        assert_eq!(queue.take(now), Some(object_key("old")));
        queue.done(object_key("old"), Next::RequeueAfter(FIRST), now);
        let later = now + LONGEST;
        queue.put(object_key("new"), later, Urgency::Awaited);
        assert_eq!(queue.take(later), Some(object_key("new")));
        queue.done(object_key("new"), Next::RequeueAfter(Duration::ZERO), later);
        assert_eq!(queue.take(later), Some(object_key("old")));
        assert_eq!(queue.take(later), Some(object_key("new")));
    }

    #[test]
    fn a_member_in_hand_is_looked_at_before_all_others() {
        let now = Instant::now();
        let mut queue = Queue::new(now);
        queue.put(object_key("a"), now, Urgency::Routine);
        queue.put(object_key("b"), now, Urgency::Awaited);
        queue.put(object_key("z"), now, Urgency::Disrupted);
        let later = now + FIRST;
        let order = [(); 3].map(|()| queue.take(later).unwrap().name);
        assert_eq!(order, ["z", "b", "a"]);
    }

    #[test]
    fn ten_thousand_routine_ones_and_one_that_is_busy_take_turns() {
        let mut now = Instant::now();
        let mut queue = Queue::new(now);
        for number in 0..10_000 {
            queue.put(object_key(&format!("{number:04}")), now, Urgency::Routine);
        }
        queue.put(object_key("busy"), now, Urgency::Awaited);
        let order = [(); 5].map(|()| {
            now += FIRST;
            let next = queue.take(now).unwrap();
            let again = if next.name == "busy" {
                TOGETHER
            } else {
                LONGEST
            };
            queue.done(next.clone(), Next::RequeueAfter(again), now);
            next.name
        });
        assert_eq!(order, ["busy", "0000", "busy", "0001", "busy"]);
    }

    #[tokio::test]
    async fn a_reconcile_that_panics_is_tried_again() {
        let (sender, changes) = mpsc::unbounded_channel();
        let (count, mut counted) = mpsc::unbounded_channel();
        sender.send(object_key("a")).unwrap();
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
        let now = Instant::now();
        let mut queue = Queue::new(now);
        queue.put(object_key("a"), now, Urgency::Awaited);
        for next in [Next::Failed, Next::Gone] {
            assert_eq!(queue.take(now + LONGEST), Some(object_key("a")));
            queue.done(object_key("a"), next, now);
        }
        assert!(queue.known.is_empty() && queue.failures.is_empty() && queue.due.is_empty());
    }

    #[test]
    fn failures_are_repeated_later_and_later() {
        let now = Instant::now();
        let mut queue = Queue::new(now);
        queue.known.insert(object_key("a"));
        let mut last = Duration::ZERO;
        for _ in 0..12 {
            queue.running.insert(object_key("a"));
            queue.done(object_key("a"), Next::Failed, now);
            let wait = queue.next().unwrap().duration_since(now);
            assert!(wait > last || wait == LONGEST, "{wait:?}");
            last = wait;
            assert_eq!(queue.take(now + wait), Some(object_key("a")));
        }
        assert_eq!(last, LONGEST);
        queue.done(object_key("a"), Next::AwaitChange, now);
        queue.running.insert(object_key("a"));
        queue.done(object_key("a"), Next::Failed, now);
        assert_eq!(queue.next(), Some(now + FIRST));
    }
}
