//! Other programs must read a full snapshot, which consists of many gzip members.

use std::path::PathBuf;
use std::process::Command;

use druid_etcd_format::snapshot_file;
use test_support::etcd::http_get;
use test_support::released;
use test_support::snapshotter::restored_by;
use test_support::workdir::value;

use super::*;

/// Takes a full snapshot of more than 1 MB. Returns its file and its revision.
fn large_snapshot(live: &Live) -> (PathBuf, i64) {
    let incompressible: Vec<u8> = (0..600).flat_map(value).collect();
    gateway::put(live.url(), "incompressible", &incompressible);
    let revision = gateway::put(live.url(), "compressible", &b"text ".repeat(120_000));

    let object = stdout(&succeed(&mut live.snapshot(&["--once=full"])));
    (live.store().join(object.trim_end()), revision)
}

/// Like [`large_snapshot`], and copies the snapshot from the database file.
fn snapshot_from_file(live: &Live) -> (PathBuf, i64) {
    const DATABASE_MB: u32 = 30;
    let incompressible: Vec<u8> = (0..600).flat_map(value).collect();
    let mut revision = gateway::put(live.url(), "incompressible", &incompressible);
    for key in 0..DATABASE_MB {
        revision = gateway::put(
            live.url(),
            &format!("large{key}"),
            &b"text ".repeat(200_000),
        );
    }

    let data_dir = format!("--data-dir={}", live.etcd.nodes[0].data.display());
    let output = succeed(&mut live.snapshot(&["--once=full", &data_dir]));
    assert_eq!(stderr(&output), "");

    let metrics = http_get(live.url(), "/metrics").unwrap();
    let mut lines = metrics.lines();
    let sent =
        lines.find_map(|line| line.strip_prefix("etcd_network_client_grpc_sent_bytes_total "));
    let sent: f64 = sent.unwrap().parse().unwrap();
    assert!(
        sent < f64::from(DATABASE_MB) * 1e6 / 2.0,
        "etcd has sent {sent} bytes"
    );

    (live.store().join(stdout(&output).trim_end()), revision)
}

#[test]
fn go_and_gzip_decompress_a_full_snapshot() {
    let live = empty(1);
    let (file, revision) = snapshot_from_file(&live);

    let gunzip = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/snapshot/gunzip.go");
    for (program, args) in [("go", ["run", gunzip]), ("gzip", ["-d", "-c"])] {
        let input = fs::File::open(&file).unwrap();
        let output = Command::new(program)
            .args(args)
            .stdin(input)
            .output()
            .unwrap();
        assert!(output.status.success(), "{program}: {}", stderr(&output));

        let summary = snapshot_file::verify(output.stdout.as_slice()).unwrap();
        assert_eq!(summary.revision, revision, "{program}");
    }
}

#[test]
fn full_snapshot_that_ends_between_two_gzip_members_is_corrupt() {
    const HEADER: [u8; 10] = [0x1F, 0x8B, 8, 0, 0, 0, 0, 0, 0, 0xFF];

    let live = empty(1);
    let (file, _) = large_snapshot(&live);
    let complete = fs::read(&file).unwrap();
    let boundaries: Vec<_> = (1..complete.len())
        .filter(|offset| complete[*offset..].starts_with(&HEADER))
        .collect();
    assert!(boundaries.len() >= 4, "{boundaries:?}");

    for end in boundaries {
        fs::write(&file, &complete[..end]).unwrap();
        let verified = druid(&["verify"]).arg(live.store()).output().unwrap();
        assert_eq!(verified.status.code(), Some(2), "{end}: {verified:?}");
    }
}

#[test]
#[ignore = "slow: the binary of an earlier version reads a full snapshot of several gzip members"]
fn released_version_restores_a_full_snapshot() {
    let live = empty(1);
    let (_, revision) = snapshot_from_file(&live);

    for commit in ["3b4c33c", "cf1d0f2"] {
        let Some(released) = released::druid_binary(commit) else {
            return;
        };
        let mut restore = Command::new(released);
        restore.arg("restore").arg(live.store());
        assert_same(
            &live.etcd,
            &restored_by(restore, Release::V3_4_34),
            revision,
        );
    }
}
