//! The commands of the guides, as they stand there.

use std::os::unix::fs::symlink;
use std::process::Command;

use assert_cmd::cargo::cargo_bin;
use tempfile::TempDir;

use test_support::docs::{Block, blocks};
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, condition};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator};

/// kubectl with its plugin, in the namespace of a test.
pub(crate) struct Shell {
    dir: TempDir,
}

impl Shell {
    pub(crate) fn new(ns: &Namespace) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster = &ns.operator.cluster;
        let kubectl = cluster.kubectl_alone();
        symlink(kubectl.get_program(), dir.path().join("kubectl")).unwrap();
        symlink(cargo_bin("druid"), dir.path().join("kubectl-druid")).unwrap();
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

    pub(crate) fn run(&self, commands: &str, code: i32) {
        let path = std::env::var("PATH").unwrap_or_default();
        let output = Command::new("bash")
            .args(["-euo", "pipefail", "-c", commands])
            .env("PATH", format!("{}:{path}", self.dir.path().display()))
            .env("KUBECONFIG", self.dir.path().join("config"))
            .env("KUBECACHEDIR", self.dir.path().join("cache"))
            .env("KUBERC", "off")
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

/// A cluster that has been backed up once.
pub(crate) fn backed_up(ns: &Namespace) -> Writer {
    ns.ready("main", &ns.spec("main"));
    ns.until("main", "is backed up", |it| {
        (condition(it, "BackupReady") == "True").then_some(())
    });
    Writer::start(Address::plain(ns.client("main")))
}

#[test]
fn the_guide_to_the_plugin_leaves_a_cluster_as_it_was_and_the_upgrade_guide_leads_up_and_back() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "guide-upgrade");
    let (writer, shell) = (backed_up(&ns), Shell::new(&ns));
    shell.follow(blocks("plugin.md"));
    ns.await_ready("main");
    shell.follow(blocks("upgrade.md"));
    ns.await_release("main", OLD);
    assert!(!ns.versions("main", None).contains(NEW));
    writer.finish();
}

/// Made, looked at, changed, put to sleep and woken, and taken away.
#[test]
fn the_guides_to_a_first_cluster_make_one_change_it_and_take_it_away() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "guide-first");
    let shell = Shell::new(&ns);
    let mut first = blocks("first-cluster.md");
    let end = first.pop();
    shell.follow(first);
    shell.follow(blocks("troubleshooting.md"));
    shell.follow(blocks("etcd.md"));
    shell.follow(end);
    assert!(ns.list("persistentvolumeclaims").is_empty());
}
