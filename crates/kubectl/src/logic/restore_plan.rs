//! `kubectl druid restore-plan`: shows what a restore from the current backup would recover.
//!
//! The leader's sidecar lists the backup store, and any sidecar runs a test restore, whose result is compared with the
//! quota and the volumes. If no sidecar can be queried, the snapshot Leases provide only the last revision that was
//! backed up.

mod estimate;
mod page;

use std::collections::BTreeMap;

use druid_api::{Etcd, Time};
use druid_backup_core::Hole;
use druid_operator_core::ops_task::{Covered, Latest, Link, NotRestorable};
use druid_operator_core::render::{Cloud, Provider, Spec};
use druid_operator_core::status::Lookup;
use druid_sidecar_core::recovery::test_restore::{Capacity, RestoreSize, Tested};
use druid_upgrade::etcd::cluster::{Answered, ClusterState};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use serde::Serialize;

use crate::logic::EtcdObject;
use crate::logic::doctor::Act;
use crate::logic::doctor::backups::{covered_revision, identity, lease, store};
use crate::logic::doctor::remedy::{only, run};
use crate::logic::etcd_object::is_hibernated;
pub use estimate::Estimate;

#[derive(Clone, Debug)]
pub struct RestorePlanInputs {
    pub etcd: EtcdObject,
    pub leases: Lookup<Vec<Lease>>,
    pub pods: Lookup<Vec<Pod>>,
    pub sidecar: StoreReport,
    pub check: RestoreCheck,
    /// The responses of the members that could be queried.
    pub live: Option<ClusterState>,
}

/// The checks with which a task would admit the restore.
#[derive(Clone, Debug, Default)]
pub struct RestoreCheck {
    /// `None` if no test restore ran, or the sidecar reports no details.
    pub tested: Option<Result<Tested, NotRestorable>>,
    /// The limits of each pod that reports them.
    pub capacities: BTreeMap<String, Capacity>,
}

impl RestoreCheck {
    /// Returns whether a test restore leaves space for the pod's etcd, as far as that is known.
    pub fn may_test_on(&self, pod: &str) -> bool {
        let capacity = self.capacities.get(pod);
        capacity.is_none_or(|it| {
            for_recovery(it)
                .require_space(RestoreSize::default())
                .is_ok()
        })
    }
}

/// Unlike a restore task, a recovery never copies the data.
fn for_recovery(capacity: &Capacity) -> Capacity {
    Capacity {
        replays_in_place: true,
        ..*capacity
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreReport {
    /// The leader's sidecar listed the store.
    Listed(Latest),
    /// A sidecar ran a test restore of the latest backup instead.
    Tried {
        pod: String,
        covered: Covered,
        /// Why the leader's sidecar did not list the store.
        why: String,
    },
    /// No sidecar could report on the store.
    Silent(String),
}

/// The source of a plan's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    Sidecar,
    /// A sidecar's test restore.
    Trial,
    Leases,
    Nothing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Restorability {
    /// The backup is restorable up to its latest snapshot.
    Restorable,
    /// The backup is missing or only partly usable, or does not fit.
    Action,
    /// The store could not be checked.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Snapshot {
    pub name: Option<String>,
    /// The last revision in the snapshot.
    pub revision: i64,
    pub taken_at: Option<Time>,
    /// The stored size in bytes.
    pub size: Option<u64>,
}

/// The delta snapshots that are applied after the full snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Deltas {
    pub count: usize,
    /// The total stored size in bytes; `null` if any size is unknown.
    pub size: Option<u64>,
    pub last: Option<Snapshot>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    pub namespace: String,
    pub name: String,
    pub at: Time,
    pub verdict: Restorability,
    /// `null` without a backup store.
    pub store: Option<String>,
    pub source: Source,
    /// The pod whose sidecar ran the test restore.
    pub tried_by: Option<String>,
    /// Why the leader's sidecar did not list the store.
    pub no_sidecar: Option<String>,
    pub full: Answered<Option<Snapshot>>,
    pub deltas: Answered<Deltas>,
    /// Missing revisions that make later delta snapshots unusable.
    pub hole: Option<Hole>,
    /// The cluster's revision after the restore.
    pub revision: Answered<Option<i64>>,
    pub backed_up_at: Option<Time>,
    /// The total number of bytes to read.
    pub size: Answered<u64>,
    pub estimate: Answered<Estimate>,
    pub present_revision: Answered<i64>,
    pub revisions_lost: Answered<i64>,
    #[serde(skip)]
    pub is_hibernated: bool,
    /// The timeline that the test restore read.
    pub timeline: Option<String>,
    /// The size of the restored database, according to the test restore.
    pub restored_size: Option<u64>,
    /// Why the restore would fail, with the remedies.
    pub blockers: Vec<String>,
    pub warnings: Vec<String>,
    pub commands: Vec<Act>,
}

pub fn plan(observed: &RestorePlanInputs, now: Timestamp) -> Plan {
    // The members use the spec that is in effect, also while an edit is refused, suspended or awaits approval.
    let applied = observed.etcd.applied().ok();
    let etcd = match &applied {
        Some(applied) => Some(&applied.etcd),
        None => observed.etcd.readable(),
    };

    let mut plan = empty_plan(&observed.etcd, now);
    plan.store = outdated_store(&observed.pods, etcd).or_else(|| etcd.and_then(store));
    plan.present_revision = present(observed.live.as_ref());
    let Some(etcd) = etcd else {
        let why = observed.etcd.etcd.as_ref().err();
        plan.no_sidecar = why.map(|it| format!("the Etcd cannot be read: {it}"));
        return plan;
    };
    if plan.store.is_none() {
        plan.verdict = Restorability::Action;
        plan.full = Answered::Known(None);
        plan.no_sidecar = Some("no backup store is configured".to_owned());
        return plan;
    }
    match &observed.sidecar {
        StoreReport::Listed(latest) => plan.by_sidecar(latest),
        StoreReport::Tried { pod, covered, why } => {
            plan.by_leases(etcd, &observed.leases, why);
            plan.by_trial(pod, *covered);
        }
        StoreReport::Silent(why) => plan.by_leases(etcd, &observed.leases, why),
    }
    plan.by_check(&observed.check);
    plan.is_hibernated = is_hibernated(etcd);
    plan.revisions_lost = lost(&plan.revision, &plan.present_revision);
    plan.commands = commands(etcd, plan.verdict);
    plan
}

/// Returns the store of a pod that a rolling update has not given the store in the spec yet.
fn outdated_store(pods: &Lookup<Vec<Pod>>, etcd: Option<&Etcd>) -> Option<String> {
    let Lookup::Found(pods) = pods else {
        return None;
    };
    let specified = etcd.and_then(|etcd| etcd.spec.backup.store.as_ref());
    let specified = specified.map(|it| (it.container.as_deref().unwrap_or_default(), &*it.prefix));

    let mut containers = pods
        .iter()
        .flat_map(|pod| &pod.spec)
        .flat_map(|spec| &spec.containers);
    containers.find_map(|container| {
        let flag = |name: &str| {
            container
                .args
                .iter()
                .flatten()
                .find_map(|it| it.strip_prefix(name))
        };
        let provider = flag("--storage-provider=").filter(|it| !it.is_empty())?;
        let prefix = flag("--store-prefix=")?;

        let mut variables = container.env.iter().flatten();
        let bucket = variables.find(|it| it.name == "STORAGE_CONTAINER")?;
        let bucket = bucket.value.as_deref().unwrap_or_default();
        (specified != Some((bucket, prefix))).then(|| format!("{provider} {bucket}/{prefix}"))
    })
}

fn empty_plan(found: &EtcdObject, now: Timestamp) -> Plan {
    Plan {
        namespace: found.namespace.clone(),
        name: found.name.clone(),
        at: Time::seconds(now),
        verdict: Restorability::Unknown,
        store: None,
        source: Source::Nothing,
        tried_by: None,
        no_sidecar: None,
        full: unknown(),
        deltas: unknown(),
        hole: None,
        revision: unknown(),
        backed_up_at: None,
        size: unknown(),
        estimate: unknown(),
        present_revision: unknown(),
        revisions_lost: unknown(),
        is_hibernated: false,
        timeline: None,
        restored_size: None,
        blockers: Vec::new(),
        warnings: Vec::new(),
        commands: Vec::new(),
    }
}

fn unknown<T>() -> Answered<T> {
    Answered::Unknown("no data available".to_owned())
}

fn present(live: Option<&ClusterState>) -> Answered<i64> {
    match live {
        None => Answered::Unknown("no member could be queried".to_owned()),
        Some(live) if live.answers().next().is_some() => Answered::Known(live.revision()),
        Some(_) => Answered::Unknown("no member responded".to_owned()),
    }
}

fn lost(restored: &Answered<Option<i64>>, present: &Answered<i64>) -> Answered<i64> {
    match (restored, present) {
        (Answered::Known(restored), Answered::Known(present)) => {
            Answered::Known((present - restored.unwrap_or_default()).max(0))
        }
        (Answered::Unknown(why), _) | (_, Answered::Unknown(why)) => Answered::Unknown(why.clone()),
    }
}

impl From<&Link> for Snapshot {
    fn from(link: &Link) -> Self {
        Self {
            name: Some(link.name.clone()),
            revision: link.last,
            taken_at: Some(Time::seconds(link.at)),
            size: link.size,
        }
    }
}

impl Plan {
    /// Follows the delta snapshots up to the first missing revision.
    fn by_sidecar(&mut self, latest: &Latest) {
        self.source = Source::Sidecar;
        self.full = Answered::Known(latest.full.as_ref().map(Snapshot::from));
        let Some(full) = &latest.full else {
            self.verdict = Restorability::Action;
            self.revision = Answered::Known(None);
            return;
        };
        let (used, hole) = latest.unbroken();
        self.hole = hole;
        let reached = used.iter().map(|it| it.last).fold(full.last, i64::max);
        let size: Option<u64> = used.iter().map(|it| it.size).sum();
        let no_sizes = || "the sidecar does not report sizes".to_owned();
        self.size = match (full.size, size) {
            (Some(full), Some(deltas)) => Answered::Known(full + deltas),
            _ => Answered::Unknown(no_sizes()),
        };
        self.estimate = Estimate::of_listing(used.iter().chain([full]))
            .map_or_else(|| Answered::Unknown(no_sizes()), Answered::Known);
        self.backed_up_at = Some(Time::seconds(used.last().map_or(full.at, |it| it.at)));
        self.deltas = Answered::Known(Deltas {
            count: used.len(),
            size,
            last: used.last().map(Snapshot::from),
        });
        self.revision = Answered::Known(Some(reached));
        self.verdict = if self.hole.is_some() {
            Restorability::Action
        } else {
            Restorability::Restorable
        };
    }

    /// Uses the snapshot Leases, which hold revisions and times but no names or sizes.
    fn by_leases(&mut self, etcd: &Etcd, leases: &Lookup<Vec<Lease>>, why: &str) {
        self.no_sidecar = Some(why.to_owned());
        let identity = identity(etcd);
        let full = lease(leases, &identity.full_snapshot_lease());
        let delta = lease(leases, &identity.delta_snapshot_lease());
        self.revision = covered_revision(&full, &delta);
        if let Answered::Known(_) = self.revision {
            self.source = Source::Leases;
        }
        self.full = match full {
            Answered::Known(full) => Answered::Known(full.map(|it| Snapshot {
                name: None,
                revision: it.revision,
                taken_at: it.at,
                size: None,
            })),
            Answered::Unknown(why) => Answered::Unknown(why),
        };
        if let Answered::Known(Some(delta)) = delta {
            self.backed_up_at = delta.at;
        }
        let not_listed = || "the store was not listed".to_owned();
        self.deltas = Answered::Unknown(not_listed());
        self.size = Answered::Unknown(not_listed());
        self.estimate = Answered::Unknown(not_listed());
    }

    /// Uses the test restore and the members' limits, which override the listing.
    fn by_check(&mut self, check: &RestoreCheck) {
        let mut size = RestoreSize::default();
        match &check.tested {
            Some(Ok(tested)) => {
                size = tested.size;
                (self.verdict, self.hole) = (Restorability::Restorable, None);
                self.revision = Answered::Known(Some(tested.point.revision.get()));
                self.timeline = Some(tested.point.timeline.to_string());
                self.restored_size = Some(size.bytes);
                self.estimate = Answered::Known(Estimate::of_test_restore(size));
                self.warnings.extend(tested.warning.clone());
                if let Some(loss) = &tested.loss {
                    let blocker = format!("a restore is refused until you accept a loss: {loss}");
                    self.blockers.push(blocker);
                }
            }
            Some(Err(NotRestorable::Corrupt(why))) => {
                self.revision = Answered::Unknown("the test restore failed".to_owned());
                self.backed_up_at = None;
                self.blockers.push(why.clone());
            }
            Some(Err(why)) => {
                if self.verdict == Restorability::Restorable {
                    self.verdict = Restorability::Unknown;
                }
                self.warnings
                    .push(format!("the test restore did not finish: {why}"));
            }
            None => {}
        }
        for (pod, capacity) in &check.capacities {
            if let Err(small) = for_recovery(capacity).require_space(size) {
                self.blockers
                    .push(small.message_for_pod(&self.namespace, pod));
            } else if let Err(small) = capacity.require_space(size) {
                let why = small.message_for_pod(&self.namespace, pod);
                self.warnings.push(format!(
                    "a recovery fits, but a restore task does not: {why}"
                ));
            }
        }
        if !self.blockers.is_empty() {
            self.verdict = Restorability::Action;
        }
    }

    /// Uses the result of a test restore, which overrides the Leases.
    fn by_trial(&mut self, pod: &str, covered: Covered) {
        self.source = Source::Trial;
        self.tried_by = Some(pod.to_owned());
        self.verdict = Restorability::Restorable;
        self.revision = Answered::Known(Some(covered.revision));
        self.backed_up_at = Some(Time::seconds(covered.at));
    }
}

fn commands(etcd: &Etcd, verdict: Restorability) -> Vec<Act> {
    let metadata = &etcd.metadata;
    let name = metadata.name.as_deref().unwrap_or_default();
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    let mut acts = Vec::new();
    if etcd.spec.replicas.0 > 1 {
        acts.push(run(
            "after permanent quorum loss, recover from the most up-to-date member, or from this backup if it is newer",
            format!("kubectl druid recover {name} -n {namespace} --confirm --wait"),
        ));
    } else if is_hibernated(etcd) {
        acts.push(only(
            "no restore is needed to resume the Etcd, whose members start from their volumes",
        ));
    } else if verdict != Restorability::Action {
        acts.push(only(
            "no command needed: a single member restores its backup automatically when it starts without usable data",
        ));
    }
    if let Some(mut store) = address(etcd) {
        if etcd
            .backup_encryption()
            .is_some_and(|it| it.enabled != Some(false))
        {
            store.push_str(" --encryption-key KEY_FILE");
        }
        acts.push(run(
            "to verify the integrity of the backup",
            format!("druid verify {store}"),
        ));
        acts.push(run(
            "to restore the backup into a local directory for inspection",
            format!("druid restore {store} --data-dir restored.etcd"),
        ));
    }
    acts
}

/// Returns the store URL for druid commands, or `None` for a directory on a node.
fn address(etcd: &Etcd) -> Option<String> {
    let store = Spec::parse(etcd).ok()?.pods.ok()?.store?;
    let scheme = match store.provider {
        Provider::Unset | Provider::Local { .. } => return None,
        Provider::Ecs { .. } => "ecs",
        Provider::Cloud { cloud, .. } => match cloud {
            Cloud::S3 => "s3",
            Cloud::Abs => "abs",
            Cloud::Gcs => "gcs",
            Cloud::Swift => "swift",
            Cloud::Oss => "oss",
            Cloud::Ocs => "ocs",
        },
    };
    let container = store.container?;
    Some(format!("{scheme}://{container}/{}", store.prefix))
}
