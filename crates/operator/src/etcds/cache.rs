//! The in-memory state of an Etcd between reconciles.

use std::collections::BTreeMap;

use druid_api as api;
use druid_operator_core::etcds::image_check::Verdict;
use druid_operator_core::etcds::in_place::Patchability;
use druid_operator_core::etcds::scale_in::ServiceExit;
use druid_operator_core::etcds::{Conflicts, RevisionHistory};
use druid_operator_core::leases::LeaseClocks;
use druid_operator_core::pod_blocker::PodBlocker;
use druid_operator_core::upgrade_summary::UpgradeSummary;
use druid_upgrade::etcd::cluster::{ForcedSnapshots, Listed};
use druid_upgrade::{DesiredState, Needs, Record, Step};
use druid_upgrade_engine::checks::Checks;
use jiff::{SignedDuration, Timestamp};

use super::members::clients::Clients;
use super::members::write_gap::WriteGap;

/// Losing this cache is always safe. Every Etcd has one, so large fields that are usually absent are boxed.
///
/// The observer, the state writer and each step borrow only their own part.
#[derive(Debug, Default)]
pub(super) struct ReconcileCache {
    /// Set during a reconcile. If it is still set when the next one starts, the previous reconcile panicked.
    pub(super) unfinished: bool,
    /// The Etcd's UID. A recreated Etcd of the same name starts with an empty cache.
    uid: Option<String>,
    pub(super) conflicts: Option<Box<Conflicts>>,
    /// Set if the last reconcile found nothing to do and the status is up to date.
    pub(super) idle: Option<Idle>,
    pub(super) observer: ObserverCache,
    pub(super) writer: WriterCache,
    pub(super) steps: StepCaches,
}

impl ReconcileCache {
    /// Frees what the next reconcile does not need.
    pub(super) fn retain(&mut self, retention: Retention) {
        self.observer
            .write_gap
            .take_if(|gap| match retention.write_gap {
                WriteGapRetention::Keep => false,
                WriteGapRetention::KeepWhileOpen => !gap.is_open(),
                WriteGapRetention::Drop => true,
            });
        if !retention.keeps_clients {
            self.observer.clients = Clients::default();
        }
        if retention.idle.is_some() {
            self.steps.update.image_checks.clear();
            self.steps.update.reads.checks = Checks::default();
        }
        self.idle = retention.idle;
    }

    /// Clears the cache if it belongs to an Etcd with another UID.
    pub(super) fn reset_unless_for(&mut self, uid: Option<&String>) {
        if self.uid.as_ref() != uid {
            *self = Self {
                unfinished: self.unfinished,
                uid: uid.cloned(),
                ..Self::default()
            };
        }
    }
}

/// What the cache keeps after a complete reconcile.
pub(super) struct Retention {
    pub(super) keeps_clients: bool,
    pub(super) write_gap: WriteGapRetention,
    pub(super) idle: Option<Idle>,
}

/// Whether the measurement of the write gap continues.
#[derive(Clone, Copy)]
pub(super) enum WriteGapRetention {
    Keep,
    /// An outage stops the upgrade, and is measured to its end.
    KeepWhileOpen,
    Drop,
}

#[derive(Debug, Default)]
pub(super) struct ObserverCache {
    /// Kept only during a rolling update: each client holds connections, and there can be tens of thousands of members.
    pub(super) clients: Clients,
    pub(super) write_gap: Option<WriteGap>,
    pub(super) denials: Option<Box<Denials>>,
}

#[derive(Debug, Default)]
pub(super) struct WriterCache {
    pub(super) record: Option<Box<UnwrittenRecord>>,
    /// Since when a status change has been waiting to be written.
    pub(super) unwritten_since: Option<Timestamp>,
    /// Whether a Lease marked its member as leaving when the status was last reported. The condition loses that fact while
    /// the cluster is hibernated or has no StatefulSet.
    pub(super) has_leaving_members: bool,
    pub(super) clocks: LeaseClocks,
}

impl WriterCache {
    /// Returns the cached record, provided that it is based on the currently stored record.
    pub(super) fn unwritten_record(&self, etcd: &api::Etcd) -> Option<&UnwrittenRecord> {
        let upgrade = etcd.status.as_ref().and_then(|it| it.upgrade.as_ref());
        let stored = upgrade.and_then(|it| it.record.as_ref());
        self.record
            .as_deref()
            .filter(|it| it.base.as_ref() == stored)
    }

    /// Returns the revisions that belong to the latest record.
    pub(super) fn revisions(&self, etcd: &api::Etcd) -> RevisionHistory {
        let upgrade = etcd.status.as_ref().and_then(|it| it.upgrade.as_ref());
        self.unwritten_record(etcd).map_or_else(
            || RevisionHistory::read(upgrade.and_then(|it| it.revisions.as_deref())),
            |it| it.revisions.clone(),
        )
    }
}

#[derive(Debug, Default)]
pub(super) struct StepCaches {
    /// Set while the update strategy is switched to advance the current revision.
    pub(super) strategy_deadline: Option<Timestamp>,
    /// The wait for the member that a scale-in removes next.
    pub(super) service_exit: Option<Box<ServiceExit>>,
    pub(super) sync: SyncCache,
    pub(super) update: UpdateCache,
}

#[derive(Debug, Default)]
pub(super) struct SyncCache {
    /// The generation of the Etcd for which the StatefulSet was rewritten, while a reconcile annotation is pending.
    pub(super) rewritten: Option<i64>,
    pub(super) pvcs: PvcCache,
}

#[derive(Debug, Default)]
pub(super) struct PvcCache {
    /// Whether all PVCs had the requested size, and neither the spec nor a watched object has changed since.
    pub(super) are_in_sync: bool,
    /// The UIDs of the kept PVCs whose expansion was rejected, and is retried only on request.
    pub(super) unexpandable: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct UpdateCache {
    pub(super) reads: ReadCache,
    pub(super) image_checks: ImageChecks,
    pub(super) prepared: Prepared,
    pub(super) wal_preparation: Option<Box<WalPreparation>>,
    /// The extra reads that the engine has requested for its next round.
    pub(super) needs: Needs,
    /// The last upgrade message that was logged, to suppress repeats.
    pub(super) logged: String,
    /// The last refusal that required reading all data.
    pub(super) refused: Option<Box<Refused>>,
}

impl UpdateCache {
    /// Returns the preparation of this attempt. The work of an earlier attempt does not count.
    pub(super) fn wal_preparation(&mut self, attempt: u32) -> &mut WalPreparation {
        self.wal_preparation
            .take_if(|cached| cached.attempt != attempt);
        self.wal_preparation.get_or_insert_with(|| {
            Box::new(WalPreparation {
                attempt,
                ..WalPreparation::default()
            })
        })
    }
}

/// The verdict of each image check and its time, by the name of the Job.
pub(super) type ImageChecks = BTreeMap<String, (Verdict, Timestamp)>;

/// The reads that outlast a reconcile. A rolling update and a scale-in share them, so they never hash at the same time.
#[derive(Debug, Default)]
pub(super) struct ReadCache {
    pub(super) checks: Checks,
    /// The last snapshot taken, with the engine's name for it. Its task has finished, and need not be read again.
    pub(super) taken: Option<(String, api::TaskSnapshot)>,
    /// The last verification, with the engine's name for the snapshot.
    pub(super) verified: Option<(String, Verified)>,
}

/// An upgrade record that may be ahead of the stored record.
#[derive(Debug)]
pub(super) struct UnwrittenRecord {
    /// The stored record that this record is based on.
    pub(super) base: Option<api::UpgradeRecord>,
    pub(super) record: Record,
    /// The revisions that match `record`. The stored revisions could name a version that it has already left.
    pub(super) revisions: RevisionHistory,
}

/// Why the missing pods were denied, according to the last list of Events.
#[derive(Debug)]
pub(super) struct Denials {
    pub(super) since: Timestamp,
    pub(super) by_pod: BTreeMap<String, PodBlocker>,
}

/// A cached refusal. Evaluating it again would read all data of the members.
#[derive(Debug)]
pub(super) struct Refused {
    /// When the refusal is evaluated again.
    pub(super) until: Timestamp,
    pub(super) want: DesiredState,
    pub(super) step: Step,
    pub(super) summary: Option<UpgradeSummary>,
}

/// The progress of a background snapshot verification.
pub(super) type Verified = tokio::sync::watch::Receiver<druid_upgrade::etcd::cluster::SnapshotWork>;

/// An idle Etcd: only its Leases change.
#[derive(Clone, Debug)]
pub(super) struct Idle {
    /// The member Leases, each with the offset from its writer's clock to the operator's.
    pub(super) leases: Vec<(String, SignedDuration)>,
    /// When the next reconcile is due even if all Leases are renewed.
    pub(super) until: Option<Timestamp>,
}

/// The probe write and the raft snapshots of one attempt. If this is lost, the work is only repeated.
#[derive(Debug, Default)]
pub(super) struct WalPreparation {
    pub(super) attempt: u32,
    /// The member list at the last probe write.
    pub(super) probed: Option<Vec<Listed>>,
    pub(super) forced_snapshots: ForcedSnapshots,
}

/// Which pods can be restarted in place.
#[derive(Debug, Default)]
pub(super) struct Prepared {
    /// The StatefulSet generation for which the results are valid.
    pub(super) generation: Option<i64>,
    /// Keyed by pod incarnation.
    pub(super) pods: BTreeMap<u64, Patchability>,
    pub(super) since: Timestamp,
}

#[cfg(test)]
mod tests {
    #[test]
    fn idle_etcd_uses_little_memory() {
        let bytes = size_of::<super::ReconcileCache>();
        assert!(bytes <= 640, "{bytes}");
    }
}
