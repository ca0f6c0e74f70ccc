//! The in-memory state of an Etcd between reconciles.

use std::collections::BTreeMap;

use druid_api as api;
use druid_operator_core::etcds::image_check::Verdict;
use druid_operator_core::etcds::in_place::Patchability;
use druid_operator_core::etcds::{Conflicts, RevisionHistory};
use druid_operator_core::pod_blocker::PodBlocker;
use druid_operator_core::status::LeaseClocks;
use druid_operator_core::upgrade_summary::UpgradeSummary;
use druid_upgrade::etcd::cluster::{ForcedSnapshots, Listed};
use druid_upgrade::{DesiredState, Needs, Record, Step};
use druid_upgrade_engine::checks::Checks;
use jiff::{SignedDuration, Timestamp};

use super::members::clients::Clients;
use super::members::write_gap::WriteGap;

/// Losing this cache is always safe. Every Etcd has one, so large fields that are usually absent are boxed.
#[derive(Debug, Default)]
pub(super) struct ReconcileCache {
    /// Set during a reconcile. If it is still set when the next one starts, the previous reconcile panicked.
    pub(super) unfinished: bool,
    /// The Etcd's UID. A recreated Etcd of the same name starts with an empty cache.
    uid: Option<String>,
    /// Kept only during a rolling update: each client holds connections, and there can be tens of thousands of members.
    pub(super) clients: Clients,
    pub(super) record: Option<Box<UnwrittenRecord>>,
    /// The last snapshot taken, with the engine's name for it. Its task has finished, and need not be read again.
    pub(super) taken: Option<(String, api::TaskSnapshot)>,
    /// The last verification, with the engine's name for the snapshot.
    pub(super) verified: Option<(String, Verified)>,
    pub(super) prepared: Prepared,
    pub(super) wal_preparation: Option<Box<WalPreparation>>,
    /// The verdict of each image check and its time, by the name of the Job.
    pub(super) image_checks: BTreeMap<String, (Verdict, Timestamp)>,
    pub(super) conflicts: Option<Box<Conflicts>>,
    pub(super) write_gap: Option<WriteGap>,
    /// The generation of the Etcd for which the StatefulSet was rewritten, while a reconcile annotation is pending.
    pub(super) rewritten: Option<i64>,
    /// Set while the update strategy is switched to advance the current revision.
    pub(super) strategy_deadline: Option<Timestamp>,
    /// The extra reads that the engine has requested for its next round.
    pub(super) needs: Needs,
    /// Set if the last reconcile found nothing to do and the status is up to date.
    pub(super) idle: Option<Idle>,
    /// The last upgrade message that was logged, to suppress repeats.
    pub(super) logged: String,
    /// Since when a status change has been waiting to be written.
    pub(super) unwritten: Option<Timestamp>,
    /// Whether all PVCs had the requested size, and neither the spec nor a watched object has changed since.
    pub(super) are_claims_in_sync: bool,
    /// The UIDs of the kept PVCs whose expansion was rejected, and is retried only on request.
    pub(super) unexpandable_claims: Vec<String>,
    pub(super) denials: Option<Box<Denials>>,
    /// Whether a Lease marked its member as leaving when the Leases were last read. The condition loses that fact while
    /// the cluster is hibernated or has no StatefulSet.
    pub(super) has_leaving_members: bool,
    pub(super) checks: Checks,
    pub(super) clocks: LeaseClocks,
    /// The last refusal that required reading all data.
    pub(super) refused: Option<Box<Refused>>,
}

impl ReconcileCache {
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
    pub(super) shown: Option<UpgradeSummary>,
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
