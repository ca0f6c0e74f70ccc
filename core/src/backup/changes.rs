//! The key changes in a backup store: the decisions behind `druid history` and `druid get`. The JSON field names are
//! API.
//!
//! [`Walk`] selects the deltas, [`Filter`] their events, and [`Bursts`] summarizes the deletions. [`lookup()`] finds one
//! key in a restored database.

mod bursts;
mod escape;
mod filter;
mod lookup;
mod summary;
#[cfg(test)]
mod tests;
mod walk;

pub use bursts::{Burst, Bursts};
pub use escape::{Escaped, unescape};
pub use filter::{Entry, Filter, Operation};
pub use lookup::{Lookup, Value, lookup};
pub use summary::{AssessedBurst, DescribedNote, Summary};
pub use walk::{Note, Slice, Walk};
