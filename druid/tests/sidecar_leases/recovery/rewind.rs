//! Seed orders and their failures, on a member whose last acknowledged writes are only in its WAL.

use std::fs;
use std::process::Command;
use std::time::Duration;

use druid_sidecar_core::fence;
use druid_sidecar_core::recovery::test_restore::PARTIAL;
use test_support::etcd::Release;
use test_support::etcd_gateway as gateway;
use test_support::sidecar::Pods;
use test_support::sidecar::backed::{delete, everything, kill_all, names, terminate_server};
use test_support::workdir::succeed;

use super::*;

const BUMP: i64 = 1_000_000_000;

pub(super) struct Single {
    pods: Pods,
    pub(super) namespace: Namespace,
}

impl Single {
    pub(super) fn start(name: &'static str, release: Release) -> Self {
        let (namespace, mut pods) = (Namespace::new(name), with_store(release, &FLAGS));
        // etcd does not commit its database during the test.
        pods.mounted["backend-batch-interval"] = json!(3_600_000_000_000_u64);
        pods.write_mounted();
        namespace.make(&["a-0", "a-full-snap", "a-delta-snap"]);
        let member = &mut pods.members[0];
        let args = [format!("--etcd-wrapper-port={}", member.wrapper)];
        namespace.cluster.apply(&[json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a-0", "namespace": name},
            "spec": {"containers": [{"name": "etcd", "image": "etcd", "args": args}]},
        })]);
        name.clone_into(&mut member.namespace);
        member.kubeconfig = Some(namespace.cluster.kubeconfig());
        member.start();
        member.await_ready();
        await_based(member);
        Self { pods, namespace }
    }

    pub(super) fn member(&self) -> &Pod {
        &self.pods.members[0]
    }

    pub(super) fn member_mut(&mut self) -> &mut Pod {
        &mut self.pods.members[0]
    }

    /// Kills the pod, and starts it with an instruction. `Null` withdraws the instruction.
    pub(super) fn restart_with(&mut self, instruction: &Value) {
        kill_all(&mut self.pods.members[0]);
        let text = instruction.is_object().then(|| instruction.to_string());
        let patch =
            json!({"metadata": {"annotations": {INSTRUCTION: text, REPORT: null}}}).to_string();
        let words = [
            "patch",
            "lease",
            "a-0",
            "--type=merge",
            "-p",
            &patch,
            "-n",
            self.namespace.name,
        ];
        self.namespace.cluster.kubectl(&words);
        self.pods.members[0].start();
    }

    /// Restarts the etcd container if it has exited, as kubelet does.
    pub(super) fn keep_running(&mut self) {
        let member = &mut self.pods.members[0];
        if member.etcd.as_mut().unwrap().try_wait().unwrap().is_some() {
            member.start_etcd();
        }
    }

    pub(super) fn execute(&mut self, instruction: &Value, state: &str) -> Value {
        self.restart_with(instruction);
        let mut report = Value::Null;
        until("the member reports", || {
            self.keep_running();
            report = self.namespace.report("a-0");
            !report.is_null()
        });
        assert_eq!(report["state"], state, "{report}");
        if state == "done" {
            self.member().await_ready();
        }
        report
    }
}

fn rewind(task: &str, point: &Value) -> Value {
    let plan = json!({"seen": 1, "timeline": point["timeline"], "revision": point["revision"]});
    json!({"task": task, "order": "Rewind", "plan": plan})
}

fn tested(member: &Pod, revision: i64) -> Value {
    until("it leads", || member.leads());
    ask(member, "/snapshot/delta");
    ask(
        member,
        &format!("/backup/restorable/point?revision={revision}"),
    )["point"]
        .clone()
}

#[test]
fn undo_of_a_restore_has_the_writes_that_no_snapshotter_stored() {
    let mut it = Single::start("rewind", V3_5_27);
    let (revision, before) = (put(it.member(), "a", "1"), everything(it.member()));
    let order = rewind("restore", &tested(it.member(), revision));
    delete(it.member(), "a");
    let (last, present) = (put(it.member(), "b", "2"), everything(it.member()));

    let outcome = it.execute(&order, "done")["outcome"].clone();
    assert_eq!(everything(it.member()), before);
    assert_eq!(outcome["previous"]["revision"], last);
    assert_eq!(aside(it.member()), 1, "the volume has enough space");
    assert!(put(it.member(), "c", "3") > BUMP);
    let superseding = format!("Full-00000000-{last:08}-");
    assert!(
        !names(it.member())
            .iter()
            .any(|it| it.starts_with(&superseding))
    );
    assert_eq!(
        it.execute(&order, "done")["outcome"],
        outcome,
        "a restart repeats only the report"
    );

    it.execute(&rewind("undo", &outcome["previous"]), "done");
    assert_eq!(everything(it.member()), present);
}

#[test]
fn hold_does_not_cut_the_shutdown_of_a_single_member_short() {
    let mut it = Single::start("single-hold", V3_5_27);
    it.namespace.instruct("a-0", "Hold");
    // The sidecar watches its Lease, and does not report that it has read a hold.
    std::thread::sleep(Duration::from_secs(1));

    terminate_server(it.member_mut());
    std::thread::sleep(4 * fence::GRACE_PERIOD);

    assert!(!it.member().data_dir().join(fence::MARKER).exists());
    put(it.member(), "etcd", "still serves");
}

/// Prepares the restore of a revision, and returns the order for it.
fn prepare(member: &Pod, task: &str, revision: i64) -> Value {
    let point = tested(member, revision);
    let stored = names(member);

    let timeline = point["timeline"].as_str().unwrap();
    ask(
        member,
        &format!("/member/prepare-restore?timeline={timeline}&revision={revision}"),
    );
    assert_eq!(names(member), stored, "a preparation stores nothing");
    assert_eq!(prepared_directories(member), 1);
    rewind(task, &point)
}

fn prepared_directories(member: &Pod) -> usize {
    let entries = fs::read_dir(member.data_dir().parent().unwrap()).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths
        .filter(|path| path.to_string_lossy().contains(".part-"))
        .count()
}

fn uses_of_preparations(member: &Pod) -> usize {
    let log = member.log("server");
    log.matches("using the prepared restore").count()
}

#[test]
fn prepared_restore_is_used_only_for_its_own_point_and_loses_no_later_write() {
    let mut it = Single::start("prepared", V3_5_27);
    let (first, at_first) = (put(it.member(), "a", "1"), everything(it.member()));
    let order = prepare(it.member(), "restore", first);
    let (last, present) = (put(it.member(), "b", "2"), everything(it.member()));

    let outcome = it.execute(&order, "done")["outcome"].clone();
    assert_eq!(uses_of_preparations(it.member()), 1);
    assert_eq!(everything(it.member()), at_first);
    assert_eq!(outcome["previous"]["revision"], last);

    // The undo must ignore the directory that another task has left.
    let revision = put(it.member(), "c", "3");
    assert!(revision > BUMP);
    await_based(it.member());
    prepare(it.member(), "abandoned", revision);
    it.execute(&rewind("undo", &outcome["previous"]), "done");
    assert_eq!(uses_of_preparations(it.member()), 1);
    assert_eq!(everything(it.member()), present);
    assert_eq!(prepared_directories(it.member()), 0);
}

fn users(member: &Pod) -> Value {
    gateway::call(&member.client_url(), "/v3/auth/user/list", &json!({}))["users"].take()
}

#[test]
fn restore_keeps_a_user_that_is_newer_than_its_preparation_unless_the_task_restores_users() {
    let mut it = Single::start("users", V3_5_27);
    let revision = put(it.member(), "a", "1");
    put(it.member(), "a", "2");
    let mut order = prepare(it.member(), "restore", revision);
    // The name of the next full snapshot must have a later second.
    let before_user = druid_common::clock::now();
    std::thread::sleep(Duration::from_secs(1));
    let user = json!({"name": "tenant", "options": {"no_password": true}});
    gateway::call(&it.member().client_url(), "/v3/auth/user/add", &user);

    // The user is only in the WAL.
    it.execute(&order, "done");
    assert_eq!(users(it.member()), json!(["tenant"]));
    assert_eq!(uses_of_preparations(it.member()), 0);

    let route = format!("/backup/restorable/point?revision={revision}");
    assert_eq!(ask(it.member(), &route)["warning"], Value::Null);
    let warning = ask(it.member(), &format!("{route}&restoreUsers=true"))["warning"].to_string();
    assert!(warning.contains("drops 1 of etcd's users"), "{warning}");

    let by_time = format!("/backup/restorable/point?time={before_user}&restoreUsers=true");
    let refusal = it.member().ask(&by_time).body;
    assert!(refusal.contains("taken after the target"), "{refusal}");

    order["task"] = json!("older-users");
    order["plan"]["restoreUsers"] = json!(true);
    it.execute(&order, "done");
    assert_eq!(users(it.member()), Value::Null);
}

#[test]
fn failed_restore_can_be_revoked_and_leaves_the_data_unchanged() {
    let mut it = Single::start("rewind-fails", V3_5_27);
    let last = put(it.member(), "a", "1");
    assert_eq!(
        it.member()
            .ask("/backup/restorable/point?revision=99")
            .status,
        422
    );
    let less = it.execute(
        &json!({"task": "t", "order": "Restore", "plan": {"seen": 1, "tested": 99}}),
        "failed",
    );
    assert!(
        less["why"]
            .as_str()
            .unwrap()
            .contains("reached revision 99"),
        "{less}"
    );
    let mut order = rewind("restore", &json!({"timeline": "1", "revision": 99}));
    // A member with peers applies its WAL on a copy.
    let single = it.pods.mounted["initial-cluster"].take();
    it.pods.mounted["initial-cluster"] = json!(format!(
        "{},a-1=http://127.0.0.1:1",
        single.as_str().unwrap()
    ));
    it.pods.write_mounted();
    it.execute(&order, "failed");
    let log = it.member().log("server");
    assert!(
        log.contains("Copy") && log.contains("stored the latest writes"),
        "{log}"
    );
    it.pods.mounted["initial-cluster"] = single;
    it.pods.write_mounted();
    (order["order"], order["revokes"]) = (json!("Hold"), json!("Rewind"));
    it.restart_with(&order);
    until("the member holds", || {
        it.keep_running();
        it.namespace.report("a-0")["state"] == "holds"
    });
    it.restart_with(&Value::Null);
    it.member().await_ready();
    assert_eq!(
        (put(it.member(), "b", "2"), aside(it.member())),
        (last + 1, 0)
    );
}

#[test]
fn member_restarts_after_a_restore_that_failed_with_its_snapshot_stored() {
    let mut it = Single::start("rewind-late", V3_5_27);
    let revision = put(it.member(), "a", "1");
    let last = put(it.member(), "b", "2");
    let order = rewind("restore", &tested(it.member(), revision));
    let hold = json!({"task": "restore", "order": "Hold"});
    it.execute(&hold, "holds");

    // The store keeps what the restore wrote, and the volume is as if the swap had failed.
    let volume = it.member().data_dir().parent().unwrap().to_owned();
    let held = it.pods.dir.path().join("held-volume");
    succeed(Command::new("cp").arg("-a").args([&volume, &held]));
    it.execute(&order, "done");
    kill_all(&mut it.pods.members[0]);
    fs::remove_dir_all(&volume).unwrap();
    fs::rename(held, &volume).unwrap();

    assert_eq!(it.execute(&hold, "holds")["lineage"]["is"], "unknown");
    it.restart_with(&Value::Null);
    it.member().await_ready();
    assert!(volume.join("released").exists() && !volume.join("held").exists());
    it.restart_with(&Value::Null);
    it.member().await_ready();
    assert_eq!(put(it.member(), "c", "3"), last + 1);
}

#[test]
fn fork_starts_no_etcd_for_a_wal_without_further_changes() {
    let mut it = Single::start("idle-wal", V3_5_27);
    put(it.member(), "a", "1");
    let present = everything(it.member());
    // A hash commits the database. The request for the alarms is then only in the WAL.
    call(it.member(), "/v3/maintenance/hash", &json!({}));
    call(it.member(), "/v3/maintenance/alarm", &json!({}));

    it.execute(&json!({"task": "t", "order": "Hold"}), "holds");
    let fork = json!({"task": "t", "order": "Fork", "plan": {"seen": 500}});
    it.execute(&fork, "done");

    assert!(!it.member().log("server").contains("to apply the WAL"));
    assert_eq!(everything(it.member()), present);
}

fn fork_applies_the_wal_before_the_bump(name: &'static str, release: Release) {
    let mut it = Single::start(name, release);
    let revision = put(it.member(), "a", "1");
    // After an early bump, the comparison would fail and `b` would be missing.
    let transaction = json!({
        "compare": [{"key": "YQ==", "target": "MOD", "mod_revision": revision}],
        "success": [{"request_put": {"key": "Yg=="}}],
    });
    call(it.member(), "/v3/kv/txn", &transaction);
    let present = everything(it.member());
    assert_eq!(
        it.execute(&json!({"task": "t", "order": "Hold"}), "holds")["lineage"]["is"],
        "current"
    );
    let report = it.execute(
        &json!({"task": "t", "order": "Fork", "plan": {"seen": 500}}),
        "done",
    );
    assert!(it.member().log("server").contains("to apply the WAL"));
    assert_eq!(
        report["outcome"]["source"],
        revision + 1,
        "{}",
        it.member().log("server")
    );
    assert_eq!(everything(it.member()), present);
    assert_eq!(
        ask(it.member(), "/backup/restorable")["revision"],
        500 + BUMP
    );
    assert_eq!(put(it.member(), "c", "3"), 501 + BUMP);
}

#[test]
fn seed_serves_without_a_bump_only_if_that_is_accepted() {
    let mut it = Single::start("bump-refused", V3_5_27);
    let (last, present) = (put(it.member(), "a", "1"), everything(it.member()));
    // A restore fails if it cannot remove the leftover of an earlier one, in which `prepared` must be a file.
    let data_dir = it.member().data_dir();
    let leftover = data_dir.with_added_extension("part-0123456789abcdef");
    fs::create_dir_all(leftover.join("prepared")).unwrap();

    let fork = json!({"task": "t", "order": "Fork", "plan": {"seen": 500}});
    let report = it.execute(&fork, "failed").to_string();
    let annotation = "druid.gardener.cloud/accept-loss=500";
    assert!(report.contains(annotation), "{report}");
    assert!(!it.member().is_ready());

    let annotate = [
        "annotate",
        "lease",
        "a-0",
        annotation,
        "-n",
        it.namespace.name,
    ];
    it.namespace.cluster.kubectl(&annotate);
    it.execute(&fork, "done");
    assert_eq!(everything(it.member()), present);
    assert_eq!(put(it.member(), "b", "2"), last + 1);
}

#[test]
fn seed_keeps_every_write_if_the_bump_fails() {
    let mut it = Single::start("fork-fails", V3_5_27);
    let (last, present) = (put(it.member(), "a", "1"), everything(it.member()));
    // The task ends after etcd has applied the WAL in the data directory.
    it.restart_with(&json!({"task": "t", "order": "Fork", "plan": {"seen": 500}}));
    until("the isolated etcd stops", || {
        it.pods.members[0]
            .etcd
            .as_mut()
            .unwrap()
            .try_wait()
            .unwrap()
            .is_some()
    });
    assert!(!it.member().data_dir().with_file_name("wal-replay").exists());
    let report = it.execute(
        &json!({"task": "t", "order": "Hold", "revokes": "Fork", "plan": {"seen": 500, "loss": "Accepted"}}),
        "done",
    );
    assert!(it.member().log("server").contains("revision bump failed"));
    assert_eq!(report["outcome"], Value::Null);
    assert_eq!(everything(it.member()), present);
    assert_eq!(
        (put(it.member(), "b", "2"), aside(it.member())),
        (last + 1, 0)
    );
}

#[test]
fn unwritable_and_unreadable_volumes_are_reported() {
    let mut it = Single::start("broken-disk", V3_5_27);
    let (hold, dir) = (
        json!({"task": "t", "order": "Hold"}),
        it.member().data_dir(),
    );
    // File permissions would not stop root.
    fs::create_dir(dir.with_file_name("held.part")).unwrap();
    let report = it.execute(&hold, "holds");
    assert!(
        report["disk"].is_string() && report["data"]["is"] == "data",
        "{report}"
    );

    fs::rename(dir.join("member/snap/db"), dir.join("db")).unwrap();
    std::os::unix::fs::symlink("db", dir.join("member/snap/db")).unwrap();
    let report = it.execute(&hold, "holds");
    assert!(
        report["disk"].is_string() && report["data"]["is"] == "broken",
        "{report}"
    );
    it.execute(
        &json!({"task": "t", "order": "Hold", "revokes": "Fork"}),
        "failed",
    );
}

#[test]
fn backup_is_restored_up_to_its_damaged_newest_delta() {
    let mut it = Single::start("damaged-end", V3_5_27);
    let (intact, before) = (put(it.member(), "a", "1"), everything(it.member()));
    tested(it.member(), intact);
    assert!(ask(it.member(), "/backup/restorable")["cluster"].is_string());
    put(it.member(), "b", "2");
    let delta = ask(it.member(), "/snapshot/delta");
    fs::write(
        it.member().store.join(delta["snapName"].as_str().unwrap()),
        [7; 200],
    )
    .unwrap();
    let reply = it.member().ask("/backup/restorable");
    assert!(
        reply.status == 422 && reply.body.starts_with(&format!("{PARTIAL}{intact}:")),
        "{}",
        reply.body
    );
    let code = format!("druid-error-code: backuppartial={intact}");
    assert!(
        reply.headers.to_lowercase().contains(&code),
        "{}",
        reply.headers
    );
    it.execute(
        &json!({"task": "t", "order": "Restore", "plan": {"seen": 1, "revision": intact}}),
        "done",
    );
    assert_eq!(everything(it.member()), before);
}

#[test]
fn seed_applies_its_wal_before_the_bump() {
    fork_applies_the_wal_before_the_bump("fork", V3_5_27);
}

#[test]
#[ignore = "slow: etcd 3.4 and 3.6 replay their WAL in isolation before the revision is bumped"]
fn seed_applies_its_wal_before_the_bump_on_other_versions() {
    fork_applies_the_wal_before_the_bump("fork-3-4", Release::V3_4_34);
    fork_applies_the_wal_before_the_bump("fork-3-6", Release::V3_6_15);
}

#[test]
#[ignore = "slow: etcd serves its earlier data again after an undo across a damaged delta"]
fn damaged_delta_after_the_target_does_not_prevent_the_undo() {
    let mut it = Single::start("rewind-damaged", V3_5_27);
    let point = tested(it.member(), put(it.member(), "a", "1"));
    let damaged = put(it.member(), "b", "2");
    let delta = ask(it.member(), "/snapshot/delta");
    tested(it.member(), put(it.member(), "c", "3"));
    fs::write(
        it.member().store.join(delta["snapName"].as_str().unwrap()),
        [7; 200],
    )
    .unwrap();
    assert_eq!(
        it.member()
            .ask(&format!("/backup/restorable/point?revision={damaged}"))
            .status,
        422
    );
    let present = everything(it.member());
    let report = it.execute(&rewind("restore", &point), "done");
    it.execute(&rewind("undo", &report["outcome"]["previous"]), "done");
    assert_eq!(everything(it.member()), present);
}

#[test]
#[ignore = "slow: SIGKILL interrupts the sidecar and etcd at each step of a restore"]
fn restore_and_undo_survive_a_kill_at_each_step() {
    let mut it = Single::start("rewind-killed", V3_5_27);
    let steps = [
        "to apply the WAL",
        "stored the latest writes",
        "decompressing full snapshot",
        "moved aside",
    ];
    for step in steps {
        let (revision, before) = (put(it.member(), step, "1"), everything(it.member()));
        let order = rewind(step, &tested(it.member(), revision));
        put(it.member(), step, "2");
        let present = everything(it.member());
        let count = |it: &Single| it.member().log("server").matches(step).count();
        let earlier = count(&it);
        it.restart_with(&order);
        let is_reached = (0..60_000).any(|_| {
            std::thread::sleep(Duration::from_millis(1));
            it.keep_running();
            count(&it) > earlier
        });
        assert!(is_reached, "{step}");
        let report = it.execute(&order, "done");
        assert_eq!(everything(it.member()), before, "{step}");
        it.execute(&rewind("undo", &report["outcome"]["previous"]), "done");
        assert_eq!(everything(it.member()), present, "{step}");
    }
}
