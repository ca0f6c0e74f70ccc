//! Crash safety: sends `SIGKILL` at every step of each command that modifies a store or a data directory. Both must
//! stay intact, and rerunning the command must complete the work. A step is a system call that modifies a file; see
//! `ptrace`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use test_support::etcd::Release;
use test_support::ptrace::{Call, Continuation, Step, Traced, assert_synced, each_step, trace};
use test_support::snapshotter::Live;
use test_support::wait::until;
use test_support::workdir::{Workdir, druid, files, json, large, run, succeed, tree};

/// Returns a store's objects by name, without incomplete uploads.
type Objects = BTreeMap<PathBuf, Vec<u8>>;

fn is_upload(path: &Path) -> bool {
    let name = path.file_name().unwrap().to_str().unwrap();
    name.starts_with(".upload~")
}

/// Returns whether an object is the record of a timeline.
fn is_record(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "json")
}

fn objects(store: &Path) -> Objects {
    let mut objects = files(store);
    // The copy manifest is not a snapshot.
    objects.retain(|path, _| !is_upload(path) && !path.starts_with("copied"));
    objects
}

fn uploads(store: &Path) -> Vec<PathBuf> {
    let paths = files(store).into_keys().filter(|it| is_upload(it));
    paths.map(|it| store.join(it)).collect()
}

/// Resets a store to its earlier content.
fn put_back(store: &Path, objects: &Objects) {
    if store.exists() {
        fs::remove_dir_all(store).unwrap();
    }
    for (name, bytes) in objects {
        let path = store.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
}

/// Asserts that no object was lost and all objects are intact. Returns the new objects.
fn assert_whole(store: &Path, before: &Objects, revision: i64, after: &str) -> BTreeSet<PathBuf> {
    let mut there = objects(store);
    for (name, bytes) in before {
        let found = there.remove(name);
        assert!(
            found.as_ref() == Some(bytes),
            "{} after {after}",
            name.display()
        );
    }
    let store = store.to_str().unwrap();
    let verified = run(&["verify", store, "--output=json"]);
    assert_eq!(verified.status.code(), Some(0), "{after}: {verified:?}");
    let found = json(&verified);
    assert_eq!(found["restore"]["revision"], revision, "{after}: {found}");
    let listed = found["snapshots"].as_array().unwrap().len();
    let parts = usize::try_from(found["parts"].as_u64().unwrap()).unwrap();
    let all = before
        .keys()
        .chain(there.keys())
        .filter(|it| !is_record(it))
        .count();
    assert_eq!(listed + parts, all, "{after}: {found}");
    there.into_keys().collect()
}

/// Backdates the files that a killed process left behind.
fn age(uploads: &[PathBuf]) {
    for path in uploads {
        let file = File::options().write(true).open(path).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }
}

fn last(traced: &Traced) -> String {
    let way = if traced.killed { "killed at" } else { "ended" };
    format!("{way} {:?}", traced.steps.last())
}

fn count(steps: &[Step], call: Call) -> usize {
    steps.iter().filter(|it| it.call == call).count()
}

/// These tests compare the files of several restores. The default index depends on the clock, and the default bump on the
/// replaced data.
const FIXED_INDEX: &str = "--raft-index=1000";
const FIXED_BUMP: &str = "--bump-revision=1000";

#[test]
fn restore_leaves_the_old_or_the_new_directory_intact() {
    let workdir = Workdir::genuine();
    let (volume, data, kept) = (
        workdir.path("volume"),
        workdir.path("volume/data"),
        workdir.path("kept"),
    );
    succeed(&mut workdir.restore_command(&[FIXED_INDEX, FIXED_BUMP]));
    let old = tree(&data);
    fs::rename(&data, &kept).unwrap();
    put_back(&workdir.path("store"), &Objects::new());
    fs::create_dir_all(workdir.path("store/v2")).unwrap();
    large(&workdir, 900);
    succeed(&mut workdir.restore_command(&[FIXED_INDEX, FIXED_BUMP]));
    let new = tree(&data);
    assert!(old != new && new.len() == 3);

    for with_old in [true, false] {
        let before = if with_old { &old } else { &BTreeMap::new() };
        let mut seen = BTreeSet::new();
        let steps = each_step(|question| {
            fs::remove_dir_all(&volume).unwrap();
            fs::create_dir(&volume).unwrap();
            if with_old {
                let copy = Command::new("cp").arg("-a").args([&kept, &data]).status();
                assert!(copy.unwrap().success());
            }
            let traced = trace(
                &workdir.restore_command(&[FIXED_INDEX, FIXED_BUMP]),
                &volume,
                question,
            );
            let found = tree(&data);
            assert!(found == *before || found == new, "{}", last(&traced));
            seen.insert(found == new);
            succeed(&mut workdir.restore_command(&[FIXED_INDEX, FIXED_BUMP]));
            assert!(tree(&data) == new, "{}", last(&traced));
            let names = workdir.volume();
            let part = names.iter().any(|it| it.contains(".part-"));
            assert!(!part, "{}: {names:?}", last(&traced));
            let aside = names.iter().filter(|it| it.contains(".before-"));
            let of_old = aside.filter(|it| tree(&volume.join(it)) == old).count();
            assert_eq!(of_old, usize::from(with_old), "{}", last(&traced));
            traced
        });
        assert_eq!(seen, BTreeSet::from([false, true]));
        assert!(count(&steps, Call::Write) > 4, "{steps:#?}");
        assert_synced(&steps);
        println!("{} changes", steps.len());
    }
}

/// Kills a restore over older data at every step. Returns which states occurred: `old`, `new`, or `blocked` by a
/// database that etcd cannot open.
fn states_of_killed_restore(wal: &str, prepare: impl Fn(&Path)) -> BTreeSet<&'static str> {
    let workdir = Workdir::genuine();
    let volume = workdir.path("volume");
    let (snap, wal) = (volume.join("data/member/snap"), volume.join(wal));
    // The token determines the member ID in the database and in the WAL.
    let restore = |token| {
        workdir.restore_command(&[
            FIXED_INDEX,
            FIXED_BUMP,
            "--initial-cluster-token",
            token,
            "--wal-dir",
            wal.to_str().unwrap(),
        ])
    };
    let state = || {
        let mut files = tree(&wal);
        files.retain(|path, _| path.iter().count() == 1);
        files.extend(tree(&snap));
        files
    };
    succeed(&mut restore("new"));
    let new = state();
    let mut seen = BTreeSet::new();
    let steps = each_step(|question| {
        fs::remove_dir_all(&volume).unwrap();
        succeed(&mut restore("old"));
        prepare(&volume.join("data"));
        let old = state();
        let traced = trace(&restore("new"), &volume, question);
        seen.insert(match state() {
            found if found == old => "old",
            found if found == new => "new",
            _ => {
                let database = fs::read(snap.join("db")).unwrap();
                assert!(
                    database.starts_with(b"`druid restore`"),
                    "{}",
                    last(&traced)
                );
                "blocked"
            }
        });
        succeed(&mut restore("new"));
        assert!(state() == new, "{}", last(&traced));
        let all = tree(&volume);
        let is_kept = old.values().all(|file| all.values().any(|it| it == file));
        let has_leftover = all.keys().any(|it| it.to_string_lossy().contains(".part-"));
        assert!(is_kept && !has_leftover, "{}", last(&traced));
        traced
    });
    assert_synced(&steps);
    seen
}

/// Another file in the data directory selects the same layout as a parent without write access.
#[test]
#[ignore = "slow: SIGKILL interrupts each system call of a restore that cannot swap the data directory"]
fn restore_within_the_data_directory_leaves_the_old_or_the_new_member() {
    let add_file = |data: &Path| fs::write(data.join("notes"), "").unwrap();
    assert_eq!(
        states_of_killed_restore("data/member/wal", add_file),
        BTreeSet::from(["old", "new"])
    );
}

#[test]
#[ignore = "slow: SIGKILL interrupts each system call of a restore with a separate WAL directory"]
fn restore_never_pairs_a_database_with_the_wrong_wal() {
    assert_eq!(
        states_of_killed_restore("log", |_| ()),
        BTreeSet::from(["old", "blocked", "new"])
    );
}

#[test]
fn compact_leaves_the_store_intact() {
    let workdir = Workdir::new();
    large(&workdir, 700);
    let store = workdir.path("store");
    let before = objects(&store);
    let command = || druid(&["compact", store.to_str().unwrap()]);
    let mut seen = BTreeSet::new();
    let steps = each_step(|question| {
        put_back(&store, &before);
        let traced = trace(&command(), &store, question);
        let new = assert_whole(&store, &before, 1050, &last(&traced));
        seen.insert(new.len());
        finish(&store, &mut command(), &traced);
        let new = assert_whole(&store, &before, 1050, &last(&traced));
        assert!((1..=2).contains(&new.len()), "{new:?}");
        traced
    });
    assert_eq!(seen, BTreeSet::from([0, 1]));
    assert!(count(&steps, Call::Write) > 2, "{steps:#?}");
    assert_synced(&steps);
    println!("{} changes", steps.len());
}

/// Asserts that a rerun completes the work and removes leftovers.
fn finish(store: &Path, command: &mut Command, traced: &Traced) {
    let left = uploads(store);
    assert!(traced.killed || left.is_empty(), "{left:?}");
    age(&left);
    succeed(command);
    assert_eq!(
        uploads(store),
        Vec::<PathBuf>::new(),
        "after {}",
        last(traced)
    );
}

#[test]
fn copy_leaves_both_stores_intact() {
    let workdir = Workdir::genuine();
    large(&workdir, 400);
    let (from, to) = (workdir.path("store"), workdir.path("copy/below"));
    let source = objects(&from);
    assert_eq!(source.len(), 4);
    let command = |at_once: usize| {
        let mut command = copy(&from, &to);
        command.arg(format!("--max-parallel-copy-operations={at_once}"));
        command
    };
    let mut seen = BTreeSet::new();
    for at_once in [1, 2] {
        let steps = each_step(|question| {
            put_back(&workdir.path("copy"), &Objects::new());
            fs::create_dir(workdir.path("copy")).unwrap();
            let traced = trace(&command(at_once), &workdir.path("copy"), question);
            let copied = objects(&to);
            for (name, bytes) in &copied {
                assert!(
                    source[name] == *bytes,
                    "{}, {}",
                    name.display(),
                    last(&traced)
                );
            }
            if !copied.is_empty() {
                let verified = run(&["verify", to.to_str().unwrap()]);
                assert_eq!(verified.status.code(), Some(0), "{}", last(&traced));
            }
            seen.insert(copied.len());
            finish(&to, &mut command(at_once), &traced);
            assert!(objects(&to) == source, "{}", last(&traced));
            traced
        });
        assert_eq!(count(&steps, Call::Rename), 5, "{steps:#?}");
        assert_synced(&steps);
        println!("{} changes", steps.len());
    }
    assert_eq!(seen, (0..=4).collect());
    assert!(objects(&from) == source);
}

fn copy(from: &Path, to: &Path) -> Command {
    let mut command = druid(&["copy", "--storage-provider=Local"]);
    command.arg("--source-storage-provider=Local");
    for (flag, path) in [
        ("--source-store-container", from),
        ("--store-container", to),
    ] {
        command.arg(flag).arg(path);
    }
    command
}

#[test]
fn a_full_snapshot_leaves_the_store_intact() {
    let live = Live::start(Release::V3_5_27);
    let store = live.store();
    live.once("full");
    let before = objects(&store);
    let revision = live.write(10);
    let command = || live.snapshot(&["--once", "full"]);
    let mut seen = BTreeSet::new();
    let steps = each_step(|question| {
        put_back(&store, &before);
        let traced = trace(&command(), &store, question);
        let there = if objects(&store) == before {
            revision - 10
        } else {
            revision
        };
        let new = assert_whole(&store, &before, there, &last(&traced));
        seen.insert(new.len());
        finish(&store, &mut command(), &traced);
        assert_whole(&store, &before, revision, &last(&traced));
        traced
    });
    assert_eq!(seen, BTreeSet::from([0, 1]));
    assert!(count(&steps, Call::Write) > 1, "{steps:#?}");
    assert_synced(&steps);
    println!("{} changes", steps.len());
}

/// The cluster is ahead of the store, but has another history.
#[test]
#[ignore = "slow: SIGKILL interrupts each system call of a snapshot that starts a timeline"]
fn starting_a_timeline_leaves_both_histories_restorable() {
    let (live, workdir) = (Live::start(Release::V3_5_27), Workdir::genuine());
    let (store, data) = (live.store(), workdir.text("volume/data"));
    let before = objects(&workdir.path("store"));
    let path = store.to_str().unwrap();
    let steps = each_step(|question| {
        put_back(&store, &before);
        let traced = trace(&live.snapshot(&["--once", "full"]), &store, question);
        live.once("full");
        let found = json(&run(&["inspect", path, "-o=json"]));
        let timelines = found["timelines"].as_array().unwrap();
        let newest = timelines.last().unwrap()["id"].as_str().unwrap();
        for (timeline, revision) in [("1", 102), (newest, 301)] {
            let restored = run(&[
                "restore",
                path,
                "-d",
                &data,
                "-o=json",
                "--timeline",
                timeline,
            ]);
            assert_eq!(
                json(&restored)["restored_revision"],
                revision,
                "{}",
                last(&traced)
            );
        }
        traced
    });
    assert_synced(&steps);
}

#[test]
fn a_delta_leaves_the_store_intact() {
    let live = Live::start(Release::V3_5_27);
    let store = live.store();
    live.once("full");
    let before = objects(&store);
    let revision = live.write(500);
    let command = || live.snapshot(&["--once", "delta"]);
    let mut seen = BTreeSet::new();
    let steps = each_step(|question| {
        put_back(&store, &before);
        let traced = trace(&command(), &store, question);
        let there = if objects(&store) == before {
            revision - 500
        } else {
            revision
        };
        let new = assert_whole(&store, &before, there, &last(&traced));
        seen.insert(new.len());
        finish_delta(&store, &mut command(), &traced);
        let new = assert_whole(&store, &before, revision, &last(&traced));
        assert_eq!(new.len(), 1, "{new:?}");
        traced
    });
    assert_eq!(seen, BTreeSet::from([0, 1]));
    assert!(count(&steps, Call::Write) > 1, "{steps:#?}");
    assert_synced(&steps);
    println!("{} changes", steps.len());
}

/// The command neither writes nor cleans up if the store is up to date.
fn finish_delta(store: &Path, command: &mut Command, traced: &Traced) {
    let all_there = files(store)
        .keys()
        .any(|it| it.to_string_lossy().contains("Incr-"));
    if all_there {
        succeed(command);
    } else {
        finish(store, command, traced);
    }
}

#[test]
fn garbage_collection_leaves_the_newest_chain_intact() {
    let live = Live::start(Release::V3_5_27);
    let store = live.store();
    for _ in 0..3 {
        live.once("full");
        for _ in 0..2 {
            live.write(3);
            live.once("delta");
        }
    }
    let revision = live.write(1) - 1;
    // An old leftover from another provider's upload.
    let part = store.join("v2/Full-00000000-00000007-1700000000.gz/0000000001");
    fs::create_dir(part.parent().unwrap()).unwrap();
    fs::write(&part, "part").unwrap();
    let all = objects(&store);
    let mut newest = all.clone();
    let base = base_of(&all);
    newest.retain(|name, _| is_record(name) || last_of(name) >= base);
    assert_eq!((all.len(), newest.len()), (11, 5), "{:?}", all.keys());

    let flags = [
        "--garbage-collection-policy=LimitBased",
        "--max-backups=1",
        // 1s is "off".
        "--garbage-collection-period=1001ms",
        "--delta-snapshot-period=0s",
    ];
    let done = || objects(&store) == newest;
    let mut seen = BTreeSet::new();
    let steps = each_step(|question| {
        put_back(&store, &all);
        File::open(&part)
            .unwrap()
            .set_modified(std::time::UNIX_EPOCH)
            .unwrap();
        let traced = trace(&live.snapshot(&flags), &store, |step| {
            match question(step) {
                // Only syncing to disk remains.
                Continuation::Go if step.call == Call::Sync && done() => Continuation::Terminate,
                then @ (Continuation::Go | Continuation::Kill | Continuation::Terminate) => then,
            }
        });
        let there = objects(&store);
        seen.insert(there.len());
        for (name, bytes) in &there {
            assert!(all[name] == *bytes, "{}, {}", name.display(), last(&traced));
        }
        assert_whole(&store, &newest, revision, &last(&traced));
        let rest = live.running(&flags);
        until("the rest is collected", done);
        rest.stop();
        assert_whole(&store, &newest, revision, &last(&traced));
        assert!(done());
        traced
    });
    assert_eq!(seen, (5..=11).collect());
    assert_eq!(count(&steps, Call::Remove), 6, "{steps:#?}");
    assert_eq!(count(&steps, Call::Sync), 6, "{steps:#?}");
}

fn last_of(name: &Path) -> i64 {
    let name = name.to_str().unwrap();
    name.split('-').nth(2).unwrap().parse().unwrap()
}

/// The revision of the newest full snapshot.
fn base_of(objects: &Objects) -> i64 {
    let fulls = objects
        .keys()
        .filter(|it| it.to_str().unwrap().contains("Full-"));
    fulls.map(|it| last_of(it)).max().unwrap()
}
