//! Black-box tests of tasks: compatibility with etcd-druid v0.37.1, golden messages and a state-space search.
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "this is how a test fails"
)]

mod goldens;
mod messages;
mod model;
mod pruning;
mod search;
