//! Tests of the `druid operator` process: startup, logging, RBAC, leader election and shutdown.

mod external_members;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::cluster::Cluster;
use test_support::druid_binary;
use test_support::etcd::{free_ports, http_get};
use test_support::tcp_proxy::{Mode, relay};
use test_support::wait::eventually;

const HEAD: &str =
    "apiVersion: config.druid.gardener.cloud/v1alpha1\nkind: OperatorConfiguration\n";

fn druid(kubeconfig: Option<&Path>) -> Command {
    let mut druid = Command::new(druid_binary());
    druid.arg("operator").stdin(Stdio::null());
    for variable in [
        "IMAGEVECTOR_OVERWRITE",
        "KUBECONFIG",
        "POD_NAME",
        "POD_NAMESPACE",
        "RUST_LOG",
    ] {
        druid.env_remove(variable);
    }
    if let Some(path) = kubeconfig {
        druid.arg("--kubeconfig").arg(path);
    }
    druid
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn write(dir: &TempDir, name: &str, text: &str) -> PathBuf {
    let path = dir.path().join(name);
    std::fs::write(&path, text).unwrap();
    path
}

/// A running operator, which is killed on drop.
struct Operator {
    child: Child,
    port: u16,
    dir: TempDir,
}

impl Operator {
    fn start(kubeconfig: &Path, namespace: &str, pod: &str) -> Self {
        Self::elected(kubeconfig, namespace, pod, "{ enabled: true }")
    }

    /// Only for `timing` tests: on a busy machine, the operator loses such a Lease.
    fn with_short_lease(kubeconfig: &Path, namespace: &str, pod: &str) -> Self {
        let election =
            "{ enabled: true, leaseDuration: 3s, renewDeadline: 2s, retryPeriod: 200ms }";
        Self::elected(kubeconfig, namespace, pod, election)
    }

    fn elected(kubeconfig: &Path, namespace: &str, pod: &str, election: &str) -> Self {
        Self::with(kubeconfig, namespace, pod, election, "")
    }

    /// Starts the operator with additional controllers.
    fn with(kubeconfig: &Path, namespace: &str, pod: &str, election: &str, more: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let port = free_ports(1)[0];
        let text = format!(
            "{HEAD}server: {{ metrics: {{ bindAddress: 127.0.0.1, port: {port} }} }}\n\
             leaderElection: {election}\n\
             controllers: {{ etcd: {{ enableEtcdSpecAutoReconcile: true }} {more} }}\n"
        );
        let config = write(&dir, "config.yaml", &text);
        let log = File::create(dir.path().join("log")).unwrap();
        let child = druid(Some(kubeconfig))
            .arg("--config")
            .arg(config)
            .args(["--namespace", namespace])
            .env("POD_NAME", pod)
            // The operator runs in the first namespace.
            .env("POD_NAMESPACE", namespace.split(',').next().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        Self { child, port, dir }
    }

    /// Returns the status and body, if the operator responds.
    fn get(&self, path: &str) -> Option<(u16, String)> {
        let answer = http_get(&format!("http://127.0.0.1:{}", self.port), path)?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        let status = head.split(' ').nth(1)?.parse().ok()?;
        Some((status, body.to_owned()))
    }

    /// Waits until `/readyz` returns this body.
    fn is(&self, says: &str) -> Duration {
        let start = Instant::now();
        eventually(says, || {
            self.get("/readyz").filter(|(_, body)| body.trim() == says)
        });
        start.elapsed()
    }

    fn leads(&self) -> bool {
        let (_, text) = self.get("/metrics").unwrap();
        let line = "leader_election_master_status{name=\"druid-leader-election\"} ";
        let value = text.lines().find_map(|it| it.strip_prefix(line));
        value.unwrap() == "1"
    }

    /// The lines of its log, each a JSON object.
    fn log(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.dir.path().join("log")).unwrap();
        text.lines()
            .map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("no JSON: {line}")))
            .collect()
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.child.id().try_into().unwrap());
        kill(pid, signal).unwrap();
    }

    /// Waits for the process to exit, and returns its exit code.
    fn ended(&mut self) -> Option<i32> {
        eventually("it has ended", || self.child.try_wait().unwrap()).code()
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn holder(cluster: &Cluster, namespace: &str) -> String {
    let of = [
        "--namespace",
        namespace,
        "get",
        "lease",
        "druid-leader-election",
    ];
    let path = ["-o", "jsonpath={.spec.holderIdentity}"];
    cluster.kubectl(&[&of[..], &path].concat())
}

/// Applies the CRDs once per cluster.
fn define(cluster: &Cluster) {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = test_support::kube_api::client(cluster).await;
        test_support::kube_api::define(&client).await;
    });
}

#[test]
fn all_configuration_errors_are_reported_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let wrong = format!(
        "{HEAD}featureGates: {{ UpgradeEtcd: true }}\n\
         controllers: {{ etcd: {{ concurrentSyncs: 0, etcdStatusSyncPeriod: soon }} }}\n\
         logging: {{ logFormat: xml }}\n"
    );
    let output = druid(None)
        .arg("--config")
        .arg(write(&dir, "config.yaml", &wrong))
        .env(
            "IMAGEVECTOR_OVERWRITE",
            write(&dir, "images.yaml", "images: [{ tag: a }]"),
        )
        .output()
        .unwrap();
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(2), "{text}");
    for part in [
        "unknown feature gate \"UpgradeEtcd\"",
        "controllers.etcd.concurrentSyncs: 0 is out of range",
        "controllers.etcd.etcdStatusSyncPeriod: invalid duration \"soon\"",
        "logging.logFormat: unsupported value \"xml\"; use json or text",
        "images.yaml: entry 1 of the image vector has no name",
    ] {
        assert!(text.contains(part), "{part}\n{text}");
    }
}

#[test]
fn a_file_that_cannot_be_read_or_is_no_yaml_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let broken = write(&dir, "broken.yaml", "a: [");
    for (path, part) in [
        (
            Path::new("/nowhere/config.yaml"),
            "/nowhere/config.yaml: cannot be read",
        ),
        (&broken, "broken.yaml: invalid YAML"),
    ] {
        let output = druid(None).arg("--config").arg(path).output().unwrap();
        let text = stderr(&output);
        assert_eq!(output.status.code(), Some(2), "{text}");
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn errors_in_deprecated_flags_name_the_flag() {
    let flags = [
        "--enable-leader-election",
        "--enable-etcd-spec-auto-reconcile=false",
        "--etcd-workers=-1",
        "--etcd-status-sync-period=0s",
        "--feature-gates=UpgradeEtcdVersion=maybe",
    ];
    let output = druid(None).args(flags).output().unwrap();
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(2), "{text}");
    for part in [
        "--etcd-workers: -1 is out of range",
        "--etcd-status-sync-period: invalid duration \"0s\"",
        "--feature-gates: invalid feature gate \"UpgradeEtcdVersion=maybe\"",
    ] {
        assert!(text.contains(part), "{part}\n{text}");
    }
    // An unknown flag is a usage error.
    let output = druid(None).arg("--etcd-worker=1").output().unwrap();
    assert_eq!(output.status.code(), Some(64));
}

#[test]
fn the_help_lists_all_configuration_sources() {
    let output = druid(None).arg("--help").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    for part in [
        "IMAGEVECTOR_OVERWRITE",
        "Exit codes",
        "druid crds | kubectl apply",
        "--etcd-ops-task-requeue-interval",
        "OperatorConfiguration",
    ] {
        assert!(text.contains(part), "{part}\n{text}");
    }
    let output = druid(None).arg("-h").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(!text.contains("--etcd-workers"), "short: {text}");
}

#[test]
fn outside_of_a_pod_it_asks_for_a_kubeconfig() {
    let dir = tempfile::tempdir().unwrap();
    let config = write(&dir, "config.yaml", HEAD);
    let output = druid(None)
        .arg("--config")
        .arg(&config)
        .env_remove("KUBERNETES_SERVICE_HOST")
        .output()
        .unwrap();
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("--kubeconfig or KUBECONFIG"), "{text}");
}

#[test]
fn missing_crds_end_the_operator_and_crds_without_our_fields_are_logged() {
    let cluster = Cluster::start();
    let ends_with = |part: &str| {
        let mut operator = Operator::start(&cluster.kubeconfig(), "default", "alone");
        assert_eq!(operator.ended(), Some(1));
        let log = operator.log();
        let last = &log.last().unwrap()["error"];
        let text = last.as_str().unwrap();
        assert!(text.contains(part), "{text}");
        assert!(text.contains("druid crds | kubectl apply"), "{text}");
    };
    ends_with("CRD etcds.druid.gardener.cloud does not exist");

    let mut definitions = test_support::kube_api::definitions();
    let status = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties";
    for definition in &mut definitions {
        if definition["spec"]["names"]["kind"] == "Etcd" {
            let fields = definition.pointer_mut(status).unwrap();
            fields.as_object_mut().unwrap().remove("upgrade").unwrap();
        }
    }
    cluster.apply(&definitions);
    let operator = Operator::start(&cluster.kubeconfig(), "default", "alone");
    operator.is("ok: leader");
    let log = operator.log();
    let lines = log.iter().filter(|it| it["fields"] == "status.upgrade");
    assert_eq!(lines.count(), 1, "{log:#?}");
}

#[test]
fn an_api_server_that_is_away_is_waited_for() {
    let dir = tempfile::tempdir().unwrap();
    let server = format!("https://127.0.0.1:{}", free_ports(1)[0]);
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{ "name": "c", "cluster": { "server": server } }],
        "users": [{ "name": "c", "user": { "token": "t" } }],
        "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "c" } }],
    });
    let kubeconfig = write(&dir, "kubeconfig", &kubeconfig.to_string());
    let mut operator = Operator::start(&kubeconfig, "default", "alone");
    operator.is("waiting for the CRDs");
    assert_eq!(operator.get("/readyz").unwrap().0, 503);
    assert_eq!(operator.get("/healthz").unwrap().0, 200);
    assert_eq!(operator.get("/else").unwrap().0, 404);
    let waits = |it: &Value| it["message"] == "waiting for the CRDs";
    eventually("it says so", || {
        operator
            .log()
            .iter()
            .filter(|it| waits(it))
            .nth(1)
            .map(drop)
    });
    operator.signal(Signal::SIGTERM);
    assert_eq!(operator.ended(), Some(0));
}

/// A task for an Etcd that does not exist, which the controller rejects.
fn task(namespace: &str, name: &str) -> Value {
    json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdOpsTask",
        "metadata": { "name": name, "namespace": namespace },
        "spec": { "etcdName": "none", "config": { "onDemandSnapshot": { "type": "full" } } },
    })
}

const COPIES: &str = "etcdcopybackupstasks.druid.gardener.cloud";

/// A task that copies a bucket of the node.
fn copy(namespace: &str) -> Value {
    let store = |bucket: &str| json!({ "provider": "Local", "container": bucket, "prefix": "p" });
    json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdCopyBackupsTask",
        "metadata": { "name": "copy", "namespace": namespace },
        "spec": { "sourceStore": store("from"), "targetStore": store("into") },
    })
}

/// Counts the matching requests in the audit log.
fn count_requests(cluster: &Cluster, verb: &str, namespace: &str, what: &str) -> usize {
    let audit = std::fs::read_to_string(cluster.audit_log()).unwrap();
    let part = format!("/namespaces/{namespace}/{what}");
    let lines = audit
        .lines()
        .filter_map(|it| serde_json::from_str::<Value>(it).ok());
    let of_it =
        |it: &Value| it["verb"] == verb && it["requestURI"].as_str().unwrap().contains(&part);
    lines.filter(of_it).count()
}

#[test]
fn disabled_controllers_do_nothing() {
    let cluster = Cluster::shared();
    define(&cluster);
    cluster.kubectl(&["create", "namespace", "off"]);
    cluster.apply(&[copy("off"), task("off", "one")]);
    let off = ", compaction: { enabled: false }, etcdCopyBackupsTask: { enabled: false, \
               concurrentSyncs: 3 }";
    let alone = "{ enabled: false }";
    let operator = Operator::with(&cluster.kubeconfig(), "off", "alone", alone, off);
    operator.is("ok: leader");
    until_rejected(&cluster, "off", "one");
    assert_eq!(
        count_requests(&cluster, "watch", "off", "etcdcopybackupstasks"),
        0
    );
    assert_eq!(count_requests(&cluster, "watch", "off", "jobs"), 0);
    let of = ["--namespace", "off", "get", COPIES, "copy"];
    let fields =
        "jsonpath={.metadata.finalizers}{.status.observedGeneration}{.status.conditions[*].reason}";
    let path = ["-o", fields];
    assert_eq!(
        cluster.kubectl(&[&of[..], &path].concat()),
        "AwaitingOperator"
    );
}

fn until_rejected(cluster: &Cluster, namespace: &str, name: &str) {
    let of = ["--namespace", namespace, "get", "etcdopstask", name];
    let path = ["-o", "jsonpath={.status.state}"];
    eventually("the task is rejected", || {
        let state = cluster.kubectl(&[&of[..], &path].concat());
        (state == "Rejected").then_some(())
    });
}

/// Returns a kubeconfig with the RBAC permissions of the manifests.
fn restricted(cluster: &Cluster, dir: &TempDir) -> PathBuf {
    let mut objects = testbed::deploy::objects(false, None).unwrap();
    objects.retain(|it| it["kind"] != "CustomResourceDefinition");
    cluster.apply(&objects);
    kubeconfig_as(cluster, dir, "druid-system", "druid")
}

/// Returns the kubeconfig of a service account.
fn kubeconfig_as(cluster: &Cluster, dir: &TempDir, namespace: &str, account: &str) -> PathBuf {
    let token = cluster.token(namespace, account);
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{ "name": "c", "cluster": {
            "server": cluster.server(), "certificate-authority": cluster.ca(),
        } }],
        "users": [{ "name": "c", "user": { "token": token } }],
        "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "c" } }],
    });
    write(dir, "kubeconfig", &kubeconfig.to_string())
}

#[test]
fn gardeners_role_is_enough_and_a_missing_permission_is_logged_until_it_is_granted() {
    let cluster = Cluster::shared();
    define(&cluster);
    let namespace = "gardener";
    cluster.kubectl(&["create", "namespace", namespace]);
    let grant = |rules: &[Value]| {
        let version = "rbac.authorization.k8s.io/v1";
        let metadata = json!({ "name": "operator", "namespace": namespace });
        cluster.apply(&[
            json!({ "apiVersion": version, "kind": "Role", "metadata": metadata, "rules": rules }),
            json!({
                "apiVersion": version, "kind": "RoleBinding", "metadata": metadata,
                "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "operator" },
                "subjects": [{ "kind": "ServiceAccount", "name": "operator", "namespace": namespace }],
            }),
        ]);
    };
    let rules = test_support::operator::gardener::rules();
    let mut fewer = rules.clone();
    fewer.retain(|it| it["resources"][0] != "secrets");
    grant(&fewer);
    let dir = tempfile::tempdir().unwrap();
    let kubeconfig = kubeconfig_as(&cluster, &dir, namespace, "operator");
    let more = ", compaction: { enabled: true }, etcdCopyBackupsTask: { enabled: true }";
    let operator = Operator::with(&kubeconfig, namespace, "o", "{ enabled: true }", more);
    let count = |part: &str| {
        let log = operator.log();
        log.iter()
            .filter(|it| it.to_string().contains(part))
            .count()
    };
    let logged = |part: &str| eventually(part, || (count(part) > 0).then_some(()));
    logged("lacks the RBAC permission to watch secrets");
    logged("secrets is forbidden");
    // A hibernated Etcd without TLS reads no Secret, so only the permission check can report this.
    cluster.apply(&[json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
        "metadata": { "name": "idle", "namespace": namespace },
        "spec": { "replicas": 0, "labels": {}, "etcd": {}, "backup": {} },
    })]);
    let errors = || {
        cluster.get(namespace, "etcds.druid.gardener.cloud", "idle")["status"]["lastErrors"].clone()
    };
    eventually("the status names the permission", || {
        errors()
            .to_string()
            .contains("permission to watch secrets")
            .then_some(())
    });
    grant(&rules);
    logged("the operator has all required RBAC permissions");
    eventually("the error is cleared", || errors().is_null().then_some(()));
    for once in [
        "may not read CRDs",
        "read from Endpoints",
        "instead of restarted in place",
        "volumes are not expanded",
        "volumes are not removed",
    ] {
        assert_eq!(count(once), 1, "{once}: {:#?}", operator.log());
    }
    cluster.apply(&[task(namespace, "one")]);
    eventually("an Event is recorded", || {
        let events = cluster.list(namespace, "events.events.k8s.io");
        events.into_iter().find(|it| it["reason"] == "Rejected")
    });
}

#[test]
fn the_manifests_grant_the_permissions_for_jobs() {
    let cluster = Cluster::shared();
    define(&cluster);
    cluster.kubectl(&["create", "namespace", "jobs"]);
    let dir = tempfile::tempdir().unwrap();
    let kubeconfig = restricted(&cluster, &dir);
    cluster.apply(&[copy("jobs")]);
    let alone = "{ enabled: false }";
    let more = ", compaction: { enabled: true }, etcdCopyBackupsTask: { enabled: true }";
    let operator = Operator::with(&kubeconfig, "jobs", "restricted", alone, more);
    operator.is("ok: leader");
    let job = [
        "--namespace",
        "jobs",
        "get",
        "job",
        "copy-worker",
        "--output=name",
    ];
    eventually("the Job is made", || {
        cluster.try_kubectl(&job).status.success().then_some(())
    });
    let watched = ["jobs", "etcdcopybackupstasks", "leases"];
    eventually("all is watched", || {
        let all = watched
            .iter()
            .all(|it| count_requests(&cluster, "watch", "jobs", it) > 0);
        all.then_some(())
    });
    cluster.kubectl(&[
        "--namespace",
        "jobs",
        "delete",
        COPIES,
        "copy",
        "--wait=false",
    ]);
    eventually("the Job is deleted", || {
        (count_requests(&cluster, "delete", "jobs", "jobs/copy-worker") > 0).then_some(())
    });
    let refused = |it: &Value| it.to_string().contains("forbidden");
    assert!(!operator.log().iter().any(refused));
}

#[test]
fn the_manifests_grant_only_the_required_permissions() {
    let cluster = Cluster::shared();
    define(&cluster);
    cluster.kubectl(&["create", "namespace", "rights"]);
    let dir = tempfile::tempdir().unwrap();
    let kubeconfig = restricted(&cluster, &dir);
    cluster.apply(&[task("rights", "one")]);
    let operator = Operator::start(&kubeconfig, "rights", "restricted");
    operator.is("ok: leader");
    until_rejected(&cluster, "rights", "one");
    let refused = |it: &Value| it.to_string().contains("forbidden");
    assert!(!operator.log().iter().any(refused));

    let account = "--as=system:serviceaccount:druid-system:druid";
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role",
        "metadata": { "name": "members", "namespace": "rights" },
        "rules": druid_operator_core::render::role_rules(),
    });
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
        "metadata": { "name": "members", "namespace": "rights" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "members" },
        "subjects": [{ "kind": "ServiceAccount", "name": "main", "namespace": "rights" }],
    });
    for (name, object) in [("role", role), ("binding", binding)] {
        let file = write(&dir, name, &object.to_string());
        cluster.kubectl(&[account, "create", "--filename", file.to_str().unwrap()]);
    }
    for (verb, resource) in [
        ("get", "nodes"),
        ("create", "pods"),
        ("create", "persistentvolumeclaims"),
        ("delete", "persistentvolumes"),
        ("delete", "secrets"),
        ("update", "secrets"),
        ("create", "etcds.druid.gardener.cloud"),
        ("create", "clusterroles.rbac.authorization.k8s.io"),
    ] {
        let query = [
            account,
            "auth",
            "can-i",
            verb,
            resource,
            "--namespace=rights",
        ];
        let answer = cluster.try_kubectl(&query);
        assert_eq!(answer.stdout, b"no\n", "{verb} {resource}");
    }
}

#[test]
fn with_the_roles_of_the_chart_it_works_in_their_namespaces_and_leaves_others_alone() {
    let cluster = Cluster::shared();
    define(&cluster);
    let all = ["roles-a", "roles-b", "roles-c"];
    let mut objects = Vec::new();
    for namespace in all {
        cluster.kubectl(&["create", "namespace", namespace]);
        objects.push(json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
            "metadata": { "name": "main", "namespace": namespace },
            "spec": { "replicas": 1, "labels": { "app": "etcd" }, "etcd": {}, "backup": {} },
        }));
    }
    let dir = tempfile::tempdir().unwrap();
    let mut helm = testbed::cluster::helm(dir.path()).unwrap();
    let set = "namespaces={roles-a,roles-b},serviceAccount.name=limited";
    helm.args(["template", "limited", testbed::deploy::CHART, "--set", set]);
    helm.args(["--namespace", "roles-a"]);
    let created = helm.current_dir(testbed::root()).output().unwrap();
    let created = String::from_utf8(created.stdout).unwrap();
    let created: Vec<Value> = serde_saphyr::from_multiple(&created).unwrap();
    objects.extend(created.into_iter().filter(|it| it["kind"] != "Deployment"));
    cluster.apply(&objects);

    let kubeconfig = kubeconfig_as(&cluster, &dir, "roles-a", "limited");
    let election = "{ enabled: true }";
    let more = ", compaction: { enabled: true }, etcdCopyBackupsTask: { enabled: true }";
    let operator = Operator::with(&kubeconfig, "roles-a,roles-b", "limited", election, more);
    operator.is("ok: leader");
    let get = |namespace, what: &[&str]| {
        let of = ["--namespace", namespace, "get"];
        cluster.try_kubectl(&[&of[..], what].concat())
    };
    for namespace in &all[..2] {
        eventually("its StatefulSet is made", || {
            let found = get(namespace, &["statefulset", "main"]);
            found.status.success().then_some(())
        });
        let span = json!({ "controller": "etcd", "namespace": namespace, "name": "main" });
        eventually("a log line carries the reconcile span", || {
            operator
                .log()
                .into_iter()
                .find(|it| it["reconcile"] == span)
        });
    }
    let outside = get(
        "roles-c",
        &["etcds.druid.gardener.cloud", "main", "-o", "json"],
    );
    let outside: druid_api::Etcd = serde_json::from_slice(&outside.stdout).unwrap();
    assert_eq!(outside.metadata.finalizers, None);
    assert!(!outside.has_written_status(), "{:?}", outside.status);
    let refused = |it: &Value| it.to_string().contains("forbidden");
    assert!(!operator.log().iter().any(refused), "{:#?}", operator.log());
}

/// Writes an admin kubeconfig with a different server address.
fn kubeconfig_at(cluster: &Cluster, dir: &TempDir, port: u16) -> PathBuf {
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{ "name": "c", "cluster": {
            "server": format!("https://127.0.0.1:{port}"), "certificate-authority": cluster.ca(),
        } }],
        "users": [{ "name": "c", "user": {
            "client-certificate": cluster.certificate(), "client-key": cluster.key(),
        } }],
        "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "c" } }],
    });
    write(dir, "kubeconfig", &kubeconfig.to_string())
}

#[test]
fn changes_during_an_api_server_outage_are_observed_afterwards() {
    let cluster = Cluster::shared();
    define(&cluster);
    cluster.kubectl(&["create", "namespace", "away"]);
    let relay = relay(cluster.server().strip_prefix("https://").unwrap(), Mode::Up);
    let dir = tempfile::tempdir().unwrap();
    let kubeconfig = kubeconfig_at(&cluster, &dir, relay.address().port());
    let mut operator = Operator::elected(&kubeconfig, "away", "o", "{ enabled: false }");
    operator.is("ok: leader");
    let etcd = |name: &str| {
        json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
            "metadata": { "name": name, "namespace": "away" },
            "spec": { "replicas": 1, "labels": { "app": name }, "etcd": {}, "backup": {} },
        })
    };
    let there = |what: &str| {
        eventually(what, || {
            let get = ["--namespace=away", "get", what, "--output=name"];
            cluster.try_kubectl(&get).status.success().then_some(())
        });
    };
    cluster.apply(&[etcd("first")]);
    there("statefulset/first");
    // All watches break: first by closed connections, then by stalled connections.
    for (round, away) in [Mode::Down, Mode::Mute].into_iter().enumerate() {
        relay.set_mode(away);
        cluster.kubectl(&["--namespace=away", "delete", "service/first-client"]);
        let other = format!("other-{round}");
        cluster.apply(&[etcd(&other)]);
        std::thread::sleep(Duration::from_secs(2));
        relay.set_mode(Mode::Up);
        there("service/first-client");
        there(&format!("statefulset/{other}"));
    }
    operator.signal(Signal::SIGTERM);
    assert_eq!(operator.ended(), Some(0));
}

mod timing {
    use super::*;

    #[test]
    fn a_leader_that_loses_the_lease_restarts_on_standby() {
        let cluster = Cluster::shared();
        define(&cluster);
        cluster.kubectl(&["create", "namespace", "lost"]);
        let mut operator = Operator::with_short_lease(&cluster.kubeconfig(), "lost", "mine");
        operator.is("ok: leader");
        let patch = r#"{"spec":{"holderIdentity":"thief"}}"#;
        let of = [
            "--namespace",
            "lost",
            "patch",
            "lease",
            "druid-leader-election",
        ];
        cluster.kubectl(&[&of[..], &["--type=merge", "-p", patch]].concat());
        assert!(operator.is("ok: standby") < Duration::from_secs(2));
        assert_eq!(holder(&cluster, "lost"), "thief");
        let log = operator.log();
        // A watch of a new CRD can log an error of its own before that.
        let restarts = |it: &Value| it["message"] == "restarting the operator";
        let lost = log.iter().position(restarts).unwrap();
        let why = log[lost]["error"].as_str().unwrap();
        assert!(why.contains("druid-leader-election was lost"), "{why}");
        let starts = |it: &Value| it["message"] == "operator starting";
        assert_eq!(log[..lost].iter().filter(|it| starts(it)).count(), 1);
        assert_eq!(log[lost..].iter().filter(|it| starts(it)).count(), 1);
        // The other holder stops renewing the Lease.
        operator.is("ok: leader");
        assert_eq!(holder(&cluster, "lost"), "mine");
        // The process is the same, and still handles signals.
        operator.signal(Signal::SIGTERM);
        assert_eq!(operator.ended(), Some(0));
    }

    #[test]
    fn one_of_two_works_and_the_other_takes_over() {
        let cluster = Cluster::shared();
        define(&cluster);
        cluster.kubectl(&["create", "namespace", "two"]);
        cluster.apply(&[task("two", "first")]);
        let begun = Instant::now();
        let mut a = Operator::with_short_lease(&cluster.kubeconfig(), "two", "a");
        a.is("ok: leader");
        let took = begun.elapsed();
        println!("leads {took:?} after the start");
        assert!(took < Duration::from_secs(1), "{took:?}");
        until_rejected(&cluster, "two", "first");
        assert_eq!(holder(&cluster, "two"), "a");

        let mut b = Operator::with_short_lease(&cluster.kubeconfig(), "two", "b");
        b.is("ok: standby");
        assert_eq!(b.get("/readyz").unwrap().0, 200);
        assert!(a.leads() && !b.leads());

        a.signal(Signal::SIGKILL);
        assert_eq!(a.ended(), None);
        let took = b.is("ok: leader");
        println!("takes over {took:?} after the leader was killed");
        // The killed leader's Lease must expire first.
        assert!(took > Duration::from_secs(2), "{took:?}");
        assert_eq!(holder(&cluster, "two"), "b");
        cluster.apply(&[task("two", "second")]);
        until_rejected(&cluster, "two", "second");

        let mut c = Operator::with_short_lease(&cluster.kubeconfig(), "two", "c");
        c.is("ok: standby");
        b.signal(Signal::SIGTERM);
        assert_eq!(b.ended(), Some(0));
        let took = c.is("ok: leader");
        println!("takes over {took:?} after the leader ended in order");
        assert!(took < Duration::from_secs(1), "{took:?}");
        c.signal(Signal::SIGTERM);
        assert_eq!(c.ended(), Some(0));
        assert_eq!(holder(&cluster, "two"), "");
        let first = &c.log()[0];
        assert_eq!(first["message"], "operator starting");
        assert_eq!(
            first["gates"],
            "UseEtcdWrapper=true,UpgradeEtcdVersion=false"
        );
        assert_eq!(first["etcd"], "3.4.34");
    }
}
