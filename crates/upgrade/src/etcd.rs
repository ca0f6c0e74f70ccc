//! The etcd types that decisions use: versions, members and observations of a cluster.

pub mod cluster;
pub mod hashkv;
pub mod health;
pub mod links;
pub mod member;
pub mod member_files;
pub mod member_template;
pub mod quorum;
pub mod size;
pub mod version;
pub mod version_selector;
