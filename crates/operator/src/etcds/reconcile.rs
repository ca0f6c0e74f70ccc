//! One reconcile of one Etcd.
//!
//! [`reconcile`] is the entry point, and turns errors into retries. [`Reconcile::begin`] observes the cluster and
//! selects the spec to apply. [`Reconcile::run`] then scales in, applies the Etcd's objects, runs the rolling update
//! and writes the status. Each of these steps has its own module.
//!
//! A reconcile can stop after any write. The next reconcile continues from what it observes.

use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use druid_core::api::{self, names};
use druid_core::etcd::member_template::MemberTemplate;
use druid_core::etcd::version::Version;
use druid_core::operator::etcds::sharing::Stop;
use druid_core::operator::etcds::{
    EffectiveSpec, RevisionHistory, effective_spec, is_reconcile_requested,
};
use druid_core::operator::render::HostPaths;
use druid_core::operator::status::operation::{Code, Component, Failure};
use serde_json::json;
use thiserror::Error;

use super::Context;
use super::act::children::Outdated;
use super::act::removal::{prepare_deletion, remove};
use super::cache::ReconcileCache;
use super::members::clients::ReachableMembers;
use super::observe::cluster::ObservedCluster;
use super::observe::objects::{cluster_objects, revision};
use super::plan::bootstrap;
use super::plan::replicas::ReplicaInputs;
use super::plan::verdicts::release_ended_task;
use super::progress::Progress;
use super::report::failures;
use super::state::{StateError, StateStore};
use crate::object_key::ObjectKey;
use crate::request::ApiError;
use crate::workqueue::Next;

/// No watch reports that the cause of a refused bootstrap, such as a PVC, is gone.
const REFUSED_BOOTSTRAP_RETRY: Duration = Duration::from_secs(30);

/// Why a reconcile ended early.
#[derive(Debug, Error)]
pub(super) enum ReconcileError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("the StatefulSet controller has not observed the latest pod template")]
    Behind,
    #[error(transparent)]
    Outdated(#[from] Outdated),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    State(StateError),
    /// A relayed call to a serving member was lost, so the observation is no evidence about that member.
    #[error("the operator cannot reach the members directly, and {0}")]
    Unobserved(String),
}

impl From<StateError> for ReconcileError {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Api(error) => Self::Api(error),
            StateError::Json(error) => Self::Json(error),
            StateError::Invalid(_) | StateError::NotOwned(..) | StateError::Outdated => {
                Self::State(error)
            }
        }
    }
}

impl ReconcileError {
    /// Returns whether an object changed between the read and the write.
    fn is_conflict(&self) -> bool {
        matches!(self, Self::Api(error) if error.status() == Some(409))
            || matches!(self, Self::Outdated(_) | Self::State(StateError::Outdated))
    }

    /// Returns the entry for `status.lastErrors`, if retries alone cannot fix this error.
    fn failure(&self) -> Option<Failure> {
        let (code, message) = match self {
            Self::Api(error) if error.status() == Some(403) => {
                return Some(failures::forbidden(self.to_string()));
            }
            Self::State(_) => (Code::Get(Component::ConfigMap), "the operator's state"),
            Self::Api(_)
            | Self::Behind
            | Self::Outdated(_)
            | Self::Json(_)
            | Self::Unobserved(_) => return None,
        };
        Some(Failure {
            code,
            message: message.to_owned(),
            cause: self.to_string(),
        })
    }
}

/// Reconciles an Etcd once, and returns when to reconcile it again. The Etcd's cache survives an error.
pub(super) async fn reconcile(context: &Context, key: &ObjectKey) -> Next {
    let mut cache = context.take_cache(key);
    let result = Box::pin(try_reconcile(context, key, &mut cache)).await;
    let endless_conflict = match &result {
        Err(error) if error.is_conflict() => {
            let conflicts = cache.conflicts.get_or_insert_default();
            conflicts.add(error.to_string());
            conflicts.failure()
        }
        Ok(_) | Err(_) => {
            cache.conflicts = None;
            None
        }
    };
    if let Ok(None) = result {
        context.forget(key);
    } else {
        context.store_cache(key, cache);
    }
    match result {
        Ok(next) => {
            context.metrics.reconciled(false);
            next.unwrap_or(Next::Gone)
        }
        Err(error) if error.is_conflict() && endless_conflict.is_none() => {
            tracing::debug!(%error, namespace = key.namespace, name = key.name, "write conflict; retrying");
            Next::RequeueAfter(Duration::ZERO)
        }
        Err(ReconcileError::Behind) => Next::RequeueAfter(Duration::from_millis(100)),
        Err(error) => {
            context.metrics.reconciled(true);
            tracing::warn!(%error, namespace = key.namespace, name = key.name, "reconcile failed");
            if let Some(failure) = endless_conflict.or_else(|| error.failure()) {
                Box::pin(failures::report_failure(context, key, failure)).await;
            }
            Next::Failed
        }
    }
}

/// Loads the Etcd and its state, handles deletion, and runs the reconcile. Returns `None` if the Etcd does not exist.
async fn try_reconcile(
    context: &Context,
    key: &ObjectKey,
    cache: &mut ReconcileCache,
) -> Result<Option<Next>, ReconcileError> {
    cache.idle = None;
    let Some(found) = context.apis.etcd(key).await? else {
        return Ok(None);
    };
    let (metadata, mut etcd) = match found.0 {
        Ok(etcd) => (etcd.metadata.clone(), Ok(etcd)),
        Err(invalid) => (invalid.metadata.clone(), Err(invalid.error)),
    };
    cache.reset_unless_for(metadata.uid.as_ref());
    let deleted = metadata.deletion_timestamp.is_some();
    let auto_reconcile = context.config.auto_reconcile;
    let stop = match &mut etcd {
        Ok(etcd) if deleted => {
            Box::pin(prepare_deletion(&context.apis, key, etcd, auto_reconcile)).await?
        }
        Ok(_) | Err(_) => Stop::Now,
    };
    if deleted && stop == Stop::Now {
        let gone = remove(&context.apis, key, &metadata, etcd.as_ref().ok()).await?;
        return Ok(Some(if gone {
            Next::AwaitChange
        } else {
            Next::RequeueAfter(Duration::from_secs(1))
        }));
    }
    let etcd = match etcd {
        Ok(etcd) => etcd,
        Err(error) => {
            tracing::warn!(name = key.name, error, "cannot parse the Etcd");
            return Ok(Some(Next::AwaitChange));
        }
    };
    if std::mem::take(&mut cache.unfinished) {
        context.in_sync.forget(key);
        report_aborted_reconcile(context, &etcd).await;
    }
    let is_new = !has_finalizer(&etcd);
    let mut etcd = with_finalizer(context, etcd).await?;
    let mut state = Box::pin(StateStore::load(&context.apis, &mut etcd)).await?;
    let approved = auto_reconcile || stop == Stop::AfterLeaving;
    if let Some(problems) = Box::pin(bootstrap::advance(
        &context.apis,
        &mut etcd,
        &mut state,
        approved,
    ))
    .await?
    {
        failures::report_invalid(context, &etcd, &problems).await?;
        return Ok(Some(Next::RequeueAfter(REFUSED_BOOTSTRAP_RETRY)));
    }
    match effective_spec(&etcd, approved) {
        Err(problems) => {
            let next = failures::report_invalid(context, &etcd, &problems).await;
            Ok(Some(next?))
        }
        Ok(desired) => {
            let (mut reconcile, progress) =
                Box::pin(Reconcile::begin(context, key, desired, state, cache)).await?;
            Box::pin(reconcile.run(progress, is_new)).await.map(Some)
        }
    }
}

async fn report_aborted_reconcile(context: &Context, etcd: &api::Etcd) {
    let event = druid_core::upgrade::Event {
        warning: true,
        reason: "ReconciliationBroke".to_owned(),
        message: "The last reconcile was aborted by an internal error and is being retried; see the operator's log"
            .to_owned(),
    };
    context.apis.publish_event(etcd, &event).await;
}

/// Adding the finalizer is the operator's first write, so an Etcd without it has never been reconciled.
fn has_finalizer(etcd: &api::Etcd) -> bool {
    let finalizers = etcd.metadata.finalizers.as_deref().unwrap_or_default();
    finalizers.iter().any(|it| it == names::FINALIZER)
}

async fn with_finalizer(context: &Context, etcd: api::Etcd) -> Result<api::Etcd, ApiError> {
    if has_finalizer(&etcd) {
        return Ok(etcd);
    }
    let mut finalizers = etcd.metadata.finalizers.clone().unwrap_or_default();
    finalizers.push(names::FINALIZER.to_owned());
    let metadata = json!({ "finalizers": finalizers });
    context.apis.write_metadata(&etcd, metadata).await
}

/// The desired and observed state of an Etcd during one reconcile.
pub(super) struct Reconcile<'a> {
    pub(super) context: &'a Context,
    pub(super) key: &'a ObjectKey,
    pub(super) cache: &'a mut ReconcileCache,
    /// The Etcd as it was last read or written, with the effective spec.
    pub(super) desired: EffectiveSpec,
    pub(super) state: StateStore,
    pub(super) observed: ObservedCluster,
    /// The host path of the Local backup store, once the Secrets have been read.
    pub(super) host_paths: HostPaths,
    pub(super) revisions: RevisionHistory,
    /// The template of the newest revision.
    pub(super) template: MemberTemplate,
    /// During a takeover, the etcd version that etcd-druid's objects show.
    pub(super) inherited_version: Option<Version>,
    /// Whether no member ever started, and the Etcd is to be created with another version.
    pub(super) is_bootstrapping_again: bool,
}

impl<'a> Reconcile<'a> {
    /// Observes the cluster, and determines the effective spec.
    async fn begin(
        context: &'a Context,
        key: &'a ObjectKey,
        desired: EffectiveSpec,
        mut state: StateStore,
        cache: &'a mut ReconcileCache,
    ) -> Result<(Self, Progress), ReconcileError> {
        let objects = cluster_objects(&context.apis, key, &desired.spec).await?;
        release_ended_task(&context.apis, key, &mut state.current.grants).await?;
        let upgrade = desired
            .etcd
            .status
            .as_ref()
            .and_then(|it| it.upgrade.as_ref());
        let mut revisions = cache.unwritten_record(&desired.etcd).map_or_else(
            || RevisionHistory::read(upgrade.and_then(|it| it.revisions.as_deref())),
            |it| it.revisions.clone(),
        );
        revisions.forget_if_foreign(
            objects
                .pods
                .values()
                .filter_map(revision)
                .chain(objects.update_revision()),
        );
        let replicas = ReplicaInputs {
            context,
            key,
            objects: &objects,
            revisions: &revisions,
            state: &state.current,
        };
        let (desired, progress) = Box::pin(replicas.plan(desired)).await?;
        let mut reconcile = Self {
            context,
            key,
            observed: ObservedCluster::of(context, &desired.spec, objects, cache).await,
            cache,
            host_paths: context.host_paths.clone(),
            revisions,
            template: MemberTemplate::plain(context.releases.base.0),
            inherited_version: None,
            is_bootstrapping_again: false,
            desired,
            state,
        };
        reconcile.inherited_version = reconcile.read_inherited_version().await?;
        reconcile.detect_failed_bootstrap().await?;
        reconcile.template = reconcile.template()?;
        reconcile.note_approval();
        let progress = Progress {
            handshakes: reconcile.handshakes(),
            conflict: reconcile
                .cache
                .conflicts
                .as_ref()
                .and_then(|it| it.failure()),
            ..progress
        };
        Ok((reconcile, progress))
    }

    /// Scales in, applies the Etcd's objects, runs the rolling update and maintenance, and writes the status.
    async fn run(&mut self, progress: Progress, is_new: bool) -> Result<Next, ReconcileError> {
        let progress = match Box::pin(self.scale_in(progress)).await? {
            Continue(progress) => progress,
            Break(next) => return Ok(next),
        };
        let progress = match Box::pin(self.sync(progress, is_new)).await? {
            Continue(progress) => progress,
            Break(next) => return Ok(next),
        };
        let mut progress = Box::pin(self.roll(progress)).await?;
        progress.conflict = None;
        self.settle_grants(&progress);
        let mut leases = self.context.apis.leases(self.key).await?;
        Box::pin(self.fence_replaced_members(&leases)).await?;
        if Box::pin(self.assess_sharing(&leases, &mut progress)).await? {
            return Ok(Next::RequeueAfter(Duration::ZERO));
        }
        Box::pin(self.maintain(&mut leases, &mut progress)).await;
        Box::pin(self.test_restores(&leases, &mut progress)).await;
        let reported = self.report_with(leases, &progress).await?;
        self.acknowledge_request(&progress).await?;
        Ok(self.requeue(&progress, reported))
    }

    /// Reads the objects and queries the members again.
    pub(super) async fn observe_again(&mut self) -> Result<(), ReconcileError> {
        let spec = &self.desired.spec;
        let objects = cluster_objects(&self.context.apis, self.key, spec).await?;
        self.observed = ObservedCluster::of(self.context, spec, objects, self.cache).await;
        Ok(())
    }

    pub(super) fn members(&mut self) -> ReachableMembers {
        let ObservedCluster {
            objects,
            certificates,
            ..
        } = &self.observed;
        self.cache
            .clients
            .of(&self.desired.spec, &objects.pods, certificates)
    }

    /// Continues with the Etcd that a write returned, which has the new resource version. The effective spec is kept.
    pub(super) fn refresh_etcd(&mut self, mut etcd: api::Etcd) {
        self.state.fill(&mut etcd);
        std::mem::swap(&mut etcd.spec, &mut self.desired.etcd.spec);
        self.desired.etcd = etcd;
    }

    /// Removes the reconcile annotation once the requested spec has been applied.
    async fn acknowledge_request(&mut self, progress: &Progress) -> Result<(), ReconcileError> {
        if !progress.is_spec_applied || !is_reconcile_requested(&self.desired.etcd) {
            return Ok(());
        }
        // Whether the rewritten template restarts members is known once the StatefulSet's controller has seen it.
        let objects = &self.observed.objects;
        if objects.update_revision().is_none() && !objects.pods.is_empty() {
            return Ok(());
        }
        // Status writes are batched during a rolling update. The approval must be stored before its annotation is
        // removed.
        self.write_status(progress).await?;
        let annotations = self
            .desired
            .etcd
            .metadata
            .annotations
            .clone()
            .unwrap_or_default();
        let requests = [names::OPERATION, names::LEGACY_OPERATION]
            .into_iter()
            .filter(|it| {
                annotations
                    .get(*it)
                    .is_some_and(|it| it == names::OPERATION_RECONCILE)
            });
        let gone: serde_json::Map<_, _> = requests
            .map(|it| (it.to_owned(), serde_json::Value::Null))
            .collect();
        let metadata = json!({ "annotations": gone });
        let apis = &self.context.apis;
        let written = apis.write_metadata(&self.desired.etcd, metadata).await?;
        self.refresh_etcd(written);
        self.cache.rewritten = None;
        Ok(())
    }
}
