//! Object stores accessed over HTTP.
//!
//! opendal implements the provider protocols and request signing; [`self::http`] adds timeouts and retries. This module
//! relies on the following behavior of opendal 0.59, taken from its source. Parts are sent as they are written, and the
//! object appears with the last request. `abort` removes the parts but dropping a writer does not, so uploads run in
//! their own task. A listing continues until the provider reports the last page.
//!
//! A deletion that a retention policy rejects becomes [`ErrorKind::Immutable`]. The end of the retention period is only
//! available per object, not in listings.
//!
//! S3 buckets are listed with versions, which object lock requires. Reads and deletions address the oldest version: see
//! [`druid_core::backup::versions`]. If the server or the permissions do not allow listing versions, the current
//! objects are used, and version listing is retried later.
//!
//! Parts left by a killed process are invisible but billed. A lifecycle rule for incomplete uploads removes them.

mod access;
mod alibaba;
mod causes;
mod error_responses;
mod http;
mod keystone;
mod pages;
mod providers;
mod redact;
mod response_metadata;
mod swift;
mod tags;
mod versions;

use std::collections::BTreeSet;
use std::error::Error as _;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use druid_core::backup::access::Access;
use druid_core::backup::versions::{Version, oldest};
use opendal::options::{DeleteOptions, ListOptions, ReadOptions, StatOptions};
use opendal::{Buffer, Operator, Writer};
use tokio::sync::{mpsc, oneshot};

use self::access::AnonymousClient;
use self::providers::ProviderClients;
use self::swift::Deletes;
use self::tags::Tags;
use self::versions::Versions;
use super::parts::{Limits, Plan};
use super::site::{Site, SiteError};
use super::timeouts::Timeouts;
use super::{Body, ErrorKind, Listed, Piece, Store, StoreError, StoreFuture};

/// Time for the server to notice a dropped connection.
const ABORT_DELAY: Duration = Duration::from_millis(500);

const PATH_STYLE_HINT: &str = "; if the server has no DNS name for each bucket, select path-style addressing with \
    s3ForcePathStyle in the credentials, or AWS_S3_FORCE_PATH_STYLE=true";

/// Creates a client. Sends no request.
pub(super) fn connect(
    site: &Site,
    timeouts: Timeouts,
    limits: Limits,
) -> Result<Arc<dyn Store>, SiteError> {
    let client = site.connect(timeouts)?;
    Ok(Arc::new(Remote::new(site, client, limits)))
}

/// A bucket.
#[derive(Clone, Debug)]
struct Remote {
    operator: Operator,
    deletes: Option<Deletes>,
    address: String,
    container: String,
    limits: Limits,
    lists_sizes: bool,
    needs_bucket_host: bool,
    versions: Option<Arc<Versions>>,
    tags: Option<Tags>,
    anonymous: Option<AnonymousClient>,
    /// The bucket URL of the most recent listing.
    listed: Arc<Mutex<String>>,
}

impl Remote {
    fn new(site: &Site, client: ProviderClients, limits: Limits) -> Self {
        Self {
            operator: client.operator,
            deletes: client.deletes,
            address: site.address(),
            container: site.container.clone(),
            limits,
            lists_sizes: site.lists_sizes(),
            needs_bucket_host: site.needs_bucket_host(),
            versions: site.may_keep_versions().then(Arc::default),
            tags: client.tags,
            anonymous: client.anonymous,
            listed: Arc::default(),
        }
    }

    fn failed(&self, verb: &'static str, key: &str, mut kind: ErrorKind) -> StoreError {
        if self.needs_bucket_host
            && let ErrorKind::Unavailable { why, .. } | ErrorKind::NoListing(why) = &mut kind
        {
            why.push_str(PATH_STYLE_HINT);
        }
        StoreError {
            verb,
            object: format!("{}/{key}", self.address),
            kind,
        }
    }

    fn opendal_error(&self, verb: &'static str, key: &str, error: &opendal::Error) -> StoreError {
        self.failed(verb, key, kind_of(error, &self.container))
    }

    /// Rejects keys that opendal would normalize, because they would address a different object.
    fn require_normalized_key(&self, verb: &'static str, key: &str) -> Result<(), StoreError> {
        let odd = |it: &str| matches!(it, "" | "." | "..");
        if key.trim() == key && !key.split('/').any(odd) {
            return Ok(());
        }
        let why = format!("the key {key:?} starts or ends with a space, or has an empty component");
        Err(self.failed(verb, key, ErrorKind::Other(why)))
    }

    async fn list_all(&self, prefix: &str) -> Result<Vec<Listed>, StoreError> {
        if let Some(versions) = &self.versions
            && versions.may_be_listed(Instant::now())
        {
            match self.list_versions(prefix, versions).await {
                Err(error) if refuses_versions(&error.kind) => {
                    if versions.record_refusal(Instant::now()) {
                        tracing::info!(%error, "cannot list object versions; using current objects for now");
                    }
                }
                answer => return answer,
            }
        }
        let options = ListOptions {
            recursive: true,
            ..ListOptions::default()
        };
        // opendal treats "" as a directory, so the result is filtered by prefix below.
        let (entries, noted) =
            response_metadata::recording(self.operator.list_options(prefix, options)).await;
        let entries = entries.map_err(|error| self.opendal_error("list", prefix, &error))?;
        self.listed_at(noted.listed);
        Ok(entries
            .into_iter()
            .filter(|it| it.metadata().is_file() && it.path().starts_with(prefix))
            .map(|it| {
                let bytes = it.metadata().content_length();
                let unknown = bytes == 0 && !self.lists_sizes;
                Listed {
                    key: it.path().to_owned(),
                    bytes: (!unknown).then_some(bytes),
                    uploaded: it
                        .metadata()
                        .last_modified()
                        .map(opendal::raw::Timestamp::into_inner),
                    immutable_until: None,
                    excluded: noted.excluded.contains(it.path()),
                }
            })
            .collect())
    }
}

/// Returns whether an error may affect only versions or tags, so that the bucket is usable without them.
fn refuses_versions(kind: &ErrorKind) -> bool {
    match kind {
        ErrorKind::Denied(_) | ErrorKind::Other(_) | ErrorKind::NotFound => true,
        ErrorKind::NoContainer(_)
        | ErrorKind::Immutable(_)
        | ErrorKind::NoListing(_)
        | ErrorKind::TimedOut { .. }
        | ErrorKind::Unavailable { .. }
        | ErrorKind::Full
        | ErrorKind::Key(_)
        | ErrorKind::Abandoned => false,
    }
}

impl Store for Remote {
    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>> {
        Box::pin(self.list_all(prefix))
    }

    fn marked<'a>(
        &'a self,
        prefix: &'a str,
        mut listed: Vec<Listed>,
    ) -> StoreFuture<'a, Vec<Listed>> {
        Box::pin(async move {
            match self.tagged(prefix, &listed).await {
                Ok(tagged) => listed
                    .iter_mut()
                    .for_each(|it| it.excluded |= tagged.contains(&it.key)),
                Err(why) if refuses_versions(&why) => {
                    tracing::warn!(%why, "cannot check snapshots for the x-etcd-snapshot-exclude tag");
                }
                Err(kind) => return Err(self.failed("list the tags of", prefix, kind)),
            }
            Ok(listed)
        })
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Listed>> {
        Box::pin(async move {
            self.require_normalized_key("read", key)?;
            let options = StatOptions {
                version: self.version(key),
                ..StatOptions::default()
            };
            let asked = self.operator.stat_options(key, options);
            let (answer, noted) = response_metadata::recording(asked).await;
            match answer {
                Ok(found) => Ok(Some(Listed {
                    key: key.to_owned(),
                    bytes: Some(found.content_length()),
                    uploaded: None,
                    immutable_until: noted.until,
                    excluded: false,
                })),
                Err(error) => match self.opendal_error("read", key, &error) {
                    error if error.kind == ErrorKind::NotFound => Ok(None),
                    error => Err(error),
                },
            }
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        Box::pin(async move {
            self.require_normalized_key("read", key)?;
            if range.is_empty() {
                return Ok(Bytes::new());
            }
            let failed = match self.range(key, range.clone()).await {
                Err(error) if matches!(error.kind, ErrorKind::Other(_)) => error,
                answer => return answer,
            };
            // Providers respond differently to a range that extends past the end of an object.
            match self.head(key).await?.and_then(|it| it.bytes) {
                Some(bytes) if bytes <= range.start => Ok(Bytes::new()),
                Some(bytes) if bytes < range.end => self.range(key, range.start..bytes).await,
                Some(_) | None => Err(failed),
            }
        })
    }

    fn put<'a>(&'a self, key: &'a str, body: Body) -> StoreFuture<'a, u64> {
        Box::pin(async move {
            self.require_normalized_key("write", key)?;
            let plan = self.limits.plan(body.at_most);
            // The upload runs in its own task, so it is aborted properly even if the caller drops this future.
            let (waits, gone) = oneshot::channel();
            let store = self.clone();
            let name = key.to_owned();
            let task =
                tokio::spawn(async move { store.upload(&name, body.pieces, plan, gone).await });
            let answer = task.await;
            drop::<oneshot::Sender<()>>(waits);
            match answer {
                Ok(answer) => answer,
                Err(died) => Err(self.failed("write", key, ErrorKind::Other(died.to_string()))),
            }
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            self.require_normalized_key("delete", key)?;
            match &self.deletes {
                Some(deletes) => {
                    let gone = deletes.delete(key).await;
                    gone.map_err(|kind| self.failed("delete", key, kind))
                }
                None => self.delete_version(key).await,
            }
        })
    }

    fn access<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Access> {
        Box::pin(async move {
            let bucket = self.listed.lock();
            let bucket = bucket.unwrap_or_else(PoisonError::into_inner).clone();
            let who = (self.anonymous.as_ref(), self.tags.as_ref());
            Ok(access::find(who, (&bucket, &self.container), key).await)
        })
    }
}

impl Remote {
    /// Lists the oldest version of every object.
    async fn list_versions(
        &self,
        prefix: &str,
        versions: &Versions,
    ) -> Result<Vec<Listed>, StoreError> {
        let options = ListOptions {
            recursive: true,
            versions: true,
            deleted: true,
            ..ListOptions::default()
        };
        let (entries, noted) =
            response_metadata::recording(self.operator.list_options(prefix, options)).await;
        let entries = entries.map_err(|error| self.opendal_error("list", prefix, &error))?;
        self.listed_at(noted.listed);
        let entries = entries.into_iter();
        let (hidden, entries): (Vec<_>, Vec<_>) = entries
            .filter(|it| it.path().starts_with(prefix))
            .partition(|it| it.metadata().is_deleted());
        let hidden = hidden.iter().map(|it| it.path().to_owned()).collect();
        let found = entries.into_iter().filter_map(|it| {
            let about = it.metadata();
            let is_ours = about.is_file();
            let written = about.last_modified()?.into_inner();
            is_ours.then(|| Version {
                key: it.path().to_owned(),
                id: about.version().unwrap_or_default().to_owned(),
                bytes: about.content_length(),
                written,
            })
        });
        let oldest = oldest(found);
        versions.listed(prefix, &oldest, hidden);
        let listed = oldest.into_values().map(|it| Listed {
            key: it.key,
            bytes: Some(it.bytes),
            uploaded: Some(it.written),
            immutable_until: None,
            excluded: false,
        });
        Ok(listed.collect())
    }

    fn listed_at(&self, address: Option<String>) {
        if let Some(address) = address {
            *self.listed.lock().unwrap_or_else(PoisonError::into_inner) = address;
        }
    }

    /// Returns the keys with the exclude tag. On S3, the tag applies only to objects with a delete marker, as in
    /// etcd-backup-restore.
    async fn tagged(&self, prefix: &str, listed: &[Listed]) -> Result<BTreeSet<String>, ErrorKind> {
        let Some(tags) = &self.tags else {
            return Ok(BTreeSet::new());
        };
        let address = self.listed.lock();
        let address = address.unwrap_or_else(PoisonError::into_inner).clone();
        let Some(versions) = &self.versions else {
            return tags.marked(&address, prefix).await;
        };
        let mut marked = BTreeSet::new();
        for Listed { key, .. } in listed.iter().filter(|it| versions.is_hidden(&it.key)) {
            let version = versions.of(key);
            if tags.is_marked(&address, key, version.as_deref()).await? {
                marked.insert(key.clone());
            }
        }
        Ok(marked)
    }

    /// Returns the ID of the object's oldest version, if it is versioned.
    fn version(&self, key: &str) -> Option<String> {
        self.versions.as_ref()?.of(key)
    }

    /// Deletes the oldest version. A deletion without a version ID would only add a delete marker.
    async fn delete_version(&self, key: &str) -> Result<(), StoreError> {
        let options = DeleteOptions {
            version: self.version(key),
            ..DeleteOptions::default()
        };
        let gone = self.operator.delete_options(key, options).await;
        gone.map_err(|error| self.opendal_error("delete", key, &error))
    }

    async fn range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let options = ReadOptions {
            range: range.into(),
            version: self.version(key),
            ..ReadOptions::default()
        };
        let bytes = self.operator.read_options(key, options).await;
        let bytes = bytes.map_err(|error| self.opendal_error("read", key, &error))?;
        Ok(bytes.to_bytes())
    }

    async fn upload(
        &self,
        key: &str,
        pieces: mpsc::Receiver<Piece>,
        plan: Plan,
        mut gone: oneshot::Receiver<()>,
    ) -> Result<u64, StoreError> {
        let writer = self.operator.writer_with(key).concurrent(plan.parallel);
        let mut writer = writer
            .await
            .map_err(|error| self.opendal_error("write", key, &error))?;
        let container = &self.container;
        let sending = async {
            let bytes = send(&mut writer, pieces, plan.part, container).await?;
            let closed = writer.close().await;
            let Err(error) = closed else {
                return Ok(bytes);
            };
            let kind = kind_of(&error, container);
            // If the response to an earlier attempt was lost, the upload no longer exists because it has completed.
            if kind == ErrorKind::NotFound && self.is_there(key, bytes).await {
                return Ok(bytes);
            }
            Err(kind)
        };
        let sent = tokio::select! {
            biased;
            _ = &mut gone => Err(ErrorKind::Abandoned),
            sent = sending => sent,
        };
        let kind = match sent {
            Ok(bytes) => return Ok(bytes),
            Err(kind) => kind,
        };
        // The server may still store a part whose connection was dropped, which would revive an upload that is aborted
        // too early.
        tokio::time::sleep(ABORT_DELAY).await;
        if let Err(error) = writer.abort().await {
            let why = kind_of(&error, &self.container);
            tracing::warn!(
                object = %format!("{}/{key}", self.address),
                %why,
                "failed to delete the parts of an aborted upload"
            );
        }
        Err(self.failed("write", key, kind))
    }

    async fn is_there(&self, key: &str, bytes: u64) -> bool {
        matches!(self.head(key).await, Ok(Some(found)) if found.bytes == Some(bytes))
    }
}

/// Writes all parts without closing the writer. The next part is filled while others are in flight.
async fn send(
    writer: &mut Writer,
    mut pieces: mpsc::Receiver<Piece>,
    part: usize,
    container: &str,
) -> Result<u64, ErrorKind> {
    let mut rest = Bytes::new();
    let mut next = fill(&mut pieces, &mut rest, part).await?;
    let mut bytes = 0;
    while !next.is_empty() {
        bytes += next.len() as u64;
        let is_last = next.len() < part;
        let write = writer.write(next);
        if is_last {
            write.await.map_err(|error| kind_of(&error, container))?;
            break;
        }
        let (written, filled) = tokio::join!(write, fill(&mut pieces, &mut rest, part));
        written.map_err(|error| kind_of(&error, container))?;
        next = filled?;
    }
    Ok(bytes)
}

/// Collects the next part without copying. Only the last part is short. `rest` carries over the excess bytes.
async fn fill(
    pieces: &mut mpsc::Receiver<Piece>,
    rest: &mut Bytes,
    part: usize,
) -> Result<Buffer, ErrorKind> {
    let mut held = Vec::new();
    let mut capacity = part;
    loop {
        let fits = rest.split_to(rest.len().min(capacity));
        capacity -= fits.len();
        if !fits.is_empty() {
            held.push(fits);
        }
        if capacity == 0 {
            return Ok(Buffer::from(held));
        }
        match pieces.recv().await {
            Some(Piece::Bytes(piece)) => *rest = piece,
            Some(Piece::End) => {
                pieces.close();
                return Ok(Buffer::from(held));
            }
            None => return Err(ErrorKind::Abandoned),
        }
    }
}

/// Converts an opendal error, preferring an [`ErrorKind`] that the transport wrapped in it.
fn kind_of(error: &opendal::Error, container: &str) -> ErrorKind {
    let mut cause = error.source();
    while let Some(inner) = cause {
        if let Some(kind) = inner.downcast_ref::<ErrorKind>() {
            return kind.clone();
        }
        cause = inner.source();
    }
    let is = |kind| error.kind() == kind;
    if is(opendal::ErrorKind::NotFound) {
        ErrorKind::NotFound
    } else if is(opendal::ErrorKind::PermissionDenied) {
        ErrorKind::Denied(error.message().to_owned())
    } else if is(opendal::ErrorKind::ConfigInvalid) && error.message().contains("NoSuchBucket") {
        ErrorKind::NoContainer(container.to_owned())
    } else {
        ErrorKind::Other(describe(error))
    }
}

/// Formats an error on one line, without the response headers.
fn describe(error: &opendal::Error) -> String {
    let mut text = format!("{}: {}", error.kind(), error.message());
    if let Some(cause) = error.source() {
        text = format!("{text}: {cause}");
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
