//! End-to-end tests of `druid history` and `druid get`, and of the other backup commands on stores with timelines.

mod forks;
mod queries;

use std::fs;
use std::io::Read as _;
use std::process::{Command, Output, Stdio};

use druid_backup_core::delta::{Change, Encoder, Event};
use druid_etcd_format::Revision;
use jiff::Timestamp;
use serde_json::{Value, json};
use test_support::docs::{example, run_in};
use test_support::etcd::Release;
use test_support::etcd_gateway as gateway;
use test_support::snapshotter::Live;
use test_support::workdir::{
    FULL, Workdir, druid, genuine, json, misused, refused, stderr, stdout, succeed,
};

/// Revision N of a generated store is written N seconds after this time, 2023-11-14T22:13:20Z.
const EPOCH: i64 = 1_700_000_000;

/// Runs a command on the store of a working directory.
fn on(workdir: &Workdir, command: &str, more: &[&str]) -> Command {
    let mut command = druid(&[command, &workdir.text("store")]);
    command.args(more);
    command
}

fn exits(command: &mut Command, code: i32) -> Output {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{command:?}: {output:?}");
    output
}

fn report(workdir: &Workdir, command: &str, more: &[&str], code: i32) -> Value {
    json(&exits(
        on(workdir, command, more).arg("--output=json"),
        code,
    ))
}

/// Returns one field of every element of an array.
fn column(rows: &Value, field: &str) -> Value {
    rows.as_array()
        .unwrap()
        .iter()
        .map(|it| it[field].clone())
        .collect()
}

/// Returns a store with a full snapshot of revision 101.
fn with_base() -> Workdir {
    let workdir = Workdir::new();
    workdir.put(
        &format!("Full-00000000-00000101-{}.gz", EPOCH + 101),
        &genuine(FULL),
    );
    workdir
}

/// Stores an uncompressed delta in which each revision writes a key with itself as the value. Returns its path.
fn put_delta(workdir: &Workdir, first: i64, keys: &[&[u8]]) -> String {
    put_marked_delta(workdir, first, keys, false)
}

fn put_marked_delta(workdir: &Workdir, first: i64, keys: &[&[u8]], is_late: bool) -> String {
    let (mut encoder, mut bytes) = (Encoder::new(), Vec::new());
    for (number, &key) in (first..).zip(keys) {
        let revision = Revision::new(number).unwrap();
        let change = Change::Put {
            created: revision,
            version: 1,
            value: key,
            lease: 0,
            lease_ttl: None,
        };
        let time = Timestamp::from_second(EPOCH + number).unwrap();
        encoder
            .push(
                &Event {
                    key,
                    revision,
                    change,
                    time,
                    is_late,
                },
                &mut bytes,
            )
            .unwrap();
    }
    let last = encoder.finish(&mut bytes).unwrap().last.get();
    let name = format!("Incr-{first:08}-{last:08}-{}", EPOCH + last);
    workdir.put(&name, &bytes);
    workdir.text(&format!("store/v2/{name}"))
}

#[test]
fn history_finds_the_revision_before_a_mistake_and_get_reads_it() {
    let live = Live::start(Release::V3_5_27);
    let (url, workdir) = (live.url(), &live.workdir);
    live.once("full");
    let value = b"\x00\xff\x1b[2J https://user:password@host \n";
    let keys = ["config", "a", "b", "c", "d"].map(|it| format!("/app/{it}"));
    let before = keys
        .iter()
        .map(|it| gateway::put(url, it, value))
        .max()
        .unwrap();
    for key in &keys {
        gateway::delete(url, key);
        gateway::put(url, "/other", b"");
    }
    live.once("delta");

    let history = report(workdir, "history", &["--prefix=/app/"], 0);
    assert_eq!(
        column(&history["changes"], "key"),
        json!([keys.clone(), keys].concat())
    );
    assert_eq!(history["changes"][5]["type"], "delete");
    assert_eq!(
        column(&history["bursts"], "restore_revision"),
        json!([before])
    );
    assert_eq!(history["bursts"][0]["in_restorable_range"], true);
    assert_eq!(column(&history["notes"], "kind"), json!(["collected"]));

    let advice = format!("--to-revision {before}");
    let missing = exits(&mut on(workdir, "get", &["/app/config"]), 3);
    assert!(
        missing.stdout.is_empty() && stderr(&missing).contains(&advice),
        "{missing:?}"
    );
    assert_eq!(
        report(workdir, "get", &["/app/config"], 3)["delete_revision"],
        before + 1
    );
    assert_eq!(report(workdir, "get", &["/other"], 0)["version"], 5);
    assert_eq!(report(workdir, "get", &["k0"], 0)["mod_revision"], 2);

    let store = ("s3://my-bucket/production", "store");
    let target = [store, ("--to-revision 4710", advice.as_str())];
    let run = |command: String| run_in(&workdir.path(""), &command, 0);
    assert!(
        run(example(
            "runbooks/point-in-time-restore.md",
            "druid inspect",
            &[store]
        ))
        .contains("Timeline 1 (current)")
    );
    let text = run(example(
        "runbooks/point-in-time-restore.md",
        "druid history",
        &[store],
    ));
    assert!(
        text.contains("Burst of 5 deletions with prefix \"/app/\"") && text.contains(&advice),
        "{text}"
    );
    run(example(
        "runbooks/point-in-time-restore.md",
        "druid get",
        &target,
    ));
    assert_eq!(fs::read(workdir.path("value")).unwrap(), value);
    run(example(
        "runbooks/point-in-time-restore.md",
        "restored.etcd",
        &target,
    ));
}

#[test]
fn escaped_keys_can_be_passed_back() {
    let workdir = with_base();
    let (key, escaped) = (b"/\xff\x00\x1b\n\\", r"/\xff\x00\x1b\x0a\\");
    put_delta(&workdir, 102, &[key, b"other"]);
    let text = stdout(&succeed(&mut on(&workdir, "history", &[])));
    let line = format!("        102  2023-11-14T22:15:02.000Z  put     {escaped}");
    assert_eq!(text.lines().nth(1), Some(line.as_str()));
    let history = report(&workdir, "history", &["--prefix", r"/\xff"], 0);
    assert_eq!(column(&history["changes"], "key"), json!([escaped]));
    assert_eq!(succeed(&mut on(&workdir, "get", &[escaped])).stdout, key);
    let store = workdir.text("store");
    let flags = [
        "get",
        "--storage-provider=Local",
        "--store-container",
        &store,
        "other",
    ];
    assert_eq!(succeed(&mut druid(&flags)).stdout, b"other");
}

#[test]
fn history_ends_with_the_end_of_the_backup() {
    let workdir = with_base();
    put_delta(&workdir, 102, &[b"a", b"b"]);

    for flags in [&[][..], &["--prefix=/absent"], &["--to-revision=102"]] {
        let text = stdout(&succeed(&mut on(&workdir, "history", flags)));
        let last = text.lines().last().unwrap();
        assert!(
            last.starts_with("The backup ends at revision 103, taken at 2023-11-14T22:15:03Z ("),
            "{text}"
        );
        assert_eq!(
            report(&workdir, "history", flags, 0)["end"],
            json!({ "revision": 103, "time": "2023-11-14T22:15:03Z" })
        );
    }

    let file = workdir.text(&format!(
        "store/v2/Full-00000000-00000101-{}.gz",
        EPOCH + 101
    ));
    let text = stdout(&succeed(&mut druid(&["history", &file])));
    assert!(text.contains("The backup ends at revision 101."), "{text}");
}

#[test]
fn history_marks_the_changes_that_were_received_late() {
    let workdir = with_base();
    put_delta(&workdir, 102, &[b"a"]);
    put_marked_delta(&workdir, 103, &[b"b", b"c"], true);

    let history = report(&workdir, "history", &[], 0);
    assert_eq!(
        column(&history["changes"], "late"),
        json!([false, true, true])
    );
    let text = stdout(&succeed(&mut on(&workdir, "history", &[])));
    assert!(text.contains("revisions 103 to 104 late"), "{text}");

    // `get` reports the same point as a restore.
    for (revision, expected) in [("102", json!([null, true])), ("104", json!([true, null]))] {
        let point = report(&workdir, "get", &["a", "--to-revision", revision], 0);
        assert_eq!(
            json!([point["beforeIsLate"], point["afterIsLate"]]),
            expected
        );
    }
}

#[test]
fn period_and_target_time_select_the_same_revision() {
    let workdir = with_base();
    put_delta(&workdir, 102, &[b"a", b"b", b"c"]);
    let time = "2023-11-14T22:15:03Z";
    let history = report(&workdir, "history", &["--since", time, "--until", time], 0);
    assert_eq!(column(&history["changes"], "revision"), json!([103]));
    assert_eq!(
        report(&workdir, "get", &["b", "--to-time", time], 0)["value"],
        "Yg=="
    );
    assert_eq!(
        report(&workdir, "get", &["c", "--to-time", time], 3)["revision"],
        103
    );
    assert_eq!(
        report(&workdir, "history", &["--since=1h ago"], 0)["changes"],
        json!([])
    );
}

#[test]
fn diff_since_a_time_before_the_backups_starts_at_the_oldest_revision() {
    const EARLY: &str = "2001-01-01T00:00:00Z";
    let workdir = with_base();
    put_delta(&workdir, 102, &[b"a", b"b"]);

    let output = exits(
        &mut on(&workdir, "diff", &["--since", EARLY, "-o", "json"]),
        0,
    );
    assert_eq!(column(&json(&output)["changes"], "key"), json!(["a", "b"]));
    let warning = stderr(&output);
    assert!(
        warning.contains("up to revision 101 are unknown"),
        "{warning}"
    );

    exits(
        &mut on(&workdir, "diff", &["--since", EARLY, "--until", EARLY]),
        1,
    );
}

#[test]
fn corrupt_or_missing_delta_is_reported_and_never_listed() {
    let workdir = with_base();
    put_delta(&workdir, 102, &[b"a"]);
    let path = put_delta(&workdir, 103, &[b"b"]);
    put_delta(&workdir, 104, &[b"c"]);
    let mut bytes = fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&path, bytes).unwrap();
    let history = report(&workdir, "history", &[], 2);
    assert_eq!(column(&history["changes"], "key"), json!(["a", "c"]));
    assert_eq!(
        column(&history["notes"], "kind"),
        json!(["collected", "damaged", "hole"])
    );
    let refusal = exits(&mut on(&workdir, "get", &["a"]), 1);
    assert!(
        refusal.stdout.is_empty() && stderr(&refusal).contains("use --to-revision 102"),
        "{refusal:?}"
    );
    succeed(&mut on(&workdir, "get", &["a", "--to-revision=102"]));
    fs::remove_file(path).unwrap();
    let text = stderr(&exits(&mut on(&workdir, "history", &[]), 2));
    assert!(text.contains("revisions 103 to 103 are missing"), "{text}");
}

#[test]
fn large_delta_is_streamed_and_a_closed_pipe_is_no_error() {
    let workdir = with_base();
    let key = vec![b'k'; 500_000];
    put_delta(&workdir, 102, &[key.as_slice(); 10]);
    assert_eq!(report(&workdir, "history", &[], 0)["puts"], 10);
    let workdir = with_base();
    let key = "k".repeat(100_000);
    put_delta(&workdir, 102, &[key.as_bytes(); 3]);
    for mut command in [on(&workdir, "history", &[]), on(&workdir, "get", &[&key])] {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(
            output.status.success() && output.stderr.is_empty(),
            "{output:?}"
        );
        let full = fs::File::options().write(true).open("/dev/full").unwrap();
        refused(command.stdout(full), "cannot write to standard output");
    }
}

#[test]
fn bad_input_is_refused_with_its_cause() {
    let workdir = with_base();
    for (command, more, expected) in [
        (
            "history",
            &["--since=1h ago", "--until=2h ago"][..],
            "is after --until",
        ),
        ("history", &["--timeline=7"], "specify one of 1"),
        ("inspect", &["--timeline=7"], "specify one of 1"),
        ("get", &[], "a non-empty key"),
        ("get", &[""], "a non-empty key"),
        (
            "get",
            &["a", "--to-revision=500"],
            "nearest restorable revision is 101",
        ),
        (
            "get",
            &["a", "--to-time=2999-01-01T00:00:00Z"],
            "in the future",
        ),
        (
            "get",
            &["a", "--temp-dir", &workdir.text("nothing")],
            "--temp-dir",
        ),
    ] {
        refused(&mut on(&workdir, command, more), expected);
    }
    refused(
        &mut on(&Workdir::new(), "history", &[]),
        "no snapshots found",
    );
    misused(&["history", "store", "--since=yesterday"]);
    misused(&["get", "store", "a", "--to-revision=2", "--to-time=now"]);
}
