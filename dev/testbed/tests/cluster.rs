//! End-to-end tests of `cargo xtask cluster` with nodes. They require a machine that can run containers.
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot look fails"
)]

use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::json;
use test_support::named_cluster::{Named, UNABLE};
use test_support::wait::eventually;
use testbed::cluster::{Node, NodeError, Partition, Storage, Worker};

const KUBELET_PORT: u16 = 10250;
/// How long a connection must get no response to count as dropped.
const SILENCE: Duration = Duration::from_secs(1);

fn kill(pid: i32) {
    let status = Command::new("kill")
        .args(["-KILL", &pid.to_string()])
        .status();
    assert!(status.unwrap().success());
}

fn nothing() -> Vec<String> {
    Vec::new()
}

#[test]
fn a_cluster_with_a_node_comes_up_once_and_leaves_nothing_behind() {
    let cluster = Named::new("once");
    if !cluster.up() {
        return;
    }
    let init = cluster.pid("init").unwrap();
    let status = cluster.says("status");
    assert!(status.contains(": ready, https://198.18."), "{status}");
    assert_eq!(status.matches(" is running, PID ").count(), 11, "{status}");
    let env = cluster.says("env");
    for variable in ["KUBECONFIG", "KUBECTL", "AUDIT_LOG", "CONTAINERD_SOCK"] {
        assert!(env.contains(&format!("export {variable}='/")), "{env}");
    }
    assert!(cluster.says("up").contains(": is up\n"));
    assert_eq!(cluster.pid("init"), Some(init));
    let other = cluster.command("up").arg("--control-plane-only").output();
    let why = String::from_utf8(other.unwrap().stderr).unwrap();
    assert!(
        why.contains("is up with a node; take it down first"),
        "{why}"
    );

    // A broken cluster is recreated.
    let broken = cluster.traces();
    kill(cluster.pid("kubelet").unwrap());
    let output = cluster.run("status");
    let status = String::from_utf8(output.stdout).unwrap();
    assert!(status.contains("kubelet has exited"), "{status}");
    assert!(!output.status.success());
    assert!(cluster.up());
    assert_ne!(cluster.pid("init"), Some(init));
    // The new cluster reuses the directory and may reuse the namespace IDs.
    let left = broken.left().unwrap();
    assert!(
        !left.iter().any(|it| it.starts_with("the control group ")),
        "{left:?}"
    );

    let traces = cluster.traces();
    assert!(traces.left().unwrap().len() > 20);
    assert!(cluster.says("down").ends_with(": down\n"));
    assert_eq!(traces.left().unwrap(), nothing());
    assert!(cluster.says("down").ends_with(": was not up\n"));
}

#[test]
#[ignore = "slow: a partly started node holds real namespaces, control groups and network devices"]
fn an_up_that_is_killed_leaves_nothing_once_the_cluster_is_taken_down() {
    let cluster = Named::new("killed");
    if !cluster.up() {
        return;
    }
    cluster.says("down");
    for process in ["init", "containerd", "kubelet", "coredns"] {
        let mut up = cluster.command("up").stdout(Stdio::null()).spawn().unwrap();
        let start = Instant::now();
        while cluster.pid(process).is_none() {
            assert!(start.elapsed() < Duration::from_mins(2), "no {process}");
            assert!(up.try_wait().unwrap().is_none(), "before {process}");
            std::thread::sleep(Duration::from_millis(1));
        }
        up.kill().unwrap();
        up.wait().unwrap();
        // The init process exits by itself if `up` was killed before resuming it.
        let traces = cluster
            .pid("init")
            .filter(|pid| is_there(*pid))
            .map(|_| cluster.traces());
        assert!(cluster.says("down").ends_with(": down\n"));
        if let Some(traces) = traces {
            assert_eq!(traces.left().unwrap(), nothing(), "after {process}");
        }
        assert!(!cluster.directory().exists());
    }
}

fn is_there(pid: i32) -> bool {
    Path::new(&format!("/proc/{pid}/ns/net"))
        .read_link()
        .is_ok()
}

#[test]
fn non_root_user_gets_a_reason_and_exit_code_3() {
    // Any user must be able to execute the binary.
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("xtask");
    std::fs::copy(env!("CARGO_BIN_EXE_testbed"), &program).unwrap();
    let everybody = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(dir.path(), everybody).unwrap();
    let is_root = std::fs::metadata("/proc/self").unwrap().uid() == 0;
    let mut command = if is_root {
        let mut other = Command::new("setpriv");
        let words = ["--reuid=65534", "--regid=65534", "--clear-groups"];
        other.args(words).arg(&program);
        other
    } else {
        Command::new(&program)
    };
    let output = command.args(["cluster", "up"]).output().unwrap();
    let why = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(UNABLE), "{why}");
    assert!(why.contains("run this as root"), "{why}");
}

fn connect(address: Ipv4Addr) -> Result<TcpStream, ErrorKind> {
    TcpStream::connect_timeout(&(address, KUBELET_PORT).into(), SILENCE).map_err(|it| it.kind())
}

#[test]
#[ignore = "slow: the kernel drops the packets of a failed node, and releases its loop devices"]
fn failed_nodes_are_silent_and_leave_nothing_behind() {
    let cluster = Named::new("three");
    let run = |verb, argument| cluster.command(verb).arg(argument).output().unwrap();
    let succeeds = |verb, argument| {
        let output = run(verb, argument);
        assert!(output.status.success(), "{verb}: {output:?}");
    };
    let up = run("up", "--nodes=3");
    if up.status.code() == Some(UNABLE) {
        test_support::skip(String::from_utf8_lossy(&up.stderr));
        return;
    }
    assert!(up.status.success(), "{up:?}");
    let status = cluster.says("status");
    let address = status
        .lines()
        .find_map(|it| it.strip_prefix("  node-1 is powered on, "));
    let address: Ipv4Addr = address.unwrap().parse().unwrap();
    let why = String::from_utf8(run("heal", "node-3").stderr).unwrap();
    assert!(why.contains("one of node-0, node-1, node-2"), "{why}");

    succeeds("partition", "node-1");
    assert_eq!(connect(address).err(), Some(ErrorKind::TimedOut));
    succeeds("heal", "node-1");
    let mut open = connect(address).unwrap();
    succeeds("power-off", "node-1");
    open.set_read_timeout(Some(SILENCE)).unwrap();
    assert_eq!(
        open.read(&mut [0]).unwrap_err().kind(),
        ErrorKind::WouldBlock
    );
    assert_eq!(connect(address).err(), Some(ErrorKind::TimedOut));
    assert!(!cluster.run("status").status.success());

    let init = cluster.pid("init");
    succeeds("up", "--nodes=3");
    assert_eq!(cluster.pid("init"), init);
    succeeds("power-on", "node-1");
    eventually("the kubelet listens", || connect(address).ok());

    let traces = cluster.traces();
    let resources = traces.left().unwrap();
    let is_loop_device = |resource: &&String| resource.starts_with("the loop device ");
    assert_eq!(resources.iter().filter(is_loop_device).count(), 3);
    cluster.says("down");
    assert_eq!(traces.left().unwrap(), nothing());
    let routes = stdout(Command::new("ip").args(["route", "show", "match", &address.to_string()]));
    assert!(routes.contains("blackhole 198.18.0.0/15"), "{routes}");
}

fn stdout(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn kubectl(cluster: &Node, line: &str) -> String {
    stdout(cluster.kubectl().args(line.split(' ')))
}

/// Waits until a field of an object contains `expected`.
fn await_field(cluster: &Node, object: &str, field: &str, expected: &str) {
    let line = format!("get {object} --ignore-not-found --output=jsonpath={{{field}}}");
    eventually(&format!("{field} of {object} has {expected}"), || {
        kubectl(cluster, &line).contains(expected).then_some(())
    });
}

/// Waits until the pod `idle-0` runs, and returns its node.
fn await_pod(cluster: &Node) -> &Worker {
    await_field(cluster, "pod/idle-0", ".status.phase", "Running");
    let name = kubectl(cluster, "get pod/idle-0 --output=jsonpath={.spec.nodeName}");
    cluster.worker(&name).unwrap()
}

fn create_pod_with_volume(cluster: &Node) {
    let labels = json!({ "app": "idle" });
    let container = json!({
        "name": "idle",
        "image": "druid.local/pause:1",
        "volumeMounts": [{ "name": "data", "mountPath": "/data" }],
    });
    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": { "name": "idle" },
        "spec": {
            "selector": { "matchLabels": labels },
            "template": { "metadata": { "labels": labels }, "spec": { "containers": [container] } },
            "volumeClaimTemplates": [{
                "metadata": { "name": "data" },
                "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
            }],
        },
    });
    let path = cluster.layout().directory().join("idle.json");
    std::fs::write(&path, set.to_string()).unwrap();
    stdout(cluster.kubectl().args(["create", "--filename"]).arg(path));
}

fn reaches(from: &Worker, to: &Worker) -> bool {
    let connect = format!(": </dev/tcp/{}/{KUBELET_PORT}", to.address());
    let mut timeout = from.command("timeout").unwrap();
    let status = timeout.args(["2", "bash", "-c", &connect]).status();
    status.unwrap().success()
}

/// Both file systems belong to the node, so a broken check cannot harm this machine.
fn require_other_file_systems_refused(worker: &Worker) {
    let other_image = "/node/kubeconfig";
    for (mount_point, reason) in [
        ("/run", "is not on a loop device"),
        ("/tmp/volumes", "is not backed by /node/kubeconfig"),
    ] {
        let mut cut = worker.command("/processes/cutpower").unwrap();
        let output = cut.args([other_image, mount_point]).output().unwrap();
        let why = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && why.contains(reason), "{why}");
    }
}

#[test]
#[ignore = "slow: the scheduler and kubelets keep a local volume on its node through drains and power loss"]
fn a_volume_stays_on_its_node_through_every_fault() {
    let cluster = match Node::start_with_workers(3, Storage::InMemory { bytes: 16 << 20 }) {
        Err(NodeError::NoContainerSupport(why)) => return test_support::skip(why),
        started => started.unwrap(),
    };
    create_pod_with_volume(&cluster);
    let home = await_pod(&cluster);
    let volume = kubectl(
        &cluster,
        "get pvc/data-idle-0 --output=jsonpath={.spec.volumeName}",
    );
    let marker = home.volumes().join(volume).join("marker");
    require_other_file_systems_refused(home);
    File::create(&marker).unwrap().sync_all().unwrap();

    let other = cluster.workers().iter().find(|it| it.name() != home.name());
    let other = other.unwrap();
    home.partition(Partition::Nodes).unwrap();
    assert!(!reaches(other, home) && !reaches(home, other));
    connect(home.address()).unwrap();
    home.heal().unwrap();
    assert!(reaches(other, home));

    cluster.delay_volume("default", "data-idle-0").unwrap();
    home.drain(Duration::from_mins(1)).unwrap();
    await_field(
        &cluster,
        "pod/idle-0",
        ".status.conditions",
        "Unschedulable",
    );
    home.uncordon().unwrap();
    await_field(&cluster, "events", ".items[*].reason", "FailedMount");
    cluster.resume_volume("default", "data-idle-0").unwrap();
    assert_eq!(await_pod(&cluster).name(), home.name());

    home.power_off().unwrap();
    home.power_on().unwrap();
    await_field(
        &cluster,
        "pod/idle-0",
        ".status.containerStatuses[0].restartCount",
        "1",
    );
    assert!(marker.exists());

    home.power_off().unwrap();
    await_field(
        &cluster,
        "pod/idle-0",
        ".status.conditions",
        "DeletionByTaintManager",
    );
    home.lose().unwrap();
    assert!(!marker.exists());
    kubectl(
        &cluster,
        "delete pvc/data-idle-0 pod/idle-0 --force --wait=false",
    );
    assert_ne!(await_pod(&cluster).name(), home.name());
    eventually("the old PV is deleted", || {
        (kubectl(&cluster, "get pv --output=name").lines().count() == 1).then_some(())
    });
    home.power_on().unwrap();
    home.await_ready().unwrap();
}
