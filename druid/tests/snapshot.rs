//! End-to-end tests of `druid snapshot` with a real etcd: exit codes, output and the resulting store.

mod etcdctl;
pub(crate) mod failures;
mod other_readers;
mod output;
mod released_reader;

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use test_support::etcd::{Cluster, Release};
use test_support::etcd_gateway as gateway;
use test_support::snapshotter::{Live, assert_same, restored};
use test_support::wait::until;
use test_support::workdir::{
    Workdir, druid, files, json, misused, refused, stderr, stdout, succeed, verified,
};

/// Starts a cluster without data.
fn empty(members: usize) -> Live {
    Live {
        etcd: Cluster::start(&vec![Release::V3_4_34; members]),
        workdir: Workdir::new(),
    }
}

#[test]
fn a_snapshot_and_a_delta_of_a_live_etcd_restore_to_what_it_has() {
    for release in [Release::V3_4_34, Release::V3_5_27] {
        let live = Live::start(release);
        let once = |kind: &str| {
            let command = live.snapshot(&["--once", kind, "--output=json"]).output();
            let taken = json(&command.unwrap());
            let object = taken["object"].as_str().map(str::to_owned);
            if let Some(object) = &object {
                let file = fs::metadata(live.store().join(object)).unwrap();
                assert_eq!(taken["bytes"], file.len(), "{taken}");
            }
            (object, taken["last"].as_i64())
        };
        let nothing = (None, None);
        // There is no base for a delta yet.
        let (full, last) = once("delta");
        assert!(full.unwrap().starts_with("v2/Full-"));
        assert_eq!(last, Some(301));
        assert_eq!(once("delta"), nothing);
        let last = live.write(20);
        let (delta, covered) = once("delta");
        let expected = format!("v2/Incr-{:08}-{last:08}-", 302);
        assert!(delta.as_ref().unwrap().starts_with(&expected), "{delta:?}");
        assert_eq!(covered, Some(last));
        let text = stdout(&succeed(&mut live.snapshot(&["--once", "delta"])));
        assert_eq!(text, "no changes\n");

        let (full, covered) = once("full");
        let expected = format!("v2/Full-00000000-{last:08}-");
        assert!(full.unwrap().starts_with(&expected));
        assert_eq!(covered, Some(last));
        let last = gateway::delete(live.url(), "k7");
        // This also works with periodic deltas disabled.
        let asked_for = ["--once", "delta", "--delta-snapshot-period=0s"];
        let text = stdout(&succeed(&mut live.snapshot(&asked_for)));
        let object = text.trim_end();
        assert!(object.starts_with("v2/Incr-"), "{text}");
        assert!(live.store().join(object).is_file(), "{text}");

        let found = verified(&live.store());
        assert_eq!(found["restore"]["revision"], last);
        assert_eq!(found["restore"]["deltas"], 1);
        assert_eq!(found["snapshots"].as_array().unwrap().len(), 4);
        assert_same(&live.etcd, &restored(&live.store(), release), last);
        // And without the newer full snapshot.
        let newer = |name: &Path| name.to_str().unwrap().contains(&expected);
        let gone = files(&live.store()).into_keys().find(|it| newer(it));
        fs::remove_file(live.store().join(gone.unwrap())).unwrap();
        assert_eq!(verified(&live.store())["restore"]["deltas"], 2);
        assert_same(&live.etcd, &restored(&live.store(), release), last);

        let text = stdout(&succeed(&mut live.snapshot(&["--once=full", "--final"])));
        assert!(text.trim_end().ends_with(".gz.final"), "{text}");
    }
}

#[test]
fn every_codec_that_is_written_is_read() {
    let live = Live::start(Release::V3_5_27);
    for (flag, ending) in [
        ("--compression-policy=zlib", ".zlib"),
        ("--compression-policy=lzw", ".gz"),
        ("--compress-snapshots=false", ""),
    ] {
        live.write(3);
        let full = stdout(&succeed(&mut live.snapshot(&["--once=full", flag])));
        let last = live.write(3);
        let delta = stdout(&succeed(&mut live.snapshot(&["--once=delta", flag])));
        for object in [full, delta] {
            let name = object.trim_end().rsplit('-').next().unwrap();
            let digits = name.trim_start_matches(|it: char| it.is_ascii_digit());
            assert_eq!(digits, ending, "{object}");
        }
        assert_eq!(verified(&live.store())["restore"]["revision"], last);
    }
}

#[test]
fn snapshots_are_taken_until_shutdown() {
    let live = Live::start(Release::V3_4_34);
    let covers = |last: i64| {
        let ending = format!("-{last:08}-");
        let mut names = files(&live.store()).into_keys();
        names.any(|it| it.to_str().unwrap().contains(&ending))
    };
    let running = live.running(&["--delta-snapshot-period=1s"]);
    until("there is a base", || covers(301));
    let last = live.write(3);
    until("the period has passed", || covers(last));
    running.stop();
    let running = live.running(&["--delta-snapshot-period=1h"]);
    let last = live.write(3);
    // Request shutdown as soon as the write may have been observed.
    std::thread::sleep(Duration::from_millis(500));
    running.stop();
    assert!(covers(last), "what was seen is stored at the end");
    let found = verified(&live.store());
    assert_eq!(found["restore"]["revision"], last);
    let fulls = found["snapshots"].as_array().unwrap().iter();
    assert_eq!(
        fulls.filter(|it| it["kind"] == "full").count(),
        1,
        "{found}"
    );
}

#[test]
fn etcdbrctl_flags_are_accepted_and_ignored_flags_are_reported() {
    let live = Live::start(Release::V3_4_34);
    let container = format!("--store-container={}", live.workdir.text("store"));
    let endpoints = format!("--endpoints={0},{0}", live.url());
    let output = succeed(&mut druid(&[
        "snapshot",
        "--storage-provider=Local",
        // The last occurrence of a flag takes precedence.
        "--store-container=/nowhere",
        &container,
        &endpoints,
        "--insecure-transport=true",
        "--insecure-skip-tls-verify=true",
        "--defragmentation-schedule=0 0 */3 * *",
        "--etcd-connection-timeout",
        "30s",
        "--once=full",
    ]));
    let text = stderr(&output);
    assert_eq!(text.trim_end().lines().count(), 1, "{text}");
    for flag in ["--insecure-transport", "--defragmentation-schedule"] {
        assert!(text.contains(flag), "{text}");
    }
    assert_eq!(verified(&live.store())["restore"]["revision"], 301);
}

/// Without fragmentation, etcd would send the backlog in one response.
#[test]
#[ignore = "slow: etcd fragments a watch backlog of 100 MB, which bounds the memory of the process"]
fn backlog_of_large_values_uses_bounded_memory() {
    /// The limit in kB for a 100 MB backlog, excluding mapped pages of the binary.
    const MOST: u64 = 32 << 10;
    let live = Live::start(Release::V3_5_27);
    live.once("full");
    let value = STANDARD.encode(test_support::workdir::value(1).repeat(700));
    for _ in 0..100 {
        gateway::put(live.url(), "large", value.as_bytes());
    }
    let mut command = live.snapshot(&["--once", "delta"]);
    let mut child = command.stdout(Stdio::null()).spawn().unwrap();
    let status = format!("/proc/{}/status", child.id());
    let mut peak = 0;
    while child.try_wait().unwrap().is_none() {
        let status = fs::read_to_string(&status).unwrap_or_default();
        let held = status.lines().find_map(|it| it.strip_prefix("RssAnon:"));
        let held = held.and_then(|it| it.trim().strip_suffix(" kB")?.parse().ok());
        peak = peak.max(held.unwrap_or(0));
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(child.wait().unwrap().success());
    assert!((1..MOST).contains(&peak), "{peak} kB");
    assert_eq!(verified(&live.store())["restore"]["revision"], 401);
}

#[test]
fn a_user_of_etcd_is_logged_in() {
    let live = Live::start(Release::V3_5_27);
    failures::enable_auth(live.url());
    for kind in ["full", "delta"] {
        let flags = ["--once", kind, "--etcd-snapshot-timeout=2s"];
        let output = live.snapshot(&flags).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_eq!(stdout(&output), "");
        for (word, flags, code) in [("wrong", &flags[..], 1), ("secret", &flags[..2], 0)] {
            let mut command = live.snapshot(&[flags, &["--etcd-username=root"]].concat());
            let output = command.env("ETCD_PASSWORD", word).output().unwrap();
            assert_eq!(
                output.status.code(),
                Some(code),
                "{kind} {word}: {output:?}"
            );
        }
    }
    assert_eq!(
        verified(&live.store())["snapshots"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
}

#[test]
fn snapshot_failure_is_reported_in_one_line() {
    let live = Live::start(Release::V3_5_27);
    let store = live.workdir.text("store");
    for (more, expected) in [
        (&["--schedule=x"][..], "--schedule"),
        (
            &["--garbage-collection-policy=LimitBased", "--max-backups=0"],
            "--max-backups",
        ),
        (&["--cacert=/nonexistent"], "--cacert /nonexistent"),
    ] {
        refused(live.snapshot(&["--once=full"]).args(more), expected);
    }
    for misuse in [
        &["--final"][..],
        &["--once=all"],
        &["--once=full", "--etcd-username=root"],
        &["--once=full", "--endpoints=nonsense"],
        &["--once=full", "--compression-policy=zip"],
    ] {
        misused(&[&["snapshot", store.as_str()], misuse].concat());
    }

    // An unreachable etcd and a store that cannot be created.
    let port = test_support::etcd::free_ports(1)[0];
    let nobody = format!("http://127.0.0.1:{port}");
    fs::write(live.workdir.path("file"), "").unwrap();
    let file = live.workdir.text("file");
    let blocked = format!("cannot create the directory {file}/v2 (");
    for (kind, url, store, expected) in [
        ("full", nobody.as_str(), &store, "cannot connect"),
        ("delta", nobody.as_str(), &store, "cannot connect"),
        ("full", live.url(), &file, blocked.as_str()),
        ("delta", live.url(), &file, blocked.as_str()),
    ] {
        let began = Instant::now();
        let mut command = druid(&["snapshot", store, "--endpoints", url, "--once", kind]);
        command.args((url == nobody).then_some("--etcd-snapshot-timeout=2s"));
        refused(&mut command, expected);
        assert!(began.elapsed() < Duration::from_secs(6));
    }
    assert_eq!(files(&live.store()).len(), 0);
}
