//! The maintenance step of a reconcile. With default settings and no reports, it makes no request.

use druid_common::clock::now;
use druid_core::api::EtcdOpsTask;
use druid_core::api::conditions::{Kind, Truth, find};
use druid_core::operator::etcds::is_progressing;
use druid_core::operator::maintenance::{
    Assessment, Blocker, Plan, Reports, Settings, is_scheduled_task, scheduled_task,
};
use druid_core::operator::ops_task::Task;
use druid_core::operator::render::SpecError;
use druid_core::sidecar::maintenance::{DefragmentRequest, LeaseAnnotation, SpaceReport};
use druid_core::sidecar::shared::Shared;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::ApiResource;

use crate::etcds::plan::verdicts::task_claims;
use crate::etcds::progress::Progress;
use crate::etcds::reconcile::Reconcile;
use crate::request::ApiError;

impl Reconcile<'_> {
    /// Follows the last automatic task, and creates the next. A failed request is retried later, because it must not
    /// keep the status from being written.
    pub(crate) async fn maintain(&mut self, leases: &mut [Lease], progress: &mut Progress) {
        if self.desired.spec.replicas == 0 || !self.desired.spec.runtime_components {
            return;
        }
        let settings = Settings::of(&self.desired.etcd).unwrap_or_else(|cause| {
            progress
                .spec_errors
                .push(SpecError::InvalidMaintenance { cause });
            Settings::disabled()
        });
        let mut result = self.follow_maintenance_task(leases).await;
        let reports = Reports::of(&self.desired.spec, leases);
        // A stopped upgrade leaves different versions, which allow a defragmentation only under NOSPACE.
        let awaits_update = self.is_update_unfinished() && !reports.has_nospace_alarm();
        let blocker = self
            .maintenance_blocker(leases, &reports, progress)
            .or(awaits_update.then_some(Blocker::Updating));
        let scheduled = self.accept_defragment_request(leases).await;
        self.state.current.maintenance.observe(&reports);
        let mut plan = self
            .state
            .current
            .maintenance
            .plan(&settings, &reports, blocker, now());
        if let Plan::CreateTask { compacts } = plan {
            result = self.create_maintenance_task(compacts).await;
            if result.is_ok() {
                self.state.current.maintenance.created(&reports);
                plan = Plan::AwaitTask;
            }
        }
        let history = &self.state.current.maintenance;
        let configured = self
            .annotate_members(leases, history.monitor_settings(&settings))
            .await;
        progress.maintenance = Assessment::new(&self.key.name, history, &reports, plan, now());
        if let Err(error) = result.and(configured).and(scheduled) {
            tracing::warn!(%error, "automatic maintenance failed; retrying");
            progress.maintenance.retry(now());
        }
    }

    /// A task cannot reach externally managed members, so their sidecar keeps its schedule. During a move, a task would
    /// check the health of only some members, so the run is skipped.
    async fn accept_defragment_request(&self, leases: &[Lease]) -> Result<(), ApiError> {
        let (spec, apis) = (&self.desired.spec, &self.context.apis);
        let (namespace, name) = (&self.key.namespace, &self.key.name);
        let found = leases
            .iter()
            .find_map(|it| Some((it, DefragmentRequest::read(it.annotations())?)));
        let Some((lease, request)) = found.filter(|_| spec.has_pods()) else {
            return Ok(());
        };
        let mut tasks = task_claims(apis, self.key)
            .await?
            .into_iter()
            .filter_map(|it| it.task);
        let removal = DefragmentRequest::removal(lease.metadata.resource_version.as_deref());
        apis.change(
            namespace,
            &ApiResource::erase::<Lease>(&()),
            &lease.name_any(),
            &removal,
        )
        .await?;
        if self.role().is_shared() || tasks.any(|it| is_scheduled_task(name, &it)) {
            tracing::info!(
                namespace,
                name,
                "scheduled defragmentation skipped during a move or the previous run"
            );
            return Ok(());
        }
        self.create_owned_task(scheduled_task(spec, request)).await
    }

    async fn follow_maintenance_task(&mut self, leases: &mut [Lease]) -> Result<(), ApiError> {
        let (apis, history) = (&self.context.apis, &mut self.state.current.maintenance);
        if !history.is_running() {
            return Ok(());
        }
        let object = apis
            .task(&self.key.namespace, &history.last_task(&self.key.name))
            .await?;
        let task = object.as_ref().map(Task::of);
        if history.follow(task.as_ref(), now()) {
            return self.annotate_members::<SpaceReport>(leases, None).await;
        }
        Ok(())
    }

    pub(crate) fn maintenance_blocker(
        &self,
        leases: &[Lease],
        reports: &Reports,
        progress: &Progress,
    ) -> Option<Blocker> {
        let (etcd, spec) = (&self.desired.etcd, &self.desired.spec);
        let is_updating = progress
            .step
            .as_ref()
            .is_some_and(|it| is_progressing(it, false));
        let all_ready = etcd
            .status
            .as_ref()
            .and_then(|it| find(it, Kind::AllMembersReady));
        let is_shared = leases
            .iter()
            .any(|it| Shared::of(it.annotations()).is_some());
        let blockers = [
            (!spec.has_pods(), Blocker::ExternalMembers),
            (spec.suspended, Blocker::Suspended),
            (!spec.source.is_empty() || is_shared, Blocker::Moving),
            (
                self.state.current.grants.is_held_by_controller(),
                Blocker::Updating,
            ),
            // An upgrade waits for the end of a NOSPACE alarm, so the cure must not wait for the upgrade.
            (
                is_updating && !reports.has_nospace_alarm(),
                Blocker::Updating,
            ),
            (
                all_ready.is_none_or(|it| it.status != Truth::True.word()),
                Blocker::MembersNotReady,
            ),
        ];
        blockers
            .into_iter()
            .find_map(|(applies, blocker)| applies.then_some(blocker))
    }

    async fn create_maintenance_task(&self, compacts: bool) -> Result<(), ApiError> {
        let task = self
            .state
            .current
            .maintenance
            .next_task(&self.desired.spec.identity, compacts);
        self.create_owned_task(task).await
    }

    pub(crate) async fn create_owned_task(&self, task: EtcdOpsTask) -> Result<(), ApiError> {
        let apis = &self.context.apis;
        match apis.create_task(&task).await {
            // etcd-druid's CRD prunes the operation, and the API server rejects the empty config.
            Err(error) if error.status() == Some(422) => {
                apis.create_task(&task.with_config_in_annotation()).await
            }
            created => created,
        }
    }

    /// Stores `value` in each member Lease that has another value, and drops the outdated value from `leases`.
    async fn annotate_members<A: LeaseAnnotation + PartialEq>(
        &self,
        leases: &mut [Lease],
        value: Option<A>,
    ) -> Result<(), ApiError> {
        let kind = ApiResource::erase::<Lease>(&());
        for lease in leases {
            let name = lease.name_any();
            if A::read(lease.annotations()) != value
                && self.desired.spec.members().any(|it| it == name)
            {
                let patch = A::patch(value.as_ref());
                self.context
                    .apis
                    .change(&self.key.namespace, &kind, &name, &patch)
                    .await?;
                lease.annotations_mut().remove(A::NAME);
            }
        }
        Ok(())
    }
}
