//! End-to-end tests of `druid usage`, and of the queries on a member's database.

use std::fs;
use std::io::Read as _;
use std::path::PathBuf;
use std::process::{Command, Output};

use druid_common::clock;
use flate2::read::GzDecoder;
use serde_json::{Value, json};
use test_support::etcd::Release;
use test_support::etcd_gateway::{ask, call, compact, delete, put};
use test_support::snapshotter::Live;
use test_support::workdir::{
    FULL, Workdir, druid, files, genuine, gz, json, refused, stderr, stdout, succeed,
};

const LOOPING: &str = "/registry/configmaps/shop/looping";
/// The size of the key and the value of each write to [`LOOPING`].
const WRITE_BYTES: usize = 20_000;
/// etcd counts the pages that its last transactions have freed as in use.
const MAX_PENDING_BYTES: u64 = 12 * 4096;

fn command(workdir: &Workdir, line: &str) -> Command {
    let mut command = druid(&line.split(' ').collect::<Vec<_>>());
    command.current_dir(workdir.path(""));
    command
}

fn run(live: &Live, line: &str, code: i32) -> Output {
    let output = command(&live.workdir, line).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    output
}

fn usage(live: &Live, arguments: &str, code: i32) -> Value {
    json(&run(live, &format!("usage {arguments} -o json"), code))
}

fn note_kinds(report: &Value) -> Vec<&str> {
    let notes = report["notes"].as_array().unwrap();
    notes
        .iter()
        .map(|note| note["kind"].as_str().unwrap())
        .collect()
}

/// Returns the revision of the last write.
fn rewrite(live: &Live, times: usize) -> i64 {
    let value = vec![b'z'; WRITE_BYTES - LOOPING.len()];
    (0..times)
        .map(|_| put(live.url(), LOOPING, &value))
        .max()
        .unwrap()
}

fn deltas(live: &Live) -> Vec<PathBuf> {
    let entries = fs::read_dir(live.store().join("v2")).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.to_str().unwrap().contains("/Incr-"));
    paths.sort();
    paths
}

/// Compares the sizes of a new full snapshot and of the member's file with etcd's status, and returns the former.
fn assert_sizes_match_etcd(live: &Live) -> Value {
    for _ in 0..10 {
        put(live.url(), "tick", b"");
    }

    // Each snapshot commits a transaction, which releases the pages that earlier ones have freed. A lease rewrites only
    // small pages, whereas a key may share its page with large values.
    for _ in 0..4 {
        call(live.url(), "/v3/lease/grant", &json!({ "TTL": 3600 }));
        run(
            live,
            &format!("snapshot - --once full -e {}", live.url()),
            0,
        );
    }
    live.once("full");

    let status = call(live.url(), "/v3/maintenance/status", &json!({}));
    let reported = |field: &str| status[field].as_str().unwrap().parse::<u64>().unwrap();

    let snapshot = usage(live, "store", 0)["snapshot"].take();
    let member = usage(live, live.etcd.nodes[0].data.to_str().unwrap(), 0)["snapshot"].take();
    for measured in [&snapshot, &member] {
        let in_use = measured["db_size_in_use"].as_u64().unwrap();
        assert_eq!(measured["db_size"], reported("dbSize"));
        assert!(
            (in_use..=in_use + MAX_PENDING_BYTES).contains(&reported("dbSizeInUse")),
            "{measured} {status}"
        );
        assert_eq!(measured["rebuilt"], false);
    }
    snapshot
}

#[test]
fn sizes_match_etcd_before_and_after_compaction_and_defragmentation() {
    for release in [Release::V3_4_34, Release::V3_5_27] {
        let live = Live::start(release);
        let revision = rewrite(&live, 51);
        let size = |snapshot: &Value, field: &str| snapshot[field].as_u64().unwrap();

        let filled = assert_sizes_match_etcd(&live);
        assert_eq!(filled["history_bytes"], 50 * WRITE_BYTES + 9 * "tick".len());
        assert_eq!(
            usage(&live, "store", 0)["most_history_keys"][0]["name"],
            LOOPING
        );

        compact(live.url(), revision);
        let compacted = assert_sizes_match_etcd(&live);
        assert_eq!(compacted["history_bytes"], 19 * "tick".len());
        assert!(size(&compacted, "free_bytes") > 900_000, "{compacted}");

        ask("POST", live.url(), "/v3/maintenance/defragment", &json!({}));
        let defragmented = assert_sizes_match_etcd(&live);
        assert!(
            size(&defragmented, "free_bytes") < 100_000,
            "{defragmented}"
        );
        assert_eq!(defragmented["live_bytes"], filled["live_bytes"]);
        assert_eq!(
            usage(&live, "store", 0)["most_updated_keys"][0]["name"],
            LOOPING
        );
    }
}

#[test]
fn rewritten_config_map_is_named_and_deltas_do_not_count_as_the_file() {
    let live = Live::start(Release::V3_5_27);
    live.once("full");
    let before = usage(&live, "store", 0);
    rewrite(&live, 10);
    put(
        live.url(),
        "/registry/secrets/bank/\x1b[2J",
        &vec![b'z'; 300_000],
    );
    live.once("delta");

    let report = usage(&live, "store", 0);
    assert_eq!(report["snapshot"], before["snapshot"]);
    assert_eq!(report["most_written_keys"][0]["name"], LOOPING);
    assert_eq!(report["resources"]["most_written"][1]["name"], "configmaps");
    assert_eq!(report["namespaces"]["most_written"][1]["name"], "shop");
    assert_eq!(
        report["reclaimable_bytes"]["compaction_after_snapshot"],
        9 * WRITE_BYTES
    );

    let text = stdout(&run(&live, "usage store", 0));
    assert!(
        text.contains(&format!("195.3 KiB         10  {LOOPING}")),
        "{text}"
    );
    assert!(!text.contains("zzz") && !text.contains('\x1b'), "{text}");

    let narrowed = usage(&live, "store --prefix=/registry/configmaps/", 0);
    assert_eq!(
        narrowed["prefixes"]["most_written"][0]["name"],
        "/registry/configmaps/shop/"
    );
    assert_eq!(narrowed["total"], report["total"]);

    run(&live, "compact store", 0);
    let rebuilt = usage(&live, "store", 0);
    assert_eq!(note_kinds(&rebuilt), ["rebuilt"]);
    assert_eq!(rebuilt["total"]["end"], report["total"]["end"]);
}

#[test]
fn period_spans_full_snapshots_and_reports_missing_deltas() {
    let live = Live::start(Release::V3_4_34);
    put(live.url(), "gone", &[0; 996]);
    live.once("full");
    delete(live.url(), "gone");
    let compacted = rewrite(&live, 5);
    live.once("delta");
    compact(live.url(), compacted);
    live.once("full");
    rewrite(&live, 2);
    live.once("delta");
    let between = clock::now();
    rewrite(&live, 1);
    live.once("delta");

    let writes = |arguments: &str| usage(&live, arguments, 0)["total"]["period"]["writes"].take();
    assert_eq!(writes("store"), 3);
    assert_eq!(writes(&format!("store --since={between}")), 1);
    assert_eq!(writes(&format!("store --until={between}")), 2);

    let everything = "store --since=2020-01-01T00:00:00Z";
    let complete = usage(&live, everything, 0);
    assert_eq!(complete["total"]["period"]["writes"], 9);
    assert_eq!(
        complete["total"]["period"]["growth_bytes"],
        WRITE_BYTES - 1000
    );
    assert_eq!(note_kinds(&complete), ["start_moved"]);

    let deltas = deltas(&live);
    fs::write(&deltas[0], gz(b"[")).unwrap();
    assert!(note_kinds(&usage(&live, everything, 2)).contains(&"damaged"));

    fs::remove_file(&deltas[0]).unwrap();
    let collected = usage(&live, everything, 0);
    assert_eq!(collected["period"]["complete"], false);
    assert_eq!(collected["total"]["period"]["writes"], 4);
    assert_eq!(
        collected["total"]["period"]["growth_bytes"],
        WRITE_BYTES - 1000
    );

    fs::remove_file(&deltas[1]).unwrap();
    let broken = usage(&live, "store", 2);
    assert_eq!(note_kinds(&broken), ["broken_chain"]);
    assert_eq!(broken["period"]["end"]["revision"], compacted);
}

#[test]
fn database_of_a_killed_member_is_queried_and_not_modified() {
    let mut live = Live::start(Release::V3_5_27);
    put(
        live.url(),
        LOOPING,
        br#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"looping"}}"#,
    );
    // The snapshot commits the write to the database.
    live.once("full");
    live.etcd.nodes[0].kill();

    let data = &live.etcd.nodes[0].data;
    let before = files(&data.join("member/snap"));
    let mut database = fs::read(data.join("member/snap/db")).unwrap();
    fs::write(live.workdir.path("db.gz"), gz(&database)).unwrap();
    database.extend(vec![0; 20 << 20]);
    fs::write(live.workdir.path("preallocated"), database).unwrap();

    for input in [data.to_str().unwrap(), "db.gz", "preallocated"] {
        for line in [
            format!("objects {input} cm -A"),
            format!("get {input} {LOOPING}"),
            format!("diff {input} --from-revision=301"),
            format!("usage {input} --prefix=/registry/"),
        ] {
            let output = run(&live, &line, 0);
            assert!(stdout(&output).contains("looping"), "{output:?}");
            assert!(stderr(&output).contains("the WAL may hold later writes"));
            assert!(!format!("{output:?}").contains("Full-"), "{output:?}");
        }
    }
    assert!(files(&data.join("member/snap")) == before);

    run(&live, "verify db.gz", 2);
    run(&live, "restore db.gz", 1);
    run(&live, "usage db.gz --since=2020-01-01T00:00:00Z", 1);
}

#[test]
fn damaged_snapshot_does_not_pass_as_a_database() {
    let workdir = Workdir::new();
    let mut snapshot = Vec::new();
    GzDecoder::new(genuine(FULL).as_slice())
        .read_to_end(&mut snapshot)
        .unwrap();
    let length = snapshot.len();
    let mut flipped = snapshot.clone();
    flipped[length - 40] ^= 1;

    for (content, expected) in [
        (&snapshot[..length - 32], "ends before its SHA-256"),
        (&snapshot[..length - 32 - 4096], "its pages need"),
        (&snapshot[..length - 1], "is corrupt"),
        (&[&snapshot[..], b"\n"].concat(), "data was appended"),
        (&flipped, "digest mismatch"),
    ] {
        fs::write(workdir.path("db"), content).unwrap();
        let output = command(&workdir, "usage db").output().unwrap();
        let message = stderr(&output);

        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(message.contains(expected), "{message}");
        assert!(
            !message.contains("--") && !message.contains("Full-"),
            "{message}"
        );
    }
}

#[test]
fn temporary_directory_of_the_store_is_the_default() {
    let workdir = Workdir::genuine();
    let mut absent = command(&workdir, "usage store --snapstore-temp-directory=absent");
    refused(&mut absent, "absent");
    succeed(absent.arg("--temp-dir=."));

    let mut present = command(&workdir, "usage store --snapstore-temp-directory=.");
    assert_eq!(stderr(&succeed(present.env("TMPDIR", "absent"))), "");
}
