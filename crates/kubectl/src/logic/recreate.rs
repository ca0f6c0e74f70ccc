//! The decisions of `kubectl druid recreate`.
//!
//! The API server assigns every field of a new object to the manager that creates it, and generates its UID. An object
//! is therefore recreated in two steps: it is *created*, and once its owners exist, it is *completed* with its owner
//! references and its original field managers.
//!
//! **Invariant: only an object with the command's mark is completed.** The mark is an entry in `managedFields`. The
//! write that creates the object sets it, and the last write removes it. So the command has no state of its own, and a
//! second run completes whatever the first one has left. [`existing`] has the two cases in which an object of another
//! client is overwritten.

pub(crate) mod existing;
pub(crate) mod input;
pub(crate) mod manifest;
pub(crate) mod plan;
pub mod problem;
pub(crate) mod report;
#[cfg(test)]
mod tests;
pub(crate) mod volume;
pub(crate) mod writes;
