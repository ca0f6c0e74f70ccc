//! One reconcile of one Etcd: observe, decide, act, report.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_core::api::conditions::{Kind, find};
use druid_core::api::{self, names};
use druid_core::etcd::member_template::MemberTemplate;
use druid_core::operator::etcds::scale_in::ScaleInBlocker;
use druid_core::operator::etcds::{
    EffectiveSpec, Pace, RevisionHistory, StatusWrite, effective_spec, is_reconcile_requested,
    moves,
};
use druid_core::operator::render::{HostPaths, Problem, Spec};
use druid_core::operator::status::metrics::Expiries;
use druid_core::operator::status::operation::{Failure, Outcome};
use druid_core::operator::status::{ClaimWarning, Lookup, ScaleIn};
use druid_core::upgrade::{Step, UpgradeSummary};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use thiserror::Error;

use super::Context;
use super::cache::{Idle, ReconcileCache};
use super::claims;
use super::cluster_objects::{self, ClusterObjects};
use super::members::{self, Certificates, ReachableMembers};
use super::removal::{leaves_first, remove};
use super::watches::WatchedLease;
use crate::clock::now;
use crate::etcd::observe::Survey;
use crate::operator::request::ApiError;
use crate::operator::store::{ObjectKey, Store};
use crate::operator::workqueue::Next;

/// For so long something that has changed is looked at often.
const NEWS: SignedDuration = SignedDuration::from_mins(1);

/// When to reconcile again, if the members of an idle Etcd have renewed their Leases and nothing
/// else is due. This is all that an idle Etcd costs.
pub(super) fn stay_idle(
    context: &Context,
    leases: &Store<WatchedLease>,
    named: &ObjectKey,
) -> Option<Next> {
    let idle = context.idle(named)?;
    let at = now();
    let mut first = idle.until;
    for name in idle.leases {
        let lease = leases.get(&ObjectKey {
            namespace: named.namespace.clone(),
            name,
        })?;
        let old = lease
            .renewed?
            .checked_add(context.config.thresholds.unknown)
            .ok()?;
        first = Some(first.map_or(old, |first| first.min(old)));
    }
    let wait = first?.duration_since(at);
    wait.is_positive()
        .then(|| Next::RequeueAfter(wait.unsigned_abs() + Duration::from_millis(1)))
}

/// Why a reconcile ended early.
#[derive(Debug, Error)]
pub(super) enum ReconcileError {
    /// The API server.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The StatefulSet's controller has not seen the newest template.
    #[error("the StatefulSet's controller is behind")]
    Behind,
    /// Something cannot be written as JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Reconciles once. What is remembered is kept however that ends.
pub(super) async fn reconcile(context: &Context, named: &ObjectKey) -> Next {
    let mut cache = context.cache(named);
    let result = Box::pin(try_reconcile(context, named, &mut cache)).await;
    if let Ok(None) = result {
        context.forget(named);
    } else {
        context.keep(named, cache);
    }
    match result {
        Ok(next) => {
            context.metrics.reconciled(false);
            next.unwrap_or(Next::Gone)
        }
        Err(ReconcileError::Api(error)) if error.status() == Some(409) => {
            tracing::debug!(%error, name = named.name, "it has changed meanwhile");
            Next::RequeueAfter(Duration::ZERO)
        }
        Err(ReconcileError::Behind) => Next::RequeueAfter(Duration::from_millis(100)),
        Err(error) => {
            context.metrics.reconciled(true);
            tracing::warn!(%error, namespace = named.namespace, name = named.name, "a look failed");
            Next::Failed
        }
    }
}

/// Nothing if there is no such Etcd.
async fn try_reconcile(
    context: &Context,
    named: &ObjectKey,
    cache: &mut ReconcileCache,
) -> Result<Option<Next>, ReconcileError> {
    cache.idle = None;
    let Some(found) = context.apis.etcd(named).await? else {
        return Ok(None);
    };
    let (metadata, mut etcd) = match found.0 {
        Ok(etcd) => (etcd.metadata.clone(), Ok(etcd)),
        Err(invalid) => (invalid.metadata.clone(), Err(invalid.error)),
    };
    let deleted = metadata.deletion_timestamp.is_some();
    if let Ok(etcd) = &mut etcd
        && deleted
        && leaves_first(&context.apis, named, etcd).await?
    {
        etcd.spec.replicas.0 = 0;
        // They may name no member beyond `replicas`.
        (
            etcd.spec.etcd.additional_advertised_urls,
            etcd.spec.etcd.additional_advertise_peer_urls,
        ) = (None, None);
    } else if deleted {
        let gone = remove(&context.apis, named, &metadata, etcd.as_ref().ok()).await?;
        return Ok(Some(if gone {
            Next::AwaitChange
        } else {
            Next::RequeueAfter(Duration::from_secs(1))
        }));
    }
    let etcd = match etcd {
        Ok(etcd) => etcd,
        Err(error) => {
            tracing::warn!(name = named.name, error, "no Etcd can be read from it");
            return Ok(Some(Next::AwaitChange));
        }
    };
    if std::mem::take(&mut cache.unfinished) {
        context.in_sync.forget(named);
        let event = druid_core::upgrade::Event {
            warning: true,
            reason: "ReconciliationBroke".to_owned(),
            message:
                "A fault of the operator ended the last reconciliation in the middle; its log says \
                      where. It is tried again"
                    .to_owned(),
        };
        context.apis.tell(&etcd, &event).await;
    }
    let unknown = !guarded(&etcd);
    let etcd = with_finalizer(context, etcd).await?;
    match effective_spec(&etcd, context.config.auto_reconcile || deleted) {
        Err(problems) => {
            let next = super::invalid_spec::unusable(context, &etcd, &problems).await;
            Ok(Some(next?))
        }
        Ok(found) => {
            let mut reconcile = Box::pin(Reconcile::begin(context, named, found, cache)).await?;
            reconcile.unknown = unknown;
            Box::pin(reconcile.run()).await.map(Some)
        }
    }
}

/// Whether it has our finalizer: the first thing that is written of an Etcd.
fn guarded(etcd: &api::Etcd) -> bool {
    let finalizers = etcd.metadata.finalizers.as_deref().unwrap_or_default();
    finalizers.iter().any(|it| it == names::FINALIZER)
}

async fn with_finalizer(context: &Context, etcd: api::Etcd) -> Result<api::Etcd, ApiError> {
    if guarded(&etcd) {
        return Ok(etcd);
    }
    let mut finalizers = etcd.metadata.finalizers.clone().unwrap_or_default();
    finalizers.push(names::FINALIZER.to_owned());
    let metadata = json!({ "finalizers": finalizers });
    context.apis.write_metadata(&etcd, metadata).await
}

/// What was brought to what it should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Synced {
    /// The pods, and what they need. The next reconcile does the rest.
    Begun,
    /// All, as far as that went.
    All,
}

/// What an Etcd waits for that has nothing to do with itself.
#[derive(Clone, Debug)]
pub(super) enum WaitingFor {
    /// A free slot for its upgrade; whoever frees one wakes it.
    Turn(String),
    /// Something else, in these words.
    Others(String),
}

/// A reconcile, as far as it has come.
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a fact of its own, in any combination"
)]
pub(super) struct Reconcile<'a> {
    pub(super) context: &'a Context,
    pub(super) named: &'a ObjectKey,
    /// As it was last read or written, with the spec that is followed.
    pub(super) etcd: api::Etcd,
    pub(super) spec: Spec,
    /// Whether all is to be made what this spec asks for.
    pub(super) applies: bool,
    /// Whether this is the spec of now.
    pub(super) newest: bool,
    pub(super) cache: &'a mut ReconcileCache,
    pub(super) objects: ClusterObjects,
    /// The volumes that its pods wait for.
    pub(super) claims: Lookup<BTreeMap<String, Vec<ClaimWarning>>>,
    pub(super) survey: Option<Survey>,
    /// Whether objects and answers are those that this reconcile began with, and nothing was decided by them yet.
    pub(super) fresh: bool,
    pub(super) certificates: Certificates,
    /// When certificates expire, once the Secrets that it refers to were looked at.
    pub(super) expiries: Option<Expiries>,
    pub(super) hosts: HostPaths,
    pub(super) revisions: RevisionHistory,
    /// The template of the newest revision.
    pub(super) template: MemberTemplate,
    /// What keeps pods from being touched.
    pub(super) failures: Vec<Failure>,
    /// What is followed once members have left that it does not have.
    pub(super) fewer: Option<Box<EffectiveSpec>>,
    /// Whether members are leaving for good, or have to.
    pub(super) scales: Option<ScaleIn>,
    /// What of the spec cannot be. All else goes on.
    pub(super) impossible: Vec<Problem>,
    /// The task that takes the snapshot, once it was looked for.
    pub(super) task: Option<druid_core::upgrade::SnapshotTask>,
    pub(super) snapshot: Option<api::TaskSnapshot>,
    pub(super) shown: Option<UpgradeSummary>,
    pub(super) step: Option<Step>,
    pub(super) waiting_for: Option<WaitingFor>,
    /// When something is due that is not about members' leases.
    pub(super) rest: Option<Timestamp>,
    /// Whether all that belongs to it is as this generation of it asks for.
    pub(super) followed: bool,
    /// Whether this is its first reconcile ever.
    pub(super) unknown: bool,
}

impl<'a> Reconcile<'a> {
    async fn begin(
        context: &'a Context,
        named: &'a ObjectKey,
        found: EffectiveSpec,
        cache: &'a mut ReconcileCache,
    ) -> Result<Self, ReconcileError> {
        let objects = cluster_objects::cluster_objects(&context.apis, named, &found.spec).await?;
        let EffectiveSpec {
            etcd,
            spec,
            applies,
            newest,
            fewer,
            problems,
        } = found.with_all_members(objects.wanted());
        let upgrade = etcd.status.as_ref().and_then(|it| it.upgrade.as_ref());
        let revisions = RevisionHistory::read(upgrade.and_then(|it| it.revisions.as_deref()));
        let mut reconcile = Self {
            context,
            named,
            etcd,
            spec,
            applies,
            newest,
            cache,
            objects,
            claims: Lookup::Missing,
            survey: None,
            fresh: true,
            certificates: Certificates::default(),
            expiries: None,
            hosts: context.host_paths.clone(),
            revisions,
            template: MemberTemplate::plain(context.releases.base.0),
            failures: Vec::new(),
            fewer,
            scales: None,
            impossible: problems,
            task: None,
            snapshot: None,
            shown: None,
            step: None,
            waiting_for: None,
            rest: None,
            followed: false,
            unknown: false,
        };
        reconcile.stay_awake().await?;
        reconcile.claims =
            claims::claims(&context.apis, &named.namespace, &reconcile.objects).await;
        reconcile.ask().await;
        reconcile.template = reconcile.template()?;
        Ok(reconcile)
    }

    /// The page.
    async fn run(&mut self) -> Result<Next, ReconcileError> {
        // Observe, decide, act: which member leaves for good.
        if let Some(pace) = Box::pin(self.scale_in()).await? {
            self.report().await?;
            let wait = pace.after().unwrap_or_default();
            return Ok(Next::RequeueAfter(wait.unsigned_abs()));
        }
        // Observe and decide: what there is to be, if the spec is to be followed now.
        if self.applies && !self.spec.suspended {
            self.adopt().await?;
            self.tell_of_scaling().await?;
            if Box::pin(self.sync()).await? == Synced::Begun {
                return Ok(Next::RequeueAfter(Duration::ZERO));
            }
        }
        // Observe, decide, act: which member may go.
        Box::pin(self.roll()).await?;
        // Report.
        let writing = self.report().await?;
        self.answered().await?;
        Ok(self.next(writing))
    }

    /// Asks the members, if there are any.
    pub(super) async fn ask(&mut self) {
        let pods = self.objects.pods.values();
        let namespace = &self.named.namespace;
        self.certificates = members::certificates(&self.context.apis, namespace, pods).await;
        let reached = self.members();
        if let Some(gap) = &self.cache.write_gap {
            gap.follow(reached.members.clone());
        }
        let network = &self.context.network;
        self.survey = Some(self.objects.survey(network, &self.spec, &reached).await);
    }

    pub(super) fn members(&mut self) -> ReachableMembers {
        let clients = &mut self.cache.clients;
        clients.of(&self.spec, &self.objects.pods, &self.certificates)
    }

    /// Keeps the Etcd as it was written, and goes on with the spec that is followed.
    pub(super) fn written(&mut self, mut etcd: api::Etcd) {
        std::mem::swap(&mut etcd.spec, &mut self.etcd.spec);
        self.etcd = etcd;
    }

    /// Removes the annotation that asked for this reconcile, once it is done.
    async fn answered(&mut self) -> Result<(), ReconcileError> {
        if !self.followed || !is_reconcile_requested(&self.etcd) {
            return Ok(());
        }
        // During a roll the status is written late, and without the annotation only the status knows of the approval.
        self.write().await?;
        let annotations = self.etcd.metadata.annotations.clone().unwrap_or_default();
        let asked = [names::OPERATION, names::LEGACY_OPERATION]
            .into_iter()
            .filter(|it| {
                annotations
                    .get(*it)
                    .is_some_and(|it| it == names::OPERATION_RECONCILE)
            });
        let gone: serde_json::Map<_, _> = asked
            .map(|it| (it.to_owned(), serde_json::Value::Null))
            .collect();
        let metadata = json!({ "annotations": gone });
        let apis = &self.context.apis;
        let written = apis.write_metadata(&self.etcd, metadata).await?;
        self.written(written);
        Ok(())
    }

    /// Whether all members that there are to be are ready, as people are told.
    fn is_well(&self) -> bool {
        self.spec.replicas == 0 || !self.spec.runtime_components || self.ready().0
    }

    /// Whether it was otherwise a while ago: what changed may soon change again.
    fn is_news(&self) -> bool {
        let since = self.ready().1;
        since.is_none_or(|since| now().duration_since(since) < NEWS)
    }

    /// Whether all members are ready, and since when it is so.
    fn ready(&self) -> (bool, Option<Timestamp>) {
        let status = self.etcd.status.as_ref();
        let condition = status.and_then(|it| find(it, Kind::AllMembersReady));
        let since = condition.and_then(|it| it.last_transition_time.0.parse().ok());
        (condition.is_some_and(|it| it.status == "True"), since)
    }

    /// When to look again.
    fn next(&mut self, (writing, until): (StatusWrite, Option<Timestamp>)) -> Next {
        let mut pace = self.step.as_ref().map_or(Pace::Idle, Pace::of);
        if !self.failures.is_empty() || matches!(self.waiting_for, Some(WaitingFor::Others(_))) {
            pace = pace.or(Pace::Seldom);
        }
        if !self.impossible.is_empty() {
            pace = pace.or(Pace::Rarely);
        }
        if let Some(scales) = &self.scales {
            pace = pace.or(scales
                .waits
                .as_ref()
                .map_or(Pace::Often, ScaleInBlocker::pace));
        }
        let told = match self.outcome() {
            Outcome::Succeeded | Outcome::Approved(_) => true,
            // Whoever waits for its turn is told when it comes, and what cannot be was looked at above.
            Outcome::Waiting(_) => matches!(self.waiting_for, Some(WaitingFor::Turn(_))),
            Outcome::Failed(_) => self.failures.is_empty() && self.shown.is_none(),
            Outcome::Processing(_) => false,
        };
        if !(told && self.is_well()) && self.step.is_none() {
            pace = pace.or(if self.is_news() {
                Pace::Often
            } else {
                Pace::Seldom
            });
        }
        // Without a step, the StatefulSet's controller may just be behind.
        if self
            .step
            .as_ref()
            .map_or(pace != Pace::Often, |it| !moves(it, false))
        {
            self.cache.write_gap = None;
        }
        let idle = pace == Pace::Idle && !matches!(writing, StatusWrite::At(_));
        self.cache.idle = idle.then(|| Idle {
            leases: self.spec.members().collect(),
            until: self.rest,
        });
        let at = match writing {
            StatusWrite::At(at) => Some(until.map_or(at, |until| until.min(at))),
            StatusWrite::Nothing | StatusWrite::Now => until,
        };
        let timed = at.map(|at| {
            let wait = at.duration_since(now()).max(SignedDuration::from_millis(1));
            wait.unsigned_abs() + Duration::from_millis(1)
        });
        let paced = pace.after().map(SignedDuration::unsigned_abs);
        match (timed, paced) {
            (None, None) => Next::AwaitChange,
            (Some(one), None) | (None, Some(one)) => Next::RequeueAfter(one),
            (Some(one), Some(other)) => Next::RequeueAfter(one.min(other)),
        }
    }
}
