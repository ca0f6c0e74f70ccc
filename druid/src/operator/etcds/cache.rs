//! What is remembered of an Etcd between two reconciles.

use druid_core::api;
use druid_core::etcd::cluster::{ForcedSnapshots, Listed};
use druid_core::operator::etcds::image_check::Verdict;
use druid_core::operator::etcds::in_place::Patchability;
use druid_core::operator::etcds::scale_in::ScaleInBlocker;
use druid_core::operator::etcds::{Conflicts, RevisionHistory};
use druid_core::upgrade::{DesiredState, Needs, Record, Step, UpgradeSummary};
use jiff::Timestamp;
use std::collections::BTreeMap;

use super::members::Clients;
use super::write_gap::WriteGap;

/// What is remembered of an Etcd between two reconciles. All of it can be lost. There is one for each Etcd, so what
/// is large and mostly absent is boxed.
#[derive(Debug, Default)]
pub(super) struct ReconcileCache {
    /// Set during a reconcile. If it is set at the beginning of one, the last one ended in the
    /// middle.
    pub(super) unfinished: bool,
    /// That of the Etcd: another one of the same name inherits nothing.
    uid: Option<String>,
    /// Only while a roll moves: each holds connections, and there may be tens of thousands of members.
    pub(super) clients: Clients,
    pub(super) record: Option<Box<UnwrittenRecord>>,
    /// The last snapshot that was taken, by the name that the engine gave it. Its task will say nothing else.
    pub(super) taken: Option<(String, api::TaskSnapshot)>,
    /// The last snapshot that was verified, by the name that the engine gave it.
    pub(super) verified: Option<(String, Verified)>,
    pub(super) prepared: Prepared,
    pub(super) wal_preparation: Option<Box<WalPreparation>>,
    /// The verdict of each image check and its time, by the name of the Job.
    pub(super) image_checks: BTreeMap<String, (Verdict, Timestamp)>,
    pub(super) conflicts: Option<Box<Conflicts>>,
    pub(super) write_gap: Option<WriteGap>,
    /// The generation of the Etcd for which the StatefulSet was rewritten, while a reconcile annotation is pending.
    pub(super) rewritten: Option<i64>,
    /// What the next round needs to know.
    pub(super) needs: Needs,
    /// Set if all was well, and as people are told.
    pub(super) idle: Option<Idle>,
    /// What was last logged of an upgrade.
    pub(super) logged: String,
    /// Since when the status says something else than what is so.
    pub(super) unwritten: Option<Timestamp>,
    /// The volumes that have the size which is asked for: which size, and whose.
    pub(super) volumes: Option<String>,
    /// Whether a Lease said, when they were last read, that its member leaves. The condition forgets that while the
    /// cluster sleeps or has no StatefulSet.
    pub(super) has_leaving_members: bool,
    /// Why no member could leave when all data were compared last, and until when they are not compared again.
    pub(super) incomparable: Option<(Timestamp, ScaleInBlocker)>,
    /// Why members could not be restarted when all data were read last.
    pub(super) refused: Option<Box<Refused>>,
}

impl ReconcileCache {
    /// The record that goes on from the stored one, if there is one.
    pub(super) fn unwritten_record(&self, etcd: &api::Etcd) -> Option<&UnwrittenRecord> {
        let upgrade = etcd.status.as_ref().and_then(|it| it.upgrade.as_ref());
        let stored = upgrade.and_then(|it| it.record.as_ref());
        self.record
            .as_deref()
            .filter(|it| it.base.as_ref() == stored)
    }

    /// Makes it that of the Etcd with this uid.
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

/// The record, where it may be further than the stored one.
#[derive(Debug)]
pub(super) struct UnwrittenRecord {
    /// The stored one that it goes on from.
    pub(super) base: Option<api::UpgradeRecord>,
    pub(super) record: Record,
    /// As they were when the record was made. Older ones would name a release that it has left behind.
    pub(super) revisions: RevisionHistory,
}

/// Why no member may be restarted. To find out takes a read of all data.
#[derive(Debug)]
pub(super) struct Refused {
    /// Until when it is not asked again.
    pub(super) until: Timestamp,
    pub(super) want: DesiredState,
    pub(super) step: Step,
    pub(super) shown: Option<UpgradeSummary>,
}

/// How far the verification of a snapshot is, which runs in the background.
pub(super) type Verified = tokio::sync::watch::Receiver<druid_core::etcd::cluster::SnapshotWork>;

/// An idle Etcd: only its Leases change.
#[derive(Clone, Debug)]
pub(super) struct Idle {
    pub(super) leases: Vec<String>,
    /// When something else is due.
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

/// Which pods can be patched.
#[derive(Debug, Default)]
pub(super) struct Prepared {
    /// The generation of the StatefulSet that it holds for.
    pub(super) generation: Option<i64>,
    /// By incarnation.
    pub(super) pods: BTreeMap<u64, Patchability>,
    pub(super) since: Timestamp,
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_idle_etcd_takes_little_room() {
        let bytes = size_of::<super::ReconcileCache>();
        assert!(bytes <= 640, "{bytes}");
    }
}
