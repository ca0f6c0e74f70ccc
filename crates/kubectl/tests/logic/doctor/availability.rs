//! Tests which absences are problems, and which remedies they get.

use druid_kubectl::logic::doctor::{OptionalCheck, ReferencedSecret};
use druid_kubectl::logic::status::StatusReport;
use druid_operator_core::render::SecretReference;
use druid_sidecar_core::backup_report::failure_patch;
use std::time::Duration;

use super::*;

fn with_condition(kind: &str, truth: &str, reason: &str) -> Value {
    let mut etcd = etcd();
    let conditions = etcd["status"]["conditions"].as_array_mut().unwrap();
    conditions.retain(|stored| stored["type"] != kind);
    conditions.push(condition(kind, truth, reason, ""));
    etcd
}

fn reconciling() -> Value {
    with_condition("Reconciling", "True", "Progressing")
}

/// Returns a pod that has started `age` seconds ago, and has been unready for `unready_for` seconds.
fn unready(ordinal: usize, age: i64, unready_for: i64) -> Value {
    let mut pod = pod(ordinal);
    pod["status"] = json!({ "startTime": ago(age), "conditions": [
        { "type": "Ready", "status": "False", "lastTransitionTime": ago(unready_for) },
    ] });
    pod
}

fn killed(ordinal: usize, container: &str, reason: &str) -> Value {
    let mut pod = unready(ordinal, 20, 20);
    let etcd =
        json!({ "name": "etcd", "ready": true, "restartCount": 0, "image": "", "imageID": "" });
    let failed = json!({
        "name": container, "ready": false, "restartCount": 3, "image": "", "imageID": "",
        "state": { "waiting": { "reason": "CrashLoopBackOff" } },
        "lastState": { "terminated": { "exitCode": 137, "reason": reason } },
    });
    pod["status"]["containerStatuses"] = match container {
        "etcd" => json!([failed]),
        _ => json!([etcd, failed]),
    };
    pod
}

fn report(etcd: Value, pods: &[Value]) -> Report {
    let seen = DoctorInputs {
        etcd: etcd.into(),
        pods: found(json!(pods)),
        ..healthy()
    };
    diagnose(&seen, now())
}

fn deletes_data(report: &Report) -> bool {
    let commands = commands(report).join("\n");
    commands.contains("druid replace") || commands.contains("druid recover")
}

#[test]
fn new_pod_is_a_note_while_the_operator_works_but_a_failed_one_is_not() {
    let starting = report(reconciling(), &[pod(0), pod(1), unready(2, 5, 5)]);
    assert_eq!(codes(&starting), ["OperationInProgress"]);
    assert_eq!(starting.verdict, OverallHealth::Healthy);

    for (etcd, last_pod) in [
        (etcd(), unready(2, 5, 5)),
        (reconciling(), unready(2, 500, 5)),
        (reconciling(), killed(2, "etcd", "Error")),
    ] {
        let failed = report(etcd, &[pod(0), pod(1), last_pod]);
        assert_eq!(codes(&failed), ["MemberDown"]);
        assert!(!deletes_data(&failed));
    }
}

#[test]
fn resumed_etcd_is_neither_healthy_nor_a_problem_until_it_serves() {
    let mut etcd = reconciling();
    etcd["status"]["conditions"][3] = condition("Ready", "True", "NotChecked", "");
    let seen = DoctorInputs {
        etcd: etcd.into(),
        pods: found(json!([unready(0, 5, 5)])),
        leases: found(leases([9000; 3], 9000)),
        ..healthy()
    };

    let report = diagnose(&seen, now());
    assert_eq!(codes(&report), ["OperationInProgress"]);
    assert_eq!(report.verdict, OverallHealth::Unknown);
    goldens("resuming", &report);
}

#[test]
fn new_etcd_with_the_default_status_has_lost_no_quorum() {
    let mut etcd = etcd();
    etcd["metadata"]["creationTimestamp"] = json!(ago(7));
    etcd["status"] = json!({ "conditions": [druid_api::conditions::awaiting_operator()] });
    let seen = DoctorInputs {
        etcd: etcd.into(),
        pods: found(json!([
            unready(0, 5, 5),
            unready(1, 5, 5),
            unready(2, 5, 5)
        ])),
        leases: found(json!([])),
        ..healthy()
    };

    let report = diagnose(&seen, now());
    assert_eq!(
        report.verdict,
        OverallHealth::Unknown,
        "{:?}",
        codes(&report)
    );
    assert!(!deletes_data(&report));
}

#[test]
fn etcd_is_not_healthy_before_the_operator_has_seen_its_resumption() {
    let mut etcd = etcd();
    etcd["status"]["observedSpec"] = etcd["spec"].clone();
    etcd["status"]["observedSpec"]["replicas"] = json!(0);
    etcd["metadata"]["generation"] = json!(4);

    assert_eq!(report(etcd, &[]).verdict, OverallHealth::Unknown);
}

#[test]
fn new_pods_are_no_reason_to_wait_during_a_quorum_loss() {
    let seen = DoctorInputs {
        etcd: reconciling().into(),
        pods: found(json!([
            unready(0, 500, 60),
            unready(1, 5, 5),
            unready(2, 5, 5)
        ])),
        leases: found(leases([9000; 3], 10)),
        ..healthy()
    };
    assert_eq!(codes(&diagnose(&seen, now())), ["QuorumLost"]);
}

#[test]
fn hold_of_a_running_recovery_is_no_start_problem() {
    let mut etcd = etcd();
    let message = "At least one member is not ready: main-2: this member is on hold";
    etcd["status"]["conditions"][0] =
        condition("AllMembersReady", "False", "NotAllMembersReady", message);

    // The member has just started to serve, and the status does not show that yet.
    let seen = DoctorInputs {
        etcd: etcd.into(),
        tasks: recovery("InProgress"),
        ..healthy()
    };
    assert!(!codes(&diagnose(&seen, now())).contains(&"MemberNotStarted"));
}

#[test]
fn oom_kill_is_named_with_the_limit_to_raise() {
    for (container, code, field) in [
        ("etcd", "MemberDown", "spec.etcd.resources"),
        ("backup-restore", "PodNotReady", "spec.backup.resources"),
    ] {
        let report = report(etcd(), &[pod(0), killed(1, container, "OOMKilled"), pod(2)]);

        assert_eq!(codes(&report), [code]);
        assert!(report.findings[0].what.contains("OOMKilled"));
        let action = first_action(&report);
        assert!(
            action.ends_with(&format!("({field}): kubectl edit etcd main -n shoot")),
            "{action}"
        );
        assert!(!deletes_data(&report));
    }
}

#[test]
fn service_without_an_endpoint_is_critical_although_etcd_has_a_quorum() {
    let report = report(
        etcd(),
        &[0, 1, 2].map(|at| killed(at, "backup-restore", "Error")),
    );

    assert_eq!(codes(&report)[0], "NoPodReady");
    assert_eq!(report.findings[0].severity, Severity::Critical);
    assert!(!deletes_data(&report));
    goldens("sidecars-down", &report);
}

#[test]
fn pending_pods_serve_nobody_although_the_status_and_the_leases_are_recent() {
    let report = report(etcd(), &[0, 1, 2].map(unscheduled));
    assert_eq!(codes(&report), ["QuorumLost"]);
}

#[test]
fn data_is_deleted_only_if_its_node_is_unavailable() {
    assert!(deletes_data(&report(
        etcd(),
        &[pod(0), pod(1), unscheduled(2)]
    )));
    assert!(deletes_data(&report(
        etcd(),
        &[pod(0), crashing(1), unscheduled(2)]
    )));
    assert!(!deletes_data(&report(
        etcd(),
        &[pod(0), crashing(1), crashing(2)]
    )));
}

#[test]
fn lost_nodes_are_tainted_before_the_recovery() {
    let on_lost_node = |ordinal| {
        let mut pod = pod(ordinal);
        pod["spec"]["nodeName"] = json!(format!("node-{ordinal}"));
        pod["status"]["conditions"] = json!([
            { "type": "Ready", "status": "False" },
            { "type": "ContainersReady", "status": "True" },
        ]);
        pod
    };
    let taint =
        "kubectl taint node node-1 node-2 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";

    let lost = report(etcd(), &[pod(0), on_lost_node(1), on_lost_node(2)]);
    let steps = commands(&lost);
    let next = steps.iter().skip_while(|step| **step != taint).nth(1);
    assert!(
        next.is_some_and(|step| step.contains("--allow-data-loss")),
        "{steps:?}"
    );

    let released = report(etcd(), &[pod(0), unscheduled(1), unscheduled(2)]);
    assert!(deletes_data(&released));
    assert!(
        !commands(&released)
            .iter()
            .any(|step| step.contains("taint"))
    );
}

#[test]
fn no_recovery_is_advised_if_the_tasks_are_unreadable() {
    let mut seen = quorumless();
    seen.tasks = Lookup::Unknown("forbidden".to_owned());
    assert!(!deletes_data(&diagnose(&seen, now())));
}

#[test]
fn hung_sidecar_is_named_before_the_old_backup() {
    let seen = DoctorInputs {
        leases: found(leases([70, 5, 8], 1000)),
        unasked: [(name(0), "no response within 8 s".to_owned())].into(),
        ..healthy()
    };

    let report = diagnose(&seen, now());
    assert_eq!(codes(&report), ["SidecarUnresponsive", "BackupOld"]);
    assert_eq!(commands(&report)[1], "kubectl delete pod main-0 -n shoot");
}

#[test]
fn hung_sidecar_is_named_before_its_lease_expires() {
    for (ages, is_named) in [
        ([25, 5, 8], false),
        ([35, 5, 8], true),
        // This machine's clock is ahead.
        ([35, 36, 38], false),
    ] {
        let seen = DoctorInputs {
            leases: found(leases(ages, 41)),
            unasked: [(name(0), "no response within 8 s".to_owned())].into(),
            ..healthy()
        };

        let report = diagnose(&seen, now());
        let codes = codes(&report);
        assert_eq!(codes.contains(&"SidecarUnresponsive"), is_named, "{ages:?}");
    }
}

#[test]
fn long_heartbeat_interval_is_no_sign_of_a_hung_sidecar() {
    let mut etcd = etcd();
    etcd["spec"]["etcd"]["heartbeatDuration"] = json!("40s");
    let seen = DoctorInputs {
        etcd: etcd.into(),
        leases: found(leases([35, 5, 8], 41)),
        unasked: [(name(0), "no response within 8 s".to_owned())].into(),
        ..healthy()
    };

    assert!(!codes(&diagnose(&seen, now())).contains(&"SidecarUnresponsive"));
}

#[test]
fn lasting_store_failure_is_a_problem_although_the_snapshot_leases_are_recent() {
    for (seconds, expected) in [(5, vec![]), (60, vec!["BackupOld"])] {
        let mut leases = leases([3, 5, 8], 41);
        let failure = ("the bucket does not exist", Duration::from_secs(seconds));
        json_patch::merge(&mut leases[0], &failure_patch(Some(failure)));

        let seen = DoctorInputs {
            leases: found(leases),
            ..healthy()
        };
        assert_eq!(codes(&diagnose(&seen, now())), expected);
    }
}

#[test]
fn listing_outranks_the_snapshot_leases() {
    let mut seen = healthy();
    seen.catalog = Ok(overview::catalog(&[], Detail::Summary));
    assert_eq!(codes(&diagnose(&seen, now())), ["BackupNotRestorable"]);

    seen.catalog = Ok(Catalog {
        undecryptable: 3,
        ..overview::intact()
    });
    assert_eq!(codes(&diagnose(&seen, now())), ["BackupKeyMissing"]);
}

#[test]
fn deleted_key_secret_is_reported_with_the_need_for_the_same_key() {
    for (is_terminating, code) in [
        (Lookup::Found(true), "SecretTerminating"),
        (Lookup::Missing, "SecretMissing"),
    ] {
        let mut seen = healthy();
        seen.secrets = vec![ReferencedSecret {
            reference: SecretReference {
                field: "spec.backup.encryption.secretRef.name",
                name: "key".to_owned(),
            },
            is_terminating,
        }];

        let report = diagnose(&seen, now());
        assert_eq!(codes(&report), [code]);
        assert!(report.findings[0].what.contains("cannot be decrypted"));
    }
}

#[test]
fn forbidden_optional_check_is_shown_as_skipped() {
    let seen = DoctorInputs {
        election_leases: Lookup::Unknown("forbidden".to_owned()),
        forbidden: vec![OptionalCheck::Operator],
        ..healthy()
    };

    let report = diagnose(&seen, now());
    assert_eq!(report.verdict, OverallHealth::Healthy);
    let text = report.text(now(), Colours::Off);
    assert!(text.contains("Skipped optional checks"), "{text}");
}

#[test]
fn released_election_lease_shows_a_stopped_operator() {
    for (age, expected) in [(30, vec![]), (31, vec!["OperatorDown"])] {
        let seen = DoctorInputs {
            election_leases: found(json!([lease("druid-leader-election", "", age)])),
            ..healthy()
        };
        assert_eq!(codes(&diagnose(&seen, now())), expected);
    }
}

#[test]
fn refused_spec_is_reported_and_the_spec_in_effect_is_checked() {
    let mut etcd = etcd();
    etcd["spec"]["etcd"] = json!({});
    etcd["spec"]["backup"]["tls"] = Value::Null;
    let mut applied = etcd["spec"].clone();
    applied["tls"] = json!({ "managed": true });
    etcd["status"]["observedSpec"] = applied;
    etcd["metadata"]["generation"] = json!(4);

    let report = report(etcd, &[0, 1, 2].map(pod));
    assert_eq!(codes(&report), ["SpecProblem"]);
}

#[test]
fn quorum_loss_during_a_move_names_the_other_etcd_and_the_recovery_without_it() {
    let all_unready = [0, 1, 2].map(|ordinal| unready(ordinal, 500, 60));
    for reason in ["MoveSource", "MoveTarget"] {
        let seen = DoctorInputs {
            etcd: with_condition("ClusterShared", "True", reason).into(),
            pods: found(json!(all_unready)),
            leases: found(leases([9000; 3], 10)),
            ..healthy()
        };
        let report = diagnose(&seen, now());

        let lost = &report.findings[0];
        assert_eq!(lost.code, "QuorumLost");
        assert!(lost.what.contains("both Etcds") && !lost.what.contains("of 3"));
        let mut recoveries = commands(&report);
        recoveries.retain(|command| command.contains("druid recover"));
        assert!(matches!(recoveries[..], [only] if only.contains("--abandon-other-etcd")));
    }
}

#[test]
fn move_is_a_note_and_no_failure_tolerance_is_claimed_during_it() {
    let moving = || with_condition("ClusterShared", "True", "MoveSource");
    let intact = report(moving(), &[pod(0), pod(1), pod(2)]);
    assert_eq!(codes(&intact), ["ClusterShared"]);
    assert_eq!(intact.verdict, OverallHealth::Healthy);

    let degraded = report(moving(), &[pod(0), pod(1), killed(2, "etcd", "Error")]);
    assert_eq!(codes(&degraded), ["MemberDown", "ClusterShared"]);
    assert!(!degraded.findings[0].what.contains("tolerate"));
}

#[test]
fn empty_store_of_a_move_target_points_to_the_source() {
    let mut seen = healthy();
    seen.etcd = with_condition("ClusterShared", "True", "MoveTarget").into();
    seen.leases = Lookup::Missing;
    seen.catalog = Ok(Catalog {
        blocker: Some("no snapshots found".to_owned()),
        timelines: Vec::new(),
        ..overview::intact()
    });

    seen.access = Lookup::Found(Access {
        sees_other_buckets: Some(true),
        ..Access::default()
    });

    let report = diagnose(&seen, now());
    assert!(codes(&report).contains(&"StoreCredentialsWide"));
    let mut gaps = report.unknown.iter();
    assert!(gaps.any(|gap| gap.what == "the backups of the move's source"));

    let blocker = StatusReport::new(&seen, now()).backups.blocker.unwrap();
    assert!(blocker.starts_with("during a move"), "{blocker}");
}

#[test]
fn retired_etcd_is_not_described_as_hibernated() {
    let mut etcd = with_condition("ClusterShared", "False", "Retired");
    etcd["spec"]["replicas"] = json!(0);
    let seen = DoctorInputs {
        etcd: etcd.into(),
        pods: found(json!([])),
        ..healthy()
    };

    let doctor = diagnose(&seen, now()).text(now(), Colours::Off);
    let status = StatusReport::new(&seen, now()).text(now(), Colours::Off);
    for text in [doctor.to_string(), status.to_string()] {
        assert!(
            text.contains("is retired") && !text.contains("hibernated"),
            "{text}"
        );
    }
}

#[test]
fn member_that_a_recovery_has_skipped_is_no_voter() {
    let mut state = live();
    state
        .members
        .insert(name(2), Answer::Silent("timeout".to_owned()));
    if let Answered::Known(listed) = &mut state.membership {
        listed.retain(|entry| entry.name != name(2));
    }
    let seen = DoctorInputs {
        live: Some(state),
        pods: found(json!([pod(0), pod(1), unscheduled(2)])),
        ..healthy()
    };

    let role = &diagnose(&seen, now()).members[2].role;
    assert_eq!(
        *role,
        Answered::Unknown("not in the member list".to_owned())
    );
}

#[test]
fn reconcile_that_waits_for_a_move_explains_no_outage_of_the_source() {
    let mut etcd = reconciling();
    let conditions = etcd["status"]["conditions"].as_array_mut().unwrap();
    conditions.push(condition("ClusterShared", "True", "MoveSource", ""));

    let report = report(etcd, &[0, 1, 2].map(|ordinal| unready(ordinal, 500, 500)));
    assert_eq!(report.verdict, OverallHealth::Action);
    assert!(!codes(&report).contains(&"OperationInProgress"));
}

#[test]
fn event_of_an_ended_start_problem_is_not_listed_for_a_later_absence() {
    for (cause, is_listed) in [(": main-2: this member has no data", true), ("", false)] {
        let mut etcd = etcd();
        let message = format!("At least one member is not ready{cause}");
        etcd["status"]["conditions"][0] =
            condition("AllMembersReady", "False", "NotAllMembersReady", &message);
        let seen = DoctorInputs {
            etcd: etcd.into(),
            pods: found(json!([pod(0), pod(1), killed(2, "etcd", "OOMKilled")])),
            events: found(json!([{
                "metadata": {}, "type": "Warning", "reason": "MemberNotStarted", "message": "earlier advice",
                "involvedObject": { "kind": "Etcd", "name": "main" }, "lastTimestamp": ago(600),
            }])),
            ..healthy()
        };

        let report = json!(diagnose(&seen, now())).to_string();
        assert_eq!(report.contains("earlier advice"), is_listed, "{cause}");
    }
}

#[test]
fn secret_is_not_missing_while_the_operator_creates_a_new_etcd() {
    let bootstrapping = json!({ "bootstrap": { "phase": "Restoring" } });
    for (age, status, is_reported) in [
        (1, Value::Null, false),
        (1, bootstrapping.clone(), false),
        (600, bootstrapping, true),
        (1, etcd()["status"].clone(), true),
    ] {
        let mut etcd = etcd();
        etcd["metadata"]["creationTimestamp"] = json!(ago(age));
        etcd["status"] = status;
        let seen = DoctorInputs {
            etcd: etcd.into(),
            secrets: vec![ReferencedSecret {
                reference: SecretReference {
                    field: "spec.etcd.peerUrlTls.serverTLSSecretRef.name",
                    name: "main-peer-tls".to_owned(),
                },
                is_terminating: Lookup::Missing,
            }],
            ..healthy()
        };

        let report = diagnose(&seen, now());
        assert_eq!(
            codes(&report).contains(&"SecretMissing"),
            is_reported,
            "{age}"
        );
    }
}
