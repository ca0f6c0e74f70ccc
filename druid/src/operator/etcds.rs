//! The controller of Etcds. `reconcile.rs` is the page: observe, decide, act, report.
//!
//! Watches keep of every object only what says whether its Etcd has to be reconciled
//! (`watches.rs`); a reconcile asks the API server and the members themselves. An Etcd that does
//! not change costs no request.

mod apis;
mod cache;
mod children;
mod claims;
mod cluster_objects;
mod disruption_budget;
mod hibernation;
mod images;
mod in_sync;
mod invalid_spec;
mod member_access;
mod members;
mod metrics;
mod network;
mod observed;
mod platform;
mod progress;
mod readiness_update;
mod reconcile;
mod release;
mod removal;
mod report;
mod requeue;
mod restart;
mod roll;
mod rollout;
mod scale_in;
mod scale_out;
mod sidecar;
#[cfg(test)]
mod simulation;
mod source;
mod state;
mod sync;
mod wal_replay;
mod watches;
mod write_gap;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use druid_core::operator::config::EtcdController;
use druid_core::operator::etcds::{Releases, UpgradeProgress, UpgradeSlots};
use druid_core::operator::gates::Gates;
use druid_core::operator::images::ImageVector;
use druid_core::operator::render::{HostPaths, Release, Settings as RenderSettings};
use druid_core::operator::rollout::{Policy, Target, Turn};
use druid_core::upgrade::Limits;
use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::Client;

pub(super) use apis::{Apis, changes, warning};
pub(super) use member_access::{Cluster, Survivors};
pub(crate) use metrics::Counts;

use crate::operator::object_key::ObjectKey;
use crate::operator::permissions::Permissions;
use crate::operator::store::{Namespaces, Store};
use crate::operator::workqueue::{self, Urgency};
use cache::ReconcileCache;
use in_sync::InSync;
use network::Network;
use rollout::Rollout;
use watches::WatchedEtcd;

/// Who reports, as etcd-druid names itself.
const CONTROLLER: &str = "etcd-controller";
/// So many are reconciled at once at the least: a reconcile waits for answers most of the time.
const AT_ONCE: usize = 16;
/// For so long at most the Etcds are listed alone. One namespace that is forbidden must not hold up the others.
const HEAD_START: Duration = Duration::from_secs(15);

/// How the controller runs.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// As the operator is configured.
    pub(crate) config: EtcdController,
    /// The order of upgrades.
    pub(crate) rollout: Option<Policy>,
    /// The feature gates.
    pub(crate) gates: Gates,
    /// Which images are run.
    pub(crate) images: ImageVector,
    /// Where Etcds are worked on.
    pub(crate) namespaces: Namespaces,
    /// Where on nodes Local stores may be.
    pub(crate) host_paths: HostPaths,
    /// Whether sidecars take snapshots on demand only for clients that they know.
    pub(crate) known_clients: bool,
    /// Registry credentials for all pods.
    pub(crate) image_pull_secrets: Vec<LocalObjectReference>,
    /// Who reports, in Events: the name of the pod.
    pub(crate) instance: Option<String>,
    /// Counts for `/metrics`.
    pub(crate) metrics: Counts,
    /// The required RBAC permissions that the operator lacks.
    pub(crate) permissions: Permissions,
}

/// What every reconcile has in common.
struct Context {
    apis: Apis,
    config: EtcdController,
    gates: Gates,
    releases: Releases,
    render: RenderSettings,
    namespaces: Namespaces,
    host_paths: HostPaths,
    metrics: Counts,
    permissions: Permissions,
    caches: Mutex<HashMap<ObjectKey, Box<ReconcileCache>>>,
    in_sync: InSync,
    network: Network,
    /// How long an upgrade may take for what it does.
    limits: Limits,
    /// Whose release is being changed: as many at once as the configuration says.
    rolling: Mutex<UpgradeSlots<ObjectKey>>,
    rollout: Option<Rollout>,
    /// Queues a reconcile.
    queue: workqueue::Sender,
    /// Whether the Etcd CRD pruned the mirror of the operator's state from the last status that was written.
    status_is_pruned: AtomicBool,
}

impl Context {
    fn new(
        client: Client,
        settings: Settings,
        releases: Releases,
        network: Network,
        queue: workqueue::Sender,
    ) -> Self {
        let most = usize::try_from(settings.config.max_upgrades).unwrap_or(usize::MAX);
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
        Self {
            rollout: settings.rollout.map(|it| Rollout::new(it, target)),
            apis: Apis::new(client, CONTROLLER, settings.instance.clone()),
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
            metrics: settings.metrics,
            permissions: settings.permissions,
            caches: Mutex::default(),
            in_sync: InSync::default(),
            network,
            limits: Limits {
                member: settings.config.member_start_timeout,
                ..Limits::default()
            },
            rolling: Mutex::new(UpgradeSlots::new(most)),
            queue,
            status_is_pruned: AtomicBool::new(false),
        }
    }

    /// What was remembered of an Etcd. It is with its reconcile, until it is kept again.
    fn cache(&self, key: &ObjectKey) -> Box<ReconcileCache> {
        let mut unfinished = Box::<ReconcileCache>::default();
        unfinished.unfinished = true;
        let mut caches = self.caches.lock().unwrap_or_else(PoisonError::into_inner);
        caches.insert(key.clone(), unfinished).unwrap_or_default()
    }

    fn keep(&self, key: &ObjectKey, mut cache: Box<ReconcileCache>) {
        cache.unfinished = false;
        let mut caches = self.caches.lock().unwrap_or_else(PoisonError::into_inner);
        caches.insert(key.clone(), cache);
    }

    /// Set if all was well with an Etcd that is not being reconciled.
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
        self.leave(key);
    }

    fn status_is_pruned(&self) -> bool {
        self.status_is_pruned.load(Ordering::Relaxed)
    }

    /// Whether the release of this Etcd may be changed now.
    fn enter(&self, key: &ObjectKey, begun: UpgradeProgress) -> bool {
        let mut rolling = self.rolling.lock().unwrap_or_else(PoisonError::into_inner);
        rolling.enter(key, begun)
    }

    /// It does not move: who waits for its slot is woken.
    fn leave(&self, key: &ObjectKey) {
        let mut rolling = self.rolling.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(next) = rolling.leave(key) {
            self.queue.changed(next);
        }
    }
}

/// Runs until `shutdown` is. What is under way then is taken up by whoever runs next.
///
/// # Errors
/// If the images of a release are not known.
pub(crate) async fn run(
    client: Client,
    settings: Settings,
    shutdown: impl Future<Output = ()> + Send,
) {
    let releases = match Releases::new(&settings.images) {
        Ok(releases) => releases,
        Err(error) => {
            tracing::error!(%error, "no Etcd is looked at");
            return;
        }
    };
    let (queue, changes) = workqueue::channel();
    let context = Context::new(client, settings, releases, Network::Real, queue);
    tokio::select! {
        () = reconcile_all(Arc::new(context), changes) => {}
        () = shutdown => {}
    }
}

/// Reconciles whatever has changed, for ever.
async fn reconcile_all(context: Arc<Context>, changes: workqueue::Receiver) {
    let etcds = watches::watch_etcds(&context);
    let leases = Arc::new(OnceLock::new());
    let watch_children = async {
        // To act takes no more than the Etcds. All else is a dozen times as much to list, and would delay that.
        let _ = tokio::time::timeout(HEAD_START, etcds.listed()).await;
        leases.get_or_init(|| watches::watch_children(&context));
        std::future::pending::<()>().await;
    };
    let most = usize::try_from(context.config.workers.get()).unwrap_or(AT_ONCE);
    let urgency = |key: &ObjectKey| {
        let is_due = context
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
                requeue::stay_idle(&context, &key, |it| leases.get(it)?.renewed)
            });
            match idle {
                Some(next) => next,
                None => Box::pin(reconcile::reconcile(&context, &key)).await,
            }
        }
    };
    tokio::select! {
        () = workqueue::run(changes, most.max(AT_ONCE), urgency, reconcile) => {}
        () = roll_out(&context, &etcds) => {}
        () = report_permissions(&context, &etcds) => {}
        () = watch_children => {}
    }
}

/// Reconciles every Etcd when the missing permissions change, so that its status names them.
async fn report_permissions(context: &Context, etcds: &Store<WatchedEtcd>) {
    let mut changes = context.permissions.changes();
    // The context holds a sender, so the channel stays open.
    while changes.changed().await.is_ok() {
        for key in etcds.all(|_| Some(())).unwrap_or_default().into_keys() {
            context.queue.changed(key);
        }
    }
}

/// Wakes the Etcds whose turn in the rollout has changed, for ever.
async fn roll_out(context: &Context, etcds: &Store<WatchedEtcd>) {
    let Some(rollout) = &context.rollout else {
        return std::future::pending().await;
    };
    loop {
        if let Some(fleet) = etcds.all(|it| it.entry.clone()) {
            for key in rollout.advance(&fleet, context.config.max_upgrades) {
                context.queue.changed(key);
            }
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
