//! Carries out what a preflight says can be repaired.

use std::time::Duration;

use druid_core::etcd::cluster::Answered;
use druid_core::upgrade::member_files::Repair;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::etcd::Kind;
use crate::etcd::observe::{self, Members};

/// For one request.
const DEADLINE: Duration = Duration::from_secs(10);
/// etcd removes nobody until its members have been connected for so long, and they may just have been restarted.
const CONNECTED: Duration = Duration::from_secs(5);
/// etcd saves a raft snapshot after `--snapshot-count` entries: 100,000 unless somebody says otherwise.
const MOST_ENTRIES: usize = 110_000;
/// After so many entries the members are asked whether they have.
const ENTRIES: usize = 1000;
/// So many are on their way at once, which leaves room for the cluster's clients.
const AT_ONCE: usize = 32;

/// Whether it has helped is for the next preflight to say.
pub(crate) async fn repair(repair: &Repair, members: &Members) -> Result<(), String> {
    match repair {
        Repair::RaftSnapshot => raft_snapshot(members).await,
        Repair::RemoveLearner { member, id } => {
            let other = members.iter().find(|(name, _)| name != member);
            let (_, client) = other.ok_or("there is no other member")?;
            let mut removed = client.member_remove(*id, DEADLINE).await;
            if removed
                .as_ref()
                .is_err_and(|it| it.kind == Kind::Refused("unhealthy cluster".to_owned()))
            {
                tokio::time::sleep(CONNECTED).await;
                removed = client.member_remove(*id, DEADLINE).await;
            }
            removed.map_err(|it| it.to_string())
        }
    }
}

/// To list the alarms goes through raft, and makes no revision.
async fn raft_snapshot(members: &Members) -> Result<(), String> {
    let (_, client) = members.first().ok_or("there is no member")?;
    let before = saved(members).await?;
    for _ in 0..MOST_ENTRIES / ENTRIES {
        let requests = stream::iter(0..ENTRIES).map(|_| client.alarms(DEADLINE));
        let sent = requests.buffer_unordered(AT_ONCE).try_collect::<Vec<_>>();
        sent.await.map_err(|it| it.to_string())?;
        if saved(members)
            .await?
            .iter()
            .zip(&before)
            .all(|(now, before)| now > before)
        {
            return Ok(());
        }
    }
    Err(format!(
        "not every member has saved one after {MOST_ENTRIES} entries: restart them one at a time with a lower \
         --snapshot-count"
    ))
}

async fn saved(members: &Members) -> Result<Vec<u64>, String> {
    let answers = observe::raft_snapshots(members, DEADLINE).await.into_iter();
    answers
        .map(|(name, answer)| match answer {
            Answered::Known(count) => Ok(count),
            Answered::Unknown(why) => Err(format!("{name}: {why}")),
        })
        .collect()
}
