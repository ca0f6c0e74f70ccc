//! The progress of a multi-step attempt.

use druid_api::TaskResult;

/// The progress of an attempt. A single-step attempt reports none.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Progress {
    /// A description of the current step, or an empty string.
    pub step: String,
    /// The result of the completed steps.
    pub result: TaskResult,
}
