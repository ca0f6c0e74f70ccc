//! The checks and the preparation of a restore task before it stops any member.

use std::time::Duration;

use druid_api::TaskResult;
use druid_backup_core::point::Target;
use druid_backup_core::timeline::TimelineSelector;
use druid_operator_core::ops_task::{
    NotRestorable, SnapshotRequest, TEST_RESTORE_TIMEOUT, TaskFailure, restore_check,
};
use druid_sidecar_core::recovery::test_restore::{Capacity, RestoreSize, RestoreTarget, Tested};
use druid_sidecar_core::relay::SidecarRequest;
use futures_util::future::join_all;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::runner::TaskContext;
use crate::etcds::Survivors;
use crate::sidecar_client::{LIST_TIMEOUT, SidecarClient};

const DELTA_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) struct Admission<'a> {
    pub(super) task: &'a TaskContext,
    pub(super) found: &'a Survivors,
    /// Whether the cluster has quorum.
    pub(super) serves: bool,
}

impl Admission<'_> {
    /// Backs up the present, runs a test restore, and checks that every member could be the seed.
    pub(super) async fn test(&self, target: RestoreTarget) -> Result<Tested, NotRestorable> {
        let members = self.members().await?;
        let Some((first, sidecar, _)) = members.first() else {
            let why = "all PVCs have lost their volumes; delete the PVCs and their pods";
            return Err(NotRestorable::Unknown(why.to_owned()));
        };
        let namespace = &self.task.attempt.sidecar.namespace;
        let require_space = |size| {
            members.iter().try_for_each(|(pod, _, capacity)| {
                let fits = capacity.require_space(size);
                fits.map_err(|it| NotRestorable::Unknown(it.message_for_pod(namespace, pod)))
            })
        };
        // The test restore must not fill the volume of a running member.
        require_space(RestoreSize::default())?;
        if self.serves {
            let failed =
                |it| NotRestorable::Busy(format!("cannot back up the current state: {it}"));
            self.back_up().await.map_err(failed)?;
        }
        let timeout = TEST_RESTORE_TIMEOUT.unsigned_abs();
        let tested: Tested = request(
            first,
            sidecar,
            SidecarRequest::RestorableTo(target),
            timeout,
        )
        .await?;
        require_space(tested.size)?;
        Ok(tested)
    }

    /// Lets the members build the tested point while the cluster still serves. A seed that has not done so restores from the
    /// store, so a failure only prolongs the outage.
    pub(super) async fn prepare(
        &self,
        target: RestoreTarget,
        tested: &Tested,
        test_took: Duration,
    ) {
        // The end of a timeline moves until the cluster stops. Only the seed's order can accept a loss.
        if !self.serves || target.target() == Target::Latest || tested.loss.is_some() {
            return;
        }
        let Ok(members) = self.members().await else {
            return;
        };

        let step = "Building the restored database on the members, which still serve";
        self.task.report(step, &TaskResult::default());

        let point = RestoreTarget {
            timeline: Some(TimelineSelector(tested.point.timeline)),
            revision: Some(tested.point.revision),
            time: None,
            restores_users: target.restores_users,
        };
        let timeout = preparation_timeout(test_took);
        let requests = members
            .iter()
            .filter(|(_, _, capacity)| capacity.fits_preparation(tested.size))
            .map(|(pod, sidecar, _)| prepare_member(pod, sidecar, point, timeout));
        join_all(requests).await;
    }

    /// Queries the sidecar of every member that has a volume. A sidecar that responds also supports the restore order.
    async fn members(&self) -> Result<Vec<(&str, SidecarClient, Capacity)>, NotRestorable> {
        let all = self.task.sidecars_of(&self.task.attempt.sidecar).await;
        let mut all = all.map_err(|it| NotRestorable::Busy(it.to_string()))?;
        let mut members = Vec::new();
        for (member, resources) in self
            .found
            .resources
            .iter()
            .filter(|(_, it)| it.lost.is_none())
        {
            let pod = resources.pod.as_ref().map_or("", |it| it.name.as_str());
            let sidecar = all.remove(pod).flatten().ok_or_else(|| {
                NotRestorable::Busy(format!(
                    "{member} has no running pod; check the Events of its pod"
                ))
            })?;
            let capacity = request(pod, &sidecar, SidecarRequest::Capacity, LIST_TIMEOUT).await?;
            members.push((pod, sidecar, capacity));
        }
        Ok(members)
    }

    /// Takes a delta snapshot. After a full snapshot, garbage collection could delete the deltas that the target needs.
    async fn back_up(&self) -> Result<(), TaskFailure> {
        let leader = self.task.leading_sidecar().await?;
        leader
            .take(SnapshotRequest::Delta, DELTA_TIMEOUT)
            .await
            .map(drop)
    }
}

/// A build also writes the database, so it may take much longer than the test. A member with a hanging disk or store
/// connection must not delay the restore beyond that.
fn preparation_timeout(test_took: Duration) -> Duration {
    let longest = TEST_RESTORE_TIMEOUT
        .unsigned_abs()
        .saturating_sub(test_took);
    (test_took * 10).max(Duration::from_secs(30)).min(longest)
}

async fn prepare_member(
    pod: &str,
    sidecar: &SidecarClient,
    point: RestoreTarget,
    timeout: Duration,
) {
    let preparation = SidecarRequest::PrepareRestore(point);
    if let Err(why) = request::<IgnoredAny>(pod, sidecar, preparation, timeout).await {
        tracing::warn!(pod, %why, "preparing the restore failed; the task continues");
    }
}

async fn request<T: DeserializeOwned>(
    pod: &str,
    sidecar: &SidecarClient,
    request: SidecarRequest,
    timeout: Duration,
) -> Result<T, NotRestorable> {
    let answer = sidecar.request(request, timeout).await.map_err(|error| {
        NotRestorable::Busy(format!(
            "{pod}: {error}; check that its sidecar runs this version of druid"
        ))
    })?;
    restore_check(answer.status.as_u16(), &answer.body).map_err(|error| match error {
        NotRestorable::Unknown(why) => NotRestorable::Unknown(format!("{pod}: {why}")),
        NotRestorable::Busy(_) | NotRestorable::Corrupt(_) => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preparation_gets_ten_times_as_long_as_the_test_within_the_common_timeout() {
        for (test_took, expected) in [(1, 30), (20, 200), (600, 1200), (2000, 0)] {
            let timeout = preparation_timeout(Duration::from_secs(test_took));
            assert_eq!(timeout, Duration::from_secs(expected));
        }
    }
}
