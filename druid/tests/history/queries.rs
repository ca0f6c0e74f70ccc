//! Queries of Kubernetes objects and their deletions. The objects are written directly to a real etcd.

use std::fs;
use std::path::PathBuf;
use std::process::Output;

use druid_common::clock;
use serde_json::{Value, json};
use test_support::docs::{examples::examples, run_in};
use test_support::etcd::Release;
use test_support::etcd_gateway as gateway;
use test_support::snapshotter::Live;
use test_support::wait::until;
use test_support::workdir::{druid, json, stderr, stdout};

use super::{column, exits};

const SHOP: &str = "/registry/namespaces/shop";
const SETTINGS: &str = "/registry/configmaps/shop/settings";
const EVER: &str = "--deleted-since=2020-01-01T00:00:00Z";

struct Cluster(Live);

impl Cluster {
    /// Starts with a full snapshot of a namespace and a ConfigMap.
    fn start() -> Self {
        let cluster = Self(Live::start(Release::V3_5_27));
        cluster.put(SHOP, "Namespace", json!({}));
        cluster.put(SETTINGS, "ConfigMap", json!({}));
        cluster.0.once("full");
        cluster
    }

    fn put(&self, key: &str, kind: &str, mut object: Value) -> i64 {
        let group = key.split('/').nth(2).filter(|it| it.contains('.'));
        object["apiVersion"] = group
            .map_or("v1".to_owned(), |it| format!("{it}/v1"))
            .into();
        object["kind"] = kind.into();
        object["metadata"]["name"] = key.rsplit('/').next().into();
        if key.contains("/shop/") {
            object["metadata"]["namespace"] = "shop".into();
        }
        gateway::put(self.0.url(), key, object.to_string().as_bytes())
    }

    fn mark(&self, key: &str, kind: &str) -> i64 {
        self.put(
            key,
            kind,
            json!({ "metadata": { "deletionTimestamp": clock::now() } }),
        )
    }

    fn delete(&self, key: &str) -> i64 {
        gateway::delete(self.0.url(), key)
    }

    /// Takes a delta, and then a full snapshot without any history.
    fn compact(&self) {
        let revision = gateway::put(self.0.url(), "compact_rev_key", b"");
        self.0.once("delta");
        gateway::compact(self.0.url(), revision);
        self.0.once("full");
    }

    /// Returns the paths of the snapshots of a kind, oldest first.
    fn snapshots(&self, kind: &str) -> Vec<PathBuf> {
        let entries = self.0.store().join("v2").read_dir().unwrap();
        let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.retain(|path| path.to_string_lossy().contains(&format!("/{kind}-")));
        paths.sort();
        paths
    }

    fn run(&self, line: &str, code: i32) -> Output {
        let mut command = druid(&line.split(' ').collect::<Vec<_>>());
        exits(command.current_dir(self.0.workdir.path("")), code)
    }

    fn assert_reports(&self, line: &str, code: i32, expected: &str) {
        let reported = stderr(&self.run(line, code));
        assert!(reported.contains(expected), "{line}: {reported}");
    }

    /// Returns the revision of each selected object, by name.
    fn versions(&self, arguments: &str, code: i32) -> Value {
        let list = json(&self.run(&format!("objects store {arguments} -o json"), code));

        let mut versions = json!({});
        for metadata in column(&list["items"], "metadata").as_array().unwrap() {
            let revision: i64 = metadata["resourceVersion"]
                .as_str()
                .unwrap()
                .parse()
                .unwrap();
            versions[metadata["name"].as_str().unwrap()] = revision.into();
        }
        versions
    }
}

fn config_map(name: &str) -> String {
    format!("/registry/configmaps/shop/{name}")
}

#[test]
fn deleted_objects_are_found_across_compactions_and_a_gap_is_reported() {
    let cluster = Cluster::start();
    let put = |name| cluster.put(&config_map(name), "ConfigMap", json!({}));
    let slow = put("slow");
    cluster.mark(&config_map("slow"), "ConfigMap");
    cluster.compact();
    put("earlier");
    cluster.delete(&config_map("earlier"));
    cluster.0.once("delta");

    // A full snapshot is dated in whole seconds, so the later ones must not share the second of this time.
    let start = clock::now();
    until("the next second has begun", || {
        clock::now().as_second() > start.as_second()
    });

    let since = format!("-n shop --deleted-since={start}");
    let changed = put("settings");
    let brief = put("brief");
    let recreated = put("recreated");
    let first_deletion = cluster.delete(&config_map("recreated"));
    put("recreated");
    for name in ["settings", "brief", "slow"] {
        cluster.delete(&config_map(name));
    }
    cluster.compact();
    cluster.compact();

    assert_eq!(
        cluster.versions(&since, 0),
        json!({ "settings": changed, "brief": brief, "slow": slow })
    );
    assert_eq!(
        cluster.versions(&format!("{since} --to-revision={first_deletion}"), 0),
        json!({ "recreated": recreated })
    );
    assert!(cluster.versions(&format!("-A {EVER}"), 0)["earlier"].is_number());
    cluster.assert_reports(
        &format!("objects store cm recreated {since}"),
        3,
        "exists at revision",
    );
    cluster.assert_reports(
        &format!("objects store {since} --to-revision={slow}"),
        1,
        "specify an earlier time",
    );

    let deletions = &cluster.snapshots("Incr")[2];
    let outdated = json!({ "settings": 303, "slow": slow });
    fs::write(deletions, "corrupt").unwrap();
    assert_eq!(cluster.versions(&since, 2), outdated);
    fs::remove_file(deletions).unwrap();
    assert_eq!(cluster.versions(&since, 2), outdated);
    cluster.assert_reports(&format!("objects store {since} --export"), 2, "HistoryGap");
}

#[test]
fn every_advised_revision_precedes_the_deletion_of_a_namespace() {
    let cluster = Cluster::start();
    let before = cluster.mark(SHOP, "Namespace") - 1;
    let advice = format!("--to-revision {before} ");
    cluster.delete(SETTINGS);
    cluster.compact();
    for expected in ["DeletionInProgress", "the backup reaches", &advice] {
        cluster.assert_reports(&format!("objects store -n shop {EVER}"), 2, expected);
    }

    let too_late = clock::now();
    cluster.mark(SHOP, "Namespace");
    cluster.delete(SHOP);
    cluster.0.once("delta");

    assert_eq!(
        cluster.versions(&format!("-n shop {EVER}"), 0),
        json!({ "shop": 302, "settings": 303 })
    );
    cluster.assert_reports(
        &format!("objects store -n shop --deleted-since={too_late}"),
        2,
        &advice,
    );
    cluster.assert_reports("objects store ns shop", 3, &advice);
    cluster.assert_reports(&format!("get store {SHOP}"), 3, &advice);
    cluster.assert_reports("objects store -n shop --export", 3, "--deleted-since");

    let history = "history store cm -n shop --min-burst=1";
    assert!(stdout(&cluster.run(history, 0)).contains(&advice));
    let report = json(&cluster.run(&format!("{history} -o json"), 0));
    assert_eq!(column(&report["changes"], "key"), json!([SETTINGS]));
    assert_eq!(
        column(&report["bursts"], "restore_revision"),
        json!([before])
    );
}

#[test]
fn uninstalled_release_is_found_as_deployed_with_its_crd_and_resources() {
    let release = "/registry/secrets/shop/release";
    let crd = "/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.a.io";
    let widget = "/registry/a.io/widgets/shop/one";
    let status =
        |status| json!({ "metadata": { "labels": { "owner": "helm", "status": status } } });
    let spec = json!({ "spec": { "group": "a.io", "names": { "plural": "widgets", "shortNames": ["wg"] } } });

    let cluster = Cluster::start();
    let expected = json!({
        "widgets.a.io": cluster.put(crd, "CustomResourceDefinition", spec),
        "one": cluster.put(widget, "Widget", json!({})),
        "release": cluster.put(release, "Secret", status("deployed")),
    });
    cluster.0.once("delta");
    for command in ["history", "diff"] {
        let report = json(&cluster.run(
            &format!("{command} store wg -A --from-revision=303 -o json"),
            0,
        ));
        assert_eq!(column(&report["changes"], "key"), json!([widget]));
    }

    cluster.put(release, "Secret", status("uninstalling"));
    cluster.mark(crd, "CustomResourceDefinition");
    for key in [widget, crd, release] {
        cluster.delete(key);
    }
    cluster.compact();

    assert_eq!(cluster.versions(&format!("-A {EVER}"), 0), expected);
    let names = cluster.run(&format!("objects store wg,secret -A {EVER} -o name"), 0);
    assert_eq!(stdout(&names), "widget.a.io/one\nsecret/release\n");
    assert!(stdout(&cluster.run("history store widgets -A", 0)).contains(widget));
    cluster.assert_reports("history store podz", 1, "no resource type");
}

#[test]
fn export_is_incomplete_until_every_prefix_is_selected_or_ignored() {
    let cluster = Cluster::start();
    cluster.put("/garden/a.io/shoots/shop/prod", "Shoot", json!({}));
    cluster.put("/gone/pods/shop/a", "Pod", json!({}));
    cluster.delete("/gone/pods/shop/a");
    cluster.put(
        &config_map("web"),
        "ConfigMap",
        json!({ "metadata": { "labels": { "app": "web" } } }),
    );
    for name in ["a", "b", "c"] {
        gateway::put(
            cluster.0.url(),
            &format!("/registry/secrets/default/{name}"),
            b"k8s:enc:aescbc:v1:key:",
        );
    }
    cluster.0.once("delta");

    for (arguments, code, expected) in [
        ("", 2, "the prefix is /garden"),
        (EVER, 2, "the prefix is /gone"),
        (
            "--etcd-prefix=/registry --etcd-prefix=/garden",
            0,
            "exported 4 of 4",
        ),
        ("--ignore-other-prefixes", 0, "exported 3 of 3"),
        ("-l app=web", 0, "exported 1 of 1 "),
        ("--etcd-prefix=/empty", 1, "/garden"),
        ("shoots", 1, "/garden"),
    ] {
        let line = format!("objects store -n shop --export {arguments}");
        cluster.assert_reports(line.trim_end(), code, expected);
    }
    cluster.assert_reports("objects store secrets", 2, "/a and 2 other keys: Encrypted");

    cluster.put(
        "/registry/core/configmaps/root/shop/kcp",
        "ConfigMap",
        json!({}),
    );
    cluster.0.once("delta");
    cluster.assert_reports(
        "objects store cm -n shop --export --ignore-other-prefixes",
        2,
        "UnknownKeyLayout",
    );
}

#[test]
fn guide_queries_stores_and_files() {
    let cluster = Cluster::start();
    let workdir = &cluster.0.workdir;
    let revision = gateway::put(cluster.0.url(), "/config/app", b"one").to_string();
    gateway::put(cluster.0.url(), "/config/app", b"two");
    cluster.delete(SETTINGS);
    cluster.0.once("delta");
    cluster.0.once("full");

    let fulls = cluster.snapshots("Full");
    fs::copy(&fulls[0], workdir.path("monday.db")).unwrap();
    fs::copy(&fulls[1], workdir.path("tuesday.db")).unwrap();
    // A database is a snapshot without the checksum at its end.
    run_in(
        &workdir.path(""),
        "mkdir -p member/snap; gzip -dcf < monday.db | head -c -32 > member/snap/db",
        0,
    );

    let commands = examples("guides/query-backups.md");
    let outputs = [
        "0 puts and 1 deletion",
        "1 put and 0 deletions",
        "-  name: settings",
        "1 added, 0 changed, 0 deleted",
        "/config/app\n",
        "",
        "settings",
        "name: settings",
        "settings",
    ];
    assert_eq!(commands.len(), outputs.len());

    let flags = format!(
        "--storage-provider=Local --store-container={}",
        workdir.text("store")
    );
    for (command, expected) in commands.iter().zip(outputs) {
        for store in ["store", &flags] {
            let command = command
                .replace("4710", &revision)
                .replace("s3://my-bucket/production", store);
            let printed = run_in(&workdir.path(""), &command, 0);
            assert!(printed.contains(expected), "{command}: {printed}");
        }
    }
    assert_eq!(fs::read(workdir.path("value")).unwrap(), b"one");

    let keys = json(&cluster.run(&format!("get {flags} --prefix --keys-only -o json"), 0));
    assert_eq!(
        keys["keys"].as_array().unwrap()[..3],
        ["/config/app", SHOP, "k0"]
    );
    assert_explains_unusual_queries(&cluster, &flags);
}

fn assert_explains_unusual_queries(cluster: &Cluster, flags: &str) {
    for (line, code, expected) in [
        (
            "history store --prefix=/no --to-time=now",
            0,
            "no key starts with /no",
        ),
        ("history monday.db --from-time=now", 1, "records no times"),
        ("history store --from-revision=3 --to-revision=2", 1, "swap"),
        (
            "diff store pods --since=now --until=now",
            0,
            "no object below /registry",
        ),
        ("diff store cm", 1, "--from-revision"),
        (&format!("diff {flags} cm a"), 1, "--from-revision"),
        (
            "get store /no --prefix --keys-only",
            3,
            "no key starts with",
        ),
        (
            &format!("objects tuesday.db -A {EVER} --export"),
            0,
            "exported 1 of 1",
        ),
    ] {
        cluster.assert_reports(line, code, expected);
    }
}

#[test]
fn export_does_not_silently_merge_separate_deletions() {
    let cluster = Cluster::start();
    let record =
        |revision: u8| format!("/registry/secrets/shop/sh.helm.release.v1.web.v{revision}");
    let install_and_delete = |revisions: &[u8], with_namespace: bool| {
        for revision in revisions {
            cluster.put(&record(*revision), "Secret", json!({}));
        }
        if with_namespace {
            cluster.mark(SHOP, "Namespace");
        }
        for revision in revisions {
            cluster.delete(&record(*revision));
        }
    };
    install_and_delete(&[1, 2, 3], false);
    cluster.delete(SETTINGS);
    cluster.compact();
    install_and_delete(&[1, 2], true);
    cluster.delete(SHOP);
    cluster.0.once("delta");

    let export = format!("objects store -n shop {EVER} --export --show-secrets");
    let output = cluster.run(&export, 0);
    let exported =
        ["web.v1", "web.v2", "web.v3", "settings"].map(|name| stdout(&output).contains(name));
    assert_eq!(exported, [true, true, false, true]);

    let warnings = stderr(&output);
    assert!(
        warnings.contains("web.v3: warning: ReleaseReinstalled"),
        "{warnings}"
    );
    assert!(
        warnings.contains("settings: warning: DeletedBeforeParent"),
        "{warnings}"
    );
    assert_eq!(warnings.matches("DeletedBeforeParent").count(), 1);

    cluster.put(SHOP, "Namespace", json!({}));
    cluster.0.once("delta");
    cluster.assert_reports(&export, 0, "ParentExistsAgain");
}

#[test]
fn recreated_objects_are_named_also_across_compactions() {
    const POD: &str = "/registry/pods/shop/web-0";
    let cluster = Cluster::start();
    let create = |name: &str| cluster.put(&config_map(name), "ConfigMap", json!({}));
    let owner = json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "u", "controller": true });
    let pod = json!({ "metadata": { "ownerReferences": [owner] } });

    for name in ["early", "late", "updated"] {
        create(name);
    }
    cluster.delete(&config_map("early"));
    create("early");
    cluster.delete(SETTINGS);
    cluster.compact();

    create("settings");
    cluster.put(POD, "Pod", pod.clone());
    cluster.compact();

    cluster.delete(&config_map("late"));
    cluster.delete(POD);
    cluster.put(POD, "Pod", pod);
    for name in ["late", "new", "updated"] {
        create(name);
    }
    cluster.0.once("delta");

    let recreated = |since: &str| -> Vec<String> {
        let warnings = stderr(&cluster.run(&format!("objects store -n shop {since}"), 0));
        let lines = warnings
            .lines()
            .filter_map(|line| line.split_once(": warning: ExistsAgain"));
        lines
            .map(|(key, _)| key.rsplit('/').next().unwrap().to_owned())
            .collect()
    };
    assert_eq!(recreated(EVER), ["early", "late", "settings"]);
    assert_eq!(recreated("--deleted-since=now"), Vec::<String>::new());
}
