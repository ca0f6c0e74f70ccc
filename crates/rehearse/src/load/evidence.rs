//! Collects the input of the consistency checks. The order matters; see [`Evidence`].

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use druid_etcd::{self as etcd, Client, Keys, Kv, RangeOptions};
use druid_upgrade::etcd::member::MemberName;
use tokio::time::{Instant, sleep};

use super::clients::held;
use super::roster::Roster;
use super::{DEADLINE, Error, Shared};
use crate::logic::oracle::fill::{FILL_PREFIX, FillFindings, FillSpec, Filled, StoredKey};
use crate::logic::oracle::findings::Evidence;
use crate::logic::oracle::ledger::Contents;
use crate::logic::oracle::{Key, LOAD_PREFIX};

/// The timeout for reading one page.
const TIMEOUT: Duration = Duration::from_secs(5);

const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The maximum number of attempts to read a member's data.
const TRIES: u32 = 5;

/// The approximate page size, in bytes.
const PAGE: usize = 1 << 20;

/// Gathers the evidence so far. `reported` is the time of the stop request, if any.
pub(super) async fn gather(shared: &Shared, reported: Option<u64>) -> Result<Evidence, Error> {
    let (_, until) = current(&shared.roster).await?;
    catch_up(shared, until).await?;
    let mut evidence = Evidence {
        record: shared.log.cut(reported.unwrap_or_else(|| shared.now())),
        until,
        contents: BTreeMap::new(),
        unread: BTreeMap::new(),
        fill: None,
    };
    for seat in shared.roster.seats() {
        let read = contents(&seat.client, shared.spec.value_size, until);
        let name = seat.name.clone();
        match read.await {
            Ok(contents) => evidence.contents.insert(name, contents).map(drop),
            Err(error) => evidence.unread.insert(name, error.to_string()).map(drop),
        };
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

/// Waits until every watcher has received all events up to a revision. Only a watcher without progress times out.
async fn catch_up(shared: &Shared, until: i64) -> Result<(), Error> {
    let (mut give_up, mut before) = (Instant::now() + DEADLINE, 0);
    while let Some((name, reached)) = shared.log.last_watcher() {
        if reached >= until {
            break;
        }
        if reached > before {
            (give_up, before) = (Instant::now() + DEADLINE, reached);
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
    read_all(
        client,
        LOAD_PREFIX.to_owned()..end_of(LOAD_PREFIX),
        size,
        at,
        |kv| {
            contents.insert(Key::parse(&kv.key), held(&kv));
        },
    )
    .await?;
    Ok(contents)
}

/// Compares the prefilled data with every member's, and adds the result to the evidence. Calls `progress` with the
/// completed and total key counts.
pub(crate) async fn verify_fill(
    members: &[(MemberName, Client)],
    filled: &Filled,
    evidence: &mut Evidence,
    progress: impl Fn(u64, u64),
) {
    let mut findings = FillFindings {
        keys: filled.present(),
        ..FillFindings::default()
    };
    let keys = u64::from(filled.spec.keys);
    for (index, (name, client)) in (0..).zip(members) {
        let progress = |done| progress(index * keys + done, members.len() as u64 * keys);
        if let Err(error) = verify(client, filled, evidence.until, &mut findings, progress).await {
            evidence.unread.insert(name.clone(), error.to_string());
        }
    }
    evidence.fill = Some(findings);
}

async fn verify(
    client: &Client,
    filled: &Filled,
    at: i64,
    findings: &mut FillFindings,
    progress: impl Fn(u64),
) -> Result<(), etcd::Error> {
    for (numbers, keys) in fill_pages(filled.spec) {
        let mut stored = BTreeMap::new();
        read_all(client, keys, filled.spec.value_size, at, |kv| {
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
        progress(numbers.end.into());
        filled.verify_keys(numbers, stored, findings);
    }
    for lease in &filled.leases {
        if !findings.leases_gone.contains(lease)
            && client.lease_keep_alive_once(*lease, TIMEOUT).await? <= 0
        {
            findings.leases_gone.push(*lease);
        }
    }
    Ok(())
}

/// Divides the prefix of the prefilled data into key ranges of one page each. etcd walks its index to the end of the
/// requested range regardless of the limit, so paging with only a limit takes quadratic time.
pub(super) fn fill_pages(spec: FillSpec) -> impl Iterator<Item = (Range<u32>, Range<String>)> {
    let size = page_keys(spec.value_size);
    (0..spec.keys.max(1))
        .step_by(size as usize)
        .map(move |first| {
            let next = first.saturating_add(size).min(spec.keys);
            let from = if first == 0 {
                FILL_PREFIX.to_owned()
            } else {
                spec.key(first)
            };
            let end = if next == spec.keys {
                end_of(FILL_PREFIX)
            } else {
                spec.key(next)
            };
            (first..next, from..end)
        })
}

fn page_keys(value_size: usize) -> u32 {
    u32::try_from(PAGE / (value_size + 100)).unwrap_or(1).max(1)
}

/// Returns the range end for a prefix that ends in a slash.
fn end_of(prefix: &str) -> String {
    format!("{}0", prefix.trim_end_matches('/'))
}

/// Reads a key range at a revision, page by page. Each read is linearizable, so the member cannot lag behind that
/// revision.
async fn read_all(
    client: &Client,
    keys: Range<String>,
    value_size: usize,
    revision: i64,
    mut each: impl FnMut(Kv),
) -> Result<(), etcd::Error> {
    let options = RangeOptions {
        limit: page_keys(value_size).into(),
        revision,
        ..RangeOptions::default()
    };
    let (mut from, end) = (keys.start.into_bytes(), keys.end.into_bytes());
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
