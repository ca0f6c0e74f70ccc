//! End-to-end tests of `druid compact` and `druid copy`: exit codes, output and the resulting stores.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use test_support::etcd::Release;
use test_support::etcd_gateway as gateway;
use test_support::snapshotter::{Live, assert_same, restored};
use test_support::stores::proxy::{Act, Proxy};
use test_support::stores::{BUCKET, S3_SECRET, S3Server};
use test_support::workdir::{
    DELTA, FULL, Workdir, druid, files, genuine, json, large, misused, refused, stderr, stdout,
    succeed, verified,
};

fn compact(workdir: &Workdir) -> Command {
    druid(&["compact", &workdir.text("store")])
}

#[test]
fn compacted_snapshot_matches_a_compacted_cluster() {
    for release in [
        Release::V3_4_34,
        Release::V3_5_27,
        Release::V3_6_15,
        Release::V3_7_2,
    ] {
        let live = Live::start(release);
        let url = live.url();
        live.once("full");
        live.write(5);
        live.once("delta");
        for n in 3..9 {
            gateway::delete(url, &format!("k{n}"));
        }
        // A deletion at the last revision remains visible to watches from that revision.
        let revision = gateway::delete(url, "k10");
        live.once("delta");
        let before = files(&live.store());
        let whole = restored(&live.store(), release);

        let report = json(&succeed(compact(&live.workdir).arg("--output=json")));
        let object = report["object"].as_str().unwrap();
        assert_eq!(
            (&report["revision"], &report["deltas"]),
            (&json!(revision), &json!(2))
        );
        let [rows_before, rows] = ["rows_before", "rows"].map(|it| report[it].as_i64().unwrap());
        assert_eq!((rows_before, rows), (312, 294));
        let found = verified(&live.store());
        assert_eq!(found["restore"]["revision"], revision);
        assert_eq!(found["restore"]["base"], object);
        let mut after = files(&live.store());
        let new = after.remove(Path::new(object)).unwrap();
        assert_eq!(report["bytes"], new.len());
        assert!(after == before);

        let smaller = restored(&live.store(), release);
        assert_same(&live.etcd, &whole, revision);
        for cluster in [&live.etcd, &whole] {
            gateway::compact(&cluster.nodes[0].client_url, revision);
        }
        // etcd 3.5 keeps the hash of a revision that was compacted from before: so one more.
        for cluster in [&live.etcd, &whole, &smaller] {
            let next = gateway::put(&cluster.nodes[0].client_url, "next", b"");
            assert_eq!(next, revision + 1);
        }
        assert_same(&live.etcd, &smaller, revision + 1);
        assert_same(&whole, &smaller, revision + 1);
    }
}

#[test]
fn compact_reports_its_result_and_overwrites_nothing() {
    let workdir = Workdir::genuine();
    let store = workdir.path("store");
    let mut before = files(&store);
    let text = stdout(&succeed(&mut compact(&workdir)));
    let expected = format!("Compacted {FULL} and 1 delta into v2/Full-00000000-00000102-");
    assert!(text.starts_with(&expected), "{text}");
    assert!(
        text.contains(": revision 102, 101 of 101 rows kept, "),
        "{text}"
    );
    // Even within one second, each snapshot is distinct and based on the previous one.
    let mut base = text
        .split(' ')
        .nth(6)
        .unwrap()
        .trim_end_matches(':')
        .to_owned();
    for _ in 0..3 {
        let report = json(&succeed(compact(&workdir).args(["-o", "json"])));
        assert_eq!(
            (&report["base"], &report["deltas"]),
            (&json!(base), &json!(0))
        );
        report["object"].as_str().unwrap().clone_into(&mut base);
        let mut after = files(&store);
        let created = after.remove(Path::new(&base)).unwrap();
        assert!(before.iter().all(|it| after.get(it.0) == Some(it.1)));
        before = after;
        before.insert(base.clone().into(), created);
    }
    assert_eq!(verified(&store)["snapshots"].as_array().unwrap().len(), 6);
}

#[test]
fn a_final_snapshot_is_still_final_when_it_is_compacted() {
    let workdir = Workdir::new();
    workdir.put(&format!("{FULL}.final"), &genuine(FULL));
    let report = json(&succeed(compact(&workdir).arg("--output=json")));
    let object = report["object"].as_str().unwrap();
    assert!(object.ends_with(".gz.final"), "{object}");
    assert_eq!(verified(&workdir.path("store"))["restore"]["base"], object);
}

#[test]
fn failed_compaction_leaves_the_store_unchanged() {
    let workdir = Workdir::new();
    refused(&mut compact(&workdir), "no snapshots found");
    workdir.put(FULL, &genuine(FULL));
    let mut damaged = genuine(DELTA);
    damaged[60] ^= 1;
    workdir.put(DELTA, &damaged);
    let before = files(&workdir.path("store"));
    let output = compact(&workdir).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let text = stderr(&output);
    let last = text.lines().last().unwrap();
    assert!(
        last.contains(DELTA) && last.contains("only revision 101"),
        "{text}"
    );
    assert!(
        last.ends_with("use `druid restore --accept-loss` to accept the data loss"),
        "{text}"
    );
    workdir.put(DELTA, &genuine(DELTA));
    for (args, expected) in [
        (vec!["compact", &workdir.text("nothing")], "does not exist"),
        (vec!["compact", "ftp://x/y"], "unknown store scheme ftp://"),
        (vec!["compact"], "no backup store specified"),
        (
            vec!["compact", &workdir.text("store"), "--temp-dir=/proc/x"],
            "--temp-dir",
        ),
    ] {
        refused(&mut druid(&args), expected);
    }
    misused(&["compact", &workdir.text("store"), "--accept-loss"]);
    misused(&["compact", &workdir.text("store"), "--output=xml"]);
    workdir.put(DELTA, &damaged);
    assert!(files(&workdir.path("store")) == before);
}

#[test]
fn a_store_that_may_not_be_written_is_named() {
    let workdir = Workdir::genuine();
    let before = files(&workdir.path("store"));
    let sealed = |script: &str| {
        let mut command = Command::new("unshare");
        let seal = "mount --bind \"$1\" \"$1\" && mount -o remount,bind,ro \"$1\"";
        command.args(["-rm", "sh", "-c", &format!("{seal} && {script}")]);
        command.arg(env!("CARGO_BIN_EXE_druid"));
        command.arg(workdir.path("store"));
        command
    };
    if !sealed("true").output().is_ok_and(|it| it.status.success()) {
        test_support::skip("this user cannot mount file systems");
        return;
    }
    let object = "store/v2/Full-00000000-00000102-";
    refused(&mut sealed("\"$0\" compact \"$1\""), object);
    refused(
        &mut sealed("\"$0\" compact \"$1\""),
        "access denied (Read-only",
    );
    assert!(files(&workdir.path("store")) == before);
}

/// `druid copy` from one directory into another.
fn copy(from: &Path, to: &Path, more: &[&str]) -> Command {
    let mut command = druid(&["copy", "--source-storage-provider=Local"]);
    command.arg("--storage-provider=Local");
    for (flag, path) in [
        ("--source-store-container", from),
        ("--store-container", to),
    ] {
        command.arg(flag).arg(path);
    }
    command.args(more);
    command
}

fn copied(report: &Value) -> Vec<&str> {
    let copied = report["copied"].as_array().unwrap();
    copied.iter().map(|it| it.as_str().unwrap()).collect()
}

/// Returns a store's files without the copy manifest.
fn objects(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = files(root);
    files.retain(|path, _| !path.starts_with("copied"));
    files
}

/// Returns each file's inode, which changes when the file is rewritten.
fn inodes(root: &Path) -> BTreeMap<PathBuf, u64> {
    let paths = objects(root).into_keys();
    paths
        .map(|it| (it.clone(), fs::metadata(root.join(it)).unwrap().ino()))
        .collect()
}

#[test]
fn a_store_is_copied_as_it_is_and_nothing_twice() {
    let workdir = Workdir::genuine();
    let (from, to) = (workdir.path("store"), workdir.path("to/here"));
    let text = stdout(&succeed(&mut copy(&from, &to, &[])));
    assert_eq!(
        text,
        "Copied 2 objects, 4.7 KiB; 0 already present, 0 skipped.\n"
    );
    assert!(objects(&to) == files(&from));
    let first = inodes(&to);

    large(&workdir, 150);
    let report = json(&succeed(&mut copy(&from, &to, &["--output=json"])));
    let all = copied(&report);
    assert!(all[0].starts_with("v2/Full-00000000-00000150-"), "{all:?}");
    assert!(all[1].starts_with("v2/Incr-00000151-00000225-"), "{all:?}");
    assert_eq!((all.len(), &report["present"]), (2, &json!(2)));
    assert!(objects(&to) == files(&from));
    let second = inodes(&to);
    assert!(first.iter().all(|it| second.get(it.0) == Some(it.1)));

    let report = json(&succeed(&mut copy(&from, &to, &["--output=json"])));
    let expected = json!({"copied": [], "bytes": 0, "present": 4, "left_out": 0, "failed": []});
    assert_eq!(report, expected);
    assert_eq!(inodes(&to), second);
    assert_eq!(verified(&to)["restore"]["revision"], 225);
    // Copying a store to itself is a no-op.
    let report = json(&succeed(&mut copy(&from, &from, &["--output=json"])));
    assert_eq!(report["present"], 4);
}

#[test]
fn destination_in_use_is_refused() {
    let workdir = Workdir::genuine();
    let (from, to) = (workdir.path("store"), workdir.path("to"));
    succeed(&mut copy(&from, &to, &[]));
    // Source and destination diverge after the copy.
    let copied_last = verified(&to)["restore"]["revision"].as_i64().unwrap();
    let own = format!("v2/Full-00000000-{:08}-1900000000.gz", copied_last + 1);
    fs::copy(to.join("v2").join(FULL), to.join(&own)).unwrap();
    large(&workdir, 150);
    let before = files(&to);
    refused(&mut copy(&from, &to, &[]), "DestinationInUse: ");
    let output = copy(&from, &to, &["--output=json"]).output().unwrap();
    let text = stderr(&output);
    for part in [own.as_str(), "--store-prefix", "--accept-loss"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(files(&to) == before, "nothing was written or deleted");
    // The loss needs to be accepted only once.
    succeed(&mut copy(&from, &to, &["--accept-loss"]));
    large(&workdir, 300);
    succeed(&mut copy(&from, &to, &[]));

    // Another cluster's store, regardless of its revisions.
    let other = workdir.path("other");
    fs::create_dir_all(other.join("v2")).unwrap();
    let name = "v2/Full-00000000-00000002-1000000000.gz";
    fs::write(other.join(name), "x").unwrap();
    refused(&mut copy(&from, &other, &[]), name);
    assert_eq!(files(&other).len(), 1);
}

#[test]
fn copy_resumes_after_garbage_collection_at_the_source() {
    let workdir = Workdir::genuine();
    let (from, to) = (workdir.path("store"), workdir.path("to"));
    succeed(&mut copy(&from, &to, &[]));
    let old = files(&from).into_keys();
    let old: Vec<PathBuf> = old.map(|it| from.join(it)).collect();
    large(&workdir, 150);
    for path in &old {
        fs::remove_file(path).unwrap();
    }
    let report = json(&succeed(&mut copy(&from, &to, &["--output=json"])));
    assert_eq!(copied(&report).len(), 2, "{report}");
    assert_eq!(verified(&to)["restore"]["revision"], 225);
    // Copy back, although the original store has snapshots that the copy no longer has.
    let report = json(&succeed(&mut copy(&to, &from, &["--output=json"])));
    assert_eq!(copied(&report).len(), 2, "{report}");
}

#[test]
fn only_corrupt_objects_are_skipped() {
    let workdir = Workdir::genuine();
    large(&workdir, 150);
    let (from, to) = (workdir.path("store"), workdir.path("to"));
    let mut damaged = genuine(FULL);
    damaged[2000] ^= 1;
    workdir.put(FULL, &damaged);
    let output = copy(&from, &to, &[]).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let text = stdout(&output);
    let named = format!("NOT COPIED: v2/{FULL}: ");
    assert!(text.lines().any(|it| it.starts_with(&named)), "{text}");
    let mut expected = files(&from);
    expected.remove(Path::new(&format!("v2/{FULL}"))).unwrap();
    assert!(
        objects(&to) == expected,
        "nothing of what is damaged is there"
    );

    let output = copy(&from, &to, &["--output=json"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let report = json(&output);
    assert_eq!(
        (&report["copied"], &report["present"]),
        (&json!([]), &json!(3))
    );
    assert!(
        report["failed"][0].as_str().unwrap().contains(FULL),
        "{report}"
    );

    workdir.put(FULL, &genuine(FULL));
    let report = json(&succeed(&mut copy(&from, &to, &["--output=json"])));
    assert_eq!(copied(&report), [format!("v2/{FULL}")]);
    assert!(objects(&to) == files(&from));
}

#[test]
fn limits_and_the_wait_for_a_final_snapshot_are_kept() {
    let workdir = Workdir::genuine();
    large(&workdir, 150);
    let (from, to) = (workdir.path("store"), workdir.path("to"));
    let newest = ["--max-backups-to-copy=1", "--output=json"];
    let report = json(&succeed(&mut copy(&from, &to, &newest)));
    assert_eq!((copied(&report).len(), &report["left_out"]), (2, &json!(2)));
    assert_eq!(verified(&to)["restore"]["revision"], 225);
    let young = ["--max-backup-age=0", "--output=json"];
    let report = json(&succeed(&mut copy(&from, &workdir.path("young"), &young)));
    assert_eq!(report["left_out"], 2);
    assert_eq!(verified(&workdir.path("young"))["restore"]["revision"], 225);

    let wait = [
        "--wait-for-final-snapshot",
        "--wait-for-final-snapshot-timeout=500ms",
    ];
    let began = Instant::now();
    let there = workdir.path("there");
    let text = stdout(&succeed(&mut copy(&from, &there, &wait)));
    assert!(
        text.contains("no final full snapshot appeared within 500ms"),
        "{text}"
    );
    assert!(objects(&there) == files(&from));
    assert!(began.elapsed() < Duration::from_secs(5));
    let wait = [
        "--wait-for-final-snapshot=true",
        "--wait-for-final-snapshot-timeout=30s",
        "--output=json",
    ];
    let waiting = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| succeed(&mut copy(&from, &to, &wait)));
        std::thread::sleep(Duration::from_millis(300));
        let full = files(&from).into_keys().find(|it| {
            let name = it.to_str().unwrap();
            name.contains("Full-00000000-00000150")
        });
        let full = from.join(full.unwrap());
        let ending = full.with_extension("gz.final");
        // It covers nothing new, and is the newest full snapshot.
        fs::rename(full, ending).unwrap();
        waiting.join().unwrap()
    });
    let report = json(&waiting);
    assert_eq!(
        (copied(&report).len(), &report["warning"]),
        (2, &Value::Null)
    );
    // The copy is not marked as final.
    let finals = objects(&to)
        .into_keys()
        .filter(|it| it.extension() == Some("final".as_ref()));
    assert_eq!(finals.count(), 0);
}

#[test]
fn copy_errors_include_a_remedy() {
    let workdir = Workdir::genuine();
    let (from, to) = (workdir.path("store"), workdir.path("to"));
    fs::write(workdir.path("file"), "").unwrap();
    let none = workdir.path("nothing");
    refused(&mut copy(&none, &to, &[]), "nothing does not exist");
    refused(
        &mut copy(&from, &to, &["--max-parallel-copy-operations=0"]),
        "--max-parallel-copy-operations",
    );
    refused(&mut druid(&["copy"]), "--source-storage-provider");
    let mut one_sided = druid(&["copy", "--source-storage-provider=Local"]);
    one_sided.args([Path::new("--source-store-container"), &from]);
    refused(&mut one_sided, "destination: no backup store specified");
    assert!(!to.exists() && !none.exists());
    misused(&["copy", "--storage-provider=Tape"]);
    misused(&["copy", "--max-backup-age=old"]);
    misused(&["copy", "--wait-for-final-snapshot-timeout=5"]);

    for blocked in [workdir.path("file"), PathBuf::from("/proc/x")] {
        let output = copy(&from, &blocked, &[]).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let text = stdout(&output);
        let failed = text.lines().filter(|it| it.starts_with("NOT COPIED: "));
        assert_eq!(failed.count(), 2, "{text}");
        let why = format!("cannot create the directory {}/copied (", blocked.display());
        assert!(
            text.contains(&why) && text.contains("--store-container"),
            "{text}"
        );
    }

    // A mistyped source looks empty. Only a migration may wait in vain for the first snapshot.
    let empty = workdir.path("volume");
    refused(&mut copy(&empty, &to, &[]), "--source-store-prefix");

    let wait = [
        "--wait-for-final-snapshot",
        "--wait-for-final-snapshot-timeout=1ms",
    ];
    let report = json(&succeed(copy(&empty, &to, &wait).arg("--output=json")));
    let warning = report["warning"].as_str().unwrap();
    assert!(warning.contains("--source-store-prefix"), "{warning}");

    let mut in_task = copy(&empty, &to, &wait);
    let output = in_task.env("REQUIRE_SNAPSHOTS", "true").output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("spec.sourceStore"));
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_reports_unreadable_tags_in_its_json() {
    let server = S3Server::start_locked();
    let denying_tags = Proxy::start(&server, |request| {
        if request.line.contains("tagging") {
            Act::Status(403)
        } else {
            Act::Pass
        }
    })
    .await;
    let workdir = Workdir::genuine();
    let bucket = format!("s3://{BUCKET}/a");
    let mut copy = druid(&[
        "copy",
        "--source-storage-provider=Local",
        "--source-store-prefix=/",
        &format!("--source-store-container={}", workdir.text("store")),
        "--storage-provider=S3",
        &format!("--store-container={BUCKET}"),
        "--store-prefix=a",
    ]);
    succeed(copy.envs(server.variables()));
    // In S3, only the tags of a version below a delete marker are read.
    server.ask("DELETE", &format!("a/v2/{FULL}"), "", &[], "");

    let mut restore = druid(&[
        "restore",
        &bucket,
        "-o",
        "json",
        "--data-dir",
        &workdir.text("data"),
    ]);
    let output = succeed(restore.envs(server.variables_for(&denying_tags.url(), S3_SECRET)));

    let warnings = json(&output)["warnings"].to_string();
    assert!(
        warnings.contains("tags of snapshots are unreadable"),
        "{warnings}"
    );
}

#[test]
fn a_store_goes_to_s3_and_comes_back() {
    let server = S3Server::start();
    let workdir = Workdir::genuine();
    large(&workdir, 600);
    let (from, back) = (workdir.path("store"), workdir.path("back"));
    let variables = server.variables();
    let s3 = |words: &[&str]| {
        let mut command = druid(words);
        for (name, value) in &variables {
            command
                .env(name, value)
                .env(format!("SOURCE_{name}"), value);
        }
        command
    };
    let bucket = |side: &str| {
        [
            format!("--{side}storage-provider=S3"),
            format!("--{side}store-container={BUCKET}"),
            format!("--{side}store-prefix=a/b"),
        ]
    };
    let local = |side: &str, path: &Path| {
        [
            format!("--{side}storage-provider=Local"),
            format!("--{side}store-container={}", path.display()),
        ]
    };
    let up = || {
        let mut command = s3(&["copy", "--output=json"]);
        command.args(local("source-", &from)).args(bucket(""));
        // The default is the destination's prefix.
        command.arg("--source-store-prefix=/");
        command
    };
    let report = json(&succeed(&mut up()));
    assert_eq!(copied(&report).len(), 4, "{report}");
    let report = json(&succeed(&mut up()));
    assert_eq!((copied(&report).len(), &report["present"]), (0, &json!(4)));
    let store = format!("s3://{BUCKET}/a/b");
    succeed(&mut s3(&["verify", &store]));
    let compacted = json(&succeed(&mut s3(&["compact", &store, "--output=json"])));
    assert_eq!(compacted["revision"], 900);

    let mut down = s3(&["copy", "--output=json"]);
    down.args(bucket("source-")).args(local("", &back));
    let report = json(&succeed(&mut down));
    assert_eq!(copied(&report).len(), 5, "{report}");
    let mut came = objects(&back);
    let object = compacted["object"].as_str().unwrap().rsplit('/').next();
    assert!(
        came.remove(&Path::new("v2").join(object.unwrap()))
            .is_some()
    );
    assert!(came == files(&from));
    assert_eq!(verified(&back)["restore"]["revision"], 900);
    assert_eq!(server.open_uploads(), Vec::<PathBuf>::new());
}
