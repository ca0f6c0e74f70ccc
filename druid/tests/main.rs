//! All tests of the program `druid` from outside. They are one crate, so that what they share is compiled and
//! linked once; `cargo xtask test` gives each module a process of its own.
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot go on fails"
)]

mod common_agent;
mod common_authority;
mod common_balancer;
mod common_cluster;
mod common_gateway;
mod common_kube;
mod common_live;
mod common_manual;
mod common_operator;
mod common_preflight;
mod common_rehearse;
mod common_relay;
mod common_stores;
mod common_trace;
mod common_workdir;

mod agent_tls;
mod custom_resources;
mod kill;
mod kubectl;
mod kubernetes;
mod kubernetes_node;
mod manual;
mod monitoring;
mod operator_chart;
mod operator_command;
mod operator_node;
mod operator_webhook;
mod preflight;
mod providers;
mod reference;
mod rehearse;
mod rendering;
mod restore;
mod server;
mod server_backup;
mod server_leases;
mod server_stores;
mod snapshot;
mod start_etcd;
mod stores_commands;
mod stores_installed;
mod untrusted;

/// Cargo does not look for tests here: a file that is not named above would never run.
#[test]
fn every_file_of_tests_is_a_module() {
    let here = concat!(env!("CARGO_MANIFEST_DIR"), "/tests");
    for entry in std::fs::read_dir(here).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let is_rust = path.extension().is_some_and(|it| it == "rs");
        let is_module = is_rust && name != "main" || path.join("mod.rs").exists();
        let declared = include_str!("main.rs").contains(&format!("\nmod {name};"));
        assert_eq!(declared, is_module, "mod {name};");
    }
}
