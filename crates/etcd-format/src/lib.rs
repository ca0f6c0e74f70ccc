//! etcd's on-disk formats, as functions over bytes: the database ([`bolt`], [`mvcc`]), the data directory ([`data_dir`])
//! and the [`snapshot_file`]. [`scan`] finds corruption in a database.
//!
//! Versions, members and their health are in [`druid_upgrade::etcd`], because the upgrade decision uses them.

pub mod bolt;
pub mod call;
pub mod data_dir;
pub mod mvcc;
pub mod offline_hash;
mod revision;
pub mod scan;
pub mod settings;
pub mod snapshot_file;

pub use revision::Revision;
