//! The plugin's backup queries, which run in a temporary pod.

mod helm_release;

use serde_json::{Value, json};
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, text};
use test_support::operator::{OLD, Operator, eventually};
use test_support::released;

use super::docs::Shell;

const QUERY_PODS: &str = "pods -l app.kubernetes.io/component=etcd-backup-query";

fn query_pods(ns: &Namespace) -> Vec<Value> {
    let mut pods = ns.list("pods");
    pods.retain(|pod| text(&pod["metadata"]["name"]).contains("-query-"));
    pods
}

fn put(ns: &Namespace, key: &str, value: &str) {
    let address = Address::plain(ns.client("main"));
    eventually(&format!("{key} is written"), || {
        etcd::block(async { etcd::put(&address.channel(), key, value).await.ok() })
    });
}

fn assert_fails(shell: &Shell, query: &str, code: u8, message: &str) {
    let stderr = shell.output(&format!(
        "kubectl druid {query} 2>&1 >/dev/null || echo exit $?"
    ));
    assert!(stderr.contains(message), "{stderr}");
    assert!(stderr.ends_with(&format!("exit {code}\n")), "{stderr}");
}

/// The test's writer and the periodic delta snapshots decide whether the cluster is ahead.
fn assert_history_is_compared_with_the_cluster(shell: &Shell) {
    let output = shell.output("kubectl druid history main --prefix binary 2>&1");
    let (_, end) = output.split_once("The backup ends at revision").unwrap();
    assert!(
        end.contains("The cluster is not ahead") || end.contains(" ahead, at revision "),
        "{output}"
    );
}

/// Queries the Etcd `main` of another test, so that CI needs no Etcd for it.
pub(super) fn assert_backups_can_be_queried(ns: &Namespace, shell: &Shell) {
    // The value spans several frames, and has no final line break.
    let value = "ü\r\n\0\u{1b}".repeat(20_000);
    put(ns, "binary", &value);
    shell.run("kubectl druid snapshot main --delta --wait", 0);

    let compare = r"kubectl druid get main binary | cmp - <(printf 'ü\r\n\0\e%.0s' {1..20000})";
    std::thread::scope(|scope| {
        scope.spawn(|| shell.run(compare, 0));
        scope.spawn(|| assert_fails(shell, "get main absent", 3, "`kubectl druid history "));
        scope.spawn(|| assert_history_is_compared_with_the_cluster(shell));
    });
    assert_fails(shell, "objects other -n shoot", 1, "as shoot/other");
    assert!(query_pods(ns).is_empty());
}

#[test]
#[ignore = "slow: the kubelet reports a query pod's OOM kill and invalid image, and ends its exec streams"]
fn queries_work_during_hibernation_and_report_each_failure() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let Some(released) = released::druid_binary("3b4c33c") else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "queries");
    let shell = Shell::new(&ns);
    create_hibernated_etcd(&ns, &shell);

    let old_image = ns
        .operator
        .cluster
        .load_image_with(&released, "queries", OLD);
    for (flags, code) in [
        (
            format!("--image {old_image}").as_str(),
            "QueryImageUnsupported",
        ),
        ("--image INVALID", "QueryImageUnavailable"),
        (
            "--encryption-provider-secret absent",
            "ProviderSecretMissing",
        ),
        ("--memory 16Mi -o json", "QueryOutOfMemory"),
    ] {
        assert_fails(&shell, &format!("objects main {flags}"), 1, code);
    }

    let on_terminal = shell.output("script -qec 'kubectl druid get main escape' /dev/null");
    assert!(on_terminal.ends_with("\na\\x1b[2J\r\n"), "{on_terminal:?}");

    assert_interruptions_end_the_pod(&ns, &shell);
    assert_documented_permissions_suffice(&ns, &shell);
    assert_limit_range_is_respected(&ns, &shell);
    assert!(query_pods(&ns).is_empty());
}

fn create_hibernated_etcd(ns: &Namespace, shell: &Shell) {
    ns.ready("main", &ns.single("main"));
    put(ns, "small", "value");
    put(ns, "escape", "a\u{1b}[2J");

    // A patch of these values exceeds all buffers between the pod and the plugin.
    let large = format!("{}\n", "x".repeat(1023)).repeat(1024);
    for number in 0..64 {
        put(ns, &format!("large/{number}"), &large);
    }

    // Decoding this object takes more memory than the smallest limit.
    let wide = json!({
        "apiVersion": "example.com/v1", "kind": "Widget",
        "metadata": { "name": "wide", "namespace": "default" },
        "spec": vec![json!({ "a": 0 }); 40_000],
    });
    put(
        ns,
        "/registry/example.com/widgets/default/wide",
        &wide.to_string(),
    );
    shell.run("kubectl druid snapshot main --full --wait", 0);

    ns.patch("main", &json!({ "spec": { "replicas": 0 } }));
    eventually("the member is gone", || {
        ns.pods("main").is_empty().then_some(())
    });
}

/// Runs `action` while a query is blocked on a full pipe. Returns the exit code of the plugin.
fn during_query(shell: &Shell, action: &str) -> String {
    shell.output(&format!(
        "rm -f pipe; mkfifo pipe
         kubectl-druid diff main --from-revision 2 --prefix large/ --patch > pipe & plugin=$!
         exec 3< pipe; head -c 1 <&3 >/dev/null
         {action}
         cat <&3 >/dev/null; wait $plugin || printf $?"
    ))
}

fn assert_interruptions_end_the_pod(ns: &Namespace, shell: &Shell) {
    assert_eq!(
        shell.output("kubectl druid get main large/0 | head -c 1"),
        "x"
    );
    assert_eq!(during_query(shell, "kill -INT $plugin"), "130");
    assert!(query_pods(ns).is_empty());

    let delete = format!("kubectl delete {QUERY_PODS} >&2; sleep 10");
    assert_eq!(during_query(shell, &delete), "1");

    assert_eq!(during_query(shell, "kill -KILL $plugin"), "137");
    eventually("the abandoned pod has ended", || {
        (query_pods(ns)[0]["status"]["phase"] == "Succeeded").then_some(())
    });
    assert_eq!(
        shell.output(&format!("kubectl logs $(kubectl get {QUERY_PODS} -o name)")),
        ""
    );
    shell.run(&format!("kubectl delete {QUERY_PODS}"), 0);
}

fn assert_documented_permissions_suffice(ns: &Namespace, shell: &Shell) {
    let grant = |role: &str, rule: &str| {
        let account = format!("--serviceaccount={}:reader", ns.name);
        shell.run(&format!("kubectl create role {role} {rule}"), 0);
        shell.run(
            &format!("kubectl create rolebinding {role} --role={role} {account}"),
            0,
        );
    };
    shell.run(
        "kubectl create serviceaccount reader; token=$(kubectl create token reader)
         cp config reader; export KUBECONFIG=reader
         kubectl config set-credentials reader --token=$token
         kubectl config set-context --current --user=reader",
        0,
    );
    let query = "get main small --kubeconfig reader";

    grant("etcds", "--verb=get --resource=etcds,statefulsets");
    grant("pods", "--verb=create,get,delete --resource=pods");
    assert_fails(shell, query, 1, "may not create pods/exec, get pods/exec");

    grant("exec", "--verb=create,get --resource=pods/exec");
    assert_eq!(shell.output(&format!("kubectl druid {query}")), "value");
}

fn assert_limit_range_is_respected(ns: &Namespace, shell: &Shell) {
    ns.operator.cluster.apply(&[json!({
        "apiVersion": "v1", "kind": "LimitRange",
        "metadata": { "name": "small", "namespace": ns.name },
        "spec": { "limits": [{ "type": "Container", "min": { "memory": "32Mi" }, "max": { "memory": "256Mi" } }] },
    })]);
    assert_eq!(shell.output("kubectl druid get main small"), "value");
    assert_eq!(
        shell.output("kubectl druid get main small --memory 200Mi"),
        "value"
    );
    assert_fails(shell, "get main small --memory 1Gi", 1, "QueryPodRejected");
}
