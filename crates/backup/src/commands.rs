//! The commands that operate on a backup store.

pub mod check_store;
pub mod copy;
mod decoding;
pub mod diff;
pub mod get;
pub mod history;
pub mod inspect;
mod key_reader;
pub mod objects;
pub mod output;
pub mod recipients;
pub mod restore;
pub mod snapshot;
mod table;
pub mod usage;
pub mod verify;
pub mod warnings;
