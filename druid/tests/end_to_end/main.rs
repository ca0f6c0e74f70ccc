//! The main job of the `druid` binary on real etcd: backup, restore, upgrade and rollback. `cargo test` runs these tests,
//! so they require no tool and no privilege.
#![allow(clippy::panic, clippy::unwrap_used, reason = "a panic fails the test")]

mod released_stores;
mod timelines;
mod upgrade;
