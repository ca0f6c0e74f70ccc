//! Entries that are sorted by key in temporary files, so that a query needs little memory for any number of keys.
//!
//! A [`Sorter`] turns entries in any order into [`Run`]s, which a [`Merge`] reads in key order. A [`Table`] holds one entry per key,
//! and can also look a key up.

mod merge;
mod run;
mod sorter;
mod table;

pub(crate) use merge::Merge;
pub(crate) use run::Run;
pub(crate) use sorter::Sorter;
pub(crate) use table::{Table, TableWriter};
