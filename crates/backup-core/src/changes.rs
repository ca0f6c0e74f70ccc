//! The key changes in a backup store: the decisions behind `druid history`. The JSON field names are API.
//!
//! [`Walk`] selects the deltas, [`Filter`] their events, and [`Bursts`] summarizes the deletions. [`Lifecycle`] and
//! [`Ancestry`] find the state of a deleted key before its deletion began.

mod ancestry;
mod bursts;
mod end;
mod escape;
mod filter;
mod late;
mod lifecycle;
mod summary;
#[cfg(test)]
mod tests;
mod walk;

pub use ancestry::{Ancestry, Position};
pub use bursts::{Burst, Bursts, DeletionStart};
pub use end::BackupEnd;
pub use escape::{Escaped, unescape};
pub use filter::{Entry, Filter, Operation, Period, is_empty_period};
pub use late::LateChanges;
pub use lifecycle::{Lifecycle, Phase};
pub use summary::{AssessedBurst, DescribedNote, Summary};
pub use walk::{Note, Slice, Walk};
