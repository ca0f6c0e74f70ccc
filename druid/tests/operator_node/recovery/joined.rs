//! Recovery while a move has joined two Etcds.

use super::*;

fn join(shell: &Shell) {
    shell.run(
        "kubectl druid snapshot main --full --wait; kubectl druid move main next",
        0,
    );
}

/// Joins `next` to `main`, and destroys the volumes of `main` under write load.
fn lose_the_source(ns: &Namespace, shell: &Shell, members: &[&str]) -> Writer {
    let mut spec = ns.spec("main");
    spec["replicas"] = json!(members.len());
    ns.ready("main", &spec);
    join(shell);

    shell.run("(! kubectl druid restore main --timeline 1 --confirm --wait) 2>&1 | grep 'roll back the move'", 0);
    let writer = Writer::start(Address::plain(ns.client("next")));
    destroy(ns, members);
    writer
}

#[test]
#[ignore = "slow: etcd restarts alone from a WAL that lists the member of another Etcd"]
fn source_recovers_from_its_target_and_alone_only_after_the_target_is_abandoned() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "source-lost");
    let shell = Shell::new(&ns);
    let writer = lose_the_source(&ns, &shell, &["main-0"]);
    recover_from_the_target(&ns);
    let writer = writer.move_to(Address::plain(ns.client("main")));
    shell.run("kubectl druid move main next --back", 0);
    writer.await_more();

    ns.kubectl(&["delete", "pvc", "-l", "app.kubernetes.io/part-of=next"]);
    ns.await_ready("main");
    join(&shell);
    writer.await_more();
    recover_without_the_deleted_target(&ns, &shell);
    writer.finish();
}

fn recover_from_the_target(ns: &Namespace) {
    recover(ns, "recover", &json!({}));
    let result = &await_success(ns, "recover")["result"];
    assert_eq!(result["recoveredFrom"], "next-0", "{result:#}");
    await_free(ns);
}

fn recover_without_the_deleted_target(ns: &Namespace, shell: &Shell) {
    shell.run("kubectl annotate etcd next druid.gardener.cloud/abandon-move=true; kubectl delete etcd next", 0);
    ns.await_unready("main-0");
    recover(ns, "careful", &json!({ "allowDataLoss": true }));
    await_end(ns, "careful", "Rejected", "ERR_CLUSTER_SHARED");

    shell.run(
        "kubectl druid recover main --confirm --abandon-other-etcd --wait",
        0,
    );
    await_recovered(ns);
}

#[test]
#[ignore = "slow: six etcd members of two Etcds restart from the target's WAL, and then from its store"]
fn targets_members_and_then_its_backup_recover_the_cluster_and_the_move_finishes() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "both-lost");
    let (shell, source) = (Shell::new(&ns), others(""));
    let writer = lose_the_source(&ns, &shell, &source);
    shell.run("kubectl druid recover next --confirm --wait", 0);
    await_free(&ns);
    writer.finish();

    // The seed still leads, so only the target's store has the latest writes.
    ns.await_ready("next");
    shell.run("kubectl druid snapshot next --delta --wait", 0);
    let latest = etcd::revision(&Address::plain(ns.client("next"))).unwrap();
    destroy(
        &ns,
        &[&source[..], &["next-0", "next-1", "next-2"]].concat(),
    );
    recover(&ns, "recover", &json!({}));
    let result = &await_success(&ns, "recover")["result"];
    assert_eq!(result["sourceRevision"], latest, "{result:#}");
    shell.run("kubectl druid move main next --finish", 0);
}
