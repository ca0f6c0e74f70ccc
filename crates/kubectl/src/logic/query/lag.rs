//! How far the cluster is ahead of the backup that `history` has read.

use druid_upgrade::etcd::cluster::ClusterState;
use druid_util::units::counted;

/// The highest revision that a member has reported.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterRevision {
    revision: i64,
    /// Without a leader, a member that has not responded may have later revisions.
    has_leader: bool,
}

impl ClusterRevision {
    /// Returns `None` if no member has responded.
    pub(crate) fn from_members(members: &ClusterState) -> Option<Self> {
        members.answers().next()?;
        Some(Self {
            revision: members.revision(),
            has_leader: members.leader().is_some(),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lag {
    CaughtUp,
    Ahead {
        backup: i64,
        cluster: i64,
    },
    /// The query's image is older than the plugin, or the query has read another timeline.
    BackupEndUnknown {
        cluster: i64,
    },
    ClusterUnknown,
}

impl Lag {
    /// The members respond while the query pod starts, so the backup can end after their revision.
    pub(crate) fn between(backup: Option<i64>, cluster: Option<ClusterRevision>) -> Self {
        let Some(ClusterRevision {
            revision: cluster,
            has_leader,
        }) = cluster
        else {
            return Self::ClusterUnknown;
        };

        match backup {
            None => Self::BackupEndUnknown { cluster },
            Some(backup) if cluster > backup => Self::Ahead { backup, cluster },
            Some(_) if has_leader => Self::CaughtUp,
            Some(_) => Self::ClusterUnknown,
        }
    }

    /// `etcd` is `NAMESPACE/NAME`.
    pub(crate) fn message(self, etcd: &str) -> String {
        let snapshot = format!("`kubectl druid snapshot {etcd} --delta --wait`");
        match self {
            Self::CaughtUp => "The cluster is not ahead of the backup.".to_owned(),
            Self::Ahead { backup, cluster } => format!(
                "The cluster is {} ahead, at revision {cluster}. To list these changes, run {snapshot}, and repeat this command.",
                counted(cluster.abs_diff(backup), "revision")
            ),
            Self::BackupEndUnknown { cluster } => format!(
                "The cluster is at revision {cluster}. If a recent change is not listed, run {snapshot}, and repeat this command."
            ),
            Self::ClusterUnknown => format!(
                "The cluster may be ahead of the backup, but its revision is unknown; `kubectl druid status {etcd}` shows why."
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(backup: i64, cluster: i64, has_leader: bool) -> String {
        let known = |revision| (revision > 0).then_some(revision);
        let cluster = known(cluster).map(|revision| ClusterRevision {
            revision,
            has_leader,
        });
        Lag::between(known(backup), cluster).message("a/b")
    }

    #[test]
    fn only_a_cluster_with_a_leader_counts_as_backed_up() {
        // Revision 0 stands for an unknown one.
        for (backup, cluster, has_leader, expected) in [
            (7, 7, true, "is not ahead"),
            (9, 7, true, "is not ahead"),
            (7, 9, true, "2 revisions ahead, at revision 9"),
            (7, 8, false, "1 revision ahead"),
            (7, 7, false, "its revision is unknown"),
            (7, 0, false, "its revision is unknown"),
            (0, 9, true, "is at revision 9"),
        ] {
            let message = message(backup, cluster, has_leader);
            assert!(message.contains(expected), "{message}");
        }
        assert!(message(7, 9, true).contains("`kubectl druid snapshot a/b --delta --wait`"));
    }
}
