//! The system under test: a dedicated Kubernetes cluster, the operator, an object store and an Etcd.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use druid_operator_core::election::DEFAULT_LEASE;
use jiff::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;
use testbed::cluster::{DnsCache, Node, Storage, Worker};
use testbed::deploy::{self, Build};
use testbed::{debian, image};

use super::api::Api;
use super::client_tls::ClientTls;
use super::observed::{ETCD, Member, NAMESPACE, ObservedObjects};
use super::plan::{Fault, Nodes, Plan};
use super::pod_logs::PodLogs;
use crate::demo::now;
use crate::s3::{BUCKET, Store};
use xtask::command::{Profile, build_druid, output};

/// The initial cluster size.
pub(super) const MEMBERS: u32 = 3;
/// The directory of the persistent volumes on the node.
const VOLUMES: &str = "/tmp/hostpath_pv";
const PROVISIONER: &str = "kube-controller-manager";
/// Mount options of the tmpfs that all volumes share.
const VOLUMES_SIZE: &str = "size=6g,mode=777";
/// The disk of each node, if there are several nodes.
const WORKER_STORAGE: Storage = Storage::InMemory { bytes: 1 << 30 };
const POD_LOGS: &str = "var/log/pods";
/// The file that fills a file system of volumes.
const BALLAST: &str = "ballast";
/// The backup store prefix.
pub(super) const PREFIX: &str = "chaos--main";
const BACKUP_KEY: &str = include_str!("../../../../druid/tests/data/keys/key.txt");
/// The library that skews the clock, and its Debian package.
const FAKE_CLOCK: (&str, &str) = ("faketime/libfaketime.so.1", "libfaketime");
/// The clock directory on the node and in the operator's container.
const CLOCK: [&str; 2] = ["/node/clock", "/clock"];
/// The offset, in seconds, used to verify that clock skew takes effect.
const TRIED_AHEAD: i32 = 60;
/// The tolerance, in seconds, for the timestamp of a Lease that is renewed every two seconds.
const CLOCK_NEAR: i64 = 20;
/// How long a clock offset may take to appear in the Lease.
const CLOCK_SET: Duration = Duration::from_secs(30);
/// How long the operator and the members may take to be ready.
const READY: Duration = Duration::from_mins(3);
/// Generous, because a patch that times out may still be applied, and would then not be reverted.
const REQUEST: &str = "--request-timeout=60s";

/// The environment is torn down on drop.
pub(super) struct Environment {
    pub(super) node: Node,
    pub(super) store: Store,
    /// The druid binary on the host.
    pub(super) druid: PathBuf,
    pub(super) pod_logs: PodLogs,
    /// The backup key, and the files of the client Secret.
    pub(super) keys: TempDir,
    /// Set once the Etcd has been created.
    pub(super) tls: Option<ClientTls>,
    api: Api,
}

impl Environment {
    /// Starts an empty cluster and object store. Container logs go to `directory`.
    pub(super) fn start(
        druid: Option<&Path>,
        debug: bool,
        nodes: Nodes,
        directory: &Path,
    ) -> Result<Self, Box<dyn Error>> {
        let druid = match druid {
            Some(druid) => druid.to_owned(),
            None if debug => build_druid(Profile::Dev)?,
            None => build_druid(Profile::Release)?,
        };
        let node = match nodes {
            Nodes::One => Node::start()?,
            Nodes::Three => Node::start_with_workers(3, WORKER_STORAGE)?,
        };
        let logs = match nodes {
            Nodes::One => vec![node.layout().directory().join(POD_LOGS)],
            Nodes::Three => node
                .workers()
                .iter()
                .map(|it| it.layout().directory().join(POD_LOGS))
                .collect(),
        };
        let pod_logs = PodLogs::new(logs, directory);
        let api = Api::connect(node.layout())?;
        let store = Store::start(node.machine(), &std::env::temp_dir())?;
        Ok(Self {
            node,
            store,
            druid,
            pod_logs,
            keys: tempfile::tempdir()?,
            tls: None,
            api,
        })
    }

    /// Creates the operator and the Etcd, and waits until all members are ready.
    pub(super) fn create(&mut self, plan: &Plan) -> Result<(), Box<dyn Error>> {
        if plan.nodes == Nodes::One {
            self.mount_volumes()?;
        }
        let archive = self.node.layout().directory().join("druid.tar");
        image::druid(&self.druid, &image::RELEASES, &archive)?;
        self.node.load(&archive)?;
        let build = Build::of(&archive)?;
        std::fs::remove_file(archive)?;
        let operator = deploy::objects(false, Some(&build))?;
        if plan
            .faults
            .iter()
            .any(|it| matches!(it.what, Fault::SkewOperator { .. }))
        {
            self.install_clock()?;
            self.apply(&with_another_clock(operator))?;
            self.await_operator()?;
            self.try_clock()?;
        } else {
            self.apply(&operator)?;
            self.await_operator()?;
        }
        self.apply(&self.etcd(plan.nodes))?;
        self.await_members()?;
        self.node.set_dns_cache(DnsCache::Gardener)?;
        self.fetch_keys()
    }

    fn fetch_keys(&mut self) -> Result<(), Box<dyn Error>> {
        let (directory, secret) = (self.keys.path(), format!("secret/{ETCD}-client-tls"));
        std::fs::write(directory.join("key.txt"), BACKUP_KEY)?;
        for name in ["ca.crt", "tls.crt", "tls.key"] {
            let template = format!("--template={{{{index .data {name:?} | base64decode}}}}");
            let pem = self.kubectl(&["get", &secret, &template])?;
            std::fs::write(directory.join(name), pem)?;
        }
        let server = format!("{ETCD}-client.{NAMESPACE}.svc");
        self.tls = Some(ClientTls::read(directory, server)?);
        Ok(())
    }

    /// Returns the node that a member's pod is scheduled on.
    pub(super) fn node_of(&self, member: &Member) -> Result<Worker, Box<dyn Error>> {
        let worker = self.node.worker(&member.node).cloned();
        worker.ok_or_else(|| format!("{} is not scheduled", member.name()).into())
    }

    /// Mounts a size-limited file system for the volumes of a single node.
    fn mount_volumes(&mut self) -> Result<(), Box<dyn Error>> {
        self.on_node("mkdir", &["-p", "--mode=777", VOLUMES])?;
        let options = ["-t", "tmpfs", "-o", VOLUMES_SIZE, "tmpfs", VOLUMES];
        self.on_node("mount", &options)?;
        // Restart the provisioner so that it sees the new mount.
        self.node
            .signal(PROVISIONER, rustix::process::Signal::KILL)?;
        Ok(self.node.start_again(PROVISIONER)?)
    }

    /// Returns a command for each file system of volumes, and the path of the ballast file as the command sees it.
    fn on_volumes(&self, program: &str) -> Vec<(Command, PathBuf)> {
        match self.node.workers() {
            [] => vec![(self.node.command(program), Path::new(VOLUMES).join(BALLAST))],
            workers => workers
                .iter()
                .map(|it| (Command::new(program), it.volumes().join(BALLAST)))
                .collect(),
        }
    }

    pub(super) fn fill_volumes(&self) -> Result<(), Box<dyn Error>> {
        for (mut dd, ballast) in self.on_volumes("dd") {
            // The count protects the host's disk in case the file system is not mounted.
            dd.args(["if=/dev/zero", "bs=1M", "count=7K"])
                .arg(format!("of={}", ballast.display()));
            let output = dd.stdin(Stdio::null()).env("LC_ALL", "C").output()?;
            let text = String::from_utf8_lossy(&output.stderr);
            if !text.contains("No space left") {
                self.free_volumes()?;
                return Err(format!("cannot fill the volumes: {}", text.trim()).into());
            }
        }
        Ok(())
    }

    pub(super) fn free_volumes(&self) -> Result<(), Box<dyn Error>> {
        for (mut rm, ballast) in self.on_volumes("rm") {
            output(rm.arg("-f").arg(ballast).stdin(Stdio::null()))?;
        }

        // Without the sync, a power failure would bring the ballast back.
        for worker in self.node.workers() {
            File::open(worker.volumes())?.sync_all()?;
        }
        Ok(())
    }

    fn install_clock(&self) -> Result<(), Box<dyn Error>> {
        let directory = self.clock();
        std::fs::create_dir_all(&directory)?;
        std::fs::copy(fake_clock()?, directory.join("libfaketime.so.1"))?;
        self.set_clock(0)
    }

    fn clock(&self) -> PathBuf {
        self.node.layout().directory().join("clock")
    }

    /// Sets the operator's clock offset in seconds.
    pub(super) fn set_clock(&self, ahead: i32) -> Result<(), Box<dyn Error>> {
        Ok(std::fs::write(
            self.clock().join("now"),
            format!("{ahead:+}\n"),
        )?)
    }

    /// Verifies that clock offsets show up in the renewal time of the operator's Lease.
    fn try_clock(&self) -> Result<(), Box<dyn Error>> {
        for set in [TRIED_AHEAD, 0] {
            self.set_clock(set)?;
            let start = Instant::now();
            loop {
                let why = match self.operator_ahead() {
                    Ok(found) if (found - i64::from(set)).abs() < CLOCK_NEAR => break,
                    Ok(found) => format!("its Lease is {found} s ahead, expected {set} s"),
                    Err(error) => error.to_string(),
                };
                if start.elapsed() > CLOCK_SET {
                    let package = FAKE_CLOCK.1;
                    return Err(
                        format!("{package} does not set the operator's clock: {why}").into(),
                    );
                }
                std::thread::sleep(Duration::from_millis(500));
            }
        }
        Ok(())
    }

    /// Returns how many seconds the operator's Lease is ahead of the host's clock.
    fn operator_ahead(&self) -> Result<i64, Box<dyn Error>> {
        let mut kubectl = self.node.kubectl();
        kubectl.args([
            "--namespace",
            deploy::NAMESPACE,
            "get",
            "lease",
            DEFAULT_LEASE,
        ]);
        kubectl.arg("--output=jsonpath={.spec.renewTime}");
        let renewed: Timestamp = output_of(kubectl.stdin(Stdio::null()))?.parse()?;
        Ok(renewed.as_second() - now().as_second())
    }

    /// Runs a command on the node. Fails on a nonzero exit code.
    fn on_node(&self, program: &str, args: &[&str]) -> Result<String, Box<dyn Error>> {
        let mut command = self.node.command(program);
        Ok(output(command.args(args).stdin(Stdio::null()))?)
    }

    /// Runs kubectl in the test namespace.
    pub(super) fn kubectl(&self, args: &[&str]) -> Result<String, Box<dyn Error>> {
        let mut kubectl = self.node.kubectl();
        kubectl.args(["--namespace", NAMESPACE, REQUEST]).args(args);
        output_of(kubectl.stdin(Stdio::null()))
    }

    /// Sends a merge patch for the Etcd.
    pub(super) fn patch(&self, patch: &Value) -> Result<(), Box<dyn Error>> {
        let patch = patch.to_string();
        self.kubectl(&["patch", "etcd", ETCD, "--type=merge", "--patch", &patch])
            .map(drop)
    }

    pub(super) fn apply(&self, objects: &[Value]) -> Result<(), Box<dyn Error>> {
        // For a `List`, kubectl would fetch and parse the schemas of the whole API.
        let documents: String = objects.iter().map(Value::to_string).collect();
        let mut kubectl = self.node.kubectl();
        kubectl.args([
            "apply",
            "--server-side",
            "--force-conflicts",
            "--filename=-",
        ]);
        let mut child = kubectl
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()?;
        if let Some(stdin) = &mut child.stdin {
            stdin.write_all(documents.as_bytes())?;
        }
        drop(child.stdin.take());
        let output = child.wait_with_output()?;
        if output.status.success() {
            return Ok(());
        }
        Err(String::from_utf8_lossy(&output.stderr).into_owned().into())
    }

    /// Lists the relevant objects. Fails if the API server does not respond.
    pub(super) fn observe(&self) -> Result<ObservedObjects, Box<dyn Error>> {
        let custom = |kind| {
            self.api
                .list(&format!("/apis/druid.gardener.cloud/v1alpha1/{kind}"))
        };
        Ok(ObservedObjects {
            etcd: custom("etcds")?.pop().ok_or("the Etcd is missing")?,
            tasks: custom("etcdopstasks")?,
            pods: self.api.list("/api/v1/pods")?,
            tls: self.tls.clone(),
        })
    }

    fn await_operator(&self) -> Result<(), Box<dyn Error>> {
        let mut kubectl = self.node.kubectl();
        kubectl.args(["--namespace", deploy::NAMESPACE, "rollout", "status"]);
        kubectl.args(["deployment/druid", "--timeout=120s"]);
        output_of(kubectl.stdin(Stdio::null())).map(|_| ())
    }

    fn etcd(&self, nodes: Nodes) -> Vec<Value> {
        let constraints = match nodes {
            Nodes::One => json!({}),
            Nodes::Three => json!({ "affinity": { "podAntiAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": [{
                    "topologyKey": "topology.kubernetes.io/zone",
                    "labelSelector": { "matchExpressions": [
                        { "key": "statefulset.kubernetes.io/pod-name", "operator": "Exists" },
                    ] },
                }],
            } } }),
        };
        let fields = BTreeMap::from(self.store.secret());
        vec![
            json!({
                "apiVersion": "v1", "kind": "Namespace",
                "metadata": { "name": NAMESPACE },
            }),
            json!({
                "apiVersion": "v1", "kind": "Secret",
                "metadata": { "name": "store", "namespace": NAMESPACE },
                "stringData": fields,
            }),
            json!({
                "apiVersion": "v1", "kind": "Secret",
                "metadata": { "name": "backup-key", "namespace": NAMESPACE },
                "stringData": { "key.txt": BACKUP_KEY },
            }),
            json!({
                "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
                "metadata": { "name": ETCD, "namespace": NAMESPACE },
                "spec": {
                    "replicas": MEMBERS,
                    "labels": { "app": ETCD },
                    "etcd": {},
                    "tls": { "managed": true },
                    "schedulingConstraints": constraints,
                    "backup": {
                        "deltaSnapshotPeriod": "20s",
                        "garbageCollectionPeriod": "2m",
                        "encryption": { "secretRef": { "name": "backup-key" } },
                        "store": {
                            "provider": "S3",
                            "container": BUCKET,
                            "prefix": PREFIX,
                            "secretRef": { "name": "store" },
                        },
                    },
                    "upgrade": { "enabled": false },
                },
            }),
        ]
    }

    fn await_members(&self) -> Result<(), Box<dyn Error>> {
        let start = Instant::now();
        loop {
            let missing = match self.observe() {
                Ok(seen) => seen.missing(),
                Err(error) => Some(error.to_string()),
            };
            match missing {
                None => return Ok(()),
                Some(why) if start.elapsed() > READY => {
                    return Err(format!("not ready within {} s: {why}", READY.as_secs()).into());
                }
                Some(_) => std::thread::sleep(Duration::from_millis(500)),
            }
        }
    }

    /// Verifies the full contents of the backups.
    pub(super) fn verify(&self) -> Result<String, Box<dyn Error>> {
        output_of(&mut self.on_backups("verify")?)
    }

    /// Prepares a druid command that accesses the backup store.
    pub(super) fn on_backups(&self, command: &str) -> Result<Command, Box<dyn Error>> {
        let mut druid = Command::new(&self.druid);
        druid
            .args([command, &format!("s3://{BUCKET}/{PREFIX}")])
            .arg("--encryption-key")
            .arg(self.keys.path().join("key.txt"))
            .env("AWS_APPLICATION_CREDENTIALS", self.store.credentials()?)
            .stdin(Stdio::null());
        Ok(druid)
    }

    /// Saves diagnostics to the report directory.
    pub(super) fn collect(&mut self, directory: &Path) {
        self.pod_logs.copy();
        let kubectl = |args: &[&str], name: &str| {
            let mut kubectl = self.node.kubectl();
            let output = kubectl.args(args).stdin(Stdio::null()).output();
            if let Ok(output) = output {
                // Partial diagnostics are still useful.
                let _ = std::fs::write(directory.join(name), output.stdout);
            }
        };
        let all = "--all-namespaces";
        kubectl(
            &["get", all, "etcds,etcdopstasks", "-o", "yaml"],
            "etcds.yaml",
        );
        kubectl(
            &["get", all, "pods,pvc,leases,pdb,nodes", "-o", "yaml"],
            "pods.yaml",
        );
        kubectl(
            &["get", all, "events", "--sort-by=.lastTimestamp"],
            "events.txt",
        );
        let audit = self.node.layout().audit_log();
        let _ = std::fs::copy(audit, directory.join("audit.log"));
        let _ = std::fs::copy(self.store.log(), directory.join("store.log"));
    }
}

/// Returns a command's stdout, or its stderr as the error.
pub(super) fn output_of(command: &mut Command) -> Result<String, Box<dyn Error>> {
    let output = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let complaint = String::from_utf8_lossy(&output.stderr);
    Err(complaint.trim().to_owned().into())
}

/// Returns the path of libfaketime, installing it if necessary.
fn fake_clock() -> Result<PathBuf, Box<dyn Error>> {
    let (library, package) = FAKE_CLOCK;
    debian::need(&format!("ls /usr/lib/*/{library}"), package)?;
    let places = std::fs::read_dir("/usr/lib")?.flatten();
    let mut places = places.map(|it| it.path().join(library));
    let found = places.find(|it| it.is_file());
    found.ok_or_else(|| format!("{package} has no {library}").into())
}

/// Gives the operator an adjustable clock. This needs a host directory, which the namespace's Pod Security level would
/// otherwise forbid.
fn with_another_clock(mut objects: Vec<Value>) -> Vec<Value> {
    let [on_node, inside] = CLOCK;
    for object in &mut objects {
        if object["kind"] == "Namespace" {
            object["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] =
                "privileged".into();
        }
        if object["kind"] != "Deployment" {
            continue;
        }
        let pod = &mut object["spec"]["template"]["spec"];
        let push = |list: &mut Value, item: Value| {
            if let Some(list) = list.as_array_mut() {
                list.push(item);
            }
        };
        push(
            &mut pod["volumes"],
            json!({ "name": "clock", "hostPath": { "path": on_node, "type": "Directory" } }),
        );
        let container = &mut pod["containers"][0];
        push(
            &mut container["volumeMounts"],
            json!({ "name": "clock", "mountPath": inside, "readOnly": true }),
        );
        for (name, value) in [
            ("LD_PRELOAD", format!("{inside}/libfaketime.so.1")),
            ("FAKETIME_TIMESTAMP_FILE", format!("{inside}/now")),
            ("FAKETIME_CACHE_DURATION", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("DONT_FAKE_MONOTONIC", "1".to_owned()),
        ] {
            push(
                &mut container["env"],
                json!({ "name": name, "value": value }),
            );
        }
    }
    objects
}
