//! Parses the sidecar's snapshot responses. They use etcd-backup-restore's format, to which druid's sidecar adds the
//! size and the digest.

use druid_api::{TaskResult, TaskSnapshot};
use druid_backup_core::Hole;
use druid_util::lines::{MAX_ERROR_CHARS, excerpt};
use jiff::Timestamp;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::failure::TaskFailure;

/// The output of a successful task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskOutput {
    /// A snapshot was stored.
    Taken(Snapshot),
    /// No delta snapshot was needed, because nothing has changed since the last snapshot.
    Skipped,
    /// Snapshot compaction produced this full snapshot.
    Compacted(Snapshot),
    /// The summary and the result of any other operation.
    Done(String, Box<TaskResult>),
}

/// A snapshot in the backup store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub name: String,
    /// The last revision in the snapshot.
    pub revision: i64,
    /// The stored size in bytes. Only druid's sidecar reports it.
    pub size: Option<i64>,
    /// The hexadecimal digest of the stored object. Only druid's sidecar reports it.
    pub sha256: Option<String>,
}

impl From<Snapshot> for TaskSnapshot {
    fn from(snapshot: Snapshot) -> Self {
        Self {
            name: snapshot.name,
            revision: snapshot.revision,
            size: snapshot.size,
            sha256: snapshot.sha256,
            verified_at: None,
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SnapshotAnswer {
    kind: Option<String>,
    snap_name: Option<String>,
    start_revision: Option<i64>,
    last_revision: Option<i64>,
    created_on: Option<String>,
    is_final: Option<bool>,
    size_bytes: Option<i64>,
    sha256: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    full_snapshot: Option<SnapshotAnswer>,
    delta_snapshots: Option<Vec<SnapshotAnswer>>,
}

/// A revision that the latest snapshot chain covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Covered {
    pub revision: i64,
    /// The creation time of the snapshot that ends at this revision.
    pub at: Timestamp,
}

/// A snapshot in the latest chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    pub name: String,
    /// The first revision, or 0 for a full snapshot.
    pub first: i64,
    /// The last revision.
    pub last: i64,
    /// The creation time.
    pub at: Timestamp,
    /// The stored size in bytes. Only druid's sidecar reports it.
    pub size: Option<u64>,
}

/// The latest full snapshot and its delta snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Latest {
    pub full: Option<Link>,
    /// In revision order.
    pub deltas: Vec<Link>,
}

impl Latest {
    /// Returns the delta snapshots that a restore can use, and the revision gap that follows them, if any.
    pub fn unbroken(&self) -> (&[Link], Option<Hole>) {
        let mut reached = self.full.as_ref().map_or(0, |it| it.last);
        for (count, delta) in self.deltas.iter().enumerate() {
            if delta.first > reached.saturating_add(1) {
                let hole = Hole {
                    from: reached.saturating_add(1),
                    to: delta.first.saturating_sub(1),
                    next: delta.name.clone(),
                };
                return (&self.deltas[..count], Some(hole));
            }
            reached = reached.max(delta.last);
        }
        (&self.deltas, None)
    }
}

/// Parses the response of `/snapshot/latest`.
///
/// # Errors
/// Fails if the status is not 200 or the body is malformed.
pub fn chain(status: u16, body: &[u8]) -> Result<Latest, TaskFailure> {
    let unknown = || TaskFailure::BackupsUnknown(format!("status {status}: {}", quoted(body)));
    if status != 200 {
        return Err(unknown());
    }
    let answer: Answer = serde_json::from_slice(body).map_err(|_| unknown())?;
    let link = |parsed: SnapshotAnswer| parsed.link().ok_or_else(unknown);
    let deltas = answer.delta_snapshots.unwrap_or_default();
    Ok(Latest {
        full: answer.full_snapshot.map(link).transpose()?,
        deltas: deltas.into_iter().map(link).collect::<Result<_, _>>()?,
    })
}

/// Returns the full snapshot of a compaction Job that started at `began`, from the response of `/snapshot/latest`. The
/// Job dates its snapshot by the last one that it merges, so an older full snapshot counts if only later deltas follow it.
///
/// # Errors
/// Fails if the response is invalid, has no full snapshot, or shows that the Job compacted nothing.
pub fn newest(began: Timestamp, status: u16, body: &[u8]) -> Result<Snapshot, TaskFailure> {
    let unknown = || TaskFailure::BackupsUnknown(format!("status {status}: {}", quoted(body)));
    let Latest { full, deltas } = chain(status, body)?;
    let full = full.ok_or_else(unknown)?;
    // Snapshot names have second precision.
    let predates_job = |snapshot: &Link| snapshot.at.as_second() < began.as_second();
    if predates_job(&full) && deltas.iter().any(predates_job) {
        return Err(TaskFailure::NotCompacted {
            newest: full.name,
            began,
        });
    }
    let parsed = serde_json::from_slice::<Answer>(body).ok();
    parsed
        .and_then(|it| it.full_snapshot?.snapshot())
        .ok_or_else(unknown)
}

/// Returns the revision that each snapshot covers, from the response of `/snapshot/latest`.
///
/// # Errors
/// Fails if the response is invalid or the chain has a gap. Only the cluster still has the revisions in a gap.
pub fn covered(status: u16, body: &[u8]) -> Result<Vec<Covered>, TaskFailure> {
    let latest = chain(status, body)?;
    if let (_, Some(hole)) = latest.unbroken() {
        return Err(TaskFailure::Hole(hole));
    }
    let all = latest.full.iter().chain(&latest.deltas);
    let covered = |link: &Link| Covered {
        revision: link.last,
        at: link.at,
    };
    Ok(all.map(covered).collect())
}

/// The reason why a test restore did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NotRestorable {
    /// The sidecar is already running a test restore.
    #[error("{0}")]
    Busy(String),
    /// The backup store is readable, but its backup cannot be restored.
    #[error("{0}")]
    Corrupt(String),
    /// The test restore was inconclusive.
    #[error("{0}")]
    Unknown(String),
}

/// Returns the revision that a test restore reached, from the response of `/backup/restorable`.
///
/// # Errors
/// Fails if the backup is not restorable or the result is unknown.
pub fn restorable(status: u16, body: &[u8]) -> Result<Covered, NotRestorable> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Restorable {
        revision: i64,
        written_at: Timestamp,
    }
    match status {
        200 => {}
        404 => {
            return Err(NotRestorable::Unknown(
                "the sidecar does not support test restores; set spec.backup.image to a druid image"
                    .to_owned(),
            ));
        }
        422 => return Err(NotRestorable::Corrupt(quoted(body))),
        503 => return Err(NotRestorable::Busy(quoted(body))),
        other => {
            let why = format!("status {other}: {}", quoted(body));
            return Err(NotRestorable::Unknown(why));
        }
    }
    let parsed: Restorable = serde_json::from_slice(body)
        .map_err(|error| NotRestorable::Unknown(format!("{error}: {}", quoted(body))))?;
    Ok(Covered {
        revision: parsed.revision,
        at: parsed.written_at,
    })
}

/// Parses a response of the routes in [`druid_sidecar_core::recovery::test_restore`].
///
/// # Errors
/// Fails if the sidecar refuses the restore or the result is unknown.
pub fn restore_check<T: DeserializeOwned>(status: u16, body: &[u8]) -> Result<T, NotRestorable> {
    let text = quoted(body);
    match status {
        200 => serde_json::from_slice(body)
            .map_err(|error| NotRestorable::Unknown(format!("{error}: {text}"))),
        404 => Err(NotRestorable::Unknown(
            "the sidecar does not support restore tasks; run this version of druid as the sidecar"
                .to_owned(),
        )),
        422 => Err(NotRestorable::Corrupt(text)),
        503 => Err(NotRestorable::Busy(text)),
        _ => Err(NotRestorable::Unknown(format!("status {status}: {text}"))),
    }
}

/// Parses the response to a [`SnapshotRequest`].
pub fn parse_snapshot_response(
    request: SnapshotRequest,
    status: u16,
    body: &[u8],
) -> Result<TaskOutput, TaskFailure> {
    if status != 200 {
        return Err(TaskFailure::NotTaken {
            status,
            text: quoted(body),
        });
    }
    let parsed: Option<Option<SnapshotAnswer>> = serde_json::from_slice(body).ok();
    match (request, parsed) {
        (SnapshotRequest::Delta, Some(None)) => Ok(TaskOutput::Skipped),
        (_, Some(Some(parsed))) if parsed.is_for(request) => parsed
            .snapshot()
            .map(TaskOutput::Taken)
            .ok_or_else(|| unexpected_response(request, body)),
        (SnapshotRequest::Full { .. } | SnapshotRequest::Delta, _) => {
            Err(unexpected_response(request, body))
        }
    }
}

impl SnapshotAnswer {
    fn is_for(&self, request: SnapshotRequest) -> bool {
        let kind = self.kind.as_deref();
        match request {
            SnapshotRequest::Full { is_final } => {
                kind == Some("Full") && (!is_final || self.is_final == Some(true))
            }
            SnapshotRequest::Delta => kind == Some("Incr"),
        }
    }

    fn link(self) -> Option<Link> {
        Some(Link {
            name: self.snap_name.filter(|it| !it.is_empty())?,
            first: self.start_revision?,
            last: self.last_revision?,
            at: self.created_on?.parse().ok()?,
            size: self.size_bytes.and_then(|it| it.try_into().ok()),
        })
    }

    fn snapshot(self) -> Option<Snapshot> {
        Some(Snapshot {
            name: self.snap_name.filter(|it| !it.is_empty())?,
            revision: self.last_revision?,
            size: self.size_bytes,
            sha256: self.sha256,
        })
    }
}

fn unexpected_response(request: SnapshotRequest, body: &[u8]) -> TaskFailure {
    TaskFailure::UnexpectedResponse {
        wanted: match request {
            SnapshotRequest::Full { is_final: true } => "final full",
            SnapshotRequest::Full { is_final: false } => "full",
            SnapshotRequest::Delta => "delta",
        },
        text: quoted(body),
    }
}

pub(super) fn quoted(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    excerpt(text.trim(), MAX_ERROR_CHARS)
}

/// The type of snapshot to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotRequest {
    Full {
        /// Whether to mark the snapshot as the final snapshot of its cluster.
        is_final: bool,
    },
    Delta,
}
