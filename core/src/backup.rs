//! Backup formats and decisions, compatible with etcd-backup-restore in both directions. A backup store holds full
//! snapshots of etcd and delta snapshots with the changes in between. There is no index: the object names are the
//! catalog.
//!
//! Reading order: [`codec`] and [`names`] (a single object), [`listing`] (snapshot chains), [`restorable`] (fallback
//! from corrupt objects), [`delta`] (the delta format), [`history`] (divergence between etcd and the store), [`replay`]
//! and [`compaction`] (building a database), [`inventory`], [`copying`] and [`copied`] (whole stores), [`retention`]
//! (garbage collection), [`snapshotter`] (when to take snapshots).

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
