//! Lets blocking work notice that nobody waits for its result. Dropping a future does not stop a blocking thread.

use std::sync::{Arc, Weak};

/// Held by the future that awaits the work. Dropping it cancels the work.
#[derive(Debug, Default)]
pub struct CancelOnDrop(Arc<()>);

impl CancelOnDrop {
    pub fn token(&self) -> CancellationToken {
        CancellationToken(Arc::downgrade(&self.0))
    }
}

/// Polled by the work.
#[derive(Clone, Debug)]
pub struct CancellationToken(Weak<()>);

impl CancellationToken {
    pub fn is_canceled(&self) -> bool {
        self.0.strong_count() == 0
    }
}
