//! The findings of `kubectl druid doctor`, with their messages, codes and severities.

use std::fmt;

use druid_api::conditions::Kind;
use druid_api::{Condition, Time};
use druid_backup_core::timeline::TimelineId;
use druid_operator_core::etcds::risks::Risk;
use druid_operator_core::ops_task::Maintenance;
use druid_operator_core::pods::PodProblem;
use druid_operator_core::render::SpecError;
use druid_sidecar_core::corruption::CorruptionReport;
use druid_sidecar_core::data_loss::LossReport;
use druid_sidecar_core::recovery::Order;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::quorum::quorum;
use druid_upgrade::etcd::version::{KnownBad, Version};
use druid_upgrade::problem::Severity;
use druid_util::quantity::Quantity;
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use crate::logic::age::{age, length};

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EvidenceSource {
    #[error("live responses of the members")]
    Answers,
    #[error("condition {kind} of the Etcd: {status} ({reason}){}", since(at.as_ref()))]
    Condition {
        kind: &'static str,
        status: String,
        reason: String,
        at: Option<Time>,
    },
    #[error("{0} of the Etcd")]
    Field(&'static str),
    #[error("pod {0}")]
    Pod(String),
    #[error("the pod images and status.upgrade of the Etcd")]
    Images,
    #[error("the pods and the member Leases")]
    PodsAndLeases,
    #[error("the PVCs of the members")]
    Pvcs,
    #[error("the snapshot Leases")]
    SnapshotLeases,
    #[error("the report of the leader's sidecar in its Lease")]
    SidecarReport,
    #[error("a sidecar's listing of the backup store")]
    Listing,
    #[error("Lease {0}")]
    Lease(String),
    #[error("Secret {0}")]
    Secret(String),
    #[error("a sidecar's access check of the backup store")]
    Store,
    #[error("the sidecars' scans, as reported in the member Leases")]
    Scan,
    #[error("EtcdOpsTask {0}")]
    Task(String),
}

impl EvidenceSource {
    pub(super) fn condition(kind: Kind, of: &Condition) -> Self {
        Self::Condition {
            kind: kind.word(),
            status: of.status.clone(),
            reason: of.reason.clone(),
            at: Some(of.last_transition_time.clone()),
        }
    }
}

fn since(at: Option<&Time>) -> String {
    at.map_or_else(String::new, |at| format!(" since {at}"))
}

fn until(at: Option<&Time>) -> String {
    at.map_or_else(String::new, |at| {
        format!("; investigate if it is still waiting after {at}")
    })
}

/// A problem or an informational note.
///
/// `docs/reference/codes.md` is generated from the doc comments of the variants.
#[derive(Clone, Debug, PartialEq, Error)]
pub enum Finding {
    /// Too few members are up for a quorum, so reads and writes fail.
    #[error(
        "quorum is lost: reads and writes fail; {}{}{}",
        missing_majority(*wanted, down.len(), *is_shared),
        listed("; down: ", down),
        stopping_task(running_task.as_deref())
    )]
    QuorumLost {
        wanted: usize,
        /// The pods of the members that are down.
        down: Vec<AbsentPod>,
        /// The restore or recovery task that is in progress.
        running_task: Option<String>,
        /// Whether data is known to be lost or out of reach, so that `kubectl druid recover` applies.
        may_recover: bool,
        /// Whether the members of another Etcd count for the quorum too.
        is_shared: bool,
    },
    /// The CORRUPT alarm is active: the members' data is inconsistent.
    #[error("the CORRUPT alarm is active: the members' data is inconsistent")]
    Corrupt,
    /// A sidecar's scan has found the database of its member corrupt.
    #[error("{says}")]
    MemberCorrupt {
        says: String,
        repair: Repair,
        /// Whether an upgrade has halted, or may halt during the repair.
        may_halt_upgrade: bool,
    },
    /// The scheduled hash comparison has found members with different data.
    #[error("{says}")]
    DataDiverged {
        says: String,
        /// The pods that differ from the majority; empty without a majority.
        pods: Vec<String>,
    },
    /// A single member without a backup store lost its data and started empty. After 24 hours, this is only a note.
    #[error("{report}")]
    DataLost { report: LossReport, is_recent: bool },
    /// A member has replaced corrupt data in the last 7 days. This is only a note, except for 24 hours if writes may be lost.
    #[error("{member}: {report}")]
    CorruptDataReplaced {
        member: String,
        report: CorruptionReport,
        is_recent_loss: bool,
    },
    /// Two members cannot reach each other. Both serve through the leader, but the loss of the leader can cost the quorum.
    #[error("{0}")]
    LinkDown(String),
    /// Two members do not reach each other yet, and the pod of one of them is new. This is a note, and becomes `LinkDown` after 45 s.
    #[error("{0}")]
    LinkSettling(String),
    /// A sidecar cannot reach the Kubernetes API server. It cannot renew its Lease, and a new member does not start.
    #[error("the sidecar of {} cannot reach the API server: {why}", members.join(", "))]
    ApiServerUnreachable { members: Vec<String>, why: String },
    /// The database is full, and automatic maintenance has not freed enough space.
    #[error("{0}")]
    DatabaseFull(String),
    /// A restore test found the backup corrupt or different from the cluster.
    #[error("a restore test failed: {0}")]
    RestoreTestFailed(String),
    /// The last restore test could not compare the backup with the cluster.
    #[error("the last restore test was inconclusive: {0}")]
    RestoreTestInconclusive(String),
    /// Members belong to different clusters.
    #[error("members belong to different clusters: {0}")]
    ClusterIdMismatch(String),
    /// The NOSPACE alarm is active: the database has reached its quota and accepts only reads and deletes.
    #[error(
        "the NOSPACE alarm is active: the database has reached its quota and accepts only reads and deletes"
    )]
    NoSpace,
    /// An alarm is active that this version of druid does not recognize.
    #[error("an alarm is active that this version of druid does not recognize")]
    UnknownAlarm,
    /// The operator cannot complete a TLS handshake with the members.
    #[error("{0}")]
    TlsHandshakeFailed(String),
    /// etcd denies access to druid, a user has an empty password, or `spec.auth` cannot be applied.
    #[error("{0}")]
    AuthenticationNotReady(String),
    /// A TLS certificate has expired.
    #[error("the certificate {key} in Secret {secret} expired {} ago", age(Some(*at), *now))]
    CertificateExpired {
        secret: String,
        key: String,
        at: Timestamp,
        now: Timestamp,
    },
    /// A TLS certificate expires soon and must be renewed.
    #[error(
        "the certificate {key} in Secret {secret} expires in {}; TLS connections that depend on it will then fail",
        age(Some(*now), *at)
    )]
    CertificateExpires {
        secret: String,
        key: String,
        at: Timestamp,
        now: Timestamp,
    },
    /// A referenced Secret does not exist, so a restarted pod will fail to start.
    #[error(
        "Secret {secret} does not exist: a restarted pod will fail to start{}",
        key_warning(*holds_backup_key)
    )]
    SecretMissing {
        secret: String,
        holds_backup_key: bool,
    },
    /// A referenced Secret has been deleted, and only the operator's finalizer keeps it.
    #[error(
        "Secret {secret} has been deleted, and disappears as soon as no Etcd references it{}",
        key_warning(*holds_backup_key)
    )]
    SecretTerminating {
        secret: String,
        holds_backup_key: bool,
    },
    /// A TLS Secret holds no certificate under the expected key.
    #[error("key {key} of Secret {secret} holds no certificate")]
    NoCertificate { secret: String, key: String },
    /// The store lacks a snapshot that a restore of the latest revision needs.
    #[error("the backup cannot be restored: {0}")]
    BackupNotRestorable(String),
    /// No key in the encryption Secret decrypts some of the snapshots, so their revisions are not restorable.
    #[error(
        "no key in the encryption Secret decrypts {snapshots} of the snapshots, so their revisions cannot be restored"
    )]
    BackupKeyMissing { snapshots: usize },
    /// The latest backup is too old, or snapshots fail.
    #[error("{cause}")]
    BackupOld {
        cause: BackupFault,
        /// A new snapshot requires a quorum.
        quorate: bool,
    },
    /// The cluster has diverged from its backup store, or a second cluster writes to the store. Snapshots continue.
    #[error("the backup store holds conflicting histories: {0}")]
    BackupHistoryConflict(String),
    /// The last copy to the secondary store failed or was refused.
    #[error("{0}")]
    SecondaryBackupFailing(String),
    /// A volume is too small for a restore of the current database.
    #[error("{0}")]
    VolumeTooSmall(String),
    /// A PVC is smaller than `spec.storageCapacity`, and its expansion was rejected or has not been requested yet.
    #[error("spec.storageCapacity is {wanted}, but PVC {}", pvcs.join(", "))]
    VolumeNotExpanded {
        /// Each PVC with its size.
        pvcs: Vec<String>,
        wanted: Quantity,
        smallest_request: Quantity,
    },
    /// Kubernetes has accepted the expansion of a PVC, but has not finished it. This is a note.
    #[error("the expansion to {wanted} has not finished: PVC {}", pvcs.join(", "))]
    VolumeExpanding { pvcs: Vec<String>, wanted: Quantity },
    /// The quota is not below the size of the smallest volume, which therefore fills up before etcd raises NOSPACE.
    #[error(
        "spec.etcd.quota is {quota}, but the smallest volume has {volume}: it fills up before etcd raises NOSPACE"
    )]
    QuotaAboveVolume {
        quota: Quantity,
        volume: Quantity,
        /// `None` if the database is too large for a quota that fits the volume.
        fitting_quota: Option<Quantity>,
    },
    /// A member is not serving.
    #[error(
        "member {name} is not serving: {}; {}",
        pod.explain(why.as_deref().unwrap_or_default()),
        failure_tolerance(*down, *members)
    )]
    MemberDown {
        name: MemberName,
        pod: AbsentPod,
        why: Option<String>,
        /// The number of members that are not serving, including this one.
        down: usize,
        /// The size of the cluster, or `None` if another Etcd shares it.
        members: Option<usize>,
        /// Whether etcd responds, and thus neither hangs nor is stopped.
        responds: bool,
        /// Whether `kubectl druid replace` applies.
        is_replaceable: bool,
    },
    /// A sidecar does not start etcd, and has reported why.
    #[error("etcd does not start on {0}")]
    MemberNotStarted(String),
    /// A member cannot join, because etcd adds no member while a voting member is down.
    #[error(
        "member {waiting} cannot join: etcd adds no member while the voting member in pod {} is down",
        blocker.name
    )]
    JoinBlocked {
        waiting: MemberName,
        blocker: AbsentPod,
        /// Whether `kubectl druid replace` applies.
        is_replaceable: bool,
    },
    /// The backup store is a directory on each node, and the Kubernetes cluster has several nodes.
    #[error("{0}")]
    LocalStoreOnSeveralNodes(Risk),
    /// The members run a minor version of etcd that gets no more fixes.
    #[error("{0}")]
    VersionEndOfLife(Risk),
    /// A majority of the members runs on one node.
    #[error("{0}")]
    QuorumOnOneNode(Risk),
    /// The backup store has no provider, so no backups are taken.
    #[error("{0}")]
    StoreWithoutProvider(Risk),
    /// The upgrade has halted and needs manual intervention.
    #[error("the upgrade is halted ({reason}): {message}")]
    UpgradeHalted { reason: String, message: String },
    /// The operator has refused the upgrade because of a blocker.
    #[error("the operator refused the upgrade ({reason}): {message}")]
    UpgradeRefused { reason: String, message: String },
    /// The operator failed to reconcile the Etcd.
    #[error("the operator failed to reconcile this Etcd: {0}")]
    OperatorFailed(String),
    /// No operator has held the leader election Lease for 30 seconds, or its holder has not renewed it for 5 minutes.
    #[error(
        "the operator last renewed its leader election Lease {age} ago, so the status may be outdated"
    )]
    OperatorDown {
        namespace: String,
        lease: String,
        age: String,
    },
    /// No operator is reconciling the Etcd.
    #[error("no operator is reconciling this Etcd: {0}")]
    OperatorSilent(String),
    /// An operation has made no progress within its deadline.
    #[error("the operation makes no progress: {0}")]
    Stalled(String),
    /// The spec is invalid; see the spec errors.
    #[error("{0}")]
    Spec(SpecError),
    /// The database is close to its quota, at which etcd rejects writes.
    #[error("the database is close to its quota, at which writes fail: {}", members.join(", "))]
    NearQuota {
        /// Each member with its quota usage.
        members: Vec<String>,
        /// Whether most of the database is free space.
        fragmented: bool,
    },
    /// A pod is not ready and gets no client requests, although its etcd is healthy.
    #[error(
        "pod {} is not ready, so it gets no client requests although its etcd is healthy: {}",
        .0.name,
        .0.state.as_deref().unwrap_or_default()
    )]
    PodNotReady(AbsentPod),
    /// A sidecar neither responds nor renews its Lease. No snapshots are taken while its member is the leader.
    #[error(
        "the sidecar in pod {pod} neither responds nor renews its Lease; no snapshots are taken while its member is \
         the leader"
    )]
    SidecarUnresponsive { pod: String },
    /// Members are not serving because of a planned operation that is within its deadline.
    #[error("not serving: {}, because {cause}", pods.join(", "))]
    OperationInProgress { pods: Vec<String>, cause: String },
    /// A member's Lease holds a recovery instruction, from a running task or left behind by an earlier one.
    #[error("member {member} is instructed to {order} {}: {}", by.describe(), consequence(*order, by))]
    RecoveryOrder {
        /// Also the name of the member's Lease.
        member: String,
        order: Order,
        by: OrderingTask,
    },
    /// The recovery instruction in a member's Lease cannot be parsed.
    #[error(
        "member {member} has an invalid recovery instruction, and keeps waiting if it is on hold: {why}"
    )]
    RecoveryOrderUnreadable {
        /// Also the name of the member's Lease.
        member: String,
        why: String,
    },
    /// An `EtcdOpsTask` failed or was rejected. A rejected restore or recovery has changed nothing, and is only a note.
    #[error("{kind} {state}: {says}")]
    TaskFailed {
        name: String,
        kind: &'static str,
        maintenance: Option<Maintenance>,
        is_harmless: bool,
        /// `Failed` or `Rejected`.
        state: String,
        says: String,
    },
    /// Members run different etcd versions, and no upgrade is in progress.
    #[error("members run {} and no upgrade is in progress", versions(found))]
    VersionsDiffer { found: Vec<Version> },
    /// Members run an etcd version with a known serious bug.
    #[error(
        "members run {version}, a known bad version: {} (etcd issue {})",
        why.what,
        why.issue
    )]
    KnownBad { version: Version, why: KnownBad },
    /// Kubernetes reports warnings about the PVCs.
    #[error("the PVCs have warnings: {0}")]
    Volumes(String),
    /// Much of the database is free space, which counts toward the quota until it is defragmented.
    #[error("the database is fragmented, and its free space counts toward the quota: {}", members.join(", "))]
    Fragmented {
        /// Each member with its share of free space.
        members: Vec<String>,
    },
    /// The etcd version is too old for kube-apiserver to serve consistent lists from its cache.
    #[error(
        "kube-apiserver cannot serve consistent lists from its cache: {} lacks reliable progress notifications; \
         kube-apiserver 1.35 and later also fails some watches",
        versions(found)
    )]
    NoConsistentList { found: Vec<Version> },
    /// A CRD has pruned fields from the Etcd's spec.
    #[error("{0}")]
    FieldsPruned(String),
    /// The installed CRD is etcd-druid's, which prunes druid's fields.
    #[error("{0}")]
    CrdPrunesFields(String),
    /// The sidecars' certificate lacks the name that the operator verifies.
    #[error(
        "the certificate in Secret {secret} is not valid for {host}, so snapshot tasks, restores and upgrades fail"
    )]
    CertificateName { secret: String, host: String },
    /// The operator and the sidecars cannot use a certificate or its key.
    #[error("druid cannot use the certificate in Secret {secret}: {why}")]
    CertificateUnusable { secret: String, why: String },
    /// No pod is ready, so the client Service has no endpoint. etcd may still have a quorum.
    #[error("no pod is ready, so reads and writes fail")]
    NoPodReady,
    /// A move is in progress, so the cluster also depends on the members of another Etcd.
    #[error("{0}")]
    ClusterShared(String),
    /// The Etcd is being deleted.
    #[error("the Etcd is being deleted")]
    Deleting,
    /// Reconciliation of the spec is suspended.
    #[error("reconciliation of the spec is suspended by an annotation")]
    Suspended,
    /// The latest spec change is not reconciled yet.
    #[error("the latest spec change is not reconciled yet")]
    NotReconciled,
    /// Upgrades of the Etcd are paused.
    #[error("upgrades are paused")]
    Paused,
    /// The upgrade is waiting for the cause in the message.
    #[error("the upgrade or rolling update has been waiting{} ({reason}): {message}{}", since(from.as_ref()), until(to.as_ref()))]
    UpgradeWaiting {
        reason: String,
        message: String,
        from: Option<Time>,
        /// The end of the expected waiting time.
        to: Option<Time>,
    },
    /// An operation other than an upgrade is waiting for the cause in the message.
    #[error("the operator has been waiting{}: {says}", since(Some(from)))]
    OperatorWaiting { says: String, from: Time },
    /// An upgrade halt is acknowledged, but the operator has not resumed yet.
    #[error("the upgrade halt is acknowledged; waiting for the operator")]
    Acknowledged,
    /// No backup store is configured, so lost data cannot be restored.
    #[error("no backup store is configured: lost data cannot be restored")]
    NoStore,
    /// The backups can be read without credentials.
    #[error("the backups in {0} are publicly readable, which exposes all data in etcd")]
    StorePublic(String),
    /// The backup store credentials can list other buckets, which backups do not require.
    #[error(
        "the backup store credentials can list other buckets: they grant more access than backups require"
    )]
    StoreCredentialsWide,
    /// TLS is disabled for at least one kind of connection.
    #[error(
        "TLS is disabled ({} not set): anyone on the same network can read and change the data",
        fields.join(", ")
    )]
    NoTls {
        /// The unset TLS fields.
        fields: Vec<&'static str>,
    },
}

fn listed(before: &str, all: &[AbsentPod]) -> String {
    let all: Vec<_> = all.iter().map(AbsentPod::to_string).collect();
    if all.is_empty() {
        String::new()
    } else {
        format!("{before}{}", all.join(", "))
    }
}

fn key_warning(holds_backup_key: bool) -> &'static str {
    if holds_backup_key {
        "; the backups cannot be decrypted without its key"
    } else {
        ""
    }
}

/// The Etcd's own members say little about the quorum of a shared cluster.
fn missing_majority(wanted: usize, down: usize, is_shared: bool) -> String {
    if is_shared {
        return "a move is in progress, so a majority of the members of both Etcds is needed"
            .to_owned();
    }
    format!(
        "{} of {wanted} members up, {} needed",
        wanted - down,
        quorum(wanted)
    )
}

fn stopping_task(task: Option<&str>) -> String {
    task.map_or_else(String::new, |task| {
        format!("; EtcdOpsTask {task} is in progress, and stops all members")
    })
}

fn failure_tolerance(down: usize, members: Option<usize>) -> String {
    let Some(members) = members else {
        return "the quorum also depends on the other Etcd of the move".to_owned();
    };

    let tolerated = members.saturating_sub(quorum(members));
    match tolerated.checked_sub(down) {
        // The quorum is reported separately, because it may be unknown, or the members may still be joining.
        None => format!("members not serving: {down} of {members}"),
        Some(0) => "the cluster cannot tolerate another failure".to_owned(),
        Some(1) => "the cluster tolerates 1 more failure".to_owned(),
        Some(more) => format!("the cluster tolerates {more} more failures"),
    }
}

fn versions(all: &[Version]) -> String {
    let all: Vec<_> = all.iter().map(Version::to_string).collect();
    all.join(" and ")
}

/// Matches the certificate expiry alert.
const EXPIRY_WARNING_PERIOD: SignedDuration = SignedDuration::from_hours(14 * 24);
const EXPIRY_CRITICAL_PERIOD: SignedDuration = SignedDuration::from_hours(3 * 24);

impl Finding {
    /// Returns the stable, machine-readable code.
    #[expect(clippy::too_many_lines, reason = "one arm per finding")]
    pub fn code(&self) -> &'static str {
        match self {
            Self::QuorumLost { .. } => "QuorumLost",
            Self::Corrupt => "AlarmCorrupt",
            Self::MemberCorrupt { .. } => "MemberCorrupt",
            Self::DataDiverged { .. } => "DataDiverged",
            Self::DataLost { .. } => "DataLost",
            Self::CorruptDataReplaced { .. } => "CorruptDataReplaced",
            Self::LinkDown(_) => "LinkDown",
            Self::LinkSettling(_) => "LinkSettling",
            Self::ApiServerUnreachable { .. } => "APIServerUnreachable",
            Self::DatabaseFull(_) => "DatabaseFull",
            Self::RestoreTestFailed(_) => "RestoreTestFailed",
            Self::RestoreTestInconclusive(_) => "RestoreTestInconclusive",
            Self::TlsHandshakeFailed(_) => "TLSHandshakeFailed",
            Self::AuthenticationNotReady(_) => "AuthenticationNotReady",
            Self::ClusterIdMismatch(_) => "ClusterIDMismatch",
            Self::NoSpace => "AlarmNoSpace",
            Self::UnknownAlarm => "AlarmUnknown",
            Self::CertificateExpired { .. } => "CertificateExpired",
            Self::CertificateExpires { .. } => "CertificateExpires",
            Self::SecretMissing { .. } => "SecretMissing",
            Self::SecretTerminating { .. } => "SecretTerminating",
            Self::BackupNotRestorable(_) => "BackupNotRestorable",
            Self::BackupKeyMissing { .. } => "BackupKeyMissing",
            Self::SidecarUnresponsive { .. } => "SidecarUnresponsive",
            Self::OperationInProgress { .. } => "OperationInProgress",
            Self::NoCertificate { .. } => "NoCertificate",
            Self::BackupOld { .. } => "BackupOld",
            Self::BackupHistoryConflict(_) => "BackupHistoryConflict",
            Self::SecondaryBackupFailing(_) => "SecondaryBackupFailing",
            Self::VolumeTooSmall(_) => "VolumeTooSmall",
            Self::VolumeNotExpanded { .. } => "VolumeNotExpanded",
            Self::VolumeExpanding { .. } => "VolumeExpanding",
            Self::QuotaAboveVolume { .. } => "QuotaAboveVolume",
            Self::MemberDown { .. } => "MemberDown",
            Self::MemberNotStarted(_) => "MemberNotStarted",
            Self::JoinBlocked { .. } => "JoinBlocked",
            Self::LocalStoreOnSeveralNodes(_) => "LocalStoreOnSeveralNodes",
            Self::VersionEndOfLife(_) => "VersionEndOfLife",
            Self::QuorumOnOneNode(_) => "QuorumOnOneNode",
            Self::StoreWithoutProvider(_) => "StoreWithoutProvider",
            Self::UpgradeHalted { .. } => "UpgradeHalted",
            Self::UpgradeRefused { .. } => "UpgradeRefused",
            Self::OperatorFailed(_) => "OperatorFailed",
            Self::OperatorDown { .. } => "OperatorDown",
            Self::OperatorSilent(_) => "OperatorSilent",
            Self::Stalled(_) => "Stalled",
            Self::Spec(_) => "SpecProblem",
            Self::NearQuota { .. } => "NearQuota",
            Self::PodNotReady(_) => "PodNotReady",
            Self::RecoveryOrder { by, .. } => match by {
                OrderingTask::UnderWay(_) => "RecoveryUnderWay",
                OrderingTask::Over(_) | OrderingTask::Gone => "RecoveryOrderLeft",
            },
            Self::RecoveryOrderUnreadable { .. } => "RecoveryOrderUnreadable",
            Self::TaskFailed { .. } => "TaskFailed",
            Self::VersionsDiffer { .. } => "VersionsDiffer",
            Self::KnownBad { .. } => "KnownBadRelease",
            Self::Volumes(_) => "VolumeWarnings",
            Self::Fragmented { .. } => "Fragmented",
            Self::NoConsistentList { .. } => "NoConsistentList",
            Self::FieldsPruned(_) => "FieldsPruned",
            Self::CrdPrunesFields(_) => "CRDPrunesFields",
            Self::CertificateName { .. } => "CertificateName",
            Self::CertificateUnusable { .. } => "CertificateUnusable",
            Self::NoPodReady => "NoPodReady",
            Self::ClusterShared(_) => "ClusterShared",
            Self::Deleting => "Deleting",
            Self::Suspended => "Suspended",
            Self::NotReconciled => "NotReconciled",
            Self::Paused => "Paused",
            Self::UpgradeWaiting { .. } => "UpgradeWaiting",
            Self::OperatorWaiting { .. } => "OperatorWaiting",
            Self::Acknowledged => "HaltAcknowledged",
            Self::NoStore => "NoStore",
            Self::NoTls { .. } => "NoTLS",
            Self::StorePublic(_) => "StorePublic",
            Self::StoreCredentialsWide => "StoreCredentialsWide",
        }
    }

    /// Returns whether the finding is a setting that works today, but endangers the data or the availability.
    pub(super) fn is_risk(&self) -> bool {
        matches!(
            self,
            Self::VersionEndOfLife(_)
                | Self::QuorumOnOneNode(_)
                | Self::StoreWithoutProvider(_)
                | Self::NoStore
                | Self::NoTls { .. }
        )
    }

    /// Returns whether the finding explains why an upgrade is not progressing.
    pub(crate) fn is_of_upgrade(&self) -> bool {
        matches!(
            self,
            Self::UpgradeHalted { .. }
                | Self::UpgradeRefused { .. }
                | Self::UpgradeWaiting { .. }
                | Self::Acknowledged
        )
    }

    /// Returns the severity, which matches the corresponding alert in `deploy/monitoring`, if any.
    #[expect(clippy::too_many_lines, reason = "one arm per finding")]
    pub fn severity(&self) -> Severity {
        match self {
            Self::CertificateExpires { at, now, .. }
                if at.duration_since(*now) > EXPIRY_WARNING_PERIOD =>
            {
                Severity::Note
            }
            Self::CertificateExpires { at, now, .. }
                if at.duration_since(*now) >= EXPIRY_CRITICAL_PERIOD =>
            {
                Severity::Warning
            }
            Self::QuorumLost { .. }
            | Self::Corrupt
            | Self::MemberCorrupt { .. }
            | Self::DataDiverged { .. }
            | Self::DatabaseFull(_)
            | Self::RestoreTestFailed(_)
            | Self::TlsHandshakeFailed(_)
            | Self::AuthenticationNotReady(_)
            | Self::ClusterIdMismatch(_)
            | Self::NoSpace
            | Self::CertificateExpired { .. }
            | Self::CertificateExpires { .. }
            | Self::CertificateUnusable { .. }
            | Self::SecretMissing { .. }
            | Self::NoPodReady
            | Self::BackupNotRestorable(_)
            | Self::BackupOld { .. }
            | Self::StorePublic(_)
            | Self::NearQuota { .. } => Severity::Critical,
            Self::MemberDown { .. }
            | Self::DataLost {
                is_recent: true, ..
            }
            | Self::CorruptDataReplaced {
                is_recent_loss: true,
                ..
            }
            | Self::MemberNotStarted(_)
            | Self::LinkDown(_)
            | Self::ApiServerUnreachable { .. }
            | Self::JoinBlocked { .. }
            | Self::RestoreTestInconclusive(_)
            | Self::LocalStoreOnSeveralNodes(_)
            | Self::BackupHistoryConflict(_)
            | Self::SecondaryBackupFailing(_)
            | Self::VolumeTooSmall(_)
            | Self::VolumeNotExpanded { .. }
            | Self::QuotaAboveVolume { .. }
            | Self::FieldsPruned(_)
            | Self::CertificateName { .. }
            | Self::SecretTerminating { .. }
            | Self::BackupKeyMissing { .. }
            | Self::SidecarUnresponsive { .. }
            | Self::UnknownAlarm
            | Self::NoCertificate { .. }
            | Self::UpgradeHalted { .. }
            | Self::UpgradeRefused { .. }
            | Self::OperatorFailed(_)
            | Self::OperatorDown { .. }
            | Self::OperatorSilent(_)
            | Self::Spec(_)
            | Self::PodNotReady(_)
            | Self::Stalled(_)
            | Self::RecoveryOrder {
                by: OrderingTask::Over(_) | OrderingTask::Gone,
                ..
            }
            | Self::RecoveryOrderUnreadable { .. }
            | Self::TaskFailed {
                is_harmless: false, ..
            }
            | Self::VersionsDiffer { .. }
            | Self::KnownBad { .. }
            | Self::Volumes(_)
            | Self::Fragmented { .. }
            | Self::NoConsistentList { .. } => Severity::Warning,
            Self::RecoveryOrder {
                by: OrderingTask::UnderWay(_),
                ..
            }
            | Self::TaskFailed {
                is_harmless: true, ..
            }
            | Self::OperationInProgress { .. }
            | Self::LinkSettling(_)
            | Self::VolumeExpanding { .. }
            | Self::CrdPrunesFields(_)
            | Self::ClusterShared(_)
            | Self::Deleting
            | Self::Suspended
            | Self::NotReconciled
            | Self::Paused
            | Self::UpgradeWaiting { .. }
            | Self::OperatorWaiting { .. }
            | Self::Acknowledged
            | Self::DataLost {
                is_recent: false, ..
            }
            | Self::CorruptDataReplaced {
                is_recent_loss: false,
                ..
            }
            | Self::VersionEndOfLife(_)
            | Self::QuorumOnOneNode(_)
            | Self::StoreWithoutProvider(_)
            | Self::NoStore
            | Self::StoreCredentialsWide
            | Self::NoTls { .. } => Severity::Note,
        }
    }
}

impl From<Risk> for Finding {
    fn from(risk: Risk) -> Self {
        match risk {
            Risk::EndOfLife(_) => Self::VersionEndOfLife(risk),
            Risk::QuorumOnOneNode { .. } => Self::QuorumOnOneNode(risk),
            Risk::StoreWithoutProvider => Self::StoreWithoutProvider(risk),
            Risk::LocalStoreOnSeveralNodes => Self::LocalStoreOnSeveralNodes(risk),
        }
    }
}

/// The pod of a member that gets no client requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbsentPod {
    pub name: String,
    /// `None` if the pod is not scheduled, or unknown.
    pub node: Option<String>,
    /// Why the pod is not ready. `None` if it is ready, or unknown.
    pub state: Option<String>,
    pub problem: Option<PodProblem>,
}

impl AbsentPod {
    /// Adds the state of the pod to the member's error. A problem of the pod is the cause, so it replaces that error.
    fn explain(&self, error: &str) -> String {
        match (&self.problem, &self.state) {
            (Some(problem), _) => format!("pod {}: {problem}", self.name),
            (None, Some(state)) => format!("{error} (pod {}: {state})", self.name),
            (None, None) => error.to_owned(),
        }
    }
}

impl fmt::Display for AbsentPod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.state {
            Some(state) => write!(f, "{} ({state})", self.name),
            None => f.write_str(&self.name),
        }
    }
}

/// Why the backups are not current.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BackupFault {
    #[error(
        "backups are too old{}: {says}",
        age.map_or_else(String::new, |age| format!(" (the latest was taken {} ago)", length(age)))
    )]
    Late {
        age: Option<SignedDuration>,
        says: String,
    },
    #[error("backups fail: {0}")]
    Failing(String),
    /// The message of the condition `BackupReady`.
    #[error("{0}")]
    Reported(String),
    /// The message of that condition after a hibernation.
    #[error("{0}")]
    Hibernated(String),
}

/// How a cluster with a corrupt member gets intact data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repair {
    /// The other members are a quorum, so these pods are replaced.
    Replace(Vec<String>),
    /// As [`Self::Replace`], for members that no task can reach.
    ReplaceExternal,
    /// The latest state of the backups is restored.
    Restore {
        /// Unknown while no sidecar takes snapshots.
        timeline: Option<TimelineId>,
    },
    /// Too few members are intact, and there is no backup store.
    Export,
    /// A restore or a recovery is already replacing the data.
    AwaitTask,
    /// The reports are unreadable, or no command applies.
    Unknown,
}

/// The task that wrote a recovery instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OrderingTask {
    UnderWay(String),
    /// The task has finished and left the instruction behind.
    Over(String),
    Gone,
}

impl OrderingTask {
    pub(super) fn describe(&self) -> String {
        match self {
            Self::UnderWay(task) => format!("by EtcdOpsTask {task}, which is in progress"),
            Self::Over(task) => format!("by EtcdOpsTask {task}, which has finished"),
            Self::Gone => "by an EtcdOpsTask that no longer exists".to_owned(),
        }
    }
}

/// Describes what happens without manual intervention.
pub(super) fn consequence(order: Order, by: &OrderingTask) -> &'static str {
    match (by, order) {
        (OrderingTask::UnderWay(_), _) => "the recovery continues automatically",
        (OrderingTask::Over(_) | OrderingTask::Gone, Order::Hold) => {
            "etcd does not start until the instruction is removed"
        }
        (OrderingTask::Over(_) | OrderingTask::Gone, Order::Join) => {
            "the member joins as a learner whenever its pod starts on a volume that has not joined yet"
        }
        (
            OrderingTask::Over(_) | OrderingTask::Gone,
            Order::Alone | Order::Restore | Order::Fork | Order::Rewind,
        ) => "on a new volume, the member would bootstrap a separate cluster",
    }
}

#[cfg(test)]
mod tests {
    use druid_upgrade::etcd::version::Minor;
    use druid_upgrade::problem::Diagnostic as _;

    use super::*;

    /// `Finding::code` spells these codes out, because the reference of codes is generated from its source.
    #[test]
    fn risk_has_the_same_code_as_a_finding_and_as_an_event() {
        for risk in [
            Risk::EndOfLife(Minor::new(3, 4)),
            Risk::QuorumOnOneNode {
                node: "a".to_owned(),
                members: 2,
                replicas: 3,
            },
            Risk::StoreWithoutProvider,
            Risk::LocalStoreOnSeveralNodes,
        ] {
            assert_eq!(Finding::from(risk.clone()).code(), risk.code());
        }
    }
}
