//! The commands that operate on a backup store: `inspect`, `verify`, `history`, `get`, `snapshot`, `restore` and `copy`.

pub(crate) mod copy;
pub(crate) mod get;
pub(crate) mod history;
pub(crate) mod inspect;
pub(crate) mod output;
pub(crate) mod recipients;
pub(crate) mod restore;
pub(crate) mod snapshot;
mod table;
pub(crate) mod verify;
