//! A single member without data finds a store that it must not restore without the user's consent.

use std::fs;

use druid_sidecar_core::adoption::ADOPT_BACKUPS;
use druid_sidecar_core::data_loss::ACCEPT_LOSS;
use druid_sidecar_core::lease::START;
use test_support::etcd::Release::V3_5_27;
use test_support::sidecar::backed::{ask, await_based, everything, kill_all, put};
use test_support::sidecar::{Pod, Pods};
use test_support::wait::until;

use super::{Namespace, with_one_store};

const LEASES: [&str; 3] = ["a-0", "a-full-snap", "a-delta-snap"];

/// Starts a member that has stored `key` in a delta snapshot. Returns the revision of that write too.
fn backed_up(namespace: &Namespace) -> (Pods, i64) {
    let mut pods = with_one_store(namespace, V3_5_27, 1);
    namespace.make(&LEASES);
    let member = &mut pods.members[0];
    member.store = pods.dir.path().join("bkp/etcd-main/v2");
    member.start();
    member.await_ready();
    await_based(member);

    let last = put(member, "key", "backed up");
    ask(member, "/snapshot/delta");
    namespace.await_holder("a-delta-snap", &last.to_string());
    (pods, last)
}

fn lose_volume(member: &mut Pod) {
    kill_all(member);
    fs::remove_dir_all(member.data_dir().parent().unwrap()).unwrap();
    fs::create_dir_all(member.data_dir().parent().unwrap()).unwrap();
}

/// Asserts that the start is refused with this annotation as its remedy, and then applies the remedy.
fn start_after_consent(namespace: &Namespace, member: &mut Pod, annotation: &str) {
    member.start_server();
    assert_eq!(member.initialise("full"), "Failed");
    assert!(!member.data_dir().exists());
    until("the Lease has the refusal", || {
        let lease = &namespace.leases()["a-0"];
        let refusal = lease["metadata"]["annotations"][START].as_str();
        refusal.is_some_and(|refusal| refusal.contains(&format!("--overwrite {annotation}`")))
    });

    let annotate = ["annotate", "lease", "a-0", annotation, "-n", namespace.name];
    namespace.cluster.kubectl(&annotate);
    member.start_etcd();
    member.await_ready();
}

#[test]
fn store_behind_the_snapshot_leases_is_restored_only_if_that_loss_is_accepted() {
    let namespace = Namespace::new("store-behind");
    let (mut pods, last) = backed_up(&namespace);
    let member = &mut pods.members[0];
    lose_volume(member);

    for entry in fs::read_dir(&member.store).unwrap().map(Result::unwrap) {
        if entry.file_name().to_string_lossy().starts_with("Incr-") {
            fs::remove_file(entry.path()).unwrap();
        }
    }

    start_after_consent(&namespace, member, &format!("{ACCEPT_LOSS}={last}"));
    assert!(everything(member).is_empty());
}

#[test]
fn new_etcd_restores_the_backups_of_another_only_if_it_adopts_them() {
    let original = Namespace::new("original");
    let (mut pods, _) = backed_up(&original);
    let member = &mut pods.members[0];
    let keys = everything(member);
    lose_volume(member);

    let copy = Namespace::new("copied-manifest");
    copy.make(&LEASES);
    copy.name.clone_into(&mut member.namespace);

    start_after_consent(&copy, member, &format!("{ADOPT_BACKUPS}=original/a"));
    assert_eq!(everything(member), keys);
}
