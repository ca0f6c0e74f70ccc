//! Seeded simulation of the Etcd and task controllers against a fake API server. Faults include lost watches, a crash
//! after any write, conflicts, rejected requests, slow volumes, user edits and deletions at any moment, hibernation and
//! resumption, and two operators during a failover.
//!
//! `server.rs` and `cluster.rs` model the environment, and this module checks the invariants. A failing seed prints a
//! minimized sequence that also fails.
#![allow(clippy::unwrap_used, clippy::panic, reason = "all of it is a test")]

mod cases;
mod cluster;
mod connection;
mod drains;
mod image_faults;
mod network;
mod oracle;
mod outage;
mod overlaps;
mod pod_policies;
mod server;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use druid_api::upgrade_settings::UPGRADE_ANNOTATION;
use druid_common::clock::SIMULATED;
use druid_operator_core::arbiter::Activity;
use druid_operator_core::config::EtcdController;
use druid_operator_core::etcds::Releases;
use druid_operator_core::gates::Gates;
use druid_operator_core::images::ImageVector;
use druid_operator_core::leases::Thresholds;
use druid_operator_core::rollout::Policy;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use self::cluster::Members;
use self::cluster::pod_policy::PodPolicy;
use self::cluster::relay::SidecarFault;
use self::cluster::{FakeCluster, Node};
use self::connection::ApiConnection;
pub(super) use self::connection::secrets;
use self::image_faults::ImageAction;
use super::{Context, Settings, reconcile};
use crate::object_key::ObjectKey;
use crate::ops_task::simulation::TaskController;
use crate::workqueue::{self, BACKOFF, Next};

/// The Etcds and their member counts. Only one upgrade may run at a time.
const ETCDS: [(&str, u16); 2] = [("a", 3), ("b", 1)];
/// The time within which all unblocked work must finish.
const BOUND: SignedDuration = SignedDuration::from_mins(20);
/// The status must report any state that lasts this long.
const STATUS_LAG: SignedDuration = SignedDuration::from_secs(20);

/// The requests of the operator that Gardener's role denies.
const NOT_IN_GARDENER_ROLE: [(Method, &str); 5] = [
    (Method::GET, "endpointslices"),
    (Method::GET, "controllerrevisions"),
    (Method::PATCH, "pods"),
    (Method::PATCH, "persistentvolumeclaims"),
    (Method::DELETE, "persistentvolumeclaims"),
];

const TASK_PREFIX: &str = "task/";

/// A search stops after this many failed seeds.
const ENOUGH_FAILURES: u32 = 5;

thread_local! {
    /// Whether this run prints a trace.
    static TRACES: Cell<bool> = const { Cell::new(false) };
}

fn trace(now: Timestamp, what: std::fmt::Arguments<'_>) {
    if TRACES.get() {
        println!("{} {what}", now.strftime("%M:%S%.3f"));
    }
}

/// A user action or an injected fault.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    /// Requests the next version, or the old one.
    Upgrade(usize, bool),
    /// Requests a minor version.
    Series(usize, u16),
    Pause(usize, bool),
    /// Changes the database quota.
    Edit(usize),
    /// Sets an invalid quota.
    EditWrong(usize),
    Tls(usize),
    Sleep(usize),
    /// Resumes with one member, regardless of the hibernated size.
    Wake(usize),
    /// Scales in to one member.
    Shrink(usize),
    Grow(usize),
    DeleteSet(usize),
    DeleteConfig(usize),
    DeletePod(usize, u16),
    /// Keeps evicting the members of the first Etcd for this many seconds.
    Drain(u16),
    ChangeImage(usize, u16),
    Fail(usize, u16),
    /// Delays volumes for this many seconds.
    SlowVolumes(u16),
    /// Occupies the task queue of every Etcd for this long.
    Busy(u16),
    Task(usize, Activity),
    /// Scales out to five members.
    ScaleOut(usize),
    /// Enables authentication, which blocks upgrades.
    Auth,
    /// Enables the gate with a rollout of two waves, this Etcd first, and this soak time in seconds.
    Rollout(usize, u16),
    /// Blocks in-place restarts.
    Node(Node),
    /// Replaces the policy that denies pods.
    PodPolicy(Option<PodPolicy>),
    /// The watches deliver no events.
    WatchOutage(u16),
    /// The API server rejects this many requests.
    ApiErrors(u8),
    /// The operator crashes after this many writes.
    Die(u8),
    /// The operator stalls after some requests while another takes over, and then sends some more.
    Hang(u8, u8),
    /// etcd-druid's CRDs are installed, or ours again.
    PruneFields(bool),
    /// The operator loses the permissions that Gardener's role lacks.
    GardenerRole,
    /// No direct call reaches a member from now on.
    BlockNetwork,
    /// This member's sidecar misbehaves on relayed calls until all faults end.
    Sidecar(usize, u16, SidecarFault),
    Image(ImageAction),
    /// Two followers of the first Etcd cannot reach each other for this many seconds.
    BreakLink(u16),
}

impl Action {
    fn restarts_operator(self) -> bool {
        matches!(
            self,
            Self::Die(_)
                | Self::Hang(..)
                | Self::Image(ImageAction::Base(_) | ImageAction::Next(_))
        )
    }
}

/// An action and its delay after the previous action, in milliseconds.
type Event = (u32, Action);

/// Starting at this seed, runs use a few kinds of action in quick succession. Drawing from all kinds rarely combines
/// three specific actions, and delays of whole seconds miss short race windows.
const FIRST_FOCUSED: u64 = 10_000;

fn events(seed: u64) -> Vec<Event> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let many = rng.random_range(2..7);
    // Every fourth seed upgrades beyond the version that the feature gate selects.
    let far = seed % 4 == 3;
    let focused = seed >= FIRST_FOCUSED;
    let mut all = vec![(
        1000,
        if far {
            Action::Series(0, 6)
        } else if focused && seed % 4 == 2 {
            Action::Shrink(0)
        } else if seed % 7 == 1 {
            Action::Rollout(0, 10)
        } else {
            Action::Upgrade(0, true)
        },
    )];
    // Half of the seeds force pod replacement for various reasons, and every tenth stalls an image pull.
    let faults = Node::FAULTS.iter().map(|it| it.0);
    let mut faults = faults.chain([Node::StallsPulls]);
    let fault = faults.nth(usize::try_from(seed % 10).unwrap());
    all.extend(fault.map(|it| (0, Action::Node(it))));
    let mut kinds: Vec<u8> = (0..23).collect();
    if focused {
        kinds = kinds.into_iter().sample(&mut rng, 4);
    }
    for _ in 0..many {
        let of = usize::from(rng.random_ratio(1, 4));
        let member = rng.random_range(0..ETCDS[of].1);
        let long = [5, 60, 400][rng.random_range(0..3)];
        let action = match kinds[rng.random_range(0..kinds.len())] {
            0 | 1 | 4 | 13 | 17 if far => Action::Series(of, rng.random_range(4..8)),
            0 | 1 => Action::Upgrade(of, rng.random()),
            2 | 3 => Action::Pause(of, rng.random()),
            4 => Action::Edit(of),
            5 => Action::EditWrong(of),
            6 => Action::Tls(of),
            7 => Action::Sleep(of),
            8 => Action::Wake(of),
            9 => Action::Grow(of),
            10 => Action::DeleteSet(of),
            11 => Action::DeleteConfig(of),
            12 => Action::DeletePod(of, member),
            13 => Action::ChangeImage(of, member),
            14 => Action::Fail(of, member),
            15 => Action::SlowVolumes(long),
            16 => Action::Busy(long),
            17 => Action::Auth,
            18 => Action::WatchOutage(long),
            19 => Action::ApiErrors(rng.random_range(1..20)),
            20 => Action::Die(rng.random_range(1..8)),
            21 => Action::Shrink(of),
            _ => Action::Hang(rng.random_range(1..40), rng.random_range(1..4)),
        };
        let mut after = [0, 1000, 2000, 3000, 30_000][rng.random_range(0..5)];
        if focused && after < 30_000 {
            after = rng.random_range(0..after + 500);
        }
        all.push((after, action));
    }
    add_gardener_conditions(seed, &mut rng, &mut all);
    if seed % 3 == 2 {
        let action = Action::BreakLink([30, 400][rng.random_range(0..2)]);
        all.insert(rng.random_range(0..=all.len()), (0, action));
    }
    all
}

/// These come last in the random sequence, so that a seed keeps its other actions.
fn add_gardener_conditions(seed: u64, rng: &mut SmallRng, all: &mut Vec<Event>) {
    // A rollout needs our CRDs.
    if seed % 5 < 2 && !matches!(all[0].1, Action::Rollout(..)) {
        for action in [Action::PruneFields(true), Action::GardenerRole] {
            let at = if seed.is_multiple_of(5) {
                0
            } else {
                rng.random_range(0..all.len())
            };
            all.insert(at, (0, action));
        }
    }
    if seed % 15 < 4 {
        let at = if seed.is_multiple_of(5) {
            0
        } else {
            rng.random_range(0..all.len())
        };
        all.insert(at, (0, Action::BlockNetwork));
        if seed.is_multiple_of(2) {
            let fault = [SidecarFault::Late, SidecarFault::Replays][rng.random_range(0..2)];
            let action = Action::Sidecar(0, rng.random_range(0..ETCDS[0].1), fault);
            all.insert(rng.random_range(0..=all.len()), (1000, action));
        }
    }
}

/// How the operator is deployed, apart from automatic reconciliation.
#[derive(Clone, Copy, Debug, Default)]
struct Deployment {
    gate: Option<bool>,
    secure_defaults: bool,
    sidecar_image: Option<&'static str>,
    base_image: Option<&'static str>,
    next_image: Option<&'static str>,
}

/// `spec.upgrade` of an Etcd, or the annotation that stands in for it.
fn upgrade_settings(etcd: &Value) -> Value {
    match etcd["metadata"]["annotations"][UPGRADE_ANNOTATION].as_str() {
        Some(text) => serde_json::from_str(text).unwrap(),
        None => etcd["spec"]["upgrade"].clone(),
    }
}

type Reconciling = Pin<Box<dyn Future<Output = Next>>>;

/// One operator process.
struct Operator {
    context: Arc<Context>,
    tasks: TaskController,
    changes: workqueue::Receiver,
    connection: Arc<ApiConnection>,
    /// The next reconcile of each Etcd, and of each task under [`TASK_PREFIX`].
    due: BTreeMap<String, Timestamp>,
    /// The Etcds with a watch event since their last reconcile.
    changed: BTreeSet<String>,
    /// The consecutive failed reconciles of each Etcd that is backing off.
    failures: BTreeMap<String, u32>,
}

impl Operator {
    /// Starts an operator. The snapshot timeout is one minute, because simulated databases are small.
    fn start(cluster: &Arc<Mutex<FakeCluster>>, approved: bool, deployment: Deployment) -> Self {
        let connection = Arc::new(ApiConnection::new(Arc::clone(cluster)));
        let (queue, changes) = workqueue::channel();
        let later = ["3.5.34", "3.6.15", "3.7.2"]
            .map(|it| json!({ "name": format!("etcd-wrapper-{it}"), "ref": it }));
        let replaced = [
            ("etcd-backup-restore", deployment.sidecar_image),
            ("etcd-wrapper", deployment.base_image),
            ("etcd-wrapper-next", deployment.next_image),
        ];
        let replaced = replaced
            .into_iter()
            .filter_map(|(name, it)| Some(json!({ "name": name, "ref": it? })));
        let overrides: Vec<_> = later.into_iter().chain(replaced).collect();
        let images = ImageVector::default()
            .overridden_by(ImageVector::parse(&json!({ "images": overrides })).unwrap());
        let rollout = cluster.lock().unwrap().rollout.clone();
        let host_paths = cluster.lock().unwrap().host_paths.clone();
        let network_policies = cluster.lock().unwrap().network_policies.clone();
        let gate = deployment.gate.or(rollout.as_ref().map(|_| true));
        let gates = gate
            .into_iter()
            .map(|on| ("UpgradeEtcdVersion".to_owned(), on));
        let settings = Settings {
            config: EtcdController {
                workers: 1.try_into().unwrap(),
                auto_reconcile: approved,
                without_token: false,
                thresholds: Thresholds::default(),
                max_upgrades: 1,
                member_start_timeout: SignedDuration::from_mins(2),
                etcd_version: None,
                snapshot_before_hibernation: approved,
                secure_defaults: deployment.secure_defaults,
            },
            verification_schedule: None,
            gates: Gates::new(&gates.collect()).unwrap(),
            rollout,
            images: images.clone(),
            namespaces: <_>::default(),
            host_paths,
            network_policies,
            known_clients: false,
            image_pull_secrets: Vec::new(),
            instance: None,
            metrics: <_>::default(),
            permissions: <_>::default(),
        };
        let network = Box::new(Members(Arc::clone(cluster)));
        let client = connection::client(&connection);
        let releases = Releases::new(&images).unwrap();
        let now = cluster.lock().unwrap().now;
        let mut context = Context::new(client, settings, releases, network, queue);
        context.settings.limits.snapshot = SignedDuration::from_mins(1);
        Self {
            context: Arc::new(context),
            tasks: task_controller(cluster, &connection),
            changes,
            connection,
            due: ETCDS.map(|(etcd, _)| (etcd.to_owned(), now)).into(),
            changed: BTreeSet::new(),
            failures: BTreeMap::new(),
        }
    }

    fn reconcile(&self, etcd: &str) -> Reconciling {
        if let Some(task) = etcd.strip_prefix(TASK_PREFIX) {
            return Box::pin(self.tasks.reconcile(object_key(task)));
        }
        let (context, key) = (Arc::clone(&self.context), object_key(etcd));
        Box::pin(async move { reconcile::reconcile(&context, &key).await })
    }
}

/// The attempts of the previous operator end with its process.
fn task_controller(
    cluster: &Arc<Mutex<FakeCluster>>,
    connection: &Arc<ApiConnection>,
) -> TaskController {
    let cluster = Arc::clone(cluster);
    cluster.lock().unwrap().attempts.clear();
    TaskController::new(
        connection::client(connection),
        move |attempt, completion| {
            cluster.lock().unwrap().start_attempt(attempt, completion);
        },
    )
}

fn object_key(etcd: &str) -> ObjectKey {
    ObjectKey {
        namespace: "n".to_owned(),
        name: etcd.to_owned(),
    }
}

fn seconds(it: u16) -> SignedDuration {
    SignedDuration::from_secs(it.into())
}

struct Simulation {
    cluster: Arc<Mutex<FakeCluster>>,
    now: Timestamp,
    operator: Operator,
    /// An operator that is stalled during a reconcile, and when it resumes.
    old_leader: Option<(Reconciling, Arc<ApiConnection>, Timestamp, u8)>,
    approved: bool,
    deployment: Deployment,
    /// Until when the watches deliver no events.
    watch_outage: Timestamp,
    /// Since when the operator could have reported each Etcd's current quorum state.
    quorum: BTreeMap<&'static str, (bool, Timestamp)>,
    reconciles: BTreeMap<String, u32>,
}

impl Simulation {
    /// `approved` enables automatic reconciliation.
    fn new(seed: u64, approved: bool) -> Self {
        static SECRETS: OnceLock<[(&str, Value); 3]> = OnceLock::new();
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        SIMULATED.set(Some(now));
        let mut cluster = FakeCluster::new(seed, now);
        for (etcd, replicas) in ETCDS {
            let spec = json!({
                "replicas": replicas, "labels": { "app": "etcd" }, "etcd": { "quota": "8Gi" },
                "backup": { "store": { "provider": "Local", "container": "bucket", "prefix": etcd } },
                "storageCapacity": "16Gi", "upgrade": { "enabled": false },
            });
            let object = json!({
                "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd", "metadata": {}, "spec": spec,
            });
            cluster
                .server
                .put(("etcds".to_owned(), etcd.to_owned()), object, now);
        }
        for (name, data) in SECRETS.get_or_init(secrets) {
            let secret = json!({ "metadata": {}, "data": data });
            cluster
                .server
                .put(("secrets".to_owned(), (*name).to_owned()), secret, now);
        }
        let cluster = Arc::new(Mutex::new(cluster));
        Self {
            operator: Operator::start(&cluster, approved, Deployment::default()),
            deployment: Deployment::default(),
            cluster,
            now,
            old_leader: None,
            approved,
            watch_outage: now,
            quorum: BTreeMap::new(),
            reconciles: BTreeMap::new(),
        }
    }

    fn cluster(&self) -> MutexGuard<'_, FakeCluster> {
        self.cluster.lock().unwrap()
    }

    /// Edits an Etcd. Where the CRD prunes `spec.upgrade`, that field goes into the annotation, as the plugin does it.
    fn edit(&self, of: usize, edit: impl FnOnce(&mut Value)) {
        let server = &mut self.cluster().server;
        let prunes = server.prunes;
        server.edit("etcds", ETCDS[of].0, self.now, |it| {
            if !prunes {
                return edit(it);
            }
            it["spec"]["upgrade"] = upgrade_settings(it);
            edit(it);
            let settings = it["spec"]["upgrade"].take();
            if settings.is_object() {
                it["metadata"]["annotations"][UPGRADE_ANNOTATION] = json!(settings.to_string());
            }
        });
    }

    fn delete(&self, kind: &str, name: String) {
        let now = self.now;
        self.cluster().server.delete(&(kind.to_owned(), name), now);
    }

    fn perform(&mut self, action: Action) {
        let now = self.now;
        let etcd = |of: usize| ETCDS[of].0;
        trace(now, format_args!("{action:?}"));
        match action {
            Action::Upgrade(of, on) => {
                self.edit(of, |it| it["spec"]["upgrade"]["enabled"] = json!(on));
            }
            Action::Series(of, minor) => self.edit(of, |it| {
                it["spec"]["upgrade"]["version"] = json!(format!("3.{minor}"));
            }),
            Action::Pause(of, on) => {
                self.edit(of, |it| it["spec"]["upgrade"]["paused"] = json!(on));
            }
            Action::Edit(of) => self.edit(of, |it| {
                let other = it["spec"]["etcd"]["quota"] == "8Gi";
                it["spec"]["etcd"]["quota"] = json!(if other { "9Gi" } else { "8Gi" });
            }),
            Action::EditWrong(of) => self.edit(of, |it| it["spec"]["etcd"]["quota"] = json!("-1")),
            Action::Tls(of) => self.toggle_tls(of),
            Action::Sleep(of) => self.scale(of, 0),
            Action::Wake(of) => {
                let object = self.cluster().server.get("etcds", etcd(of)).cloned();
                if object.is_some_and(|it| it["spec"]["replicas"] == 0) {
                    self.scale(of, 1);
                }
            }
            Action::Shrink(of) => self.scale(of, 1),
            Action::Grow(of) => self.edit(of, |it| it["spec"]["storageCapacity"] = json!("32Gi")),
            Action::DeleteSet(of) => self.delete("statefulsets", etcd(of).to_owned()),
            Action::DeleteConfig(of) => self.delete("configmaps", format!("{}-config", etcd(of))),
            Action::DeletePod(of, member) => self.delete("pods", format!("{}-{member}", etcd(of))),
            Action::Drain(long) => self.cluster().drain.until = now + seconds(long),
            Action::ChangeImage(of, member) => {
                self.cluster()
                    .change_image(&format!("{}-{member}", etcd(of)));
            }
            Action::Fail(of, member) => {
                let pod = format!("{}-{member}", etcd(of));
                self.cluster().fail(&pod, now + seconds(50));
            }
            Action::BreakLink(long) => self.cluster().break_link(etcd(0), now + seconds(long)),
            Action::SlowVolumes(long) => self.cluster().volumes_from = now + seconds(long),
            Action::Busy(long) => self.occupy_task_queues(long),
            Action::Task(of, activity) => drop(self.cluster().create_task(etcd(of), activity)),
            Action::ScaleOut(of) => self.scale(of, 5),
            Action::Node(fault) => self.cluster().node = fault,
            Action::PodPolicy(policy) => self.cluster().pod_policy = policy,
            Action::Rollout(first, pause) => self.roll_out(first, pause),
            Action::Auth => self.cluster().auth = Some(now),
            Action::WatchOutage(long) => self.watch_outage = now + seconds(long),
            Action::ApiErrors(many) => self.operator.connection.refuse(many),
            Action::Die(writes) => self.operator.connection.die_after(writes),
            Action::Hang(requests, more) => {
                self.operator.connection.hang_after(requests);
                // The connection identifies the operator that hangs.
                self.operator.connection.goes_on_with(more);
            }
            Action::Image(action) => self.perform_image_action(action),
            Action::PruneFields(on) => self.install_crds(on),
            Action::GardenerRole => self.cluster().server.denied = NOT_IN_GARDENER_ROLE.into(),
            Action::BlockNetwork => self.cluster().sidecars.network_blocked = true,
            Action::Sidecar(of, member, fault) => {
                let pod = format!("{}-{member}", etcd(of));
                self.cluster().sidecars.faults.insert(pod, fault);
            }
        }
    }

    fn toggle_tls(&self, of: usize) {
        self.edit(of, |it| {
            let tls = &mut it["spec"]["etcd"]["clientUrlTls"];
            *tls = if tls.is_null() {
                connection::tls()
            } else {
                Value::Null
            };
        });
    }

    fn occupy_task_queues(&self, long: u16) {
        self.cluster().tasks_from = self.now + seconds(long);
        for (etcd, _) in ETCDS {
            self.cluster().create_task(etcd, Activity::Snapshot);
        }
    }

    fn install_crds(&self, prunes: bool) {
        self.cluster().server.prunes = prunes;
        for (etcd, _) in ETCDS {
            // Pruning a field changes no generation.
            let server = &mut self.cluster().server;
            let object = server
                .objects
                .get_mut(&("etcds".to_owned(), etcd.to_owned()));
            if let (Some(object), true) = (object, prunes) {
                let settings = object["spec"].as_object_mut().unwrap().remove("upgrade");
                let settings = settings.unwrap_or_else(|| json!({})).to_string();
                object["metadata"]["annotations"][UPGRADE_ANNOTATION] = json!(settings);
            }
            server.edit("etcds", etcd, self.now, |it| {
                it["metadata"]["annotations"]["crds"] = json!(prunes.to_string());
            });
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
        self.cluster().rollout = Some(Policy {
            waves: serde_json::from_value(waves).unwrap(),
            pause: seconds(pause),
            max_failures: Some(1),
            ..Policy::default()
        });
        self.restart();
    }

    /// Sets the replica count, unless that is a scale-out during a scale-in, which the API server rejects. The
    /// remaining pods keep their template.
    fn scale(&self, of: usize, many: u16) {
        // The operator may miss a very short hibernation.
        let set = self
            .cluster()
            .server
            .get("statefulsets", ETCDS[of].0)
            .cloned();
        let runs = set.is_some_and(|it| it["spec"]["replicas"] != 0);
        let mut scales = false;
        self.edit(of, |it| {
            let conditions = it["status"]["conditions"].as_array();
            let leaving = |it: &Value| it["status"] == "False" && it["reason"] == "ScalingIn";
            let leaving = conditions.is_some_and(|all| all.iter().any(leaving));
            let has = it["spec"]["replicas"].as_u64().unwrap_or_default();
            if !leaving || (1..=has).contains(&many.into()) {
                it["spec"]["replicas"] = json!(many);
                scales = many > 0 && (has > 0 || runs);
            }
        });
        if scales {
            self.cluster()
                .older_pods_stay
                .insert(ETCDS[of].0.to_owned());
        }
    }

    /// Returns to the initial replica counts. A hibernated cluster first resumes with all its members.
    fn reset_replicas(&self) {
        let replicas_of =
            |kind, etcd| Some(self.cluster().server.get(kind, etcd)?["spec"]["replicas"].clone());
        for (of, (etcd, mut replicas)) in ETCDS.into_iter().enumerate() {
            if replicas_of("statefulsets", etcd).is_some_and(|it| it == 0) {
                replicas = replicas.max(self.cluster().listed(etcd).len().try_into().unwrap());
            }
            if replicas_of("etcds", etcd).is_some_and(|it| it != replicas) {
                self.scale(of, replicas);
            }
        }
    }

    /// Ends all faults, and makes all specs valid.
    fn end_faults(&mut self) {
        for of in 0..ETCDS.len() {
            self.edit(of, |it| {
                // A canary that stays on an older version stops a rollout until it is excluded.
                let settings = &it["spec"]["upgrade"];
                if settings["enabled"] == false || settings["version"] == "3.4" {
                    it["metadata"]["annotations"]["druid.gardener.cloud/exclude-from-rollout"] =
                        json!("");
                }
                it["spec"]["upgrade"]["paused"] = json!(false);
                if it["spec"]["etcd"]["quota"] == "-1" {
                    it["spec"]["etcd"]["quota"] = json!("8Gi");
                }
                it["metadata"]["annotations"]["druid.gardener.cloud/operation"] =
                    json!("reconcile");
            });
        }
        let mut cluster = self.cluster();
        cluster.auth = None;
        cluster.sidecars.faults.clear();
        cluster.repair_link();
        // A volume that cannot be expanded is an error until the permission is granted.
        cluster
            .server
            .denied
            .retain(|it| it.1 != "persistentvolumeclaims");
        cluster.node = Node::Well;
        cluster.pod_policy = None;
        (cluster.volumes_from, cluster.tasks_from) = (self.now, self.now);
        drop(cluster);
        self.operator.connection.end_faults();
        self.watch_outage = self.now;
    }

    /// Advances the clock to the next event, or to `until` if that is earlier.
    async fn advance(&mut self, until: Timestamp) -> Result<(), String> {
        // Apply the effects of the latest writes first.
        self.cluster().advance(self.now);
        tokio::task::yield_now().await;
        self.deliver_watch_events();
        let next = self.cluster().next();
        let due = self.operator.due.values().min().copied();
        let old_leader = self.old_leader.as_ref().map(|it| it.2);
        let watch_outage = Some(self.watch_outage).filter(|it| *it > self.now);
        let next = [next, due, old_leader, watch_outage]
            .into_iter()
            .flatten()
            .min();
        self.now = next.unwrap_or(until).clamp(self.now, until);
        SIMULATED.set(Some(self.now));
        self.cluster().advance(self.now);
        tokio::task::yield_now().await;
        self.deliver_watch_events();
        self.old_leader_acts().await;
        let due = self.operator.due.iter().filter(|(_, at)| **at <= self.now);
        let due: Vec<String> = due.map(|(etcd, _)| etcd.clone()).collect();
        for etcd in due {
            self.reconcile(&etcd).await;
            // A canceled attempt stops when the runtime gets control.
            tokio::task::yield_now().await;
        }
        self.check()
    }

    fn deliver_watch_events(&mut self) {
        if self.now < self.watch_outage {
            return;
        }
        for etcd in std::mem::take(&mut self.cluster().server.drifted) {
            self.operator.context.in_sync.forget(&object_key(&etcd));
        }
        let mut changed = std::mem::take(&mut self.cluster().server.changed);
        if let Some(rollout) = &self.operator.context.settings.rollout {
            let entry = |(name, etcd): (&String, &Value)| {
                (
                    object_key(name),
                    rollout.entry(&serde_json::from_value(etcd.clone()).unwrap()),
                )
            };
            let fleet = self.cluster().server.all("etcds").map(entry).collect();
            changed.extend(rollout.advance(&fleet, 1).into_iter().map(|it| it.name));
        }
        while let Ok(change) = self.operator.changes.try_recv() {
            changed.insert(change.key.name);
        }
        let cluster = self.cluster.lock().unwrap();
        let tasks = self
            .operator
            .tasks
            .watch(&cluster.server.all("etcdopstasks").collect::<Vec<_>>());
        changed.extend(tasks.iter().map(|it| format!("{TASK_PREFIX}{it}")));
        for etcd in changed {
            self.operator.changed.insert(etcd.clone());
            let at = self.now + SignedDuration::from_millis(20);
            let due = self.operator.due.entry(etcd).or_insert(at);
            *due = at.min(*due);
        }
    }

    fn reconciles_of(&self, etcd: &str) -> u32 {
        self.reconciles.get(etcd).copied().unwrap_or_default()
    }

    /// Fails over to a new operator with empty caches.
    fn restart(&mut self) {
        self.operator = Operator::start(&self.cluster, self.approved, self.deployment);
    }

    /// Returns the renewal time from the Lease watch, or `None` during a watch outage.
    fn renewed(&self, lease: &ObjectKey) -> Option<Timestamp> {
        let cluster = self.cluster();
        let lease = cluster.server.get("leases", &lease.name)?;
        let renewed = lease["spec"]["renewTime"].as_str()?.parse().ok();
        renewed.filter(|_| self.now >= self.watch_outage)
    }

    async fn reconcile(&mut self, etcd: &str) {
        self.operator.due.remove(etcd);
        let (changed, key) = (self.operator.changed.remove(etcd), object_key(etcd));
        let idle = reconcile::stay_idle(&self.operator.context, &key, |it| self.renewed(it));
        if let Some(next) = idle.filter(|_| !changed) {
            return self.requeue(etcd, next);
        }
        *self.reconciles.entry(etcd.to_owned()).or_default() += 1;
        let mut reconciling = self.operator.reconcile(etcd);
        let connection = Arc::clone(&self.operator.connection);
        let next = tokio::select! {
            biased;
            next = &mut reconciling => next,
            hangs = connection.stops() => {
                let more = connection.more();
                self.restart();
                if hangs {
                    let until = self.now + SignedDuration::from_secs(15);
                    self.old_leader = Some((reconciling, connection, until, more));
                }
                return;
            }
        };
        self.requeue(etcd, next);
    }

    fn requeue(&mut self, etcd: &str, next: Next) {
        let wait = match next {
            Next::AwaitChange | Next::Gone => {
                self.operator.failures.remove(etcd);
                return;
            }
            Next::RequeueAfter(wait) => {
                self.operator.failures.remove(etcd);
                wait
            }
            Next::Failed => {
                let failures = self.operator.failures.entry(etcd.to_owned()).or_default();
                *failures += 1;
                BACKOFF.delay(*failures)
            }
        };
        let at = self.now + SignedDuration::try_from(wait).unwrap();
        self.operator.due.insert(etcd.to_owned(), at);
    }

    /// The stalled operator resumes, and acts briefly before it notices the failover.
    async fn old_leader_acts(&mut self) {
        if let Some((reconciling, connection, _, more)) =
            self.old_leader.take_if(|it| it.2 <= self.now)
        {
            connection.wake(more);
            self.cluster().is_former_leader_acting = true;
            tokio::select! {
                biased;
                _ = reconciling => {}
                _ = connection.stops() => {}
            }
            tokio::task::yield_now().await;
            self.cluster().is_former_leader_acting = false;
        }
    }

    fn check(&mut self) -> Result<(), String> {
        let now = self.now;
        // Failed reconciles back off.
        let watch_outage = now < self.watch_outage || !self.operator.failures.is_empty();
        let mut cluster = self.cluster.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(broken) = cluster.broken.take() {
            return Err(broken);
        }
        for (etcd, _) in ETCDS {
            let set = cluster.server.get("statefulsets", etcd);
            let sleeps = set.is_none_or(|it| it["spec"]["replicas"] == 0);
            let leads = cluster.leader(etcd).is_some() && !cluster.endpoints(etcd).is_empty();
            if watch_outage || sleeps {
                self.quorum.remove(etcd);
                continue;
            }
            let since = self.quorum.entry(etcd).or_insert((leads, now));
            if since.0 != leads {
                *since = (leads, now);
            }
            if now.duration_since(since.1) < STATUS_LAG {
                continue;
            }
            let object = cluster.server.get("etcds", etcd).unwrap();
            let conditions = object["status"]["conditions"].as_array();
            let ready = conditions
                .into_iter()
                .flatten()
                .find(|it| it["type"] == "Ready");
            let has_quorum = cluster.leader(etcd).is_some();
            if !has_quorum && now.duration_since(since.1) > outage::REPORTED_WITHIN {
                outage::require_reported(object, now)?;
            }
            let ready = ready.map(|it| it["status"] == "True");
            if ready != Some(leads) {
                return Err(format!(
                    "{etcd}: serving clients is {leads}, but Ready is {ready:?}"
                ));
            }
        }
        Ok(())
    }

    /// Returns how the final state differs from the desired state.
    fn open(&self) -> Option<String> {
        let cluster = self.cluster();
        for (name, task) in cluster.server.all("etcdopstasks") {
            if let None | Some("Pending" | "InProgress") = task["status"]["state"].as_str() {
                return Some(format!("{name} is unfinished: {}", task["status"]));
            }
        }
        for (etcd, replicas) in ETCDS {
            let object = cluster.server.get("etcds", etcd)?;
            let status = &object["status"];
            let says = |action: &str| Some(format!("{etcd} {action}: {}", status["lastOperation"]));
            if status["observedGeneration"] != object["metadata"]["generation"] {
                return says("is not followed");
            }
            if status["lastOperation"]["state"] != "Succeeded"
                || status["readyReplicas"] != replicas
            {
                return says("is not whole");
            }
            let requested = &upgrade_settings(object);
            let wanted =
                requested["version"]
                    .as_str()
                    .unwrap_or(if requested["enabled"] == false {
                        "3.4"
                    } else {
                        "3.5"
                    });
            let pods: Vec<_> = (0..replicas).map(|it| format!("{etcd}-{it}")).collect();
            if pods.iter().any(|it| !cluster.up(it)) {
                return says("has members that are away");
            }
            if pods
                .iter()
                .any(|it| cluster.members[it].version.minor.to_string() != wanted)
            {
                return says("runs another release");
            }
            let revision =
                cluster.server.get("statefulsets", etcd)?["status"]["updateRevision"].clone();
            let old = |it: &String| {
                let pod = cluster.server.get("pods", it);
                pod.is_none_or(|it| {
                    it["metadata"]["labels"]["controller-revision-hash"] != revision
                })
            };
            if pods.iter().any(old) && !cluster.older_pods_stay.contains(etcd) {
                return says("has pods of an old template");
            }
        }
        None
    }
}

/// Returns the number of reconciles, or the violated invariant.
async fn play(seed: u64, events: &[Event]) -> Result<u32, String> {
    let mut it = Simulation::new(seed, !seed.is_multiple_of(3));
    let mut at = it.now + seconds(5);
    for (after, action) in events {
        at += SignedDuration::from_millis((*after).into());
        while it.now < at {
            it.advance(at).await?;
        }
        it.perform(*action);
    }
    // Slow volumes and snapshots may exceed the usual timeout.
    let slow = |it: &FakeCluster| it.volumes_from.max(it.tasks_from);
    let end_faults = (at + seconds(90)).max(slow(&it.cluster()) + seconds(30));
    while it.now < end_faults {
        it.advance(end_faults).await?;
    }
    let has_image_faults = events.iter().any(|it| matches!(it.1, Action::Image(_)));
    if has_image_faults {
        it.apply_remedies();
    }
    it.end_faults();
    let bound = it.now + BOUND;
    while let Some(open) = it.open() {
        it.reset_replicas();
        if it.now >= bound {
            return Err(format!("it never comes to an end: {open}"));
        }
        it.advance(bound).await?;
    }
    // Batched changes are written, and then writes must stop.
    let quiet = it.now + seconds(70);
    while it.now < quiet {
        it.advance(quiet).await?;
    }
    let writes = it.operator.connection.writes();
    for long in [60, 540] {
        let idle = it.now + seconds(long);
        while it.now < idle {
            it.advance(idle).await?;
        }
        // Idle Etcds are not reconciled, but a watch may report an irrelevant change.
        for (etcd, _) in ETCDS {
            it.operator.changed.insert(etcd.to_owned());
            it.reconcile(etcd).await;
        }
    }
    let more = it.operator.connection.writes().split_off(writes.len());
    if !more.is_empty() {
        return Err(format!("nothing changes, and it writes {more:?}"));
    }
    let reads = it.cluster().reads.clone();
    let deaths = events.iter().filter(|(_, it)| it.restarts_operator());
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
    // Another test may have installed the provider already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

fn run(seed: u64, events: &[Event]) -> Result<u32, String> {
    runtime().block_on(play(seed, events))
}

/// Shrinks a failing sequence. Returns the minimal sequence and its failure as text.
fn shortest(seed: u64, mut events: Vec<Event>, mut why: String) -> String {
    let mut at = 0;
    while at < events.len() {
        let mut fewer = events.clone();
        let (after, _) = fewer.remove(at);
        // Preserve the timing of later events.
        if let Some(next) = fewer.get_mut(at) {
            next.0 += after;
        }
        if let Err(still) = run(seed, &fewer) {
            (events, why) = (fewer, still);
        } else {
            at += 1;
        }
    }
    if std::env::var_os("DRUID_TRACE").is_some() {
        TRACES.set(true);
        let _ = run(seed, &events);
        TRACES.set(false);
    }
    let lines: Vec<_> = events
        .iter()
        .map(|(after, action)| format!("  +{after} ms {action:?}"))
        .collect();
    format!("seed {seed}: {why}, after\n{}", lines.join("\n"))
}

/// `DRUID_SEEDS=FIRST..END` replaces the default seeds.
fn seeds(default: std::ops::Range<u64>) -> std::ops::Range<u64> {
    let asked = std::env::var("DRUID_SEEDS").ok();
    let asked = asked.as_deref().and_then(|it| it.split_once(".."));
    asked.map_or(default, |(first, end)| {
        first.parse().unwrap()..end.parse().unwrap()
    })
}

/// `DRUID_TRACE=1` prints every write of the operator in the shortest sequence of a failed seed.
fn search(default_seeds: std::ops::Range<u64>, events: fn(u64) -> Vec<Event>) {
    let seeds = seeds(default_seeds);
    rustls_provider();
    let began = std::time::Instant::now();
    let next = std::sync::atomic::AtomicU64::new(seeds.start);
    let reconciles = std::sync::atomic::AtomicU64::new(0);
    let failed = std::sync::atomic::AtomicU32::new(0);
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
                            println!("{}", shortest(seed, events, why));
                            if failed.fetch_add(1, order) + 1 >= ENOUGH_FAILURES {
                                next.store(seeds.end, order);
                            }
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
    assert_eq!(failed.into_inner(), 0, "seeds have failed");
}

#[test]
fn whatever_happens_the_operator_keeps_its_promises() {
    search(0..12, events);
}

#[test]
#[ignore = "slow: simulates 18 random sequences of actions and faults beyond the 12 that CI runs"]
fn the_operator_keeps_its_promises_with_more_seeds() {
    search(12..30, events);
}
