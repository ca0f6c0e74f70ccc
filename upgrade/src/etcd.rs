//! An etcd cluster as the decision sees it: its releases, its members and what was seen of them.

pub mod cluster;
pub mod hashkv;
pub mod health;
pub mod member;
pub mod member_files;
pub mod member_template;
pub mod version;
