//! `upgrade start` and `upgrade rollback`, with the test in the role of the operator.

use std::process::{Child, Command};

use kube::Client;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tempfile::{NamedTempFile, TempPath};

use super::{create_etcd, druid, fails, set, stored, succeeds, upgrade, with};
use test_support::cluster::Cluster;
use test_support::kube_api::{client, define};
use test_support::wait::until_async;

/// The `status.upgrade` of an Etcd that runs this version, and has had no attempt.
pub(super) fn settled(version: &str) -> Value {
    json!({ "targetVersion": version, "availableVersions": ["3.4.34", "3.5.27", "3.5.37", "3.6.18"] })
}

/// The first step of an upgrade from 3.4 to 3.6.
pub(super) fn first_step(phase: &str, reason: &Value, message: &str) -> Value {
    let mut status = upgrade(phase, reason, message, 1);
    status["targetVersion"] = json!("3.6.18");
    status["availableVersions"] = settled("3.6.18")["availableVersions"].take();
    status["to"] = json!("3.5.37");
    status["record"]["to"] = json!("3.5.37");
    status["path"] = json!(["3.5.37", "3.6.18"]);
    status["revisions"] = json!([{ "name": "r", "version": "3.4.34", "template": "" }]);
    status
}

/// A waiting command, whose stdout and stderr go to one file.
pub(super) struct WaitingCommand {
    child: Child,
    log: TempPath,
}

impl WaitingCommand {
    pub(super) fn start(mut command: Command) -> Self {
        let (file, log) = NamedTempFile::new().unwrap().into_parts();
        command.args(["--wait", "--timeout=2m"]);
        command.stdout(file.try_clone().unwrap()).stderr(file);
        let child = command.spawn().unwrap();
        Self { child, log }
    }

    fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    pub(super) async fn await_output(&self, expected: &str) {
        until_async(expected, async || self.output().contains(expected)).await;
    }

    pub(super) fn expect_exit(mut self, code: i32) -> String {
        let status = self.child.wait().unwrap();
        assert_eq!(status.code(), Some(code), "{}", self.output());
        self.output()
    }
}

async fn create_on_3_4(cluster: &Cluster, namespace: &str) -> Client {
    let client = client(cluster).await;
    define(&client).await;
    cluster.kubectl(&["create", "namespace", namespace]);
    create_etcd(&client, namespace, "main", &with(settled("3.4.34"))).await;
    client
}

#[tokio::test]
async fn start_and_rollback_write_only_the_field() {
    let (cluster, namespace) = (Cluster::shared(), "version-field");
    let client = create_on_3_4(&cluster, namespace).await;
    let command = |line: &str| druid(&cluster, namespace, &line.split(' ').collect::<Vec<_>>());
    let read = async || stored(&client, namespace, "main").await;
    let before = read().await;

    let printed = succeeds(command("upgrade start main --to 3.6 --dry-run"));
    assert!(printed.contains("3.4.34 -> 3.5.37 -> 3.6.18"), "{printed}");
    let error = fails(command("upgrade start main --to 3.5.27"));
    assert!(error.contains("PatchNotSelected"), "{error}");
    assert_eq!(read().await, before);

    let printed = succeeds(command("upgrade start main --to 3.6 -o json"));
    let printed: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(printed["path"], json!(["3.4.34", "3.5.37", "3.6.18"]));
    let mut expected = before["spec"].clone();
    expected["upgrade"] = json!({ "version": "3.6" });
    assert_eq!(read().await["spec"], expected);

    assert!(succeeds(command("upgrade rollback main")).contains("stays on etcd 3.4.34"));
    assert_eq!(read().await["spec"]["upgrade"], json!({ "version": "3.4" }));
}

#[tokio::test]
async fn the_wait_fails_at_a_halt_and_its_commands_finish_the_upgrade() {
    let (cluster, namespace) = (Cluster::shared(), "version-halt");
    let client = create_on_3_4(&cluster, namespace).await;
    let command = |line: &str| druid(&cluster, namespace, &line.split(' ').collect::<Vec<_>>());
    let report =
        async |upgrade: Value| set(&client, namespace, "Etcd", "main", &with(upgrade)).await;

    let waiting = WaitingCommand::start(command("upgrade start main --to 3.6"));
    waiting.await_output("to accept the target 3.6.18").await;
    report(first_step("Rolling", &Value::Null, "restarting")).await;
    waiting.await_output("step 1 of 2 to 3.6.18").await;
    report(first_step("Blocked", &json!("PutBack"), "it crashed")).await;
    let output = waiting.expect_exit(1);
    assert_eq!(output.matches("it crashed").count(), 1, "{output}");

    let advised = output.lines();
    let advised: Vec<_> = advised
        .filter_map(|line| line.strip_prefix("  kubectl druid "))
        .map(|line| line.replace(&format!(" -n {namespace}"), ""))
        .collect();
    succeeds(command(&advised[0]));
    let waiting = WaitingCommand::start(command(advised[1].trim_end_matches(" --wait")));
    waiting.await_output("the halt is acknowledged").await;

    let mut finished = first_step("Succeeded", &Value::Null, "done");
    finished["record"]["phase"] = json!("Succeeded");
    finished["path"] = Value::Null;
    report(finished).await;
    assert!(waiting.expect_exit(0).ends_with("runs etcd 3.6.18\n"));
}

#[tokio::test]
async fn an_interrupt_or_a_timeout_keeps_the_request() {
    let (cluster, namespace) = (Cluster::shared(), "version-interrupt");
    let client = create_on_3_4(&cluster, namespace).await;
    let start = || {
        druid(
            &cluster,
            namespace,
            &["upgrade", "start", "main", "--to=3.6"],
        )
    };

    let waiting = WaitingCommand::start(start());
    waiting.await_output("to accept the target").await;
    let pid = Pid::from_raw(waiting.child.id().cast_signed());
    kill(pid, Signal::SIGINT).unwrap();
    assert!(waiting.expect_exit(130).contains("The operator continues"));

    let timed_out = start().args(["--wait", "--timeout=1s"]).output().unwrap();
    assert_eq!(timed_out.status.code(), Some(1));
    let etcd = stored(&client, namespace, "main").await;
    assert_eq!(etcd["spec"]["upgrade"]["version"], "3.6");
}
