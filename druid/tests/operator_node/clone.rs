//! Creates an Etcd from an earlier revision of another Etcd's backup, following `docs/guides/clone.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::operator_node::docs::Shell;
use crate::operator_node::tls::managed::client_credentials;
use test_support::docs::{Block, blocks};
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::Namespace;
use test_support::operator::{Operator, eventually};

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
        } else {
            found.insert(path.clone(), std::fs::read(path).unwrap());
        }
    }
    found
}

fn cluster_id(ns: &Namespace, member: &str) -> String {
    eventually("the member holds its Lease", || {
        let holder = ns.kubectl(&["get", "lease", member, "-o=jsonpath={.spec.holderIdentity}"]);
        holder.split(':').nth(1).map(str::to_owned)
    })
}

/// Backs up two values of one key, and hibernates the source. Returns the revision of the first value.
fn back_up_source(ns: &Namespace, shell: &Shell) -> i64 {
    ns.ready("main", &ns.single("main"));
    shell.run("kubectl druid snapshot main --full --wait", 0);
    let address = Address::plain(ns.client("main"));
    let revisions = ["good", "mistake"].map(|value| {
        eventually("the key is written", || {
            etcd::block(async { etcd::put(&address.channel(), "key", value).await.ok() })
        })
    });
    cluster_id(ns, "main-0");
    // The sidecar stores its last delta snapshot when it stops.
    ns.patch("main", &json!({ "spec": { "replicas": 0 } }));
    eventually("the source has stopped", || {
        ns.pods("main").is_empty().then_some(())
    });
    revisions[0]
}

#[test]
fn three_members_start_from_an_earlier_revision_of_another_backup() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "clones");
    let shell = Shell::new(&ns);
    let revision = back_up_source(&ns, &shell);
    let source = contents(&ns.bucket("main"));

    let mut guide = blocks("guides/clone.md").into_iter();
    let Some(Block::Shell(create, _)) = guide.next() else {
        panic!("the guide starts with the creation");
    };
    let own_store = "{ provider: Local, container: cloned-cluster, prefix: clone }";
    let create = create
        .replace(
            "first-cluster, prefix: main }",
            "clones-main, prefix: clones--main }\n      revision: 4711",
        )
        .replace(
            "  bootstrap:",
            &format!("  backup: {{ store: {own_store} }}\n  bootstrap:"),
        );
    shell.run(&create, 0);
    // The source has not reached this revision.
    ns.until("clone", "reports the unreachable revision", |it| {
        it["status"]["conditions"]
            .to_string()
            .contains("revision 4711")
            .then_some(())
    });
    ns.patch(
        "clone",
        &json!({ "spec": { "bootstrap": { "restore": { "revision": revision } } } }),
    );
    shell.follow(guide.next());

    let pods = ns.pods("clone");
    assert_eq!(pods.len(), 3);
    for pod in pods.keys() {
        let address = Address {
            ip: ns.operator.cluster.pod(ns.name, pod),
            tls: Some(client_credentials(&ns, "clone")),
        };
        let found = etcd::block(async { etcd::beginning(&address.channel(), "key").await });
        assert_eq!(found.unwrap(), [("key".to_owned(), "good".to_owned())]);
    }
    let ids: BTreeSet<_> = pods.keys().map(|it| cluster_id(&ns, it)).collect();
    assert!(
        ids.len() == 1 && !ids.contains(&cluster_id(&ns, "main-0")),
        "{ids:?}"
    );
    assert_eq!(
        ns.etcd("clone")["status"]["bootstrap"]["revision"],
        revision
    );
    ns.await_event("Normal", "RestoredFromSource");
    assert!(!json!(ns.member_pods()).to_string().contains("clones-main"));
    assert!(
        contents(&ns.bucket("main")) == source,
        "the source store has changed"
    );
}
