//! Executes the action of a start decision. No action deletes the existing data.
//!
//! | Action | The existing data |
//! |---|---|
//! | Keep it | stays in place, without false removal marks |
//! | Continue as a single member | stays in place, without the other members |
//! | Rebuild, restore or clone | is moved aside once its replacement is complete |
//! | Bootstrap, start empty or join | is moved aside, and etcd starts without data |

use std::time::Instant;

use druid_backup_core::point::Point;
use druid_backup_core::restorable::Loss;
use druid_backup_core::timeline::{Reason, TimelineId};
use druid_common::clock;
use druid_etcd_format::Revision;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::corruption::CorruptData;
use druid_sidecar_core::initialize::{Action, LocalData, OnDemand, Probe};
use druid_sidecar_core::metrics::{Restore, Work};

use super::{InitError, Initializer, RestoreFailure};
use crate::api_server::ApiError;
use crate::blocking::blocking;
use crate::bootstrap::BootstrapError;
use crate::data::{DataError, warn_if_unsaved};
use crate::mounted_config::MemberConfig;
use crate::restorer::{RestoreRequest, RestoredMember};

impl Initializer {
    /// `corrupt` is reported if the action replaces the data with a repair.
    pub(crate) async fn execute_action(
        &self,
        action: Action,
        corrupt: Option<CorruptData>,
        config: &MemberConfig,
    ) -> Result<(), InitError> {
        self.members.expect_list(action.joins());

        if action.joins() {
            self.begin_repair_by_join(corrupt.clone()).await;
        }

        match action {
            Action::Keep => self.clear_removal_marks().await,
            Action::Alone => self.continue_as_single_member(config).await?,
            Action::Rebuild => self
                .rebuild_wal(corrupt, config)
                .await
                .map_err(InitError::Rebuild)?,
            Action::Begin | Action::StartEmpty | Action::Follow => self.move_data_aside().await?,
            Action::Restore => {
                self.restore(RestoreRequest::latest(), corrupt, config)
                    .await?;
            }
            Action::Clone => self.clone_source(config).await?,
            Action::Join => Box::pin(self.join(config)).await?,
            Action::Rejoin => {
                let rejoin = Box::pin(self.rejoin(config));
                self.timed(Work::Restoration(Restore::SingleMember), rejoin)
                    .await?;
            }
        }

        self.end_repair(action, config).await;
        Ok(())
    }

    /// A failure does not keep etcd from starting: 3.5 ignores the marks, and the preflight for 3.6 finds them.
    async fn clear_removal_marks(&self) {
        match self.data.clear_removal_marks().await {
            Ok(members) => {
                for member in members {
                    tracing::warn!(%member, "cleared the removal mark of a live member");
                }
            }
            Err(error) => tracing::warn!(
                error = error.to_string(),
                "clearing false removal marks failed"
            ),
        }
    }

    async fn continue_as_single_member(&self, config: &MemberConfig) -> Result<(), InitError> {
        let removed = self.data.make_single_member().await?;
        tracing::warn!(?removed, "converted to a single-member cluster");

        self.publish_unbumped_recovery(config).await;
        Ok(())
    }

    async fn rebuild_wal(
        &self,
        corrupt: Option<CorruptData>,
        config: &MemberConfig,
    ) -> Result<(), DataError> {
        let staged = self.data.stage_rebuild().await?;
        self.swap_in_rebuild(staged, corrupt, config).await
    }

    pub(super) async fn move_data_aside(&self) -> Result<(), InitError> {
        if let Some(old_data) = self.data.move_aside().await.map_err(InitError::MoveAside)? {
            tracing::warn!(at = %old_data.display(), "the old data was moved aside");
        }
        Ok(())
    }

    /// Replaces the data with a backup from the member's own store.
    pub(crate) async fn restore(
        &self,
        mut request: RestoreRequest,
        corrupt: Option<CorruptData>,
        config: &MemberConfig,
    ) -> Result<RestoreReport, RestoreFailure> {
        let backups = self.backups.as_ref().ok_or(RestoreFailure::NoStore)?;

        // Clients may have seen revisions of the old data that no backup has. The revision bump must exceed them.
        if let Ok(LocalData::Readable { database, .. }) = self.data.inspect(&[]).await {
            request.seen = request.seen.max(database);
        }

        // A restore task has its own target, and its test restore has made this check.
        if request.reason == Reason::Restore {
            request.reported = self
                .reported_revision()
                .await
                .map_err(RestoreFailure::SnapshotLeases)?;
            request.seen = request.seen.max(request.reported.unwrap_or(request.seen));
        }

        if request.accepted == Loss::Refused {
            request.accepted = self.accepted_loss(config).await;
        }

        // A join may have moved corrupt data aside before the cluster lost its quorum.
        let corrupt = corrupt.or(self.data.unrepaired_corruption().await);

        let restore = async {
            let staged = backups
                .stage_restore(RestoredMember::from(config), request)
                .await
                .map_err(RestoreFailure::Backups)?;
            self.swap_in_restore(staged, corrupt, config)
                .await
                .map_err(RestoreFailure::Swap)
        };
        self.timed(Work::Restoration(Restore::SingleNode), restore)
            .await
    }

    /// Returns the revision that the snapshot Leases report as backed up.
    pub(crate) async fn reported_revision(&self) -> Result<Option<Revision>, ApiError> {
        let Some(names) = &self.snapshot_leases else {
            return Ok(None);
        };
        match self.leases.reported(names).await {
            // The API server may depend on this etcd.
            Err(_) if !self.requires_lease => Ok(None),
            reported => reported,
        }
    }

    /// Returns the loss that `druid initialize --accept-loss` or the Etcd's annotation accepts.
    pub(crate) async fn accepted_loss(&self, config: &MemberConfig) -> Loss {
        if self.accepts_loss {
            return Loss::Accepted;
        }
        self.leases.member(&config.name).await.accepted_loss
    }

    /// Creates the data from the backup of another cluster.
    async fn clone_source(&self, config: &MemberConfig) -> Result<(), BootstrapError> {
        let bootstrap = self.bootstrap.clone().ok_or(BootstrapError::NoSource)?;
        let member = RestoredMember::from(config);
        let quota = config.file.quota();
        let accepted = self.accepted_loss(config).await;

        let restore = async {
            let staged = blocking(move || bootstrap.stage(&member, quota, accepted)).await?;
            self.swap_in_restore(staged, None, config).await?;
            Ok(())
        };
        self.timed(Work::Restoration(Restore::SingleNode), restore)
            .await
    }

    /// Records the duration and the success of an operation in the metrics.
    pub(super) async fn timed<T, E>(
        &self,
        metric: Work,
        operation: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let started_at = Instant::now();
        let result = operation.await;
        self.metrics
            .with(|metrics| metrics.took(metric, result.is_ok(), started_at.elapsed()));
        result
    }

    /// Reports a recovery that continues at the revision of the data, without a new timeline.
    async fn publish_unbumped_recovery(&self, config: &MemberConfig) {
        let Ok(LocalData::Readable {
            log: OnDemand::Found(revision),
            ..
        }) = self.data.inspect(&[Probe::Log]).await
        else {
            return;
        };
        let report = RestoreReport {
            reason: Reason::Recovery,
            point: Point::between(TimelineId::INITIAL, revision, None, None),
            backed_up_at: None,
            timeline: None,
            bumped_to: revision,
            at: clock::now(),
            incomplete: None,
        };

        tracing::warn!(member = %config.name, "{report}");
        warn_if_unsaved(self.data.record_unpublished_restore(report).await);
    }
}
