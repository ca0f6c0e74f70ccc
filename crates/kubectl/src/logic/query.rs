//! The decisions of the commands that query the backups of an Etcd in a temporary pod.

pub(crate) mod display;
pub(crate) mod lag;
pub(crate) mod pod;
pub mod problem;
pub(crate) mod protocol;
