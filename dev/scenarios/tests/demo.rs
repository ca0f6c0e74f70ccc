//! End-to-end test of `cargo xtask demo upgrade`: an upgrade and a rollback under load. It requires a machine that can
//! run containers. Timings are not checked, because other tests may run concurrently.
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot look fails"
)]

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use druid_api::Kind;
use druid_rehearse::logic::report::{Outcome, Report};
use druid_upgrade::etcd::version::Version;
use serde_json::{Value, json};
use test_support::docs::example;
use test_support::named_cluster::Named;
use testbed::deploy::{self, NAME, NAMESPACE};
use testbed::image;

const PAGE: &str = "development.md";
const OLD: Version = Version::new(3, 4, 34);
const NEW: Version = Version::new(3, 5, 27);
/// The exit code of an interrupted demo.
const INTERRUPTED: i32 = 130;
/// The time that a released volume may take to be deleted.
const GONE: Duration = Duration::from_secs(30);

/// The druid of the same build.
fn druid() -> PathBuf {
    let druid = Path::new(env!("CARGO_BIN_EXE_scenarios")).with_file_name("druid");
    assert!(druid.exists(), "run `cargo test --workspace`");
    druid
}

/// Returns a shell that runs these lines in the repository. `cargo xtask` targets this cluster and builds nothing.
fn shell(cluster: &Named, lines: &[String]) -> Command {
    let xtask = r#"cargo() {
    shift
    case "$*" in
    cluster* | *--kubeconfig*) ;;
    *) set -- "$@" --druid "$DRUID" ;;
    esac
    [[ $* == *--kubeconfig* ]] || set -- "$@" --name "$CLUSTER"
    case $1 in
    cluster | deploy) "$TESTBED" "$@" ;;
    *) "$SCENARIOS" "$@" ;;
    esac
}"#;
    let mut shell = Command::new("bash");
    shell
        .args(["-euo", "pipefail", "-c"])
        .arg(format!("{xtask}\n{}", lines.join("\n")))
        .env("TESTBED", druid().with_file_name("testbed"))
        .env("SCENARIOS", env!("CARGO_BIN_EXE_scenarios"))
        .env("DRUID", druid())
        .env("CLUSTER", &cluster.0)
        .current_dir(testbed::root())
        .stdin(Stdio::null());
    shell
}

/// Requires success and returns the output.
fn succeeds(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{printed}{output:?}");
    printed
}

fn demo(cluster: &Named, report: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_scenarios"));
    command
        .args(["demo", "upgrade", "--name", &cluster.0, "--druid"])
        .arg(druid())
        .arg("--report")
        .arg(report)
        .stdin(Stdio::null());
    command
}

/// Lists the remaining resources of the demo and the operator.
fn left(cluster: &Named) -> BTreeSet<String> {
    let name = cluster.0.parse().unwrap();
    let kubectl = |args: &[&str]| {
        let mut kubectl = testbed::cluster::cli::kubectl(&name).unwrap();
        let output = kubectl.args(args).arg("--output=name").output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let all = kubectl(&["get", "namespaces,crds,clusterroles,persistentvolumes"]);
    let ours = |line: &&str| line.contains("druid") || line.starts_with("persistentvolume/");
    all.lines().filter(ours).map(str::to_owned).collect()
}

/// Waits until only the expected resources remain. Volumes are deleted shortly after their PVCs.
fn leaves(cluster: &Named, expected: &BTreeSet<String>) {
    let start = Instant::now();
    while left(cluster) != *expected {
        let late = start.elapsed() > GONE;
        assert!(!late, "{:?} are left", left(cluster));
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Checks that a demo that is interrupted after creating the Etcd cleans up, including the Helm release.
fn interrupted(cluster: &Named, report: &Path) {
    let mut child = demo(cluster, report)
        .arg("--chart")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("] create: 3 members ready")));
    let pid = child.id().to_string();
    let status = Command::new("kill").args(["-INT", &pid]).status().unwrap();
    assert!(status.success());
    lines.for_each(drop);
    assert_eq!(child.wait().unwrap().code(), Some(INTERRUPTED));
    assert!(!report.exists());
    leaves(cluster, &BTreeSet::new());
}

#[test]
#[ignore = "slow: the documented demo upgrades and rolls back pods on a kubelet, under load from a pod"]
fn the_demo_loses_nothing_restarts_each_member_once_and_leaves_nothing_behind() {
    let cluster = Named::new("demo");
    if !cluster.up() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let place = directory.path().join("report");
    let command = example(PAGE, "--report", &[("DIR", place.to_str().unwrap())]);
    let printed = succeeds(&mut shell(&cluster, &[command]));
    let text = std::fs::read_to_string(place.join("report.json")).unwrap();
    let report: Report = serde_json::from_str(&text).unwrap();
    assert_eq!(report.outcome, Outcome::Passed, "{}", report.reason);
    assert_eq!(report.broken_promises(), [""; 0]);
    // The load ran throughout.
    assert!(report.writes.acknowledged > 1_000, "{:?}", report.writes);
    assert_eq!(report.writes.lost, 0);
    assert_eq!(report.hash_kv.equal, Some(true));
    assert_eq!(report.linearizable, Some(true));
    assert_eq!(report.snapshots_taken, Some(1));
    assert!(report.snapshot.unwrap().revision > 0);
    assert_eq!(report.rolls.len(), 2);
    for roll in &report.rolls {
        assert_eq!((roll.leader_changes, roll.restarts), (1, 3), "{roll:?}");
    }
    assert_eq!(report.members.len(), 3);
    for member in &report.members {
        assert_eq!(member.versions, [OLD, NEW, OLD], "{member:?}");
        assert_eq!(member.restarts, 2, "{member:?}");
    }
    let durations = report.durations.unwrap();
    assert!(durations.create.ms > 0 && durations.upgrade.ms > 0 && durations.rollback.ms > 0);
    let writes = report.operator_writes.unwrap();
    assert!(writes.upgrade["patch pods"] >= 3, "{writes:?}");
    assert!(
        printed.contains("Passed: a cluster of 3 members went 3.4.34"),
        "{printed}"
    );
    leaves(&cluster, &BTreeSet::new());
}

#[test]
#[ignore = "slow: the demo removes or restores a real Helm release, and the documented cluster commands run"]
fn the_demo_can_be_interrupted_or_use_an_external_cluster_and_the_documented_cluster_works() {
    let cluster = Named::new("readme");
    if !cluster.up() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    interrupted(&cluster, &directory.path().join("report"));
    on_an_external_cluster(&cluster, directory.path());
    local_cluster(&cluster);
}

/// Follows the section "Local Kubernetes cluster", up to the end of the cluster.
fn local_cluster(cluster: &Named) {
    let wait = |what: &str| format!("$KUBECTL wait etcd/main --timeout=300s --for={what}");
    let bounded = [("--watch", "--watch --request-timeout=3s")];
    let lines = [
        example(PAGE, "cluster up", &[]),
        example(PAGE, "--gate off", &[]),
        example(PAGE, "cluster env", &[]),
        example(PAGE, "apply", &[]),
        wait("condition=AllMembersReady"),
        example(PAGE, "--gate on", &[]),
        wait("jsonpath={.status.upgrade.phase}=Succeeded"),
        example(PAGE, "--watch", &bounded),
        example(PAGE, "cluster down", &[]),
    ];
    let printed = succeeds(&mut shell(cluster, &lines));
    let shown = printed.lines().rfind(|it| it.starts_with("main "));
    assert!(
        shown.is_some_and(|it| it.contains("Succeeded")),
        "{printed}"
    );
    assert!(!cluster.directory().exists());
}

fn helm(cluster: &Named, args: &[&str]) -> String {
    let mut helm = testbed::cluster::cli::helm(&cluster.0.parse().unwrap()).unwrap();
    helm.args(args).args(["--namespace", NAMESPACE]);
    let output = helm.current_dir(testbed::root()).output().unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Loads the images that an external cluster would pull for the demo from its registry.
fn load_registry_images(cluster: &Named, directory: &Path) {
    let [old, new] = image::RELEASES;
    let archive = directory.join("registry.tar");
    image::druid(&druid(), &[old, new, image::OPERATOR_RELEASE], &archive).unwrap();
    testbed::cluster::cli::load(Some(&cluster.0.parse().unwrap()), &archive).unwrap();
}

/// Runs the demo as on an external cluster: with a kubeconfig, an existing Helm release and a custom Etcd.
fn on_an_external_cluster(cluster: &Named, directory: &Path) {
    load_registry_images(cluster, directory);

    let kept = "operatorConfig.logging.logLevel=debug";
    let install = ["install", NAME, deploy::CHART, "--create-namespace"];
    helm(cluster, &[&install[..], &["--set", kept]].concat());
    let file = testbed::root().join("deploy/example.yaml");
    let mut etcd: Value = serde_saphyr::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
    etcd["metadata"]["name"] = json!("mine");
    etcd["spec"]["backup"]["store"]["container"] = json!("mine");
    let mine = directory.join("mine.yaml");
    std::fs::write(&mine, etcd.to_string()).unwrap();
    let report = directory.join("theirs");
    let instead = [("FILE", "$KUBECONFIG"), ("registry.example", "druid.local")];
    let demo = example(PAGE, "--kubeconfig", &instead);
    let lines = [
        r#"eval "$(cargo xtask cluster env)"; unset AUDIT_LOG CONTAINERD_SOCK"#.to_owned(),
        format!(
            "{demo} --etcd {} --report {}",
            mine.display(),
            report.display()
        ),
    ];
    let program = testbed::cluster::helm(directory).unwrap();
    succeeds(shell(cluster, &lines).env("HELM", program.get_program()));
    let text = std::fs::read_to_string(report.join("report.json")).unwrap();
    let report: Report = serde_json::from_str(&text).unwrap();
    assert_eq!(report.outcome, Outcome::Passed, "{}", report.reason);
    assert_eq!(report.writes.lost, 0);
    assert_eq!(report.snapshots_taken, Some(1));
    // The audit log of an external cluster is not accessible.
    assert!(report.operator_writes.is_none());
    // The Helm release is restored to its previous state.
    let values = helm(cluster, &["get", "values", NAME, "--output=json"]);
    let values: Value = serde_json::from_str(&values).unwrap();
    assert_eq!(values["featureGates"]["UpgradeEtcdVersion"], false);
    assert_eq!(values["operatorConfig"]["logging"]["logLevel"], "debug");
    helm(cluster, &["uninstall", NAME, "--wait"]);
    let definitions = Kind::ALL.map(|it| it.definition().unwrap()["metadata"]["name"].clone());
    let stay = definitions.map(|it| {
        let name = it.as_str().unwrap();
        format!("customresourcedefinition.apiextensions.k8s.io/{name}")
    });
    let namespace = format!("namespace/{NAMESPACE}");
    leaves(cluster, &stay.into_iter().chain([namespace]).collect());
}
