//! The backup commands on stores with several timelines or writers.

use std::fs;
use std::process::Command;

use jiff::Timestamp;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use test_support::damage::Layout;
use test_support::workdir::{Workdir, druid, files, json, refused, stdout, succeed};

use super::{EPOCH, column, exits, on, put_delta, report, with_base};

const CHILD: &str = "2-0000000a";
const NO_BUMP: &str = "--bump-revision=0";
const RECORD: &str = "store/timelines/2-0000000a.from-1102.json";

/// Returns a store with the keys `kept` at revision 102 and `lost` at 103.
fn original() -> Workdir {
    let workdir = with_base();
    put_delta(&workdir, 102, &[b"kept", b"lost"]);
    workdir
}

/// Restores the store, and returns the database as a full snapshot.
fn snapshot(workdir: &Workdir, flags: &[&str]) -> Vec<u8> {
    succeed(&mut workdir.restore_command(flags));
    let mut full = fs::read(workdir.path("volume/data/member/snap/db")).unwrap();
    full.extend(Sha256::digest(&full));
    full
}

fn write(workdir: &Workdir, path: &str, bytes: &[u8]) {
    fs::create_dir_all(workdir.path(path).parent().unwrap()).unwrap();
    fs::write(workdir.path(path), bytes).unwrap();
}

fn record(reason: &str) -> Vec<u8> {
    let created = Timestamp::from_second(EPOCH + 1102).unwrap();
    let record = json!({"reason": reason, "parent": "1", "forkRevision": 102, "created": created, "writer": "ns/main"});
    record.to_string().into_bytes()
}

/// Rolls back to revision 102 with a bump, and writes the key `new`.
fn fork(workdir: &Workdir) {
    let full = snapshot(
        workdir,
        &[
            "--to-revision=102",
            "--bump-revision=1000",
            "--mark-compacted",
        ],
    );
    write(workdir, RECORD, &record("PointInTime"));
    workdir.put(&format!("Full-00000000-00001102-{}", EPOCH + 1102), &full);
    put_delta(workdir, 1103, &[b"new"]);
}

fn copy(from: &Workdir, to: &Workdir) -> Command {
    let mut command = druid(&[
        "copy",
        "--source-storage-provider=Local",
        "--storage-provider=Local",
        "--output=json",
    ]);
    command.args([
        "--source-store-container",
        &from.text("store"),
        "--store-container",
        &to.text("store"),
    ]);
    command
}

#[test]
fn commands_follow_the_current_timeline_and_reach_the_abandoned_one() {
    let workdir = original();
    fork(&workdir);
    let keys = |more: &[&str]| column(&report(&workdir, "history", more, 0)["changes"], "key");
    assert_eq!(keys(&[]), json!(["kept", "new"]));
    assert_eq!(keys(&["--timeline=1"]), json!(["kept", "lost"]));
    exits(&mut on(&workdir, "get", &["lost"]), 3);
    for target in ["--timeline=1", "--to-revision=103"] {
        assert_eq!(
            report(&workdir, "get", &["lost", target], 0)["timeline"],
            "1"
        );
    }

    let found = report(&workdir, "verify", &[], 0);
    assert_eq!(
        column(&found["snapshots"], "timeline"),
        json!(["1", "1", CHILD, CHILD])
    );
    assert_eq!(
        column(&found["snapshots"], "restored"),
        json!([false, false, true, true])
    );
    assert_eq!(
        column(&found["timelines"][0]["ranges"], "last"),
        json!([103])
    );
    assert_eq!(
        (&found["warnings"], &found["foreign"]),
        (&json!([]), &json!([]))
    );
    let text = stdout(&succeed(&mut on(&workdir, "inspect", &[])));
    let expected = "
Timeline 1 (abandoned)
  [#.......................]  revisions 101 to 103, 2023-11-14T22:15:03Z to 2023-11-14T22:15:03Z
Timeline 2-0000000a (current): point-in-time restore, forked from timeline 1 at revision 102, writer ns/main
  [.......................#]  revisions 1102 to 1103, 2023-11-14T22:31:43Z to 2023-11-14T22:31:43Z
";
    assert!(text.contains(expected), "{text}");
    let found = report(&workdir, "inspect", &["--timeline=1"], 0);
    assert_eq!(column(&found["timelines"], "state"), json!(["abandoned"]));
    assert_eq!(found["restore"]["revision"], 103);

    write(&workdir, RECORD, b"{");
    let found = report(&workdir, "verify", &[], 0);
    assert!(
        found["warnings"][0]
            .as_str()
            .unwrap()
            .contains("is corrupt"),
        "{found}"
    );
    fs::write(put_delta(&workdir, 102, &[b"kept", b"lost"]), "[").unwrap();
    report(&workdir, "verify", &[], 2);
    report(&workdir, "verify", &["--timeline=2"], 0);
    report(&workdir, "verify", &["--newest"], 0);
}

#[test]
fn late_and_overlapping_deltas_are_judged_by_content() {
    let workdir = original();
    workdir.put(
        &format!("Full-00000000-00000103-{}", EPOCH + 104),
        &snapshot(&workdir, &[NO_BUMP]),
    );
    let late = workdir.path(&format!("store/v2/Incr-00000102-00000102-{}", EPOCH + 900));
    for (key, code) in [(b"kept", 0), (b"else", 2)] {
        fs::rename(put_delta(&workdir, 102, &[key]), &late).unwrap();
        report(&workdir, "verify", &[], code);
        report(&workdir, "verify", &["--newest"], code);
        assert_eq!(report(&workdir, "history", &[], code)["puts"], 2);
    }
    // A delta that is not late affects only restores to an earlier revision.
    fs::remove_file(late).unwrap();
    put_delta(&workdir, 102, &[b"else"]);
    let found = report(&workdir, "verify", &[], 2);
    assert_eq!(column(&found["conflicts"], "revision"), json!([102]));
    assert_eq!(found["restore"]["possible"], "yes");
}

#[test]
fn newest_chain_is_the_older_one_if_the_newest_database_is_corrupt() {
    let (source, destination) = (original(), Workdir::new());
    let intact = snapshot(&source, &[NO_BUMP]);
    let mut corrupt = intact[..intact.len() - Sha256::output_size()].to_vec();
    let layout = Layout::of(&corrupt);
    let leaf = layout.bucket(b"key").iter().find(|node| !node.is_branch);
    corrupt[leaf.unwrap().elements[0].value.start] ^= 1;
    corrupt.extend(Sha256::digest(&corrupt));
    source.put(&format!("Full-00000000-00000103-{}", EPOCH + 104), &corrupt);

    succeed(copy(&source, &destination).arg("--max-backups-to-copy=1"));

    for workdir in [&source, &destination] {
        let found = report(workdir, "verify", &["--newest"], 2);
        assert_eq!(found["restore"]["possible"], "yes", "{found}");
        assert_eq!(found["restore"]["revision"], 103);
    }
}

#[test]
fn two_writers_require_a_choice_also_in_a_copy() {
    let (source, destination) = (original(), Workdir::new());
    let full = snapshot(&source, &["--to-revision=102", NO_BUMP]);
    write(
        &source,
        &format!("store/timelines/{CHILD}.json"),
        &record("SecondWriter"),
    );
    write(
        &source,
        &format!(
            "store/timelines/{CHILD}/Full-00000000-00000102-{}",
            EPOCH + 1102
        ),
        &full,
    );
    succeed(copy(&source, &destination).arg("--max-backups-to-copy=1"));
    for workdir in [&source, &destination] {
        let found = report(workdir, "verify", &[], 2);
        assert_eq!(
            column(&found["timelines"], "state"),
            json!(["active", "active"])
        );
        report(workdir, "verify", &["--newest"], 2);
        assert_eq!(
            report(workdir, "verify", &["--timeline=2"], 0)["restore"]["revision"],
            102
        );
        refused(&mut on(workdir, "history", &[]), "--timeline");
        refused(&mut on(workdir, "get", &["kept"]), "--timeline");
    }
}

#[test]
fn migrated_store_is_copied_back_with_its_fork() {
    let (home, away) = (original(), Workdir::new());
    succeed(&mut copy(&home, &away));
    fork(&away);
    let copied = json(&succeed(&mut copy(&away, &home)));
    assert_eq!(
        (
            copied["copied"].as_array().unwrap().len(),
            &copied["present"]
        ),
        (2, &json!(2))
    );
    assert_eq!(copied["records"], json!([RECORD.strip_prefix("store/")]));
    assert_eq!(
        report(&home, "verify", &[], 0),
        report(&away, "verify", &[], 0)
    );

    // A restore at the destination has stored its record, but no snapshot yet.
    write(
        &home,
        "store/timelines/3-0000000b.from-5000.json",
        &record("Restore"),
    );
    put_delta(&away, 1104, &[b"more"]);
    let before = files(&home.path("store"));
    refused(
        &mut copy(&away, &home),
        "DestinationInUse: a cluster has started timeline 3-0000000b",
    );
    assert!(files(&home.path("store")) == before);
    succeed(copy(&away, &home).arg("--accept-loss"));
    put_delta(&away, 1105, &[b"again"]);
    succeed(&mut copy(&away, &home));
}

#[test]
fn failed_copy_never_restores_an_abandoned_timeline() {
    let (source, destination) = (original(), Workdir::new());
    write(&source, RECORD, &record("PointInTime"));
    source.put(
        &format!("Full-00000000-00001102-{}", EPOCH + 1102),
        b"corrupt",
    );
    assert_eq!(
        json(&exits(&mut copy(&source, &destination), 1))["copied"],
        json!([])
    );
    exits(copy(&source, &destination).arg("--accept-loss"), 1);
    assert_eq!(
        report(&destination, "verify", &[], 0)["restore"]["timeline"],
        "1"
    );
}

#[test]
fn copy_refuses_to_assign_old_snapshots_to_a_new_timeline() {
    let (source, destination) = (original(), Workdir::new());
    let old = format!("store/v2/Incr-00002000-00002000-{}", EPOCH + 200);
    fs::rename(put_delta(&source, 2000, &[b"old"]), source.path(&old)).unwrap();
    succeed(&mut copy(&source, &destination));
    fs::remove_file(source.path(&old)).unwrap();
    fork(&source);
    refused(
        copy(&source, &destination).arg("--accept-loss"),
        "would mix two histories",
    );
    fs::remove_file(destination.path(&old)).unwrap();
    succeed(&mut copy(&source, &destination));
}

#[test]
fn copy_deletes_conflicting_snapshots_only_for_an_intact_source() {
    let (source, destination) = (with_base(), original());
    let before = files(&destination.path("store"));
    fs::write(put_delta(&source, 102, &[b"other"]), "[").unwrap();
    refused(
        copy(&source, &destination).arg("--accept-loss"),
        "cannot replace the backups",
    );
    assert!(files(&destination.path("store")) == before);
    put_delta(&source, 102, &[b"other"]);
    succeed(copy(&source, &destination).arg("--accept-loss"));
    exits(&mut on(&destination, "get", &["kept"]), 3);
    exits(&mut on(&destination, "get", &["other"]), 0);
}

#[test]
fn nearest_revision_of_an_abandoned_history_names_its_timeline() {
    let workdir = original();
    let full = snapshot(&workdir, &["--to-revision=102", NO_BUMP]);
    write(
        &workdir,
        &format!("store/timelines/{CHILD}.json"),
        &record("Diverged"),
    );
    let name = format!("Full-00000000-00000102-{}", EPOCH + 1102);
    write(&workdir, &format!("store/timelines/{CHILD}/{name}"), &full);
    put_delta(&workdir, 110, &[b"after a gap"]);
    let time = Timestamp::from_second(EPOCH + 106).unwrap();
    refused(
        &mut workdir.restore_command(&[&format!("--to-time={time}")]),
        "103 (2023-11-14T22:15:03Z) with --timeline 1",
    );
}
