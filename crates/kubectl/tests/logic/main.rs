//! The output and the decisions of the plugin, without a cluster.

mod cli;
mod create;
mod doctor;
mod etcdctl;
mod restore_plan;
mod version_change;
