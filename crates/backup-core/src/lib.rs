//! Backup formats and decisions, compatible with etcd-backup-restore in both directions. A backup store holds full
//! snapshots of etcd and delta snapshots with the changes in between. There is no index: the object names are the
//! catalog.
//!
//! Reading order: [`codec`] and [`names`] (a single object), [`listing`] (snapshot chains), [`timeline`] (the histories
//! in a store), [`restorable`] (fallback from corrupt objects), [`point`] (point-in-time targets), [`delta`] (the delta
//! format), [`history`] and [`agreement`] (comparing content), [`replay`] and [`origin`] (building a database),
//! [`inventory`], [`copying`] and [`copied`] (whole stores), [`retention`] (garbage collection), [`snapshotter`] (when
//! to take snapshots).

pub mod access;
pub mod agreement;
pub mod auth;
pub mod catalog;
pub mod changes;
mod clock_skew;
pub mod codec;
pub mod compaction;
pub mod copied;
pub mod copying;
pub mod database;
pub mod delta;
pub mod encryption;
mod fingerprint;
pub mod history;
mod hole;
pub mod inventory;
pub mod leftovers;
pub mod listing;
pub mod locks;
pub mod names;
pub mod origin;
pub mod point;
pub mod raft_index;
pub mod replay;
pub mod restorable;
pub mod retention;
pub mod rpo;
pub mod snapshotter;
pub mod timeline;
mod timeline_id;
pub mod usage;
#[cfg(feature = "kubernetes")]
pub mod verification;
pub mod versions;
pub mod writer;

pub use database::CopyError;
pub use hole::Hole;
