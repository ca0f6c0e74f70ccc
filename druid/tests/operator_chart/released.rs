//! Upgrades the chart and the operator of the last released version, beside an Etcd that this version has created.

use druid_sidecar_core::data_loss::DISPOSABLE;
use test_support::operator::OLD;
use test_support::operator::namespace::{Namespace, text};
use test_support::released;

use super::*;
use crate::operator_node::docs::Shell;

const COMMIT: &str = "dfff0ac4";

/// Installs the released chart, whose operator runs `image`.
fn install_released(operator: &Operator, shell: &Shell, image: &str) {
    let mut values = deploy::values(false, Some(&Build::loaded(COMMIT.to_owned())));
    values["image"]["tag"] = json!(image.rsplit_once(':').unwrap().1);

    let root = testbed::root().display().to_string();
    let directory = shell.output(&format!(
        "git -c 'safe.directory=*' -C '{root}' archive {COMMIT} charts/druid | tar -x
        echo '{values}' >values.json
        pwd"
    ));
    let directory = directory.trim();
    helm(
        &operator.cluster,
        &format!(
            "helm install druid {directory}/charts/druid --namespace {NAMESPACE} --create-namespace \
             --values {directory}/values.json"
        ),
    );
}

/// Runs the commands of the guide, and waits until the new operator leads.
fn upgrade(operator: &Operator) {
    const GUIDE: &str = "guides/upgrading-druid.md";
    let released = eventually("the released operator leads", || operator.leader());
    let current = deploy::values(false, Some(&Build::loaded(String::new())));
    let tag = text(&current["image"]["tag"]);

    kubectl(&operator.cluster, &example(GUIDE, "charts/druid/crds", &[]));
    let upgrade = example(GUIDE, "helm upgrade", &CHART);
    helm(
        &operator.cluster,
        &format!("{upgrade} --set image.tag={tag}"),
    );
    eventually("the new operator leads", || {
        operator.leader().filter(|leader| *leader != released)
    });
}

/// Returns whether the only member starts empty after it has lost its data.
fn may_start_empty(ns: &Namespace, etcd: &str) -> bool {
    let lease = ns
        .operator
        .cluster
        .get(ns.name, "leases", &format!("{etcd}-0"));
    lease["metadata"]["annotations"][DISPOSABLE].is_string()
}

fn assert_serves(ns: &Namespace, shell: &Shell, etcd: &str, scheme: &str) {
    ns.await_ready(etcd);
    let etcdctl = format!("kubectl druid etcdctl {etcd} --");
    let members = shell.output(&format!("{etcdctl} member list"));
    assert_eq!(
        members.matches(scheme).count(),
        2,
        "peer and client URL: {members}"
    );
    let value = shell.output(&format!("{etcdctl} get key --print-value-only"));
    assert_eq!(value.trim(), etcd);
}

fn await_no_pods(ns: &Namespace, etcd: &str) {
    eventually("the pods are gone", || {
        ns.pods(etcd).is_empty().then_some(())
    });
}

#[test]
#[ignore = "slow: the released operator creates an Etcd, whose real member then hibernates and is recreated"]
fn upgrade_changes_the_defaults_only_for_new_etcds() {
    let (Some(druid), Some(cluster)) = (released::druid_binary(COMMIT), Cluster::node()) else {
        return;
    };
    let image = cluster.load_image_with(&druid, &format!("{OLD}-{COMMIT}"), OLD);
    let ns = Namespace::new(Operator::on(cluster).into(), "chart-upgrade");
    let shell = Shell::new(&ns);
    shell.install_etcdctl();
    install_released(&ns.operator, &shell, &image);

    let released_members =
        json!({ "replicas": 1, "etcd": { "image": image }, "backup": { "image": image } });
    ns.ready("old", &released_members);
    shell.run("kubectl druid etcdctl old -- put key old", 0);
    eventually("the policy is recorded", || {
        may_start_empty(&ns, "old").then_some(())
    });
    let pods = ns.pods("old");

    upgrade(&ns.operator);
    let smallest = json!({ "replicas": 1 });
    ns.ready("new", &smallest);
    shell.run("kubectl druid etcdctl new -- put key new", 0);
    assert_eq!(ns.pods("old"), pods);

    for (etcd, spec, scheme) in [
        ("old", &released_members, "http://"),
        ("new", &smallest, "https://"),
    ] {
        assert_serves(&ns, &shell, etcd, scheme);

        ns.patch(etcd, &json!({ "spec": { "replicas": 0 } }));
        await_no_pods(&ns, etcd);
        ns.patch(etcd, &json!({ "spec": { "replicas": 1 } }));
        assert_serves(&ns, &shell, etcd, scheme);
        assert_eq!(may_start_empty(&ns, etcd), etcd == "old");

        ns.kubectl(&["delete", "etcd", etcd]);
        await_no_pods(&ns, etcd);
        ns.create(etcd, spec);
        assert_serves(&ns, &shell, etcd, scheme);
    }
}
