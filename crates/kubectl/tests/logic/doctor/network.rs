//! Tests the findings about blocked connections.

use druid_sidecar_core::links::heartbeat_patch;

use super::*;

/// Returns responses in which the followers reach only the leader, or everybody.
fn responses(are_followers_connected: bool) -> ClusterState {
    let mut live = live();
    for answer in live.members.values_mut() {
        if let Answer::Status(status) = answer {
            let reaches_all = are_followers_connected || status.id == status.leader;
            let last_peer = if reaches_all { 3 } else { 1 };
            status.active_peers = Some((1..=last_peer).map(MemberId).collect());
        }
    }
    live
}

#[test]
fn broken_link_is_named_although_all_members_serve() {
    let seen = DoctorInputs {
        live: Some(responses(false)),
        ..healthy()
    };
    let report = diagnose(&seen, now());

    assert_eq!(codes(&report), ["LinkDown"]);
    assert_eq!(report.verdict, OverallHealth::Action);
    let json = json!(report).to_string();
    assert!(json.contains("main-1 and main-2 cannot reach each other"));
}

#[test]
fn broken_link_needs_no_action_while_a_pod_is_new() {
    for (ready_for, code, verdict) in [
        (44, "LinkSettling", OverallHealth::Healthy),
        (45, "LinkDown", OverallHealth::Action),
    ] {
        let mut replaced = pod(2);
        replaced["status"]["conditions"][0]["lastTransitionTime"] = json!(ago(ready_for));
        let seen = DoctorInputs {
            pods: found(json!([pod(0), pod(1), replaced])),
            live: Some(responses(false)),
            ..healthy()
        };

        let report = diagnose(&seen, now());
        assert_eq!((codes(&report), report.verdict), (vec![code], verdict));
    }
}

#[test]
fn new_pod_of_a_third_member_explains_no_broken_link() {
    let mut flapping = pod(0);
    flapping["status"]["conditions"][0]["lastTransitionTime"] = json!(ago(5));
    let seen = DoctorInputs {
        pods: found(json!([flapping, pod(1), pod(2)])),
        live: Some(responses(false)),
        ..healthy()
    };

    assert_eq!(codes(&diagnose(&seen, now())), ["LinkDown"]);
}

#[test]
fn new_pod_of_a_job_explains_no_broken_link() {
    let mut job = pod(3);
    job["metadata"]["name"] = json!("main-compactor-x");
    job["status"]["conditions"][0]["lastTransitionTime"] = json!(ago(5));
    let seen = DoctorInputs {
        pods: found(json!([pod(0), pod(1), pod(2), job])),
        live: Some(responses(false)),
        ..healthy()
    };

    assert_eq!(codes(&diagnose(&seen, now())), ["LinkDown"]);
}

#[test]
fn sidecars_reveal_a_broken_link_that_etcd_has_not_noticed() {
    let mut leases = leases([3, 5, 8], 41);
    for (lease, id) in leases.as_array_mut().unwrap().iter_mut().zip(1..=3) {
        lease["spec"]["holderIdentity"] = json!(format!("{id}:1:Member"));
    }
    annotate(&mut leases[1], &heartbeat_patch(&[MemberId(3)].into()));
    let seen = |leases: &Value| DoctorInputs {
        live: Some(responses(true)),
        leases: found(leases.clone()),
        ..healthy()
    };
    assert!(codes(&diagnose(&seen(&leases), now())).is_empty());

    annotate(&mut leases[2], &heartbeat_patch(&[MemberId(2)].into()));
    assert_eq!(codes(&diagnose(&seen(&leases), now())), ["LinkDown"]);
}

#[test]
fn condition_counts_only_without_complete_responses() {
    let mut etcd = etcd();
    let conditions = etcd["status"]["conditions"].as_array_mut().unwrap();
    let mut condition = conditions[0].clone();
    condition["type"] = json!("MembersConnected");
    condition["status"] = json!("False");
    conditions.push(condition);

    for (live, is_found) in [
        (None, true),
        (Some(live()), true),
        (Some(responses(true)), false),
    ] {
        let seen = DoctorInputs {
            etcd: EtcdObject::from(etcd.clone()),
            live,
            ..healthy()
        };
        let report = diagnose(&seen, now());
        assert_eq!(codes(&report).contains(&"LinkDown"), is_found);
    }
}

#[test]
fn sidecar_without_access_to_the_api_server_is_named() {
    let seen = DoctorInputs {
        api_server_errors: [(name(1), "no response within 10s".to_owned())].into(),
        ..healthy()
    };
    let report = diagnose(&seen, now());

    assert_eq!(codes(&report), ["APIServerUnreachable"]);
    let json = json!(report).to_string();
    assert!(json.contains("main-1 cannot reach the API server"));
}

/// Returns responses in which these members have no leader.
fn cut_off(members: &[u64]) -> DoctorInputs {
    let mut live = responses(true);
    for answer in live.members.values_mut() {
        if let Answer::Status(status) = answer
            && members.contains(&status.id.0)
        {
            status.leader = MemberId::NONE;
        }
    }
    if members.len() > 1 {
        live.membership = Answered::Unknown("no leader".to_owned());
    }
    DoctorInputs {
        live: Some(live),
        ..healthy()
    }
}

#[test]
fn member_without_a_leader_points_to_the_network_first() {
    let report = diagnose(&cut_off(&[3]), now());

    assert_eq!(codes(&report), ["MemberDown"]);
    let json = json!(report).to_string();
    assert!(json.find("reach the leader").unwrap() < json.find("delete pod").unwrap());
}

#[test]
fn election_blames_no_member_and_is_not_healthy() {
    let report = diagnose(&cut_off(&[1, 2, 3]), now());

    assert!(codes(&report).is_empty(), "{:?}", codes(&report));
    assert_eq!(report.verdict, OverallHealth::Unknown);
}

#[test]
fn scale_in_that_waits_for_a_link_says_so() {
    let mut etcd = etcd();
    etcd["metadata"]["generation"] = json!(99);
    let conditions = etcd["status"]["conditions"].as_array_mut().unwrap();
    let mut condition = conditions[0].clone();
    condition["type"] = json!("ScaleOperationComplete");
    condition["status"] = json!("False");
    condition["message"] = json!("main-1 and main-2 cannot reach each other");
    conditions.push(condition);

    let seen = DoctorInputs {
        etcd: EtcdObject::from(etcd),
        ..healthy()
    };
    let report = diagnose(&seen, now());
    assert_eq!(codes(&report), ["OperatorWaiting"]);
    assert!(
        json!(report)
            .to_string()
            .contains("cannot reach each other")
    );
}
