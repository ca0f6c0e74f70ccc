//! The sync step: applies the Etcd's objects on its current etcd version, and expands its PVCs.

mod checks;

use druid_common::clock::now;
use druid_operator_core::spec_approval::is_reconcile_requested;
use druid_operator_core::status::operation::{Component, Failure};
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;

use crate::etcds::Context;
use crate::etcds::act::budget::desired_min_available;
use crate::etcds::act::children::{self, owner};
use crate::etcds::act::network_policy::{delete_disabled_policy, desired_policy};
use crate::etcds::act::scale_in::delete_departed_leases;
use crate::etcds::act::volumes::{delete_leftover_pvcs, expand_volumes};
use crate::etcds::cache::{ImageChecks, SyncCache};
use crate::etcds::desired::DesiredEtcd;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::observer::Observer;
use crate::etcds::plan::budget::with_min_available;
use crate::etcds::plan::peer_tls::is_changing_tls;
use crate::etcds::plan::progress::{Progress, SyncResult, WaitingFor, refusal};
use crate::etcds::plan::render::{render_fingerprint, rendered};
use crate::etcds::plan::revisions::{adopted_revisions, is_restart_requested};
use crate::etcds::writer::{StateChange, StateWriter};
use checks::SyncChecks;

/// Stores what must be known before the StatefulSet changes.
pub(crate) async fn record_before_sync(
    desired: &DesiredEtcd,
    observer: &Observer<'_>,
    writer: &mut StateWriter<'_>,
    progress: Progress<'_>,
) -> Result<(), ReconcileError> {
    if !desired.is_applicable() {
        return Ok(());
    }

    // Once the StatefulSet has changed, nothing shows which template the pods of a takeover have.
    if let Some(revisions) = adopted_revisions(&writer.view(desired, observer)) {
        writer.stage(StateChange::Revisions(revisions));
        writer.write_status(desired, observer, progress).await?;
    }

    // The `ScalingOut` condition makes the API server reject a scale-in while members are added.
    let current_replicas = observer.latest().objects.replicas();
    if current_replicas > 0 && desired.spec.running() > current_replicas {
        writer.write_status(desired, observer, progress).await?;
    }
    Ok(())
}

pub(crate) struct SyncStep<'a> {
    pub(crate) context: &'a Context,
    pub(crate) desired: &'a DesiredEtcd,
    pub(crate) earlier: Progress<'a>,
    /// Whether this is the Etcd's first reconcile.
    pub(crate) is_new: bool,
}

/// What [`SyncStep::apply`] is to write.
#[derive(Clone, Copy)]
struct ApplyPlan {
    version: Version,
    min_available: i32,
    /// Set for a requested reconcile. Gardener's webhook sets zones and tolerations only when the StatefulSet is written.
    rewrites_stateful_set: bool,
    /// Whether an earlier failure blocks changes to pods.
    is_blocked: bool,
}

/// Which objects were applied.
enum Applied {
    All,
    /// Only the StatefulSet and its prerequisites, so that the pods of a new Etcd start sooner.
    Pods,
    /// These failures or earlier ones have kept objects from being applied.
    Incomplete(Vec<Failure>),
}

impl SyncStep<'_> {
    /// Applies the desired state, keeping the etcd version of the pod template.
    pub(crate) async fn run(
        &self,
        observer: &mut Observer<'_>,
        writer: &mut StateWriter<'_>,
        cache: &mut SyncCache,
        image_checks: &mut ImageChecks,
    ) -> Result<SyncResult, ReconcileError> {
        let Self {
            context,
            desired,
            earlier,
            is_new,
        } = *self;
        if !desired.is_applicable() {
            return Ok(SyncResult::default());
        }

        let checks = SyncChecks {
            context,
            desired,
            observer,
            earlier,
        };
        let (mut result, version) = checks.run(writer, image_checks, is_new).await?;
        let Some(version) = version else {
            return Ok(result);
        };

        let view = writer.view(desired, observer);
        let generation = view.etcd.metadata.generation;
        let is_requested = is_reconcile_requested(view.etcd);
        let plan = ApplyPlan {
            version,
            min_available: desired_min_available(&context.apis, &view, &desired.spec).await?,
            rewrites_stateful_set: is_requested && cache.rewritten != generation,
            is_blocked: earlier.with_sync(&result).is_blocked(),
        };

        let fingerprint = render_fingerprint(&view, version, plan.min_available);
        if context.in_sync.is_due(view.key, fingerprint, now()) || plan.rewrites_stateful_set {
            cache.pvcs.are_in_sync = false;
            let applied = self.apply(observer, writer, plan).await;
            if !matches!(applied, Ok(Applied::All)) {
                context.in_sync.forget(writer.key());
            }
            match applied? {
                Applied::All => cache.rewritten = if is_requested { generation } else { None },
                Applied::Pods => result.is_partial = true,
                Applied::Incomplete(failures) => result.failures.extend(failures),
            }
        }
        if result.is_partial || earlier.with_sync(&result).is_blocked() {
            return Ok(result);
        }

        result.is_spec_applied = desired.newest;
        self.stage_applied_template(observer, writer, version)?;

        let view = writer.view(desired, observer);
        delete_departed_leases(&context.apis, &view).await?;

        let unexpandable = expand_volumes(&context.apis, &view, &mut cache.pvcs).await?;
        result.spec_errors.extend(unexpandable);
        let remedy = delete_leftover_pvcs(&context.apis, &view).await?;
        result.waiting_for = remedy.map(WaitingFor::Others);
        Ok(result)
    }

    /// Compares each object with its rendered form, and writes those that differ.
    async fn apply(
        &self,
        observer: &mut Observer<'_>,
        writer: &mut StateWriter<'_>,
        plan: ApplyPlan,
    ) -> Result<Applied, ReconcileError> {
        let apis = &self.context.apis;
        let view = writer.view(self.desired, observer);

        // Rendered objects are large, and many reconciles wait for the API server at once, so only `children` outlives
        // this statement.
        let mut failures = Vec::new();
        let mut children = match rendered(&view, plan.version) {
            Ok(objects) => {
                if let Err(problems) = &objects.stateful_set {
                    failures.extend(problems.0.iter().map(|problem| refusal(view.key, problem)));
                }
                children::children(&with_min_available(objects, plan.min_available))?
            }
            Err(why) => return Ok(Applied::Incomplete(vec![refusal(view.key, why)])),
        };
        for child in &mut children {
            child.rewrite = child.component == Component::StatefulSet && plan.rewrites_stateful_set;
        }
        children.extend(desired_policy(apis, &view).await?);

        let is_blocked = plan.is_blocked || !failures.is_empty();
        if is_blocked {
            children.retain(|child| child.component != Component::StatefulSet);
            if is_changing_tls(&view) {
                children.retain(|child| child.component != Component::ConfigMap);
            }
        } else if let Some(grant) = &self.earlier.planning.replicas.grant {
            writer.begin_disruption(observer, grant).await?;
        }

        // Only the first reconcile assumes that no object exists. An interrupted reconcile may have created some.
        let view = writer.view(self.desired, observer);
        if self.is_new && !is_blocked && view.stateful_set().is_none() {
            let failures = children::bootstrap(apis, owner(&view), &children).await?;
            return Ok(if failures.is_empty() {
                Applied::Pods
            } else {
                Applied::Incomplete(failures)
            });
        }

        failures.extend(children::sync(apis, owner(&view), &children).await?);
        drop(children);
        delete_disabled_policy(apis, &view).await?;
        if is_blocked || !failures.is_empty() {
            return Ok(Applied::Incomplete(failures));
        }

        observer.read_applied_objects(&self.desired.spec).await?;
        Ok(Applied::All)
    }

    /// Stages the template that the StatefulSet has now. The update step restarts the pods that have another one.
    fn stage_applied_template(
        &self,
        observer: &Observer<'_>,
        writer: &mut StateWriter<'_>,
        version: Version,
    ) -> Result<(), serde_json::Error> {
        let view = writer.view(self.desired, observer);
        let applied = MemberTemplate {
            version,
            template: view.revisions.template_hash(&view.template_spec())?,
        };
        if applied != *view.template {
            tracing::info!(
                name = view.key.name,
                %version,
                source = ?view.versions().source,
                template = applied.template.0,
                "pod template changed"
            );
        }

        if self.desired.evidence.is_bootstrapping_again {
            // The pods need no rolling update. They are replaced because they wait for an outdated image.
            let mut revisions = view.revisions.clone();
            for created_from in revisions.0.values_mut() {
                created_from.clone_from(&applied);
            }
            writer.stage(StateChange::Revisions(revisions));
        }
        writer.stage(StateChange::Template(applied));
        writer.stage_update_revision(self.desired, observer);

        let view = writer.view(self.desired, observer);
        if is_restart_requested(&view) {
            let template = view.revisions.restart_hash(&view.template_spec())?;
            writer.stage(StateChange::Template(MemberTemplate { version, template }));
            writer.stage_update_revision(self.desired, observer);
        }
        Ok(())
    }
}
