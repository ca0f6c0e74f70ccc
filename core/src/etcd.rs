//! etcd as it is: releases, members and what they say, and the files that they keep.
//!
//! Those that are taken from `druid_upgrade` are compiled with the upgrade's decision, which is made of them:
//! `upgrade/src/etcd/`.

pub mod bolt;
pub mod call;
pub mod data_dir;
pub mod mvcc;
mod revision;
pub mod snapshot_file;

pub use druid_upgrade::etcd::{
    cluster, hashkv, health, member, member_files, member_template, version,
};
pub use revision::Revision;
