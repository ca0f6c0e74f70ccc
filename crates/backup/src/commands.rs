//! The commands that operate on a backup store.

pub mod check_store;
pub mod copy;
pub mod get;
pub mod history;
pub mod inspect;
pub mod output;
pub mod recipients;
pub mod restore;
pub mod snapshot;
mod table;
pub mod verify;
pub mod warnings;
