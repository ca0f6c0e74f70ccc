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
    shell.run(&format!("echo 'spec: {{ replicas: {target} }}' > p.yaml; kubectl druid move main next --patch p.yaml"), 0);
    test(&ns, &shell);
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
#[ignore = "slow: the garbage collector prunes a target, whose etcd returns from its PVC and then leaves"]
fn pruned_target_leaves_first_and_an_abandoned_target_returns_from_its_volumes() {
    joined("move-pruned", [1, 1], |ns, _| {
        let (writer, before) = (writer(ns, "main"), ns.pods("main"));
        scale(ns, "main", 0);
        await_operation(ns, "main", "waits until the move has ended");
        scale(ns, "main", 1);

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
        writer.await_more();

        prune(ns, "next");
        await_deletion(ns, "next");
        writer.await_more();
        writer.finish();
        assert_eq!(ns.pods("main"), before);
        eventually(
            "only the source's objects remain, with their owner and without marks",
            || {
                let (kinds, label) = (
                    "sts,cm,svc,pdb,lease,role,rolebinding,sa",
                    "app.kubernetes.io/managed-by=etcd-druid",
                );
                let text = ns.kubectl(&["get", kinds, "-l", label, "-o", "json"]);
                let all: Value = serde_json::from_str(&text).unwrap();
                let is_owned = |it: &Value| it["metadata"]["ownerReferences"][0]["name"] == "main";
                (all["items"].as_array()?.iter().all(is_owned) && !text.contains("cloud/shared"))
                    .then_some(())
            },
        );
    });
}

#[test]
#[ignore = "slow: the garbage collector prunes a source, whose etcd serves until the move ends"]
fn pruned_source_waits_for_the_end_of_the_move_and_stays_retired_if_recreated() {
    joined("move-source-pruned", [1, 1], |ns, shell| {
        let (writer, spec) = (writer(ns, "next"), ns.etcd("main")["spec"].take());
        prune(ns, "main");
        await_operation(ns, "main", "the deletion waits");
        writer.await_more();
        shell.run("kubectl druid move main next --finish", 0);
        await_deletion(ns, "main");
        ns.kubectl(&["delete", "pvc", "-l", "app.kubernetes.io/part-of=main"]);
        ns.create("main", &spec);
        await_operation(ns, "main", "has moved");
        eventually("the source has no pods", || {
            ns.pods("main").is_empty().then_some(())
        });

        // The name remains usable as a target.
        prune(ns, "main");
        await_deletion(ns, "main");
        shell.run("kubectl druid move next main", 0);
        writer.finish();
    });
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
#[ignore = "slow: etcd removes the target's member while a source member is frozen"]
fn move_rolls_back_although_a_source_member_is_dead() {
    joined("move-dead-source", [3, 1], |ns, shell| {
        let writer = writer(ns, "main");
        ns.signal_etcd("main-0", Signal::SIGSTOP);
        shell.run("kubectl druid move main next --back", 0);
        ns.signal_etcd("main-0", Signal::SIGCONT);
        writer.await_more();
        writer.finish();
    });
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

#[test]
#[ignore = "slow: a retired etcd returns from its PVC, and Kubernetes deletes the namespace of a move"]
fn wrong_retirement_is_undone_and_namespace_deletion_does_not_wait_for_a_move() {
    joined("move-undone", [1, 1], |ns, shell| {
        let (writer, spec) = (writer(ns, "main"), ns.etcd("main")["spec"].take());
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
        writer.move_to(Address::plain(ns.client("main"))).finish();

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
    });
}

#[test]
#[ignore = "slow: a new source member joins an etcd cluster that includes the target's member"]
fn a_dead_source_member_is_replaced_during_the_move() {
    joined("move-replace", [3, 1], |ns, shell| {
        let writer = writer(ns, "next");
        ns.signal_etcd("main-1", Signal::SIGSTOP);
        shell.run(
            "kubectl druid replace main main-1 --wait --timeout 3m | grep 'was replaced'",
            0,
        );
        shell.run("kubectl druid move main next --finish", 0);
        writer.await_more();
        writer.finish();
    });
}
