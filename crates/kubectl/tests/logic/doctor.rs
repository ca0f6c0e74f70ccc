//! Tests the report of `kubectl druid doctor` for each cluster state. `UPDATE_EXPECT=1` rewrites the golden files.
#![allow(clippy::unwrap_used, reason = "a test that cannot read fails")]

mod availability;
mod corruption;
mod network;
mod overview;
mod volumes;

use std::collections::BTreeMap;

use druid_backup_core::access::Access;
use druid_backup_core::catalog::{Catalog, Detail};
use druid_kubectl::logic::doctor::{
    Certificate, DoctorInputs, Finding, OverallHealth, Report, diagnose,
};
use druid_kubectl::logic::{Colours, EtcdObject};
use druid_operator_core::status::Lookup;
use druid_sidecar_core::corruption::{CorruptData, Repair};
use druid_sidecar_core::data_loss::LossReport;
use druid_sidecar_core::initialize::LocalData;
use druid_sidecar_core::initialize::Wait;
use druid_sidecar_core::lease::annotate;
use druid_sidecar_core::recovery::{INSTRUCTION, Instruction, Order, OrderProgress, REPORT};
use druid_sidecar_core::replaced_objects::Mismatch;
use druid_upgrade::etcd::cluster::{
    Alarm, AlarmKind, Answer, Answered, ClusterState, Listed, Status,
};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::problem::Severity;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

fn now() -> Timestamp {
    "2026-11-24T03:00:30Z".parse().unwrap()
}

fn ago(seconds: i64) -> Timestamp {
    now() - SignedDuration::from_secs(seconds)
}

fn golden(name: &str, text: &str) {
    let path = format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    expect_test::expect_file![path].assert_eq(text);
}

/// Compares the text and JSON output of a report with the golden files.
fn goldens(name: &str, report: &Report) {
    golden(
        &format!("doctor-{name}.txt"),
        &report.text(now(), Colours::Off),
    );
    let json = serde_json::to_string_pretty(report).unwrap() + "\n";
    golden(&format!("doctor-{name}.json"), &json);
}

fn condition(kind: &str, status: &str, reason: &str, message: &str) -> Value {
    json!({
        "type": kind, "status": status, "reason": reason, "message": message,
        "lastTransitionTime": "2026-11-24T02:48:00Z", "lastUpdateTime": "2026-11-24T02:48:00Z",
    })
}

fn tls(name: &str) -> Value {
    json!({
        "tlsCASecretRef": { "name": format!("{name}-ca") },
        "serverTLSSecretRef": { "name": format!("{name}-server") },
        "clientTLSSecretRef": { "name": format!("{name}-client") },
    })
}

fn etcd() -> Value {
    let member = |at: usize, role| {
        json!({
            "name": format!("main-{at}"), "id": "1", "role": role, "status": "Ready",
            "reason": "LeaseSucceeded", "lastTransitionTime": "2026-11-24T01:00:00Z",
        })
    };
    json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
        "metadata": { "name": "main", "namespace": "shoot", "uid": "u", "generation": 3 },
        "spec": {
            "labels": { "a": "b" }, "replicas": 3,
            "etcd": { "quota": "8Gi", "clientUrlTls": tls("client"), "peerUrlTls": tls("peer") },
            "backup": { "tls": tls("sidecar"), "deltaSnapshotPeriod": "5m", "store": {
                "prefix": "shoot--main", "provider": "S3", "container": "backups",
                "secretRef": { "name": "s3" },
            } },
        },
        "status": {
            "observedGeneration": 3, "ready": true, "readyReplicas": 3,
            "conditions": [
                condition("AllMembersReady", "True", "AllMembersReady", "All members are ready"),
                condition("BackupReady", "True", "BackupSucceeded", "Snapshot backup succeeded"),
                condition("ClusterIDMismatch", "False", "ClusterIDMatch", "They are the same"),
                condition("Ready", "True", "Quorate", "The majority of ETCD members is ready"),
            ],
            "members": [member(0, "Leader"), member(1, "Member"), member(2, "Member")],
        },
    })
}

fn pod(at: usize) -> Value {
    json!({
        "metadata": { "name": format!("main-{at}") },
        "spec": { "containers": [{ "name": "etcd", "image": "x/etcd-wrapper:v0.8.0" }] },
        "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
    })
}

fn crashing(at: usize) -> Value {
    let mut pod = pod(at);
    pod["status"] = json!({
        "conditions": [{ "type": "Ready", "status": "False" }],
        "containerStatuses": [{
            "name": "etcd", "ready": false, "restartCount": 12, "image": "", "imageID": "",
            "state": { "waiting": { "reason": "CrashLoopBackOff" } },
        }],
    });
    pod
}

fn unscheduled(at: usize) -> Value {
    let mut pod = pod(at);
    pod["metadata"]["creationTimestamp"] = json!(ago(600));
    pod["status"] = json!({ "phase": "Pending", "conditions": [{
        "type": "PodScheduled", "status": "False",
        "message": "0/3 nodes are available: 1 had volume node affinity conflict",
    }] });
    pod
}

fn lease(name: &str, holder: &str, seconds: i64) -> Value {
    let renewed = ago(seconds).strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string();
    json!({
        "metadata": { "name": name },
        "spec": { "holderIdentity": holder, "renewTime": renewed },
    })
}

fn leases(seconds: [i64; 3], backup: i64) -> Value {
    let member = |at: usize| {
        let role = if at == 0 { "Leader" } else { "Member" };
        lease(
            &format!("main-{at}"),
            &format!("{}:1:{role}", at + 1),
            seconds[at],
        )
    };
    json!([
        member(0),
        member(1),
        member(2),
        lease("main-full-snap", "104000", 21_600),
        lease("main-delta-snap", "104988", backup),
    ])
}

fn task(name: &str, seconds: i64, config: &Value, status: &Value) -> Value {
    json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdOpsTask",
        "metadata": {
            "name": name, "namespace": "shoot", "creationTimestamp": ago(seconds).to_string(),
        },
        "spec": { "config": config, "etcdName": "main" }, "status": status,
    })
}

fn state(word: &str, says: &str) -> Value {
    json!({ "state": word, "lastOperation": {
        "type": "Execution", "state": "InProgress", "description": says, "runID": "r",
        "lastUpdateTime": "2026-11-24T02:50:00Z",
    } })
}

fn snapshot() -> Value {
    json!({ "onDemandSnapshot": { "type": "full" } })
}

fn defrag() -> Value {
    json!({ "onDemandMaintenance": { "etcdDefragmentation": true } })
}

fn found<T: serde::de::DeserializeOwned>(value: Value) -> Lookup<T> {
    Lookup::Found(serde_json::from_value(value).unwrap())
}

fn certificate(secret: &str, key: &str, expires: Timestamp) -> Certificate {
    Certificate {
        secret: secret.to_owned(),
        key: key.to_owned(),
        expires: Lookup::Found(Some(expires)),
        unusable: None,
    }
}

fn healthy() -> DoctorInputs {
    DoctorInputs {
        etcd: EtcdObject::from(etcd()),
        pods: found(json!([pod(0), pod(1), pod(2)])),
        pvcs: Lookup::Missing,
        leases: found(leases([3, 5, 8], 41)),
        certificates: vec![
            certificate("main-ca", "ca.crt", ago(-31_536_000)),
            certificate("main-server", "tls.crt", ago(-7_776_000)),
        ],
        tasks: found(json!([])),
        events: found(json!([])),
        live: None,
        unasked: BTreeMap::new(),
        api_server_errors: BTreeMap::new(),
        access: Lookup::Found(Access {
            anybody_reads: Some(false),
            sees_other_buckets: Some(false),
        }),
        election_leases: found(json!([lease("druid-leader-election", "druid", 1)])),
        has_several_nodes: Lookup::Found(false),
        missing_name: Lookup::Missing,
        state_error: None,
        unreadable_tasks: BTreeMap::new(),
        catalog: Ok(overview::intact()),
        secrets: Vec::new(),
        forbidden: Vec::new(),
    }
}

const MIB: u64 = 1 << 20;

fn status(id: u64) -> Status {
    Status {
        id: MemberId(id),
        version: "3.5.27".parse().unwrap(),
        cluster_version: Some("3.5".parse().unwrap()),
        leader: MemberId(1),
        term: 7,
        raft_index: 200_000,
        raft_applied_index: 200_000,
        active_peers: None,
        revision: 105_000,
        db_size: 1400 * MIB,
        db_size_in_use: 1190 * MIB,
        quota: Some(8192 * MIB),
        storage_version: None,
        downgrade: None,
        learner: false,
        ready: Ok(()),
        errors: Vec::new(),
    }
}

fn name(at: u64) -> MemberName {
    MemberName(format!("main-{at}"))
}

fn live() -> ClusterState {
    let listed = |at: u64| Listed {
        id: MemberId(at + 1),
        name: name(at),
        learner: false,
    };
    ClusterState {
        members: (0..3)
            .map(|at| (name(at), Answer::Status(status(at + 1))))
            .collect(),
        membership: Answered::Known((0..3).map(listed).collect()),
        alarms: Answered::Known(Vec::new()),
        has_new_pod: false,
    }
}

/// Returns the status of a member without a leader.
fn alone() -> Status {
    Status {
        leader: MemberId::NONE,
        ready: Err("no leader".to_owned()),
        ..status(1)
    }
}

fn codes(report: &Report) -> Vec<&str> {
    report.findings.iter().map(|it| it.code).collect()
}

fn halted() -> DoctorInputs {
    let mut seen = healthy();
    let mut object = etcd();
    let member = |at: usize, version, phase| {
        json!({
            "name": format!("main-{at}"), "version": version, "phase": phase,
        })
    };
    object["status"]["upgrade"] = json!({
        "from": "3.4.34", "to": "3.5.27", "direction": "Upgrade", "phase": "RolledBack",
        "reason": "PutBack",
        "message": "main-1 did not start on 3.5.27 within 5m0s and was reverted to 3.4.34",
        "members": [
            member(0, "3.4.34", "Pending"), member(1, "3.4.34", "PutBack"),
            member(2, "3.5.27", "Replaced"),
        ],
        "startedAt": "2026-11-24T02:20:00Z", "lastTransitionTime": "2026-11-24T02:31:00Z",
        "record": {
            "attempt": 3, "from": "3.4.34", "to": "3.5.27", "phase": "Rolling",
            "started": "2026-11-24T02:20:00Z", "touched": true, "members": [],
            "snapshot": { "tries": 1, "failures": 0, "state": "Verified" },
        },
    });
    object["status"]["lastOperation"] = json!({
        "type": "Reconcile", "state": "Error", "description": "halted", "runID": "r",
        "lastUpdateTime": "2026-11-24T02:31:00Z",
    });
    object["status"]["lastErrors"] = json!([{
        "code": "ERR_UPGRADE_HALTED", "description": "message: halted, cause: PutBack",
        "observedAt": "2026-11-24T02:31:00Z",
    }]);
    seen.etcd = EtcdObject::from(object);
    seen.certificates[1] = certificate("main-server", "tls.crt", ago(-950_400));
    seen.tasks = found(json!([
        task(
            "main-defrag-x7k",
            1500,
            &defrag(),
            &state("Failed", "Member main-1 does not respond")
        ),
        task(
            "main-snapshot-full-p2",
            60,
            &snapshot(),
            &state("InProgress", "Taking a full snapshot")
        ),
    ]));
    seen
}

fn quorumless() -> DoctorInputs {
    let mut seen = healthy();
    let mut object = etcd();
    let conditions = &mut object["status"]["conditions"];
    conditions[0] = condition(
        "AllMembersReady",
        "False",
        "NotAllMembersReady",
        "At least one member is not ready",
    );
    conditions[1] = condition(
        "BackupReady",
        "False",
        "BackupFailed",
        "No delta snapshot was taken for more than three periods",
    );
    conditions[3] = condition(
        "Ready",
        "False",
        "QuorumLost",
        "The majority of ETCD members is not ready",
    );
    for (at, reason) in [(1, "NotAnswering"), (2, "UnknownGracePeriodExceeded")] {
        let member = &mut object["status"]["members"][at];
        member["status"] = json!("NotReady");
        member["reason"] = json!(reason);
    }
    seen.etcd = EtcdObject::from(object);
    seen.pods = found(json!([pod(0), crashing(1), unscheduled(2)]));
    seen.leases = found(leases([4, 780, 5400], 1500));
    seen.certificates[0].expires = Lookup::Unknown("forbidden".to_owned());
    seen.events = found(json!([
        {
            "metadata": {}, "type": "Warning", "reason": "BackOff", "count": 57,
            "message": "Back-off restarting failed container etcd in pod main-1",
            "involvedObject": { "kind": "Pod", "name": "main-1" },
            "lastTimestamp": "2026-11-24T02:59:00Z",
        },
        {
            "metadata": {}, "type": "Warning", "reason": "Other", "message": "of another Etcd",
            "involvedObject": { "kind": "Pod", "name": "main-x-1" },
            "lastTimestamp": "2026-11-24T02:59:00Z",
        },
    ]));
    seen
}

#[test]
fn healthy_cluster_has_no_findings() {
    let mut seen = healthy();
    seen.live = Some(live());
    let report = diagnose(&seen, now());
    assert_eq!(
        (report.verdict, codes(&report)),
        (OverallHealth::Healthy, vec![])
    );
    goldens("healthy", &report);
}

#[test]
fn failed_probes_are_listed_unless_the_pod_was_starting() {
    for (ready_since, is_listed) in [("02:50:10", false), ("02:50:01", true), ("02:58:00", true)] {
        let mut pod = pod(0);
        pod["status"]["startTime"] = json!("2026-11-24T02:50:00Z");
        pod["status"]["conditions"][0]["lastTransitionTime"] =
            json!(format!("2026-11-24T{ready_since}Z"));
        let mut seen = healthy();
        seen.pods = found(json!([pod]));
        seen.events = found(json!([{
            "metadata": {}, "type": "Warning", "reason": "Unhealthy", "message": "Readiness probe failed",
            "involvedObject": { "kind": "Pod", "name": "main-0" },
            "lastTimestamp": "2026-11-24T02:50:05Z",
        }]));

        let report = json!(diagnose(&seen, now())).to_string();

        assert_eq!(
            report.contains("Readiness probe"),
            is_listed,
            "{ready_since}"
        );
    }
}

#[test]
fn halted_upgrade_has_a_remedy() {
    let mut seen = halted();
    let mut live = live();
    for at in 0..3 {
        let is = Status {
            version: if at == 2 { "3.5.27" } else { "3.4.34" }.parse().unwrap(),
            cluster_version: Some("3.4".parse().unwrap()),
            ..status(at + 1)
        };
        live.members.insert(name(at), Answer::Status(is));
    }
    seen.live = Some(live);
    let report = diagnose(&seen, now());
    assert_eq!(report.verdict, OverallHealth::Action);
    assert_eq!(
        codes(&report),
        ["UpgradeHalted", "CertificateExpires", "TaskFailed"]
    );
    goldens("halted", &report);
}

#[test]
fn quorum_loss_is_the_first_finding() {
    let refused =
        "Status on http://main-local:2379: cannot connect: Connection refused (os error 111)";
    let mut seen = quorumless();
    seen.live = Some(ClusterState {
        members: [
            (name(0), Answer::Status(alone())),
            (name(1), Answer::Silent(refused.to_owned())),
        ]
        .into(),
        membership: Answered::Unknown("no response within 2s".to_owned()),
        alarms: Answered::Unknown("no response within 2s".to_owned()),
        has_new_pod: false,
    });
    let nowhere = "the pod has no IP address, because it is pending or terminating".to_owned();
    seen.unasked = [(name(2), nowhere)].into();
    let report = diagnose(&seen, now());
    assert_eq!(codes(&report), ["QuorumLost", "BackupOld"]);
    goldens("quorum-lost", &report);
}

/// Returns the first finding while a confirmed task with this config and state exists.
fn first_finding_with_task(mut seen: DoctorInputs, config: &Value, task_state: &str) -> String {
    let mut confirmed = task("main-x", 10, config, &state(task_state, ""));
    confirmed["metadata"]["annotations"] = json!({
        druid_api::names::CONFIRM_RESTORE: "true",
        druid_api::names::CONFIRM_RECOVERY: "true",
    });
    seen.tasks = found(json!([confirmed]));

    json!(diagnose(&seen, now()).findings[0]).to_string()
}

#[test]
fn no_recovery_is_advised_while_a_restore_or_a_recovery_runs() {
    for config in [
        json!({ "restore": { "revision": 5 } }),
        json!({ "recoverFromQuorumLoss": {} }),
    ] {
        let running = first_finding_with_task(quorumless(), &config, "InProgress");
        assert!(running.contains("QuorumLost"), "{running}");
        assert!(running.contains("main-x is in progress"), "{running}");
        assert!(
            running.contains("kubectl druid tasks main -n shoot -w"),
            "{running}"
        );
        assert!(!running.contains("druid recover"), "{running}");

        let finished = first_finding_with_task(quorumless(), &config, "Succeeded");
        assert!(finished.contains("druid recover"), "{finished}");
    }
}

#[test]
fn no_replacement_is_advised_for_a_member_that_joins_after_a_restore() {
    let mut joining = live();
    joining
        .members
        .insert(name(2), Answer::Silent("connection refused".to_owned()));
    let mut seen = healthy();
    seen.live = Some(joining);
    let restore = json!({ "restore": { "revision": 5 } });

    let running = first_finding_with_task(seen.clone(), &restore, "InProgress");
    assert!(running.contains("OperationInProgress"), "{running}");
    assert!(!running.contains("druid replace"), "{running}");

    let finished = first_finding_with_task(seen, &restore, "Succeeded");
    assert!(finished.contains("MemberDown"), "{finished}");
}

#[test]
fn no_failure_tolerance_is_claimed_while_no_member_serves() {
    let mut seen = healthy();
    seen.live = Some(ClusterState {
        members: (0..3)
            .map(|at| (name(at), Answer::Status(alone())))
            .collect(),
        membership: Answered::Unknown("no answer".to_owned()),
        ..live()
    });
    let stopped = Answer::Silent("connection refused".to_owned());
    seen.live.as_mut().unwrap().members.insert(name(2), stopped);

    let report = diagnose(&seen, now());
    assert_eq!(codes(&report), ["MemberDown"]);
    let what = &report.findings[0].what;
    assert!(what.ends_with("members not serving: 3 of 3"), "{what}");
}

#[test]
fn live_responses_override_the_status() {
    let mut seen = quorumless();
    seen.live = Some(live());
    let report = diagnose(&seen, now());
    assert_eq!(report.cluster.quorum, Answered::Known(true));
    assert!(!codes(&report).contains(&"QuorumLost"), "{report:#?}");

    let mut seen = healthy();
    let mut silent = live();
    for at in [1, 2] {
        let why = Answer::Silent("connection refused".to_owned());
        silent.members.insert(name(at), why);
    }
    silent.membership = Answered::Unknown("no answer".to_owned());
    silent.members.insert(name(0), Answer::Status(alone()));
    seen.live = Some(silent);
    let report = diagnose(&seen, now());
    let lost = &report.findings[0];
    assert!(
        matches!(&lost.finding, Finding::QuorumLost { .. }),
        "{report:#?}"
    );
    assert_eq!(lost.known_from, "live responses of the members");
    assert!(lost.what.contains("1 of 3 members up"), "{}", lost.what);
    assert!(lost.what.ends_with("down: main-1, main-2"), "{}", lost.what);
}

#[test]
fn unqueried_member_may_complete_the_quorum() {
    let silent = |why: &str| Answer::Silent(why.to_owned());
    let mut seen = healthy();
    seen.live = Some(ClusterState {
        members: [
            (name(0), Answer::Status(alone())),
            (name(1), silent("refused")),
        ]
        .into(),
        membership: Answered::Unknown("no answer".to_owned()),
        alarms: Answered::Unknown("no answer".to_owned()),
        has_new_pod: false,
    });
    seen.unasked = [(name(2), "the sidecar is not druid's sidecar".to_owned())].into();
    let report = diagnose(&seen, now());
    assert!(!codes(&report).contains(&"QuorumLost"), "{report:#?}");
    let of = |what: &str| report.unknown.iter().find(|it| it.what.contains(what));
    assert!(of("quorum").is_some(), "{report:#?}");
    let unasked = of("status of member main-2").unwrap();
    assert_eq!(unasked.why, "the sidecar is not druid's sidecar");

    // A second member stops responding.
    if let Some(live) = &mut seen.live {
        live.members.insert(name(2), silent("refused"));
    }
    seen.unasked.clear();
    let report = diagnose(&seen, now());
    assert!(codes(&report).contains(&"QuorumLost"), "{report:#?}");
}

#[test]
fn unqueried_members_share_one_gap() {
    let mut seen = healthy();
    let forbidden = "pods is forbidden".to_owned();
    seen.unasked = (0..3).map(|at| (name(at), forbidden.clone())).collect();
    let report = diagnose(&seen, now());
    assert_eq!(report.verdict, OverallHealth::Unknown);
    assert_eq!(report.unknown.len(), 1, "{report:#?}");
    assert_eq!(report.unknown[0].why, forbidden);
    seen.unasked.insert(name(1), "no answer".to_owned());
    let report = diagnose(&seen, now());
    assert_eq!(
        report.unknown[0].why,
        "main-1: no answer; main-0, main-2: pods is forbidden"
    );
    seen.live = Some(live());
    seen.unasked.retain(|it, _| *it == name(1));
    let report = diagnose(&seen, now());
    assert_eq!(report.verdict, OverallHealth::Unknown);
    assert_eq!(report.unknown[0].what, "status of member main-1");
}

#[test]
fn no_responses_do_not_imply_quorum_loss() {
    let mut seen = healthy();
    let silent = |at| (name(at), Answer::Silent("timed out".to_owned()));
    seen.live = Some(ClusterState {
        members: (0..3).map(silent).collect(),
        membership: Answered::Unknown("no answer".to_owned()),
        alarms: Answered::Unknown("no answer".to_owned()),
        has_new_pod: false,
    });
    let report = diagnose(&seen, now());
    assert_eq!(
        (report.verdict, codes(&report)),
        (OverallHealth::Unknown, vec![])
    );
    assert_eq!(report.cluster.quorum, Answered::Known(true));
    let text = report.text(now(), Colours::Off);
    assert!(text.contains("timed out"), "{text}");
}

#[test]
fn forbidden_inputs_are_unknown_and_never_healthy() {
    let forbidden = || "forbidden".to_owned();
    let hide: [fn(&mut DoctorInputs, String); 5] = [
        |seen, why| seen.pods = Lookup::Unknown(why),
        |seen, why| seen.leases = Lookup::Unknown(why),
        |seen, why| seen.certificates[0].expires = Lookup::Unknown(why),
        |seen, why| seen.tasks = Lookup::Unknown(why),
        |seen, why| seen.events = Lookup::Unknown(why),
    ];
    for hide in hide {
        let mut seen = healthy();
        hide(&mut seen, forbidden());
        let report = diagnose(&seen, now());
        assert_eq!(
            (report.verdict, codes(&report)),
            (OverallHealth::Unknown, vec![])
        );
        assert!(
            report.unknown.iter().all(|it| it.why == "forbidden"),
            "{report:#?}"
        );
        assert!(report.text(now(), Colours::Off).contains("forbidden"));
    }
    let mut seen = healthy();
    seen.etcd = EtcdObject::from(json!({
        "metadata": { "name": "main", "namespace": "shoot" }, "spec": 1,
    }));
    assert_eq!(diagnose(&seen, now()).verdict, OverallHealth::Unknown);
}

#[test]
fn stale_status_is_not_trusted() {
    let mut seen = healthy();
    seen.leases = found(leases([100, 100, 3], 41));
    let report = diagnose(&seen, now());
    assert_eq!(report.verdict, OverallHealth::Unknown);
    assert!(matches!(&report.cluster.quorum, Answered::Unknown(why) if why.contains("1 of 3")));

    seen.leases = found(leases([3, 3, 3], 901));
    let report = diagnose(&seen, now());
    assert_eq!(codes(&report), ["BackupOld"]);
    assert_eq!(report.findings[0].known_from, "the snapshot Leases");
    seen.leases = found(leases([3, 3, 3], 899));
    assert_eq!(diagnose(&seen, now()).verdict, OverallHealth::Unknown);
    seen.leases = found(leases([3, 3, 3], 599));
    assert_eq!(diagnose(&seen, now()).verdict, OverallHealth::Healthy);
}

/// Diagnoses a cluster with these alarms, after applying `change` to its second member.
fn with(change: impl Fn(&mut Status), alarms: &[AlarmKind]) -> Report {
    let mut seen = healthy();
    let mut live = live();
    let mut changed = status(2);
    change(&mut changed);
    live.members.insert(name(1), Answer::Status(changed));
    let alarm = |kind: &AlarmKind| Alarm {
        member: MemberId(2),
        kind: *kind,
    };
    live.alarms = Answered::Known(alarms.iter().map(alarm).collect());
    seen.live = Some(live);
    diagnose(&seen, now())
}

fn commands(report: &Report) -> Vec<&str> {
    let acts = report.findings.iter().flat_map(|it| &it.remedy);
    acts.filter_map(|it| it.command.as_deref()).collect()
}

/// Returns the text and the command of the first step that has a command.
fn first_action(report: &Report) -> String {
    let mut acts = report.findings.iter().flat_map(|finding| &finding.remedy);
    acts.find_map(|act| Some(format!("{}: {}", act.say, act.command.as_ref()?)))
        .unwrap()
}

#[test]
fn alarm_and_database_findings_have_commands() {
    let nothing = |_: &mut Status| {};
    let report = with(nothing, &[AlarmKind::NoSpace]);
    assert_eq!(codes(&report), ["AlarmNoSpace"]);
    assert_eq!(
        commands(&report)[0],
        "kubectl druid compact main -n shoot --defrag --wait"
    );
    assert_eq!(commands(&report)[2], "kubectl druid usage shoot/main");
    let report = with(nothing, &[AlarmKind::Unknown, AlarmKind::Corrupt]);
    assert_eq!(codes(&report), ["AlarmCorrupt", "AlarmUnknown"]);

    let sized = |size: u64, in_use: u64| {
        move |it: &mut Status| {
            (it.db_size, it.db_size_in_use) = (size * MIB, in_use * MIB);
        }
    };
    for (size, in_use, code, command) in [
        (
            7100,
            6000,
            Some("NearQuota"),
            "compact main -n shoot --defrag --wait",
        ),
        (7100, 1000, Some("NearQuota"), "defrag main -n shoot --wait"),
        (6900, 6000, None, ""),
        (
            3000,
            1400,
            Some("Fragmented"),
            "defrag main -n shoot --wait",
        ),
        (3000, 1500, None, ""),
        // Fragmentation of a small database is not reported.
        (2000, 100, None, ""),
    ] {
        let report = with(sized(size, in_use), &[]);
        assert_eq!(codes(&report), Vec::from_iter(code), "{size} {in_use}");
        let first = commands(&report).first().copied().unwrap_or_default();
        assert!(first.ends_with(command), "{first}");
    }
    let both = with(sized(8192, 8000), &[AlarmKind::NoSpace]);
    assert_eq!(codes(&both), ["AlarmNoSpace"], "one finding says it");
}

#[test]
fn member_down_is_reported_with_quorum() {
    let report = with(|it| it.ready = Err("no leader".to_owned()), &[]);
    assert_eq!(codes(&report), ["MemberDown"]);
    let what = &report.findings[0].what;
    assert!(
        what.contains("main-1") && what.contains("cannot tolerate another failure"),
        "{what}"
    );
    let report = with(|it| it.learner = true, &[]);
    let text = report.text(now(), Colours::Off);
    assert!(
        text.contains("learner") && codes(&report) == ["MemberDown"],
        "{text}"
    );

    let mut seen = healthy();
    seen.pods = found(json!([pod(0), crashing(1), pod(2)]));
    let report = diagnose(&seen, now());
    assert_eq!(codes(&report), ["MemberDown"]);
    assert!(report.findings[0].what.contains("12 restarts"));
}

#[test]
fn one_unready_pod_is_expected_during_a_defragmentation() {
    let unready = |ordinal| {
        let mut pod = pod(ordinal);
        pod["status"] = json!({ "startTime": ago(900), "conditions": [
            { "type": "Ready", "status": "False", "lastTransitionTime": ago(2) },
        ] });
        pod
    };
    for (task_state, last_pod, expected) in [
        ("InProgress", pod(2), vec!["OperationInProgress"]),
        ("InProgress", unready(2), vec!["PodNotReady"; 2]),
        ("Succeeded", pod(2), vec!["PodNotReady"]),
    ] {
        let mut seen = healthy();
        seen.live = Some(live());
        seen.pods = found(json!([pod(0), unready(1), last_pod]));
        seen.tasks = found(json!([task("d", 5, &defrag(), &state(task_state, ""))]));
        let report = diagnose(&seen, now());
        assert_eq!(codes(&report), expected);
    }
}

#[test]
fn bad_versions_are_reported() {
    let of = |version: &str| {
        let mut seen = healthy();
        let mut live = live();
        for at in 0..3 {
            let mut old = status(at + 1);
            old.version = version.parse().unwrap();
            live.members.insert(name(at), Answer::Status(old));
        }
        seen.live = Some(live);
        diagnose(&seen, now())
    };
    let report = of("3.5.12");
    assert_eq!(codes(&report), ["KnownBadRelease", "NoConsistentList"]);
    // `spec.upgrade.enabled` has no effect beside a version.
    let upgrade = format!("{:?}", report.findings[0].remedy);
    assert!(upgrade.contains("spec.upgrade.version"), "{upgrade}");
    let list = &report.findings[1];
    let restart = list.remedy.last().unwrap();
    assert!(
        restart.say.contains("restart kube-apiserver"),
        "{restart:?}"
    );
    assert_eq!(
        report.cluster.consistent_list_from_cache,
        Answered::Known(false)
    );
    assert_eq!(codes(&of("3.4.34")), ["VersionEndOfLife"]);
    let report = with(|it| it.version = "3.4.34".parse().unwrap(), &[]);
    assert_eq!(codes(&report), ["VersionsDiffer"]);
}

#[test]
fn certificate_severity_rises_toward_expiry() {
    let day = 86_400;
    for (left, code, severity) in [
        (31 * day, None, Severity::Note),
        (29 * day, Some("CertificateExpires"), Severity::Note),
        (13 * day, Some("CertificateExpires"), Severity::Warning),
        (2 * day, Some("CertificateExpires"), Severity::Critical),
        (-5, Some("CertificateExpired"), Severity::Critical),
    ] {
        let mut seen = healthy();
        seen.certificates[1] = certificate("main-server", "tls.crt", ago(-left));
        let report = diagnose(&seen, now());
        assert_eq!(codes(&report), Vec::from_iter(code), "{left}");
        assert!(report.findings.iter().all(|it| it.severity == severity));
    }
    let mut seen = quorumless();
    seen.certificates[1] = certificate("main-server", "tls.crt", ago(day));
    seen.certificates[0].expires = Lookup::Missing;
    let report = diagnose(&seen, now());
    let order = [
        "SecretMissing",
        "CertificateExpired",
        "QuorumLost",
        "BackupOld",
    ];
    assert_eq!(codes(&report), order, "in-place fixes come first");
    seen.certificates[1].expires = Lookup::Found(None);
    assert!(codes(&diagnose(&seen, now())).contains(&"NoCertificate"));
}

#[test]
fn rotation_is_advised_only_for_a_managed_ca_that_is_still_valid() {
    let mut managed = etcd();
    managed["spec"]["tls"] = json!({ "managed": true });
    (managed["spec"]["etcd"], managed["spec"]["backup"]["tls"]) = (json!({}), Value::Null);

    for (key, seconds_left, advice) in [
        ("ca.crt", 5, "rotate-ca"),
        ("ca.crt", -5, "spec.replicas"),
        ("tls.crt", -5, "status.lastErrors"),
    ] {
        let seen = DoctorInputs {
            etcd: managed.clone().into(),
            certificates: vec![certificate("main-server-tls", key, ago(-seconds_left))],
            ..healthy()
        };
        let report = diagnose(&seen, now());
        assert!(
            first_action(&report).contains(advice),
            "{:?}",
            commands(&report)
        );
    }
}

#[test]
fn failed_task_is_reported_until_the_same_operation_succeeds() {
    let of = |tasks: Value| {
        let mut seen = healthy();
        seen.tasks = found(tasks);
        let report = diagnose(&seen, now());
        codes(&report)
            .into_iter()
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let failed = |seconds, config| task("a", seconds, config, &state("Failed", "no store"));
    let done = |seconds, config| task("b", seconds, config, &state("Succeeded", "done"));
    let (full, free) = (snapshot(), defrag());
    assert_eq!(of(json!([failed(60, &full)])), ["TaskFailed"]);
    assert_eq!(of(json!([failed(60, &full), done(30, &full)])), [""; 0]);
    assert_eq!(
        of(json!([failed(60, &full), done(30, &free)])),
        ["TaskFailed"]
    );
    assert_eq!(
        of(json!([failed(60, &full), failed(50, &full)])),
        ["TaskFailed"]
    );
    assert_eq!(
        of(json!([failed(60, &full), done(90, &full)])),
        ["TaskFailed"]
    );
    let unseen = |seconds| task("c", seconds, &full, &Value::Null);
    assert_eq!(of(json!([unseen(30)])), [""; 0]);
    assert_eq!(of(json!([unseen(90)])), ["OperatorSilent"]);
    let mut other = failed(60, &full);
    other["spec"]["etcdName"] = json!("other");
    assert_eq!(of(json!([other])), [""; 0]);
}

/// Diagnoses a healthy Etcd whose second member has a recovery instruction in its Lease.
fn ordered(text: &str, tasks: Lookup<Vec<druid_api::EtcdOpsTask>>) -> Report {
    let mut seen = healthy();
    let mut all = leases([3, 5, 8], 41);
    all[1]["metadata"]["annotations"] = json!({ "druid.gardener.cloud/recovery": text });
    seen.leases = found(all);
    seen.tasks = tasks;
    diagnose(&seen, now())
}

fn recovery(state_word: &str) -> Lookup<Vec<druid_api::EtcdOpsTask>> {
    let config = json!({ "recoverFromQuorumLoss": {} });
    let mut task = task("main-recover-x", 60, &config, &state(state_word, "R"));
    task["metadata"]["uid"] = json!("t");
    found(json!([task]))
}

#[test]
fn followed_instruction_to_join_needs_no_action() {
    let join = Instruction::new("t", Order::Join);
    let report = json!(join.report(OrderProgress::Done)).to_string();
    let mut all = leases([3, 5, 8], 41);
    all[1]["metadata"]["annotations"] = json!({ INSTRUCTION: join.to_text(), REPORT: report });

    let seen = DoctorInputs {
        leases: found(all),
        tasks: recovery("Succeeded"),
        ..healthy()
    };
    assert_eq!(codes(&diagnose(&seen, now())), [""; 0]);
}

#[test]
fn leftover_recovery_instruction_has_a_remedy() {
    let take_away = "kubectl annotate lease main-1 druid.gardener.cloud/recovery- \
                     druid.gardener.cloud/recovery-report- druid.gardener.cloud/recovery-stage- -n shoot";
    let delete = "kubectl delete etcdopstask main-recover-x -n shoot";
    let recover = "kubectl druid recover main -n shoot --confirm --wait";
    let follow = "kubectl druid tasks main -n shoot -w";
    let gone = || found(json!([]));
    let order = |word: &str| format!(r#"{{"task":"t","order":"{word}"}}"#);
    let over = || recovery("Succeeded");
    let left = "RecoveryOrderLeft";
    for (word, tasks, code, says, remedy) in [
        ("Hold", gone(), left, "does not start", vec![take_away]),
        ("Hold", over(), left, "does not start", vec![delete]),
        ("Join", gone(), left, "as a learner", vec![take_away]),
        (
            "Alone",
            gone(),
            left,
            "a separate cluster",
            vec![take_away, recover],
        ),
        (
            "Restore",
            over(),
            left,
            "a separate cluster",
            vec![take_away, recover],
        ),
        (
            "Hold",
            recovery("InProgress"),
            "RecoveryUnderWay",
            "continues automatically",
            vec![follow],
        ),
        (
            "Join",
            recovery("Pending"),
            "RecoveryUnderWay",
            "continues automatically",
            vec![follow],
        ),
    ] {
        let report = ordered(&order(word), tasks);
        assert_eq!(codes(&report), [code], "{word}");
        let what = &report.findings[0].what;
        assert!(
            what.contains("member main-1") && what.contains(says),
            "{what}"
        );
        assert_eq!(report.findings[0].known_from, "Lease main-1");
        assert_eq!(commands(&report), remedy, "{word}");
        let verdict = if code == left {
            OverallHealth::Action
        } else {
            OverallHealth::Healthy
        };
        assert_eq!(report.verdict, verdict, "{word}");
    }
    let odd = ordered("{}", gone());
    assert_eq!(codes(&odd), ["RecoveryOrderUnreadable"]);
    assert_eq!(commands(&odd), [take_away]);
    let unknown = ordered(&order("Hold"), Lookup::Unknown("forbidden".to_owned()));
    assert_eq!(codes(&unknown), [""; 0]);
    let gaps = unknown.unknown.iter();
    assert!(
        gaps.clone().any(|it| it.what.contains("main-1")),
        "{gaps:?}"
    );
}

/// Diagnoses a healthy Etcd with one field changed.
fn diagnose_with_field(path: &str, value: Value) -> Report {
    let mut object = etcd();
    let mut at = &mut object;
    for part in path.split('/') {
        at = match part.parse::<usize>() {
            Ok(index) => &mut at[index],
            Err(_) => &mut at[part],
        };
    }
    *at = value;
    let mut seen = healthy();
    seen.etcd = EtcdObject::from(object);
    diagnose(&seen, now())
}

#[test]
fn operator_problems_require_action() {
    let volumes = condition("DataVolumesReady", "False", "R", "full");
    let failed = json!({
        "type": "Reconcile", "state": "Error", "description": "failed", "runID": "r",
        "lastUpdateTime": "2026-11-24T02:50:00Z",
    });
    let refused = json!({ "phase": "Refused", "reason": "R", "message": "M" });
    for (code, path, value) in [
        ("OperatorSilent", "status", Value::Null),
        (
            "OperatorSilent",
            "status",
            json!({ "conditions": [druid_api::conditions::awaiting_operator()] }),
        ),
        (
            "Stalled",
            "status/conditions/0",
            condition("Stalled", "True", "ProgressDeadlineExceeded", "M"),
        ),
        ("OperatorFailed", "status/lastOperation", failed),
        ("SpecProblem", "spec/backup/store/provider", json!("Floppy")),
        (
            "ClusterIDMismatch",
            "status/conditions/2/status",
            json!("True"),
        ),
        ("VolumeWarnings", "status/conditions/0", volumes),
        (
            "BackupHistoryConflict",
            "status/conditions/0",
            condition("BackupHistoryConsistent", "False", "TwoWriters", "M"),
        ),
        ("UpgradeRefused", "status/upgrade", refused),
    ] {
        let report = diagnose_with_field(path, value);
        assert!(
            codes(&report).contains(&code),
            "{code}: {:?}",
            codes(&report)
        );
        assert_eq!(report.verdict, OverallHealth::Action, "{code}");
    }
}

#[test]
fn notes_do_not_affect_the_verdict() {
    let suspended = json!({ "druid.gardener.cloud/suspend-etcd-spec-reconcile": "" });
    let waiting = json!({
        "phase": "Waiting", "reason": "NoLeader", "message": "no leader",
        "waitingSince": "2026-11-24T02:58:00Z", "waitingUntil": "2026-11-24T02:58:30Z",
    });
    let turn = json!({
        "type": "Reconcile", "state": "Requeue", "runID": "r",
        "description": "5 upgrades are in progress. Operation will be retried.",
        "lastUpdateTime": "2026-11-24T02:50:00Z",
    });
    for (code, path, value) in [
        ("Paused", "spec/upgrade", json!({ "paused": true })),
        ("UpgradeWaiting", "status/upgrade", waiting.clone()),
        ("OperatorWaiting", "status/lastOperation", turn.clone()),
        ("Suspended", "metadata/annotations", suspended),
        ("NotReconciled", "metadata/generation", json!(4)),
        (
            "Deleting",
            "metadata/deletionTimestamp",
            json!("2026-11-24T02:50:00Z"),
        ),
        ("NoStore", "spec/backup", json!({})),
        ("NoTLS", "spec/etcd", json!({ "peerUrlTls": tls("peer") })),
        ("NoTLS", "spec/backup/tls", Value::Null),
    ] {
        let report = diagnose_with_field(path, value);
        assert_eq!(codes(&report), [code]);
        assert_eq!(report.verdict, OverallHealth::Healthy, "{code}");
    }
    for (path, value, says) in [
        (
            "status/upgrade",
            waiting,
            "the upgrade or rolling update has been waiting since 2026-11-24T02:58:00Z (NoLeader): no leader; investigate if it is \
             still waiting after 2026-11-24T02:58:30Z",
        ),
        (
            "status/lastOperation",
            turn,
            "the operator has been waiting since 2026-11-24T02:50:00Z: 5 upgrades are in progress",
        ),
    ] {
        assert_eq!(diagnose_with_field(path, value).findings[0].what, says);
    }
    let behind = diagnose_with_field("metadata/generation", json!(4));
    let trigger = "kubectl druid reconciliation trigger main -n shoot";
    assert_eq!(commands(&behind), [trigger]);
    let asleep = diagnose_with_field("spec/replicas", json!(0));
    assert_eq!(
        (asleep.verdict, codes(&asleep)),
        (OverallHealth::Healthy, vec![])
    );

    let mut acknowledged = halted();
    let mut etcd = acknowledged.etcd.etcd.unwrap();
    let annotation = ("druid.gardener.cloud/acknowledge-upgrade-halt", "3");
    let annotation = (annotation.0.to_owned(), annotation.1.to_owned());
    etcd.metadata.annotations = Some([annotation].into());
    acknowledged.etcd.etcd = Ok(etcd);
    let report = diagnose(&acknowledged, now());
    assert!(
        codes(&report).contains(&"HaltAcknowledged"),
        "{:?}",
        codes(&report)
    );
    assert!(
        !codes(&report).contains(&"UpgradeHalted"),
        "{:?}",
        codes(&report)
    );
}

#[test]
fn excess_store_access_is_reported_only_if_known() {
    let with = |anybody_reads, sees_other_buckets| {
        let access = Access {
            anybody_reads,
            sees_other_buckets,
        };
        diagnose(
            &DoctorInputs {
                access: Lookup::Found(access),
                ..healthy()
            },
            now(),
        )
    };
    assert!(with(None, None).findings.is_empty());
    assert_eq!(with(None, None).unknown.len(), 2);
    assert_eq!(with(Some(false), Some(false)), diagnose(&healthy(), now()));
    let public = with(Some(true), None);
    assert_eq!(codes(&public).first(), Some(&"StorePublic"));
    assert_eq!(public.verdict, OverallHealth::Action);
    let wide = with(Some(false), Some(true));
    assert!(codes(&wide).contains(&"StoreCredentialsWide"));
    assert_eq!(wide.verdict, OverallHealth::Healthy);
}

#[test]
fn member_being_upgraded_is_only_a_note() {
    let mut object = etcd();
    object["status"]["members"][1]["reason"] = json!("NotAnswering");
    let replacing = json!({ "name": "main-1", "version": "3.5.27", "phase": "Replacing" });
    object["status"]["upgrade"] = json!({ "phase": "Rolling", "members": [replacing] });
    let mut seen = healthy();
    seen.etcd = EtcdObject::from(object.clone());
    assert_eq!(codes(&diagnose(&seen, now())), ["OperationInProgress"]);
    object["status"]["upgrade"]["members"][0]["phase"] = json!("Replaced");
    seen.etcd = EtcdObject::from(object);
    assert_eq!(codes(&diagnose(&seen, now())), ["MemberDown"]);
}

/// Each new pod restarts the operator's start timeout, so a pod that is evicted repeatedly never halts the update.
#[test]
fn member_that_has_been_restarting_for_five_minutes_is_down() {
    let diagnose_after = |seconds| {
        let replacing = json!({ "name": "main-1", "version": "3.5.27", "phase": "Replacing" });
        let current =
            json!({ "member": "main-1", "from": "3.5.27", "to": "3.4.34", "since": ago(seconds) });
        let record = json!({
            "attempt": 2, "from": "3.5.27", "to": "3.4.34", "phase": "Preflight", "started": ago(seconds),
            "snapshot": { "tries": 0, "failures": 0, "state": "Missing" }, "touched": true, "members": [],
            "current": current,
        });
        let mut object = etcd();
        object["status"]["members"][1]["reason"] = json!("NotAnswering");
        object["status"]["upgrade"] =
            json!({ "phase": "Preflight", "members": [replacing], "record": record });

        let mut seen = healthy();
        seen.etcd = EtcdObject::from(object);
        diagnose(&seen, now())
    };

    let note = diagnose_after(299).findings.remove(0);
    assert_eq!(note.code, "OperationInProgress");
    assert!(note.what.contains("(for 4m"), "{}", note.what);
    assert_eq!(codes(&diagnose_after(301)), ["MemberDown"]);
}

#[test]
fn control_characters_are_removed() {
    let mut seen = quorumless();
    seen.events = found(json!([{
        "metadata": {}, "type": "Warning", "reason": "\u{1b}[2J", "message": "a\nb\u{7}",
        "involvedObject": { "kind": "Pod", "name": "main-1" },
        "lastTimestamp": "2026-11-24T02:59:00Z",
    }]));
    let text = diagnose(&seen, now()).text(now(), Colours::Off);
    assert!(
        text.contains("a b") && !text.contains(['\u{1b}', '\u{7}']),
        "{text:?}"
    );
    let painted = diagnose(&seen, now()).text(now(), Colours::On);
    assert!(
        painted.contains("\u{1b}[31mQuorumLost\u{1b}[0m"),
        "{painted:?}"
    );
    assert!(!painted.contains("\u{1b}[2J"), "{painted:?}");
}

#[test]
fn failed_maintenance_is_retried_with_the_same_operation() {
    let retry = |config: Value| {
        let config = json!({ "onDemandMaintenance": config });
        let mut seen = healthy();
        seen.tasks = found(json!([task("a", 60, &config, &state("Failed", "timeout"))]));
        diagnose(&seen, now()).findings[0].remedy[0].command.clone()
    };
    for (config, expected) in [
        (
            json!({ "etcdDefragmentation": true }),
            "kubectl druid defrag main -n shoot --wait",
        ),
        (
            json!({ "etcdCompaction": true, "etcdDefragmentation": true }),
            "kubectl druid compact main -n shoot --defrag --wait",
        ),
        (
            json!({ "etcdCompaction": true, "compactionRevision": 7 }),
            "kubectl druid compact main -n shoot --revision 7 --wait",
        ),
        (
            json!({ "etcdCompaction": true, "compactionAge": "30s" }),
            "kubectl druid compact main -n shoot --age 30s --wait",
        ),
    ] {
        assert_eq!(retry(config).as_deref(), Some(expected));
    }
    assert_eq!(retry(json!({})), None);
}

#[test]
fn member_that_blocks_a_join_is_to_be_replaced_only_if_its_node_is_lost() {
    let mut live = live();
    live.members
        .insert(name(1), Answer::Silent("timed out".to_owned()));
    if let Answered::Known(listed) = &mut live.membership {
        listed.pop();
    }

    for (blocker, last_step) in [
        (pod(1), "kubectl delete pod main-1 -n shoot"),
        (
            unscheduled(1),
            "kubectl druid replace main main-1 -n shoot --wait",
        ),
    ] {
        let seen = DoctorInputs {
            live: Some(live.clone()),
            pods: found(json!([pod(0), blocker, pod(2)])),
            ..healthy()
        };
        let first = diagnose(&seen, now()).findings.remove(0);
        assert_eq!(first.code, "JoinBlocked");
        assert_eq!(
            first.remedy.last().unwrap().command.as_deref(),
            Some(last_step)
        );
    }
}

#[test]
fn the_operator_is_down_if_every_leader_election_lease_is_stale() {
    for (ages, is_down) in [
        ([300, 9000], false),
        ([9000, 2], false),
        ([9000, 301], true),
    ] {
        let leases = ages.map(|age| {
            let mut lease = lease("druid-leader-election", "druid", age);
            lease["metadata"]["namespace"] = json!(format!("ns-{age}"));
            serde_json::from_value(lease).unwrap()
        });
        let seen = DoctorInputs {
            election_leases: Lookup::Found(leases.into()),
            ..healthy()
        };
        let report = diagnose(&seen, now());
        let found = report.findings.iter().find(|it| it.code == "OperatorDown");
        assert_eq!(
            found.map(|it| it.known_from.as_str()),
            is_down.then_some("Lease ns-301/druid-leader-election")
        );
        assert_eq!(report.verdict == OverallHealth::Action, is_down);
    }
}

#[test]
fn a_check_that_cannot_run_is_never_healthy() {
    fn denied<T>() -> Lookup<T> {
        Lookup::Unknown("denied".to_owned())
    }

    let failures: [fn(&mut DoctorInputs); 8] = [
        |seen| seen.election_leases = denied(),
        |seen| seen.election_leases = found(json!([])),
        |seen| seen.election_leases = found(json!([lease("a", "", 1), lease("b", "", 301)])),
        |seen| seen.access = denied(),
        |seen| seen.missing_name = denied(),
        |seen| seen.state_error = Some("denied".to_owned()),
        |seen| seen.unreadable_tasks = [("t".to_owned(), "invalid".to_owned())].into(),
        |seen| {
            let mut etcd = etcd();
            etcd["spec"]["backup"]["store"]["provider"] = json!("Local");
            seen.etcd = etcd.into();
            seen.has_several_nodes = denied();
        },
    ];
    for (index, fail) in failures.into_iter().enumerate() {
        let mut seen = healthy();
        fail(&mut seen);
        assert_eq!(
            diagnose(&seen, now()).verdict,
            OverallHealth::Unknown,
            "{index}"
        );
    }

    // The Nodes matter only to a Local store.
    let seen = DoctorInputs {
        has_several_nodes: denied(),
        ..healthy()
    };
    assert_eq!(diagnose(&seen, now()).verdict, OverallHealth::Healthy);
}

#[test]
fn unsafe_settings_are_notes_that_change_the_headline_but_not_the_verdict() {
    let (mut etcd, mut pods) = (etcd(), [pod(0), pod(1), pod(2)]);
    etcd["spec"]["backup"]["store"]["provider"] = json!("");
    for (pod, node) in pods.iter_mut().zip(["a", "a", "b"]) {
        pod["spec"]["nodeName"] = json!(node);
    }
    let seen = DoctorInputs {
        etcd: etcd.into(),
        pods: found(json!(pods)),
        ..healthy()
    };

    let report = diagnose(&seen, now());
    assert_eq!(
        codes(&report),
        ["NoStore", "StoreWithoutProvider", "QuorumOnOneNode"]
    );
    assert_eq!(report.verdict, OverallHealth::Healthy);
    let text = report.text(now(), Colours::Off);
    assert!(text.contains("is healthy, but at risk"), "{text}");
}

#[test]
fn a_local_store_is_a_problem_only_on_several_nodes() {
    for (provider, nodes, has_several_nodes, warns) in [
        ("Local", ["a", "a"], false, false),
        ("Local", ["a", "b"], false, true),
        ("Local", ["a", "a"], true, true),
        ("S3", ["a", "b"], true, false),
    ] {
        let (mut etcd, mut pods) = (etcd(), [pod(0), pod(1), pod(2)]);
        etcd["spec"]["backup"]["store"]["provider"] = json!(provider);
        for (pod, node) in pods.iter_mut().zip(nodes) {
            pod["spec"]["nodeName"] = json!(node);
        }
        let seen = DoctorInputs {
            etcd: EtcdObject::from(etcd),
            pods: found(json!(pods)),
            has_several_nodes: Lookup::Found(has_several_nodes),
            ..healthy()
        };
        assert_eq!(
            codes(&diagnose(&seen, now())).contains(&"LocalStoreOnSeveralNodes"),
            warns,
            "{provider} {nodes:?}"
        );
    }
}

#[test]
fn a_data_loss_needs_attention_for_a_day() {
    for (hours, verdict) in [(23, OverallHealth::Action), (25, OverallHealth::Healthy)] {
        let mut leases = leases([3, 5, 8], 41);
        annotate(
            &mut leases[0],
            &LossReport::new(None, ago(hours * 3600)).patch(),
        );
        let seen = DoctorInputs {
            leases: found(leases),
            ..healthy()
        };

        let report = diagnose(&seen, now());
        assert_eq!(codes(&report), ["DataLost"]);
        assert_eq!(report.verdict, verdict);
    }
}

#[test]
fn replaced_corruption_is_listed_for_a_week_and_needs_attention_after_a_recent_loss() {
    let listed: &[&str] = &["CorruptDataReplaced"];
    for (repair, hours, expected, verdict) in [
        (Repair::WalRebuild, 23, listed, OverallHealth::Action),
        (Repair::WalRebuild, 25, listed, OverallHealth::Healthy),
        (Repair::Rejoin, 1, listed, OverallHealth::Healthy),
        (Repair::Rejoin, 169, &[], OverallHealth::Healthy),
    ] {
        let data = LocalData::Broken("page 7".to_owned());
        let corruption = CorruptData::of(&data)
            .unwrap()
            .report(repair, ago(hours * 3600));
        let mut leases = leases([3, 5, 8], 41);
        annotate(&mut leases[1], &corruption.patch());
        let seen = DoctorInputs {
            leases: found(leases),
            ..healthy()
        };

        let report = diagnose(&seen, now());
        assert_eq!(codes(&report), expected);
        assert_eq!(report.verdict, verdict);
    }
}

#[test]
fn false_conditions_are_findings() {
    let diverged = "Members whose data differs from the majority: main-2; replace it";
    for (kind, message, code, command) in [
        (
            "MemberDataConsistent",
            diverged,
            "DataDiverged",
            "replace main main-2",
        ),
        (
            "TLSHandshakeSucceeded",
            "refused",
            "TLSHandshakeFailed",
            "get etcd",
        ),
        (
            "BackupVerified",
            "differs",
            "RestoreTestFailed",
            "verify main -n shoot --full --wait",
        ),
        (
            "DatabaseSpaceAvailable",
            "full",
            "DatabaseFull",
            "spec.etcd.quota",
        ),
        (
            "RestoreSpaceAvailable",
            "small",
            "VolumeTooSmall",
            "spec.storageCapacity",
        ),
        (
            "SecondaryBackupReady",
            "denied",
            "SecondaryBackupFailing",
            "spec.backup.secondaryStore",
        ),
    ] {
        let mut etcd = etcd();
        etcd["status"]["conditions"]
            .as_array_mut()
            .unwrap()
            .push(json!({
                "type": kind, "status": "False", "reason": "R", "message": message,
                "lastTransitionTime": now().to_string(), "lastUpdateTime": now().to_string(),
            }));
        let report = diagnose(
            &DoctorInputs {
                etcd: EtcdObject::from(etcd),
                ..healthy()
            },
            now(),
        );
        assert_eq!(codes(&report), [code]);
        assert!(first_action(&report).contains(command));
    }
}

#[test]
fn the_reason_of_a_sidecar_is_a_finding() {
    let mut object = etcd();
    let message = "At least one member is not ready: main-0: the disk is full";
    object["status"]["conditions"][0] =
        condition("AllMembersReady", "False", "NotAllMembersReady", message);
    let mut seen = healthy();
    seen.etcd = EtcdObject::from(object);
    let report = diagnose(&seen, now());
    assert_eq!(codes(&report), ["MemberNotStarted"]);
    assert!(
        report.findings[0]
            .what
            .ends_with("main-0: the disk is full")
    );
}

#[test]
fn a_rejected_recovery_shows_its_cause_and_is_not_advised_again() {
    let mut status = state("Rejected", "rejected");
    status["lastErrors"] = json!([{ "code": "ERR_QUORUM_NOT_LOST", "description": "main-0 serves", "observedAt": ago(60) }]);
    let mut seen = healthy();
    seen.tasks = found(json!([task(
        "a",
        60,
        &json!({ "recoverFromQuorumLoss": {} }),
        &status
    )]));
    let findings = json!(diagnose(&seen, now()).findings).to_string();
    assert!(
        findings.contains("main-0 serves") && !findings.contains("druid recover"),
        "{findings}"
    );
}

#[test]
fn an_unusable_certificate_requires_action() {
    let mut seen = healthy();
    seen.certificates = vec![Certificate {
        unusable: Some("the key is too short".to_owned()),
        ..certificate("main-client", "tls.crt", Timestamp::MAX)
    }];
    assert_eq!(codes(&diagnose(&seen, now())), ["CertificateUnusable"]);
}

#[test]
fn a_missing_certificate_name_requires_action() {
    let mut seen = healthy();
    seen.missing_name = Lookup::Found(("main-server".to_owned(), "main-client.shop".to_owned()));
    assert_eq!(codes(&diagnose(&seen, now())), ["CertificateName"]);
}

#[test]
fn a_cluster_without_a_ready_pod_requires_action_before_the_operator_reports_it() {
    let mut object = etcd();
    object["status"]["conditions"] =
        json!([condition("Ready", "Unknown", "NoMembersInStatus", "")]);
    object["status"]["conditions"][0]["lastTransitionTime"] = json!(ago(30));
    object["status"]["members"] = Value::Null;
    let mut seen = healthy();
    seen.etcd = EtcdObject::from(object);
    seen.pods = found(json!([unscheduled(0), unscheduled(1), unscheduled(2)]));
    seen.leases = found(json!([]));
    assert!(codes(&diagnose(&seen, now())).contains(&"NoPodReady"));
}

#[test]
fn only_the_start_problem_of_restored_objects_precedes_the_quorum_loss() {
    for (cause, first) in [
        (
            Wait::ObjectsDiffer(Mismatch::Members(3)),
            "MemberNotStarted",
        ),
        (Wait::Shared, "QuorumLost"),
    ] {
        let mut inputs = quorumless();
        let status = inputs.etcd.etcd.as_mut().unwrap().status.as_mut().unwrap();
        status.conditions.as_mut().unwrap()[0].message =
            format!("At least one member is not ready: main-0: {cause}");

        assert_eq!(codes(&diagnose(&inputs, now()))[0], first);
    }
}

#[test]
fn the_start_problem_of_a_single_member_comes_first() {
    let mut inputs = quorumless();
    let etcd = inputs.etcd.etcd.as_mut().unwrap();
    etcd.spec.replicas = druid_api::Int32(1);
    etcd.status.as_mut().unwrap().conditions.as_mut().unwrap()[0].message =
        format!("At least one member is not ready: main-0: {}", Wait::Shared);

    assert_eq!(codes(&diagnose(&inputs, now()))[0], "MemberNotStarted");
}

#[test]
fn cleared_nospace_alarm_is_not_reported_from_an_outdated_condition() {
    let mut etcd = etcd();
    etcd["status"]["conditions"].as_array_mut().unwrap().push(json!({
        "type": "DatabaseSpaceAvailable", "status": "False", "reason": "NoSpaceAlarm", "message": "full",
        "lastTransitionTime": now().to_string(), "lastUpdateTime": now().to_string(),
    }));
    let mut inputs = DoctorInputs {
        etcd: EtcdObject::from(etcd),
        live: Some(live()),
        ..healthy()
    };
    assert!(codes(&diagnose(&inputs, now())).is_empty());

    inputs.live = None;
    assert!(codes(&diagnose(&inputs, now())).contains(&"DatabaseFull"));
}
