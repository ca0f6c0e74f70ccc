//! Moves a cluster to another Etcd under write load, following `docs/move.md`.

use serde_json::Value;

use crate::operator_node::docs::Shell;
use crate::operator_node::tls::on_all_paths;
use test_support::docs::blocks;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, condition};
use test_support::operator::writer::Writer;
use test_support::operator::{Operator, eventually};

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
    let (shell, mut guide) = (Shell::new(&ns), blocks("move.md").into_iter());
    wrong_certificates_change_nothing(&ns, &shell);
    let before = ns.pods("main");
    let old = Writer::start(address("main"));
    shell.follow(guide.by_ref().take(2));
    assert_eq!(
        condition(&ns.etcd("next"), "BootstrappedWithExistingCluster"),
        "True"
    );
    assert_eq!(ns.pods("main"), before);
    old.check_gap("members join, leave and join again");
    let new = old.move_to(address("next"));
    shell.follow(guide);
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
    new.finish();
}
