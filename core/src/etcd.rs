//! The model of etcd: versions, members and their status, and the on-disk formats.
//!
//! The modules re-exported from `druid_upgrade` are in `crates/upgrade/src/etcd/`, because the upgrade decision uses them.

pub mod bolt;
pub mod call;
pub mod data_dir;
pub mod mvcc;
pub mod offline_hash;
mod revision;
pub mod settings;
pub mod snapshot_file;

pub use druid_upgrade::etcd::{
    cluster, hashkv, health, member, member_files, member_template, size, version,
};
pub use revision::Revision;
