//! End-to-end tests of encrypted backups, with a real etcd and Debian's `age`.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::read::MultiGzDecoder;
use scenarios::rehearsal::rehearse;
use serde_json::Value;
use test_support::docs::{example, run_in};
use test_support::etcd::{Release, free_ports};
use test_support::snapshotter::{Live, assert_same, restored_by, without_hourly_snapshots};
use test_support::wait::until;
use test_support::workdir::{druid, files, json, refused, stderr, stdout, succeed};
use testbed::debian::{self, NoProgram};

const RELEASE: Release = Release::V3_4_34;

/// Installs age if necessary, or skips the test.
pub(crate) fn has_age() -> bool {
    match debian::need("command -v age-keygen", "age") {
        Ok(()) => true,
        Err(why @ NoProgram::Install { .. }) => panic!("{why}"),
        Err(why) => {
            test_support::skip(why);
            false
        }
    }
}

/// Returns whether any file under `root` contains `text`, as stored or decompressed.
pub(crate) fn reveals(root: &Path, text: &[u8]) -> bool {
    files(root).into_values().any(|stored| {
        let mut decompressed = Vec::new();
        // Most files are not gzip.
        let _ = MultiGzDecoder::new(&stored[..]).read_to_end(&mut decompressed);
        let mut windows = stored
            .windows(text.len())
            .chain(decompressed.windows(text.len()));
        windows.any(|it| it == text)
    })
}

/// A member and a store, with the key files `key.txt`, `recovery.txt` and `wrong.txt`.
struct Fixture(Live);

impl Fixture {
    fn new() -> Option<Self> {
        let fixture = has_age().then(|| Self(Live::start(RELEASE)))?;
        fixture.shell("for key in key recovery wrong; do age-keygen -o $key.txt; done");
        Some(fixture)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.workdir.path(name)
    }

    fn shell(&self, commands: &str) -> String {
        run_in(&self.path(""), commands, 0)
    }

    fn public(&self, key: &str) -> String {
        self.shell(&format!("age-keygen -y {key}"))
            .trim()
            .to_owned()
    }

    fn druid(&self, line: &str) -> Command {
        let mut command = druid(&line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(self.path(""));
        command
    }

    fn snapshot(&self, flags: &str) -> Command {
        let line = format!("snapshot store --endpoints {} {flags}", self.0.url());
        without_hourly_snapshots(self.druid(&line))
    }

    /// Writes to etcd and takes a snapshot. Returns the path of the object, and its revision.
    fn back_up(&self, kind: &str, flags: &str) -> (String, i64) {
        let revision = self.0.write(3);
        let output = succeed(&mut self.snapshot(&format!("--once {kind} {flags}")));
        (format!("store/{}", stdout(&output).trim()), revision)
    }

    fn report(&self, line: &str) -> Value {
        json(&succeed(&mut self.druid(&format!("{line} -o json"))))
    }

    fn assert_restores(&self, arguments: &str, revision: i64) {
        let restored = restored_by(self.druid(&format!("restore {arguments}")), RELEASE);
        assert_same(&self.0.etcd, &restored, revision);
    }

    fn assert_not_restored(&self, flags: &str, expected: &str) {
        let restore = self
            .druid(&format!("restore store --data-dir volume/data {flags}"))
            .output();
        let output = restore.unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(stderr(&output).contains(expected), "{output:?}");
        assert!(!stderr(&output).contains("AGE-SECRET-KEY"), "{output:?}");
        assert!(!self.path("volume/data/member").exists());
    }

    fn full_snapshots(&self) -> usize {
        let names = files(&self.0.store()).into_keys();
        names
            .filter(|it| it.to_str().unwrap().starts_with("v2/Full-"))
            .count()
    }
}

const KEY: &str = "--encryption-key key.txt";

/// Inspects, verifies and restores the store with the commands of the guide.
fn run_guide_examples(it: &Fixture) {
    let store = [("s3://my-bucket/production", "store")];
    let listed = it.shell(&example("guides/encryption.md", "druid inspect", &store));
    assert!(listed.contains(&it.public("recovery.txt")), "{listed}");
    it.shell(&example("guides/encryption.md", "druid verify", &store));
    it.shell(&example(
        "guides/encryption.md",
        "--encryption-key recovery.txt",
        &store,
    ));
}

#[test]
fn age_decrypts_every_object_and_every_command_takes_the_key() {
    let Some(it) = Fixture::new() else { return };
    let writing = format!("{KEY} --encryption-recipient {}", it.public("recovery.txt"));
    let marker = "a-key-that-must-stay-secret";
    test_support::etcd_gateway::put(it.0.url(), marker, marker.as_bytes());
    let (full, first) = it.back_up("full", &writing);
    let (delta, last) = it.back_up("delta", &writing);
    assert!(delta.contains("/Incr-"), "{delta}");
    assert!(!reveals(&it.0.store(), marker.as_bytes()));

    for key in ["key.txt", "recovery.txt"] {
        let instead = [("key.txt", key), ("OBJECT", full.as_str())];
        let decrypt = example("reference/encryption.md", "age --decrypt", &instead);
        it.shell(&decrypt);
        assert_eq!(
            it.report("verify snapshot.db")["restore"]["revision"],
            first
        );
        let events = it.shell(&format!("age -d -i {key} {delta} | gunzip | head -c -32"));
        assert_eq!(
            serde_json::from_str::<Vec<Value>>(&events).unwrap().len(),
            3
        );
    }
    it.shell(&format!(
        "mkdir plain; age -d -i key.txt {full} > plain/full.gz"
    ));
    assert!(reveals(&it.path("plain"), marker.as_bytes()));

    run_guide_examples(&it);
    it.assert_restores(&format!("store {KEY}"), last);
    it.assert_not_restored("--encryption-key recovery.txt", "--allow-unauthenticated");
    it.report(&format!("history store {KEY}"));
    let value = it.shell(&format!(
        "druid get store {marker} --encryption-key <(cat key.txt)"
    ));
    assert!(value.contains(marker), "{value}");
    it.report(&format!(
        "restore store --data-dir earlier --to-revision {} {KEY}",
        first + 1
    ));

    let compacted = it.report(&format!("compact store {writing}"));
    let compacted = format!("store/{}", compacted["object"].as_str().unwrap());
    let single = it.report(&format!("verify {compacted} {KEY}"));
    assert_eq!(single["restore"]["revision"], last);
    refused(
        &mut it.druid(&format!("verify {compacted}")),
        &it.public("key.txt"),
    );
    for (target, flags) in [("verified", KEY), ("unverified", "")] {
        let copy = format!(
            "copy --storage-provider=Local --source-store-container={} --store-container={} {flags}",
            it.0.store().display(),
            it.path(target).display()
        );
        assert_eq!(it.report(&copy)["warning"].is_null(), !flags.is_empty());
        assert!(files(&it.path(target).join("v2")) == files(&it.path("store/v2")));
    }
    assert!(!reveals(&it.0.store(), marker.as_bytes()));

    let pipe = format!(
        "druid snapshot --once full - --endpoints {} {KEY}",
        it.0.url()
    );
    it.shell(&format!(
        "{pipe} > piped; druid verify - {KEY} < piped; age -d -i key.txt piped | druid verify -"
    ));
}

#[test]
fn enabling_starts_with_a_full_snapshot_and_plaintext_needs_permission() {
    let Some(it) = Fixture::new() else { return };
    it.back_up("full", "");
    let (_, plain) = it.back_up("delta", "");
    it.assert_not_restored(KEY, "SnapshotUnauthenticated");
    it.assert_restores(&format!("store {KEY} --allow-unauthenticated"), plain);

    let (first, _) = it.back_up("delta", KEY);
    assert!(
        first.contains("/Full-") && first.contains(".age"),
        "{first}"
    );
    let (_, last) = it.back_up("delta", KEY);
    it.assert_restores(&format!("store {KEY}"), last);
    assert_eq!(
        it.report("inspect store")["timelines"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    let earlier = format!("--to-revision {plain} {KEY}");
    it.assert_not_restored(&earlier, "SnapshotUnauthenticated");
    it.report(&format!(
        "restore store --data-dir old {earlier} --allow-unauthenticated"
    ));

    // Deleting the encrypted snapshots must not make the older plaintext acceptable.
    it.shell("rm store/v2/*.age");
    it.assert_not_restored(&format!("{KEY} --accept-loss"), "SnapshotUnauthenticated");
}

#[test]
fn bad_key_restores_nothing_older_and_uploads_no_plaintext() {
    let Some(it) = Fixture::new() else { return };
    it.back_up("full", "");
    it.back_up("full", KEY);
    it.shell("cut -c 1-40 key.txt > cut.txt");
    let (before, needed) = (files(&it.0.store()), it.public("key.txt"));
    let ports = free_ports(2);
    for (flags, expected) in [
        ("", needed.as_str()),
        (
            "--encryption-key wrong.txt --allow-unauthenticated",
            &needed,
        ),
        ("--encryption-key cut.txt", "EncryptionKeyInvalid"),
        ("--encryption-key none.txt", "EncryptionKeyInvalid"),
    ] {
        it.assert_not_restored(&format!("{flags} --accept-loss"), expected);
        refused(&mut it.druid(&format!("verify store {flags}")), expected);
        let compaction = it
            .druid(&format!("compact store {flags}"))
            .output()
            .unwrap();
        assert!(stderr(&compaction).contains(expected), "{compaction:?}");
        if !flags.contains("wrong.txt") {
            refused(&mut it.snapshot(&format!("--once full {flags}")), expected);
        }
        let initialize = format!(
            "initialize --storage-provider=Local --store-container={} --data-dir=volume/data --accept-empty-store \
             --endpoints=http://127.0.0.1:{} --initial-cluster=default=http://127.0.0.1:{peer} \
             --initial-advertise-peer-urls=http://127.0.0.1:{peer} {flags}",
            it.0.store().display(),
            ports[0],
            peer = ports[1]
        );
        let output = it
            .druid(&initialize)
            .env_remove("POD_NAME")
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(stderr(&output).contains(expected), "{output:?}");
        assert!(!it.path("volume/data/member").exists());
    }
    let output = it.snapshot("--once delta").output().unwrap();
    assert!(stderr(&output).contains("EncryptionRequired"), "{output:?}");
    assert!(files(&it.0.store()) == before);
}

#[test]
fn swapped_and_forged_objects_are_corrupt() {
    let Some(it) = Fixture::new() else { return };
    let (older, _) = it.back_up("full", KEY);
    let (delta, _) = it.back_up("delta", KEY);
    let assert_corrupt = |expected: &str| {
        let output = it.druid(&format!("verify store {KEY}")).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(stdout(&output).contains(expected), "{output:?}");
        it.assert_not_restored(KEY, expected);
    };
    let recipient = it.public("key.txt");
    it.shell(&format!(
        "mv {delta} genuine; age -d -i key.txt genuine | age -r {recipient} > {delta}"
    ));
    assert_corrupt("may be forged");

    // The content is valid under this name too; only the time differs.
    let (stem, _) = older.rsplit_once('-').unwrap();
    it.shell(&format!("mv genuine {delta}; mv {older} {stem}-1.age"));
    assert_corrupt("renamed or swapped");
}

#[test]
fn rotation_takes_a_full_snapshot_and_snapshots_without_a_key_are_not_collected() {
    let Some(it) = Fixture::new() else { return };
    let (foreign, _) = it.back_up("full", "--encryption-key wrong.txt");
    it.shell("mkdir keys; cp key.txt keys");
    let keys = format!("--encryption-key={}", it.path("keys").display());
    let periods = [
        "--delta-snapshot-period=1s",
        "--garbage-collection-period=2s",
    ];
    let retention = ["--garbage-collection-policy=LimitBased", "--max-backups=1"];
    it.0.write(3);
    let running = it.0.running(&[&periods[..], &retention, &[&keys]].concat());
    until("a full snapshot has the configured key", || {
        it.full_snapshots() == 2
    });

    it.shell("cp key.txt keys/old.txt; age-keygen -o keys/.new; cp keys/.new new.txt; mv keys/.new keys/key.txt");
    let expected = ["wrong.txt", "new.txt"].map(|key| serde_json::json!([it.public(key)]));
    let recipients = || -> Vec<Value> {
        let report = it.report("inspect store");
        let groups = report["keys"].as_array().unwrap().iter();
        groups.map(|group| group["recipients"].clone()).collect()
    };
    // Without a write, the snapshot can only be a full one.
    until("a snapshot has the new key", || {
        recipients().contains(&expected[1])
    });
    it.back_up("full", &keys);
    until("the snapshots of the retired key are collected", || {
        recipients() == expected
    });
    running.stop();
    assert!(it.path(&foreign).exists());
    let (_, last) = it.back_up("delta", &keys);
    it.assert_restores("store --encryption-key new.txt", last);
    fs::remove_file(it.path("keys/old.txt")).unwrap();
    let groups = it.report(&format!("inspect store {keys}"))["keys"].take();
    assert_eq!(
        [&groups[0]["available"], &groups[1]["available"]],
        [false, true]
    );
}

#[test]
#[ignore = "slow: the rehearsal decrypts a backup, and etcd starts and upgrades on the result"]
fn rehearsal_starts_from_an_encrypted_store() {
    let Some(it) = Fixture::new() else { return };
    let (_, revision) = it.back_up("full", KEY);
    let [store, key] = ["store", "key.txt"].map(|name| it.0.workdir.text(name));
    let source = ["--from-store", &store, "--encryption-key", &key];
    let run = rehearse(&[&source[..], &["--members", "1", "--stop-after", "upgrade"]].concat());
    assert_eq!(run.code, 0, "{}", run.text);
    assert_eq!(run.report().source.unwrap().revision, revision);
}

#[test]
fn single_commands_keep_the_recipients_and_verify_continues_past_a_lost_key() {
    let Some(it) = Fixture::new() else { return };
    let (key, recovery) = ("--encryption-key key.txt", it.public("recovery.txt"));
    it.back_up("full", "--encryption-key wrong.txt");
    it.back_up("full", &format!("{key} --encryption-recipient {recovery}"));
    let (delta, revision) = it.back_up("delta", key);
    succeed(&mut it.druid(&format!("compact store {key}")));
    let restored = it.report("restore store --encryption-key recovery.txt --allow-unauthenticated");
    assert_eq!(
        [&restored["restored_revision"], &restored["deltas"]],
        [revision, 0]
    );

    let verify = || {
        it.druid(&format!("verify store {key}"))
            .output()
            .unwrap()
            .status
            .code()
    };
    assert_eq!(verify(), Some(1));
    it.shell(&format!("truncate -s -5 {delta}"));
    assert_eq!(verify(), Some(2));
}

#[test]
fn full_snapshots_authenticate_their_timeline_record() {
    let Some(it) = Fixture::new() else { return };
    let key = "--encryption-key key.txt";
    it.back_up("full", key);
    it.shell("cp store/timelines/1.from-1.json store/timelines/2.from-1.json");
    it.assert_not_restored(
        key,
        "claims a snapshot that was written for another timeline",
    );

    it.back_up("full", key);
    it.shell("sed -i s/Initial/Unrelated/ store/timelines/2.from-1.json");
    let warnings = it.report(&format!("inspect store {key}"))["warnings"].to_string();
    assert!(
        warnings.contains("record of timeline 2 is corrupt"),
        "{warnings}"
    );

    it.shell("rm store/timelines/2.from-1.json");
    let (_, revision) = it.back_up("delta", key);
    let report = it.report(&format!("inspect store {key}"));
    assert_eq!(report["restore"]["timeline"], "2");
    assert!(
        report["warnings"]
            .to_string()
            .contains("record of timeline 2 is missing"),
        "{report}"
    );
    it.assert_restores(&format!("store {key}"), revision);
}

#[test]
fn copy_without_the_key_deletes_no_conflicting_snapshot() {
    let (Some(source), Some(destination)) = (Fixture::new(), Fixture::new()) else {
        return;
    };
    let (_, revision) = source.back_up("full", "--encryption-key key.txt");
    destination.0.write(10);
    destination.back_up("full", "");
    let (from, to) = (source.0.store(), destination.0.store());
    let copy = format!(
        "copy --source-storage-provider=Local --source-store-container={} --storage-provider=Local \
         --store-container={} --accept-loss",
        from.display(),
        to.display()
    );
    let before = files(&to);
    let output = source.druid(&copy).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(stderr(&output).contains("--encryption-key"), "{output:?}");
    assert!(files(&to) == before);

    succeed(&mut source.druid(&format!("{copy} --encryption-key key.txt")));
    source.assert_restores(
        &format!("{} --encryption-key key.txt", to.display()),
        revision,
    );
}
