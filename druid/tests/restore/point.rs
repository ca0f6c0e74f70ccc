//! Point-in-time restores with `druid restore`, and their report.

use std::fs;

use serde_json::Value;
use test_support::docs::{example, run_in};
use test_support::etcd::{Cluster, Release};
use test_support::etcd_gateway as gateway;
use test_support::snapshotter::{Live, restored_by};
use test_support::workdir::{FULL, Workdir, files, genuine, json, refused, stdout, succeed};

fn report(workdir: &Workdir, flags: &[&str]) -> Value {
    json(&succeed(workdir.restore_command(flags).arg("-o=json")))
}

#[test]
fn restore_stops_before_a_mistake() {
    let live = Live {
        etcd: Cluster::start(&[Release::V3_5_27]),
        workdir: Workdir::new(),
    };
    let (url, workdir) = (live.url(), &live.workdir);
    gateway::put(url, "a", b"x");
    live.once("full");
    assert_eq!(gateway::put(url, "precious", b"x"), 3);
    let expected = gateway::everything(url);
    live.once("delta");
    gateway::delete(url, "precious");
    live.once("delta");
    let stored = files(&live.store());

    let found = report(workdir, &["--to-revision=3"]);
    assert_eq!(found["restored_revision"], 3);
    assert_eq!(found["users_and_roles_revision"], 2);
    let [before, after] = ["before", "after"].map(|it| found[it].as_str().unwrap());

    // `--once delta` receives every change late, so the deletion may precede the target.
    refused(
        &mut workdir.restore_command(&["--to-time", before]),
        "candidates are revisions 3 to 4",
    );
    let text = stdout(&succeed(&mut workdir.restore_command(&[
        "--to-time",
        before,
        "--accept-loss",
    ])));
    for part in [
        "Restored revision 3 ",
        "Timeline:",
        before,
        after,
        "Users and roles are those of the full snapshot (revision 2)",
        "Bumped the revision to ",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    refused(&mut workdir.restore_command(&["--to-revision=9"]), " 4");

    let restored = restored_by(
        workdir.restore_command(&["--to-revision=3"]),
        Release::V3_5_27,
    );
    assert_eq!(gateway::everything(&restored.nodes[0].client_url), expected);
    assert!(files(&live.store()) == stored);
}

#[test]
fn timeline_is_selected_and_the_advised_bump_clears_all_timelines() {
    let workdir = Workdir::genuine();
    let second = workdir.path("store/timelines/2-9f3c01ab");
    fs::create_dir_all(&second).unwrap();
    fs::write(second.join(FULL), genuine(FULL)).unwrap();
    assert_eq!(
        report(&workdir, &["--timeline=1"])["restored_revision"],
        102
    );
    refused(
        &mut workdir.restore_command(&["--timeline=7"]),
        "1, 2-9f3c01ab",
    );

    workdir.put("Full-00000000-7000000000-1795355050.gz", b"not read");
    assert_eq!(
        report(&workdir, &["--timeline=2"])["revision"],
        8_000_000_000_i64
    );
    let found = report(&workdir, &["--timeline=2", "--bump-revision=0"]);
    assert_eq!(found["timeline"], "2-9f3c01ab");
    let bumped = |by: &str| {
        report(
            &workdir,
            &["--timeline=2", "--mark-compacted", "--bump-revision", by],
        )
    };
    assert_eq!(bumped("1000")["advised_bump"], found["advised_bump"]);
    let cleared = bumped(&found["advised_bump"].to_string());
    assert_eq!(cleared["revision"], 8_000_000_000_i64);
    assert_eq!(cleared["restored_revision"], 101);
    assert!(cleared["advised_bump"].is_null());
}

#[test]
fn documented_examples_run() {
    let workdir = Workdir::genuine();
    let store = [("s3://my-bucket/production", "store")];
    for (name, command) in [
        (
            "restored.etcd",
            example("guides/restore.md", "restored.etcd", &store),
        ),
        ("m0.etcd", example("guides/restore.md", "m0.etcd", &store)),
        (
            "earlier.etcd",
            example("guides/restore.md", "earlier.etcd", &store),
        ),
    ] {
        run_in(&workdir.path(""), &command, 0);
        assert!(workdir.path(name).join("member/snap/db").is_file());
    }
}
