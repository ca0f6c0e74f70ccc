//! End-to-end tests of `druid diff` and `druid objects`.

mod kubernetes;

use std::process::Output;

use serde_json::{Value, json};
use test_support::etcd::Release;
use test_support::etcd_gateway::{compact, delete, put};
use test_support::snapshotter::Live;
use test_support::workdir::{druid, json, refused, stderr, stdout};

/// Runs a command in the directory that contains `store`.
fn run(live: &Live, line: &str, code: i32) -> Output {
    let mut command = druid(&line.split(' ').collect::<Vec<_>>());
    let output = command.current_dir(live.workdir.path("")).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    output
}

#[test]
fn diff_lists_net_changes_also_across_a_compaction() {
    let live = Live::start(Release::V3_4_34);
    let url = live.url();
    for key in ["/a/changed", "/a/deleted", "/a/same"] {
        put(url, key, b"one\ntwo");
    }
    live.once("full");
    for (key, value) in [
        ("/a/changed", "one\n\x1b"),
        ("/a/same", "one\ntwo"),
        ("/a/added", ""),
        ("/a/brief", ""),
        ("/b", ""),
    ] {
        put(url, key, value.as_bytes());
    }
    delete(url, "/a/deleted");
    let last = delete(url, "/a/brief");
    live.once("delta");
    let patch = || {
        stdout(&run(
            &live,
            "diff store --from-revision=304 --prefix=/a/ --patch",
            0,
        ))
    };
    let from_deltas = patch();
    expect_test::expect_file!["golden/diff.txt"].assert_eq(&from_deltas);
    let report = json(&run(
        &live,
        "diff store --from-revision=304 --to-revision=306 -o json",
        0,
    ));
    assert_eq!(
        report["changes"],
        json!([{ "type": "changed", "key": "/a/changed", "revision": 305 }])
    );
    let from = report["summary"]["to"]["before"].as_str().unwrap();
    let report = json(&run(
        &live,
        &format!("diff store --from-time={from} --to-time={from} -o json"),
        0,
    ));
    assert_eq!(report["changes"], json!([]));
    assert!(
        stderr(&run(
            &live,
            "diff store --from-revision=306 --to-revision=304",
            1
        ))
        .contains("swap")
    );
    let typo = run(&live, "diff store --from-revision=304 --prefix=a/", 0);
    assert!(stderr(&typo).contains("no key starts with a/"));
    compact(url, last);
    live.once("full");
    assert_eq!(patch(), from_deltas);
}

#[test]
fn unreadable_values_are_reported_and_the_other_objects_printed() {
    let live = Live::start(Release::V3_5_27);
    let object = |name: &str| json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name } });
    let key = |name: &str| format!("/tenant/configmaps/default/{name}");
    for name in ["gone", "good"] {
        put(live.url(), &key(name), object(name).to_string().as_bytes());
    }
    put(live.url(), &key("kms"), b"k8s:enc:kms:v2:a:");
    put(live.url(), &key("cut"), b"k8s\0\x0a\x09");
    delete(live.url(), &key("gone"));
    live.once("full");
    let objects = |line: &str, code| {
        run(
            &live,
            &format!("objects --etcd-prefix=/tenant/ {line}"),
            code,
        )
    };

    let table = objects("store -A", 2);
    expect_test::expect_file!["golden/objects.txt"].assert_eq(&(stdout(&table) + &stderr(&table)));
    assert_eq!(
        json(&objects("store --export -o json", 2))["items"],
        json!([object("good")])
    );
    let yaml: Value = serde_saphyr::from_str(&stdout(&objects("store -o yaml", 2))).unwrap();
    assert_eq!(yaml, json(&objects("store -o json", 2)));
    assert_eq!(json(&objects("store pods -o json", 0))["items"], json!([]));
    assert!(stderr(&objects("store cm good gone", 3)).contains("use --to-revision 305"));
    objects("store -n other --export", 3);

    let file = live
        .store()
        .join("v2")
        .read_dir()
        .unwrap()
        .map(|it| it.unwrap().path());
    let file = file
        .map(|it| it.display().to_string())
        .find(|it| it.contains("/Full-"))
        .unwrap();
    let flags = format!(
        "--storage-provider=Local --store-container={} --store-prefix=store",
        live.workdir.text("")
    );
    for store in [file, flags] {
        assert_eq!(
            json(&objects(&format!("{store} cm good -o json"), 0))["metadata"]["resourceVersion"],
            "303"
        );
    }
    assert!(stderr(&objects("store podz", 1)).contains("no resource type \"podz\""));
    refused(
        &mut druid(&["objects", &live.workdir.text("store")]),
        "--etcd-prefix",
    );
}

#[test]
fn diff_escapes_control_characters_in_the_problems_of_its_json() {
    let live = Live::start(Release::V3_5_27);
    live.once("full");
    put(
        live.url(),
        "/registry/pods/a/b",
        "k8s:enc:aescbc:v1:key\u{9b}:".as_bytes(),
    );
    live.once("delta");
    let output = run(&live, "diff store --from-revision=301 --patch -o json", 2);
    let problems = json(&output)["changes"][0]["problems"].to_string();
    assert!(problems.contains("key\u{9b}"), "{problems}");
    assert!(!(stdout(&output) + &stderr(&output)).contains('\u{9b}'));
}
