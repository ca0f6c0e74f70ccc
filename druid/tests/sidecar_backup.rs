//! Backup and restore through `druid server`, with `druid start-etcd` and real etcd.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use druid_backup_core::timeline::REVISION_BUMP;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use test_support::etcd::Release::{V3_4_34, V3_5_27};
use test_support::sidecar::backed::{
    ask, await_based, delete, everything, is_covered, kill_all, names, put, terminate_server,
    with_store,
};
use test_support::sidecar::{Pod, Pods};
use test_support::wait::until;

fn sha256(bytes: &[u8]) -> String {
    let digest = Sha256::digest(bytes);
    let mut text = String::new();
    for byte in digest {
        write!(text, "{byte:02x}").unwrap();
    }
    text
}

fn moved_aside(member: &Pod) -> Vec<PathBuf> {
    let entries = fs::read_dir(member.home.join("data")).unwrap();
    let paths = entries.map(|it| it.unwrap().path());
    let aside = |it: &PathBuf| it.to_string_lossy().contains(".before-");
    paths.filter(aside).collect()
}

#[test]
fn backup_is_restored_after_the_volume_is_lost() {
    for release in [V3_4_34, V3_5_27] {
        let mut pods = with_store(release, &[]);
        let member = &mut pods.members[0];
        member.start();
        member.await_ready();
        await_based(member);
        for i in 0..20 {
            put(member, &format!("before-{i}"), "x");
        }
        let full = ask(member, "/snapshot/full");
        assert_eq!(
            (&full["kind"], &full["startRevision"]),
            (&json!("Full"), &json!(0))
        );
        for i in 0..20 {
            put(member, &format!("after-{i}"), &"y".repeat(1000));
        }
        let last = delete(member, "before-3");
        let delta = ask(member, "/snapshot/delta");
        assert_eq!(delta["kind"], "Incr");
        assert_eq!(delta["lastRevision"], last);
        let start = full["lastRevision"].as_i64().unwrap() + 1;
        assert_eq!(delta["startRevision"], start);
        assert_eq!(
            ask(member, "/snapshot/delta"),
            Value::Null,
            "nothing happened"
        );
        let expected = everything(member);
        assert_eq!(expected.len(), 39);

        kill_all(member);
        fs::remove_dir_all(member.data_dir()).unwrap();
        let began = Instant::now();
        member.start();
        member.await_ready();
        println!(
            "{release:?}: ready {:?} after a start without data",
            began.elapsed()
        );
        assert_eq!(everything(member), expected);
        assert!(
            member
                .log("server")
                .contains("restored from the backup store")
        );
        // New snapshots continue the full snapshot of the restore.
        let next = put(member, "more", "z");
        assert_eq!(next, last + REVISION_BUMP + 1);
        until("it leads", || member.leads());
        // A new leader may have stored the delta before the request.
        ask(member, "/snapshot/delta");
        let delta = &ask(member, "/snapshot/latest")["deltaSnapshots"][0];
        assert_eq!(
            (&delta["startRevision"], &delta["lastRevision"]),
            (&json!(next), &json!(next))
        );
    }
}

#[test]
fn answers_have_the_fields_of_etcd_backup_restore() {
    let mut pods = with_store(V3_5_27, &[]);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    await_based(member);
    put(member, "a", "b");
    let last = put(member, "a", "c");
    let delta = ask(member, "/snapshot/delta");
    let name = delta["snapName"].as_str().unwrap().to_owned();
    assert!(names(member).contains(&name), "{name}");
    let prefix = format!("{}/", member.store.display());
    let created = delta["createdOn"].as_str().unwrap();
    assert!(
        created.starts_with("20") && created.ends_with('Z'),
        "{created}"
    );
    let stored = fs::read(member.store.join(&name)).unwrap();
    let expected = json!({
        "createdOn": created,
        "immutabilityExpriyTime": "0001-01-01T00:00:00Z",
        "versionID": null,
        "kind": "Incr",
        "snapDir": "",
        "snapName": name,
        "prefix": prefix,
        "compressionSuffix": ".gz",
        "startRevision": last - 1,
        "lastRevision": last,
        "isChunk": false,
        "isFinal": false,
        // Only druid reports these fields.
        "sizeBytes": stored.len(),
        "sha256": sha256(&stored),
    });
    assert_eq!(delta, expected);
    let mode = |path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(member.store.join(&name)), 0o600);
    assert_eq!(mode(member.home.join("temp/deltas")), 0o700);

    let latest = ask(member, "/snapshot/latest");
    assert_eq!(latest["deltaSnapshots"], json!([delta]));
    assert_eq!(latest["fullSnapshot"]["kind"], "Full");
    let last_full = ask(member, "/snapshot/full?final=true");
    assert_eq!(last_full["isFinal"], true);
    assert!(
        last_full["snapName"]
            .as_str()
            .unwrap()
            .ends_with(".gz.final")
    );
    let latest = ask(member, "/snapshot/latest");
    assert_eq!(
        latest,
        json!({"fullSnapshot": last_full, "deltaSnapshots": null})
    );

    let metrics = member.ask("/metrics").body;
    for line in [
        format!("etcdbr_snapshot_latest_revision{{kind=\"Full\"}} {last}\n"),
        format!("etcdbr_snapshot_latest_revision{{kind=\"Incr\"}} {last}\n"),
        "etcdbr_snapstore_latest_deltas_total 0\n".to_owned(),
        "etcdbr_snapshot_duration_seconds_count{kind=\"Incr\",succeeded=\"true\"} 1\n".to_owned(),
        "etcdbr_snapshot_duration_seconds_count{kind=\"Full\",succeeded=\"true\"} 2\n".to_owned(),
        "druid_backup_healthy 1\n".to_owned(),
    ] {
        assert!(metrics.contains(&line), "{line}{metrics}");
    }
    let health = ask(member, "/backup/healthz");
    assert_eq!(health["healthy"], true, "{health}");
}

#[test]
fn graceful_shutdown_uploads_pending_revisions() {
    let mut pods = with_store(V3_5_27, &[]);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    await_based(member);
    for i in 0..50 {
        put(member, &format!("k-{i}"), "v");
    }
    let last = put(member, "last", "v");
    let took = terminate_server(member);
    assert!(is_covered(member, last), "{last}: {:?}", names(member));
    println!("the end took {took:?}");
    let expected = everything(member);
    kill_all(member);
    fs::remove_dir_all(member.data_dir()).unwrap();
    member.start();
    member.await_ready();
    assert_eq!(everything(member), expected);
}

#[test]
fn shutdown_together_with_etcd_uploads_pending_revisions() {
    let mut pods = with_store(V3_5_27, &[]);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    await_based(member);
    put(member, "a", "1");
    let last = put(member, "a", "2");
    // Events already received from the watch survive the loss of etcd.
    std::thread::sleep(Duration::from_millis(500));
    member.signal_etcd(Signal::SIGTERM);
    let took = terminate_server(member);
    assert!(took < Duration::from_secs(20), "{took:?}");
    member.etcd_ended();
    assert!(is_covered(member, last), "{last}: {:?}", names(member));
}

#[test]
fn damaged_data_is_moved_aside_and_restored() {
    let mut pods = with_store(V3_5_27, &[]);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    await_based(member);
    put(member, "a", "1");
    ask(member, "/snapshot/delta");
    let expected = everything(member);
    kill_all(member);
    let database = member.data_dir().join("member/snap/db");
    let mut damaged = fs::read(&database).unwrap();
    damaged[..16384].fill(0xff);
    fs::write(&database, &damaged).unwrap();
    member.start();
    member.await_ready();
    assert_eq!(everything(member), expected);
    let aside = moved_aside(member);
    assert_eq!(aside.len(), 1);
    let kept = fs::read(aside[0].join("member/snap/db")).unwrap();
    assert!(kept == damaged, "what was there is kept as it was");

    let old_data = |flags: &[&str]| {
        let mut druid = std::process::Command::new(env!("CARGO_BIN_EXE_druid"));
        druid
            .args(["old-data", "--data-dir"])
            .arg(member.data_dir());
        druid.args(flags).output().unwrap()
    };
    let listed = String::from_utf8(old_data(&[]).stdout).unwrap();
    let name = listed.split(' ').next().unwrap();
    let live = name.split_once(".before-").unwrap().0;
    assert!(!old_data(&["--delete", name, live]).status.success());
    assert_eq!(moved_aside(member), aside);
    assert!(old_data(&["--delete", name]).status.success());
    assert!(moved_aside(member).is_empty() && database.exists());
}

#[test]
fn an_empty_listing_deletes_nothing() {
    let mut pods = with_store(V3_5_27, &[]);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    await_based(member);
    put(member, "a", "1");
    let expected = everything(member);
    kill_all(member);
    // Intact data and a missing store: the data is kept.
    let elsewhere = member.home.join("elsewhere");
    fs::rename(member.home.join("bkp"), &elsewhere).unwrap();
    member.start();
    member.await_ready();
    assert_eq!(everything(member), expected);
    assert!(moved_aside(member).is_empty());
    await_based(member);
    kill_all(member);
    // Corrupt data and an empty store: the data is unchanged, and etcd does not start.
    fs::remove_dir_all(member.home.join("bkp")).unwrap();
    let database = member.data_dir().join("member/snap/db");
    let mut damaged = fs::read(&database).unwrap();
    damaged[..16384].fill(0xff);
    fs::write(&database, &damaged).unwrap();
    member.start_server();
    assert_eq!(member.initialise("full"), "Failed");
    assert!(fs::read(&database).unwrap() == damaged);
    assert!(moved_aside(member).is_empty());
    // Once the store is available, the data is restored.
    fs::rename(&elsewhere, member.home.join("bkp")).unwrap();
    assert_eq!(member.initialise("full"), "Successful");
    assert_eq!(moved_aside(member).len(), 1);
}

#[test]
fn invalid_flags_are_rejected_with_a_remedy() {
    for (extra, says) in [
        (
            &["--storage-provider=Local", "--schedule=x"][..],
            "--schedule",
        ),
        (&["--etcd-username=root"], "--etcd-password"),
        (
            &["--garbage-collection-policy=LimitBased", "--max-backups=0"],
            "--max-backups",
        ),
        (&["--store-prefix=a/../b"], ".."),
    ] {
        let mut pods = with_store(V3_5_27, &[]);
        let member = &mut pods.members[0];
        let flag = |it: &str| it.split('=').next().unwrap().to_owned();
        let given: Vec<String> = extra.iter().map(|it| flag(it)).collect();
        member.server_args.retain(|it| !given.contains(&flag(it)));
        member
            .server_args
            .extend(extra.iter().map(|it| (*it).to_owned()));
        member.start_server();
        let mut server = member.server.take().unwrap();
        let mut status = None;
        until("it has ended", || {
            status = server.try_wait().unwrap();
            status.is_some()
        });
        assert_eq!(status.unwrap().code(), Some(1));
        let log = member.log("server");
        assert!(log.contains(says), "{says}: {log}");
    }
}

/// Waits for a leader and returns its index.
fn leader(pods: &Pods) -> usize {
    let mut found = None;
    until("one leads", || {
        found = pods.members.iter().position(Pod::leads);
        found.is_some()
    });
    found.unwrap()
}

#[test]
fn new_leader_continues_the_snapshots() {
    let mut pods = Pods::new(V3_5_27, 3);
    pods.mounted["enable-grpc-gateway"] = json!(true);
    pods.write_mounted();
    let shared = pods.dir.path().join("bkp").display().to_string();
    for member in &mut pods.members {
        member.server_args = vec![
            "--storage-provider=Local".to_owned(),
            format!("--store-container={shared}"),
            "--store-prefix=etcd-main".to_owned(),
            format!("--snapstore-temp-directory={}/temp", member.home.display()),
            "--delta-snapshot-period=1h".to_owned(),
        ];
    }
    pods.members.iter_mut().for_each(Pod::start);
    pods.members.iter().for_each(Pod::await_ready);
    let first = leader(&pods);
    let follower = (first + 1) % 3;
    until("there is a full snapshot", || {
        ask(&pods.members[first], "/snapshot/latest")["fullSnapshot"].is_object()
    });
    let last = put(&pods.members[follower], "a", "1");
    let delta = ask(&pods.members[first], "/snapshot/delta");
    assert_eq!(delta["lastRevision"], last);
    // These sidecars share a host and use different ports, so forwarding fails with an error.
    assert_eq!(pods.members[follower].ask("/snapshot/delta").status, 405);

    pods.members[first].kill();
    let next = leader(&pods);
    assert_ne!(next, first);
    let last = put(&pods.members[next], "a", "2");
    // Null if the new leader's first snapshot already covers the write.
    ask(&pods.members[next], "/snapshot/delta");
    let latest = ask(&pods.members[next], "/snapshot/latest");
    let deltas = latest["deltaSnapshots"].as_array().unwrap();
    assert_eq!(deltas.last().unwrap()["lastRevision"], last, "{latest}");
    for pair in deltas.windows(2) {
        let ends = pair[0]["lastRevision"].as_i64().unwrap();
        assert_eq!(pair[1]["startRevision"], ends + 1, "{latest}");
    }
}

#[test]
fn verification_reads_the_entire_snapshot() {
    let mut pods = with_store(V3_5_27, &[]);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    await_based(member);
    let last = put(member, "a", "b");
    let taken = ask(member, "/snapshot/full");
    let name = taken["snapName"].as_str().unwrap();
    let path = member.store.join(name);
    let stored = fs::read(&path).unwrap();
    let asked = format!("/snapshot/verify?name={name}");
    let expected = json!({
        "name": name,
        "lastRevision": last,
        "sizeBytes": stored.len(),
        "sha256": sha256(&stored),
    });
    assert_eq!(ask(member, &asked), expected);
    let mut flipped = stored.clone();
    // Corrupt the gzip checksum. Flipping another bit could yield an equivalent encoding.
    flipped[stored.len() - 6] ^= 1;
    fs::write(&path, flipped).unwrap();
    let reply = member.ask(&asked);
    assert_eq!(reply.status, 500, "{}", reply.body);
    assert!(reply.body.contains(name), "{}", reply.body);
    let reply = member.ask("/snapshot/verify?name=Full-00000000-00000001-1.gz");
    assert_eq!(reply.status, 500);
    assert!(
        reply.body.contains("does not exist in the backup store"),
        "{}",
        reply.body
    );
    assert_eq!(member.ask("/snapshot/verify").status, 400);
}

mod timing {
    use super::*;

    #[test]
    fn period_and_size_limit_trigger_delta_snapshots() {
        let mut pods = with_store(V3_4_34, &["--delta-snapshot-memory-limit=4096"]);
        let member = &mut pods.members[0];
        member
            .server_args
            .retain(|it| !it.starts_with("--delta-snapshot-period"));
        member
            .server_args
            .push("--delta-snapshot-period=2s".to_owned());
        member.start();
        member.await_ready();
        await_based(member);
        let last = put(member, "a", "1");
        let period =
            test_support::sidecar::time("the period has passed", || is_covered(member, last));
        let last = put(member, "b", &"x".repeat(8000));
        let limit =
            test_support::sidecar::time("the limit was reached", || is_covered(member, last));
        println!("after {period:?} by the period, after {limit:?} by the limit");
        assert!(period < Duration::from_secs(5) && limit < Duration::from_millis(1500));
    }
}

#[test]
fn lost_newest_delta_of_an_idle_cluster_is_replaced() {
    let mut pods = with_store(V3_5_27, &["--delta-snapshot-period=1s"]);
    let member = &mut pods.members[0];
    member.start();
    await_based(member);
    let last = put(member, "key", "acknowledged");
    until("the write is backed up", || is_covered(member, last));

    for delta in names(member).iter().filter(|it| it.starts_with("Incr-")) {
        fs::remove_file(member.store.join(delta)).unwrap();
    }

    let replacement = format!("Full-00000000-{last:08}-");
    until("a full snapshot has the write", || {
        names(member).iter().any(|it| it.starts_with(&replacement))
    });
}
