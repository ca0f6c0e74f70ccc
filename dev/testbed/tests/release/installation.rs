//! Installs the release, follows the tutorial and its next steps, and then upgrades and recovers its cluster.

use test_support::docs::{Block, blocks, example, tutorial};
use test_support::operator::writer::Writer;
use test_support::operator::{etcd, eventually};
use testbed::cluster::{COREDNS, Node};
use testbed::etcd::LATEST_PATCHES;
use testbed::packages::{Package, Packages};

use crate::user::User;

const LATEST_3_7: &str = LATEST_PATCHES[2];

/// The first version in which the validation rules of CRDs are generally available.
const OLDEST_KUBERNETES: Packages = Packages {
    name: "oldest-kubernetes",
    packages: &[
        Package {
            file: "kubernetes-server-1.29.4-hca7a7c1_0.conda",
            sha256: "5faca8d0481bde579f00d1fda0b4a97e0b33f36526a9ea1188a75a0fbfe381d3",
            megabytes: 73,
            programs: &[
                "kube-apiserver",
                "kube-controller-manager",
                "kube-scheduler",
            ],
        },
        Package {
            file: "kubernetes-node-1.29.4-hca7a7c1_0.conda",
            sha256: "1b2c35e8f021cb8aa0f98c54456645bb42dd646ad32a060bf58ab0fb7942db6b",
            megabytes: 46,
            programs: &["kube-proxy", "kubelet"],
        },
        Package {
            file: "kubernetes-client-1.29.4-hca7a7c1_0.conda",
            sha256: "ca4a46621883ace084fc4ce3ccc36850f15f0e860b1e997f04aa88b3aeb664c9",
            megabytes: 23,
            programs: &["kubectl"],
        },
        COREDNS,
    ],
    otherwise: "skip this test with `--skip oldest`",
};

#[test]
#[ignore = "slow: a kubelet pulls the released images that the published chart names by default"]
fn chart_needs_no_values_for_the_tutorial_and_its_next_steps() {
    let Some(user) = User::with(Node::start) else {
        return;
    };
    let chart = concat!(
        "oci://registry.example/druid/charts/druid --version ",
        env!("CARGO_PKG_VERSION")
    );
    let install = example(
        "getting-started/installation.md",
        "oci://",
        &[(chart, "$CHART")],
    );
    let notes = user.run(&install);
    assert!(notes.contains("This is a test release"));
    follow_tutorial(&user, || {
        follow_next_steps(&user);
        upgrade_and_recover(&user);
    });
}

#[test]
#[ignore = "slow: the oldest supported API server and kubelet run the released manifest"]
fn manifest_works_on_the_oldest_kubernetes() {
    let Some(user) = User::with(|| Node::start_with_kubernetes(&OLDEST_KUBERNETES)) else {
        return;
    };
    user.run("kubectl apply --server-side -f install.yaml");
    follow_tutorial(&user, || upgrade_and_recover(&user));
}

fn follow_tutorial(user: &User, before_cleanup: impl FnOnce()) {
    let await_operator = example("getting-started/installation.md", "rollout status", &[]);
    user.run(&format!("{await_operator} --timeout=3m"));
    let etcdctl = tutorial::etcdctl_directory().join("etcdctl");
    user.run(&format!("ln -s '{}' .", etcdctl.display()));
    tutorial::follow(|commands| user.run(commands), before_cleanup);
}

fn follow_next_steps(user: &User) {
    for page in tutorial::next_steps() {
        for block in blocks(&page) {
            match block {
                Block::Shell(commands, 0) => user.run(&commands),
                Block::Object(object) => user.run(&format!(
                    "kubectl apply --dry-run=server -f - <<'END'\n{object}\nEND"
                )),
                Block::Shell(commands, _) => panic!("{page}: a next step fails: {commands}"),
            };
        }

        // The next page starts where the tutorial has ended.
        user.run("kubectl wait etcd/main --for=condition=AllMembersReady --timeout=3m");
        let client = user.client("main");
        let greeting = eventually("the tutorial's key is read", || {
            etcd::block(async { etcd::beginning(&client.channel(), "/greeting").await.ok() })
        });
        assert_eq!(greeting, [("/greeting".to_owned(), "hello".to_owned())]);
    }
}

fn upgrade_and_recover(user: &User) {
    upgrade(user);
    assert_pulled_by_digest(user);
    recover_from_backup(user);
}

fn upgrade(user: &User) {
    let writer = Writer::start(user.client("main"));
    user.run(r#"kubectl patch etcd main --type merge -p '{"spec":{"upgrade":{"version":"3.7"}}}'"#);
    user.run(&format!(
        "kubectl wait etcd/main --for=jsonpath={{.status.upgrade.to}}={LATEST_3_7} --timeout=5m
        kubectl wait etcd/main --for=jsonpath={{.status.upgrade.phase}}=Succeeded --timeout=5m"
    ));
    writer.finish();
    assert_eq!(etcd::version(&user.client("main")).unwrap(), LATEST_3_7);
}

fn assert_pulled_by_digest(user: &User) {
    let released = user.run("cat images.txt");
    let pulls = user.run("kubectl get events -A --field-selector=reason=Pulling");
    let images = user.run("kubectl get pods -A -o jsonpath={.items[*].spec..image}");
    assert!(images.contains(&format!(":etcd-{LATEST_3_7}-")));
    for image in images.split_whitespace() {
        assert!(released.lines().any(|it| it == image), "{image}");
        assert!(pulls.contains(image), "{image}");
    }
}

/// Waits by UID, because the `StatefulSet` immediately recreates each object under its name, which kubectl's own wait can
/// miss.
fn delete_volumes(user: &User) {
    let uids = || user.run("kubectl get pvc -o jsonpath={.items[*].metadata.uid}");
    let deleted = uids();
    user.run("kubectl delete pvc,pods -l app.kubernetes.io/part-of=main --wait=false");
    eventually("the PVCs are deleted", || {
        let remains = uids().split_whitespace().any(|it| deleted.contains(it));
        (!remains).then_some(())
    });
}

/// Deletes every volume, so that only the backup has the data.
fn recover_from_backup(user: &User) {
    let client = user.client("main");
    let read = || {
        eventually("all keys are read", || {
            etcd::block(async { etcd::beginning(&client.channel(), "release/").await.ok() })
        })
    };
    etcd::block(async { etcd::put(&client.channel(), "release/marker", "1").await }).unwrap();
    user.run("kubectl druid snapshot main --full --wait");
    delete_volumes(user);
    user.run(
        "kubectl wait etcd/main --for=condition=Ready=false --timeout=3m
        kubectl druid recover main --confirm --wait
        kubectl wait etcd/main --for=condition=AllMembersReady --timeout=3m",
    );
    assert_eq!(read(), [("release/marker".to_owned(), "1".to_owned())]);
}
