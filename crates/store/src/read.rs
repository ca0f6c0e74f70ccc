//! A blocking reader for objects, used by threads that decompress and parse.

use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use super::{ErrorKind, Store, StoreError};

/// Bytes per range request. A dropped connection wastes at most this much.
const RANGE: u64 = 4 << 20;

/// Reads an object sequentially. Two ranges are prefetched while one is consumed, which uses at most 12 MiB. The store
/// retries each range, so a dropped connection does not restart the download.
///
/// The reader continues to the end of the object, even past its listed size, because some servers list too few bytes.
///
/// Use only on threads that may block.
#[derive(Debug)]
pub struct ObjectReader {
    current: Bytes,
    ranges: mpsc::Receiver<oneshot::Receiver<Result<Bytes, StoreError>>>,
    task: JoinHandle<()>,
    failed: Option<StoreError>,
}

impl ObjectReader {
    /// Starts reading. `bytes` is the size from the listing; if it is `None`, the size is queried.
    pub fn open(runtime: &Handle, store: Arc<dyn Store>, key: String, bytes: Option<u64>) -> Self {
        Self::with_ranges(runtime, store, key, bytes, RANGE)
    }

    pub(super) fn with_ranges(
        runtime: &Handle,
        store: Arc<dyn Store>,
        key: String,
        bytes: Option<u64>,
        range: u64,
    ) -> Self {
        let (sender, ranges) = mpsc::channel(1);
        let task = runtime.spawn(prefetch(store, key, bytes, range, sender));
        Self {
            current: Bytes::new(),
            ranges,
            task,
            failed: None,
        }
    }

    /// Waits for the next range. Returns `false` at the end of the object.
    fn next(&mut self) -> Result<bool, StoreError> {
        let Some(answer) = self.ranges.blocking_recv() else {
            return Ok(false);
        };
        self.current = answer.blocking_recv().unwrap_or_else(|_| {
            Err(StoreError {
                verb: "read",
                object: "the object".to_owned(),
                kind: ErrorKind::Other("the process is shutting down".to_owned()),
            })
        })?;
        Ok(true)
    }
}

impl Read for ObjectReader {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if let Some(error) = &self.failed {
            return Err(io::Error::other(error.clone()));
        }
        while self.current.is_empty() && !to.is_empty() {
            match self.next() {
                Ok(true) => {}
                Ok(false) => return Ok(0),
                Err(error) => {
                    // The failure is permanent, so that later ranges are not mistaken for the missing bytes.
                    self.failed = Some(error.clone());
                    self.task.abort();
                    return Err(io::Error::other(error));
                }
            }
        }
        let length = to.len().min(self.current.len());
        self.current.copy_to_slice(&mut to[..length]);
        Ok(length)
    }
}

impl Drop for ObjectReader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Extracts the store error from an error of [`ObjectReader`] or [`super::upload::Upload`].
pub fn store_error(error: &io::Error) -> Option<&StoreError> {
    error.get_ref()?.downcast_ref()
}

/// Requests the ranges in order. Within the listed size, it does not wait for the responses.
async fn prefetch(
    store: Arc<dyn Store>,
    key: String,
    bytes: Option<u64>,
    range: u64,
    ranges: mpsc::Sender<oneshot::Receiver<Result<Bytes, StoreError>>>,
) {
    let size = match bytes {
        Some(bytes) => Ok(bytes),
        None => size(&*store, &key).await,
    };
    let size = match size {
        Ok(size) => size,
        Err(error) => {
            let (answer, ready) = oneshot::channel();
            // Sending fails only if the reader has been dropped.
            let _ = answer.send(Err(error));
            let _ = ranges.send(ready).await;
            return;
        }
    };

    let mut start = 0;
    loop {
        let Ok(capacity) = ranges.reserve().await else {
            return;
        };
        let (mut answer, ready) = oneshot::channel();
        capacity.send(ready);

        let wanted = start..start + range;
        start = wanted.end;
        if wanted.end <= size {
            let (store, key) = (Arc::clone(&store), key.clone());
            tokio::spawn(async move {
                tokio::select! {
                    got = read_range(&*store, &key, wanted, size) => drop(answer.send(got)),
                    () = answer.closed() => {}
                }
            });
            continue;
        }

        // Beyond the listed size, only the response shows whether another range follows.
        let got = read_range(&*store, &key, wanted, size).await;
        let is_full = got.as_ref().is_ok_and(|bytes| bytes.len() as u64 == range);
        if answer.send(got).is_err() || !is_full {
            return;
        }
    }
}

async fn size(store: &dyn Store, key: &str) -> Result<u64, StoreError> {
    let Some(found) = store.head(key).await? else {
        // Only a read distinguishes a deleted object from one that has lost its segments.
        store.get(key, 0..1).await?;
        return Err(StoreError {
            verb: "read",
            object: key.to_owned(),
            kind: ErrorKind::NotFound,
        });
    };

    let no_size = || StoreError {
        verb: "read",
        object: key.to_owned(),
        kind: ErrorKind::Other("the store does not report the object's size".to_owned()),
    };
    found.bytes.ok_or_else(no_size)
}

/// Reads a range, and fails if the object ends before its listed `size`.
async fn read_range(
    store: &dyn Store,
    key: &str,
    range: Range<u64>,
    size: u64,
) -> Result<Bytes, StoreError> {
    let got = store.get(key, range.clone()).await?;
    let end = range.start + got.len() as u64;
    if end >= range.end.min(size) {
        return Ok(got);
    }
    Err(StoreError {
        verb: "read",
        object: key.to_owned(),
        kind: ErrorKind::Other(format!(
            "the object has {size} bytes in the listing, but byte {end} cannot be read"
        )),
    })
}
