//! What fills a database: the arithmetic behind `druid usage`. The JSON field names are API.
//!
//! Only a full snapshot shows pages and retained history, because deltas record neither compactions nor the page layout.
//! Deltas do show every write. Each figure therefore belongs either to the snapshot ([`Stored`], [`FileUsage`]), to the end
//! of the period ([`Live`]), or to the whole period ([`Written`]).
//!
//! The caller sorts all [`Version`]s by key. A [`KeyHistory`] reduces those of one key to [`Figures`], and a [`Tally`] ranks
//! the keys and their groups in bounded memory.

mod figures;
mod groups;
mod key_history;
mod ranking;
mod report;
mod tally;
#[cfg(test)]
mod tests;
mod version;

pub use figures::{Figures, Live, Stored, Written};
pub use groups::{Groups, shared_directory};
pub use key_history::{Boundaries, KeyHistory};
pub use ranking::Row;
pub use report::{FileUsage, Moment, Note, Period, Reclaimable};
pub use tally::{Breakdown, ObjectGroup, Tally};
pub use version::{Version, VersionSource};
