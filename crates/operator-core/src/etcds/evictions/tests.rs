//! Tests for `etcds::evictions`.

use serde_json::from_value;

use super::*;

const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

fn ready_pod(metadata: &Value) -> Pod {
    let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
    from_value(json!({ "metadata": metadata, "status": status })).unwrap()
}

#[test]
fn a_pod_that_is_terminating_recreated_or_gone_counts_as_evicted() {
    let pod = ready_pod(&json!({ "uid": "1" }));
    let terminating = ready_pod(&json!({ "uid": "1", "deletionTimestamp": NOW.to_string() }));
    let recreated = ready_pod(&json!({ "uid": "2" }));
    let observed = [("main-0".to_owned(), pod.clone())].into();
    let evicted =
        |current: &[Pod]| evicted_pod(&observed, &PodDisruptionBudget::default(), current, NOW);

    assert_eq!(evicted(&[pod]), None);
    assert_eq!(evicted(&[terminating]), Some("main-0"));
    assert_eq!(evicted(&[recreated]), Some("main-0"));
    assert_eq!(evicted(&[]), Some("main-0"));
}

#[test]
fn an_unready_pod_counts_as_evicted_only_if_its_etcd_was_ready() {
    for (is_etcd_ready, expected) in [(true, Some("main-0")), (false, None)] {
        let etcd = json!({ "name": "etcd", "ready": is_etcd_ready });
        let pod = from_value(json!({ "status": { "containerStatuses": [etcd] } })).unwrap();
        let observed = [("main-0".to_owned(), pod)].into();

        let budget = PodDisruptionBudget::default();
        assert_eq!(evicted_pod(&observed, &budget, &[], NOW), expected);
    }
}

#[test]
fn a_granted_eviction_counts_until_it_expires() {
    let current = [ready_pod(&json!({ "uid": "1" }))];
    let observed = [("main-0".to_owned(), current[0].clone())].into();
    let status = json!({ "disruptedPods": { "main-0": NOW.to_string() } });
    let budget = from_value(json!({ "status": status })).unwrap();
    let evicted = |now| evicted_pod(&observed, &budget, &current, now);

    assert_eq!(evicted(NOW), Some("main-0"));
    assert_eq!(evicted(NOW + DELETION_TIMEOUT), None);
}

#[test]
fn a_new_blocker_changes_a_raised_budget_so_that_a_late_unblocking_conflicts() {
    let patch = blocking_patch(&PodDisruptionBudget::default(), &EvictionBlocker::Hold, 3);
    let raised = from_value(patch.unwrap()).unwrap();
    let other = EvictionBlocker::StoppingPod("main-0".to_owned());

    assert_eq!(blocking_patch(&raised, &EvictionBlocker::Hold, 3), None);
    assert!(blocking_patch(&raised, &other, 3).is_some());
}
