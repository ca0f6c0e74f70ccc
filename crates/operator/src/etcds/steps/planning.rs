//! The first step: observes the cluster, and selects the replica count and the etcd version.

use druid_common::clock::now;
use druid_operator_core::etcds::pruning::Pruning;
use druid_operator_core::etcds::version::{
    VersionEvidence, Versions, has_approval_expired, needs_inherited_version,
};
use druid_operator_core::etcds::{EffectiveSpec, registered_members};
use druid_operator_core::render::SpecError;
use druid_operator_core::status::operation::Failure;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::problem::Diagnostic as _;

use super::replicas::ReplicaStep;
use crate::etcds::Context;
use crate::etcds::apis::Apis;
use crate::etcds::cache::{ObserverCache, WriterCache};
use crate::etcds::desired::DesiredEtcd;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::objects::{cluster_objects, revision};
use crate::etcds::observe::observer::Observer;
use crate::etcds::observe::pruning::with_lost_fields;
use crate::etcds::observe::tasks::task_claims;
use crate::etcds::observe::versions::VersionFacts;
use crate::etcds::plan::progress::{PlanningResult, refusal};
use crate::etcds::plan::version::{current_template, may_bootstrap_again};
use crate::etcds::state::StateStore;
use crate::etcds::writer::{StateChange, StateWriter};
use crate::object_key::ObjectKey;
use crate::request::ApiError;

/// What the later steps work with.
pub(crate) struct Planned<'a> {
    pub(crate) desired: Box<DesiredEtcd>,
    pub(crate) observer: Observer<'a>,
    pub(crate) writer: StateWriter<'a>,
    pub(crate) result: PlanningResult,
}

pub(crate) async fn observe_and_plan<'a>(
    context: &'a Context,
    key: &'a ObjectKey,
    effective: Box<EffectiveSpec>,
    mut store: Box<StateStore>,
    observer_cache: &'a mut ObserverCache,
    writer_cache: &'a mut WriterCache,
) -> Result<Planned<'a>, ReconcileError> {
    let apis = &context.apis;
    let objects = cluster_objects(apis, key, &effective.spec).await?;

    let grants = &mut store.current.grants;
    if grants.holder().is_some_and(|claim| claim.task.is_some()) {
        grants.release_if_ended(&task_claims(apis, key).await?, now());
    }

    // What was recorded before another operator managed the Etcd no longer applies.
    let mut revisions = writer_cache.revisions(&effective.etcd);
    let is_takeover =
        has_approval_expired(objects.set.as_ref(), objects.update_revision(), &revisions);
    if is_takeover {
        store.current.approved_version = None;
    }
    let pod_revisions = objects.pods.values().filter_map(revision);
    revisions.forget_if_foreign(pod_revisions.chain(objects.update_revision()));

    // The replica count determines which members are queried.
    let replica_step = ReplicaStep {
        context,
        key,
        objects: &objects,
        revisions: &revisions,
        state: &store.current,
    };
    let (effective, replicas) = replica_step.run(effective).await?;
    let has_started = objects.set.is_some() || !revisions.is_empty();
    let settings = &context.settings;
    let host_paths = settings.host_paths.with_mounts_of(objects.pod_specs());
    let observer = Observer::start(context, key, &effective.spec, objects, observer_cache).await;

    let etcd = &effective.etcd;
    let pruning = with_lost_fields(apis, etcd, store.pruning.clone(), has_started).await?;
    let result = PlanningResult {
        replicas,
        handshakes: observer.latest().handshakes(),
        failures: pruning_failures(key, &pruning, has_started),
        pruning,
    };

    let facts = VersionFacts {
        settings,
        etcd,
        spec: &effective.spec,
        observed: observer.latest(),
        state: &store.current,
        revisions: &revisions,
        unwritten_record: writer_cache.unwritten_record(etcd).map(|it| &it.record),
        evidence: VersionEvidence::default(),
    };
    let evidence = read_evidence(apis, key, facts).await?;
    let versions = VersionFacts { evidence, ..facts }.decide(Versions::resolve);
    let objects = &observer.latest().objects;
    let template = current_template(etcd, objects, &store.current, &revisions, &versions)?;

    let (desired, etcd) = DesiredEtcd::split(*effective, host_paths, evidence);
    let mut writer = StateWriter::new(context, key, writer_cache, store, etcd, revisions, template);
    if let Some(version) = evidence.reported_version {
        stage_reported_version(&mut writer, &desired, &observer, version);
    }
    if is_takeover {
        writer.stage(StateChange::TakenOverVersion(versions.template));
    }
    // The target stays approved after the reconcile annotation is removed.
    let target = writer.view(&desired, &observer).versions().target;
    writer.stage(StateChange::ApprovedVersion(target));

    Ok(Planned {
        desired,
        observer,
        writer,
        result,
    })
}

/// Replaces the version that the template's image declares in the revisions and in the engine's record.
fn stage_reported_version(
    writer: &mut StateWriter<'_>,
    desired: &DesiredEtcd,
    observer: &Observer<'_>,
    version: Version,
) {
    let mut revisions = writer.view(desired, observer).revisions.clone();
    revisions.correct_version(version);
    writer.stage(StateChange::Revisions(revisions));

    let record = writer.view(desired, observer).current_record().ok();
    if let Some(corrected) = record.and_then(|record| record.with_reported_version(version)) {
        writer.stage(StateChange::UpgradeRecord(&corrected));
    }
}

/// A new Etcd does not start without its pruned fields, because a clone would be empty and backups unencrypted.
fn pruning_failures(key: &ObjectKey, pruning: &Pruning, has_started: bool) -> Vec<Failure> {
    if has_started {
        return Vec::new();
    }
    let problems = pruning.lost.iter().map(|field| SpecError::FieldPruned {
        field: field.path(),
    });
    problems
        .map(|problem| refusal(key, problem.with_remedy()))
        .collect()
}

/// Reads the evidence that the version depends on. For most Etcds, this makes no request.
async fn read_evidence(
    apis: &Apis,
    key: &ObjectKey,
    mut facts: VersionFacts<'_>,
) -> Result<VersionEvidence, ApiError> {
    if let Some(set) = &facts.observed.objects.set
        && facts.decide(needs_inherited_version)
        && let Some(config) = apis
            .config_map(&key.namespace, &facts.spec.identity.config_map())
            .await?
    {
        let releases = &facts.settings.releases;
        facts.evidence.inherited_version = releases.rendered_by_etcd_druid(set, &config);
    }

    let versions = facts.decide(Versions::resolve);
    facts.evidence.reported_version = versions.reported;

    if may_bootstrap_again(&facts, versions.reported.unwrap_or(versions.template)) {
        let leases = apis.leases(key).await?;
        facts.evidence.is_bootstrapping_again = registered_members(facts.spec, &leases) == 0;
    }
    Ok(facts.evidence)
}
