//! The result of one check.

use std::error::Error;

pub(super) type Failure = Box<dyn Error + Send + Sync>;

/// The message of a check that has passed or failed.
pub(super) type Outcome = Result<String, Failure>;

/// A failure that does not prevent backups.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Warning(pub(super) String);

pub(super) fn warning(message: impl Into<String>) -> Outcome {
    Err(Warning(message.into()).into())
}
