//! Room for what others send. Small things always have it. Of larger ones only so many bytes are held at once in the
//! whole program: many of them wait for each other, and do not end it.

use std::error::Error;
use std::pin::pin;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Body;
use tokio::sync::Semaphore;

/// No more than this is small.
pub(crate) const SMALL: usize = 64 << 10;
/// For everything larger that is on its way, in one direction.
pub(crate) const ALL: usize = 24 << 20;

/// What is left of it, KiB.
static ROOM: Semaphore = Semaphore::const_new(ALL >> 10);

/// So many bytes, as they are counted.
pub(crate) fn kib(bytes: usize) -> u32 {
    u32::try_from(bytes.min(ALL) >> 10).unwrap_or(u32::MAX)
}

/// All of a body. Whoever asks sets the deadline.
pub(crate) async fn collect<B>(
    body: B,
    longest: usize,
) -> Result<Bytes, Box<dyn Error + Send + Sync>>
where
    B: Body<Data = Bytes>,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let mut body = pin!(Limited::new(body, longest));
    let mut whole = BytesMut::new();
    let mut capacity = None;
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else {
            continue;
        };
        if capacity.is_none() && whole.len() + data.len() > SMALL {
            // At once for all that may come: two that have half of what they need would wait for ever.
            capacity = Some(ROOM.acquire_many(kib(longest)).await?);
        }
        whole.extend_from_slice(&data);
    }
    Ok(whole.freeze())
}
