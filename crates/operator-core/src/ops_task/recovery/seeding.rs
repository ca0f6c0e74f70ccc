//! The third phase of a recovery: wait until the seed serves. The other members stay on hold, and keep their data.

use druid_sidecar_core::recovery::OrderProgress;
use druid_upgrade::etcd::cluster::Answered;

use super::observation::Seed;
use super::outcome::seed_result;
use super::{Decision, Recovery, RecoveryBlocker, RecoveryCluster, RecoveryInputs, RecoveryStep};

impl Recovery {
    /// Waits until the seed serves, and then records the source of its data and the possible loss.
    pub(super) fn record_seed(&self, inputs: &RecoveryInputs<'_>, seed: Seed<'_>) -> Decision {
        let cluster = &inputs.cluster;
        let Some(revision) = serving_seed_revision(cluster, seed) else {
            return self.await_seed(inputs, seed);
        };

        let backup = inputs.backup_of(cluster.joined.side_of(seed.name));
        let result = seed_result(cluster, seed, revision, backup.written());
        Ok(RecoveryStep::Record(Box::new(result)))
    }

    /// The sidecar retries a failed order, so a failure does not end the task at once. It shortens the timeout.
    fn await_seed(&self, inputs: &RecoveryInputs<'_>, seed: Seed<'_>) -> Decision {
        let wait = |timeout, awaited: String| {
            inputs.wait_or_fail(
                timeout,
                awaited.clone(),
                RecoveryBlocker::SeedTimeout(awaited),
            )
        };

        let Some(OrderProgress::Failed { why }) = seed.resources.progress(inputs.cluster.task)
        else {
            let awaited = match &seed.resources.stage {
                Some(stage) => format!("{} to serve: {stage}", seed.name),
                None => format!("{} to serve", seed.name),
            };
            return wait(self.seed_timeout(), awaited);
        };

        let awaited = format!("{}, which cannot start yet: {why}", seed.name);
        if self.restore.is_none() {
            return wait(self.failing_seed_timeout(), awaited);
        }

        // The cluster may have been healthy, so a restore task that keeps failing must end the outage soon.
        if !inputs.within(self.stop_timeout) {
            return Err(RecoveryBlocker::RestoreFailed {
                member: seed.name.clone(),
                why: why.clone(),
            });
        }
        wait(self.seed_timeout(), awaited)
    }
}

/// Returns the seed's revision once it has executed its order and serves as the only member. A read alone would not prove
/// that the new cluster exists, because the seed could be serving as a member of the old one.
pub(super) fn serving_seed_revision(cluster: &RecoveryCluster<'_>, seed: Seed<'_>) -> Option<i64> {
    let Answered::Known(member_list) = &cluster.etcd.membership else {
        return None;
    };

    // An abandoned member is not on hold. If it has no data, it may join the seed at any time.
    let abandoned = &cluster.joined.outside;
    let is_alone = member_list
        .iter()
        .all(|listed| listed.name == *seed.name || abandoned.contains(&listed.name));

    if is_alone && seed.resources.has_completed_order(cluster.task) {
        cluster.serving.get(seed.name).copied()
    } else {
        None
    }
}
