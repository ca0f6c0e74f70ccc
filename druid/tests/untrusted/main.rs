//! Secrets and escape codes go into the files, names and answers that `druid` reads, and neither comes out in what
//! it prints. `PROPTEST_CASES` asks for more cases.
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot go on fails"
)]

#[path = "../common_agent/mod.rs"]
mod common_agent;
#[path = "../common_cluster/mod.rs"]
mod common_cluster;
#[path = "../common_kube/mod.rs"]
mod common_kube;
#[path = "../common_preflight/mod.rs"]
mod common_preflight;
#[path = "../common_workdir/mod.rs"]
mod common_workdir;

mod api_server;
mod damage;
mod data;
mod files;
mod output;
mod peers;
mod server;
