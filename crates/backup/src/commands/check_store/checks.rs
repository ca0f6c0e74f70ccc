//! The checks of `druid check-store`, and their report.

use std::fmt;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use druid_backup_core::codec::Codec;
use druid_backup_core::leftovers::Parts;
use druid_backup_core::listing::Object;
use druid_backup_core::names::{Key, Name, UnixSeconds};
use druid_backup_core::versions::Versioning;
use druid_common::clock;
use druid_common::random::random_number;
use druid_etcd_format::Revision;
use druid_store::codec::{Packer, Packing};
use druid_store::encrypted::{self, upload_name};
use druid_store::encryption::Keys;
use druid_store::location::Location;
use druid_store::put::put_bytes;
use druid_store::upload::Sink;
use druid_store::{ErrorKind, Store, StoreError};
use druid_util::quantity::format_bytes;
use druid_util::sha256::Sha256;
use jiff::Timestamp;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use serde::Serialize;
use tokio::sync::OnceCell;

use super::backups::{self, StoreContents};
use super::disguise::Disguise;
use super::outcome::{Failure, Outcome, Warning, warning};
use crate::restore::copy_object::has_valid_checksum;

/// Four parts at the default part size.
const BYTES: usize = 16 << 20;

const COMPRESSION_THREADS: usize = 2;

/// Swift's listings can lag behind an upload.
const MAX_LISTING_LAG: Duration = Duration::from_secs(15);

/// The time for an interrupted upload to delete its parts.
const ABORT_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StoreReport {
    object: String,
    checks: Vec<Check>,
    versioning: Option<Versioning>,
    /// Whether a lock has prevented the deletion.
    locked: bool,
    locked_until: Option<Timestamp>,
    upload_bytes_per_second: Option<u64>,
    download_bytes_per_second: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(super) struct Check {
    pub(super) name: &'static str,
    status: CheckStatus,
    message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
enum CheckStatus {
    Passed,
    Warning,
    Failed,
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:<8} {:<11} {}",
            format!("{:?}", self.status),
            self.name,
            self.message
        )
    }
}

impl StoreReport {
    pub(super) fn failure(&self) -> Option<&Check> {
        self.checks
            .iter()
            .find(|it| it.status == CheckStatus::Failed)
    }
}

/// The scratch objects, and the checks that use them.
pub(super) struct Scratch {
    /// The store without encryption.
    location: Location,
    keys: Option<Keys>,
    parts: Parts,
    /// The key of the scratch snapshot. It is beside the real ones, so the same permissions and rules apply to it.
    key: String,
    /// The key of a small object, which is uploaded in one request like a delta snapshot or a timeline record.
    record_key: String,
    contents: OnceCell<StoreContents>,
    report: StoreReport,
}

/// The scratch snapshot as the code for backups and restores sees it.
struct Snapshot {
    location: Location,
    key: Key,
}

impl Scratch {
    pub(super) fn new(location: Location, keys: Option<Keys>, parts: Parts) -> Self {
        let (prefix, id) = (location.prefix.to_list(), random_number());
        let key = format!("{prefix}v2/check-store-{id:016x}");
        let report = StoreReport {
            object: format!("{}/{key}", location.address),
            ..StoreReport::default()
        };
        Self {
            location,
            keys,
            parts,
            key,
            record_key: format!("{prefix}timelines/check-store-{id:016x}"),
            contents: OnceCell::new(),
            report,
        }
    }

    /// Runs all checks. The objects are also deleted after an `interrupt`.
    pub(super) async fn check(
        mut self,
        progress: &impl Fn(&Check),
        interrupt: impl Future,
    ) -> StoreReport {
        let mut checks = Vec::new();
        let mut record = |name, outcome: Outcome| {
            let (status, message) = match outcome {
                Ok(message) => (CheckStatus::Passed, message),
                Err(it) if it.is::<Warning>() => (CheckStatus::Warning, it.to_string()),
                Err(it) => (CheckStatus::Failed, it.to_string()),
            };
            let check = Check {
                name,
                status,
                message,
            };
            progress(&check);
            checks.push(check);
        };
        let all = async {
            let uploaded = self.upload().await;
            let (snapshot, summary) = match uploaded {
                Ok(uploaded) => uploaded,
                Err(error) => {
                    record("upload", Err(error));
                    record("backups", self.backups().await);
                    return false;
                }
            };
            record("upload", Ok(summary));

            match listed(&snapshot).await {
                Ok(object) => {
                    record("list", Ok("the scratch snapshot is listed".to_owned()));
                    record("read", self.read(snapshot, object).await);
                }
                Err(error) => record("list", Err(error)),
            }
            record(
                "tags",
                self.tags().await.or_else(|it| warning(it.to_string())),
            );
            record("versioning", self.versioning().await);
            record("timelines", self.timelines().await);
            record("backups", self.backups().await);
            true
        };
        let is_stored =
            tokio::select! { biased; _ = interrupt => None, is_stored = all => Some(is_stored) };
        if is_stored.is_none() {
            record("store", Err("interrupted".into()));
            tokio::time::sleep(ABORT_TIME).await;
        }
        // The listing also provides the version to delete.
        let may_exist = match is_stored {
            Some(known) => known,
            None => !self
                .location
                .store
                .list(&self.key)
                .await
                .is_ok_and(|it| it.is_empty()),
        };
        if may_exist {
            record("delete", self.delete().await);
        }
        StoreReport {
            checks,
            ..self.report
        }
    }

    fn snapshot(&self) -> Result<Snapshot, Failure> {
        let Location { store, prefix, .. } = &self.location;
        let created = UnixSeconds::of(clock::now()).ok_or("the system clock is before 1970")?;
        let name = Name::full(Revision::FIRST, created, Codec::Gzip, false);
        let encrypting = encrypted::wrap(Arc::clone(store), prefix, self.keys.as_ref());
        let key = Key::new(prefix, upload_name(encrypting.as_ref(), name));

        let disguise = Disguise {
            inner: Arc::clone(store),
            snapshot_key: key.to_string(),
            stored_key: self.key.clone(),
        };
        let location = Location {
            store: Arc::new(disguise),
            ..self.location.clone()
        };
        Ok(Snapshot {
            location: location.with_keys(self.keys.as_ref()),
            key,
        })
    }

    /// Returns the stored snapshot, and the message of the check.
    async fn upload(&mut self) -> Result<(Snapshot, String), Failure> {
        let (snapshot, started) = (self.snapshot()?, Instant::now());
        let (sink, body) = Sink::new(None);
        // The writer fails only after the upload has failed, whose error is reported.
        tokio::task::spawn_blocking(move || write_snapshot(sink));
        snapshot
            .location
            .store
            .put(&snapshot.key.to_string(), body)
            .await?;

        let (rate, summary) = throughput(started);
        self.report.upload_bytes_per_second = Some(rate);
        Ok((snapshot, format!("{summary}, to {}", self.report.object)))
    }

    async fn read(&mut self, snapshot: Snapshot, object: Object) -> Outcome {
        let started = Instant::now();
        if !has_valid_checksum(snapshot.location, object).await?? {
            return Err("the downloaded content differs from the upload".into());
        }

        let (rate, summary) = throughput(started);
        self.report.download_bytes_per_second = Some(rate);
        Ok(summary + self.keys.as_ref().map_or("", |_| ", decrypted"))
    }

    async fn contents(&self) -> Result<&StoreContents, StoreError> {
        let location = self.location.clone().with_keys(self.keys.as_ref());
        self.contents
            .get_or_try_init(|| StoreContents::read(location))
            .await
    }

    async fn tags(&self) -> Outcome {
        if let Some(unreadable) = self.contents().await?.exclusions.warning() {
            return warning(unreadable);
        }

        match self.location.store.is_excluded(&self.key).await {
            Ok(_) => Ok("readable, or not needed".to_owned()),
            Err(error) => warning(format!(
                "a restore would ignore the tag x-etcd-snapshot-exclude: {error}"
            )),
        }
    }

    async fn timelines(&self) -> Outcome {
        let store = self.location.store.as_ref();
        let Err(error) = put_bytes(store, &self.record_key, Bytes::from_static(b"{}\n")).await
        else {
            return Ok("records can be written".to_owned());
        };

        // Once a store has records, every restore by the sidecar adds one.
        let listing = &self.contents().await?.listing;
        if listing.timelines().has_records() || !matches!(error.kind, ErrorKind::Denied(_)) {
            return Err(error.into());
        }
        warning(format!(
            "{error}; only a restore of the latest backup works without timelines"
        ))
    }

    async fn backups(&self) -> Outcome {
        backups::check(self.contents().await?, self.parts).await
    }

    async fn versioning(&mut self) -> Outcome {
        let found = self.location.store.versioning(&self.key).await;
        match self
            .report
            .versioning
            .insert(found.map_err(|it| Warning(format!("unknown: {it}")))?)
        {
            Versioning::Disabled => Ok("disabled".to_owned()),
            Versioning::Enabled => {
                Ok("enabled or suspended; druid reads and deletes the original version".to_owned())
            }
            Versioning::Unmanaged => warning(
                "enabled, but druid sees only current versions; on S3, grant s3:ListBucketVersions, and elsewhere add a \
                 lifecycle rule that deletes noncurrent versions",
            ),
        }
    }

    async fn delete(&mut self) -> Outcome {
        let store = &self.location.store;
        let deleted_record = delete_below(store.as_ref(), &self.record_key).await;
        let Err(error) = store.delete(&self.key).await else {
            // An interrupted upload to Swift can leave segments.
            delete_below(store.as_ref(), &format!("{}/", self.key)).await?;
            deleted_record?;
            if self.report.versioning == Some(Versioning::Unmanaged) {
                return warning(
                    "a noncurrent version of the scratch object remains, and may be locked",
                );
            }
            return Ok("no lock prevents deletions".to_owned());
        };
        let until = store
            .head(&self.key)
            .await
            .ok()
            .and_then(|it| it?.immutable_until);
        if !matches!(error.kind, ErrorKind::Immutable(_)) {
            return Err(error.into());
        }
        (self.report.locked, self.report.locked_until) = (true, until);
        let end = until.map_or_else(
            || "its retention period ends".to_owned(),
            |it| it.to_string(),
        );
        warning(format!(
            "{} is locked until {end}; delete it and {} then",
            self.report.object, self.record_key
        ))
    }
}

/// Writes random bytes in the format of a full snapshot: compressed, and followed by their checksum.
fn write_snapshot(sink: Sink) -> io::Result<()> {
    let mut content = vec![0_u8; BYTES];
    SmallRng::seed_from_u64(random_number()).fill_bytes(&mut content);
    let mut digest = Sha256::new();
    digest.update(&content);

    let mut packer = Packer::new(Packing::Gzip, COMPRESSION_THREADS, sink)?;
    packer.write_all(&content)?;
    packer.write_all(&digest.finalize())?;
    packer.finish()?.end()
}

/// Waits until the listing for a restore has the snapshot.
async fn listed(snapshot: &Snapshot) -> Result<Object, Failure> {
    let started = Instant::now();
    loop {
        let listing = snapshot.location.listing().await?;
        if !listing.snapshots().is_empty() {
            return Ok(listing.newest()?.base);
        }
        if started.elapsed() > MAX_LISTING_LAG {
            return Err(
                "the listing omits the uploaded object, so a restore could miss snapshots".into(),
            );
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Deletes the objects whose keys start with `prefix`. The listing also provides the versions to delete.
async fn delete_below(store: &dyn Store, prefix: &str) -> Result<(), StoreError> {
    for object in store.list(prefix).await.unwrap_or_default() {
        store.delete(&object.key).await?;
    }
    Ok(())
}

/// Returns the bytes per second, and a summary of the transfer.
fn throughput(started: Instant) -> (u64, String) {
    let bytes = BYTES as u64;
    let milliseconds = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    let rate = bytes * 1000 / milliseconds.max(1);
    (
        rate,
        format!("{} at {}/s", format_bytes(bytes), format_bytes(rate)),
    )
}
