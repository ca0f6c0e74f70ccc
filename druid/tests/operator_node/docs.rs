//! Runs the commands of the guides verbatim on a real node.

use std::os::unix::fs::symlink;
use std::process::Command;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::druid_binary;

use super::tls::managed::client_credentials;
use test_support::docs::{Block, blocks, tutorial};
use test_support::operator::etcd::{self, Address, Tls};
use test_support::operator::namespace::{Namespace, condition, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, eventually};

/// A shell with kubectl and the plugin, set to the namespace of a test.
pub(crate) struct Shell {
    dir: TempDir,
}

impl Shell {
    pub(crate) fn new(ns: &Namespace) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster = &ns.operator.cluster;
        let kubectl = cluster.kubectl_alone();
        symlink(kubectl.get_program(), dir.path().join("kubectl")).unwrap();
        for name in ["druid", "kubectl-druid"] {
            symlink(druid_binary(), dir.path().join(name)).unwrap();
        }
        let config = cluster.kubectl(&["config", "view", "--raw", "--flatten"]);
        std::fs::write(dir.path().join("config"), config).unwrap();
        let shell = Self { dir };
        let namespace = format!(
            "kubectl config set-context --current --namespace={}",
            ns.name
        );
        shell.run(&namespace, 0);
        shell
    }

    pub(crate) fn install_etcdctl(&self) {
        let etcdctl = tutorial::etcdctl_directory().join("etcdctl");
        symlink(etcdctl, self.dir.path().join("etcdctl")).unwrap();
    }

    pub(crate) fn run(&self, commands: &str, code: i32) {
        self.execute(commands, code);
    }

    pub(crate) fn output(&self, commands: &str) -> String {
        self.execute(commands, 0)
    }

    fn json(&self, commands: &str) -> Value {
        serde_json::from_str(&self.output(commands)).unwrap()
    }

    pub(crate) fn execute(&self, commands: &str, code: i32) -> String {
        let path = std::env::var("PATH").unwrap_or_default();
        // The plugin's own timeouts are 30 minutes or more.
        let output = Command::new("timeout")
            .args(["10m", "bash", "-euo", "pipefail", "-c", commands])
            .env("PATH", format!("{}:{path}", self.dir.path().display()))
            .env("KUBECONFIG", self.dir.path().join("config"))
            .env("KUBECACHEDIR", self.dir.path().join("cache"))
            .env("KUBERC", "off")
            // The port-forward runs outside the node, and gets little CPU while two nodes are busy.
            .env("ETCDCTL_DIAL_TIMEOUT", "1m")
            .env("ETCDCTL_COMMAND_TIMEOUT", "1m")
            .current_dir(self.dir.path())
            .output()
            .unwrap();
        let text = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        eprintln!("$ {commands}\n{}{}", text[0], text[1]);
        assert_eq!(
            output.status.code(),
            Some(code),
            "{commands}\n{}{}",
            text[0],
            text[1]
        );
        text[0].to_string()
    }

    pub(crate) fn follow(&self, blocks: impl IntoIterator<Item = Block>) {
        for block in blocks {
            match block {
                Block::Shell(commands, code) => self.run(&commands, code),
                Block::Object(object) => {
                    let file = self.dir.path().join("object.yaml");
                    std::fs::write(&file, object).unwrap();
                    self.run("kubectl apply --dry-run=server -f object.yaml", 0);
                }
            }
        }
    }
}

/// Creates the Etcd `main`, waits for its first backup, and starts a writer.
pub(crate) fn backed_up(ns: &Namespace) -> Writer {
    ns.ready("main", &ns.spec("main"));
    ns.until("main", "is backed up", |it| {
        (condition(it, "BackupReady") == "True").then_some(())
    });
    Writer::start(Address::plain(ns.client("main")))
}

#[test]
fn plugin_guide_loses_no_write() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "guide-plugin");
    let (writer, shell) = (backed_up(&ns), Shell::new(&ns));
    let report = shell.output("kubectl druid switch-back main 2>&1");
    assert!(report.contains("stored a full snapshot"), "{report}");
    shell.follow(blocks("guides/plugin.md"));
    shell.follow(blocks("reference/concurrency.md"));
    ns.await_ready("main");
    writer.finish();

    assert_status_describes_the_members(&shell);
    assert_listed_ranges_restore(&ns, &shell);
}

fn assert_status_describes_the_members(shell: &Shell) {
    let row = shell.output("kubectl get etcd main --no-headers");
    assert_eq!(row.split_whitespace().last(), Some(OLD));

    let build = shell.json("kubectl druid version -o json");
    let version = match build["commit"].as_str() {
        Some(commit) => format!("{}+{commit}", env!("CARGO_PKG_VERSION")),
        None => env!("CARGO_PKG_VERSION").to_owned(),
    };
    assert_eq!(build["operators"][0]["version"], version, "{build}");
    for ordinal in 0..3 {
        assert_eq!(build["sidecars"][ordinal]["version"], version, "{build}");
    }

    let status = shell.json("kubectl druid status main -o json");
    assert_eq!(status["versions"], json!([OLD]));
    assert!(status["backups"]["restorable"]["known"].is_object());
    for ordinal in 0..3 {
        for field in ["node", "role", "size", "lag"] {
            assert!(
                !status["members"][ordinal][field]["known"].is_null(),
                "{field}"
            );
        }
    }
}

/// Restores to the times at both ends of each range that `backups` lists.
fn assert_listed_ranges_restore(ns: &Namespace, shell: &Shell) {
    let prefix = text(&ns.spec("main")["backup"]["store"]["prefix"]);
    let store = ns.bucket("main").join(prefix);
    let backups = shell.json("kubectl druid backups main -o json");
    assert!(backups["restorable"]["known"].is_object());

    for timeline in backups["catalog"]["known"]["timelines"].as_array().unwrap() {
        for range in timeline["ranges"].as_array().unwrap() {
            for time in [&range["from"], &range["until"]] {
                let restore = format!("druid restore {} --to-time {time}", store.display());
                let report = shell.output(&format!(
                    "{restore} --data-dir restored 2>&1; rm -r restored"
                ));
                let mut words = report
                    .split_whitespace()
                    .skip_while(|word| *word != "Timeline:");
                assert_eq!(words.nth(1), timeline["id"].as_str(), "{report}");
            }
        }
    }
}

#[test]
#[ignore = "slow: the plugin reaches real sidecars over TLS while etcd is restored or has no quorum"]
fn status_follows_an_etcd_with_tls_through_restore_quorum_loss_and_hibernation() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "guide-status");
    let shell = Shell::new(&ns);
    let await_status = |expected: &str| {
        eventually(expected, || {
            let page = shell.output("kubectl druid status main");
            page.contains(expected).then_some(page)
        })
    };

    let mut spec = ns.spec("main");
    spec["tls"] = json!({ "managed": true });
    ns.ready("main", &spec);
    assert!(await_status("Restorable  from").contains("https://main-client."));
    assert_status_describes_the_members(&shell);

    shell.run("kubectl druid restore main --to-revision 1 --confirm", 0);
    await_status("restore task");
    await_status("Operation   none");
    assert!(
        shell
            .output("kubectl druid backups main")
            .contains("point-in-time restore")
    );
    assert_listed_ranges_restore(&ns, &shell);

    let signal_majority = |signal| {
        ns.signal_etcd("main-0", signal);
        ns.signal_etcd("main-1", signal);
    };
    signal_majority(Signal::SIGSTOP);
    let without_quorum = await_status("Quorum      lost");
    signal_majority(Signal::SIGCONT);
    assert!(without_quorum.contains("Restorable  from"));

    ns.await_ready("main");
    ns.patch("main", &json!({ "spec": { "replicas": 0 } }));
    assert!(await_status("main is hibernated").contains(OLD));
    shell.run("kubectl druid backups main", 1);
}

/// Restores from a copy of the backups, checks that the new Etcd has the data of `main`, and deletes the new Etcd.
fn restore_into_a_new_etcd(ns: &Namespace, shell: &Shell) {
    let address = |etcd| Address {
        ip: ns.client(etcd),
        tls: Some(client_credentials(ns, etcd)),
    };
    put_marker(&address("main"));
    shell.follow(blocks("guides/backup-restore.md"));
    shell.follow(blocks("guides/copy-backups.md"));
    assert_marker(&address("restored"));
    ns.await_ready("restored");
    assert_eq!(ns.pods("restored").len(), 3);
    ns.kubectl(&["delete", "etcd", "restored"]);
    ns.kubectl(&["delete", "pvc", "-l", "app.kubernetes.io/part-of=restored"]);
}

fn put_marker(address: &Address) {
    eventually("the marker is written", || {
        etcd::block(async {
            etcd::put(&address.channel(), "guide/marker", "1")
                .await
                .ok()
        })
    });
}

fn assert_marker(address: &Address) {
    let found = eventually("the marker is read", || {
        etcd::block(async { etcd::beginning(&address.channel(), "guide/").await.ok() })
    });
    assert_eq!(found, [("guide/marker".to_owned(), "1".to_owned())]);
}

#[test]
#[ignore = "slow: etcd and the sidecars accept the certificates that the guide's openssl commands issue"]
fn tls_guide_creates_a_cluster_that_accepts_its_client_certificate() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "guide-tls");
    let shell = Shell::new(&ns);
    // The first block enables managed TLS on an existing Etcd, and runs in `tls::managed`.
    shell.follow(blocks("guides/tls.md").into_iter().skip(1));

    let read = |file: &str| std::fs::read_to_string(shell.dir.path().join(file)).unwrap();
    let address = Address {
        ip: ns.client("secure"),
        tls: Some(Tls {
            ca: read("client-ca.crt"),
            certificate: read("client-client.crt"),
            key: read("client-client.key"),
            name: format!("secure-client.{}.svc", ns.name),
        }),
    };
    put_marker(&address);
    assert_marker(&address);
}

#[test]
fn tutorial_cluster_is_upgraded_cloned_reconfigured_scaled_and_deleted() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "guide-first");
    let shell = Shell::new(&ns);
    shell.install_etcdctl();

    tutorial::follow(
        // The tutorial shows the output for the namespace `default`.
        |commands| shell.output(commands).replace(&ns.name, "default"),
        || {
            let tls = client_credentials(&ns, "main");
            assert_eq!(ns.versions("main", Some(&tls)), [NEW.to_owned()].into());
            shell.follow(blocks("runbooks/troubleshooting.md"));
            restore_into_a_new_etcd(&ns, &shell);
            shell.follow(blocks("guides/security.md"));
            shell.follow(blocks("guides/etcd.md"));
            shell.follow(blocks("guides/scaling.md"));
        },
    );
    assert!(ns.list("persistentvolumeclaims").is_empty());
}
