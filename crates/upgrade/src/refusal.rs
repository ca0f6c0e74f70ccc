//! The blockers of an upgrade, a rollback or a rolling update, with their codes and remedies.

use thiserror::Error;

use crate::etcd::cluster::AlarmKind;
use crate::etcd::member::{MemberId, MemberName};
use crate::etcd::version::{Minor, StepRefusal, Version};
use crate::problem::{Diagnostic, Severity};

/// A reason why an attempt must not start.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum Refusal {
    #[error("{0}")]
    VersionStepUnsupported(StepRefusal),
    /// The image check has found a wrong version, or an image that cannot be pulled or run.
    #[error("the images for etcd {version} are unusable: {why}")]
    ImageUnusable { version: Version, why: String },
    #[error("{member} runs {found}, but the other members run {expected}")]
    VersionSkew {
        member: MemberName,
        found: Version,
        /// The version that the attempt starts from.
        expected: Version,
    },
    #[error("{member} does not respond: {why}")]
    MemberUnreachable { member: MemberName, why: String },
    #[error("{member} is not ready: {why}")]
    MemberNotReady {
        member: MemberName,
        /// The response of `/readyz`.
        why: String,
    },
    /// The member list and the endpoints do not match.
    #[error(
        "the cluster has {listed} members, but {given} were specified{}",
        absent_suffix(absent)
    )]
    MemberCountMismatch {
        /// The size of the member list.
        listed: usize,
        given: usize,
        /// The names or IDs of the listed members that were not queried.
        absent: Vec<String>,
    },
    #[error("{member} is a learner")]
    LearnerPresent { member: MemberName },
    /// There is no leader, the members disagree, or an election took place during the preflight.
    #[error("there is no stable leader: {why}")]
    NoStableLeader { why: String },
    #[error("{member} is {behind} raft entries behind (at most {allowed} allowed)")]
    RaftLag {
        member: MemberName,
        /// The committed entries that the member has not applied.
        behind: u64,
        allowed: u64,
    },
    #[error("alarm {kind} is active{}", member_suffix(*member))]
    AlarmActive {
        /// [`MemberId::NONE`] for a cluster-wide alarm.
        member: MemberId,
        kind: AlarmKind,
    },
    /// Members hold different data.
    #[error("HashKV at revision {revision} differs: {hashes}")]
    HashMismatch {
        revision: i64,
        /// Each member and its hash, as text.
        hashes: String,
    },
    /// A sidecar's scan has found corruption on which etcd may not start.
    #[error("{member} may not restart, because its database is corrupt: {findings}")]
    MemberDatabaseCorrupt {
        member: MemberName,
        findings: String,
    },
    #[error(
        "{member} uses {db_size} of {quota} bytes of its database quota (at most {}% allowed)",
        MAX_QUOTA_PERCENT
    )]
    QuotaHeadroom {
        member: MemberName,
        db_size: u64,
        quota: u64,
    },
    #[error(
        "authentication is enabled, and a change between etcd 3.4 and 3.5 can leave users with an empty password"
    )]
    AuthEnabled,
    #[error(
        "etcd has users, and a 3.4 member that replays their creation gives them an empty password"
    )]
    UsersExist,
    #[error("{member} reports that etcd's downgrade job is enabled")]
    DowngradeInProgress { member: MemberName },
    /// The target version does not start with a setting, or silently ignores it.
    #[error("setting `{key}`: {why}")]
    ConfigKeyUnsupported {
        /// The key, flag or variable, as it is written.
        key: String,
        /// How the target version treats the setting.
        why: String,
        remedy: String,
    },
    #[error("setting `{key}`: the restart would remove all other members from the cluster")]
    ForceNewCluster { key: String },
    /// The cluster version differs from the members' minor version.
    #[error("{member} reports cluster version {}, but the members run {expected}", cluster_version_text(*found))]
    ClusterVersionUnexpected {
        member: MemberName,
        found: Option<Minor>,
        expected: Minor,
    },
    /// The snapshot before the upgrade could not be verified.
    #[error("the leader's sidecar is not druid's sidecar and cannot verify a snapshot")]
    SidecarCannotVerify,
    /// A database contains a member that is not in the member list.
    #[error(
        "the database of {member} still contains the removed member {id}, which would reappear on etcd 3.6"
    )]
    ZombieMember { member: MemberName, id: MemberId },
    /// A database records a voter as a learner, or not at all.
    #[error(
        "the database of {member} does not record member {id} as a voter, and etcd 3.6 reads the membership from it"
    )]
    PromotionLost { member: MemberName, id: MemberId },
    /// The member list shows a learner as a voter.
    #[error(
        "{member} is listed as a voter but is a learner in raft, so it cannot vote or be promoted"
    )]
    LearnerFlagLost { member: MemberName, id: MemberId },
    /// Raft and the member list differ in another way.
    #[error("the raft configuration of {member} differs from the member list")]
    RaftMembersDiffer { member: MemberName },
    /// A database has a current member in its bucket `members_removed`.
    #[error(
        "the database of {member} marks the live member {id} as removed; on etcd 3.6, that member would exit"
    )]
    MemberMarkedRemoved { member: MemberName, id: MemberId },
    /// The WAL after the last raft snapshot has entries in the v2 encoding, or may have them.
    #[error(
        "{member} needs a raft snapshot: etcd 3.7 panics on the v2 entries that 3.5 left in the WAL"
    )]
    RaftSnapshotRequired { member: MemberName },
    /// A manual rollback needs etcd's downgrade job.
    #[error(
        "etcd's downgrade job is not enabled, and etcd {to} does not start on the current storage version"
    )]
    DowngradeNotEnabled { to: Minor },
    #[error(
        "the {} of {member} contains v2 data, which prevents etcd 3.6 from starting",
        if *in_log { "WAL" } else { "raft snapshot" }
    )]
    V2Data {
        member: MemberName,
        /// Whether the WAL has v2 requests after the last raft snapshot. The next snapshot may then be clean.
        in_log: bool,
    },
}

/// The remedy for a failed image check. A node does not pull a tag again that it has cached.
pub const IMAGE_REMEDY: &str = "push the missing image or fix the pull secret; replace a wrong image by a new tag \
    or digest, with its etcd version, in the image vector or spec.etcd.image. The check is retried every minute";

/// The maximum database size at the start of an upgrade, in percent of the quota.
pub const MAX_QUOTA_PERCENT: u64 = 80;

/// How to request a repair.
const REPAIR: &str =
    "Etcd: the annotation druid.gardener.cloud/repair; other clusters: `druid preflight --repair`";
/// How to replace a member.
const REPLACE: &str = "Etcd: `kubectl druid replace`; other clusters: remove the member, empty its data \
                       directory and add it again";
/// How to get below the database quota.
const FREE_SPACE: &str = "raise the quota (Etcd: spec.etcd.quota; other clusters: --quota-backend-bytes), or \
                          compact and defragment every member (Etcd: an EtcdOpsTask with onDemandMaintenance)";

fn absent_suffix(absent: &[String]) -> String {
    if absent.is_empty() {
        String::new()
    } else {
        format!(" (missing: {})", absent.join(", "))
    }
}

fn member_suffix(member: MemberId) -> String {
    if member == MemberId::NONE {
        String::new()
    } else {
        format!(" on member {member}")
    }
}

fn cluster_version_text(found: Option<Minor>) -> String {
    found.map_or_else(|| "not decided".to_owned(), |minor| minor.to_string())
}

impl Refusal {
    /// Whether detecting this blocker requires the preflight's on-demand reads.
    pub fn needs_deep_reads(&self) -> bool {
        match self {
            Self::HashMismatch { .. }
            | Self::MemberDatabaseCorrupt { .. }
            | Self::AuthEnabled
            | Self::UsersExist
            | Self::DowngradeInProgress { .. }
            | Self::ZombieMember { .. }
            | Self::PromotionLost { .. }
            | Self::LearnerFlagLost { .. }
            | Self::MemberMarkedRemoved { .. }
            | Self::RaftSnapshotRequired { .. }
            | Self::RaftMembersDiffer { .. }
            | Self::V2Data { .. }
            | Self::SidecarCannotVerify => true,
            Self::VersionStepUnsupported(_)
            | Self::ImageUnusable { .. }
            | Self::VersionSkew { .. }
            | Self::MemberUnreachable { .. }
            | Self::MemberNotReady { .. }
            | Self::MemberCountMismatch { .. }
            | Self::LearnerPresent { .. }
            | Self::NoStableLeader { .. }
            | Self::DowngradeNotEnabled { .. }
            | Self::RaftLag { .. }
            | Self::AlarmActive { .. }
            | Self::QuotaHeadroom { .. }
            | Self::ConfigKeyUnsupported { .. }
            | Self::ForceNewCluster { .. }
            | Self::ClusterVersionUnexpected { .. } => false,
        }
    }
}

impl Diagnostic for Refusal {
    fn code(&self) -> &'static str {
        match self {
            Self::VersionStepUnsupported(_) => "VersionStepUnsupported",
            Self::ImageUnusable { .. } => "ImageUnusable",
            Self::VersionSkew { .. } => "VersionSkew",
            Self::MemberUnreachable { .. } | Self::MemberNotReady { .. } => "MemberUnreachable",
            Self::MemberCountMismatch { .. } => "MemberCountMismatch",
            Self::LearnerPresent { .. } => "LearnerPresent",
            Self::NoStableLeader { .. } => "NoStableLeader",
            Self::RaftLag { .. } => "RaftLag",
            Self::AlarmActive { .. } => "AlarmActive",
            Self::HashMismatch { .. } => "HashMismatch",
            Self::MemberDatabaseCorrupt { .. } => "MemberDatabaseCorrupt",
            Self::QuotaHeadroom { .. } => "QuotaHeadroom",
            Self::AuthEnabled => "AuthEnabled",
            Self::UsersExist => "UsersExist",
            Self::DowngradeInProgress { .. } => "DowngradeInProgress",
            Self::ConfigKeyUnsupported { .. } => "ConfigKeyUnsupported",
            Self::ForceNewCluster { .. } => "ForceNewCluster",
            Self::ClusterVersionUnexpected { .. } => "ClusterVersionUnexpected",
            Self::SidecarCannotVerify => "SidecarCannotVerify",
            Self::ZombieMember { .. } => "ZombieMember",
            Self::PromotionLost { .. } => "PromotionLost",
            Self::LearnerFlagLost { .. } => "LearnerFlagLost",
            Self::RaftMembersDiffer { .. } => "RaftMembersDiffer",
            Self::MemberMarkedRemoved { .. } => "MemberMarkedRemoved",
            Self::RaftSnapshotRequired { .. } => "RaftSnapshotRequired",
            Self::DowngradeNotEnabled { .. } => "DowngradeNotEnabled",
            Self::V2Data { .. } => "V2Data",
        }
    }

    #[expect(
        clippy::too_many_lines,
        reason = "a table, with one entry for each refusal"
    )]
    fn remedy(&self) -> String {
        match self {
            Self::ImageUnusable { .. } => IMAGE_REMEDY.to_owned(),
            Self::VersionStepUnsupported(step) => step.remedy(),
            Self::VersionSkew { member, expected, .. } => format!(
                "restart {member} on {expected}, the version of the other members (Etcd: delete its pod)"
            ),
            Self::MemberUnreachable { member, .. } => {
                format!("start {member}, or check its endpoint, certificates and network")
            }
            Self::MemberNotReady { member, .. } => {
                format!("check the logs of {member}; its /readyz?verbose names the failing check")
            }
            Self::MemberCountMismatch { .. } => {
                "remove members that no longer exist with `etcdctl member remove`; for `druid preflight`, \
                 pass the client URL of every member exactly once"
                    .to_owned()
            }
            Self::LearnerPresent { member } => format!(
                "promote {member} (`etcdctl member promote`) or remove it (`etcdctl member remove`); in an \
                 Etcd, the sidecar promotes its member once it has caught up"
            ),
            Self::NoStableLeader { .. } => {
                "wait until the members agree on a leader; if they do not, check disk and network latency"
                    .to_owned()
            }
            Self::RaftLag { member, .. } => {
                format!("wait until {member} has caught up; if it does not, check its disk latency")
            }
            Self::AlarmActive { kind: AlarmKind::NoSpace, .. } => {
                format!("{FREE_SPACE}; if the alarm remains, run `etcdctl alarm disarm`")
            }
            Self::AlarmActive { kind: AlarmKind::Corrupt, .. } => format!(
                "replace the member whose data differs ({REPLACE}) and restart no other member, then run \
                 `etcdctl alarm disarm`"
            ),
            Self::HashMismatch { .. } => {
                format!("replace the member whose hash differs ({REPLACE}) and restart no other member")
            }
            Self::MemberDatabaseCorrupt { member, .. } => format!(
                "restart no member, and repair {member} as `kubectl druid doctor` describes \
                 (docs/runbooks/corrupt-member.md)"
            ),
            Self::AlarmActive { kind: AlarmKind::Unknown, .. } => {
                "run `etcdctl alarm list`, fix the cause, then run `etcdctl alarm disarm`".to_owned()
            }
            Self::QuotaHeadroom { .. } => FREE_SPACE.to_owned(),
            Self::AuthEnabled => {
                "disable authentication (Etcd: spec.auth.enabled; other clusters: `etcdctl auth disable`), and before a \
                 rollback delete all users; afterwards, set every password again before you enable authentication \
                 (docs/guides/authentication.md)"
                    .to_owned()
            }
            Self::UsersExist => {
                "delete all users (`etcdctl user delete`), and add them again after the rollback; roles can stay"
                    .to_owned()
            }
            Self::DowngradeInProgress { .. } => {
                "wait a few seconds if a rollback has just finished; otherwise cancel the job (`etcdctl downgrade \
                 cancel`, with etcdctl 3.6 or later) while every member is running, and restart no member before that"
                    .to_owned()
            }
            Self::DowngradeNotEnabled { to } => format!(
                "run `etcdctl downgrade enable {to}`, and repeat the preflight before you restart a member; \
                 for an Etcd, set spec.upgrade.version instead, and the operator enables the job"
            ),
            Self::ConfigKeyUnsupported { remedy, .. } => remedy.clone(),
            Self::ForceNewCluster { key } => format!("remove `{key}` before this member restarts for any reason"),
            Self::ClusterVersionUnexpected { .. } => {
                "wait until the leader has reached every member (it polls them every 4 s); a member \
                 that is down holds the cluster version back"
                    .to_owned()
            }
            Self::ZombieMember { .. } | Self::PromotionLost { .. } => {
                "restart the members one at a time on 3.5.32 or a later 3.5, which repairs the database \
                 (Etcd: delete one pod at a time)"
                    .to_owned()
            }
            Self::LearnerFlagLost { member, .. } => {
                format!("remove {member} ({REPAIR}), and let it join with an empty data directory")
            }
            Self::RaftMembersDiffer { member } => format!("replace {member} ({REPLACE})"),
            Self::MemberMarkedRemoved { member, .. } => format!(
                "clear the mark while {member} is stopped, one member at a time (Etcd: delete its pod, and \
                 the sidecar clears the mark; other clusters: stop the member, run `druid preflight --repair` \
                 with its --data-dir, and start it again)"
            ),
            Self::RaftSnapshotRequired { .. } => format!(
                "force a raft snapshot ({REPAIR}); if the snapshot count is above 100000, lower it first \
                 (Etcd: spec.etcd.snapshotCount; other clusters: --snapshot-count)"
            ),
            Self::V2Data { .. } => format!(
                "back up the v2 keys and users that you need and delete all of them (`ETCDCTL_API=2 etcdctl`, \
                 with --enable-v2), then force a raft snapshot ({REPAIR}); an Etcd does not serve the v2 API, \
                 so if v2 keys remain, restore its backup into a new Etcd"
            ),
            Self::SidecarCannotVerify => {
                "set spec.backup.image to druid's image, or name that image as etcd-backup-restore and \
                 etcd-backup-restore-next in the image vector and request a reconcile"
                    .to_owned()
            }
        }
    }

    fn member(&self) -> Option<&str> {
        match self {
            Self::VersionSkew { member, .. }
            | Self::MemberUnreachable { member, .. }
            | Self::MemberNotReady { member, .. }
            | Self::LearnerPresent { member }
            | Self::RaftLag { member, .. }
            | Self::MemberDatabaseCorrupt { member, .. }
            | Self::QuotaHeadroom { member, .. }
            | Self::DowngradeInProgress { member }
            | Self::ZombieMember { member, .. }
            | Self::PromotionLost { member, .. }
            | Self::LearnerFlagLost { member, .. }
            | Self::MemberMarkedRemoved { member, .. }
            | Self::RaftSnapshotRequired { member }
            | Self::RaftMembersDiffer { member }
            | Self::V2Data { member, .. }
            | Self::ClusterVersionUnexpected { member, .. } => Some(&member.0),
            Self::VersionStepUnsupported(_)
            | Self::ImageUnusable { .. }
            | Self::MemberCountMismatch { .. }
            | Self::NoStableLeader { .. }
            | Self::DowngradeNotEnabled { .. }
            | Self::AlarmActive { .. }
            | Self::HashMismatch { .. }
            | Self::AuthEnabled
            | Self::UsersExist
            | Self::ConfigKeyUnsupported { .. }
            | Self::ForceNewCluster { .. }
            | Self::SidecarCannotVerify => None,
        }
    }

    fn severity(&self) -> Severity {
        if matches!(
            self,
            Self::AlarmActive { .. }
                | Self::HashMismatch { .. }
                | Self::MemberDatabaseCorrupt { .. }
                | Self::ForceNewCluster { .. }
        ) {
            Severity::Critical
        } else {
            Severity::Warning
        }
    }
}
