//! Task failures. Each has a stable code (etcd-druid's, where one exists), a cause and a remedy.

use druid_backup_core::Hole;
use druid_backup_core::verification::Cause;
use druid_upgrade::problem::Diagnostic as _;
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use super::recovery_blocker::RecoveryBlocker;
use super::replacement::ReplacementBlocker;
use super::unsupported::Unsupported;
use crate::render::SpecError;

/// The reason why a task failed or was rejected. `Display` produces the `cause` in `status.lastErrors`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TaskFailure {
    #[error(
        "Etcd {namespace}/{name} does not exist; create a task for an Etcd in the task's namespace"
    )]
    EtcdMissing { namespace: String, name: String },
    #[error("cannot parse the Etcd ({0}); fix the object, or run the druid version that wrote it")]
    EtcdUnreadable(String),
    #[error("Etcd {0} is being deleted; delete the task, too")]
    EtcdDeleting(String),
    #[error(
        "the operator is not allowed to read {what}: {why}; grant the RBAC permission to its service account"
    )]
    Forbidden {
        /// The resource that the operator tried to read.
        what: String,
        /// The API server's error.
        why: String,
    },
    #[error("Etcd {0} has no backup store; set spec.backup.store to enable backups")]
    NoStore(String),
    #[error("condition Ready of Etcd {name} is {status}{why}; create a new task when it is True")]
    NotReady {
        name: String,
        /// `False`, `Unknown`, or `not set yet`.
        status: String,
        /// The condition's reason and message in parentheses, or an empty string.
        why: String,
    },
    #[error("Etcd {0} is hibernated (spec.replicas is 0); resume it and create a new task")]
    Hibernated(String),
    /// Contains the message of the condition `AuthenticationReady`.
    #[error("{0}; then create a new task")]
    AccessDenied(String),
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    #[error(transparent)]
    Recovery(#[from] RecoveryBlocker),
    /// A replacement was not admitted, and has changed nothing.
    #[error(transparent)]
    ReplacementRefused(ReplacementBlocker),
    #[error(transparent)]
    ReplacementFailed(ReplacementBlocker),
    #[error("{step}: {why}; fix the cause, and create a new task, which continues the replacement")]
    ReplacementStep { step: String, why: String },
    #[error("{0}")]
    CaRotationRefused(String),
    #[error("{0}")]
    CaRotationFailed(String),
    #[error("{0}; take a full snapshot and test it with `kubectl druid verify --full`")]
    BackupMismatch(String),
    #[error("{0}; take a full snapshot and test it with `kubectl druid verify --full`")]
    BackupNotRestorable(String),
    #[error("{why}")]
    Inconclusive { cause: Cause, why: String },
    /// The Etcd's spec rules out the operation.
    #[error("{0}; {remedy}", remedy = .0.remedy())]
    Spec(SpecError),
    #[error(
        "Etcd {0} has one member and needs no quorum recovery: on startup, the member keeps its data or restores its \
         backup automatically"
    )]
    OneMember(String),
    #[error("{what}: {why}; check the API server's health and the operator's RBAC permissions")]
    Object {
        /// The API request that failed.
        what: String,
        why: String,
    },
    #[error("Etcd {name} has an invalid spec.backup.port {port}; use a port from 1 to 65535")]
    Port { name: String, port: i64 },
    /// The live StatefulSet does not reference the sidecar's CA.
    #[error("{0}; wait until the Etcd is reconciled, or fix spec.backup.tls")]
    CaUnnamed(String),
    /// An API request for the sidecar's CA failed.
    #[error("cannot look up the sidecar's CA: {0}; check the API server's health")]
    CaUnknown(String),
    #[error("cannot read the sidecar's CA from Secret {secret}: {why}; restore the Secret")]
    CaSecret { secret: String, why: String },
    #[error(
        "Secret {secret} has no key {keys}; add the sidecar's CA certificate, or specify its key in \
         spec.backup.tls.tlsCASecretRef.dataKey"
    )]
    CaKey { secret: String, keys: String },
    #[error("Secret {secret}: {why}; provide a PEM-encoded CA certificate")]
    CaCertificate { secret: String, why: String },
    #[error(
        "cannot determine the latest snapshots ({0}); check that the sidecar can reach the backup store"
    )]
    BackupsUnknown(String),
    #[error("the backup store has no snapshot yet; take a full snapshot first")]
    NothingCovered,
    #[error(
        "cannot compact to revision {wanted}: the backups end at revision {covered}, and the next delta snapshot \
         needs the later revisions; check the condition BackupReady, or choose a lower compactionRevision"
    )]
    Uncovered {
        wanted: i64,
        /// The newest revision in the backups.
        covered: i64,
    },
    #[error(
        "revisions {} to {} are missing from the backups and exist only in the cluster ({} starts after the gap); \
         take a full snapshot first", .0.from, .0.to, .0.next
    )]
    Hole(Hole),
    #[error(
        "the backups end at revision {covered}, but the cluster is at revision {present}, so they belong to a \
         different history; check spec.backup.store, and take a full snapshot first"
    )]
    OtherHistory {
        /// The newest revision in the backups.
        covered: i64,
        /// The cluster's current revision.
        present: i64,
    },
    #[error(
        "revision {wanted} does not exist yet: the cluster is at revision {present}; choose a lower \
         compactionRevision"
    )]
    Ahead { wanted: i64, present: i64 },
    #[error(
        "compactionAge requires snapshot timestamps, but the Etcd has no spec.backup.store; set compactionRevision \
         instead"
    )]
    AgeWithoutBackups,
    #[error(
        "neither the latest full snapshot nor its delta snapshots are {0:#} old yet, so no revision is known to be \
         that old; retry later, shorten compactionAge, or set compactionRevision"
    )]
    NothingThatOld(SignedDuration),
    #[error(
        "not all members are healthy ({0}); check the Etcd's conditions, and create a new task when all members are \
         healthy"
    )]
    Unhealthy(String),
    #[error(
        "alarm CORRUPT is active: the members' data differs; determine which member has the correct data before any \
         other action"
    )]
    Corrupt,
    #[error("a rolling update or scale-in is in progress; create a new task when it has finished")]
    Rolling,
    #[error(
        "the members run different etcd versions, and a defragmentation could corrupt one of them; finish the upgrade \
         by removing spec.upgrade.holdLast or spec.upgrade.paused, or roll it back, and create a new task"
    )]
    MixedVersions {
        /// Whether the task has already compacted or defragmented.
        has_begun: bool,
    },
    /// Contains the name of the first task.
    #[error(
        "the restore task {0} has not finished, and a second restore would drop the writes that follow the first; \
         check its result, and create a new task if you still need one"
    )]
    SecondRestore(String),
    /// The task was canceled for this more urgent work.
    #[error("interrupted for {0}; create a new task when that has finished")]
    Interrupted(String),
    /// Contains the place that records the earlier task.
    #[error(
        "{0} records an earlier task with this name and target, and a confirmation applies once; remove the task from \
         Git, or create a task with another name to run it again"
    )]
    Repeated(String),
    /// A maintenance step failed.
    #[error("{step}: {why}; if the task fails, check the etcd log and create a new task")]
    Step { step: String, why: String },
    #[error("cannot create the compaction Job: {0}")]
    JobNotCreated(String),
    #[error(
        "Job {0} already exists and does not belong to this task; wait until it finishes, or delete it"
    )]
    JobTaken(String),
    /// An API request for the Job failed.
    #[error("Job {job}: {why}; check the API server's health")]
    JobUnknown { job: String, why: String },
    #[error("Job {job} failed ({why}); check its log: kubectl logs job/{job} -n {namespace}")]
    JobFailed {
        job: String,
        namespace: String,
        why: String,
    },
    #[error(
        "the Job that started at {began} succeeded but created no snapshot: the latest full snapshot is still \
         {newest}, and delta snapshots follow it; check that the Job and the sidecars use the same backup store"
    )]
    NotCompacted { newest: String, began: Timestamp },
    #[error("cannot query the members: {0}; check the Etcd's conditions")]
    Members(String),
    #[error("cannot create the request: {0}")]
    Request(String),
    #[error("{0}; wait until the Etcd is reconciled, and check the API server's health")]
    PodsUnknown(String),
    #[error(
        "cannot determine the leader's sidecar ({0}); check that etcd has a leader and that the backup-restore \
         container is running in every pod"
    )]
    LeaderUnknown(String),
    #[error("{0}; check that the leader's backup-restore container is running")]
    Unreached(String),
    #[error(
        "timed out after {} s; increase the task's timeout, or check why the sidecar, etcd or the backup store is \
         slow", .0.as_secs()
    )]
    TimedOut(SignedDuration),
    #[error(
        "{}; check the log of the leader's backup-restore container", describe_response(*.status, .text)
    )]
    NotTaken { status: u16, text: String },
    #[error(
        "the sidecar returned status 200, but the response is not a {wanted} snapshot: {text:?}; check that \
         spec.backup.port is the port of the backup-restore container"
    )]
    UnexpectedResponse { wanted: &'static str, text: String },
}

impl TaskFailure {
    /// Returns the code for `status.lastErrors`.
    pub fn code(&self) -> &'static str {
        match self {
            Self::EtcdMissing { .. } | Self::EtcdUnreadable(_) | Self::EtcdDeleting(_) => {
                "ERR_GET_ETCD"
            }
            Self::Forbidden { .. } => "ERR_INSUFFICIENT_PERMISSIONS",
            Self::NoStore(_) => "ERR_BACKUP_NOT_ENABLED",
            Self::NotReady { .. } | Self::Hibernated(_) | Self::AccessDenied(_) => {
                "ERR_ETCD_NOT_READY"
            }
            Self::Unsupported(_) | Self::Spec(_) | Self::OneMember(_) => "ERR_UNSUPPORTED_CONFIG",
            Self::Recovery(blocker) => blocker.code(),
            Self::CaRotationRefused(_) => "ERR_CA_ROTATION_REFUSED",
            Self::CaRotationFailed(_) => "ERR_CA_ROTATION",
            Self::BackupMismatch(_) => "ERR_BACKUP_MISMATCH",
            Self::BackupNotRestorable(_) => "ERR_BACKUP_NOT_RESTORABLE",
            Self::Inconclusive { .. } => "ERR_VERIFICATION_INCONCLUSIVE",
            Self::ReplacementRefused(_) => "ERR_REPLACEMENT_REFUSED",
            Self::ReplacementFailed(_) | Self::ReplacementStep { .. } => "ERR_REPLACEMENT",
            Self::Object { .. } => "ERR_API_SERVER",
            Self::CaUnnamed(_) | Self::CaUnknown(_) | Self::CaSecret { .. } => "ERR_GET_CA_SECRET",
            Self::CaKey { .. } => "ERR_CA_DATA_KEY_NOT_FOUND",
            Self::CaCertificate { .. } => "ERR_APPEND_CA_CERTS",
            Self::Port { .. } | Self::Request(_) => "ERR_CREATE_HTTP_REQUEST",
            Self::PodsUnknown(_)
            | Self::LeaderUnknown(_)
            | Self::Unreached(_)
            | Self::TimedOut(_) => "ERR_EXECUTE_HTTP_REQUEST",
            Self::NotTaken { .. } | Self::UnexpectedResponse { .. } => "ERR_CREATE_SNAPSHOT",
            Self::BackupsUnknown(_)
            | Self::NothingCovered
            | Self::Uncovered { .. }
            | Self::Hole(_)
            | Self::OtherHistory { .. }
            | Self::Ahead { .. }
            | Self::AgeWithoutBackups
            | Self::NothingThatOld(_) => "ERR_COMPACTION_REVISION",
            Self::Unhealthy(_) | Self::Corrupt | Self::Members(_) => "ERR_MEMBERS_UNHEALTHY",
            Self::JobNotCreated(_)
            | Self::JobTaken(_)
            | Self::JobUnknown { .. }
            | Self::JobFailed { .. }
            | Self::NotCompacted { .. } => "ERR_COMPACTION_JOB",
            Self::Rolling | Self::MixedVersions { .. } => "ERR_UPGRADE_IN_PROGRESS",
            Self::SecondRestore(_) => "ERR_DUPLICATE_TASK",
            Self::Interrupted(_) => "ERR_INTERRUPTED",
            Self::Repeated(_) => "ERR_TASK_REPEATED",
            Self::Step { .. } => "ERR_MAINTENANCE",
        }
    }

    /// Returns a short summary, identical to etcd-druid's where that has the same error.
    pub fn message(&self) -> &'static str {
        match self {
            Self::EtcdMissing { .. } => "etcd object not found",
            Self::EtcdUnreadable(_) => "etcd object cannot be read",
            Self::EtcdDeleting(_) => "etcd object is being deleted",
            Self::Forbidden { .. } => "insufficient permissions",
            Self::NoStore(_) => "backup is not enabled for etcd",
            Self::NotReady { .. } | Self::Hibernated(_) | Self::AccessDenied(_) => {
                "etcd is not ready"
            }
            Self::Unsupported(Unsupported::Unconfirmed | Unsupported::RestoreUnconfirmed) => {
                "operation is not confirmed"
            }
            Self::Unsupported(_) | Self::Spec(_) | Self::OneMember(_) => {
                "operation is not supported"
            }
            Self::Recovery(blocker) => blocker.message(),
            Self::CaRotationRefused(_) => "CA rotation was refused",
            Self::CaRotationFailed(_) => "CA rotation failed",
            Self::BackupMismatch(_) => "backup differs from the cluster",
            Self::BackupNotRestorable(_) => "backup is not restorable",
            Self::Inconclusive { .. } => "restore test was inconclusive",
            Self::ReplacementRefused(_) => "member replacement was refused",
            Self::ReplacementFailed(_) | Self::ReplacementStep { .. } => {
                "member replacement failed"
            }
            Self::Object { .. } => "API request failed",
            Self::CaUnnamed(_) | Self::CaUnknown(_) | Self::CaSecret { .. } => {
                "failed to get CA secret"
            }
            Self::CaKey { .. } => "CA data key not found in secret",
            Self::CaCertificate { .. } => "failed to append CA certificates",
            Self::Port { .. } | Self::Request(_) => "failed to create HTTP request",
            Self::PodsUnknown(_) | Self::LeaderUnknown(_) | Self::Unreached(_) => {
                "failed to execute HTTP request"
            }
            Self::TimedOut(_) => "task timed out",
            Self::NotTaken { .. } | Self::UnexpectedResponse { .. } => "failed to create snapshot",
            Self::BackupsUnknown(_)
            | Self::NothingCovered
            | Self::Uncovered { .. }
            | Self::Hole(_)
            | Self::OtherHistory { .. }
            | Self::Ahead { .. }
            | Self::AgeWithoutBackups
            | Self::NothingThatOld(_) => "cannot compact to the requested revision",
            Self::Unhealthy(_) | Self::Corrupt | Self::Members(_) => "members are not healthy",
            Self::JobNotCreated(_)
            | Self::JobTaken(_)
            | Self::JobUnknown { .. }
            | Self::JobFailed { .. }
            | Self::NotCompacted { .. } => "failed to compact snapshots",
            Self::Rolling | Self::MixedVersions { .. } => "an upgrade is in progress",
            Self::SecondRestore(_) => "another restore is in progress",
            Self::Interrupted(_) => "task was interrupted",
            Self::Repeated(_) => "task was recreated",
            Self::Step { .. } => "maintenance failed",
        }
    }

    /// Returns whether this failure of a first attempt rejects the task instead of failing it.
    pub fn rejects(&self) -> bool {
        matches!(self, Self::Recovery(blocker) if blocker.rejects())
            || matches!(
                self,
                Self::OneMember(_)
                    | Self::MixedVersions { has_begun: false }
                    | Self::Repeated(_)
                    | Self::ReplacementRefused(_)
                    | Self::CaRotationRefused(_)
            )
    }

    /// Returns whether the failure is transient, so that a retry within seconds may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreached(_)
            | Self::PodsUnknown(_)
            | Self::LeaderUnknown(_)
            | Self::CaUnnamed(_)
            | Self::CaUnknown(_)
            | Self::BackupsUnknown(_)
            | Self::JobTaken(_)
            | Self::JobUnknown { .. }
            | Self::Unhealthy(_)
            | Self::Members(_)
            | Self::Rolling
            | Self::Object { .. }
            | Self::ReplacementStep { .. }
            | Self::Step { .. } => true,
            Self::NotTaken { status, .. } => is_transient_status(*status),
            Self::Inconclusive { cause, .. } => *cause == Cause::Unavailable,
            Self::EtcdMissing { .. }
            | Self::EtcdUnreadable(_)
            | Self::EtcdDeleting(_)
            | Self::Forbidden { .. }
            | Self::NoStore(_)
            | Self::NotReady { .. }
            | Self::Hibernated(_)
            | Self::AccessDenied(_)
            | Self::Unsupported(_)
            | Self::Spec(_)
            | Self::Recovery(_)
            | Self::CaRotationRefused(_)
            | Self::CaRotationFailed(_)
            | Self::BackupMismatch(_)
            | Self::BackupNotRestorable(_)
            | Self::ReplacementRefused(_)
            | Self::ReplacementFailed(_)
            | Self::OneMember(_)
            | Self::Port { .. }
            | Self::CaSecret { .. }
            | Self::CaKey { .. }
            | Self::CaCertificate { .. }
            | Self::Request(_)
            | Self::TimedOut(_)
            | Self::NothingCovered
            | Self::Uncovered { .. }
            | Self::Hole(_)
            | Self::OtherHistory { .. }
            | Self::Ahead { .. }
            | Self::AgeWithoutBackups
            | Self::NothingThatOld(_)
            | Self::JobNotCreated(_)
            | Self::JobFailed { .. }
            | Self::NotCompacted { .. }
            | Self::Corrupt
            | Self::MixedVersions { .. }
            | Self::SecondRestore(_)
            | Self::Interrupted(_)
            | Self::Repeated(_)
            | Self::UnexpectedResponse { .. } => false,
        }
    }
}

/// Returns whether an HTTP error status is transient. A sidecar returns 405 while its member is not the leader, and a
/// proxy returns 502, 503 or 504 while the sidecar restarts.
pub fn is_transient_status(status: u16) -> bool {
    matches!(status, 405 | 502 | 503 | 504)
}

/// The sidecar's text is the cause, so it comes first.
fn describe_response(status: u16, text: &str) -> String {
    if text.is_empty() {
        format!("the sidecar returned status {status}")
    } else {
        format!("{text} (status {status})")
    }
}

pub(super) fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map(|it| it.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}
