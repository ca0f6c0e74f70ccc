//! Creates and patches the Etcds, and watches their status.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use druid_api::conditions::{Kind, find};
use druid_api::{Etcd, EtcdSpec};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, watcher};
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};

use super::{AT_ONCE, Clusters, FleetError};

/// The number of Etcds per namespace.
const PER_NAMESPACE: usize = 10;
/// A wait fails after this long without progress.
const STALLED: Duration = Duration::from_mins(5);
/// How often progress is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub(crate) struct FleetSize {
    pub(crate) etcds: usize,
    pub(crate) members: usize,
}

impl FleetSize {
    /// Returns the rollout waves, selected by the `wave` label: 1%, 9% and the remainder.
    pub(crate) fn waves(self) -> [(&'static str, Range<usize>); 3] {
        let canaries = self.etcds.div_ceil(100);
        let early = self.etcds.div_ceil(10).max(2 * canaries);
        [
            ("canary", 0..canaries),
            ("early", canaries..early),
            ("late", early..self.etcds),
        ]
    }
}

pub(super) fn namespace(number: usize) -> String {
    format!("n{}", number / PER_NAMESPACE)
}

/// Returns the number of the Etcd with this name.
pub(super) fn number(name: &str) -> Option<usize> {
    name.strip_prefix('e')?.parse().ok()
}

/// A summary of an Etcd's status.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reported {
    pub(crate) has_stateful_set: bool,
    pub(crate) all_ready: bool,
    /// The description of the last operation.
    pub(crate) operation: String,
    /// Whether the Etcd is waiting for its turn in a rollout.
    pub(crate) pending: bool,
    pub(crate) upgrade_phase: String,
}

impl Reported {
    fn of(etcd: &Etcd) -> Option<Self> {
        let status = etcd.status.as_ref()?;
        let upgrade = status.upgrade.as_ref();
        let operation = status.last_operation.as_ref();
        Some(Self {
            has_stateful_set: status.etcd.is_some(),
            all_ready: find(status, Kind::AllMembersReady).is_some_and(|it| it.status == "True"),
            operation: operation.map_or_else(String::new, |it| it.description.clone()),
            pending: upgrade.is_some_and(|it| it.pending_version.is_some()),
            upgrade_phase: upgrade.and_then(|it| it.phase.clone()).unwrap_or_default(),
        })
    }
}

/// All Etcds, by number.
pub(crate) struct Etcds {
    client: Client,
    pub(crate) size: FleetSize,
    reported: Arc<Mutex<Vec<Reported>>>,
}

impl Etcds {
    /// Creates the namespaces and starts the watch.
    pub(super) async fn watch(client: Client, size: FleetSize) -> Result<Self, FleetError> {
        let namespaces: &Api<Namespace> = &Api::all(client.clone());
        each((0..size.etcds).step_by(PER_NAMESPACE), async |number| {
            let mut object = Namespace::default();
            object.metadata.name = Some(namespace(number));
            namespaces.create(&PostParams::default(), &object).await?;
            Ok(())
        })
        .await?;
        let reported = Arc::new(Mutex::new(vec![Reported::default(); size.etcds]));
        let all = Arc::clone(&reported);
        let events = watcher(Api::<Etcd>::all(client.clone()), watcher::Config::default());
        let changed = events.default_backoff().applied_objects();
        tokio::spawn(changed.for_each(move |etcd| {
            let read = |etcd: Etcd| number(&etcd.name_any()).zip(Reported::of(&etcd));
            if let Some((number, reported)) = etcd.ok().and_then(read) {
                all.lock().unwrap_or_else(PoisonError::into_inner)[number] = reported;
            }
            async {}
        }));
        Ok(Self {
            client,
            size,
            reported,
        })
    }

    pub(in crate::bench) fn object(&self, number: usize) -> Result<Etcd, FleetError> {
        let name = format!("e{number}");
        let spec: EtcdSpec = serde_json::from_value(json!({
            "replicas": self.size.members, "labels": { "app": "bench" }, "etcd": {},
            "backup": { "store": { "provider": "Local", "container": "backups", "prefix": name } },
        }))?;
        let mut etcd = Etcd::new(&name, spec);
        etcd.metadata.namespace = Some(namespace(number));
        let waves = self.size.waves().into_iter();
        let its = waves.filter(|(_, all)| all.contains(&number));
        let label = its.map(|(wave, _)| ("wave".to_owned(), wave.to_owned()));
        etcd.labels_mut().extend(label);
        Ok(etcd)
    }

    fn api(&self, number: usize) -> Api<Etcd> {
        Api::namespaced(self.client.clone(), &namespace(number))
    }

    pub(in crate::bench) async fn create(&self, which: Range<usize>) -> Result<(), FleetError> {
        each(which, async |number| {
            let (api, etcd) = (self.api(number), self.object(number)?);
            api.create(&PostParams::default(), &etcd).await?;
            Ok(())
        })
        .await
    }

    /// Applies a merge patch to each of the given Etcds.
    pub(in crate::bench) async fn patch(
        &self,
        which: impl IntoIterator<Item = usize>,
        patch: &Value,
    ) -> Result<(), FleetError> {
        each(which, async |number| {
            let (name, params) = (format!("e{number}"), PatchParams::default());
            let api = self.api(number);
            api.patch(&name, &params, &Patch::Merge(patch)).await?;
            Ok(())
        })
        .await
    }

    /// Returns the numbers of the Etcds that match a predicate.
    pub(crate) fn those(&self, holds: impl Fn(usize, &Reported) -> bool) -> Vec<usize> {
        let all = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        (0..all.len()).filter(|it| holds(*it, &all[*it])).collect()
    }

    /// Waits until `all` Etcds match a predicate.
    pub(in crate::bench) async fn until(
        &self,
        clusters: &Clusters,
        (all, what): (usize, &'static str),
        holds: impl Fn(usize, &Reported) -> bool,
    ) -> Result<(), FleetError> {
        let began = Instant::now();
        let (mut most, mut moved, mut told) = (0, began, began);
        loop {
            clusters.check()?;
            let done = self.those(&holds).len();
            if done >= all || told.elapsed() > PROGRESS_INTERVAL {
                let seconds = began.elapsed().as_secs();
                println!("{done} of {all} Etcds are {what} after {seconds} s");
                told = Instant::now();
            }
            if done >= all {
                return Ok(());
            } else if done > most {
                (most, moved) = (done, Instant::now());
            } else if moved.elapsed() > STALLED {
                let seconds = STALLED.as_secs();
                return Err(FleetError::Stalled {
                    what,
                    done,
                    all,
                    seconds,
                });
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    }
}

async fn each(
    numbers: impl IntoIterator<Item = usize>,
    work: impl AsyncFn(usize) -> Result<(), FleetError>,
) -> Result<(), FleetError> {
    let all = stream::iter(numbers).map(Ok);
    all.try_for_each_concurrent(AT_ONCE, |it| work(it)).await
}
