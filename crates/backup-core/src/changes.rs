//! The key changes in a backup store: the decisions behind `druid history`. The JSON field names are API.
//!
//! [`Walk`] selects the deltas, [`Filter`] their events, and [`Bursts`] summarizes the deletions.

mod bursts;
mod escape;
mod filter;
mod summary;
#[cfg(test)]
mod tests;
mod walk;

pub use bursts::{Burst, Bursts};
pub use escape::{Escaped, unescape};
pub use filter::{Entry, Filter, Operation};
pub use summary::{AssessedBurst, DescribedNote, Summary};
pub use walk::{Note, Slice, Walk};
