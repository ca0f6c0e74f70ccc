//! The rolling update step: carries out the [`RollPlan`], usually by running the upgrade engine.

mod engine;
mod grant;
mod platform;
mod readiness;

use druid_operator_core::arbiter::UPDATE_WAITS;
use druid_operator_core::etcds::RollPlan;
use druid_upgrade::{DesiredState, Record, Step};

use crate::etcds::Context;
use crate::etcds::act::broken_pods::{
    replace_broken_pods, replace_restoring_pod, replace_stranded,
};
use crate::etcds::cache::UpdateCache;
use crate::etcds::desired::DesiredEtcd;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::observer::Observer;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::{Progress, UpdateResult, WaitingFor, refusal};
use crate::etcds::plan::update::{
    desired_state, has_update_begun, plan_update, stranded_pods, upgrade_progress,
};
use crate::etcds::writer::StateWriter;
use engine::run_engine;
use grant::request_update;
use platform::PodPlatform;
use readiness::update_on_readiness;

#[derive(Clone, Copy)]
pub(crate) struct UpdateStep<'a> {
    context: &'a Context,
    desired: &'a DesiredEtcd,
    earlier: Progress<'a>,
}

/// Whether the engine runs in this reconcile.
enum EngineStart {
    Run(DesiredState),
    Wait(WaitingFor),
    NotNeeded,
}

impl<'a> UpdateStep<'a> {
    pub(crate) fn new(
        context: &'a Context,
        desired: &'a DesiredEtcd,
        earlier: Progress<'a>,
    ) -> Self {
        Self {
            context,
            desired,
            earlier,
        }
    }

    /// Advances the rolling update, if there is anything to do.
    pub(crate) async fn run<'r>(
        self,
        observer: &mut Observer<'r>,
        writer: &mut StateWriter<'r>,
        cache: &mut UpdateCache,
    ) -> Result<UpdateResult, ReconcileError> {
        let mut result = UpdateResult::default();
        if self.desired.spec.bootstrap.is_some() {
            if !self.earlier.is_blocked() {
                replace_restoring_pod(&self.context.apis, &writer.view(self.desired, observer))
                    .await?;
            }
            return Ok(result);
        }

        let mut rolled = self
            .roll_to_next_version(observer, writer, cache, &mut result)
            .await;

        // The next upgrade of a longer path starts at once, so that the status never reports success in between.
        let view = writer.view(self.desired, observer);
        let is_done = rolled.is_ok() && result.step == Some(Step::Done);
        if is_done && view.versions().template != view.versions().target {
            rolled = self
                .roll_to_next_version(observer, writer, cache, &mut result)
                .await;
        }

        match rolled {
            Ok(()) => {}
            Err(error @ (ReconcileError::Unobserved(_) | ReconcileError::Evicted(_))) => {
                result.waiting_for = Some(WaitingFor::UpdateBlocker(format!(
                    "{UPDATE_WAITS}: {error}"
                )));
            }
            Err(error) => return Err(error),
        }
        Ok(result)
    }

    async fn roll_to_next_version<'r>(
        self,
        observer: &mut Observer<'r>,
        writer: &mut StateWriter<'r>,
        cache: &mut UpdateCache,
        result: &mut UpdateResult,
    ) -> Result<(), ReconcileError> {
        let apis = &self.context.apis;
        let mut view = writer.view(self.desired, observer);
        let record = match view.current_record() {
            Ok(record) => record,
            Err(error) => {
                self.context.release_upgrade_slot(view.key);
                result.failures.push(refusal(view.key, error));
                return Ok(());
            }
        };

        let mut plan = plan_update(&view, &record, None, self.earlier.with_update(result));
        if plan == RollPlan::TryReadinessUpdate {
            let readiness = update_on_readiness(self, observer, writer, result).await?;
            view = writer.view(self.desired, observer);
            plan = plan_update(
                &view,
                &record,
                Some(readiness),
                self.earlier.with_update(result),
            );
        }

        let is_restarting = matches!(plan, RollPlan::Prepare(_)) && record.current.is_some();
        if !matches!(plan, RollPlan::ChangeVersion(_)) && !is_restarting {
            self.context.release_upgrade_slot(view.key);
        }

        if plan == RollPlan::UpToDate {
            let stranded = stranded_pods(&view);
            if !stranded.is_empty()
                && let Some(grant) = request_update(apis, &view, result).await?
            {
                replace_stranded(apis, &stranded, &grant).await?;
            }
        }

        let want = match self.admit_engine(&view, plan, &record) {
            EngineStart::Run(want) => want,
            EngineStart::Wait(event) => {
                result.waiting_for = Some(event);
                return Ok(());
            }
            EngineStart::NotNeeded => return Ok(()),
        };
        let Some(grant) = request_update(apis, &view, result).await? else {
            if record.current.is_none() {
                self.context.release_upgrade_slot(view.key);
            }
            // The sidecars may be following the orders of the task, so their refusals to start etcd do not count.
            return Ok(replace_broken_pods(apis, &view, view.processes()).await?);
        };

        let platform = PodPlatform {
            step: self,
            grant: &grant,
            target: want.target.version,
            observer,
            writer,
            cache,
            result,
            snapshot: None,
        };
        run_engine(platform, &want, record).await
    }

    /// A version change acquires an upgrade slot here.
    fn admit_engine(self, view: &EtcdView<'_>, plan: RollPlan, record: &Record) -> EngineStart {
        match plan {
            // A rollout skips a suspended Etcd, so this is no blocker that it would have to limit.
            RollPlan::Hold if view.spec().suspended && has_update_begun(view) => {
                let why = format!("{UPDATE_WAITS} while reconciliation is suspended");
                EngineStart::Wait(WaitingFor::Turn(why))
            }
            RollPlan::Hold | RollPlan::TryReadinessUpdate | RollPlan::UpToDate => {
                EngineStart::NotNeeded
            }
            RollPlan::WaitForMove => {
                let why = "until the source cluster's members have been removed, or the move is rolled back";
                EngineStart::Wait(WaitingFor::UpdateBlocker(format!("{UPDATE_WAITS} {why}")))
            }
            RollPlan::WaitForRollout => {
                let why = "the Etcd waits for its turn in the rollout (kubectl druid upgrade plan)";
                EngineStart::Wait(WaitingFor::Turn(why.to_owned()))
            }
            RollPlan::UpdateSpec => {
                EngineStart::Run(desired_state(view, view.template.version, None))
            }
            RollPlan::Prepare(version) => EngineStart::Run(desired_state(view, version, Some(0))),
            RollPlan::ChangeVersion(version) => {
                if self
                    .context
                    .acquire_upgrade_slot(view.key, upgrade_progress(record))
                {
                    return EngineStart::Run(desired_state(view, version, None));
                }
                let limit = view.settings.config.max_upgrades;
                EngineStart::Wait(WaitingFor::Turn(format!(
                    "the limit of {limit} concurrent upgrades is reached (controllers.etcd.maxConcurrentUpgrades)"
                )))
            }
        }
    }
}
