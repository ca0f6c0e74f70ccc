//! Uploads an object in one request, or in parallel parts. The object appears with the last request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::protocol::{MultipartUpload, Protocol};
use crate::parts::Plan;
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
        return protocol
            .http()
            .send(protocol.put(&key, content))
            .await
            .map(drop);
    }
    let upload = Arc::new(MultipartUpload {
        id: protocol.begin(&key).await?,
        key,
    });
    *to_abort = Some(Arc::clone(&upload));
    let (mut in_flight, mut entries) = (JoinSet::new(), BTreeMap::new());
    while !content.is_empty() {
        let (protocol, upload, number) = (Arc::clone(protocol), Arc::clone(&upload), parts.count);
        in_flight.spawn(async move { (number, protocol.put_part(&upload, number, content).await) });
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
    match protocol
        .http()
        .send(protocol.complete(&upload, &entries))
        .await
    {
        // If the response to an earlier attempt was lost, the upload no longer exists because it has completed.
        Err(ErrorKind::NotFound)
            if protocol.head(&upload.key).await?.bytes == Some(parts.bytes) =>
        {
            Ok(())
        }
        result => result.map(drop),
    }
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
