//! The identity of a task.

/// Identifies a task in owner references and recovery instructions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    pub name: String,
    pub uid: String,
}
