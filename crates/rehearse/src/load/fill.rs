//! Fills a cluster with data before the load begins.

use std::time::{Duration, Instant};

use druid_etcd::{self as etcd, Client, Keys};
use tokio::task::JoinSet;

use super::Error;
use crate::logic::oracle::fill::{FILL_PREFIX, FillSpec, Filled, Kind, LEASE_TTL, LEASES};

/// The timeout for one write.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long a write is retried. On a slow disk, the fill itself causes request timeouts and elections.
const RETRY_FOR: Duration = Duration::from_mins(2);

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The maximum number of concurrent writes.
const AT_ONCE: usize = 32;

/// The maximum number of keys per transaction. etcd's limit is 128.
const BATCH: usize = 100;

/// The maximum size of a transaction. A member must sync [`AT_ONCE`] of them within the election timeout.
const BATCH_BYTES: usize = 256 << 10;

/// A unit of work. The jobs of one round use different keys, so their order does not matter.
enum Job {
    /// Writes these keys in one transaction. `write` is the zero-based index of the write to each key.
    Batch { write: u32, keys: Vec<u32> },
    /// Writes a key with a lease.
    Leased { number: u32, lease: i64 },
    /// Deletes a key.
    Deleted(u32),
}

/// The result of a job: its keys, their last revision and the number of writes.
struct FilledBatch {
    keys: Vec<u32>,
    revision: i64,
    writes: u64,
}

/// Writes the data of `spec` through all clients concurrently. Calls `progress` with the completed and total write
/// counts.
pub(crate) async fn fill(
    clients: &[Client],
    spec: FillSpec,
    progress: impl Fn(u64, u64),
) -> Result<Filled, Error> {
    let first = clients.first().ok_or(Error::NoMembers)?;
    let mut leases = Vec::new();
    for _ in 0..LEASES {
        let granted = first.lease_grant(LEASE_TTL, TIMEOUT).await;
        leases.push(granted.map_err(|why| failed("a lease", why))?);
    }
    let total = (0..spec.keys).map(|number| writes(spec, number)).sum();
    let mut revisions = vec![0; spec.keys as usize];
    let mut done = 0;
    let mut finish = |job: FilledBatch| {
        for number in job.keys {
            revisions[number as usize] = job.revision;
        }
        done += job.writes;
        progress(done, total);
    };
    for jobs in rounds(spec, &leases) {
        let mut running = JoinSet::new();
        for (at, job) in jobs.into_iter().enumerate() {
            if running.len() >= AT_ONCE
                && let Some(ended) = running.join_next().await
            {
                finish(ended.map_err(Error::ClientDied)??);
            }
            let client = clients[at % clients.len()].clone();
            running.spawn(run(client, spec, job));
        }
        while let Some(ended) = running.join_next().await {
            finish(ended.map_err(Error::ClientDied)??);
        }
    }
    Ok(Filled {
        spec,
        leases,
        revisions,
    })
}

/// Returns the number of writes to a key, including its deletion.
fn writes(spec: FillSpec, number: u32) -> u64 {
    match spec.kind(number) {
        Kind::Once | Kind::Leased(_) => 1,
        Kind::Deleted => 2,
        Kind::Rewritten => spec.writes(number).into(),
    }
}

/// Returns the jobs, grouped into rounds that must run in order.
fn rounds(spec: FillSpec, leases: &[i64]) -> Vec<Vec<Job>> {
    let most = (0..spec.keys).map(|number| spec.writes(number)).max();
    let mut rounds: Vec<_> = (0..most.unwrap_or(0))
        .map(|write| batches(spec, write))
        .collect();
    let single = |number| match spec.kind(number) {
        Kind::Once | Kind::Rewritten => None,
        Kind::Leased(index) => Some(Job::Leased {
            number,
            lease: *leases.get(index)?,
        }),
        Kind::Deleted => Some(Job::Deleted(number)),
    };
    rounds.push((0..spec.keys).filter_map(single).collect());
    rounds
}

fn batches(spec: FillSpec, write: u32) -> Vec<Job> {
    let keys: Vec<u32> = (0..spec.keys)
        .filter(|number| !matches!(spec.kind(*number), Kind::Leased(_)))
        .filter(|number| spec.writes(*number) > write)
        .collect();
    let size = (BATCH_BYTES / (spec.value_size + 100)).clamp(1, BATCH);
    keys.chunks(size)
        .map(|keys| Job::Batch {
            write,
            keys: keys.to_vec(),
        })
        .collect()
}

async fn run(client: Client, spec: FillSpec, job: Job) -> Result<FilledBatch, Error> {
    let (keys, version) = match &job {
        Job::Batch { write, keys } => (keys.clone(), i64::from(*write) + 1),
        Job::Leased { number, .. } => (vec![*number], 1),
        Job::Deleted(number) => (vec![*number], 0),
    };
    let first = keys
        .first()
        .map_or(String::new(), |number| spec.key(*number));
    let began = Instant::now();
    let mut written = send(&client, spec, &job).await;
    while written.as_ref().is_err_and(etcd::Error::is_retryable) && began.elapsed() < RETRY_FOR {
        tokio::time::sleep(RETRY_DELAY).await;
        written = match applied_at(&client, &first, version).await.transpose() {
            Some(outcome) => outcome,
            None => send(&client, spec, &job).await,
        };
    }
    let revision = written.map_err(|why| failed(&first, why))?;
    let writes = keys.len() as u64;
    Ok(FilledBatch {
        keys,
        revision,
        writes,
    })
}

/// Returns the revision of a put with an unknown outcome, if it was applied. Repeating such a put would change the key's
/// version, which the checks compare.
async fn applied_at(client: &Client, key: &str, version: i64) -> Result<Option<i64>, etcd::Error> {
    // This deletes nothing, but follows a pending put through the raft log.
    client
        .delete(Keys::One(FILL_PREFIX.as_bytes()), TIMEOUT)
        .await?;
    let (found, _) = client.get(key.as_bytes(), true, TIMEOUT).await?;
    Ok(found
        .filter(|it| it.version == version)
        .map(|it| it.mod_revision))
}

async fn send(client: &Client, spec: FillSpec, job: &Job) -> Result<i64, etcd::Error> {
    match job {
        Job::Batch { write, keys } => {
            let pair = |number: &u32| (spec.key(*number).into_bytes(), spec.value(*number, *write));
            let pairs: Vec<_> = keys.iter().map(pair).collect();
            client.txn_put(&pairs, TIMEOUT).await
        }
        Job::Leased { number, lease } => {
            let (key, value) = (spec.key(*number), spec.value(*number, 0));
            client
                .put(key.as_bytes(), &value, Some(*lease), TIMEOUT)
                .await
        }
        Job::Deleted(number) => {
            let key = spec.key(*number);
            let deleted = client.delete(Keys::One(key.as_bytes()), TIMEOUT).await;
            deleted.map(|(_, revision)| revision)
        }
    }
}

fn failed(what: &str, why: etcd::Error) -> Error {
    let what = what.to_owned();
    Error::Fill { what, why }
}
