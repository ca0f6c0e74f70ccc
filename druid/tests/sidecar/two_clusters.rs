//! Moves, returning members and blocked joins, on real etcd.

use std::fs;

use druid_sidecar_core::lease::START;
use druid_sidecar_core::shared::{Mark, RETIRED};
use serde_json::{Value, json};
use test_support::etcd::free_ports;
use test_support::sidecar::backed::{call, kill_all, try_call};
use test_support::sidecar::{Pod, Pods};
use test_support::wait::until;

use super::histories::{await_annotation, back_up, fill, lose_volume, start, stored};
use super::initialization::{aside, keys, leased, mount, says, starts};
use super::leases::Leases;

const SHARED: &str = Mark::Observed.annotation();

fn members(of: &Pod) -> Vec<Value> {
    let list = call(of, "/v3/cluster/member/list", &json!({}));
    list["members"].as_array().unwrap().clone()
}

/// Removes a running member, and stops its pod.
fn remove(member: &mut Pod, through: &Pod) {
    let id = call(member, "/v3/maintenance/status", &json!({}))["header"]["member_id"].take();
    until("the member is removed", || {
        try_call(through, "/v3/cluster/member/remove", &json!({"ID": id}))
            .get("header")
            .is_some()
    });
    member.etcd_ended();
    member.kill();
}

/// Also loses the records next to the data directory.
fn replace_volume(member: &mut Pod) {
    kill_all(member);
    let volume = member.home.join("data");
    fs::remove_dir_all(&volume).unwrap();
    fs::create_dir(&volume).unwrap();
}

/// Returns the source `a-0`, whose configuration names no other member, and the target's members `b-1` and `b-2`. The
/// source's backup has 2 of 5 keys.
fn joined() -> (Pods, Leases) {
    let (mut pods, leases) = stored(3, None);
    for member in &mut pods.members[1..] {
        member.name = member.name.replace('a', "b");
        (member.kubeconfig, member.server_args) = (None, Vec::new());
    }
    mount(&mut pods, 1);
    let path = pods.members[0].home.join("mounted.yaml");
    let alone = fs::read(&path).unwrap();
    mount(&mut pods, 3);
    fs::write(path, alone).unwrap();
    pods.members[0].service = pods.members[0].client_url();
    start(&mut pods.members[..1]);
    fill(&pods.members[0], "before", 2);
    back_up(&pods.members[..1]);
    pods.members[1..].chunks_mut(1).for_each(start);
    fill(&pods.members[2], "during", 3);
    await_annotation(&leases, "a-0", SHARED, "b-2");
    (pods, leases)
}

#[test]
fn single_source_rejoins_through_the_target_until_the_move_has_finished() {
    let (mut pods, leases) = joined();
    let [source, target, _] = &mut pods.members[..] else {
        panic!("three members")
    };
    replace_volume(source);
    leases.go_away(true);
    source.start();
    says(
        source,
        "this member needs new data, and cannot read its Lease",
    );
    leases.go_away(false);
    says(source, "joined as a learner");
    source.await_ready();
    assert_eq!((keys(source), members(source).len()), (5, 3));

    remove(source, target);
    // The volume alone remembers the move.
    leases.forget("a-0");
    lose_volume(source);
    source.start();
    await_annotation(
        &leases,
        "a-0",
        START,
        "is missing from this member's configuration",
    );
    assert_eq!(members(target).len(), 2);
    pods.members[1..].iter_mut().for_each(kill_all);
    await_annotation(
        &leases,
        "a-0",
        START,
        "shares its cluster with another Etcd",
    );
    leases.annotate("a-0", RETIRED, "b");
    await_annotation(&leases, "a-0", START, "has moved to another Etcd");
    assert_eq!(starts(&pods.members[0]), 2);
}

#[test]
#[ignore = "slow: the sidecar clears the mark of a move when etcd's member list loses the target's members"]
fn source_restores_again_after_the_target_has_left() {
    let (mut pods, leases) = joined();
    let (source, targets) = pods.members.split_at_mut(1);
    for target in targets {
        remove(target, &source[0]);
    }
    until("the mark is cleared", || {
        leases.annotation("a-0", SHARED).is_empty()
    });
    back_up(source);
    lose_volume(&mut source[0]);
    start(source);
    assert_eq!(keys(&source[0]), 5);
}

#[test]
fn member_keeps_its_data_if_its_service_leads_to_another_cluster() {
    let ((mut pods, _leases), (mut other, _other_leases)) = (leased(3), leased(1));
    other.members[0].start();
    start(&mut pods.members);
    other.members[0].await_ready();
    fill(&pods.members[2], "k", 3);
    kill_all(&mut pods.members[2]);
    pods.members[2].service = other.members[0].client_url();
    start(&mut pods.members[2..]);
    assert_eq!(keys(&pods.members[2]), 3);

    pods.members.iter_mut().for_each(kill_all);
    let member = &mut pods.members[2];
    member.start();
    says(member, "has a different cluster ID than this member's data");
    assert_eq!(
        (aside(member).len(), members(&other.members[0]).len()),
        (0, 1)
    );
}

#[test]
#[ignore = "slow: a restored etcd cluster admits a member whose volume records its removal from the old one"]
fn retained_volume_of_a_removed_member_joins_the_restored_cluster() {
    let (mut pods, _leases) = stored(2, None);
    start(&mut pods.members);
    fill(&pods.members[0], "k", 3);
    let (first, second) = pods.members.split_at_mut(1);
    remove(&mut second[0], &first[0]);
    back_up(first);
    lose_volume(&mut first[0]);
    for count in [1, 2] {
        mount(&mut pods, count);
        start(&mut pods.members[count - 1..count]);
    }
    assert_eq!(keys(&pods.members[1]), 3);
}

#[test]
#[ignore = "slow: the old and the recovered etcd cluster both have a quorum, and both would admit the member"]
fn fenced_member_joins_the_recovered_cluster_although_the_old_one_has_quorum() {
    let (mut pods, leases) = stored(5, None);
    start(&mut pods.members);
    fill(&pods.members[0], "old", 2);
    back_up(&pods.members);
    pods.members.iter_mut().for_each(kill_all);
    leases.order("a-0", Some("Restore"));
    start(&mut pods.members[..1]);
    fill(&pods.members[0], "new", 3);
    kill_all(&mut pods.members[0]);
    let old = pods.members[4].client_url();
    for member in &mut pods.members[1..] {
        leases.order(&member.name, Some("Join"));
        member.service.clone_from(&old);
    }
    for member in &mut pods.members[2..] {
        // Either the Lease or the newer backup would keep the member from starting.
        (member.kubeconfig, member.server_args) = (None, Vec::new());
    }
    start(&mut pods.members[2..]);
    // Without its former ID, only the responder's Lease tells the clusters apart.
    replace_volume(&mut pods.members[1]);
    pods.members[1].start();
    says(
        &pods.members[1],
        "cannot join because the cluster does not respond",
    );
    start(&mut pods.members[..1]);
    pods.members[1].await_ready();
    assert_eq!(
        (keys(&pods.members[1]), members(&pods.members[0]).len()),
        (5, 2)
    );
}

#[test]
fn member_is_fenced_although_the_stop_request_fails() {
    let (mut pods, leases) = leased(1);
    pods.members[0].wrapper = free_ports(1)[0];
    start(&mut pods.members);
    leases.order("a-0", Some("Join"));
    pods.members[0].etcd_ended();
    says(&pods.members[0], "requesting the stop through the volume");
}

#[test]
#[ignore = "slow: etcd refuses a membership change while another member is down"]
fn blocked_join_names_the_member_that_is_down() {
    let (mut pods, _leases) = leased(5);
    start(&mut pods.members);
    kill_all(&mut pods.members[3]);
    lose_volume(&mut pods.members[4]);
    pods.members[4].start();
    says(
        &pods.members[4],
        "no response from a-3; start that member, or, if it is lost, run kubectl druid replace",
    );
    start(&mut pods.members[3..4]);
    says(&pods.members[4], "joined as a learner");
    pods.members[4].await_ready();
}
