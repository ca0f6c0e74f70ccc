//! The operator under test recovers members that run a released version, whose sidecars send no error codes.

use std::path::Path;

use test_support::operator::{OLD, namespace::condition};
use test_support::released;

use super::*;

const COMMIT: &str = "3b4c33c";

/// Creates the Etcd `main` with `druid` in both containers of its members, and starts to write once it is backed up.
fn backed_up_by(ns: &Namespace, druid: &Path) -> Writer {
    // Each test has its own tag, so that it does not replace the image of a concurrent test.
    let label = format!("{OLD}-{}", ns.name);
    let image = ns.operator.cluster.load_image_with(druid, &label, OLD);
    let mut spec = ns.spec("main");
    spec["etcd"]["image"] = json!(image);
    spec["backup"]["image"] = json!(image);

    ns.ready("main", &spec);
    for pod in others("") {
        let pod = ns.operator.cluster.get(ns.name, "pod", pod);
        for container in pod["spec"]["containers"].as_array().unwrap() {
            assert_eq!(container["image"], image);
        }
    }
    ns.until("main", "is backed up", |etcd| {
        (condition(etcd, "BackupReady") == "True").then_some(())
    });

    let writer = Writer::start(Address::plain(ns.client("main")));
    writer.await_more();
    writer
}

/// Destroys the data of both followers. The leader has every acknowledged write.
fn lose_quorum(ns: &Namespace) {
    destroy(ns, &others(&leader(ns)));
    await_loss(ns);
}

#[test]
#[ignore = "slow: a released sidecar follows this operator's recovery instructions"]
fn released_sidecars_recover_with_every_acknowledged_write() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let Some(druid) = released::druid_binary(COMMIT) else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "released-intact");
    let writer = backed_up_by(&ns, &druid);
    lose_quorum(&ns);

    recover(&ns, "recover", &json!({}));
    let result = &await_success(&ns, "recover")["result"];
    assert!(result["backupRevision"].as_i64() >= Some(1), "{result:#}");

    await_recovered(&ns);
    writer.finish();
}

#[test]
#[ignore = "slow: a released sidecar reports an empty store in its own words, without an error code"]
fn empty_store_is_recognized_from_the_text_of_a_released_sidecar() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let Some(druid) = released::druid_binary(COMMIT) else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "released-empty");
    let shell = Shell::new(&ns);
    backed_up_by(&ns, &druid).finish();
    let before = written_keys(&ns);
    assert!(!before.is_empty());

    // Without pending events, the survivor uploads no delta snapshot into the emptied store.
    shell.run("kubectl druid snapshot main --delta --wait", 0);
    lose_quorum(&ns);
    shell.run(
        &format!("find '{}' -type f -delete", ns.bucket("main").display()),
        0,
    );

    recover(&ns, "careful", &json!({}));
    let refusal = await_end(&ns, "careful", "Rejected", "ERR_BACKUP_NOT_VERIFIED");
    assert!(refusal.contains("no snapshots found"), "{refusal}");

    recover(&ns, "recover", &json!({ "allowDataLoss": true }));
    let result = &await_success(&ns, "recover")["result"];
    // An untranslated refusal counts as a corrupt backup, and is quoted as a possible loss.
    let possible_loss = result["possibleLoss"].as_str().unwrap();
    assert!(!possible_loss.contains("no snapshots found"), "{result:#}");

    await_recovered(&ns);
    assert_eq!(written_keys(&ns), before);
}

/// Returns the keys and values of a [`Writer`].
fn written_keys(ns: &Namespace) -> Vec<(String, String)> {
    let address = Address::plain(ns.client("main"));
    eventually("the keys can be read", || {
        etcd::block(async { etcd::beginning(&address.channel(), "written/").await.ok() })
    })
}
