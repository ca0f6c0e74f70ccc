//! The commands that operate on a backup store.

pub mod check_store;
pub mod copy;
mod decoding;
pub mod diff;
pub mod get;
pub mod history;
pub mod inspect;
mod key_reader;
mod lookback;
pub mod objects;
pub mod output;
pub mod recipients;
pub mod restore;
mod selection;
pub mod snapshot;
mod table;
pub mod usage;
pub mod verify;
pub mod warnings;
