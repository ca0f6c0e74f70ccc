//! The upgrade and rollback guides, and a halt, under the load of a kube-apiserver.

use std::time::{Duration, Instant};

use super::install_with_versions;
use crate::operator_node::docs::{Shell, backed_up};
use crate::operator_node::obstacles::Closed;
use test_support::docs::blocks;
use test_support::operator::api_server::ApiServer;
use test_support::operator::namespace::{Namespace, text};
use test_support::operator::{OLD, Operator};
use testbed::etcd::LATEST_PATCHES;

const WRITES_PER_SECOND: u32 = 5;
/// How long the command may keep waiting after a halt.
const MAX_HALT_DELAY: Duration = Duration::from_secs(10);

#[test]
#[ignore = "slow: one command takes real members under a kube-apiserver from 3.4 to 3.7, one takes them back, and a halt ends it"]
fn one_command_upgrades_to_3_7_and_one_rolls_back_without_losing_a_write() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    install_with_versions(&operator, &LATEST_PATCHES);
    let ns = Namespace::new(operator, "guide-upgrade");
    let writer = backed_up(&ns);
    let shell = Shell::new(&ns);
    let mut server = ApiServer::start(&ns, "main", None, WRITES_PER_SECOND);
    assert_eq!(ns.versions("main", None), [OLD.to_owned()].into());

    let report = server.measure(|| {
        shell.follow(blocks("guides/upgrade.md"));
        assert_members_run(&ns, "3.7");
        shell.follow(blocks("guides/rollback.md"));
        assert_members_run(&ns, "3.4");
    });
    println!("{report}");

    let output = halt_on_read_only_store(&ns, &shell);
    let advised = output.lines().filter(|line| line.starts_with("  kubectl"));
    shell.run(&advised.collect::<Vec<_>>().join("\n"), 0);
    assert_members_run(&ns, "3.5");

    server.finish();
    writer.finish();
    ns.operator.install(false);
}

/// Does not wait, because the command must not return earlier.
fn assert_members_run(ns: &Namespace, minor: &str) {
    let target = text(&ns.etcd("main")["status"]["upgrade"]["targetVersion"]);
    assert!(target.starts_with(&format!("{minor}.")), "{target}");
    assert_eq!(ns.versions("main", None), [target].into());
}

/// Returns the output of the failed command. The store is writable again afterwards.
fn halt_on_read_only_store(ns: &Namespace, shell: &Shell) -> String {
    let _closed = Closed::new(ns.bucket("main"));
    let since = ns.mark();

    let output = std::thread::scope(|scope| {
        let start = "kubectl druid upgrade start main --to 3.5 --wait 2>&1";
        let command = scope.spawn(|| shell.execute(start, 1));
        ns.until("main", "is halted", |etcd| {
            (etcd["status"]["upgrade"]["phase"] == "Blocked").then_some(())
        });

        let halted = Instant::now();
        let output = command.join().unwrap();
        assert!(halted.elapsed() < MAX_HALT_DELAY, "{output}");
        output
    });
    assert!(output.contains("error: SnapshotFailed: "), "{output}");
    assert!(ns.restarts_since(since).is_empty());

    // The page can wrap the error after any word, so this counts one that occurs once in it.
    let status = shell.output("kubectl druid status main");
    assert_eq!(status.matches("Permission").count(), 1, "{status}");
    output
}
