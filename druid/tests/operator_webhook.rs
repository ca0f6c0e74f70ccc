//! End-to-end tests of component protection: a real API server calls two operator replicas that have the RBAC
//! permissions of the manifests.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use druid_operator_core::render::owner_labels;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::ca::Authority;
use test_support::cluster::Cluster;
use test_support::druid_binary;
use test_support::etcd::{free_ports, http_get};
use test_support::load_balancer::Balancer;
use test_support::wait::eventually;
use testbed::deploy::{self, NAMESPACE};

const EXEMPT: &str = "system:serviceaccount:kube-system:generic-garbage-collector";
const PERSON: &str = "somebody";

fn at(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

fn is_ready(metrics: u16) -> bool {
    let answer = http_get(&at(metrics), "/readyz");
    answer.is_some_and(|it| it.split(' ').nth(1) == Some("200"))
}

/// A replica, killed when it is dropped.
struct Replica {
    child: Child,
    webhook: u16,
    metrics: u16,
    log: PathBuf,
}

impl Replica {
    fn start(dir: &Path, kubeconfig: &Path, ports: [u16; 2], certificates: &Path) -> Self {
        let [webhook, metrics] = ports;
        let config = json!({
            "apiVersion": "config.druid.gardener.cloud/v1alpha1", "kind": "OperatorConfiguration",
            // With a short Lease, a slow API server would restart the leader in the middle of a request.
            "leaderElection": { "enabled": true, "leaseDuration": "90s", "renewDeadline": "60s" },
            "server": {
                "metrics": { "bindAddress": "127.0.0.1", "port": metrics },
                "webhooks": {
                    "bindAddress": "127.0.0.1", "port": webhook, "serverCertDir": certificates,
                },
            },
            "controllers": { "etcd": { "enableEtcdSpecAutoReconcile": true } },
            "webhooks": { "etcdComponentProtection": {
                "enabled": true,
                "serviceAccountInfo": { "name": "druid", "namespace": NAMESPACE },
                "exemptServiceAccounts": [EXEMPT],
            } },
        });
        let file = dir.join(format!("{webhook}.yaml"));
        std::fs::write(&file, config.to_string()).unwrap();
        let log = dir.join(format!("{webhook}.log"));
        let mut druid = Command::new(druid_binary());
        for variable in ["IMAGEVECTOR_OVERWRITE", "KUBECONFIG", "RUST_LOG"] {
            druid.env_remove(variable);
        }
        let child = druid
            .arg("operator")
            .arg("--kubeconfig")
            .arg(kubeconfig)
            .arg("--config")
            .arg(file)
            .args(["--namespace", "operated"])
            .env("POD_NAME", format!("druid-{webhook}"))
            .env("POD_NAMESPACE", NAMESPACE)
            .stdin(Stdio::null())
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        Self {
            child,
            webhook,
            metrics,
            log,
        }
    }

    fn get(&self, path: &str) -> Option<String> {
        http_get(&at(self.metrics), path)
    }

    fn is_ready(&self) -> Option<()> {
        is_ready(self.metrics).then_some(())
    }

    fn requests(&self, decision: &str) -> u64 {
        let text = self.get("/metrics").unwrap();
        let of = format!("etcddruid_webhook_requests_total{{decision=\"{decision}\"");
        let lines = text.lines().filter(|it| it.starts_with(&of));
        lines
            .map(|it| it.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
            .sum()
    }

    /// Returns the replica's anonymous memory, in KiB.
    fn memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find(|it| it.starts_with("RssAnon:"));
        line.unwrap()
            .split_whitespace()
            .nth(1)
            .unwrap()
            .parse()
            .unwrap()
    }

    /// Stops the replica, and returns whether it exited cleanly.
    fn ends(&mut self) -> bool {
        kill(
            Pid::from_raw(self.child.id().try_into().unwrap()),
            Signal::SIGTERM,
        )
        .unwrap();
        eventually("it has ended", || self.child.try_wait().unwrap()).success()
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", std::fs::read_to_string(&self.log).unwrap());
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// An API server that calls two replicas.
struct Fixture {
    replicas: Mutex<[Replica; 2]>,
    cluster: Cluster,
    dir: TempDir,
}

/// A kubeconfig with the RBAC permissions of the manifests.
fn restricted(cluster: &Cluster, dir: &Path) -> PathBuf {
    let mut objects = deploy::objects(false, None).unwrap();
    objects.retain(|it| it["kind"] != "CustomResourceDefinition");
    cluster.apply(&objects);
    let token = cluster.token(NAMESPACE, "druid");
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{ "name": "c", "cluster": {
            "server": cluster.server(), "certificate-authority": cluster.ca(),
        } }],
        "users": [{ "name": "c", "user": { "token": token } }],
        "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "c" } }],
    });
    let path = dir.join("kubeconfig");
    std::fs::write(&path, kubeconfig.to_string()).unwrap();
    path
}

/// The objects of the manifests; the API server of tests reaches no Service.
fn webhook(port: u16, change: impl Fn(&mut Value)) -> Vec<Value> {
    let mut objects = deploy::webhook_objects();
    let configuration = objects.last_mut().unwrap();
    for webhook in configuration["webhooks"].as_array_mut().unwrap() {
        let path = webhook["clientConfig"]["service"]["path"].clone();
        let url = format!("https://127.0.0.1:{port}{}", path.as_str().unwrap());
        webhook["clientConfig"] = json!({ "url": url });
        change(&mut webhook["clientConfig"]);
    }
    objects
}

impl Fixture {
    fn new() -> Self {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let cluster = Cluster::start();
        let dir = tempfile::tempdir().unwrap();
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            test_support::kube_api::define(&test_support::kube_api::client(&cluster).await).await;
        });
        let kubeconfig = restricted(&cluster, dir.path());
        let ports = free_ports(4);
        let ports = [[ports[0], ports[1]], [ports[2], ports[3]]];
        let balancer = Balancer::before(ports.iter().map(|it| it[0]).collect(), move |webhook| {
            ports.iter().any(|it| it[0] == webhook && is_ready(it[1]))
        });
        cluster.apply(&webhook(balancer.port, |_| {}));
        for namespace in ["operated", "apart"] {
            cluster.kubectl(&["create", "namespace", namespace]);
        }
        let nowhere = dir.path().join("nowhere");
        let start = |port| Replica::start(dir.path(), &kubeconfig, port, &nowhere);
        let replicas = [start(ports[0]), start(ports[1])];
        for replica in &replicas {
            eventually("a replica is ready", || replica.is_ready());
        }
        Self {
            replicas: Mutex::new(replicas),
            cluster,
            dir,
        }
    }

    fn shared() -> Arc<Self> {
        static SHARED: Mutex<Weak<Fixture>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        shared.upgrade().unwrap_or_else(|| {
            let fresh = Arc::new(Self::new());
            *shared = Arc::downgrade(&fresh);
            fresh
        })
    }

    /// Runs kubectl as a user. Returns its standard error and whether it succeeded.
    fn asked(&self, user: &str, namespace: &str, args: &[&str]) -> (bool, String) {
        let who = [
            "--as",
            user,
            "--as-group=system:masters",
            "--namespace",
            namespace,
        ];
        let output = self.cluster.try_kubectl(&[&who[..], args].concat());
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.success(), printed)
    }

    #[track_caller]
    fn allows(&self, user: &str, namespace: &str, args: &[&str]) -> String {
        let (done, printed) = self.asked(user, namespace, args);
        assert!(done, "{user}: {args:?}: {printed}");
        printed
    }

    #[track_caller]
    fn denies(&self, user: &str, namespace: &str, args: &[&str], why: &str) {
        let (done, printed) = self.asked(user, namespace, args);
        assert!(!done, "{user}: {args:?} is allowed");
        assert!(printed.contains("denied the request"), "{printed}");
        assert!(printed.contains(why), "{args:?}: {printed}");
    }

    fn apply(&self, namespace: &str, mut objects: Vec<Value>) {
        for object in &mut objects {
            object["metadata"]["namespace"] = namespace.into();
        }
        self.cluster.apply(&objects);
    }

    fn etcd(&self, namespace: &str, name: &str) {
        self.apply(
            namespace,
            vec![json!({
                "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
                "metadata": { "name": name },
                "spec": { "labels": { "app": name }, "etcd": {}, "backup": {}, "replicas": 3 },
            })],
        );
    }

    fn annotate_etcd(&self, name: &str, annotation: &str) {
        let args = ["annotate", "etcds.druid.gardener.cloud", name, annotation];
        self.allows(PERSON, "apart", &args);
    }
}

fn labelled(api: &str, kind: &str, name: &str, etcd: &str) -> Value {
    json!({
        "apiVersion": api, "kind": kind,
        "metadata": { "name": name, "labels": {
            "app.kubernetes.io/managed-by": "etcd-druid", "app.kubernetes.io/part-of": etcd,
        } },
    })
}

fn map(name: &str, etcd: &str) -> Value {
    labelled("v1", "ConfigMap", name, etcd)
}

fn claim(name: &str, etcd: &str) -> Value {
    let mut claim = labelled("v1", "PersistentVolumeClaim", name, etcd);
    claim["spec"] = json!({
        "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } },
    });
    claim
}

fn stateful_set(name: &str, labels: &Value) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": { "name": name, "labels": labels },
        "spec": {
            "serviceName": name, "replicas": 3, "selector": { "matchLabels": labels },
            "template": {
                "metadata": { "labels": labels },
                "spec": { "containers": [{ "name": "c", "image": "i" }] },
            },
        },
    })
}

const DRY: &str = "--dry-run=server";
const CHANGE: [&str; 2] = ["changed=yes", DRY];

#[test]
fn only_the_operator_may_modify_managed_resources() {
    let fixture = Fixture::shared();
    fixture.etcd("operated", "a");
    let created = eventually("all is made", || {
        let of = ["--namespace", "operated", "get"];
        let its = "--selector=app.kubernetes.io/part-of=a";
        let kinds = "serviceaccounts,services,configmaps,roles,rolebindings,statefulsets,\
                     poddisruptionbudgets,leases";
        let text = fixture
            .cluster
            .kubectl(&[&of[..], &[kinds, its, "--output=name"]].concat());
        let kinds: BTreeSet<_> = text.lines().map(|it| it.split('/').next()).collect();
        (kinds.len() == 8).then(|| text.lines().map(str::to_owned).collect::<Vec<_>>())
    });
    let why = "belongs to Etcd operated/a and somebody may not";
    for object in &created {
        let change = [&["annotate", object][..], &CHANGE].concat();
        fixture.denies(PERSON, "operated", &change, &format!("{why} change it"));
        let delete = ["delete", object, DRY];
        fixture.denies(PERSON, "operated", &delete, &format!("{why} delete it"));
    }
    // A member renews its leases and changes nothing else; another one does not.
    let lease = created.iter().find(|it| it.starts_with("lease")).unwrap();
    let change = [&["annotate", lease][..], &CHANGE].concat();
    fixture.allows("system:serviceaccount:operated:a", "operated", &change);
    let other = "system:serviceaccount:operated:b";
    fixture.denies(other, "operated", &change, "belongs to Etcd operated/a");

    // The operator can still apply a spec change.
    let patch = r#"{ "spec": { "replicas": 5 } }"#;
    let etcd = "etcds.druid.gardener.cloud";
    let patch = ["patch", etcd, "a", "--type=merge", "--patch", patch];
    fixture.allows(PERSON, "operated", &patch);
    eventually("the fifth member has a lease", || {
        fixture
            .asked(PERSON, "operated", &["get", "lease", "a-4"])
            .0
            .then_some(())
    });
    fixture.allows(PERSON, "operated", &["delete", etcd, "a", "--timeout=20s"]);
    eventually("all is gone", || {
        let get = ["get", "lease,configmap,statefulset", "--output=name"];
        let its = [
            "--namespace",
            "operated",
            "--selector=app.kubernetes.io/part-of=a",
        ];
        let left = fixture.cluster.kubectl(&[&get[..], &its].concat());
        left.is_empty().then_some(())
    });
    let replicas = fixture.replicas.lock().unwrap();
    let denied: Vec<_> = replicas.iter().map(|it| it.requests("denied")).collect();
    assert!(denied.iter().sum::<u64>() >= 16, "{denied:?}");
}

#[test]
fn labels_scaling_and_pvcs_do_not_bypass_the_webhook() {
    let fixture = Fixture::shared();
    fixture.etcd("apart", "b");
    let set = stateful_set("b", &json!(owner_labels("b")));
    let foreign = stateful_set("foreign", &json!({ "app": "b" }));
    fixture.apply(
        "apart",
        vec![map("b", "b"), set, foreign, claim("b-b-0", "b")],
    );
    let why = "belongs to Etcd apart/b";
    for label in [
        "app.kubernetes.io/managed-by-",
        "app.kubernetes.io/part-of-",
        "app.kubernetes.io/part-of=nobody",
    ] {
        for object in ["configmap/b", "statefulset/b"] {
            let args = ["label", object, label, "--overwrite", DRY];
            fixture.denies(PERSON, "apart", &args, why);
        }
    }
    let scale = ["scale", "statefulset/b", "--replicas=0"];
    fixture.denies(PERSON, "apart", &scale, why);
    fixture.allows(EXEMPT, "apart", &scale);
    fixture.allows(
        PERSON,
        "apart",
        &["scale", "statefulset/foreign", "--replicas=0"],
    );
    fixture.allows(PERSON, "apart", &["annotate", "statefulset/foreign", "a=b"]);
    fixture.denies(PERSON, "apart", &["delete", "pvc", "b-b-0"], why);
    fixture.allows(PERSON, "apart", &["annotate", "pvc", "b-b-0", "a=b"]);
    // Each object of a collection.
    let all = [
        "delete",
        "configmap",
        "--selector=app.kubernetes.io/part-of=b",
    ];
    fixture.denies(PERSON, "apart", &all, "ConfigMap apart/b belongs to");
    // Secrets and pods are not protected.
    fixture.apply("apart", vec![labelled("v1", "Secret", "b", "b")]);
    fixture.allows(PERSON, "apart", &["delete", "secret", "b"]);
}

#[test]
fn etcd_resource_controls_who_else_is_allowed() {
    let fixture = Fixture::shared();
    fixture.etcd("apart", "c");
    let service = |name| {
        let mut service = labelled("v1", "Service", name, "c");
        service["spec"] = json!({ "ports": [{ "port": 1 }] });
        service
    };
    fixture.apply(
        "apart",
        vec![map("c", "c"), map("lost", "nobody"), service("c")],
    );
    let change = ["annotate", "configmap/c", "changed=yes", DRY];
    let serve = ["annotate", "service/c", "changed=yes", DRY];
    let delete = ["delete", "configmap/c", DRY];
    let why = "belongs to Etcd apart/c";
    fixture.denies(PERSON, "apart", &change, why);

    let lift = "druid.gardener.cloud/disable-etcd-component-protection";
    fixture.annotate_etcd("c", &format!("{lift}=true"));
    for args in [&change[..], &delete] {
        fixture.allows(PERSON, "apart", args);
    }
    fixture.annotate_etcd("c", &format!("{lift}-"));
    fixture.denies(PERSON, "apart", &delete, why);

    let without = "druid.gardener.cloud/disable-etcd-runtime-component-creation";
    fixture.annotate_etcd("c", &format!("{without}="));
    fixture.allows(PERSON, "apart", &serve);
    fixture.denies(PERSON, "apart", &change, why);
    fixture.annotate_etcd("c", &format!("{without}-"));
    fixture.denies(PERSON, "apart", &serve, why);

    the_exempt_wait(&fixture, &change, &delete);

    // An object without an Etcd may be changed, with a warning.
    let printed = fixture.allows(PERSON, "apart", &["annotate", "configmap/lost", "a=b"]);
    let reported =
        "Warning: ConfigMap apart/lost is not protected: its Etcd apart/nobody does not exist";
    assert!(printed.contains(reported), "{printed}");

    // During an Etcd's deletion, its objects are left to the operator.
    let hold = r#"{ "metadata": { "finalizers": ["a.test/hold"] } }"#;
    let etcd = ["etcds.druid.gardener.cloud", "c"];
    let patch = [&["patch"], &etcd[..], &["--type=merge", "--patch", hold]].concat();
    fixture.allows(PERSON, "apart", &patch);
    fixture.allows(
        PERSON,
        "apart",
        &[&["delete", "--wait=false"], &etcd[..]].concat(),
    );
    fixture.denies(
        PERSON,
        "apart",
        &delete,
        "belongs to Etcd apart/c, which is being deleted",
    );
    fixture.denies(PERSON, "apart", &change, why);
    fixture.allows(EXEMPT, "apart", &delete);
    fixture.allows("system:serviceaccount:druid-system:druid", "apart", &delete);
}

/// Checks that exempt users must wait for the operator.
fn the_exempt_wait(fixture: &Fixture, change: &[&str], delete: &[&str]) {
    let last = |state: &str| {
        let last = json!({ "status": { "lastOperation": {
            "type": "Reconcile", "state": state, "description": "d", "runID": "r",
            "lastUpdateTime": "2026-01-01T00:00:00Z",
        } } });
        let patch = last.to_string();
        let etcd = [
            "patch",
            "etcds.druid.gardener.cloud",
            "c",
            "--subresource=status",
        ];
        let how = ["--type=merge", "--patch", &patch];
        fixture.allows(PERSON, "apart", &[&etcd[..], &how].concat());
    };
    fixture.allows(EXEMPT, "apart", change);
    last("Processing");
    let busy = format!("reconciling (Processing): {EXEMPT} is not exempt during a reconcile");
    fixture.denies(EXEMPT, "apart", change, &busy);
    last("Succeeded");
    fixture.allows(EXEMPT, "apart", delete);
}

fn assert_only_other_applications_can_scale(fixture: &Fixture) {
    let own = stateful_set("d", &json!(owner_labels("d")));
    let foreign = stateful_set("shop", &json!({ "app": "shop" }));
    fixture.apply("apart", vec![own, foreign]);

    let scale = |set| ["scale", "statefulset", set, "--replicas=1"];
    fixture.allows(PERSON, "apart", &scale("shop"));
    let (_, printed) = fixture.asked(PERSON, "apart", &scale("d"));
    assert!(printed.contains("failed calling webhook"), "{printed}");
}

#[test]
fn remaining_replica_responds_and_files_are_reloaded() {
    let fixture = Fixture::new();
    fixture.etcd("apart", "d");
    fixture.apply("apart", vec![map("d", "d")]);
    let change = ["annotate", "configmap/d", "changed=yes", DRY];
    let why = "belongs to Etcd apart/d";
    fixture.denies(PERSON, "apart", &change, why);
    let mut replicas = fixture.replicas.lock().unwrap();
    let [first, second] = &mut *replicas;
    std::thread::scope(|scope| {
        let ending = scope.spawn(|| assert!(first.ends()));
        while !ending.is_finished() {
            fixture.denies(PERSON, "apart", &change, why);
        }
    });
    fixture.denies(PERSON, "apart", &change, why);
    assert!(second.requests("denied") > 0);

    // Requests to a killed replica fail closed.
    second.child.kill().unwrap();
    second.child.wait().unwrap();
    assert_only_other_applications_can_scale(&fixture);
    let delete = ["delete", "configmap/d", "--wait=false"];
    let (done, printed) = fixture.asked(PERSON, "apart", &delete);
    assert!(
        !done && printed.contains("failed calling webhook"),
        "{printed}"
    );

    // The certificate is provided externally, as with etcd-druid.
    let files = fixture.dir.path().join("files");
    std::fs::create_dir(&files).unwrap();
    let issue = |authority: &Authority| {
        let (certificate, key) = authority.issue(&["127.0.0.1".to_owned()]);
        std::fs::write(files.join("tls.crt"), certificate).unwrap();
        std::fs::write(files.join("tls.key"), key).unwrap();
    };
    let ports = free_ports(2);
    let port = ports[0];
    let kubeconfig = fixture.dir.path().join("kubeconfig");
    let third = Replica::start(fixture.dir.path(), &kubeconfig, [port, ports[1]], &files);
    // Nothing is there yet.
    eventually("it says what it lacks", || {
        let log = std::fs::read_to_string(&third.log).unwrap();
        log.contains("provide tls.crt and tls.key").then_some(())
    });
    for _ in 0..2 {
        let authority = Authority::new();
        issue(&authority);
        let bundle = base64(&authority.pem);
        fixture
            .cluster
            .apply(&webhook(port, |it| it["caBundle"] = bundle.clone().into()));
        eventually("it is asked", || {
            let (_, printed) = fixture.asked(PERSON, "apart", &change);
            printed.contains(why).then_some(())
        });
        eventually("it is ready", || third.is_ready());
    }
    let text = third.get("/metrics").unwrap();
    assert!(text.contains("etcddruid_webhook_certificate_expiry_timestamp_seconds"));
}

/// Sends an endless response to every client, and counts the bytes sent.
fn flood() -> (u16, Arc<AtomicU64>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let taken = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&taken);
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let (mut client, counted) = (client.unwrap(), Arc::clone(&counted));
            std::thread::spawn(move || {
                let _ = client.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 99999999999\r\n\r\n");
                while let Ok(bytes) = client.write(&[b'x'; 1 << 12]) {
                    counted.fetch_add(bytes as u64, Ordering::Relaxed);
                }
            });
        }
    });
    (port, taken)
}

/// Creates an Etcd whose members respond on this local port.
fn members(fixture: &Fixture, name: &str, port: u16) {
    let get = ["--namespace", "operated", "get", "statefulset", name];
    let uid = eventually("its StatefulSet is made", || {
        let uid = [&get[..], &["--output=jsonpath={.metadata.uid}"]].concat();
        let output = fixture.cluster.try_kubectl(&uid);
        let uid = String::from_utf8(output.stdout).unwrap();
        output.status.success().then_some(uid)
    });
    let account = [&get[..2], &["create", "serviceaccount", "default"]].concat();
    fixture.cluster.kubectl(&account);
    for at in 0..3 {
        let pod = format!("{name}-{at}");
        let owner = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "name": name, "uid": uid, "controller": true,
        });
        let spec = json!({
            "automountServiceAccountToken": false,
            "containers": [{
                "name": "etcd", "image": "etcd", "ports": [{ "name": "client", "containerPort": port }],
            }],
        });
        let metadata = json!({
            "name": pod, "labels": owner_labels(name), "ownerReferences": [owner],
        });
        let object =
            json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec });
        fixture.apply("operated", vec![object]);
        let status = json!({ "status": {
            "podIP": "127.0.0.1", "podIPs": [{ "ip": "127.0.0.1" }],
            "conditions": [{ "type": "Ready", "status": "True" }],
        } });
        let status = status.to_string();
        let patch = [
            "patch",
            "pod",
            &pod,
            "--subresource=status",
            "--type=merge",
            "-p",
            &status,
        ];
        fixture.cluster.kubectl(&[&get[..2], &patch[..]].concat());
    }
}

fn base64(text: &str) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(text)
}

mod timing {
    use super::*;

    /// Clients send nothing, send half a request, or never read, while an Etcd's members send endless responses.
    #[test]
    fn a_thousand_open_connections_do_not_block_requests() {
        // These clients have the API server's address, so they would evict its connections to a shared operator.
        let fixture = Fixture::new();
        fixture.etcd("operated", "held");
        let of = [
            "--namespace",
            "operated",
            "get",
            "configmap",
            "--output=name",
        ];
        let its = "--selector=app.kubernetes.io/part-of=held";
        let map = eventually("its configuration is made", || {
            let found = fixture.cluster.kubectl(&[&of[..], &[its]].concat());
            found.lines().next().map(str::to_owned)
        });
        let (port, taken) = flood();
        members(&fixture, "held", port);
        eventually("its members are asked, and say more than is taken", || {
            (taken.load(Ordering::Relaxed) > 64 << 20).then_some(())
        });
        let ports: Vec<_> = {
            let replicas = fixture.replicas.lock().unwrap();
            replicas
                .iter()
                .flat_map(|it| [it.webhook, it.metrics])
                .collect()
        };
        let says = [
            "",
            "POST /webhooks",
            "GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n",
        ];
        let hold = |it: usize| {
            let mut held = TcpStream::connect(("127.0.0.1", ports[it % 4])).unwrap();
            // The server may have closed the connection to admit others.
            let _ = held.write_all(says[it % 3].as_bytes());
            held
        };
        let held: Vec<_> = (0..1000).map(hold).collect();
        for replica in &*fixture.replicas.lock().unwrap() {
            let began = Instant::now();
            assert!(replica.get("/healthz").unwrap().contains(" 200 "));
            assert!(began.elapsed() < Duration::from_secs(1));
            assert!(replica.memory() < 100 << 10, "{} KiB", replica.memory());
        }
        let change = [&["annotate", &map][..], &CHANGE].concat();
        fixture.denies(PERSON, "operated", &change, "belongs to Etcd operated/held");
        drop(held);
    }
}
