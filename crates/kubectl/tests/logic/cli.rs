//! Golden tests for the output of `kubectl druid`. `UPDATE_EXPECT=1` rewrites the files.
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    clippy::too_many_lines,
    reason = "a list of everything"
)]

use std::fmt::Write as _;

use druid_api::{Etcd, EtcdOpsTask};
use druid_kubectl::logic::{
    Build, ChangeRequest, Changes, Colours, CompactTo, EtcdObject, InvalidChange, LeaseHolder,
    NotHalted, OwnedObjects, PlannedChange, PreflightInputs, Progress, Reconciliation,
    ReconciliationState, Resource, Row, SnapshotKind, TaskChanges, TaskRow, TaskSummary,
    UpgradeBlocker, bars, judge, list, maintenance_task, owned_objects, reconciliations,
    snapshot_task, tasks,
};
use druid_operator_core::status::Lookup;
use druid_util::duration::GoDuration;
use druid_util::lines::{Line, Lines};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

fn now() -> Timestamp {
    "2026-11-24T10:20:30Z".parse().unwrap()
}

fn golden(name: &str, text: &str) {
    let path = format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    expect_test::expect_file![path].assert_eq(text);
}

fn etcd(name: &str, status: &Value) -> Value {
    json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
        "metadata": {
            "name": name, "namespace": "shoot", "uid": "u", "generation": 1,
            "creationTimestamp": "2026-11-22T06:20:30Z",
        },
        "spec": {
            "labels": { "a": "b" }, "replicas": 3, "etcd": {},
            "backup": { "store": {
                "prefix": "p", "provider": "S3", "container": "c", "secretRef": { "name": "s" },
            } },
        },
        "status": status,
    })
}

fn condition(kind: &str, status: &str, reason: &str, message: &str) -> Value {
    json!({
        "type": kind, "status": status, "reason": reason, "message": message,
        "lastTransitionTime": "2026-11-24T10:00:00Z", "lastUpdateTime": "2026-11-24T10:00:00Z",
    })
}

fn healthy() -> Value {
    let member = |at: usize, role| {
        json!({
            "name": format!("main-{at}"), "role": role, "status": "Ready",
            "reason": "LeaseSucceeded", "lastTransitionTime": "2026-11-24T10:00:00Z",
        })
    };
    json!({
        "observedGeneration": 1, "ready": true, "readyReplicas": 3,
        "conditions": [
            condition("AllMembersReady", "True", "AllMembersReady", "All members are ready"),
            condition("BackupReady", "True", "BackupSucceeded", "Snapshots are taken"),
            condition("ClusterIDMismatch", "False", "ClusterIDMatch", "They are the same"),
            condition("DataVolumesReady", "True", "NoWarningsFoundForDataVolumes", ""),
            condition("Ready", "True", "Quorate", "The majority of ETCD members is ready"),
        ],
        "members": [member(0, "Leader"), member(1, "Member"), member(2, "Member")],
    })
}

/// Builds an upgrade status. Each member is `done`, `now` (restarting), `old` or `back` (reverted).
fn upgrade(phase: &str, reason: Option<&str>, message: &str, members: [&str; 3]) -> Value {
    let members: Vec<_> = members
        .iter()
        .enumerate()
        .map(|(at, word)| {
            let (phase, version) = match *word {
                "done" => ("Replaced", "3.5.27"),
                "now" => ("Replacing", "3.4.34"),
                "back" => ("PutBack", "3.4.34"),
                _ => ("Pending", "3.4.34"),
            };
            json!({ "name": format!("main-{at}"), "phase": phase, "version": version })
        })
        .collect();
    json!({
        "from": "3.4.34", "to": "3.5.27", "direction": "Upgrade", "phase": phase,
        "reason": reason, "message": message, "members": members,
        "startedAt": "2026-11-24T10:19:00Z", "lastTransitionTime": "2026-11-24T10:19:48Z",
        "record": {
            "attempt": 3, "from": "3.4.34", "to": "3.5.27", "phase": "Rolling",
            "started": "2026-11-24T10:19:00Z", "touched": true, "members": [],
            "snapshot": { "tries": 0, "failures": 0, "state": "Missing" },
        },
    })
}

fn with(name: &str, upgrade: Value) -> Value {
    let mut status = healthy();
    status["upgrade"] = upgrade;
    etcd(name, &status)
}

const ROLLING: &str = "updating main-1 from 3.4.34 to 3.5.27";
const REFUSED: &str = "main-2 does not respond: connection refused: start main-2, or check its endpoint, \
    certificates and network";
const HALTED: &str =
    "disk full; 3 snapshots failed, and no member was restarted: fix the backup store";

fn fleet() -> Vec<EtcdObject> {
    let mut paused = with(
        "paused",
        upgrade("Paused", Some("Paused"), "paused", ["done", "old", "old"]),
    );
    paused["spec"]["upgrade"] = json!({ "paused": true });
    let mut acknowledged = with(
        "seen",
        upgrade(
            "RolledBack",
            Some("PutBack"),
            HALTED,
            ["back", "old", "old"],
        ),
    );
    acknowledged["metadata"]["annotations"] =
        json!({ "druid.gardener.cloud/acknowledge-upgrade-halt": "3" });
    let mut back = upgrade(
        "Waiting",
        Some("NoLeader"),
        "no leader",
        ["done", "done", "old"],
    );
    back["direction"] = json!("Rollback");
    (back["from"], back["to"]) = (json!("3.5.27"), json!("3.4.34"));
    let mut roll = upgrade(
        "Rolling",
        None,
        "2 of 3 members run 3.5.27",
        ["done", "done", "old"],
    );
    roll["direction"] = json!("Roll");
    roll["from"] = json!("3.5.27");
    let mut foreign = with(
        "later",
        upgrade("Teleporting", None, "in progress", ["old", "old", "old"]),
    );
    foreign["metadata"]["namespace"] = json!("other");
    let unreadable = json!({
        "metadata": { "name": "odd", "namespace": "other" }, "spec": { "replicas": "three" },
    });
    let mut asleep = etcd("asleep", &json!({ "ready": true }));
    asleep["spec"]["replicas"] = json!(0);
    asleep["spec"]["backup"] = json!({});
    let mut bad = healthy();
    bad["ready"] = json!(false);
    bad["members"][2]["status"] = json!("NotReady");
    bad["conditions"][1] = condition(
        "BackupReady",
        "False",
        "BackupFailed",
        "The latest delta snapshot is 1 h old",
    );
    [
        with(
            "main",
            upgrade("Rolling", None, ROLLING, ["done", "now", "old"]),
        ),
        foreign,
        with(
            "refused",
            upgrade(
                "Refused",
                Some("MemberUnreachable"),
                REFUSED,
                ["old", "old", "old"],
            ),
        ),
        with(
            "halted",
            upgrade(
                "Blocked",
                Some("SnapshotFailed"),
                HALTED,
                ["old", "old", "old"],
            ),
        ),
        acknowledged,
        paused,
        with("rollback", back),
        with(
            "done",
            upgrade(
                "Succeeded",
                None,
                "all members run 3.5.27",
                ["done", "done", "done"],
            ),
        ),
        with("template", roll),
        etcd("bad", &bad),
        etcd("never", &Value::Null),
        asleep,
        unreadable,
        with(
            "rogue",
            upgrade(
                "Waiting",
                Some("\u{1b}[2J"),
                "a\nb\u{7}",
                ["old", "old", "old"],
            ),
        ),
    ]
    .map(EtcdObject::from)
    .into()
}

fn stateful_set(name: &str, image: &str) -> StatefulSet {
    serde_json::from_value(json!({
        "metadata": { "name": name, "namespace": "shoot" },
        "spec": {
            "selector": {},
            "template": { "spec": { "containers": [{ "name": "etcd", "image": image }] } },
        },
    }))
    .unwrap()
}

fn pods() -> Vec<Pod> {
    let pod = |name: &str, ready: &str| {
        serde_json::from_value(json!({
            "metadata": { "name": name },
            "spec": { "containers": [{ "name": "etcd", "image": "x/etcd-wrapper:v0.6.2" }] },
            "status": { "conditions": [{ "type": "Ready", "status": ready }] },
        }))
        .unwrap()
    };
    let names = ["main-0", "main-1", "main-2"];
    let mut pods: Vec<Pod> = names.iter().map(|it| pod(it, "True")).collect();
    pods.push(pod("main-compactor-x", "False"));
    pods
}

fn observed(etcd: Value) -> PreflightInputs {
    PreflightInputs {
        etcd: EtcdObject::from(etcd),
        stateful_set: Lookup::Found(stateful_set("main", "x/etcd-wrapper:v0.6.2")),
        pods: Lookup::Found(pods()),
        to: None,
    }
}

#[test]
fn list_prints_one_line_per_etcd() {
    let sets = [
        stateful_set("never", "x/etcd-wrapper:v0.6.2"),
        stateful_set("bad", "registry/etcd:v3.5.21"),
    ];
    let rows = Row::all(&fleet(), &sets);
    golden("kubectl-list.txt", &list(&rows, now(), Colours::Off));
    let json = serde_json::to_string_pretty(&rows[..3]).unwrap() + "\n";
    golden("kubectl-list.json", &json);
    let nothing = list(&[], now(), Colours::On);
    assert_eq!(nothing.lines().count(), 1);
}

#[test]
fn upgrade_status_shows_progress_and_blockers() {
    let all = Progress::all(&fleet());
    let plain = bars(&all, now(), Colours::Off);
    golden("kubectl-upgrade.txt", &plain);
    let main: Vec<_> = all.iter().filter(|it| it.name == "main").collect();
    let json = serde_json::to_string_pretty(&main).unwrap() + "\n";
    golden("kubectl-upgrade.json", &json);
    assert!(!plain.contains(['\u{1b}', '\u{7}']), "{plain:?}");
    let painted = bars(&all, now(), Colours::On);
    assert!(
        painted.contains("\u{1b}[31mBlocked\u{1b}[0m"),
        "{painted:?}"
    );
    assert!(!painted.contains("\u{1b}[2J"), "{painted:?}");
}

#[test]
fn upgrade_status_notes_a_pending_spec_beside_a_success() {
    let shown = |generation: i64| {
        let mut etcd = with("main", upgrade("Succeeded", None, "", ["done"; 3]));
        etcd["metadata"]["generation"] = json!(generation);
        let all = Progress::all(&[EtcdObject::from(etcd)]);
        bars(&all, now(), Colours::Off).to_string()
    };

    assert!(!shown(1).contains("the latest spec change is not applied yet"));
    assert!(shown(2).contains("the latest spec change is not applied yet"));
}

#[test]
fn watch_prints_each_change_once() {
    let found = |upgrade: Value| [EtcdObject::from(with("main", upgrade))];
    let mut changes = Changes::default();
    let mut message = Vec::new();
    for seen in [
        found(upgrade("Rolling", None, ROLLING, ["done", "now", "old"])),
        found(upgrade("Rolling", None, ROLLING, ["done", "now", "old"])),
        found(upgrade(
            "Waiting",
            Some("NoLeader"),
            "no leader",
            ["done", "done", "old"],
        )),
        found(upgrade("Succeeded", None, "all", ["done", "done", "done"])),
    ] {
        message.extend(changes.next(&Progress::all(&seen), now()));
    }
    message.extend(changes.next(&[], now()));
    golden("kubectl-watch.txt", &Lines::from_iter(message));
}

#[test]
fn preflight_lists_upgrade_blockers() {
    let mut text = String::new();
    let mut say = |what: &str, deep_reads: &PreflightInputs| {
        let judged = judge(deep_reads);
        write!(text, "# {what}\n{}\n", judged.text(Colours::Off)).unwrap();
        judged
    };
    assert!(say("healthy", &observed(etcd("main", &healthy()))).is_clear());

    let mut bad = etcd("main", &healthy());
    bad["status"]["conditions"][0] = condition(
        "AllMembersReady",
        "False",
        "NotAllMembersReady",
        "one is not",
    );
    bad["status"]["conditions"][1] = condition(
        "BackupReady",
        "False",
        "BackupFailed",
        "The latest delta snapshot is 1 h old",
    );
    bad["status"]["members"][2]["status"] = json!("NotReady");
    bad["metadata"]["generation"] = json!(2);
    let mut bad = observed(bad);
    if let Lookup::Found(pods) = &mut bad.pods {
        pods.remove(0);
        pods[1].status = None;
    }
    assert_eq!(
        say("a pod is missing, one is not ready", &bad)
            .blockers()
            .len(),
        3
    );

    let refused = upgrade(
        "Refused",
        Some("MemberUnreachable"),
        REFUSED,
        ["old", "old", "old"],
    );
    assert!(!say("refused", &observed(with("main", refused))).is_clear());
    let halted = upgrade(
        "Blocked",
        Some("SnapshotFailed"),
        HALTED,
        ["old", "old", "old"],
    );
    assert!(!say("halted", &observed(with("main", halted))).is_clear());
    let rolling = upgrade("Rolling", None, ROLLING, ["done", "now", "old"]);
    assert!(say("in progress", &observed(with("main", rolling))).is_clear());
    let differ = upgrade("Succeeded", None, "all", ["done", "old", "done"]);
    assert!(!say("members differ", &observed(with("main", differ))).is_clear());

    let mut commands = etcd("main", &healthy());
    commands["metadata"]["deletionTimestamp"] = json!("2026-11-24T10:00:00Z");
    commands["metadata"]["annotations"] =
        json!({ "druid.gardener.cloud/suspend-etcd-spec-reconcile": "" });
    commands["spec"]["upgrade"] = json!({ "enabled": false, "paused": true });
    commands["spec"]["backup"] = json!({ "store": { "prefix": "p", "provider": "Floppy" } });
    say("user settings", &observed(commands));

    let mut nothing = observed(etcd("main", &Value::Null));
    nothing.stateful_set = Lookup::Missing;
    nothing.pods = Lookup::Unknown("forbidden".to_owned());
    say("nothing is known", &nothing);
    let mut asleep = etcd("main", &healthy());
    asleep["spec"]["replicas"] = json!(0);
    asleep["spec"]["backup"] = json!({});
    let mut asleep = observed(asleep);
    asleep.pods = Lookup::Found(Vec::new());
    assert!(say("hibernated", &asleep).is_clear());
    let odd = json!({ "metadata": { "name": "main", "namespace": "shoot" }, "spec": 1 });
    let odd = say("unreadable", &observed(odd));
    assert!(matches!(odd.blockers(), [UpgradeBlocker::Unreadable(_)]));
    golden("kubectl-preflight.txt", &text);
    let json = serde_json::to_string_pretty(&judge(&bad)).unwrap() + "\n";
    golden("kubectl-preflight.json", &json);
}

fn task(status: &Value) -> EtcdOpsTask {
    let mut task = serde_json::to_value(snapshot_task("main", SnapshotKind::Full)).unwrap();
    task["status"] = status.clone();
    serde_json::from_value(task).unwrap()
}

#[test]
fn task_summary_reflects_the_status() {
    let operation = |what: &str| {
        json!({
            "type": "Execution", "state": "InProgress", "description": what, "runID": "r",
            "lastUpdateTime": "2026-11-24T10:00:00Z",
        })
    };
    let of = |status: Value| TaskSummary::of(&task(&status));
    assert_eq!(of(Value::Null), TaskSummary::Unseen);
    assert_eq!(
        of(json!({ "state": "Pending", "lastOperation": operation("Waiting for EtcdOpsTask x") })),
        TaskSummary::Going(Line::new("Pending: Waiting for EtcdOpsTask x"))
    );
    let whole = json!({ "state": "Succeeded", "result": { "snapshot": {
        "name": "Full-00000000-00000101-1000.gz", "revision": 101, "size": 14, "sha256": "ab",
    } } });
    let lines = [
        "snapshot   Full-00000000-00000101-1000.gz",
        "revision   101",
        "size       14 bytes",
        "sha256     ab",
    ];
    let lines = lines.into_iter().map(Line::new).collect();
    assert_eq!(of(whole), TaskSummary::Succeeded(lines));
    assert_eq!(
        of(json!({ "state": "Succeeded", "lastOperation": operation("Skipped") })),
        TaskSummary::Succeeded(Line::new("Skipped").into())
    );
    let error =
        json!({ "code": "C", "description": "no\nstore", "observedAt": "2026-11-24T10:00:00Z" });
    assert_eq!(
        of(json!({
            "state": "Rejected", "lastOperation": operation("Not admitted"), "lastErrors": [error],
        })),
        TaskSummary::Ended(Line::new("Rejected: Not admitted (C): no store"))
    );
}

#[test]
fn snapshot_task_has_a_generated_name() {
    let of = |kind| serde_json::to_value(snapshot_task("main", kind)).unwrap();
    let full = of(SnapshotKind::Full);
    assert_eq!(
        full["metadata"],
        json!({ "generateName": "main-snapshot-full-" })
    );
    assert_eq!(full["spec"]["etcdName"], "main");
    let snapshot = |kind| of(kind)["spec"]["config"]["onDemandSnapshot"].clone();
    assert_eq!(snapshot(SnapshotKind::Full)["isFinal"], Value::Null);
    assert_eq!(snapshot(SnapshotKind::Final)["type"], "full");
    assert_eq!(snapshot(SnapshotKind::Final)["isFinal"], true);
    assert_eq!(snapshot(SnapshotKind::Delta)["type"], "delta");
    let compacted = of(SnapshotKind::Compacted);
    let config = json!({ "onDemandSnapshotCompaction": { "timeoutSeconds": 10800 } });
    assert_eq!(compacted["spec"]["config"], config);
}

#[test]
fn maintenance_task_reflects_the_flags() {
    let of = |compact, defragment| {
        let task = serde_json::to_value(maintenance_task("main", compact, defragment, 60)).unwrap();
        let name = task["metadata"]["generateName"]
            .as_str()
            .unwrap()
            .to_owned();
        (name, task["spec"]["config"].clone())
    };
    let asks = |inner: Value| json!({ "onDemandMaintenance": inner });
    for (compact, defragment, name, config) in [
        (
            None,
            true,
            "main-defrag-",
            json!({ "etcdDefragmentation": true, "timeoutSeconds": 60 }),
        ),
        (
            Some(CompactTo::Covered),
            false,
            "main-compact-",
            json!({ "etcdCompaction": true, "timeoutSeconds": 60 }),
        ),
        (
            Some(CompactTo::Revision(7)),
            true,
            "main-compact-",
            json!({
                "etcdCompaction": true, "compactionRevision": 7, "etcdDefragmentation": true,
                "timeoutSeconds": 60,
            }),
        ),
        (
            Some(CompactTo::Age(GoDuration::seconds(5400))),
            false,
            "main-compact-",
            json!({ "etcdCompaction": true, "compactionAge": "1h30m0s", "timeoutSeconds": 60 }),
        ),
    ] {
        assert_eq!(of(compact, defragment), (name.to_owned(), asks(config)));
    }
}

/// Returns a named task that was created `minutes` ago.
fn listed(name: &str, minutes: i64, mut task: EtcdOpsTask, status: Value) -> EtcdOpsTask {
    task.metadata.generate_name = None;
    task.metadata.name = Some(name.to_owned());
    task.metadata.namespace = Some("shoot".to_owned());
    let created = now() - jiff::SignedDuration::from_mins(minutes);
    let mut object = serde_json::to_value(task).unwrap();
    object["metadata"]["creationTimestamp"] = json!(created.to_string());
    object["status"] = status;
    serde_json::from_value(object).unwrap()
}

#[test]
fn tasks_are_sorted_by_creation_time() {
    let says = |state: &str, text: &str| {
        json!({ "state": state, "lastOperation": {
            "type": "Execution", "state": "InProgress", "description": text, "runID": "r",
            "lastUpdateTime": "2026-11-24T10:00:00Z",
        } })
    };
    let defrag = || maintenance_task("main", None, true, 900);
    let result = json!({ "reclaimedBytes": 7, "members": [
        { "name": "main-0", "bytesBefore": 10, "bytesAfter": 3 },
    ] });
    let mut done = says("Succeeded", "1 member defragmented, 7 bytes reclaimed");
    done["result"] = result;
    let snapshot = snapshot_task("main", SnapshotKind::Full);
    let running = |text| listed("b", 2, defrag(), says("InProgress", text));
    let all = [
        listed("c", 1, snapshot.clone(), Value::Null),
        listed("a", 30, defrag(), done),
        running("Defragmenting member main-1"),
        listed("d", 3, snapshot, says("Rejected", "No\u{1b}[2J store")),
    ];
    let rows = TaskRow::all(&all);
    let mut text = tasks(&rows, now(), Colours::Off).to_string();
    writeln!(text, "\n{}", serde_json::to_string_pretty(&rows).unwrap()).unwrap();
    let mut changes = TaskChanges::default();
    assert_eq!(changes.next(TaskRow::all(&all)).len(), 4);
    assert!(changes.next(TaskRow::all(&all)).is_empty());
    let later = running("Defragmenting member main-2");
    let news = changes.next(TaskRow::all([&all[1], &later]));
    text += &Lines::from_iter(news);
    assert_eq!(
        changes.next(TaskRow::all(&all)).len(),
        3,
        "two are new, one says something else"
    );
    writeln!(text, "{:?}", TaskSummary::of(&all[1])).unwrap();
    assert!(!text.contains('\u{1b}'));
    assert!(tasks(&[], now(), Colours::Off).is_empty());
    golden("kubectl-tasks.txt", &text);
}

fn read(object: &Value) -> Box<Etcd> {
    EtcdObject::from(object.clone()).etcd.unwrap()
}

fn decided(request: ChangeRequest, object: &Value) -> Result<PlannedChange, InvalidChange> {
    request.decide(&read(object))
}

fn patch(request: ChangeRequest, object: &Value) -> Value {
    match decided(request, object) {
        Ok(PlannedChange::Write { patch, .. }) => patch,
        other => panic!("{request:?}: {other:?}"),
    }
}

fn is_already(request: ChangeRequest, object: &Value) -> bool {
    matches!(decided(request, object), Ok(PlannedChange::Already(_)))
}

#[test]
fn only_the_current_halt_is_acknowledged() {
    let of = |object: &Value| decided(ChangeRequest::Acknowledge, object);
    let phase = |phase: &str| with("main", upgrade(phase, None, HALTED, ["back", "old", "old"]));
    let patch = json!({ "metadata": { "annotations": {
        "druid.gardener.cloud/acknowledge-upgrade-halt": "3",
    } } });
    for halted in ["Blocked", "RolledBack"] {
        let expected = PlannedChange::Write {
            patch: patch.clone(),
            says: "has its halt acknowledged; the operator retries".to_owned(),
        };
        assert_eq!(of(&phase(halted)), Ok(expected));
    }
    let not = |why| Err(InvalidChange::NotHalted(why));
    assert_eq!(
        of(&phase("Waiting")),
        not(NotHalted::Phase("Waiting".to_owned()))
    );
    assert_eq!(of(&etcd("main", &healthy())), not(NotHalted::Never));
    let mut before = phase("Blocked");
    before["metadata"]["annotations"] = patch["metadata"]["annotations"].clone();
    assert!(is_already(ChangeRequest::Acknowledge, &before));
    before["status"]["upgrade"]["record"] = Value::Null;
    assert_eq!(of(&before), not(NotHalted::NoRecord));
}

#[test]
fn resume_of_a_halted_upgrade_names_acknowledge() {
    let mut halted = with("main", upgrade("Blocked", None, HALTED, ["old"; 3]));
    let error = decided(ChangeRequest::Resume, &halted).unwrap_err();
    let command = "kubectl druid upgrade acknowledge main -n shoot";
    assert!(error.to_string().ends_with(command), "{error}");

    halted["metadata"]["annotations"] =
        json!({ "druid.gardener.cloud/acknowledge-upgrade-halt": "3" });
    assert!(is_already(ChangeRequest::Resume, &halted));
}

#[test]
fn pause_is_idempotent_and_detects_pruning() {
    let mut object = etcd("main", &healthy());
    assert!(is_already(ChangeRequest::Resume, &object));
    let paused = patch(ChangeRequest::Pause, &object);
    assert_eq!(paused, json!({ "spec": { "upgrade": { "paused": true } } }));
    assert!(!ChangeRequest::Pause.is_kept(&read(&object)));
    object["spec"]["upgrade"] = paused["spec"]["upgrade"].clone();
    assert!(
        ChangeRequest::Pause.is_kept(&read(&object))
            && !ChangeRequest::Resume.is_kept(&read(&object))
    );
    assert!(is_already(ChangeRequest::Pause, &object));
    let resumed = patch(ChangeRequest::Resume, &object);
    assert_eq!(resumed["spec"]["upgrade"]["paused"], false);
}

#[test]
fn pause_and_resume_keep_the_other_settings_of_the_upgrade_annotation() {
    let annotations = |value: &str| json!({ "druid.gardener.cloud/upgrade": value });
    let annotated = |value: &str| json!({ "metadata": { "annotations": annotations(value) } });
    let (pinned, paused) = (r#"{"version":"3.5"}"#, r#"{"paused":true,"version":"3.5"}"#);
    let mut object = etcd("main", &healthy());
    object["metadata"]["annotations"] = annotations(pinned);
    let fallback = ChangeRequest::Pause.fallback(&read(&object)).unwrap();
    let text = fallback["metadata"]["annotations"]["druid.gardener.cloud/upgrade"].as_str();
    assert_eq!(text.unwrap().parse::<Value>().ok(), paused.parse().ok());
    assert_eq!(ChangeRequest::Resume.fallback(&read(&object)), None);

    object["metadata"]["annotations"] = annotations(paused);
    assert!(is_already(ChangeRequest::Pause, &object));
    assert_eq!(patch(ChangeRequest::Resume, &object), annotated(pinned));
    object["spec"]["upgrade"] = json!({ "paused": false });
    assert_eq!(patch(ChangeRequest::Resume, &object), annotated(pinned));
    object["spec"]["upgrade"] = json!({ "paused": true });
    let mut both = annotated(pinned);
    both["spec"] = json!({ "upgrade": { "paused": false } });
    assert_eq!(patch(ChangeRequest::Resume, &object), both);

    object["metadata"]["annotations"] = annotations(r#"{"verison":"3.5"}"#);
    let error = decided(ChangeRequest::Resume, &object).unwrap_err();
    assert!(error.to_string().contains("verison"), "{error}");
}

#[test]
fn annotation_changes_are_idempotent() {
    let suspend = "druid.gardener.cloud/suspend-etcd-spec-reconcile";
    let disable = "druid.gardener.cloud/disable-etcd-component-protection";
    let bare = etcd("main", &healthy());
    for (name, on, off) in [
        (suspend, ChangeRequest::Suspend, ChangeRequest::Follow),
        (disable, ChangeRequest::Unprotect, ChangeRequest::Protect),
    ] {
        let mut marked = bare.clone();
        marked["metadata"]["annotations"] = json!({ name: "by somebody" });
        let annotated = |value: Value| json!({ "metadata": { "annotations": { name: value } } });
        assert_eq!(patch(on, &bare), annotated(json!("")));
        assert_eq!(patch(off, &marked), annotated(Value::Null));
        assert!(is_already(off, &bare) && is_already(on, &marked), "{name}");
    }
    let operation = "druid.gardener.cloud/operation";
    let mut asked = bare.clone();
    asked["metadata"]["annotations"] = json!({ operation: "reconcile" });
    assert_eq!(
        patch(ChangeRequest::Trigger, &bare)["metadata"]["annotations"],
        json!({ operation: "reconcile" })
    );
    assert!(is_already(ChangeRequest::Trigger, &asked));
    asked["metadata"]["annotations"][suspend] = json!("");
    assert_eq!(
        decided(ChangeRequest::Trigger, &asked),
        Err(InvalidChange::Suspended)
    );
    asked["metadata"]["deletionTimestamp"] = json!("2026-11-24T10:00:00Z");
    assert_eq!(
        decided(ChangeRequest::Trigger, &asked),
        Err(InvalidChange::Deleting)
    );
}

/// Returns an Etcd whose status reports generation 2 as rolled out.
fn reconciled() -> Value {
    let mut object = etcd("main", &healthy());
    let updated = condition("AllMembersUpdated", "True", "AllMembersUpdated", "so it is");
    let conditions = object["status"]["conditions"].as_array_mut().unwrap();
    conditions.push(updated);
    object["metadata"]["generation"] = json!(2);
    object["status"]["observedGeneration"] = json!(2);
    object
}

#[test]
fn conditions_of_an_older_spec_are_ignored() {
    let of = |object: &Value| ReconciliationState::of(&read(object));
    assert_eq!(of(&reconciled()), ReconciliationState::Done);
    for name in ["druid.gardener.cloud/operation", "gardener.cloud/operation"] {
        let mut asked = reconciled();
        asked["metadata"]["annotations"] = json!({ name: "reconcile" });
        assert_eq!(of(&asked), ReconciliationState::Asked, "{name}");
    }
    let mut behind = reconciled();
    behind["status"]["observedGeneration"] = json!(1);
    assert_eq!(of(&behind), ReconciliationState::Behind);
    behind["status"] = Value::Null;
    assert_eq!(of(&behind), ReconciliationState::Behind);

    let mut old = reconciled();
    old["status"]["conditions"][5] = condition("AllMembersUpdated", "False", "R", "one is old");
    assert_eq!(
        of(&old),
        ReconciliationState::Updating("one is old".to_owned())
    );
    old["metadata"]["annotations"] =
        json!({ "druid.gardener.cloud/disable-etcd-runtime-component-creation": "" });
    assert_eq!(
        of(&old),
        ReconciliationState::Done,
        "there are no pods to wait for"
    );
    let mut starts = reconciled();
    starts["status"]["conditions"][0] = condition("AllMembersReady", "False", "R", "one is not");
    assert_eq!(
        of(&starts),
        ReconciliationState::Starting("one is not".to_owned())
    );
    starts["spec"]["replicas"] = json!(0);
    assert_eq!(of(&starts), ReconciliationState::Done, "it is hibernated");
}

/// Observes the Etcd for a minute, and returns the row of its reconcile.
fn waited_for(object: &Value) -> Reconciliation {
    let etcd = read(object);
    let state = ReconciliationState::of(&etcd);
    let mut row = Reconciliation::triggered(&("shoot".to_owned(), "main".to_owned()));
    for seconds in [0, 60] {
        assert!(!row.is_over(), "the operator gets one more check");
        row.observed(&state, seconds);
        row.add_activity(&state, &etcd);
    }
    row
}

#[test]
fn reconciliation_reports_the_activity_and_ends_at_a_refusal() {
    let mut updating = reconciled();
    updating["status"]["conditions"][5] = condition("AllMembersUpdated", "False", "R", "old");
    updating["status"]["lastOperation"] = json!({
        "type": "Reconcile", "state": "Processing", "description": "restarting main-1", "runID": "r",
        "lastUpdateTime": "2026-11-24T10:00:00Z",
    });
    let row = waited_for(&updating);
    assert!(!row.is_over() && row.says.ends_with("restarting main-1"));

    for phase in ["Refused", "Blocked"] {
        let mut stopped = updating.clone();
        stopped["status"]["upgrade"] = upgrade(phase, Some("Code"), "the cause", ["old"; 3]);
        let row = waited_for(&stopped);
        assert!(row.is_over() && row.is_failed(), "{phase}");
        assert!(row.says.starts_with("Code: the cause; "), "{}", row.says);

        // The new spec may be the remedy.
        stopped["metadata"]["generation"] = json!(3);
        assert!(!waited_for(&stopped).is_over(), "{phase}");
    }

    updating["metadata"]["generation"] = json!(3);
    updating["status"]["lastErrors"] = json!([{ "code": "C", "description": "invalid quota", "observedAt": "2026-11-24T10:00:00Z" }]);
    let row = waited_for(&updating);
    assert!(row.is_over() && row.says.contains("invalid quota"));
}

/// Returns an Etcd with healthy members, for which the operator has failed to apply generation 2.
fn failed_with(cause: &str) -> Value {
    let at = "2026-11-24T10:00:00Z";
    let mut object = reconciled();
    object["metadata"]["uid"] = json!("uid-1");
    object["status"]["lastErrors"] =
        json!([{ "code": "C", "description": cause, "observedAt": at }]);
    object["status"]["lastOperation"] = json!({
        "type": "Reconcile", "state": "Error", "description": "failed", "runID": "uid-1-2", "lastUpdateTime": at,
    });
    object
}

#[test]
fn wait_fails_if_the_members_are_ready_but_the_volumes_were_not_expanded() {
    let row = waited_for(&failed_with("cannot expand PVC"));

    assert!(row.is_over() && row.is_failed(), "{}", row.says);
    assert!(row.says.contains("cannot expand PVC"), "{}", row.says);
}

#[test]
fn wait_outlasts_a_transient_error() {
    let mut row = Reconciliation::triggered(&("shoot".to_owned(), "main".to_owned()));

    let failing = ReconciliationState::of(&read(&failed_with("status 500")));
    for seconds in [0, 15] {
        row.observed(&failing, seconds);
        assert!(!row.is_over(), "{}", row.says);
    }

    row.observed(&ReconciliationState::of(&read(&reconciled())), 16);
    assert!(row.is_over() && !row.is_failed());
}

#[test]
fn error_of_an_earlier_spec_ends_the_wait_only_if_the_latest_spec_is_invalid_too() {
    let mut edited = failed_with("the earlier cause");
    edited["metadata"]["generation"] = json!(3);
    edited["spec"]["backup"] = json!({});
    let row = waited_for(&edited);
    assert!(!row.is_over(), "{}", row.says);
    assert!(row.says.contains("the earlier cause"), "{}", row.says);

    edited["spec"]["etcd"]["config"] = json!({ "election-timeout": 100 });
    assert!(waited_for(&edited).is_over());
}

#[test]
fn timeout_reports_the_error_of_an_invalid_spec_also_during_a_rolling_update() {
    let mut invalid = failed_with("invalid election-timeout");
    invalid["status"]["observedGeneration"] = json!(1);
    invalid["status"]["upgrade"] = upgrade("Rolling", None, "restarting", ["old"; 3]);

    let row = waited_for(&invalid);
    assert!(
        row.says.contains("invalid election-timeout"),
        "{}",
        row.says
    );
}

#[test]
fn list_shows_an_error_instead_of_the_success_of_an_earlier_rolling_update() {
    let mut object = failed_with("cannot expand PVC");
    object["status"]["upgrade"] = upgrade("Succeeded", None, "done", ["old"; 3]);

    let rows = Row::all(&[EtcdObject::from(object)], &[]);
    let table = list(&rows, now(), Colours::Off).to_string();
    assert!(
        table.contains("Error") && !table.contains("Succeeded"),
        "{table}"
    );
    assert_eq!(json!(rows)[0]["error"], "cannot expand PVC");
}

#[test]
fn reconciliation_ends_on_success_or_permanent_error() {
    let key = |name: &str| ("shoot".to_owned(), name.to_owned());
    let triggered = || Reconciliation::triggered(&key("main"));
    let asked = triggered();
    assert!(!asked.is_over() && !asked.is_failed());
    let mut waits = triggered();
    waits.observed(&ReconciliationState::Starting("one is\nnot".to_owned()), 7);
    assert!(!waits.is_over() && waits.is_failed(), "if the time is over");
    let mut done = triggered();
    done.observed(&ReconciliationState::Done, 12);
    assert!(done.is_over() && !done.is_failed());
    let mut gone = triggered();
    gone.record_error("the Etcd does not exist".to_owned(), false, 3);
    let mut silent = triggered();
    silent.record_error("no answer".to_owned(), true, 3);
    assert!(gone.is_over() && gone.is_failed() && !silent.is_over());
    let failed = Reconciliation::failed(&key("other"), "forbidden".to_owned());
    assert!(failed.is_over() && failed.is_failed());

    let all = [asked, waits, done, gone, failed];
    let mut text = reconciliations(&all, Colours::Off).to_string();
    for one in &all {
        writeln!(text, "{}", one.line()).unwrap();
    }
    text += &serde_json::to_string_pretty(&all[1..2]).unwrap();
    golden("kubectl-reconciliation.txt", &(text + "\n"));
}

#[test]
fn resource_table_reports_unlisted_kinds() {
    let mut main = OwnedObjects::new(&("shoot".to_owned(), "main".to_owned()));
    let at = |text: &str| Some(text.parse().unwrap());
    main.add(
        Resource::Pods,
        vec![
            ("main-1".to_owned(), at("2026-11-24T10:20:00Z")),
            ("main-0".to_owned(), None),
        ],
    );
    main.add(
        Resource::Leases,
        vec![("main-0".to_owned(), at("2026-11-22T10:20:30Z"))],
    );
    main.add_unlisted(Resource::Secrets, "forbidden\u{1b}[2J".to_owned());
    let bare = OwnedObjects::new(&("shoot".to_owned(), "other".to_owned()));
    let all = [main, bare];
    let mut text = owned_objects(&all, now(), Colours::Off).to_string();
    assert!(!text.contains('\u{1b}'));
    text += &serde_json::to_string_pretty(&all[..1]).unwrap();
    golden("kubectl-resources.txt", &(text + "\n"));
}

#[test]
fn version_shows_the_commit_the_platform_and_the_etcd_versions() {
    let build = Build::new("1.2.3", Some("1a2b3c4d"), "linux/x86_64".to_owned());
    assert_eq!(&*build.text(true), "1.2.3\n");
    assert!(build.text(false).contains("commit     1a2b3c4d\n"));
    let json = serde_json::to_value(&build).unwrap();
    let known = json!({
        "version": "1.2.3", "commit": "1a2b3c4d", "platform": "linux/x86_64", "etcd": ["3.4", "3.5", "3.6", "3.7"],
    });
    assert_eq!(json, known);
}

#[test]
fn version_of_a_replaced_sidecar_is_not_attributed_to_its_successor() {
    let holder = |name: &str, identity: &str, renewed: &str| {
        let reported =
            json!({ "version": "1.2.3+1a2b3c4d", "renewTime": "2027-01-01T00:00:00.123456789Z" });
        let annotations = json!({ "druid.gardener.cloud/holder-version": reported.to_string() });
        let lease = json!({
            "metadata": { "namespace": "n", "name": name, "annotations": annotations },
            "spec": { "holderIdentity": identity, "renewTime": renewed },
        });
        LeaseHolder::from_lease(&serde_json::from_value(lease).unwrap())
    };
    let (same, later) = ("2027-01-01T00:00:00.123456Z", "2027-01-01T00:00:30.000000Z");
    let sidecars = [
        holder("main-0", "a", same),
        holder("main-1", "b", later),
        holder("main-2", "c", same),
        holder("main-3", "", same),
    ];
    let build = Build {
        operators: Some(Vec::new()),
        sidecars: Some(sidecars.into_iter().flatten().collect()),
        ..Build::new("1.2.3", None, "linux/x86_64".to_owned())
    };

    let expected = "\
version    1.2.3
platform   linux/x86_64
etcd       3.4, 3.5, 3.6, 3.7
operator   none holds a Lease
sidecars   1.2.3+1a2b3c4d (n/main-0, n/main-2)
sidecars   unknown: not druid 0.2.0 or later (n/main-1)
";
    assert_eq!(&*build.text(false), expected);
}

#[test]
fn tasks_are_filtered_by_etcd() {
    let of = |name: &str, etcd: &str| {
        let task = snapshot_task(etcd, SnapshotKind::Full);
        listed(name, 1, task, Value::Null)
    };
    let rows = TaskRow::all(&[of("a", "main"), of("b", "other")]);
    let wanted = ("shoot".to_owned(), "other".to_owned());
    let found = TaskRow::about(rows, &[wanted].into());
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].name, "b");
}
