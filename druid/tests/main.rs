//! Integration tests of the `druid` binary. They form one crate, so that shared code is compiled and linked once.
//! `cargo xtask test` runs each module in its own process.
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot go on fails"
)]
#![allow(
    clippy::manual_assert_eq,
    reason = "`assert_eq!` would print whole databases and stores"
)]

mod argocd;
mod backup_history;
mod custom_resources;
mod encryption;
mod history;
mod kill;
mod kubectl;
mod kubernetes;
mod kubernetes_node;
mod manual;
mod monitoring;
mod objects;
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
mod sidecar;
mod sidecar_backup;
mod sidecar_leases;
mod sidecar_stores;
mod sidecar_tls;
mod snapshot;
mod start_etcd;
mod stores_commands;
mod stores_installed;
mod tuning;
mod untrusted;
mod usage;

/// Cargo's test discovery is disabled, so a file that is not declared above would never run.
#[test]
fn every_file_of_tests_is_a_module() {
    let here = concat!(env!("CARGO_MANIFEST_DIR"), "/tests");
    for entry in std::fs::read_dir(here).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let is_rust = path.extension().is_some_and(|it| it == "rs");
        if is_rust && name != "main" {
            let declaration = format!("\nmod {name};");
            assert!(
                include_str!("main.rs").contains(&declaration),
                "{declaration}"
            );
        }
    }
}
