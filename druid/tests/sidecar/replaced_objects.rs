//! Pods from a backup of the namespace start on volumes that are newer, with real etcd.

use druid_sidecar_core::lease::START;
use druid_sidecar_core::replaced_objects::SKIP_VOLUME_CHECK;
use test_support::etcd::Release;
use test_support::etcd::Release::{V3_4_34, V3_5_27};
use test_support::sidecar::{Pod, Pods, get};
use test_support::wait::until;

use super::histories::{await_annotation, fill, start, stop};
use super::initialization::{keys, leased, says, starts};
use super::leases::Leases;

const VERSION_DIFFERS: &str = "the volume has data of etcd 3.5, but the pod has etcd 3.4";

/// Returns a stopped single member that has run on etcd 3.5, and has two keys.
fn stopped_member() -> (Pods, Leases) {
    let (mut pods, leases) = leased(1);
    pods.mounted["next-cluster-version-compatible"] = true.into();
    pods.write_mounted();
    leases.recreate("a-0", Some("original"));
    start(&mut pods.members);

    let member = &mut pods.members[0];
    await_cluster_version(member, "3.5.0");
    fill(member, "key", 2);
    let record = member.data_dir().with_file_name("lease_uid");
    until("the volume records the Lease", || record.exists());
    stop(member);
    (pods, leases)
}

fn start_on(member: &mut Pod, release: Release) {
    member.binary = release.path();
    member.start();
}

fn await_cluster_version(member: &Pod, version: &str) {
    let expected = format!(r#""etcdcluster":"{version}""#);
    until(&format!("the cluster version is {version}"), || {
        get(member.client, "/version").is_some_and(|reply| reply.body.contains(&expected))
    });
}

#[test]
fn a_restored_pod_does_not_roll_back_newer_data_unless_the_check_is_skipped() {
    let (mut pods, leases) = stopped_member();
    let member = &mut pods.members[0];

    leases.recreate("a-0", None);
    start_on(member, V3_4_34);
    says(member, "writing the start message to the Lease failed");

    leases.recreate("a-0", Some("restored"));
    await_annotation(&leases, "a-0", START, VERSION_DIFFERS);
    assert_eq!(starts(member), 1);

    leases.annotate("a-0", SKIP_VOLUME_CHECK, "true");
    member.await_ready();
    assert_eq!(keys(member), 2);
}

#[test]
fn a_regular_rollback_starts_with_the_same_lease_or_without_an_api_server() {
    for is_api_server_down in [false, true] {
        let (mut pods, leases) = stopped_member();
        let member = &mut pods.members[0];

        leases.go_away(is_api_server_down);
        start_on(member, V3_4_34);
        await_cluster_version(member, "3.4.0");
    }
}

#[test]
fn a_recreated_etcd_can_change_its_version_before_the_first_heartbeat() {
    let (mut pods, leases) = stopped_member();
    let member = &mut pods.members[0];

    leases.recreate("a-0", None);
    start_on(member, V3_5_27);
    member.await_ready();
    stop(member);

    leases.recreate("a-0", Some("recreated"));
    start_on(member, V3_4_34);
    await_cluster_version(member, "3.4.0");
}
