//! Runs file operations on blocking threads, so that they do not stall the HTTP server.

use tokio::task::{JoinError, spawn_blocking};

/// Runs `work` to its end, even if the caller is canceled. A panic is returned as the error's variant for a
/// [`JoinError`].
pub(crate) async fn blocking<T, E>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E>
where
    T: Send + 'static,
    E: From<JoinError> + Send + 'static,
{
    spawn_blocking(work).await?
}
