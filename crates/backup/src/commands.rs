//! The commands that operate on a backup store: `inspect`, `verify`, `history`, `get`, `snapshot`, `restore` and `copy`.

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
