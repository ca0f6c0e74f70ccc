//! A cluster moves to another Etcd by the commands of the guide, while somebody writes all the time.

use serde_json::Value;

use crate::common_manual::blocks;
use crate::common_operator::etcd::Address;
use crate::common_operator::space::{Space, condition};
use crate::common_operator::writer::Writer;
use crate::common_operator::{Operator, eventually};
use crate::docs::Shell;
use crate::tls::on_all_paths;

fn wrong_certificates_change_nothing(space: &Space, shell: &Shell) {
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
    space.until("trial", "says why it does not join", |it| {
        it["status"]["conditions"]
            .to_string()
            .contains("SourceUnreachable")
            .then_some(())
    });
    assert!(space.pods("trial").is_empty());
    shell.run("kubectl druid move main trial --back", 0);
}

#[test]
fn three_members_move_to_another_etcd_after_a_way_back_and_no_write_is_lost() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _works = Operator::works();
    let space = Space::new(operator, "moves");
    let mut spec = space.spec("main");
    let (_, tls) = on_all_paths(&space, &mut spec);
    space.ready("main", &spec);
    let address = |etcd| Address {
        ip: space.client(etcd),
        tls: Some(tls.clone()),
    };
    let (shell, mut guide) = (Shell::new(&space), blocks("move.md").into_iter());
    wrong_certificates_change_nothing(&space, &shell);
    let before = space.pods("main");
    let old = Writer::start(address("main"));
    shell.follow(guide.by_ref().take(2));
    assert_eq!(
        condition(&space.etcd("next"), "BootstrappedWithExistingCluster"),
        "True"
    );
    assert_eq!(space.pods("main"), before);
    old.check_gap("members join, leave and join again");
    let new = old.move_to(address("next"));
    shell.follow(guide);
    new.check_gap("the source leaves");
    assert_eq!(
        space.etcd("next")["status"]["bootstrapWithExistingCluster"],
        Value::Null
    );
    assert_eq!(
        condition(&space.etcd("next"), "ScaleOperationComplete"),
        "True"
    );
    eventually("the source has stopped", || {
        space.pods("main").is_empty().then_some(())
    });
    shell.run("kubectl druid move main next --back", 1);
    new.finish();
}
