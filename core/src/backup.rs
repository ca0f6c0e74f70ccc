//! Backups as etcd-backup-restore keeps them, so that either program reads what the other wrote:
//! a store holds full snapshots of etcd and, between them, deltas of the changes since. The names
//! are the whole catalogue; there is no index.
//!
//! Reading order: [`codec`] and [`names`] (one object), [`listing`] (which objects restore a cluster),
//! [`restorable`] (and if some are damaged?), [`delta`] (what is in one), [`history`] (is it this
//! etcd's?), [`replay`] and [`compaction`] (a new database from them), [`inventory`], [`copying`] and
//! [`copied`] (the store as a whole), [`retention`] (which may go).

pub mod access;
pub mod codec;
pub mod compaction;
pub mod copied;
pub mod copying;
pub mod database;
pub mod delta;
pub mod history;
mod hole;
pub mod inventory;
pub mod leftovers;
pub mod listing;
pub mod names;
pub mod replay;
pub mod restorable;
pub mod retention;
pub mod snapshotter;
pub mod versions;

pub use database::CopyError;
pub use hole::Hole;
