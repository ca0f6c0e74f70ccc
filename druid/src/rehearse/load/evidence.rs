//! Collects the input of the consistency checks. The order matters; see [`Evidence`].

use std::collections::BTreeMap;
use std::time::Duration;

use druid_core::etcd::member::MemberName;
use druid_core::rehearse::oracle::fill::{FILL_PREFIX, FillFindings, Filled, StoredKey};
use druid_core::rehearse::oracle::findings::Evidence;
use druid_core::rehearse::oracle::ledger::Contents;
use druid_core::rehearse::oracle::{Key, LOAD_PREFIX};
use tokio::time::{Instant, sleep};

use super::clients::held;
use super::roster::Roster;
use super::{DEADLINE, Error, Shared};
use crate::etcd::{self, Client, Keys, Kv, RangeOptions};

/// The timeout for reading one page.
const TIMEOUT: Duration = Duration::from_secs(5);

const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The maximum number of attempts to read a member's data.
const TRIES: u32 = 5;

/// The approximate page size, in bytes.
const PAGE: usize = 1 << 20;

/// Gathers the evidence so far. `reported` is the time of the stop request, if any.
pub(super) async fn gather(
    shared: &Shared,
    filled: Option<&Filled>,
    reported: Option<u64>,
) -> Result<Evidence, Error> {
    let (_, until) = current(&shared.roster).await?;
    catch_up(shared, until).await?;
    let mut evidence = Evidence {
        record: shared.log.cut(reported.unwrap_or_else(|| shared.now())),
        until,
        contents: BTreeMap::new(),
        unread: BTreeMap::new(),
        fill: filled.map(|_| FillFindings::default()),
    };
    for seat in shared.roster.seats() {
        let read = contents(&seat.client, shared.spec.value_size, until);
        let name = seat.name.clone();
        match read.await {
            Ok(contents) => evidence.contents.insert(name, contents).map(drop),
            Err(error) => evidence.unread.insert(name, error.to_string()).map(drop),
        };
    }
    for seat in shared.roster.seats() {
        let (Some(filled), Some(fill)) = (filled, &mut evidence.fill) else {
            break;
        };
        match verify(&seat.client, filled, until).await {
            Ok(found) => {
                fill.keys = found.keys;
                fill.wrong.extend(found.wrong);
                fill.leases_gone.extend(found.leases_gone);
                fill.leases_gone.sort_unstable();
                fill.leases_gone.dedup();
            }
            Err(error) => {
                let name = seat.name.clone();
                evidence.unread.insert(name, error.to_string());
            }
        }
    }
    Ok(evidence)
}

/// Replaces the members' data in the evidence with another etcd's data at the same revision.
pub(super) async fn reread(evidence: Evidence, client: &Client, value_size: usize) -> Evidence {
    let (mut held, mut unread) = (BTreeMap::new(), BTreeMap::new());
    let name = MemberName::from("restored");
    match contents(client, value_size, evidence.until).await {
        Ok(contents) => drop(held.insert(name, contents)),
        Err(error) => drop(unread.insert(name, error.to_string())),
    }
    Evidence {
        contents: held,
        unread,
        ..evidence
    }
}

/// Returns the store revision, and checks that no keys of the load exist yet.
pub(super) async fn empty_at(roster: &Roster) -> Result<i64, Error> {
    let (count, revision) = current(roster).await?;
    if count > 0 {
        let prefix = LOAD_PREFIX;
        return Err(Error::NotEmpty { count, prefix });
    }
    Ok(revision)
}

/// Returns the load's key count and the store revision, from a linearizable read on any member that responds.
async fn current(roster: &Roster) -> Result<(i64, i64), Error> {
    let keys = Keys::Prefix(LOAD_PREFIX.as_bytes());
    let options = RangeOptions {
        count_only: true,
        ..RangeOptions::default()
    };
    let give_up = Instant::now() + DEADLINE;
    let mut member = 0;
    loop {
        let client = &roster.pick(member).client;
        match client.range(keys, options, super::TIMEOUT).await {
            Ok(range) => return Ok((range.count, range.revision)),
            Err(why) if Instant::now() > give_up => {
                let waited = DEADLINE;
                return Err(Error::NoRevision { waited, why });
            }
            Err(_) => sleep(RETRY_DELAY).await,
        }
        member += 1;
    }
}

/// Waits until every watcher has received all events up to a revision.
async fn catch_up(shared: &Shared, until: i64) -> Result<(), Error> {
    let give_up = Instant::now() + DEADLINE;
    while let Some((name, reached)) = shared.log.last_watcher() {
        if reached >= until {
            break;
        }
        if Instant::now() > give_up {
            return Err(Error::WatcherBehind {
                name,
                reached,
                until,
                waited: DEADLINE,
            });
        }
        sleep(RETRY_DELAY).await;
    }
    Ok(())
}

async fn contents(client: &Client, size: usize, at: i64) -> Result<Contents, etcd::Error> {
    let mut contents = Contents::new();
    read_all(client, LOAD_PREFIX, size, at, |kv| {
        contents.insert(Key::parse(&kv.key), held(&kv));
    })
    .await?;
    Ok(contents)
}

async fn verify(client: &Client, filled: &Filled, at: i64) -> Result<FillFindings, etcd::Error> {
    let mut stored = BTreeMap::new();
    read_all(client, FILL_PREFIX, filled.spec.value_size, at, |kv| {
        let name = String::from_utf8_lossy(&kv.key).into_owned();
        let found = StoredKey {
            value: kv.value,
            revision: kv.mod_revision,
            version: kv.version,
            lease: kv.lease,
        };
        stored.insert(name, found);
    })
    .await?;
    let mut alive = Vec::new();
    for lease in &filled.leases {
        if client.lease_keep_alive_once(*lease, TIMEOUT).await? > 0 {
            alive.push(*lease);
        }
    }
    Ok(filled.verify(stored, &alive))
}

/// Reads all keys with a prefix at a revision, page by page. Each read is linearizable, so the member cannot lag behind
/// that revision.
async fn read_all(
    client: &Client,
    prefix: &str,
    value_size: usize,
    revision: i64,
    mut each: impl FnMut(Kv),
) -> Result<(), etcd::Error> {
    let options = RangeOptions {
        limit: i64::try_from(PAGE / (value_size + 100)).unwrap_or(1).max(1),
        revision,
        ..RangeOptions::default()
    };
    let mut from = prefix.as_bytes().to_vec();
    // All prefixes of the load end in a slash.
    let end = [prefix.trim_end_matches('/').as_bytes(), b"0"].concat();
    loop {
        let page = read_page(client, Keys::Range(&from, &end), options).await?;
        if let Some(last) = page.kvs.last() {
            from = [&last.key[..], &[0]].concat();
        }
        page.kvs.into_iter().for_each(&mut each);
        if !page.more {
            return Ok(());
        }
    }
}

async fn read_page(
    client: &Client,
    keys: Keys<'_>,
    options: RangeOptions,
) -> Result<etcd::Range, etcd::Error> {
    for _ in 1..TRIES {
        match client.range(keys, options, TIMEOUT).await {
            Err(error) if error.is_retryable() => sleep(TIMEOUT / 20).await,
            done => return done,
        }
    }
    client.range(keys, options, TIMEOUT).await
}
