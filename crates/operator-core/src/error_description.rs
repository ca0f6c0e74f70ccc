//! etcd-druid's format for the descriptions in `status.lastErrors`, which Etcds and tasks share.

use std::fmt::Display;

const CAUSE_LABEL: &str = "cause: ";

pub(crate) fn format(
    operation: &str,
    code: impl Display,
    message: &str,
    cause: impl Display,
) -> String {
    format!("[Operation: {operation}, Code: {code}] message: {message}, {CAUSE_LABEL}{cause}")
}

/// Returns the cause for display, or the whole description if it has another format.
pub(crate) fn cause(description: &str) -> &str {
    description
        .split_once(CAUSE_LABEL)
        .map_or(description, |(_, cause)| cause)
}
