//! Recovery without survivors, with a broken disk and a damaged newest delta snapshot.

use super::*;

pub(super) fn recover_the_intact_snapshots_on_the_working_disks(ns: &Namespace, shell: &Shell) {
    let writer = Writer::start(Address::plain(ns.client("main")));
    let intact = etcd::revision(&Address::plain(ns.client("main"))).unwrap();
    shell.run("kubectl druid snapshot main --delta --wait", 0);
    writer.finish();
    shell.run("kubectl druid snapshot main --delta --wait", 0);

    destroy(ns, &others(""));
    let bucket = ns.bucket("main");
    shell.run(
        &format!(
            "seq 99 > $(find '{}' -name 'Incr-*' | sort | tail -1)",
            bucket.display()
        ),
        0,
    );
    let broken = volume(ns, "main-0");
    std::fs::write(broken.join("new.etcd"), "").unwrap();

    recover(ns, "careful", &json!({}));
    let refusal = await_end(ns, "careful", "Rejected", "ERR_BACKUP_NOT_VERIFIED");
    assert!(refusal.contains("only up to revision"), "{refusal}");

    recover(
        ns,
        "with-loss",
        &json!({ "allowDataLoss": true, "removeVolumes": true }),
    );
    let result = &await_success(ns, "with-loss")["result"];
    assert!(
        result["sourceRevision"].as_i64() >= Some(intact),
        "{result:#}"
    );
    assert_eq!(result["missingMembers"], json!(["main-0"]), "{result:#}");
    assert_eq!(volume(ns, "main-0"), broken);

    shell.run("kubectl druid replace main main-0 --wait", 0);
    ns.await_ready("main");
}
