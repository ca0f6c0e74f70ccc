//! Uploads an object in one request, or in parallel parts. The object appears with the last request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::protocol::{MultipartUpload, Protocol};
use super::transport::Call;
use crate::parts::Plan;
use crate::watchdog::in_current_job;
use crate::{Body, ErrorKind, Piece};

/// A server may still store a part whose connection was dropped, which would revive an upload that is aborted at once.
const ABORT_DELAY: Duration = Duration::from_millis(500);

/// Returns the size of the object. The upload is aborted when the sender of `dropped` is gone.
pub(super) async fn upload<P: Protocol>(
    protocol: Arc<P>,
    key: String,
    body: Body,
    plan: Plan,
    dropped: oneshot::Receiver<()>,
) -> Result<u64, ErrorKind> {
    let mut parts = Parts {
        pieces: Some(body.pieces),
        rest: Bytes::new(),
        size: plan.part,
        count: 0,
        bytes: 0,
    };
    let mut to_abort = None;
    let result = tokio::select! {
        biased;
        _ = dropped => Err(ErrorKind::Abandoned),
        sent = send(&protocol, key, &mut parts, plan.parallel, &mut to_abort) => sent,
    };
    if let (Err(_), Some(upload)) = (&result, to_abort) {
        tokio::time::sleep(ABORT_DELAY).await;
        if let Err(why) = protocol.abort(&upload, parts.count).await {
            tracing::warn!(object = upload.key, %why, "failed to delete the parts of an aborted upload");
        }
    }
    result.map(|()| parts.bytes)
}

async fn send<P: Protocol>(
    protocol: &Arc<P>,
    key: String,
    parts: &mut Parts,
    parallel: usize,
    to_abort: &mut Option<Arc<MultipartUpload<P::UploadId>>>,
) -> Result<(), ErrorKind> {
    let mut content = parts.next().await?;
    if parts.pieces.is_none() {
        let call = protocol.put(&key, content.clone());
        return publish(protocol.as_ref(), call, &key, parts.bytes, &content).await;
    }

    let upload = Arc::new(MultipartUpload {
        id: protocol.begin(&key).await?,
        key,
    });
    *to_abort = Some(Arc::clone(&upload));

    let (mut in_flight, mut entries) = (JoinSet::new(), BTreeMap::new());
    let mut last_part = Bytes::new();
    while !content.is_empty() {
        if parts.pieces.is_none() {
            last_part = content.clone();
        }
        let (protocol, upload, number) = (Arc::clone(protocol), Arc::clone(&upload), parts.count);
        in_flight.spawn(in_current_job(async move {
            (number, protocol.put_part(&upload, number, content).await)
        }));
        content = parts.next().await?;
        while (content.is_empty() || in_flight.len() >= parallel)
            && let Some(done) = in_flight.join_next().await
        {
            let (number, entry) = done.map_err(ErrorKind::other)?;
            entries.insert(number, entry?);
        }
    }

    // From here on, the object may exist whatever the result is. Garbage collection deletes the parts if it does not.
    to_abort.take_if(|_| P::REFERENCES_PARTS);
    let entries: Vec<_> = entries.into_values().collect();
    let call = protocol.complete(&upload, &entries).long_running();
    publish(
        protocol.as_ref(),
        call,
        &upload.key,
        parts.bytes,
        &last_part,
    )
    .await
}

/// Sends the request that makes the object visible.
///
/// If the response to an attempt is lost, the object may be stored although the retry is refused: the multipart upload no
/// longer exists, or a lock or a missing permission forbids an overwrite.
async fn publish<P: Protocol>(
    protocol: &P,
    call: Call,
    key: &str,
    size: u64,
    last_part: &Bytes,
) -> Result<(), ErrorKind> {
    let Err(refusal) = protocol.http().send(call).await else {
        return Ok(());
    };

    let may_be_stored = matches!(
        refusal,
        ErrorKind::NotFound | ErrorKind::Immutable(_) | ErrorKind::Denied(_)
    );
    if may_be_stored && is_stored(protocol, key, size, last_part).await {
        return Ok(());
    }
    Err(refusal)
}

/// Compares the size and the last part. That identifies a snapshot, because each format ends with a checksum of its content.
async fn is_stored<P: Protocol>(protocol: &P, key: &str, size: u64, last_part: &Bytes) -> bool {
    let object = protocol.head(key).await;
    if !object.is_ok_and(|object| object.bytes == Some(size)) {
        return false;
    }

    let end = size - last_part.len() as u64..size;
    protocol.get(key, end).await.as_ref() == Ok(last_part)
}

/// Cuts a body into parts.
struct Parts {
    /// `None` after the last part.
    pieces: Option<mpsc::Receiver<Piece>>,
    rest: Bytes,
    size: usize,
    count: u32,
    bytes: u64,
}

impl Parts {
    /// Returns the next part, which is empty after the last one.
    async fn next(&mut self) -> Result<Bytes, ErrorKind> {
        // Most objects are much smaller than one part.
        let mut part = Vec::with_capacity(if self.count == 0 { 0 } else { self.size });
        while let Some(pieces) = &mut self.pieces {
            part.extend_from_slice(
                &self
                    .rest
                    .split_to(self.rest.len().min(self.size - part.len())),
            );
            if !self.rest.is_empty() {
                break;
            }
            match pieces.recv().await.ok_or(ErrorKind::Abandoned)? {
                Piece::Bytes(piece) => self.rest = piece,
                Piece::End => self.pieces = None,
            }
        }
        self.count += u32::from(!part.is_empty());
        self.bytes += part.len() as u64;
        Ok(part.into())
    }
}
