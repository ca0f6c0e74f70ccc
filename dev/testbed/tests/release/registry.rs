//! A registry on this machine, with a test release of the binaries under test.

use std::io::{BufRead as _, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

use tempfile::TempDir;
use test_support::druid_binary;
use testbed::cluster::{Node, ports};
use testbed::relay::{Mode, Relay};
use xtask::command::succeed;

pub(crate) const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), "-test");

pub(crate) struct Registry {
    _process: Child,
    address: SocketAddr,
    directory: TempDir,
}

impl Registry {
    /// Returns the registry of all tests. The first one publishes in two steps, as the release workflow does.
    pub(crate) fn shared() -> &'static Self {
        static SHARED: LazyLock<Registry> = LazyLock::new(|| {
            let registry = Registry::start();
            let mut build = registry.release(&["--build-only", "--output=builds", "--binaries"]);
            succeed(build.arg(druid_binary().parent().unwrap())).unwrap();
            registry.add_macos_builds();
            succeed(&mut registry.publish("dist")).unwrap();
            std::fs::remove_dir_all(registry.directory.path().join("builds")).unwrap();
            registry
        });
        &SHARED
    }

    fn start() -> Self {
        // A static is never dropped, so the shell cleans up when the exit of the tests closes its stdin.
        let serve =
            r#""$0" registry serve --address="$2" & exec 2>&-; read -r _; kill -9 $!; rm -rf "$1""#;
        let directory = tempfile::tempdir().unwrap();
        // Each node listens on the same port, where a client could already be using an ephemeral one.
        let [port] = ports::free().unwrap();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let mut process = Command::new("sh")
            .args(["-c", serve])
            .arg(tools().join("crane"))
            .arg(directory.path())
            .arg(address.to_string())
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
        let first = log.next().unwrap().unwrap();
        std::thread::spawn(|| log.for_each(drop));
        assert!(first.contains("serving on port "), "{first}");
        Self {
            _process: process,
            address,
            directory,
        }
    }

    /// Adds placeholders for the files that only a Mac can build.
    fn add_macos_builds(&self) {
        let builds = self.directory.path().join("builds");
        for architecture in ["amd64", "arm64"] {
            for suffix in [".tar.gz", "-licenses.txt"] {
                let name = format!("druid-{VERSION}-darwin-{architecture}{suffix}");
                std::fs::write(builds.join(&name), &name).unwrap();
            }
        }
    }

    fn release(&self, flags: &[&str]) -> Command {
        let mut xtask = Command::new(druid_binary().with_file_name("xtask"));
        xtask.args(["release", "--test"]).args(flags);
        // The tools must not read the developer's credentials.
        for variable in ["DOCKER_CONFIG", "HELM_CONFIG_HOME", "XDG_RUNTIME_DIR"] {
            xtask.env(variable, self.directory.path());
        }
        xtask.current_dir(&self.directory);
        xtask
    }

    pub(crate) fn publish(&self, output: &str) -> Command {
        let registry = format!("--registry={}", self.repository());
        self.release(&[&registry, "--builds=builds", "--output", output])
    }

    pub(crate) fn repository(&self) -> String {
        format!("{}/druid", self.address)
    }

    /// Returns the directory of the files that users download.
    pub(crate) fn downloads(&self) -> PathBuf {
        self.directory.path().join("dist")
    }

    /// Serves the registry at the same address in a node, because containerd uses HTTP only on the loopback interface.
    pub(crate) fn forward_to(&self, node: &Node) -> [Relay; 2] {
        let outer = Relay::start((node.machine(), 0), self.address, Mode::Up).unwrap();
        let (address, upstream) = ((Ipv4Addr::LOCALHOST, self.address.port()), outer.address());
        let inner = node.in_network(move || Relay::start(address, upstream.into(), Mode::Up));
        [inner.unwrap(), outer]
    }
}

/// Returns the directory of crane and Helm.
pub(crate) fn tools() -> PathBuf {
    testbed::tools::RELEASE.directory().unwrap()
}
