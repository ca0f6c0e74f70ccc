//! Deletions and member failures while two Etcds form one cluster.

use nix::sys::signal::Signal;

use super::*;

/// Runs `test` after `next` has joined `main`, with these numbers of replicas.
fn joined(
    namespace: &'static str,
    [source, target]: [u16; 2],
    test: impl FnOnce(&Namespace, &Shell),
) {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, namespace);
    let (shell, mut spec) = (Shell::new(&ns), ns.spec("main"));
    spec["replicas"] = json!(source);
    ns.ready("main", &spec);
    join(&shell, target);
    test(&ns, &shell);
}

fn join(shell: &Shell, replicas: u16) {
    shell.run(
        &format!("echo 'spec: {{ replicas: {replicas} }}' > p.yaml"),
        0,
    );
    shell.run("kubectl druid move main next --patch p.yaml", 0);
}

fn writer(ns: &Namespace, etcd: &str) -> Writer {
    Writer::start(Address::plain(ns.client(etcd)))
}

fn prune(ns: &Namespace, etcd: &str) {
    ns.kubectl(&[
        "delete",
        "etcd",
        etcd,
        "--cascade=foreground",
        "--wait=false",
    ]);
}

fn await_deletion(ns: &Namespace, etcd: &str) {
    eventually(&format!("{etcd} and its pods are deleted"), || {
        let found = ns.kubectl(&["get", "etcd", etcd, "--ignore-not-found"]);
        (found.trim().is_empty() && ns.pods(etcd).is_empty()).then_some(())
    });
}

#[test]
#[ignore = "slow: etcd members of deleted Etcds return from their PVCs, and leave before they are pruned"]
fn both_sides_return_from_their_volumes_and_a_pruned_target_leaves_first() {
    joined("move-pruned", [1, 1], |ns, _| {
        let writer = writer(ns, "main");
        undo_wrong_retirement(ns);
        // The recreated source has a new Service.
        let writer = writer.move_to(Address::plain(ns.client("main")));

        let source_pods = ns.pods("main");
        assert_hibernation_of_the_source_waits(ns);
        abandon_and_recreate_the_target(ns);
        writer.await_more();

        prune(ns, "next");
        await_deletion(ns, "next");
        writer.finish();
        assert_eq!(ns.pods("main"), source_pods);
        await_only_objects_of_the_source(ns);
    });
}

fn undo_wrong_retirement(ns: &Namespace) {
    let spec = ns.etcd("main")["spec"].take();
    ns.kubectl(&[
        "annotate",
        "etcd",
        "main",
        "druid.gardener.cloud/retired=true",
    ]);
    ns.kubectl(&["delete", "pod", "main-0"]);
    await_operation(ns, "main", "has moved");

    prune(ns, "main");
    await_deletion(ns, "main");
    ns.kubectl(&["delete", "lease", "-l", "app.kubernetes.io/part-of=main"]);
    ns.create("main", &spec);
    ns.await_ready("main");
}

fn assert_hibernation_of_the_source_waits(ns: &Namespace) {
    scale(ns, "main", 0);
    await_operation(ns, "main", "waits until the move has ended");
    scale(ns, "main", 1);
}

fn abandon_and_recreate_the_target(ns: &Namespace) {
    let spec = ns.etcd("next")["spec"].take();
    ns.kubectl(&[
        "annotate",
        "etcd",
        "next",
        "druid.gardener.cloud/abandon-move=true",
    ]);
    prune(ns, "next");
    await_deletion(ns, "next");

    ns.create("next", &spec);
    ns.await_ready("next");
}

fn await_only_objects_of_the_source(ns: &Namespace) {
    let kinds = "sts,cm,svc,pdb,lease,role,rolebinding,sa";
    let label = "app.kubernetes.io/managed-by=etcd-druid";
    let is_owned = |object: &Value| object["metadata"]["ownerReferences"][0]["name"] == "main";
    eventually(
        "only the source's objects remain, with their owner and without marks",
        || {
            let text = ns.kubectl(&["get", kinds, "-l", label, "-o", "json"]);
            let all: Value = serde_json::from_str(&text).unwrap();
            let are_owned = all["items"].as_array()?.iter().all(is_owned);
            (are_owned && !text.contains("cloud/shared")).then_some(())
        },
    );
}

#[test]
#[ignore = "slow: the garbage collector and the namespace controller delete Etcds that share a cluster"]
fn pruned_source_waits_for_the_end_of_the_move_but_a_namespace_deletion_does_not() {
    joined("move-source-pruned", [1, 1], |ns, shell| {
        let writer = writer(ns, "next");
        let spec = ns.etcd("main")["spec"].take();
        prune(ns, "main");
        await_operation(ns, "main", "the deletion waits");
        writer.await_more();
        shell.run("kubectl druid move main next --finish", 0);
        await_deletion(ns, "main");

        assert_recreated_source_stays_retired(ns, &spec);

        // The name remains usable as a target.
        prune(ns, "main");
        await_deletion(ns, "main");
        shell.run("kubectl druid move next main", 0);
        writer.finish();

        assert_namespace_deletion_does_not_wait(ns, shell);
    });
}

fn assert_recreated_source_stays_retired(ns: &Namespace, spec: &Value) {
    ns.kubectl(&["delete", "pvc", "-l", "app.kubernetes.io/part-of=main"]);
    ns.create("main", spec);
    await_operation(ns, "main", "has moved");
    eventually("the source has no pods", || {
        ns.pods("main").is_empty().then_some(())
    });
}

fn assert_namespace_deletion_does_not_wait(ns: &Namespace, shell: &Shell) {
    // The finalizer keeps the StatefulSets, as the webhook would.
    shell.run(
        r#"kubectl patch sts main next -p '{"metadata":{"finalizers":["example.com/keep"]}}'"#,
        0,
    );
    ns.kubectl(&["delete", "namespace", ns.name, "--wait=false"]);
    for etcd in ["main", "next"] {
        ns.until(etcd, "is being removed", |it| {
            (it["status"]["lastOperation"]["type"] == "Delete").then_some(())
        });
    }

    shell.run(
        r#"kubectl patch sts main next -p '{"metadata":{"finalizers":null}}'"#,
        0,
    );
    await_deletion(ns, "main");
    await_deletion(ns, "next");
}

#[test]
#[ignore = "slow: a source's only member rejoins etcd on an empty volume instead of bootstrapping"]
fn single_source_that_lost_its_volume_takes_the_cluster_back() {
    joined("move-volume", [1, 3], |ns, shell| {
        let writer = writer(ns, "next");
        ns.kubectl(&[
            "delete",
            "pvc",
            "-l",
            "app.kubernetes.io/part-of=main",
            "--wait=false",
        ]);
        ns.kubectl(&["delete", "pod", "main-0"]);
        let writer = writer.move_to(Address::plain(ns.client("main")));
        shell.run("kubectl druid move main next --back", 0);
        writer.await_more();
        writer.finish();
    });
}

#[test]
#[ignore = "slow: etcd changes the members of a shared cluster while a source member is frozen"]
fn a_dead_source_member_blocks_no_rollback_and_is_replaced_during_a_move() {
    joined("move-dead-source", [3, 1], |ns, shell| {
        let writer = writer(ns, "main");
        roll_back_beside_a_dead_source_member(ns, shell);
        writer.await_more();

        ns.kubectl(&["delete", "pvc", "-l", "app.kubernetes.io/part-of=next"]);
        join(shell, 1);
        let writer = writer.move_to(Address::plain(ns.client("next")));
        replace_a_dead_source_member(ns, shell);
        shell.run("kubectl druid move main next --finish", 0);
        writer.finish();
    });
}

fn roll_back_beside_a_dead_source_member(ns: &Namespace, shell: &Shell) {
    ns.signal_etcd("main-0", Signal::SIGSTOP);
    shell.run("kubectl druid move main next --back", 0);
    ns.signal_etcd("main-0", Signal::SIGCONT);
    ns.await_ready("main");
}

fn replace_a_dead_source_member(ns: &Namespace, shell: &Shell) {
    ns.signal_etcd("main-1", Signal::SIGSTOP);
    shell.run(
        "kubectl druid replace main main-1 --wait --timeout 3m | grep 'was replaced'",
        0,
    );
}

#[test]
#[ignore = "slow: etcd removes the source's member while a target member is frozen"]
fn move_finishes_without_the_plugin_although_a_target_member_is_dead() {
    joined("move-dead-target", [1, 3], |ns, shell| {
        let writer = writer(ns, "next");
        ns.signal_etcd("next-0", Signal::SIGSTOP);
        ns.await_unready("next-0");
        eventually("an interrupted --finish has patched the target", || {
            shell.run("kubectl druid move main next --finish --timeout 1s", 1);
            let etcd = ns.etcd("next")["spec"]["etcd"].take();
            etcd["bootstrapWithExistingCluster"].is_null().then_some(())
        });
        await_operation(ns, "main", "has moved");
        writer.await_more();
        ns.kubectl(&[
            "delete",
            "pod",
            "next-0",
            "--grace-period=1",
            "--ignore-not-found",
        ]);
        shell.run("kubectl druid move main next --finish", 0);
        writer.finish();
    });
}
