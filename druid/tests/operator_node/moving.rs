//! Moves a cluster to another Etcd under write load, following `docs/guides/move.md`.

mod credentials;
mod faults;

use serde_json::{Value, json};

use crate::operator_node::docs::Shell;
use crate::operator_node::tls::on_all_paths;
use test_support::docs::{Block, blocks};
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, condition};
use test_support::operator::writer::Writer;
use test_support::operator::{Operator, eventually};

/// Returns the guide's commands that join, finish, delete the source, and test a move.
fn guide() -> [Block; 4] {
    let Ok(steps) = blocks("guides/move.md").try_into() else {
        panic!("the guide has four blocks of commands");
    };
    steps
}

fn min_available(ns: &Namespace, etcd: &str) -> u16 {
    let found = ns.kubectl(&["get", "pdb", etcd, "-o", "jsonpath={.spec.minAvailable}"]);
    found.trim().parse().unwrap()
}

fn scale(ns: &Namespace, etcd: &str, replicas: u16) {
    let approval = json!({ "annotations": { "druid.gardener.cloud/operation": "reconcile" } });
    ns.patch(
        etcd,
        &json!({ "metadata": approval, "spec": { "replicas": replicas } }),
    );
}

fn await_operation(ns: &Namespace, etcd: &str, text: &str) {
    ns.until(etcd, text, |it| {
        it["status"]["lastOperation"]
            .to_string()
            .contains(text)
            .then_some(())
    });
}

fn wrong_certificates_change_nothing(ns: &Namespace, shell: &Shell) {
    shell.run(
        "(! kubectl druid move main other) 2>&1 | grep NameNotCertified",
        0,
    );
    let foreign = "spec: { etcd: { clientUrlTls: { tlsCASecretRef: { name: peer-ca } } } }";
    shell.run(
        &format!(
            "echo '{foreign}' > ca.yaml; kubectl druid move main trial --patch ca.yaml --timeout 1s"
        ),
        1,
    );
    ns.until("trial", "reports why it cannot join", |it| {
        it["status"]["conditions"]
            .to_string()
            .contains("SourceUnreachable")
            .then_some(())
    });
    assert!(ns.pods("trial").is_empty());
    shell.run("kubectl druid move main trial --back", 0);
}

#[test]
#[ignore = "slow: six real members join and leave one at a time, in a move, its rollback and a second move"]
fn three_members_move_to_another_etcd_after_a_rollback_and_lose_no_write() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "moves");
    let mut spec = ns.spec("main");
    let (_, tls) = on_all_paths(&ns, &mut spec);
    ns.ready("main", &spec);
    let address = |etcd| Address {
        ip: ns.client(etcd),
        tls: Some(tls.clone()),
    };
    let shell = Shell::new(&ns);
    let [join, finish, _delete_source, trial] = guide();
    wrong_certificates_change_nothing(&ns, &shell);
    let before = ns.pods("main");
    let old = Writer::start(address("main"));
    shell.follow([trial, join]);
    assert_eq!(
        condition(&ns.etcd("next"), "BootstrappedWithExistingCluster"),
        "True"
    );
    assert_eq!(ns.pods("main"), before);
    for etcd in ["main", "next"] {
        assert_eq!(condition(&ns.etcd(etcd), "ClusterShared"), "True");
        assert_eq!(min_available(&ns, etcd), 3);
    }
    old.check_gap("members join, leave and join again");
    let new = old.move_to(address("next"));
    shell.follow([finish]);
    new.check_gap("the source leaves");
    assert_eq!(
        ns.etcd("next")["status"]["bootstrapWithExistingCluster"],
        Value::Null
    );
    assert_eq!(
        condition(&ns.etcd("next"), "ScaleOperationComplete"),
        "True"
    );
    eventually("the source has stopped", || {
        ns.pods("main").is_empty().then_some(())
    });
    shell.run("kubectl druid move main next --back", 1);
    // GitOps restores the source's manifest.
    ns.patch(
        "main",
        &json!({ "metadata": { "annotations": { "druid.gardener.cloud/retired": null } } }),
    );
    scale(&ns, "main", 3);
    await_operation(&ns, "main", "has moved");
    assert!(ns.pods("main").is_empty());
    assert_eq!(min_available(&ns, "next"), 2);
    new.finish();
}
