//! The whole controller of Etcds under a simulated API server, run from seeds: watches that are lost, a death
//! after any write, conflicts and refusals, slow volumes, edits and deletions by people at any moment, sleep
//! and wake, two operators at a hand-over. What is in `server.rs` and `world.rs` does all that it may; here is
//! what must never follow. A seed that fails prints the shortest sequence that fails as well.
#![allow(clippy::unwrap_used, clippy::panic, reason = "all of it is a test")]

mod cases;
mod line;
mod server;
mod world;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use druid_core::operator::config::EtcdController;
use druid_core::operator::etcds::Releases;
use druid_core::operator::gates::Gates;
use druid_core::operator::images::ImageVector;
use druid_core::operator::rollout::Policy;
use druid_core::operator::status::Thresholds;
use jiff::{SignedDuration, Timestamp};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use self::line::Line;
pub(super) use self::line::secrets;
pub(super) use self::world::Members;
use self::world::{Node, World};
use super::network::Network;
use super::{Context, Settings, reconcile};
use crate::clock::SIMULATED;
use crate::operator::store::ObjectKey;
use crate::operator::workqueue::{BACKOFF, Next};

/// The Etcds, with their members. Of upgrades one may be under way at once.
const ETCDS: [(&str, u16); 2] = [("a", 3), ("b", 1)];
/// Whatever can go on has come to its end by then.
const BOUND: SignedDuration = SignedDuration::from_mins(20);
/// What is so for this long is told.
const TOLD: SignedDuration = SignedDuration::from_secs(20);

/// What people and machines do.
#[derive(Clone, Copy, Debug, PartialEq)]
enum What {
    /// Asks for the next release, or the old one.
    Upgrade(usize, bool),
    /// Asks for 3.4, 3.5 and so on.
    Series(usize, u16),
    Pause(usize, bool),
    /// Another quota of the database.
    Edit(usize),
    /// A quota that cannot be.
    EditWrong(usize),
    Tls(usize),
    Sleep(usize),
    /// With one member, whatever slept.
    Wake(usize),
    /// To one member, whatever runs.
    Shrink(usize),
    Grow(usize),
    DeleteSet(usize),
    DeleteConfig(usize),
    DeletePod(usize, u16),
    ChangeImage(usize, u16),
    Fail(usize, u16),
    /// For so many seconds.
    SlowVolumes(u16),
    /// So long no snapshot begins.
    Busy(u16),
    /// Somebody switches authentication on: then nobody may go up.
    Auth,
    /// The gate takes all up, in two waves: this one first. With a pause of so many seconds.
    Rollout(usize, u16),
    /// Something stands against restarts in place.
    Node(Node),
    /// No watch tells anything.
    Deaf(u16),
    /// So many requests are refused.
    Trouble(u8),
    /// After so many writes.
    Die(u8),
    /// It hangs after so many requests while another takes over, and then makes so many more.
    Hang(u8, u8),
}

/// Something that happens so many seconds after what was before it.
type Event = (u16, What);

fn events(seed: u64) -> Vec<Event> {
    let mut chance = SmallRng::seed_from_u64(seed);
    let many = chance.random_range(2..7);
    // Every fourth seed goes beyond the feature gate.
    let far = seed % 4 == 3;
    let mut all = vec![(
        1,
        if far {
            What::Series(0, 6)
        } else if seed % 7 == 1 {
            What::Rollout(0, 10)
        } else {
            What::Upgrade(0, true)
        },
    )];
    // Half of the seeds replace pods, for one reason or another.
    let fault = Node::FAULTS.get(usize::try_from(seed % 10).unwrap());
    all.extend(fault.map(|(it, _)| (0, What::Node(*it))));
    for _ in 0..many {
        let of = usize::from(chance.random_ratio(1, 4));
        let member = chance.random_range(0..ETCDS[of].1);
        let long = [5, 60, 400][chance.random_range(0..3)];
        let what = match chance.random_range(0..23) {
            0 | 1 | 4 | 13 | 17 if far => What::Series(of, chance.random_range(4..8)),
            0 | 1 => What::Upgrade(of, chance.random()),
            2 | 3 => What::Pause(of, chance.random()),
            4 => What::Edit(of),
            5 => What::EditWrong(of),
            6 => What::Tls(of),
            7 => What::Sleep(of),
            8 => What::Wake(of),
            9 => What::Grow(of),
            10 => What::DeleteSet(of),
            11 => What::DeleteConfig(of),
            12 => What::DeletePod(of, member),
            13 => What::ChangeImage(of, member),
            14 => What::Fail(of, member),
            15 => What::SlowVolumes(long),
            16 => What::Busy(long),
            17 => What::Auth,
            18 => What::Deaf(long),
            19 => What::Trouble(chance.random_range(1..20)),
            20 => What::Die(chance.random_range(1..8)),
            21 => What::Shrink(of),
            _ => What::Hang(chance.random_range(1..40), chance.random_range(1..4)),
        };
        let after = [0, 1, 2, 3, 30][chance.random_range(0..5)];
        all.push((after, what));
    }
    all
}

type Reconciling = Pin<Box<dyn Future<Output = Next>>>;

/// One run of the operator.
struct Operator {
    context: Arc<Context>,
    told: mpsc::UnboundedReceiver<ObjectKey>,
    line: Arc<Line>,
    due: BTreeMap<String, Timestamp>,
    failures: u32,
}

impl Operator {
    /// Snapshots are given up after a minute, as nothing in here is large.
    fn start(world: &Arc<Mutex<World>>, approved: bool) -> Self {
        let line = Arc::new(Line::new(Arc::clone(world)));
        let (tell, told) = mpsc::unbounded_channel();
        let later = ["3.5.34", "3.6.15", "3.7.2"]
            .map(|it| json!({ "name": format!("etcd-wrapper-{it}"), "ref": it }));
        let images = ImageVector::default()
            .overridden_by(ImageVector::parse(&json!({ "images": later })).unwrap());
        let rollout = world.lock().unwrap().rollout.clone();
        let gates = rollout
            .iter()
            .map(|_| ("UpgradeEtcdVersion".to_owned(), true));
        let settings = Settings {
            config: EtcdController {
                workers: 1.try_into().unwrap(),
                auto_reconcile: approved,
                without_token: false,
                thresholds: Thresholds::default(),
                max_upgrades: 1,
                etcd_version: None,
                snapshot_before_hibernation: approved,
            },
            gates: Gates::new(&gates.collect()).unwrap(),
            rollout,
            images: images.clone(),
            namespaces: <_>::default(),
            host_paths: <_>::default(),
            known_clients: false,
            instance: None,
            metrics: <_>::default(),
        };
        let network = Network::Simulated(Members(Arc::clone(world)));
        let client = line::client(&line);
        let releases = Releases::new(&images).unwrap();
        let now = world.lock().unwrap().now;
        let mut context = Context::new(client, settings, releases, network, tell);
        context.limits.snapshot = SignedDuration::from_mins(1);
        Self {
            context: Arc::new(context),
            told,
            line,
            due: ETCDS.map(|(etcd, _)| (etcd.to_owned(), now)).into(),
            failures: 0,
        }
    }

    fn reconcile(&self, etcd: &str) -> Reconciling {
        let (context, named) = (Arc::clone(&self.context), named(etcd));
        Box::pin(async move { reconcile::reconcile(&context, &named).await })
    }
}

fn named(etcd: &str) -> ObjectKey {
    ObjectKey {
        namespace: "n".to_owned(),
        name: etcd.to_owned(),
    }
}

fn seconds(it: u16) -> SignedDuration {
    SignedDuration::from_secs(it.into())
}

struct Simulation {
    world: Arc<Mutex<World>>,
    now: Timestamp,
    operator: Operator,
    /// One that hangs in the middle of a reconcile, until when.
    ghost: Option<(Reconciling, Arc<Line>, Timestamp, u8)>,
    approved: bool,
    /// Until when no watch tells anything.
    deaf: Timestamp,
    /// Since when each Etcd has a quorum, or has none, and the operator could have told.
    quorum: BTreeMap<&'static str, (bool, Timestamp)>,
    reconciles: BTreeMap<String, u32>,
}

impl Simulation {
    /// `approved`: whether the operator follows changes by itself.
    fn new(seed: u64, approved: bool) -> Self {
        static SECRETS: OnceLock<[(&str, Value); 3]> = OnceLock::new();
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        SIMULATED.set(Some(now));
        let mut world = World::new(seed, now);
        for (etcd, replicas) in ETCDS {
            let spec = json!({
                "replicas": replicas, "labels": { "app": "etcd" }, "etcd": { "quota": "8Gi" },
                "backup": { "store": { "provider": "Local", "container": "bucket", "prefix": etcd } },
                "storageCapacity": "16Gi", "upgrade": { "enabled": false },
            });
            let object = json!({
                "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd", "metadata": {}, "spec": spec,
            });
            world
                .server
                .put(("etcds".to_owned(), etcd.to_owned()), object, now);
        }
        for (name, data) in SECRETS.get_or_init(secrets) {
            let secret = json!({ "metadata": {}, "data": data });
            world
                .server
                .put(("secrets".to_owned(), (*name).to_owned()), secret, now);
        }
        let world = Arc::new(Mutex::new(world));
        Self {
            operator: Operator::start(&world, approved),
            world,
            now,
            ghost: None,
            approved,
            deaf: now,
            quorum: BTreeMap::new(),
            reconciles: BTreeMap::new(),
        }
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    fn edit(&self, of: usize, edit: impl FnOnce(&mut Value)) {
        let now = self.now;
        self.world().server.edit("etcds", ETCDS[of].0, now, edit);
    }

    fn delete(&self, kind: &str, name: String) {
        let now = self.now;
        self.world().server.delete(&(kind.to_owned(), name), now);
    }

    fn happens(&mut self, what: What) {
        let now = self.now;
        let etcd = |of: usize| ETCDS[of].0;
        match what {
            What::Upgrade(of, on) => {
                self.edit(of, |it| it["spec"]["upgrade"]["enabled"] = json!(on));
            }
            What::Series(of, minor) => self.edit(of, |it| {
                it["spec"]["upgrade"]["version"] = json!(format!("3.{minor}"));
            }),
            What::Pause(of, on) => self.edit(of, |it| it["spec"]["upgrade"]["paused"] = json!(on)),
            What::Edit(of) => self.edit(of, |it| {
                let other = it["spec"]["etcd"]["quota"] == "8Gi";
                it["spec"]["etcd"]["quota"] = json!(if other { "7Gi" } else { "8Gi" });
            }),
            What::EditWrong(of) => self.edit(of, |it| it["spec"]["etcd"]["quota"] = json!("-1")),
            What::Tls(of) => self.edit(of, |it| {
                let tls = &mut it["spec"]["etcd"]["clientUrlTls"];
                *tls = if tls.is_null() {
                    line::tls()
                } else {
                    Value::Null
                };
            }),
            What::Sleep(of) => self.scale(of, 0),
            What::Wake(of) => self.edit(of, |it| {
                if it["spec"]["replicas"] == 0 {
                    it["spec"]["replicas"] = json!(1);
                }
            }),
            What::Shrink(of) => self.scale(of, 1),
            What::Grow(of) => self.edit(of, |it| it["spec"]["storageCapacity"] = json!("32Gi")),
            What::DeleteSet(of) => self.delete("statefulsets", etcd(of).to_owned()),
            What::DeleteConfig(of) => self.delete("configmaps", format!("{}-config", etcd(of))),
            What::DeletePod(of, member) => self.delete("pods", format!("{}-{member}", etcd(of))),
            What::ChangeImage(of, member) => {
                self.world().change_image(&format!("{}-{member}", etcd(of)));
            }
            What::Fail(of, member) => {
                let until = now + seconds(50);
                self.world().fail(&format!("{}-{member}", etcd(of)), until);
            }
            What::SlowVolumes(long) => self.world().volumes_from = now + seconds(long),
            What::Busy(long) => self.world().snapshots_from = now + seconds(long),
            What::Node(fault) => self.world().node = fault,
            What::Rollout(first, pause) => self.roll_out(first, pause),
            What::Auth => self.world().auth = Some(now),
            What::Deaf(long) => self.deaf = now + seconds(long),
            What::Trouble(many) => self.operator.line.refuse(many),
            What::Die(writes) => self.operator.line.die_after(writes),
            What::Hang(requests, more) => {
                self.operator.line.hang_after(requests);
                // It is known by its line who hangs.
                self.operator.line.goes_on_with(more);
            }
        }
    }

    fn roll_out(&mut self, first: usize, pause: u16) {
        for of in 0..ETCDS.len() {
            self.edit(of, |it| {
                it["spec"]["upgrade"] = json!({});
                it["metadata"]["labels"] = json!({ "first": (of == first).to_string() });
            });
        }
        let waves =
            json!([{ "name": "first", "selector": { "matchLabels": { "first": "true" } } }]);
        self.world().rollout = Some(Policy {
            waves: serde_json::from_value(waves).unwrap(),
            pause: seconds(pause),
            max_failures: Some(1),
            ..Policy::default()
        });
        self.restart();
    }

    /// Asks for so many members, if the API server takes that: not for more while some are leaving. Pods that
    /// stay keep their template.
    fn scale(&self, of: usize, many: u16) {
        let mut scales = false;
        self.edit(of, |it| {
            let conditions = it["status"]["conditions"].as_array();
            let leaving = |it: &Value| it["status"] == "False" && it["reason"] == "ScalingIn";
            let leaving = conditions.is_some_and(|all| all.iter().any(leaving));
            let has = it["spec"]["replicas"].as_u64().unwrap_or_default();
            if !leaving || (1..=has).contains(&many.into()) {
                it["spec"]["replicas"] = json!(many);
                scales = many > 0 && has > 0;
            }
        });
        if scales {
            self.world().older_pods_stay.insert(ETCDS[of].0.to_owned());
        }
    }

    /// All troubles end, and people want what can be.
    fn calm(&mut self) {
        for of in 0..ETCDS.len() {
            self.edit(of, |it| {
                it["spec"]["upgrade"]["paused"] = json!(false);
                if it["spec"]["etcd"]["quota"] == "-1" {
                    it["spec"]["etcd"]["quota"] = json!("8Gi");
                }
                it["metadata"]["annotations"]["druid.gardener.cloud/operation"] =
                    json!("reconcile");
            });
        }
        let mut world = self.world();
        world.auth = None;
        world.node = Node::Well;
        (world.volumes_from, world.snapshots_from) = (self.now, self.now);
        drop(world);
        self.operator.line.calm();
        self.deaf = self.now;
    }

    /// Until the next thing happens, and no later than `until`.
    async fn goes_on(&mut self, until: Timestamp) -> Result<(), String> {
        // What follows from what was written last.
        self.world().goes_on(self.now);
        self.hear();
        let next = self.world().next();
        let due = self.operator.due.values().min().copied();
        let ghost = self.ghost.as_ref().map(|it| it.2);
        let deaf = Some(self.deaf).filter(|it| *it > self.now);
        let next = [next, due, ghost, deaf].into_iter().flatten().min();
        self.now = next.unwrap_or(until).clamp(self.now, until);
        SIMULATED.set(Some(self.now));
        self.world().goes_on(self.now);
        self.hear();
        self.ghost_acts().await;
        let due = self.operator.due.iter().filter(|(_, at)| **at <= self.now);
        let due: Vec<String> = due.map(|(etcd, _)| etcd.clone()).collect();
        for etcd in due {
            self.reconcile(&etcd).await;
        }
        self.check()
    }

    fn hear(&mut self) {
        if self.now < self.deaf {
            return;
        }
        for etcd in std::mem::take(&mut self.world().server.drifted) {
            self.operator.context.in_sync.forget(&named(&etcd));
        }
        let mut heard = std::mem::take(&mut self.world().server.heard);
        if let Some(rollout) = &self.operator.context.rollout {
            let entry = |(name, etcd): (&String, &Value)| {
                (
                    named(name),
                    rollout.entry(&serde_json::from_value(etcd.clone()).unwrap()),
                )
            };
            let fleet = self.world().server.all("etcds").map(entry).collect();
            heard.extend(rollout.advance(&fleet, 1).into_iter().map(|it| it.name));
        }
        while let Ok(named) = self.operator.told.try_recv() {
            heard.insert(named.name);
        }
        for etcd in heard {
            let at = self.now + SignedDuration::from_millis(20);
            let due = self.operator.due.entry(etcd).or_insert(at);
            *due = at.min(*due);
        }
    }

    fn reconciles_of(&self, etcd: &str) -> u32 {
        self.reconciles.get(etcd).copied().unwrap_or_default()
    }

    /// Another operator takes over, and knows nothing.
    fn restart(&mut self) {
        self.operator = Operator::start(&self.world, self.approved);
    }

    async fn reconcile(&mut self, etcd: &str) {
        self.operator.due.remove(etcd);
        *self.reconciles.entry(etcd.to_owned()).or_default() += 1;
        let mut reconciling = self.operator.reconcile(etcd);
        let line = Arc::clone(&self.operator.line);
        let next = tokio::select! {
            biased;
            next = &mut reconciling => next,
            hangs = line.stops() => {
                let more = line.more();
                self.restart();
                if hangs {
                    let until = self.now + SignedDuration::from_secs(15);
                    self.ghost = Some((reconciling, line, until, more));
                }
                return;
            }
        };
        let wait = match next {
            Next::AwaitChange | Next::Gone => return,
            Next::RequeueAfter(wait) => {
                self.operator.failures = 0;
                wait
            }
            Next::Failed => {
                self.operator.failures += 1;
                BACKOFF.delay(self.operator.failures)
            }
        };
        let at = self.now + SignedDuration::try_from(wait).unwrap();
        self.operator.due.insert(etcd.to_owned(), at);
    }

    /// The one that hung wakes up, and does a little before it knows that others have taken over.
    async fn ghost_acts(&mut self) {
        if let Some((reconciling, line, _, more)) = self.ghost.take_if(|it| it.2 <= self.now) {
            line.wake(more);
            tokio::select! {
                biased;
                _ = reconciling => {}
                _ = line.stops() => {}
            }
        }
    }

    fn check(&mut self) -> Result<(), String> {
        let now = self.now;
        // Who is refused tries again later and later.
        let deaf = now < self.deaf || self.operator.failures > 0;
        let mut world = self.world.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(broken) = world.broken.take() {
            return Err(broken);
        }
        for (etcd, _) in ETCDS {
            let set = world.server.get("statefulsets", etcd);
            let sleeps = set.is_none_or(|it| it["spec"]["replicas"] == 0);
            let leads = world.leader(etcd).is_some();
            let since = self.quorum.entry(etcd).or_insert((leads, now));
            if since.0 != leads || deaf || sleeps {
                *since = (leads, now);
            }
            if now.duration_since(since.1) < TOLD {
                continue;
            }
            let object = world.server.get("etcds", etcd).unwrap();
            let conditions = object["status"]["conditions"].as_array();
            let ready = conditions
                .into_iter()
                .flatten()
                .find(|it| it["type"] == "Ready");
            let ready = ready.map(|it| it["status"] == "True");
            if ready != Some(leads) {
                return Err(format!(
                    "{etcd}: quorum {leads}, and told is Ready {ready:?}"
                ));
            }
        }
        Ok(())
    }

    /// What is not as it should be in the end; nothing if all is.
    fn open(&self) -> Option<String> {
        let world = self.world();
        for (etcd, replicas) in ETCDS {
            let object = world.server.get("etcds", etcd)?;
            let status = &object["status"];
            let says = |what: &str| Some(format!("{etcd} {what}: {}", status["lastOperation"]));
            if status["observedGeneration"] != object["metadata"]["generation"] {
                return says("is not followed");
            }
            if status["lastOperation"]["state"] != "Succeeded"
                || status["readyReplicas"] != replicas
            {
                return says("is not whole");
            }
            let wish = &object["spec"]["upgrade"];
            let wanted = wish["version"]
                .as_str()
                .unwrap_or(if wish["enabled"] == false {
                    "3.4"
                } else {
                    "3.5"
                });
            let pods: Vec<_> = (0..replicas).map(|it| format!("{etcd}-{it}")).collect();
            if pods.iter().any(|it| !world.up(it)) {
                return says("has members that are away");
            }
            if pods
                .iter()
                .any(|it| world.members[it].version.minor.to_string() != wanted)
            {
                return says("runs another release");
            }
            let revision =
                world.server.get("statefulsets", etcd)?["status"]["updateRevision"].clone();
            let old = |it: &String| {
                let pod = world.server.get("pods", it);
                pod.is_none_or(|it| {
                    it["metadata"]["labels"]["controller-revision-hash"] != revision
                })
            };
            if pods.iter().any(old) && !world.older_pods_stay.contains(etcd) {
                return says("has pods of an old template");
            }
        }
        None
    }
}

/// How many reconciles it took, or what was broken.
async fn play(seed: u64, events: &[Event]) -> Result<u32, String> {
    let mut it = Simulation::new(seed, !seed.is_multiple_of(3));
    let mut at = it.now + seconds(5);
    for (after, what) in events {
        at += seconds(*after);
        while it.now < at {
            it.goes_on(at).await?;
        }
        it.happens(*what);
    }
    // What is slow may take longer than anybody waits for what is not.
    let slow = |it: &World| it.volumes_from.max(it.snapshots_from);
    let calm = (at + seconds(90)).max(slow(&it.world()) + seconds(30));
    while it.now < calm {
        it.goes_on(calm).await?;
    }
    it.calm();
    let bound = it.now + BOUND;
    while let Some(open) = it.open() {
        for (of, (etcd, replicas)) in ETCDS.into_iter().enumerate() {
            if it
                .world()
                .server
                .get("etcds", etcd)
                .is_some_and(|it| it["spec"]["replicas"] != replicas)
            {
                it.scale(of, replicas);
            }
        }
        if it.now >= bound {
            return Err(format!("it never comes to an end: {open}"));
        }
        it.goes_on(bound).await?;
    }
    // What was gathered is written, and then nothing is.
    let quiet = it.now + seconds(70);
    while it.now < quiet {
        it.goes_on(quiet).await?;
    }
    let writes = it.operator.line.writes();
    let idle = it.now + seconds(600);
    while it.now < idle {
        it.goes_on(idle).await?;
    }
    let more = it.operator.line.writes().split_off(writes.len());
    if !more.is_empty() {
        return Err(format!("nothing changes, and it writes {more:?}"));
    }
    let reads = it.world().reads.clone();
    let deaths = events
        .iter()
        .filter(|(_, it)| matches!(it, What::Die(_) | What::Hang(..)));
    let most = 1 + u32::try_from(deaths.count()).unwrap();
    if let Some((snapshot, _)) = reads.into_iter().find(|(_, times)| *times > most) {
        return Err(format!("{snapshot} is verified again and again"));
    }
    Ok(it.reconciles.values().sum())
}

fn runtime() -> tokio::runtime::Runtime {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().build().unwrap()
}

pub(super) fn rustls_provider() {
    // Another test may have done so.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

fn run(seed: u64, events: &[Event]) -> Result<u32, String> {
    runtime().block_on(play(seed, events))
}

/// The shortest part of the sequence that fails as well, and why.
fn shortest(seed: u64, mut events: Vec<Event>, mut why: String) -> String {
    let mut at = 0;
    while at < events.len() {
        let mut fewer = events.clone();
        let (after, _) = fewer.remove(at);
        // What comes after it comes no earlier.
        if let Some(next) = fewer.get_mut(at) {
            next.0 += after;
        }
        if let Err(still) = run(seed, &fewer) {
            (events, why) = (fewer, still);
        } else {
            at += 1;
        }
    }
    let lines: Vec<_> = events
        .iter()
        .map(|(after, what)| format!("  +{after} s {what:?}"))
        .collect();
    format!("seed {seed}: {why}, after\n{}", lines.join("\n"))
}

fn search(seeds: std::ops::Range<u64>) {
    rustls_provider();
    let began = std::time::Instant::now();
    let next = std::sync::atomic::AtomicU64::new(seeds.start);
    let reconciles = std::sync::atomic::AtomicU64::new(0);
    let order = std::sync::atomic::Ordering::Relaxed;
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, order);
                    if seed >= seeds.end {
                        return;
                    }
                    let events = events(seed);
                    match run(seed, &events) {
                        Ok(took) => drop(reconciles.fetch_add(took.into(), order)),
                        Err(why) => {
                            next.store(seeds.end, order);
                            panic!("{}", shortest(seed, events, why));
                        }
                    }
                }
            });
        }
    });
    let (reconciles, took) = (reconciles.into_inner(), began.elapsed().as_secs_f32());
    println!(
        "{} seeds, {reconciles} reconciles, {took:.1} s",
        seeds.end - seeds.start
    );
}

/// `DRUID_SEEDS=FIRST..END` searches others; with `--release` a seed takes a fraction of the time.
#[test]
fn whatever_happens_the_operator_keeps_its_promises() {
    let asked = std::env::var("DRUID_SEEDS").ok();
    let asked = asked.as_deref().and_then(|it| it.split_once(".."));
    let seeds = asked.map(|(first, end)| first.parse().unwrap()..end.parse().unwrap());
    search(seeds.unwrap_or(0..30));
}
