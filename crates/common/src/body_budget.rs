//! A process-wide memory budget for incoming HTTP bodies. Small bodies are exempt. Large bodies wait for capacity, so
//! that many concurrent transfers cannot exhaust memory.

use std::error::Error;
use std::pin::pin;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Body;
use tokio::sync::Semaphore;

/// Bodies of up to this many bytes are exempt from the budget.
pub(crate) const SMALL: usize = 64 << 10;
/// The budget for all large bodies in flight in one direction, in bytes.
pub(crate) const ALL: usize = 24 << 20;

static AVAILABLE_KIB: Semaphore = Semaphore::const_new(ALL >> 10);

/// Converts a size to permits of one KiB each, capped at the total budget.
pub(crate) fn kib(bytes: usize) -> u32 {
    u32::try_from(bytes.min(ALL) >> 10).unwrap_or(u32::MAX)
}

/// Reads a complete body. The caller must apply a timeout.
pub async fn collect<B>(body: B, max_bytes: usize) -> Result<Bytes, Box<dyn Error + Send + Sync>>
where
    B: Body<Data = Bytes>,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let mut body = pin!(Limited::new(body, max_bytes));
    let mut whole = BytesMut::new();
    let mut capacity = None;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            if error.is::<LengthLimitError>() {
                return format!("the body is larger than the limit of {max_bytes} bytes").into();
            }
            error
        });
        let Ok(data) = frame?.into_data() else {
            continue;
        };
        if capacity.is_none() && whole.len() + data.len() > SMALL {
            // Reserve the maximum size at once: two readers with partial reservations could deadlock.
            capacity = Some(AVAILABLE_KIB.acquire_many(kib(max_bytes)).await?);
        }
        whole.extend_from_slice(&data);
    }
    Ok(whole.freeze())
}
