//! Tests of the pod settings that all Jobs share.

use super::*;

/// Returns the pod templates of the compaction, the image check and the volume check.
fn job_pods(changes: &[(&str, Value)]) -> [Value; 3] {
    let [members, compaction, _] = pod_templates(changes);
    let members = serde_json::from_value(members).unwrap();
    let identity = spec(changes).identity;
    let images = image_check_job(&identity, 0, None, &members);
    let volume = volume_check_job(&identity, &<_>::default(), None, &members);
    [
        compaction,
        json!(images.spec.unwrap().template),
        json!(volume.spec.unwrap().template),
    ]
}

#[test]
fn every_job_has_the_identity_and_the_nodes_of_the_members() {
    let pool = json!([{ "matchExpressions": [{ "key": "pool", "operator": "Exists" }] }]);
    let affinity = json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": pool } } });
    let tolerations = json!([{ "key": "pool", "operator": "Exists" }]);

    for pod in job_pods(&[
        ("/spec/labels/team", json!("db")),
        ("/spec/annotations/mesh", json!("off")),
        ("/spec/priorityClassName", json!("high")),
        ("/spec/schedulingConstraints/affinity", affinity.clone()),
        (
            "/spec/schedulingConstraints/tolerations",
            tolerations.clone(),
        ),
    ]) {
        let labels = &pod["metadata"]["labels"];
        assert_eq!(labels["team"], "db");
        assert!(labels[names::NAME].is_string());
        assert_ne!(labels[names::COMPONENT], "etcd-statefulset");
        assert_eq!(pod["metadata"]["annotations"]["mesh"], "off");
        assert_eq!(pod["spec"]["serviceAccountName"], "main");
        assert_eq!(pod["spec"]["affinity"], affinity);
        assert_eq!(pod["spec"]["tolerations"], tolerations);
        assert!(pod["spec"]["priorityClassName"].is_null());
        assert!(pod["spec"]["readinessGates"].is_array());
    }
}

#[test]
fn no_job_matches_a_rule_that_keeps_the_members_apart() {
    let exists = json!({ "matchExpressions": [{ "key": "app", "operator": "Exists" }] });
    for (selector, key, keeps_key) in [
        (
            json!({ "matchLabels": { "app": "main", "team": "db" } }),
            "app",
            true,
        ),
        (
            json!({ "matchLabels": { names::PART_OF: "main" } }),
            names::PART_OF,
            true,
        ),
        (exists, "app", false),
    ] {
        let term = json!({ "topologyKey": "zone", "labelSelector": selector });
        let anti_affinity = json!({ "requiredDuringSchedulingIgnoredDuringExecution": [term] });
        let spread = json!({ "topologyKey": "zone", "labelSelector": selector, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule" });

        for constraints in [
            json!({ "affinity": { "podAntiAffinity": anti_affinity } }),
            json!({ "topologySpreadConstraints": [spread] }),
        ] {
            for pod in job_pods(&[
                ("/spec/labels", json!({ "app": "main", "team": "db" })),
                ("/spec/schedulingConstraints", constraints),
            ]) {
                let labels = &pod["metadata"]["labels"];
                assert_ne!(labels[key], "main", "{selector}");
                assert_eq!(labels[key].is_string(), keeps_key, "{selector}");
                assert_eq!(labels["team"], "db");
                assert!(pod["spec"]["affinity"].is_null());
                assert!(pod["spec"]["topologySpreadConstraints"].is_null());
            }
        }
    }
}

#[test]
fn a_job_has_no_annotation_for_a_container_that_it_lacks() {
    let key = "container.apparmor.security.beta.kubernetes.io/etcd";
    let pods = job_pods(&[("/spec/annotations", json!({ key: "runtime/default" }))]);
    let is_annotated = pods.map(|pod| pod["metadata"]["annotations"][key].is_string());
    assert_eq!(is_annotated, [false, true, true]);
}
