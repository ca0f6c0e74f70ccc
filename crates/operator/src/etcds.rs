//! The Etcd controller. Start reading at `reconcile.rs`: observe, plan, act, report.
//!
//! The watches (`watches.rs`) cache only enough of each object to detect that its Etcd needs a reconcile. A reconcile
//! queries the API server and the members directly. An idle Etcd causes no requests.

#![expect(
    clippy::large_futures,
    reason = "a reconcile is boxed once, and a test limits its size"
)]

mod act;
mod apis;
mod cache;
mod desired;
mod error;
mod evictions;
mod in_sync;
mod member_access;
mod members;
mod observe;
mod plan;
mod reconcile;
mod report;
#[cfg(test)]
mod simulation;
mod state;
mod steps;
mod watches;
mod writer;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use druid_operator_core::config::EtcdController;
use druid_operator_core::etcds::risks::SeenNodes;
use druid_operator_core::etcds::{Releases, UpgradeProgress, UpgradeSlots};
use druid_operator_core::gates::Gates;
use druid_operator_core::images::ImageVector;
use druid_operator_core::render::{
    HostPaths, NetworkPolicies, Release, Settings as RenderSettings,
};
use druid_operator_core::rollout::{Policy, Target, Turn};
use druid_upgrade::Limits;
use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::Client;

pub(super) use apis::{Apis, warning};
pub(super) use member_access::replacement::ReplacementSurvey;
pub(super) use member_access::{Cluster, Survivors};
pub(crate) use report::metrics::Counts;

use crate::object_key::ObjectKey;
use crate::permissions::Permissions;
use crate::store::{Namespaces, Store};
use crate::workqueue::{self, Urgency};
use cache::ReconcileCache;
use in_sync::InSync;
use members::network::{Network, PodNetwork};
use plan::rollout::Rollout;
use watches::{WatchedEtcd, WatchedTask};

/// The source of Events. etcd-druid uses the same name.
const CONTROLLER: &str = "etcd-controller";
/// A reconcile mostly waits for responses, so the controller uses at least this many workers.
const MIN_WORKERS: usize = 16;
/// The longest time that the other watches wait for the initial list of Etcds. A forbidden namespace must not block the
/// other namespaces.
const HEAD_START: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) config: EtcdController,
    /// The schedule of restore tests for Etcds that specify none.
    pub(crate) verification_schedule: Option<String>,
    /// The order of upgrades.
    pub(crate) rollout: Option<Policy>,
    pub(crate) gates: Gates,
    pub(crate) images: ImageVector,
    pub(crate) namespaces: Namespaces,
    /// The host paths that Local backup stores may use.
    pub(crate) host_paths: HostPaths,
    pub(crate) network_policies: NetworkPolicies,
    /// Whether sidecars require a client certificate for on-demand snapshots.
    pub(crate) known_clients: bool,
    /// Registry credentials for all pods.
    pub(crate) image_pull_secrets: Vec<LocalObjectReference>,
    /// The pod name, which Events carry as their reporting instance.
    pub(crate) instance: Option<String>,
    pub(crate) metrics: Counts,
    /// The required RBAC permissions that the operator lacks.
    pub(crate) permissions: Permissions,
}

/// The operator's configuration and permissions, and the rollout schedule. Unlike [`Context`], this has no client, so
/// planning can use it.
struct ControllerSettings {
    config: EtcdController,
    gates: Gates,
    releases: Releases,
    render: RenderSettings,
    namespaces: Namespaces,
    host_paths: HostPaths,
    network_policies: NetworkPolicies,
    permissions: Permissions,
    /// The timeouts and retry limits of an upgrade.
    limits: Limits,
    rollout: Option<Rollout>,
    verification_schedule: Option<String>,
}

/// The clients and the state that all reconciles share.
struct Context {
    settings: ControllerSettings,
    apis: Apis,
    network: Box<dyn Network>,
    metrics: Counts,
    caches: Mutex<HashMap<ObjectKey, Box<ReconcileCache>>>,
    in_sync: InSync,
    /// Limits the number of concurrent version changes.
    upgrade_slots: Mutex<UpgradeSlots<ObjectKey>>,
    /// Queues a reconcile.
    queue: workqueue::Sender,
    /// Whether the Etcd CRD pruned the mirror of the operator's state from the last status that was written.
    status_is_pruned: AtomicBool,
    seen_nodes: Mutex<SeenNodes>,
    /// Set once the tasks are watched.
    tasks: OnceLock<Store<WatchedTask>>,
}

impl Context {
    fn new(
        client: Client,
        settings: Settings,
        releases: Releases,
        network: Box<dyn Network>,
        queue: workqueue::Sender,
    ) -> Self {
        let max_upgrades = usize::try_from(settings.config.max_upgrades).unwrap_or(usize::MAX);
        let version = |release| releases.of(release).0;
        let target = Target {
            series: settings
                .config
                .etcd_version
                .and_then(|it| releases.latest(it))
                .map(version),
            gate: settings
                .gates
                .release(None)
                .filter(|it| *it == Release::Next)
                .map(version),
            auto_reconcile: settings.config.auto_reconcile,
        };
        let controller_settings = ControllerSettings {
            rollout: settings.rollout.map(|it| Rollout::new(it, target)),
            config: settings.config,
            gates: settings.gates,
            releases,
            render: RenderSettings {
                automount_service_account_token: !settings.config.without_token,
                known_clients: settings.known_clients,
                image_pull_secrets: settings.image_pull_secrets,
                ..RenderSettings::default()
            },
            namespaces: settings.namespaces,
            host_paths: settings.host_paths,
            network_policies: settings.network_policies,
            permissions: settings.permissions,
            limits: Limits {
                member: settings.config.member_start_timeout,
                ..Limits::default()
            },
            verification_schedule: settings.verification_schedule,
        };

        Self {
            settings: controller_settings,
            apis: Apis::new(client, CONTROLLER, settings.instance),
            network,
            metrics: settings.metrics,
            caches: Mutex::default(),
            in_sync: InSync::default(),
            upgrade_slots: Mutex::new(UpgradeSlots::new(max_upgrades)),
            queue,
            status_is_pruned: AtomicBool::new(false),
            seen_nodes: Mutex::default(),
            tasks: OnceLock::new(),
        }
    }

    /// Takes the cache of an Etcd for one reconcile. The placeholder left behind reveals a reconcile that panicked
    /// before [`Self::store_cache`].
    fn take_cache(&self, key: &ObjectKey) -> Box<ReconcileCache> {
        let mut unfinished = Box::<ReconcileCache>::default();
        unfinished.unfinished = true;
        let mut caches = self.caches.lock().unwrap_or_else(PoisonError::into_inner);
        caches.insert(key.clone(), unfinished).unwrap_or_default()
    }

    fn store_cache(&self, key: &ObjectKey, mut cache: Box<ReconcileCache>) {
        cache.unfinished = false;
        let mut caches = self.caches.lock().unwrap_or_else(PoisonError::into_inner);
        caches.insert(key.clone(), cache);
    }

    /// Returns the idle state, if the last reconcile found nothing to do and none is running.
    fn idle(&self, key: &ObjectKey) -> Option<cache::Idle> {
        let caches = self.caches.lock().unwrap_or_else(PoisonError::into_inner);
        caches.get(key).and_then(|it| it.idle.clone())
    }

    fn forget(&self, key: &ObjectKey) {
        let mut caches = self.caches.lock().unwrap_or_else(PoisonError::into_inner);
        caches.remove(key);
        drop(caches);
        self.in_sync.forget(key);
        self.metrics.forget(key);
        self.release_upgrade_slot(key);
    }

    fn status_is_pruned(&self) -> bool {
        self.status_is_pruned.load(Ordering::Relaxed)
    }

    /// Returns whether this Etcd may change its version now. Otherwise the Etcd is queued for a slot.
    fn acquire_upgrade_slot(&self, key: &ObjectKey, begun: UpgradeProgress) -> bool {
        let mut upgrade_slots = self
            .upgrade_slots
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        upgrade_slots.acquire(key, begun)
    }

    /// Releases this Etcd's slot, and triggers a reconcile of the next Etcd in the queue.
    fn release_upgrade_slot(&self, key: &ObjectKey) {
        let mut upgrade_slots = self
            .upgrade_slots
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(next) = upgrade_slots.release(key) {
            self.queue.changed(next);
        }
    }
}

/// Runs the controller until `shutdown` completes. The next leader resumes any work in progress.
///
/// Logs an error and returns at once if the image vector is incomplete.
pub(crate) async fn run(
    client: Client,
    settings: Settings,
    (queue, changes): (workqueue::Sender, workqueue::Receiver),
    shutdown: impl Future<Output = ()> + Send,
) {
    let releases = match Releases::new(&settings.images) {
        Ok(releases) => releases,
        Err(error) => {
            tracing::error!(%error, "cannot start the Etcd controller");
            return;
        }
    };
    let context = Context::new(client, settings, releases, Box::new(PodNetwork), queue);
    tokio::select! {
        () = reconcile_all(Arc::new(context), changes) => {}
        () = shutdown => {}
    }
}

/// Starts the watches and reconciles every Etcd that changes.
async fn reconcile_all(context: Arc<Context>, changes: workqueue::Receiver) {
    let etcds = watches::watch_etcds(&context);
    let leases = Arc::new(OnceLock::new());
    let watch_children = async {
        // Reconciles can start once the Etcds are listed. Listing a dozen objects per Etcd would delay that.
        let _ = tokio::time::timeout(HEAD_START, etcds.listed()).await;
        leases.get_or_init(|| watches::watch_children(&context));
        std::future::pending::<()>().await;
    };
    let workers = usize::try_from(context.settings.config.workers.get()).unwrap_or(MIN_WORKERS);
    let urgency = |key: &ObjectKey| {
        let is_due = context
            .settings
            .rollout
            .as_ref()
            .is_some_and(|it| it.turn(key) != Turn::Later);
        let urgency = etcds.get(key).map_or(Urgency::Routine, |it| it.urgency);
        if is_due {
            urgency.min(Urgency::Awaited)
        } else {
            urgency
        }
    };
    let reconcile = |key: ObjectKey, changed: bool| {
        let (context, leases) = (Arc::clone(&context), Arc::clone(&leases));
        async move {
            let leases = leases.get().filter(|_| !changed);
            let idle = leases.and_then(|leases| {
                reconcile::stay_idle(&context, &key, |it| leases.get(it)?.renewed)
            });
            match idle {
                Some(next) => next,
                // The future of a reconcile is large, and the check of an idle Etcd should not allocate it.
                None => Box::pin(reconcile::reconcile(&context, &key)).await,
            }
        }
    };
    tokio::select! {
        () = workqueue::run(changes, workers.max(MIN_WORKERS), urgency, reconcile) => {}
        () = roll_out(&context, &etcds) => {}
        () = report_permissions(&context, &etcds) => {}
        () = watch_children => {}
    }
}

/// Reconciles every Etcd when the missing permissions change, so that its status names them.
async fn report_permissions(context: &Context, etcds: &Store<WatchedEtcd>) {
    let mut changes = context.settings.permissions.changes();
    // The context holds a sender, so the channel stays open.
    while changes.changed().await.is_ok() {
        for key in etcds.all(|_| Some(())).unwrap_or_default().into_keys() {
            context.queue.changed(key);
        }
    }
}

/// Advances the rollout every second, and queues each Etcd whose turn has changed.
async fn roll_out(context: &Context, etcds: &Store<WatchedEtcd>) {
    let Some(rollout) = &context.settings.rollout else {
        return std::future::pending().await;
    };
    loop {
        if let Some(fleet) = etcds.all(|it| it.entry.clone()) {
            for key in rollout.advance(&fleet, context.settings.config.max_upgrades) {
                context.queue.changed(key);
            }
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
