//! Lists a Swift container.
//!
//! OpenStack lists a static large object with the size of its content, but Ceph lists the size of its manifest. The true
//! size then takes a HEAD request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::future::try_join_all;
use http::{Method, StatusCode};
use serde::Deserialize;

use super::Swift;
use crate::remote::checksum::md5_hex;
use crate::remote::protocol::{Protocol as _, encode, json_page, paginate};
use crate::{ErrorKind, Listed};

const PARALLEL_HEAD_REQUESTS: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Entry {
    name: String,
    bytes: u64,
    #[serde(default)]
    hash: String,
    /// Only OpenStack has this field, and only for a static large object.
    slo_etag: Option<String>,
    /// In UTC. Only Ceph appends the `Z`.
    #[serde(default)]
    last_modified: String,
}

/// The true size of each manifest in the latest listings, so that a long-running process requests it only once.
#[derive(Debug, Default)]
pub(super) struct ManifestSizes(Mutex<BTreeMap<Entry, Option<u64>>>);

impl ManifestSizes {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Entry, Option<u64>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) async fn list(swift: &Swift, prefix: &str) -> Result<Vec<Listed>, ErrorKind> {
    let entries = entries(swift, prefix).await?;

    let mut true_sizes = BTreeMap::new();
    for batch in possible_manifests(&entries).chunks(PARALLEL_HEAD_REQUESTS) {
        let sizes = try_join_all(batch.iter().map(|entry| true_size(swift, entry))).await?;
        true_sizes.extend(batch.iter().map(|entry| (*entry).clone()).zip(sizes));
    }

    let listed = entries.into_iter().map(|entry| {
        // The dynamic large objects of etcd-backup-restore are listed as empty.
        let listed_size = Some(entry.bytes).filter(|bytes| *bytes > 0);
        let size = true_sizes.get(&entry).copied().unwrap_or(listed_size);
        let uploaded = format!("{}Z", entry.last_modified.trim_end_matches('Z'));
        Listed::new(entry.name, size, uploaded.parse().ok())
    });
    let listed = listed.collect();

    let mut cached = swift.manifest_sizes.lock();
    cached.retain(|entry, _| !entry.name.starts_with(prefix));
    cached.append(&mut true_sizes);
    Ok(listed)
}

async fn entries(swift: &Swift, prefix: &str) -> Result<Vec<Entry>, ErrorKind> {
    let first = swift.read(Method::GET, "").query("format=json");
    let mut entries = Vec::new();
    let pages = paginate(&swift.http, first, prefix, |response| {
        if response.status() == StatusCode::NO_CONTENT {
            return Ok(None);
        }
        let page: Vec<Entry> = json_page(response.body())?;
        let cursor = page.last().map(|it| format!("marker={}", encode(&it.name)));
        entries.extend(page);
        Ok(cursor)
    });
    pages.await.map(|()| entries)
}

/// Returns the entries whose size may be that of a manifest. Such an entry has segments below its name, or the hash of
/// empty content, which also finds a manifest whose segments are elsewhere.
fn possible_manifests(entries: &[Entry]) -> Vec<&Entry> {
    let parents: BTreeSet<&str> = entries
        .iter()
        .filter_map(|entry| Some(entry.name.rsplit_once('/')?.0))
        .collect();
    let empty_hash = md5_hex(&[]);

    entries
        .iter()
        .filter(|entry| entry.bytes > 0 && entry.slo_etag.is_none())
        .filter(|entry| parents.contains(entry.name.as_str()) || entry.hash == empty_hash)
        .collect()
}

/// Returns `None` if the object cannot be read. That must not fail the listing, because a restore may not need it.
async fn true_size(swift: &Swift, entry: &Entry) -> Result<Option<u64>, ErrorKind> {
    if let Some(Some(size)) = swift.manifest_sizes.lock().get(entry) {
        return Ok(Some(*size));
    }
    match swift.head(&entry.name).await {
        Ok(object) => Ok(object.bytes),
        Err(kind) if kind.is_transient() => Err(kind),
        Err(_) => Ok(None),
    }
}
