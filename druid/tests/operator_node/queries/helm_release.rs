//! The two commands of the runbook bring back a deleted Helm release, from encrypted backups in S3.
//!
//! The workload cluster is a kube-apiserver with its controllers, which stores its data in an Etcd on the node.

use std::path::Path;

use serde_json::{Value, json};
use test_support::docs::{blocks, example};
use test_support::operator::Operator;
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::Namespace;
use test_support::stores::{BUCKET, S3_KEY, S3_SECRET, S3Server};
use test_support::workdir::succeed;
use testbed::cluster::{ClientWeight, ControlPlane, helm_4_in};
use testbed::relay::{Mode, Relay};

use super::query_pods;
use crate::encryption::has_age;
use crate::operator_node::docs::Shell;

const CHART: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/operator_node/queries/chart"
);
const PROVIDER_CONFIG: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/objects/encryption.yaml");
const DATABASE_BYTES: u64 = 256 << 20;
const WORKLOAD_KUBECTL: &str = "kubectl --kubeconfig workload.kubeconfig";

#[test]
#[ignore = "slow: Helm upgrades a release that a query pod has read from encrypted backups in S3"]
fn deleted_release_returns_with_two_commands_and_can_be_upgraded() {
    if !has_age() {
        return;
    }
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let s3 = S3Server::start();
    let s3_for_pods = Relay::start(
        (operator.cluster.machine(), 0),
        s3.address().into(),
        Mode::Up,
    )
    .unwrap();
    let ns = Namespace::new(operator, "control-plane");
    let shell = Shell::new(&ns);

    create_etcd(&ns, &shell, &s3_for_pods);
    let start_revision = etcd::revision(&Address::plain(ns.client("main"))).unwrap();
    let members = ns.pods("main");
    let directory = tempfile::tempdir().unwrap();
    let _weight = ClientWeight::acquire().unwrap();
    let workload = start_workload_cluster(&ns, &shell, directory.path());
    let helm = |verb: &str| {
        let mut helm = helm_4_in(workload.layout()).unwrap();
        succeed(helm.args([
            verb,
            "shop",
            CHART,
            "--namespace=shop",
            "--create-namespace",
        ]));
    };

    helm("install");
    shell.run(
        &format!("{WORKLOAD_KUBECTL} delete namespace shop --timeout=5m"),
        0,
    );
    shell.run("kubectl druid snapshot main --delta --wait", 0);

    let export = example("runbooks/deleted-objects.md", "--deleted-since", &[]);
    let recreate = example("runbooks/deleted-objects.md", "recreate -f shop.yaml", &[]);
    shell.run(
        &example("runbooks/deleted-objects.md", "install -m", &[]),
        0,
    );
    shell.run(&export, 0);
    shell.run(&recreate, 0);
    helm("upgrade");

    let deployment = shell.output(&format!(
        "{WORKLOAD_KUBECTL} get deploy web -n shop -o json"
    ));
    let deployment: Value = serde_json::from_str(&deployment).unwrap();
    let container = &deployment["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(container["image"], "web.invalid/web:2");
    assert!(container["env"].is_null(), "{container}");

    assert_usage_names_a_rewritten_config_map(&shell);
    assert_history_and_diff_select_objects(&shell, start_revision);
    shell.follow(blocks("runbooks/database-full.md"));
    assert_eq!(ns.pods("main"), members);
    assert!(query_pods(&ns).is_empty());
}

/// The credentials and the age key exist only in Secrets.
fn create_etcd(ns: &Namespace, shell: &Shell, s3: &Relay) {
    shell.run(
        &format!(
            "kubectl label namespace {} pod-security.kubernetes.io/enforce=restricted
             age-keygen | kubectl create secret generic backup-key --from-file=key.txt=/dev/stdin
             kubectl create secret generic store --from-literal=region=us-east-1 --from-literal=s3ForcePathStyle=true \
               --from-literal=accessKeyID={S3_KEY} --from-literal=secretAccessKey={S3_SECRET} \
               --from-literal=endpoint=http://{}",
            ns.name,
            s3.address()
        ),
        0,
    );

    let mut spec = ns.spec("main");
    spec["upgrade"]["enabled"] = json!(true);
    spec["backup"] = json!({
        "store": { "provider": "S3", "container": BUCKET, "prefix": "main", "secretRef": { "name": "store" } },
        "encryption": { "secretRef": { "name": "backup-key" } },
    });
    ns.ready("main", &spec);

    etcd::fill(&Address::plain(ns.client("main")), DATABASE_BYTES);
    shell.run("kubectl druid snapshot main --full --wait", 0);
}

/// Also creates the two files that the runbook uses.
fn start_workload_cluster(ns: &Namespace, shell: &Shell, directory: &Path) -> ControlPlane {
    let url = format!("http://{}:2379", ns.client("main"));
    let flags = [format!("--encryption-provider-config={PROVIDER_CONFIG}")];
    let mut workload = ControlPlane::start_with_etcd(directory, url, &flags).unwrap();
    workload.start_controllers().unwrap();

    shell.run(
        &format!(
            "kubectl config view --raw --flatten --kubeconfig {} > workload.kubeconfig
             cp {PROVIDER_CONFIG} encryption.yaml",
            workload.layout().kubeconfig().display()
        ),
        0,
    );
    workload
}

fn assert_usage_names_a_rewritten_config_map(shell: &Shell) {
    let usage = shell.output(&format!(
        "{{
           {WORKLOAD_KUBECTL} create configmap busy -n shop --from-literal=numbers=$(seq -s, 1000)
           for round in $(seq 50); do {WORKLOAD_KUBECTL} annotate configmap busy -n shop --overwrite round=$round; done
           kubectl druid snapshot main --delta --wait
         }} >/dev/null
         kubectl druid usage main"
    ));
    let (_, most_written) = usage.split_once("MOST WRITTEN KEYS").unwrap();
    assert!(
        most_written.contains("/registry/configmaps/shop/busy"),
        "{usage}"
    );
}

fn assert_history_and_diff_select_objects(shell: &Shell, start_revision: i64) {
    let history = shell.output("kubectl druid history main cm busy -n shop --since '1h ago'");
    assert_eq!(
        history.matches("/registry/configmaps/shop/busy").count(),
        51
    );

    let patch = shell.output(&format!(
        "kubectl create secret generic at-rest --from-file=encryption-configuration.yaml=encryption.yaml
         kubectl druid diff main secret password -n shop --from-revision {start_revision} --patch --show-secrets \
           --encryption-provider-secret at-rest"),
    );
    assert!(patch.contains("+  password: c3dvcmRmaXNo"), "{patch}");
}
