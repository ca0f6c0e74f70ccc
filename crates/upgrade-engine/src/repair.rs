//! Executes the repairs that a preflight proposes.

use std::time::Duration;

use druid_etcd::Kind;
use druid_etcd::observe::{self, Members};
use druid_etcd::transport::{Transport, call};
use druid_etcd_format::call::{Call, RAFT_ENTRIES};
use druid_upgrade::etcd::cluster::Answered;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::member_files::Repair;
use thiserror::Error;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// etcd rejects a member removal until its peers have been connected this long, which matters after a restart.
const MIN_PEER_CONNECTION_AGE: Duration = Duration::from_secs(5);
/// etcd saves a raft snapshot after `--snapshot-count` entries: by default 100,000 up to 3.5, and 10,000 from 3.6 on
/// and in an Etcd.
const MAX_ENTRIES: usize = 110_000;
/// For all batches together.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_mins(5);
/// For one batch of raft entries.
const BATCH_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, Error)]
pub enum RepairError {
    #[error("there is no member")]
    NoMember,
    #[error("there is no other member")]
    NoOtherMember,
    #[error("not every member saved a raft snapshot within {SNAPSHOT_TIMEOUT:?}")]
    SnapshotTimedOut,
    #[error(
        "not every member saved a raft snapshot after {MAX_ENTRIES} entries: lower the snapshot count (Etcd: \
         spec.etcd.snapshotCount; other clusters: --snapshot-count)"
    )]
    SnapshotCountTooHigh,
    /// The member did not report how many raft snapshots it has saved.
    #[error("{name}: {why}")]
    UnknownSnapshots { name: MemberName, why: String },
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
}

/// Executes one repair. The next preflight shows whether the blocker is gone.
pub async fn repair(repair: &Repair, members: &Members<impl Transport>) -> Result<(), RepairError> {
    match repair {
        Repair::RaftSnapshot => {
            tokio::time::timeout(SNAPSHOT_TIMEOUT, force_raft_snapshot(members))
                .await
                .map_err(|_| RepairError::SnapshotTimedOut)?
        }
        Repair::RemoveLearner { member, id } => {
            let other = members.iter().find(|(name, _)| name != member);
            let (_, client) = other.ok_or(RepairError::NoOtherMember)?;
            let mut removed = call(client, Call::RemoveMember(*id), REQUEST_TIMEOUT).await;
            if removed
                .as_ref()
                .is_err_and(|it| it.kind == Kind::Refused("unhealthy cluster".to_owned()))
            {
                tokio::time::sleep(MIN_PEER_CONNECTION_AGE).await;
                removed = call(client, Call::RemoveMember(*id), REQUEST_TIMEOUT).await;
            }
            Ok(removed?)
        }
    }
}

/// Appends raft entries until every member has saved a raft snapshot.
async fn force_raft_snapshot(members: &Members<impl Transport>) -> Result<(), RepairError> {
    let (_, client) = members.first().ok_or(RepairError::NoMember)?;
    let before = snapshot_counts(members).await?;
    for _ in 0..MAX_ENTRIES / RAFT_ENTRIES {
        let sent = call::<()>(client, Call::AppendEntries, BATCH_TIMEOUT);
        sent.await?;
        if snapshot_counts(members)
            .await?
            .iter()
            .zip(&before)
            .all(|(now, before)| now > before)
        {
            return Ok(());
        }
    }
    Err(RepairError::SnapshotCountTooHigh)
}

async fn snapshot_counts(members: &Members<impl Transport>) -> Result<Vec<u64>, RepairError> {
    let answers = observe::raft_snapshots(members, REQUEST_TIMEOUT)
        .await
        .into_iter();
    answers
        .map(|(name, answer)| match answer {
            Answered::Known(count) => Ok(count),
            Answered::Unknown(why) => Err(RepairError::UnknownSnapshots { name, why }),
        })
        .collect()
}
