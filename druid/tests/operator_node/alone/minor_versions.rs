//! Upgrades beyond the feature gate and their rollbacks, under constant writes and without any write.

mod guides;

use serde_json::json;

use super::image::change_images;
use crate::operator_node::auth::application::{Application, TIMEOUT};
use crate::operator_node::auth::{adopt, set_root_password};
use crate::operator_node::docs::Shell;
use crate::operator_node::recovery::{await_loss, await_recovered, destroy};
use test_support::cluster::Cluster;
use test_support::docs::example;
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::Namespace;
use test_support::operator::writer::Writer;
use test_support::operator::{OLD, Operator, eventually};
use testbed::etcd::LATEST_PATCHES;

/// These versions come from crates. The images of [`LATEST_PATCHES`] need a Go build, which only slow tests may start.
const LATER: [&str; 3] = ["3.5.34", "3.6.15", "3.7.2"];

fn install_with_versions(operator: &Operator, versions: &[&str]) {
    operator.cluster.load_images(versions);
    let entry =
        |it: &&str| json!({ "name": format!("etcd-wrapper-{it}"), "ref": Cluster::image(it) });
    let entries = versions.iter().map(entry);
    operator.install_with(false, |all| change_images(all, |all| all.extend(entries)));
}

#[test]
#[ignore = "slow: real members run etcd's downgrade job from 3.6 under load"]
fn upgrade_to_3_6_and_rollback_lose_no_write() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    install_with_versions(&operator, &LATER[..2]);
    let ns = Namespace::new(operator, "minor-versions");
    let mut spec = ns.spec("main");
    spec["upgrade"]["version"] = json!("3.5");
    ns.ready("main", &spec);
    let writer = Writer::start(Address::plain(ns.client("main")));
    let shell = Shell::new(&ns);
    let upgrade = format!(
        "{}\nkubectl druid upgrade start main --to 3.6 --wait",
        example("guides/upgrade.md", "kubectl patch", &[])
    );
    let rollback = example("guides/rollback.md", "upgrade rollback", &[]);
    let steps = [
        (&upgrade, 1, LATER[1]),
        (&rollback, 2, LATER[0]),
        // Repeating the rollback starts no attempt.
        (&rollback, 2, LATER[0]),
    ];
    for (commands, attempt, version) in steps {
        shell.run(commands, 0);
        ns.await_phase("main", attempt, version, "Succeeded");
        assert_eq!(ns.versions("main", None), [version.to_owned()].into());
        let tasks: Vec<_> = ns.tasks().into_keys().collect();
        assert_eq!(tasks, ["main-upgrade-1-try-1"]);
        writer.await_more();
        writer.check_gap(&format!("to {version}"));
    }
    // Requesting a repair of a healthy cluster has no effect.
    shell.run(
        &example("runbooks/stuck-upgrade.md", "kubectl annotate", &[]),
        0,
    );
    let watch = example("guides/upgrade.md", "upgrade status", &[]);
    shell.run(
        &format!(
            "grep -m1 {} <(exec timeout 60 {watch}); kill $! || true",
            LATER[0]
        ),
        0,
    );
    writer.finish();
    ns.operator.install(false);
}

#[test]
#[ignore = "slow: etcd admits a new 3.5 member beside 3.6 members while the last 3.5 member is frozen"]
fn a_rollback_from_3_6_finishes_after_the_last_old_member_is_replaced() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    install_with_versions(&operator, &LATER[..2]);
    let ns = Namespace::new(operator, "last-old-member");
    let mut spec = ns.spec("main");
    spec["upgrade"]["version"] = json!("3.5");
    ns.ready("main", &spec);
    let writer = Writer::start(Address::plain(ns.client("main")));
    let request = |version: &str, holds: bool| {
        let upgrade = json!({ "version": version, "holdLast": holds });
        ns.patch("main", &json!({ "spec": { "upgrade": upgrade } }));
    };
    request("3.6", true);
    ns.until("main", "holds the last member", |it| {
        (it["status"]["upgrade"]["reason"] == "HeldLast").then_some(())
    });
    let mut pods = ns.pods("main").into_iter();
    let (held, _) = pods.find(|it| it.1.image.contains(LATER[0])).unwrap();
    ns.signal_etcd(&held, nix::sys::signal::Signal::SIGSTOP);
    let shell = Shell::new(&ns);
    let replace = format!("kubectl druid replace main {held} --wait --timeout 3m");
    shell.run(&format!("({replace} 2>&1 || true) | grep holdLast"), 0);

    request("3.5", false);
    shell.run(&replace, 0);
    ns.await_release("main", LATER[0]);
    writer.await_more();
    writer.finish();
    ns.operator.install(false);
}

/// Checks that etcd rejects a value that its default `max-request-bytes` allows.
fn assert_request_limit(client: &Address) {
    let value = "x".repeat(100_000);
    eventually("etcd rejects the large request", || {
        let result = etcd::block(async { etcd::put(&client.channel(), "large", &value).await });
        result
            .unwrap_err()
            .message()
            .contains("too large")
            .then_some(())
    });
}

#[test]
#[ignore = "slow: each real etcd from 3.4 to 3.7 accepts the configuration and the data of the previous step"]
fn a_never_written_cluster_upgrades_from_3_4_to_3_7_and_rolls_back() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    install_with_versions(&operator, &LATEST_PATCHES);
    let ns = Namespace::new(operator, "never-written");
    let mut spec = ns.spec("main");
    spec["etcd"]["config"] = json!({ "max-request-bytes": "64Ki", "warning-apply-duration": "1s" });
    ns.ready("main", &spec);
    let client = Address::plain(ns.client("main"));
    assert_eq!(etcd::revision(&client).unwrap(), 1);
    assert_request_limit(&client);
    let before = ns.pods("main");
    let [v3_5, v3_6, _] = LATEST_PATCHES;
    for (minor, steps) in [("3.7", LATEST_PATCHES), ("3.4", [v3_6, v3_5, OLD])] {
        ns.patch(
            "main",
            &json!({ "spec": { "upgrade": { "version": minor } } }),
        );
        for version in steps {
            ns.until("main", &format!("moves to {version}"), |it| {
                (it["status"]["upgrade"]["to"] == version).then_some(())
            });
            assert_request_limit(&client);
        }
        ns.await_release("main", steps[2]);
        ns.await_ready("main");
        assert_eq!(ns.versions("main", None), [steps[2].to_owned()].into());
    }
    for pod in ns.member_pods() {
        let name = pod["metadata"]["name"].as_str().unwrap();
        assert_eq!(
            pod["metadata"]["uid"], before[name].uid,
            "{name} was replaced"
        );
        let containers = pod["status"]["containerStatuses"].as_array().unwrap();
        let etcd = containers.iter().find(|it| it["name"] == "etcd").unwrap();
        assert_eq!(
            etcd["restartCount"], 6,
            "{name} restarts once for each step"
        );
    }
    Writer::start(client).finish();
    ns.operator.install(false);
}

/// Adopts an authenticated cluster, and runs every operation under the load of a restricted user.
fn operate_with_authentication(ns: &Namespace, edit: impl Fn(String) -> String) {
    let shell = Shell::new(ns);
    adopt(ns, &shell, edit);
    let application = Application::new(ns);
    for (minor, version) in [("3.6", LATER[1]), ("3.5", LATER[0])] {
        application.during(minor, || {
            ns.patch(
                "main",
                &json!({ "spec": { "upgrade": { "version": minor } } }),
            );
            ns.await_release("main", version);
        });
    }
    application.during("tasks", || {
        for task in [
            "replace main main-1",
            "compact main",
            "defrag main",
            "verify main",
        ] {
            shell.run(&format!("kubectl druid {task} --wait --timeout 3m"), 0);
        }
    });
    let (keys, revision) = (
        application.keys("app:app"),
        etcd::block(async { application.client("root:secret").revision(TIMEOUT).await }).unwrap(),
    );
    destroy(ns, &["main-0", "main-2"]);
    await_loss(ns);
    application.after(keys.clone(), "recovery", || {
        shell.run(
            "kubectl druid recover main --confirm --wait --timeout 5m",
            0,
        );
        await_recovered(ns);
    });

    // The restore brings back the old root password.
    set_root_password(ns, "rotated-password");
    shell.run(
        &format!(
            "kubectl druid restore main --to-revision {revision} --confirm --wait --timeout 5m"
        ),
        0,
    );
    assert_eq!(application.keys("root:rotated-password"), keys);
    assert_eq!(application.denials(), 9);
}

#[test]
#[ignore = "slow: etcd 3.5 and 3.6 enforce passwords, tokens and certificates during every operation"]
fn authentication_by_password_and_by_certificate_survives_every_operation() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    install_with_versions(&operator, &LATER[..2]);

    // Both clusters mostly wait for restarts and grace periods, so they run concurrently.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let ns = Namespace::new(operator.clone(), "auth-password");
            operate_with_authentication(&ns, |manifest| {
                manifest.replace("jwtKeySecretRef", "# jwtKeySecretRef")
            });
        });
        scope.spawn(|| {
            let ns = Namespace::new(operator.clone(), "auth-certificate");
            operate_with_authentication(&ns, |manifest| {
                manifest.replace("  auth:", "  tls: { managed: true }\n  auth:")
            });
        });
    });
    operator.install(false);
}
