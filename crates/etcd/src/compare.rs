//! Compares the members' data by hash. A hash reads an entire database, so one member is hashed at a time.
//!
//! The preflight, rolling updates, scale-in, member replacement, recovery and the scheduled comparison all use
//! `hashes`. The leader is hashed last, a failure ends the round, and a single member is not hashed.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_etcd_format::call::Call;
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState, Hashes};
use druid_upgrade::etcd::hashkv::{self, Hash, MAX_ROUNDS, Round, RoundResult};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::size::read_allowance;
use tokio::time::sleep;

use super::observe::Members;
use super::transport::{Probe, Transport, call};
use super::{Error, HashKv, Kind};

/// The delay before the comparison is retried at a newer revision.
const BETWEEN_ROUNDS: Duration = Duration::from_millis(300);
/// The timeout of a call for a small database. With a longer timeout, the relay would confirm each call first.
const BASE_TIMEOUT: Duration = Duration::from_secs(10);

/// Receives a description of each step of a comparison.
pub type OnProgress<'a> = &'a (dyn Fn(String) + Send + Sync);

/// Returns the timeout of one hash, which reads the database up to three times.
pub fn hash_timeout(database_bytes: u64) -> Duration {
    BASE_TIMEOUT + 3 * read_allowance(database_bytes)
}

/// Compares the voters among `members`. A `restarted` member is compared with one other member. All are compared only
/// if those two differ, which shows which of them has diverged.
pub async fn hashes<T: Transport>(
    members: &Members<T>,
    seen: &ClusterState,
    restarted: Option<&MemberName>,
    progress: OnProgress<'_>,
) -> Hashes {
    let is_silent = |name| seen.members.get(name).and_then(Answer::status).is_none();
    if let Some((name, _)) = members.iter().find(|(name, _)| is_silent(name)) {
        return Hashes::Unknown(format!("{name} does not respond"));
    }
    let voters: Vec<_> = hashkv::order(seen, restarted)
        .into_iter()
        .filter_map(|name| members.iter().find(|it| it.0 == *name).cloned())
        .collect();
    if restarted.is_none() || voters.len() <= 2 {
        return rounds(&voters, seen, progress).await;
    }
    let pair = rounds(&voters[..2], seen, progress).await;
    if matches!(pair, Hashes::Different { .. })
        && let all @ Hashes::Different { .. } = rounds(&voters, seen, progress).await
    {
        return all;
    }
    pair
}

/// Repeats the comparison while compactions or a lagging member make it inconclusive. Members that have matched are
/// represented by one of them, so that only two hashes have to fit between two compactions.
async fn rounds(
    voters: &Members<impl Transport>,
    seen: &ClusterState,
    progress: OnProgress<'_>,
) -> Hashes {
    // A member that has lost its latest writes agrees with the others at its own revision.
    let revision_of = |name| Some(seen.members.get(name)?.status()?.revision);
    let furthest = voters.iter().max_by_key(|(name, _)| revision_of(name));
    let Some(((_, reference), timeout)) = furthest.zip(seen.database_bytes().map(hash_timeout))
    else {
        return Hashes::Unknown("no voting member responds".to_owned());
    };
    let (mut why, mut previous, mut matched) = (String::new(), None, 0);
    for _ in 0..MAX_ROUNDS {
        let revision = match call(reference, Call::ReadProbe, BASE_TIMEOUT).await {
            Ok(Probe { revision, .. }) if voters.len() == 1 => return Hashes::Equal { revision },
            Ok(Probe { revision, .. }) => revision,
            Err(error) => return Hashes::Unknown(error.to_string()),
        };
        let is_idle = previous.replace(revision) == Some(revision);
        let (mut answers, mut may_retry, mut first) = (BTreeMap::new(), true, None);
        for (index, (name, member)) in voters.iter().enumerate().skip(matched) {
            progress(format!(
                "hashing {name} ({} of {})",
                index + 1,
                voters.len()
            ));
            let hash = match hash_at(member, revision, is_idle, timeout).await {
                Ok(hash) => hash,
                // The member may still be hashing, so no other member starts.
                Err(error) => {
                    may_retry = matches!(error.kind, Kind::Compacted(_) | Kind::FutureRevision);
                    answers.insert(name.clone(), Answered::Unknown(error.to_string()));
                    break;
                }
            };
            answers.insert(name.clone(), Answered::Known(hash));
            if index == matched + 1 && first == Some(hash) {
                matched = index;
            }
            first.get_or_insert(hash);
        }
        match hashkv::evaluate(&Round { revision, answers }) {
            RoundResult::Done(hashes) => return hashes,
            RoundResult::Inconclusive(reason) if may_retry => why = reason,
            RoundResult::Inconclusive(reason) => return Hashes::Unknown(reason),
        }
        sleep(BETWEEN_ROUNDS).await;
    }
    Hashes::Unknown(why)
}

/// An idle member is asked for its latest revision, which bypasses the hash that etcd 3.5 and later cache during a
/// compaction. That hash includes the removed history.
pub async fn hash_at(
    member: &impl Transport,
    revision: i64,
    is_idle: bool,
    timeout: Duration,
) -> Result<Hash, Error> {
    let first = if is_idle { 0 } else { revision };
    let mut found: HashKv = call(member, Call::Hash(first), timeout).await?;
    if is_idle && found.revision != revision {
        found = call(member, Call::Hash(revision), timeout).await?;
    }
    Ok(Hash {
        hash: found.hash,
        compact_revision: found.compact_revision,
    })
}
