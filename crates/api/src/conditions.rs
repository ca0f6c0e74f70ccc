//! The condition types of an Etcd, and how new findings are merged into `status.conditions`.

use druid_util::lines::Line;
use jiff::Timestamp;
use strum::IntoStaticStr;

use crate::{Condition, EtcdStatus, Time};

/// A condition type. [`Kind::meaning`] describes each type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
pub enum Kind {
    AllFieldsStored,
    AllMembersReady,
    AllMembersUpdated,
    AuthenticationReady,
    BackupHistoryConsistent,
    BackupReady,
    BackupVerified,
    Bootstrapped,
    #[strum(serialize = "ClusterIDMismatch")]
    ClusterIdMismatch,
    ClusterShared,
    BootstrappedWithExistingCluster,
    CorruptDataReplaced,
    DataLost,
    DataVolumesReady,
    DatabaseSpaceAvailable,
    /// Written by the compaction controller.
    LastSnapshotCompactionSucceeded,
    MemberDataConsistent,
    MemberDataIntact,
    MembersConnected,
    Ready,
    Reconciling,
    RestoreSpaceAvailable,
    Restored,
    ScaleOperationComplete,
    SecondaryBackupReady,
    Stalled,
    #[strum(serialize = "TLSHandshakeSucceeded")]
    TlsHandshakeSucceeded,
    UpgradeComplete,
}

/// The conditions that the operator's module `status` computes.
pub const BY_STATUS: [Kind; 6] = [
    Kind::AllMembersReady,
    Kind::AllMembersUpdated,
    Kind::BackupReady,
    Kind::ClusterIdMismatch,
    Kind::DataVolumesReady,
    Kind::Ready,
];

impl Kind {
    pub const ALL: [Self; 28] = [
        Self::AllFieldsStored,
        Self::AllMembersReady,
        Self::AllMembersUpdated,
        Self::AuthenticationReady,
        Self::BackupHistoryConsistent,
        Self::BackupReady,
        Self::BackupVerified,
        Self::Bootstrapped,
        Self::BootstrappedWithExistingCluster,
        Self::ClusterIdMismatch,
        Self::ClusterShared,
        Self::CorruptDataReplaced,
        Self::DataLost,
        Self::DataVolumesReady,
        Self::DatabaseSpaceAvailable,
        Self::LastSnapshotCompactionSucceeded,
        Self::MemberDataConsistent,
        Self::MemberDataIntact,
        Self::MembersConnected,
        Self::Ready,
        Self::Reconciling,
        Self::RestoreSpaceAvailable,
        Self::Restored,
        Self::ScaleOperationComplete,
        Self::SecondaryBackupReady,
        Self::Stalled,
        Self::TlsHandshakeSucceeded,
        Self::UpgradeComplete,
    ];

    /// Returns the `type` of the condition.
    pub fn word(self) -> &'static str {
        self.into()
    }
}

impl Kind {
    /// Describes what the status `True` means.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::AllFieldsStored => {
                "the CRD has pruned no field of the spec; absent instead of true"
            }
            Self::AllMembersReady => "all members are ready",
            Self::AllMembersUpdated => "all pods match the desired template",
            Self::AuthenticationReady => {
                "`spec.auth` is applied, druid has access, and no password is empty; without that field, absent instead of true"
            }
            Self::BackupHistoryConsistent => {
                "the cluster alone continues the history in its backup store; absent until the first conflict"
            }
            Self::BackupReady => {
                "snapshots are taken on schedule, and no failure of the backups has lasted"
            }
            Self::BackupVerified => {
                "the last restore test found the backup equal to the cluster; absent until the first test"
            }
            Self::Bootstrapped => {
                "the backup in `spec.bootstrap` was restored, and all members have started"
            }
            Self::BootstrappedWithExistingCluster => "the members have joined the existing cluster",
            Self::ClusterIdMismatch => {
                "members belong to different clusters; investigate immediately"
            }
            Self::ClusterShared => {
                "a move has joined this Etcd and another into one cluster; false for a retired source"
            }
            Self::CorruptDataReplaced => {
                "a member has replaced corrupt data at its start; the message describes the last case"
            }
            Self::DataLost => {
                "a single member without a backup store has started empty; the message describes the last loss"
            }
            Self::DataVolumesReady => "the data volumes have no warnings",
            Self::DatabaseSpaceAvailable => {
                "there is no NOSPACE alarm, and live data does not fill the quota; absent until it is first false"
            }
            Self::LastSnapshotCompactionSucceeded => "the last snapshot compaction succeeded",
            Self::MemberDataConsistent => {
                "the last hash comparison found no difference between members; absent until the first mismatch"
            }
            Self::MemberDataIntact => {
                "no scan has found the database of a current member corrupt; absent until it is first false"
            }
            Self::MembersConnected => {
                "the voting members that respond can reach each other; absent instead of true"
            }
            Self::Ready => "the cluster has a quorum, and a pod is in the client Service",
            Self::Reconciling => "the members do not match the spec yet; absent instead of false",
            Self::RestoreSpaceAvailable => {
                "the volumes are large enough for a restore, a recovery and a restore test; absent until it is first false"
            }
            Self::Restored => "the cluster was restored; the message describes the last restore",
            Self::ScaleOperationComplete => "the cluster has the desired number of members",
            Self::SecondaryBackupReady => "the last copy to the secondary store succeeded",
            Self::Stalled => {
                "the reconciliation has halted or makes no progress; absent instead of false"
            }
            Self::TlsHandshakeSucceeded => {
                "the operator can connect to a member; absent until a certificate is first rejected"
            }
            Self::UpgradeComplete => "all members run the desired etcd version",
        }
    }
}

/// The status of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
pub enum Truth {
    True,
    False,
    Unknown,
}

impl Truth {
    /// Returns the `status` of the condition.
    pub fn word(self) -> &'static str {
        self.into()
    }

    /// Parses the `status` of a condition. Another controller's value, such as Gardener's `Progressing`, is unknown.
    pub fn from_status(status: &str) -> Self {
        match status {
            "True" => Self::True,
            "False" => Self::False,
            _ => Self::Unknown,
        }
    }
}

impl Condition {
    pub fn truth(&self) -> Truth {
        Truth::from_status(&self.status)
    }

    pub fn is_true(&self) -> bool {
        self.truth() == Truth::True
    }

    /// An unknown condition is neither true nor false.
    pub fn is_false(&self) -> bool {
        self.truth() == Truth::False
    }
}

/// A newly evaluated condition, without timestamps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub kind: Kind,
    /// `True`, `False` or `Unknown`, or the previous status if the condition was not evaluated.
    pub status: String,
    pub reason: String,
    pub message: String,
}

impl Finding {
    pub fn new(kind: Kind, truth: Truth, reason: &str, message: impl Into<String>) -> Self {
        let message: String = message.into();
        Self {
            kind,
            status: truth.word().to_owned(),
            reason: reason.to_owned(),
            message: Line::new(message).into(),
        }
    }

    pub fn truth(&self) -> Truth {
        Truth::from_status(&self.status)
    }

    /// Adds the timestamps. An unchanged condition keeps both, so it causes no status write.
    pub fn into_condition(self, before: Option<&Condition>, now: Timestamp) -> Condition {
        let now = Time::seconds(now);
        let same_status = before.filter(|before| before.status == self.status);
        let same = same_status
            .filter(|before| before.reason == self.reason && before.message == self.message);
        let time = |of: Option<&Time>| of.cloned().unwrap_or_else(|| now.clone());
        Condition {
            kind: self.kind.word().to_owned(),
            last_transition_time: time(same_status.map(|it| &it.last_transition_time)),
            last_update_time: time(same.map(|it| &it.last_update_time)),
            status: self.status,
            reason: self.reason,
            message: self.message,
        }
    }
}

/// Returns the only condition of an Etcd or a task whose status no operator has written. It is the default in the CRD,
/// because Helm and Flux take an object without a status for ready.
///
/// The CRD must also work with etcd-druid and earlier versions of druid. They overwrite `Ready`, but would keep
/// `Reconciling` forever. With the usual default, `observedGeneration: -1`, they would not create a new Etcd without the
/// reconcile annotation.
pub fn awaiting_operator() -> Condition {
    let message = "No operator has processed the object yet";
    Finding::new(Kind::Ready, Truth::Unknown, "AwaitingOperator", message)
        .into_condition(None, Timestamp::UNIX_EPOCH)
}

/// Removes [`awaiting_operator`], whose transition time would make a new cluster look overdue.
pub fn remove_default(status: &mut EtcdStatus) {
    if let Some(conditions) = &mut status.conditions {
        let default = awaiting_operator();
        conditions.retain(|condition| *condition != default);
    }
}

/// Returns the condition of the given type.
pub fn find(status: &EtcdStatus, kind: Kind) -> Option<&Condition> {
    let all = status.conditions.as_deref().unwrap_or_default();
    all.iter().find(|condition| condition.kind == kind.word())
}

/// Merges findings into the conditions. An `owned` condition without a finding is removed. Conditions of all other
/// types are kept.
pub fn merge(status: &mut EtcdStatus, owned: &[Kind], found: Vec<Finding>, now: Timestamp) {
    let mut written: Vec<_> = found
        .into_iter()
        .map(|finding| {
            let before = find(status, finding.kind);
            finding.into_condition(before, now)
        })
        .collect();
    let all = status.conditions.take().unwrap_or_default();
    let others = all
        .into_iter()
        .filter(|it| !owned.iter().any(|kind| kind.word() == it.kind));
    written.extend(others);
    written.sort_by(|a, b| a.kind.cmp(&b.kind));
    status.conditions = (!written.is_empty()).then_some(written);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).unwrap()
    }

    fn times(status: &EtcdStatus) -> (String, String) {
        let condition = find(status, Kind::Ready).unwrap();
        (
            condition.last_transition_time.0.clone(),
            condition.last_update_time.0.clone(),
        )
    }

    fn ready(truth: Truth, reason: &str) -> Vec<Finding> {
        vec![Finding::new(Kind::Ready, truth, reason, "m")]
    }

    #[test]
    fn timestamps_change_only_with_the_condition() {
        let mut status = EtcdStatus::default();
        let second = |second| Time::seconds(at(second)).0;
        merge(&mut status, &BY_STATUS, ready(Truth::True, "A"), at(1));
        assert_eq!(times(&status), (second(1), second(1)));
        merge(&mut status, &BY_STATUS, ready(Truth::True, "A"), at(2));
        assert_eq!(times(&status), (second(1), second(1)));
        merge(&mut status, &BY_STATUS, ready(Truth::True, "B"), at(3));
        assert_eq!(times(&status), (second(1), second(3)));
        merge(&mut status, &BY_STATUS, ready(Truth::False, "B"), at(4));
        assert_eq!(times(&status), (second(4), second(4)));
    }

    #[test]
    fn foreign_conditions_are_kept_and_stale_ones_removed() {
        let other = |kind: &str| Condition {
            kind: kind.to_owned(),
            status: "False".to_owned(),
            last_transition_time: Time("then".to_owned()),
            last_update_time: Time("then".to_owned()),
            reason: "R".to_owned(),
            message: "M".to_owned(),
        };
        let mut status = EtcdStatus {
            conditions: Some(vec![
                other("Zebra"),
                other("BackupReady"),
                other("LastSnapshotCompactionSucceeded"),
            ]),
            ..EtcdStatus::default()
        };
        merge(&mut status, &BY_STATUS, ready(Truth::True, "A"), at(1));
        let kinds: Vec<_> = status
            .conditions
            .iter()
            .flatten()
            .map(|it| &it.kind)
            .collect();
        assert_eq!(kinds, ["LastSnapshotCompactionSucceeded", "Ready", "Zebra"]);
        assert_eq!(status.conditions.unwrap()[2], other("Zebra"));
    }
}
