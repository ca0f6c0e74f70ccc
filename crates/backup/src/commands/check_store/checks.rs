//! The checks of `druid check-store`, and their report.

use std::error::Error;
use std::fmt;
use std::io::{Read as _, Write as _};
use std::time::{Duration, Instant};

use bytes::Bytes;
use druid_backup_core::versions::Versioning;
use druid_store::ErrorKind;
use druid_store::encryption::{Keys, format};
use druid_store::location::Location;
use druid_store::put::put_bytes;
use druid_store::read::ObjectReader;
use druid_store::timeouts::random_number;
use druid_util::quantity::format_bytes;
use jiff::Timestamp;
use rand::rngs::SmallRng;
use rand::{RngCore as _, SeedableRng as _};
use serde::Serialize;
use tokio::runtime::Handle;

/// Four parts at the default part size.
const BYTES: usize = 16 << 20;

/// Swift's listings can lag behind an upload.
const MAX_LISTING_LAG: Duration = Duration::from_secs(15);

/// The time for an interrupted upload to delete its parts.
const ABORT_TIME: Duration = Duration::from_secs(3);

/// The message of a check that has passed or failed.
type Outcome = Result<String, Box<dyn Error + Send + Sync>>;

/// A failure that does not prevent backups.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Warning(String);

fn warning(message: impl Into<String>) -> Outcome {
    Err(Warning(message.into()).into())
}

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

/// The scratch object.
pub(super) struct Scratch {
    location: Location,
    keys: Option<Keys>,
    key: String,
    content: Bytes,
    report: StoreReport,
}

impl Scratch {
    pub(super) fn new(location: Location, keys: Option<Keys>) -> Self {
        let (id, mut content) = (random_number(), vec![0_u8; BYTES]);
        SmallRng::seed_from_u64(id).fill_bytes(&mut content);
        let key = format!("{}check-store-{id:016x}", location.prefix.to_list());
        let report = StoreReport {
            object: format!("{}/{key}", location.address),
            ..StoreReport::default()
        };
        Self {
            location,
            keys,
            key,
            content: content.into(),
            report,
        }
    }

    /// Runs all checks. The object is also deleted after an `interrupt`.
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
            status != CheckStatus::Failed
        };
        let all = async {
            let is_stored = record("upload", self.upload().await);
            if is_stored {
                record("list", self.list().await);
                record("read", self.read().await);
                record(
                    "tags",
                    self.tags().await.or_else(|it| {
                        warning(format!(
                            "{it}; a snapshot that may be excluded cannot be restored"
                        ))
                    }),
                );
                record("versioning", self.versioning().await);
            }
            is_stored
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

    async fn upload(&mut self) -> Outcome {
        let stored = match &self.keys {
            Some(keys) => {
                let mut writer = format::encrypt(&*keys.current()?, &self.key, None, Vec::new())?;
                writer.write_all(&self.content)?;
                writer.finish()?.into()
            }
            None => self.content.clone(),
        };
        let started = Instant::now();
        put_bytes(self.location.store.as_ref(), &self.key, stored).await?;
        let (rate, summary) = self.throughput(started);
        self.report.upload_bytes_per_second = Some(rate);
        Ok(format!("{summary}, to {}", self.report.object))
    }

    async fn list(&self) -> Outcome {
        let (prefix, started) = (self.location.prefix.to_list(), Instant::now());
        loop {
            let listed = self.location.store.list(&prefix).await?;
            if listed.iter().any(|it| it.key == self.key) {
                let others = listed.iter().filter(|it| !it.key.starts_with(&self.key));
                return Ok(format!(
                    "other objects below the prefix: {}",
                    others.count()
                ));
            }
            if started.elapsed() > MAX_LISTING_LAG {
                return Err(
                    "the listing omits the uploaded object, so a restore could miss snapshots"
                        .into(),
                );
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn read(&mut self) -> Outcome {
        let started = Instant::now();
        let mut reader = ObjectReader::open(
            &Handle::current(),
            self.location.store.clone(),
            self.key.clone(),
            None,
        );
        let download = move || {
            let mut content = Vec::new();
            reader.read_to_end(&mut content).map(|_| content)
        };
        let mut content = tokio::task::spawn_blocking(download).await??;
        let (rate, summary) = self.throughput(started);
        self.report.download_bytes_per_second = Some(rate);
        if let Some(keys) = &self.keys {
            let stored = std::mem::take(&mut content);
            format::decrypt(&stored[..], Some(keys), &|it| it == self.key)?
                .read_to_end(&mut content)?;
        }
        if content != self.content {
            return Err("the downloaded content differs from the upload".into());
        }
        Ok(summary + self.keys.as_ref().map_or("", |_| ", decrypted"))
    }

    async fn tags(&self) -> Outcome {
        self.location.store.is_excluded(&self.key).await?;
        Ok("readable, or not needed".to_owned())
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
        let Err(error) = store.delete(&self.key).await else {
            // An interrupted upload to Swift can leave segments.
            for segment in store
                .list(&format!("{}/", self.key))
                .await
                .unwrap_or_default()
            {
                store.delete(&segment.key).await?;
            }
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
            "{} is locked until {end}; delete it then",
            self.report.object
        ))
    }

    /// Returns the bytes per second, and a summary of the transfer.
    fn throughput(&self, started: Instant) -> (u64, String) {
        let bytes = self.content.len() as u64;
        let rate = bytes * 1000
            / u64::try_from(started.elapsed().as_millis())
                .unwrap_or(u64::MAX)
                .max(1);
        (
            rate,
            format!("{} at {}/s", format_bytes(bytes), format_bytes(rate)),
        )
    }
}
