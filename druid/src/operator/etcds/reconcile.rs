//! One reconcile of one Etcd: observe, decide, act, report.

use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use druid_core::api::{self, names};
use druid_core::etcd::member_template::MemberTemplate;
use druid_core::etcd::version::Version;
use druid_core::operator::etcds::{
    EffectiveSpec, RevisionHistory, effective_spec, is_reconcile_requested,
};
use druid_core::operator::render::HostPaths;
use druid_core::operator::status::operation::{Code, Component, Failure};
use serde_json::json;
use thiserror::Error;

use super::cache::ReconcileCache;
use super::children::Outdated;
use super::cluster_objects::{cluster_objects, revision};
use super::members::ReachableMembers;
use super::observed::ObservedCluster;
use super::progress::{Progress, WaitingFor};
use super::removal::{leaves_first, remove};
use super::state::{StateError, StateStore};
use super::{Context, hibernation, invalid_spec, scale_out};
use crate::operator::object_key::ObjectKey;
use crate::operator::request::ApiError;
use crate::operator::workqueue::Next;

/// Why a reconcile ended early.
#[derive(Debug, Error)]
pub(super) enum ReconcileError {
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The StatefulSet's controller has not seen the newest template.
    #[error("the StatefulSet's controller is behind")]
    Behind,
    #[error(transparent)]
    Outdated(#[from] Outdated),
    /// Something cannot be written as JSON.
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
    /// Whether an object changed between the read and the write.
    fn is_conflict(&self) -> bool {
        matches!(self, Self::Api(error) if error.status() == Some(409))
            || matches!(self, Self::Outdated(_) | Self::State(StateError::Outdated))
    }

    /// The entry for `status.lastErrors`, if retries alone cannot fix this error.
    fn failure(&self) -> Option<Failure> {
        let (code, message) = match self {
            Self::Api(error) if error.status() == Some(403) => {
                return Some(invalid_spec::forbidden(self.to_string()));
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

/// Reconciles once. What is remembered is kept however that ends.
pub(super) async fn reconcile(context: &Context, key: &ObjectKey) -> Next {
    let mut cache = context.cache(key);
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
        context.keep(key, cache);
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
            tracing::warn!(%error, namespace = key.namespace, name = key.name, "a reconcile failed");
            if let Some(failure) = endless_conflict.or_else(|| error.failure()) {
                Box::pin(invalid_spec::report_failure(context, key, failure)).await;
            }
            Next::Failed
        }
    }
}

/// Nothing if there is no such Etcd.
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
    if let Ok(etcd) = &mut etcd
        && deleted
        && leaves_first(&context.apis, key, etcd).await?
    {
        etcd.spec.replicas.0 = 0;
        // They may name no member beyond `replicas`.
        (
            etcd.spec.etcd.additional_advertised_urls,
            etcd.spec.etcd.additional_advertise_peer_urls,
        ) = (None, None);
    } else if deleted {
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
            tracing::warn!(name = key.name, error, "no Etcd can be read from it");
            return Ok(Some(Next::AwaitChange));
        }
    };
    if std::mem::take(&mut cache.unfinished) {
        context.in_sync.forget(key);
        let event = druid_core::upgrade::Event {
            warning: true,
            reason: "ReconciliationBroke".to_owned(),
            message:
                "A fault of the operator ended the last reconciliation in the middle; its log says \
                      where. It is tried again"
                    .to_owned(),
        };
        context.apis.publish_event(&etcd, &event).await;
    }
    let is_new = !guarded(&etcd);
    let mut etcd = with_finalizer(context, etcd).await?;
    let state = Box::pin(StateStore::load(&context.apis, &mut etcd)).await?;
    match effective_spec(&etcd, context.config.auto_reconcile || deleted) {
        Err(problems) => {
            let next = invalid_spec::unusable(context, &etcd, &problems).await;
            Ok(Some(next?))
        }
        Ok(desired) => {
            let (mut reconcile, progress) =
                Box::pin(Reconcile::begin(context, key, desired, state, cache)).await?;
            Box::pin(reconcile.run(progress, is_new)).await.map(Some)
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

/// What a reconcile knows.
pub(super) struct Reconcile<'a> {
    pub(super) context: &'a Context,
    pub(super) key: &'a ObjectKey,
    pub(super) cache: &'a mut ReconcileCache,
    /// The Etcd as it was last read or written, with the spec that is followed.
    pub(super) desired: EffectiveSpec,
    pub(super) state: StateStore,
    pub(super) observed: ObservedCluster,
    /// Where on nodes its Local store is, once its Secrets were read.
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
    /// Observes, and settles which spec is followed.
    async fn begin(
        context: &'a Context,
        key: &'a ObjectKey,
        desired: EffectiveSpec,
        state: StateStore,
        cache: &'a mut ReconcileCache,
    ) -> Result<(Self, Progress), ReconcileError> {
        let objects = cluster_objects(&context.apis, key, &desired.spec).await?;
        let mut desired = desired.with_all_members(objects.wanted());
        let awake = hibernation::why_awake(context, &desired, &objects).await?;
        if awake.is_some() {
            (desired.spec.replicas, desired.newest) = (objects.wanted(), false);
        }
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
                .chain(objects.newest()),
        );
        let deferred_scale_out = if scale_out::adds_members(&desired, &objects) {
            let (apis, template) = (&context.apis, revisions.template_hash(&desired.etcd.spec)?);
            let deferred =
                scale_out::deferred(apis, key, &desired, &objects, &revisions, &template);
            Box::pin(deferred).await?
        } else {
            None
        };
        if let Some(deferred) = deferred_scale_out {
            (desired.spec.replicas, desired.newest) = (deferred.replicas, false);
        }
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
            waiting_for: awake.map(WaitingFor::Others),
            deferred_scale_out,
            conflict: reconcile
                .cache
                .conflicts
                .as_ref()
                .and_then(|it| it.failure()),
            ..Progress::default()
        };
        Ok((reconcile, progress))
    }

    /// Members leave, objects are applied, members are restarted, and the status tells of it.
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
        let reported = self.report(&progress).await?;
        self.acknowledge_request(&progress).await?;
        Ok(self.requeue(&progress, reported))
    }

    /// Reads the objects and asks the members once more.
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

    /// Keeps the Etcd as it was written, and goes on with the spec that is followed.
    pub(super) fn written(&mut self, mut etcd: api::Etcd) {
        self.state.fill(&mut etcd);
        std::mem::swap(&mut etcd.spec, &mut self.desired.etcd.spec);
        self.desired.etcd = etcd;
    }

    /// Removes the annotation that asked for this reconcile, once it is done.
    async fn acknowledge_request(&mut self, progress: &Progress) -> Result<(), ReconcileError> {
        if !progress.followed || !is_reconcile_requested(&self.desired.etcd) {
            return Ok(());
        }
        // Whether the rewritten template restarts members is known once the StatefulSet's controller has seen it.
        let objects = &self.observed.objects;
        if objects.newest().is_none() && !objects.pods.is_empty() {
            return Ok(());
        }
        // During a roll the status is written late, and without the annotation only the status knows of the approval.
        self.write_status(progress).await?;
        let annotations = self
            .desired
            .etcd
            .metadata
            .annotations
            .clone()
            .unwrap_or_default();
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
        let written = apis.write_metadata(&self.desired.etcd, metadata).await?;
        self.written(written);
        self.cache.rewritten = None;
        Ok(())
    }
}
