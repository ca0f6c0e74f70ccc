//! A user outside the checkout, who has a Kubernetes cluster without images, kubectl, Helm and the released files.

use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use test_support::operator::etcd::Address;
use testbed::cluster::{Node, NodeError};
use testbed::relay::Relay;

use crate::registry::{Registry, VERSION, tools};

pub(crate) struct User {
    _relays: [Relay; 2],
    pub(crate) node: Node,
    registry: &'static Registry,
    home: TempDir,
}

impl User {
    /// Downloads the release and installs the plugin. Skips the test if the machine cannot run containers.
    pub(crate) fn with(start: impl FnOnce() -> Result<Node, NodeError>) -> Option<Self> {
        let registry = Registry::shared();
        let node = match start() {
            Err(why @ NodeError::NoContainerSupport(_)) => {
                test_support::skip(why);
                return None;
            }
            node => node.unwrap(),
        };
        let user = Self {
            _relays: registry.forward_to(&node),
            node,
            registry,
            home: tempfile::tempdir().unwrap(),
        };
        user.run(
            r#"cp "$DOWNLOADS"/* .
            sha256sum --check --quiet SHA256SUMS
            tar -xzf druid-*-linux-amd64.tar.gz
            ln -s druid kubectl-druid"#,
        );
        Some(user)
    }

    fn shell(&self, commands: &str) -> Command {
        let (kubectl, repository) = (self.node.kubectl(), self.registry.repository());
        let kubernetes = Path::new(kubectl.get_program()).parent().unwrap();
        let tools = tools();
        let path = [self.home.path(), kubernetes, &tools, Path::new("/usr/bin")];
        let mut shell = Command::new("timeout");
        shell
            .args(["15m", "bash", "-euo", "pipefail", "-c", commands])
            .env_clear()
            .env("PATH", std::env::join_paths(path).unwrap())
            .env("HOME", self.home.path())
            .env("KUBECONFIG", self.node.layout().kubeconfig())
            .env("DOWNLOADS", self.registry.downloads())
            .env(
                "CHART",
                format!("oci://{repository}/charts/druid --version {VERSION} --plain-http"),
            )
            .env("REPOSITORY", repository)
            .current_dir(&self.home)
            .stdin(Stdio::null());
        shell
    }

    /// Runs shell commands that must succeed, and returns their stdout.
    pub(crate) fn run(&self, commands: &str) -> String {
        let output = self.shell(commands).output().unwrap();
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        eprintln!("$ {commands}\n{stdout}{stderr}");
        assert!(output.status.success(), "{commands}\n{stderr}");
        stdout.into_owned()
    }

    pub(crate) fn client(&self, etcd: &str) -> Address {
        let get = format!("kubectl get service {etcd}-client -o jsonpath={{.spec.clusterIP}}");
        Address::plain(self.run(&get).parse().unwrap())
    }
}

impl Drop for User {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let diagnose = "kubectl get pods,events -A; kubectl get etcds -o yaml
                kubectl -n druid-system logs deployment/druid --tail=40";
            let _ = self.shell(diagnose).status();
        }
    }
}
