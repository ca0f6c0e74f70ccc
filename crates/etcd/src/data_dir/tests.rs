//! Tests for `data_dir`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use druid_etcd_format::data_dir::wal::restore_wal;
use druid_etcd_format::data_dir::{Identity, InitialCluster};
use druid_sidecar_core::initialize::{LocalData, OnDemand, Probe, VolumeOwner};
use druid_upgrade::etcd::version::Minor;
use jiff::Timestamp;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use super::build::StagedDataDir;
use super::volume::{SAFE_GUARD, volume};
use super::*;

/// The number of steps before the child is killed.
const LIVES: &str = "DRUID_TEST_LIVES";
const DOES: &str = "DRUID_TEST_DOES";
const WHERE: &str = "DRUID_TEST_WHERE";

pub(super) fn step() {
    static STEPS: AtomicUsize = AtomicUsize::new(1);
    let lives = std::env::var(LIVES).ok().and_then(|n| n.parse().ok());
    if lives.is_some_and(|lives: usize| STEPS.fetch_add(1, Ordering::Relaxed) == lives) {
        kill(Pid::this(), Signal::SIGKILL).unwrap();
    }
}

pub(super) fn exchange(one: &Path, other: &Path) -> nix::Result<()> {
    if std::env::var(DOES).is_ok_and(|it| it.ends_with("on NFS")) {
        return Err(Errno::EINVAL);
    }
    druid_common::os::exchange(one, other)
}

pub(super) fn now() -> Timestamp {
    "2026-03-01T02:03:04.9Z".parse().unwrap()
}

fn identity() -> Identity {
    let cluster = InitialCluster::parse("m0=http://127.0.0.1:1", "tok").unwrap();
    cluster.member(&"m0".into(), "http://127.0.0.1:1").unwrap()
}

fn build(dir: &DataDir, database: &[u8]) -> StagedDataDir {
    let building = dir.begin().unwrap();
    building.database().write_all(database).unwrap();
    building.finish(&identity()).unwrap()
}

fn dir_in(temp: &TempDir) -> DataDir {
    DataDir::new(&temp.path().join("new.etcd")).unwrap()
}

/// Creates a pre-existing data directory.
fn make_old(dir: &DataDir) {
    fs::create_dir_all(snap_dir(&dir.path)).unwrap();
    fs::create_dir_all(wal_dir(&dir.path)).unwrap();
    fs::write(database_of(&dir.path), "old").unwrap();
    fs::write(wal_dir(&dir.path).join("log"), "old log").unwrap();
}

/// Returns the length and first bytes of every file, or an empty map if the directory does not exist.
fn tree(path: &Path) -> BTreeMap<PathBuf, (u64, Vec<u8>)> {
    let mut tree = BTreeMap::new();
    let mut todo = vec![path.to_owned()];
    while let Some(at) = todo.pop() {
        for entry in fs::read_dir(&at).into_iter().flatten() {
            let entry = entry.unwrap();
            if entry.file_type().unwrap().is_dir() {
                todo.push(entry.path());
                continue;
            }
            let mut bytes = fs::read(entry.path()).unwrap();
            let length = bytes.len() as u64;
            bytes.truncate(4096);
            let name = entry.path().strip_prefix(path).unwrap().to_owned();
            tree.insert(name, (length, bytes));
        }
    }
    tree
}

fn beside(dir: &DataDir) -> Vec<String> {
    let names = fs::read_dir(&dir.beside).unwrap();
    let mut names: Vec<String> = names
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[test]
fn member_subdirectory_resolves_to_its_data_directory() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    make_old(&dir);
    assert_eq!(DataDir::new(&dir.path.join(MEMBER)).unwrap(), dir);
    // A data directory may itself be named `member`.
    let named = temp.path().join(MEMBER);
    fs::create_dir(&named).unwrap();
    assert_eq!(DataDir::new(&named).unwrap().path, named);
}

#[test]
fn restored_directory_keeps_the_previous_owner() {
    use std::os::unix::fs::chown;

    for mounted in [false, true] {
        let temp = tempfile::tempdir().unwrap();
        let own = fs::metadata(temp.path()).unwrap();
        // Only root can change the owner.
        let (owner, group) = if own.uid() == 0 {
            (4711, 4712)
        } else {
            (own.uid(), own.gid())
        };
        let mut dir = dir_in(&temp);
        make_old(&dir);
        chown(&dir.path, Some(owner), Some(group)).unwrap();
        if mounted {
            dir = dir.mounted();
        }
        build(&dir, b"new").swap_in(now()).unwrap();
        for path in [dir.path.join(MEMBER), database_of(&dir.path)] {
            let found = fs::metadata(&path).unwrap();
            assert_eq!((found.uid(), found.gid()), (owner, group), "{path:?}");
        }
    }
}

/// Older and newer versions read these files.
#[test]
fn marker_file_names_are_stable() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    let text = r#"{"task":"t","order":"Restore"}"#;
    fs::write(temp.path().join("recovered"), text).unwrap();
    fs::write(temp.path().join("held"), "").unwrap();
    fs::create_dir_all(dir.path.join("member")).unwrap();
    fs::write(dir.path.join("member/left_in_store"), "7").unwrap();
    assert_eq!(dir.order_record().unwrap().unwrap().to_text(), text);
    assert!(dir.held().unwrap());
    assert_eq!(dir.left_in_store().unwrap(), Revision::new(7));
}

#[test]
fn nested_mount_points_are_not_swapped() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    fs::create_dir(&dir.path).unwrap();
    let volume = dir.clone().mounted();
    for (mounted, within, within_volume) in [
        ("new.etcd/member", true, true),
        ("new.etcd/member/wal", true, true),
        ("new.etcd/lost+found", true, false),
        ("new.etcd.old", false, false),
        ("", false, false),
    ] {
        let refuses = |dir: &DataDir| dir.has_none_of(vec![temp.path().join(mounted)]).is_err();
        assert_eq!(
            (refuses(&dir), refuses(&volume)),
            (within, within_volume),
            "{mounted}"
        );
    }
}

#[test]
#[ignore = "subprocess: the test below runs it, in a process of its own"]
fn a_child_that_is_killed() {
    let dir = DataDir::new(Path::new(&std::env::var_os(WHERE).unwrap())).unwrap();
    let does = std::env::var(DOES).unwrap();
    let dir = if does.contains("mounted") {
        dir.mounted()
    } else {
        dir
    };
    if does.starts_with("restore") {
        build(&dir, b"new").swap_in(now()).unwrap();
    } else {
        dir.move_aside(now()).unwrap();
    }
}

/// Runs the child process until it is killed at a step. Returns `true` if it completed instead.
fn run_child(does: &str, dir: &DataDir, lives: usize) -> bool {
    let status = Command::new(std::env::current_exe().unwrap())
        .args([
            "--ignored",
            "--exact",
            "data_dir::tests::a_child_that_is_killed",
        ])
        .env(WHERE, &dir.path)
        .env(DOES, does)
        .env(LIVES, lives.to_string())
        .stdout(std::process::Stdio::null())
        .status()
        .unwrap();
    let killed = status.signal() == Some(Signal::SIGKILL as i32);
    assert!(killed || status.success(), "{status}");
    !killed
}

#[test]
#[ignore = "long: checks many cases"]
fn crash_at_any_step_leaves_the_old_or_the_new_directory_intact() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    build(&dir, b"new").swap_in(now()).unwrap();
    let new = tree(&dir.path.join(MEMBER));
    assert_eq!(new.len(), 3);

    for (does, with_old, steps) in [
        ("restore", true, 10..),
        ("restore", false, 8..),
        ("aside", true, 3..),
        ("restore mounted", true, 10..),
        ("restore mounted", false, 8..),
        ("aside mounted", true, 4..),
        ("restore on NFS", true, 14..),
        ("restore mounted on NFS", true, 14..),
    ] {
        let mut seen_old = false;
        for lives in 1.. {
            let temp = tempfile::tempdir().unwrap();
            let mut dir = dir_in(&temp);
            if does.contains("mounted") {
                fs::create_dir_all(dir.path.join("lost+found")).unwrap();
                dir = dir.mounted();
            }
            if with_old {
                make_old(&dir);
            }
            let member = dir.path.join(MEMBER);
            let old = tree(&member);
            let ended = run_child(does, &dir, lives);
            if does.ends_with("on NFS") {
                dir.finish_swap(now()).unwrap();
            }
            assert!(!dir.beside(swap::READY).exists());
            let now_there = tree(&member);
            let stays = !does.contains("mounted") || dir.path.join("lost+found").exists();
            assert!(stays, "{does} {lives}");
            let after = if does.starts_with("restore") {
                new.clone()
            } else {
                BTreeMap::new()
            };
            assert!(now_there == old || now_there == after, "{does} {lives}");
            seen_old |= now_there == old;
            let aside = dir.moved_aside().unwrap();
            if with_old && now_there == after {
                let aside = aside.iter().map(|it| tree(&it.join(MEMBER)));
                assert_eq!(aside.collect::<Vec<_>>(), [old]);
            }
            dir.remove_leftovers().unwrap();
            let parts = beside(&dir).iter().any(|name| name.contains(".part-"));
            assert!(!parts, "{does} {lives}: {:?}", beside(&dir));
            if ended {
                assert!(
                    now_there == after && steps.contains(&lives),
                    "{does} {lives}"
                );
                break;
            }
        }
        assert!(seen_old);
    }
}

#[test]
fn file_modes_and_sizes_match_etcd() {
    let temp = tempfile::tempdir().unwrap();
    let dir = DataDir::new(&temp.path().join("volume/new.etcd")).unwrap();
    assert_eq!(build(&dir, b"db").swap_in(now()).unwrap(), None);
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o7777;
    for path in ["", "member", "member/snap", "member/wal"] {
        assert_eq!(mode(&dir.path.join(path)), 0o700, "{path}");
    }
    let files = tree(&dir.path);
    let lengths: Vec<_> = files
        .iter()
        .map(|(path, it)| (path.to_str().unwrap(), it.0))
        .collect();
    let [(snap, _), (db, 2), (wal, 64_000_000)] = lengths[..] else {
        panic!("{lengths:?}");
    };
    assert_eq!(snap, "member/snap/0000000000000001-0000000000000001.snap");
    assert_eq!(db, "member/snap/db");
    assert_eq!(wal, "member/wal/0000000000000000-0000000000000000.wal");
    for path in [snap, db, wal] {
        assert_eq!(mode(&dir.path.join(path)), 0o600, "{path}");
    }
}

#[test]
fn directories_moved_aside_are_kept_and_listed_in_order() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    assert_eq!(dir.move_aside(now()).unwrap(), None);
    fs::create_dir(&dir.path).unwrap();
    assert_eq!(dir.move_aside(now()).unwrap(), None);
    for n in 0..11 {
        make_old(&dir);
        fs::write(dir.path.join("n"), n.to_string()).unwrap();
        if n % 2 == 0 {
            dir.move_aside(now()).unwrap().unwrap();
        } else {
            build(&dir, b"new").swap_in(now()).unwrap().unwrap();
            fs::remove_dir_all(&dir.path).unwrap();
        }
    }
    // Unrelated entries are kept.
    for name in [
        "new.etcd.before-x-1",
        "new.etcd.before-20260301T020304Z-0",
        "a.before-20260301T020304Z-1",
    ] {
        fs::create_dir(temp.path().join(name)).unwrap();
    }
    let aside = dir.moved_aside().unwrap();
    let found: Vec<_> = aside
        .iter()
        .map(|it| fs::read_to_string(it.join("n")).unwrap())
        .collect();
    assert_eq!(found, (0..11).map(|n| n.to_string()).collect::<Vec<_>>());
    let name = aside[10].file_name().unwrap().to_str().unwrap();
    assert_eq!(name, "new.etcd.before-20260301T020304Z-11");
}

#[test]
fn an_empty_directory_is_replaced_and_a_dropped_build_leaves_nothing() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    fs::create_dir(&dir.path).unwrap();
    drop(dir.begin().unwrap());
    drop(build(&dir, b"db"));
    assert_eq!(beside(&dir), ["new.etcd"]);
    assert_eq!(build(&dir, b"db").swap_in(now()).unwrap(), None);
    assert_eq!(beside(&dir), ["new.etcd"]);
}

#[test]
fn only_abandoned_builds_are_removed() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    let others = [
        "new.etcd.part",
        "new.etcd.part-",
        "new.etcd.part-0123456789ABCDEF",
        "new.etcd.part-0123456789abcdef0",
        "other.part-0123456789abcdef",
    ];
    for name in others {
        fs::create_dir(temp.path().join(name)).unwrap();
    }
    let file = temp.path().join("new.etcd.part-00000000000000ff");
    fs::write(&file, "a file").unwrap();
    let dead = temp.path().join("new.etcd.part-0123456789abcdef");
    fs::create_dir_all(dead.join("member/snap")).unwrap();
    let alive = dir.begin().unwrap();
    assert!(!dead.exists() && file.exists());
    assert_eq!(dir.remove_leftovers().unwrap(), Vec::<PathBuf>::new());
    let built = alive.finish(&identity()).unwrap();
    built.swap_in(now()).unwrap();
    for name in others {
        assert!(temp.path().join(name).exists(), "{name}");
    }
}

#[test]
fn failed_directory_replacement_reports_the_cause() {
    let temp = tempfile::tempdir().unwrap();
    let file = temp.path().join("file");
    fs::write(&file, "").unwrap();
    let error = DataDir::new(&file).unwrap().begin().unwrap_err();
    assert_eq!(
        error.to_string(),
        format!(
            "{} is not a directory; move it away, or correct --data-dir",
            file.display()
        )
    );
    let error = DataDir::new(Path::new("/")).unwrap_err().to_string();
    assert!(error.starts_with("--data-dir / cannot be"), "{error}");

    let dir = dir_in(&temp);
    make_old(&dir);
    let built = build(&dir, b"new");
    let database = File::open(database_of(&dir.path)).unwrap();
    let held = Flock::lock(database, FlockArg::LockExclusive).unwrap();
    let message = format!(
        "another process holds the lock on {}; stop that process",
        database_of(&dir.path).display()
    );
    assert_eq!(built.swap_in(now()).unwrap_err().to_string(), message);
    assert_eq!(dir.move_aside(now()).unwrap_err().to_string(), message);
    assert_eq!(dir.inspect(&[]).unwrap().data, LocalData::Locked);
    drop(held);
    assert_eq!(beside(&dir), ["file", "new.etcd"]);
    assert_eq!(fs::read(database_of(&dir.path)).unwrap(), b"old");
}

#[test]
fn symbolic_link_is_resolved() {
    let temp = tempfile::tempdir().unwrap();
    let volume = temp.path().join("volume");
    fs::create_dir_all(volume.join("etcd")).unwrap();
    let link = temp.path().join("link");
    symlink(volume.join("etcd"), &link).unwrap();
    let dir = DataDir::new(&link).unwrap();
    make_old(&dir);
    let aside = build(&dir, b"new").swap_in(now()).unwrap().unwrap();
    assert_eq!(
        aside.parent(),
        Some(volume.canonicalize().unwrap().as_path())
    );
    assert_eq!(fs::read(database_of(&link)).unwrap(), b"new");
}

#[test]
fn a_volume_has_one_owner() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    let guard = temp.path().join(SAFE_GUARD);
    for nobody in [None, Some("")] {
        assert_eq!(volume(&dir, nobody).unwrap(), VolumeOwner::Ours);
    }
    assert!(!guard.exists());
    for _ in 0..2 {
        assert_eq!(volume(&dir, Some("shoot--a")).unwrap(), VolumeOwner::Ours);
        assert_eq!(fs::read_to_string(&guard).unwrap(), "shoot--a");
        let mode = fs::metadata(&guard).unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o600);
        fs::set_permissions(&guard, fs::Permissions::from_mode(0o644)).unwrap();
    }
    let foreign = volume(&dir, Some("shoot--b")).unwrap();
    assert_eq!(foreign, VolumeOwner::Foreign("shoot--a".to_owned()));
    // Simulate a crash while the first owner was being written.
    fs::write(&guard, "").unwrap();
    assert_eq!(volume(&dir, Some("shoot--b")).unwrap(), VolumeOwner::Ours);
    assert_eq!(volume(&dir, None).unwrap(), VolumeOwner::Ours);

    let lost = DataDir::new(&temp.path().join("no/such/etcd")).unwrap();
    assert!(matches!(
        volume(&lost, Some("a")),
        Err(DataDirError::Io { .. })
    ));
}

const DATABASE: &[u8] = include_bytes!("../../../etcd-format/tests/data/etcd-3.5.27.db");

#[test]
fn inspection_classifies_the_directory() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    let data = || dir.inspect(&[Probe::Log, Probe::Deep]).unwrap().data;
    assert_eq!(data(), LocalData::Absent);
    fs::create_dir(&dir.path).unwrap();
    assert_eq!(data(), LocalData::Incomplete);
    fs::create_dir_all(snap_dir(&dir.path)).unwrap();
    fs::create_dir_all(wal_dir(&dir.path)).unwrap();
    assert_eq!(data(), LocalData::Incomplete);

    fs::write(database_of(&dir.path), DATABASE).unwrap();
    let LocalData::Broken(why) = data() else {
        panic!();
    };
    assert!(why.starts_with("the database is at revision "), "{why}");
    assert!(why.ends_with(", but there is no WAL"), "{why}");

    // A WAL that does not match the database.
    let wal = wal_dir(&dir.path).join("0000000000000000-0000000000000000.wal");
    fs::write(&wal, restore_wal(&identity())).unwrap();
    let LocalData::Readable {
        database,
        log,
        deep,
    } = data()
    else {
        panic!();
    };
    assert!(database.get() > 1);
    let OnDemand::Broken(why) = log else {
        panic!();
    };
    assert!(
        why.contains("the WAL ends at index 1: a power loss"),
        "{why}"
    );
    assert_eq!(deep, OnDemand::Broken(why));
    assert!(matches!(
        dir.inspect(&[]).unwrap().data,
        LocalData::Readable {
            log: OnDemand::NotYet,
            deep: OnDemand::NotYet,
            ..
        }
    ));

    fs::write(database_of(&dir.path), &DATABASE[..DATABASE.len() / 2]).unwrap();
    let LocalData::Broken(why) = data() else {
        panic!();
    };
    assert!(why.starts_with("database: "), "{why}");

    // Without a database, etcd replays its WAL.
    for empty in [true, false] {
        if empty {
            fs::write(database_of(&dir.path), "").unwrap();
        } else {
            fs::remove_file(database_of(&dir.path)).unwrap();
        }
        let LocalData::Readable {
            database,
            log,
            deep,
        } = data()
        else {
            panic!();
        };
        assert_eq!((database.get(), deep), (1, OnDemand::Found(())));
        assert_eq!(log, OnDemand::Found(database));
    }

    fs::write(&wal, "").unwrap();
    let LocalData::Readable { log, .. } = data() else {
        panic!();
    };
    let why = "WAL: no record contains the member ID";
    assert_eq!(log, OnDemand::Broken(why.to_owned()));
}

/// Returns the offset after the first `count` records of a WAL segment.
fn after_records(segment: &[u8], count: usize) -> usize {
    (0..count).fold(0, |offset, _| {
        let length = u32::from_le_bytes(*segment[offset..].first_chunk().unwrap()) as usize;
        offset + 8 + length.next_multiple_of(8)
    })
}

#[test]
fn interrupted_first_start_is_incomplete() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    fs::create_dir_all(snap_dir(&dir.path)).unwrap();
    fs::create_dir_all(wal_dir(&dir.path)).unwrap();
    let data = || dir.inspect(&[]).unwrap().data;

    fs::write(database_of(&dir.path), [0; 4 * 4096]).unwrap();
    assert_eq!(data(), LocalData::Incomplete);
    fs::write(database_of(&dir.path), vec![0; 1 << 20]).unwrap();
    assert!(matches!(data(), LocalData::Broken(_)));
    fs::remove_file(database_of(&dir.path)).unwrap();

    // etcd creates a WAL with a checksum, its metadata and an empty raft snapshot.
    let complete = restore_wal(&identity());
    let wal = wal_dir(&dir.path).join("0000000000000000-0000000000000000.wal");
    fs::write(&wal, &complete[..after_records(&complete, 3)]).unwrap();
    assert_eq!(data(), LocalData::Incomplete);
    assert_eq!(
        dir.membership_history().unwrap(),
        inspect::MembershipHistory::Nothing
    );

    fs::write(&wal, &complete).unwrap();
    assert!(matches!(data(), LocalData::Readable { .. }));
}

#[test]
fn oversized_wal_length_is_corruption_only_for_3_4() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    fs::create_dir_all(wal_dir(&dir.path)).unwrap();
    let wal = wal_dir(&dir.path).join("0000000000000000-0000000000000000.wal");

    for (length, minor, is_corrupt) in [
        (10_u64 << 20, 4, true),
        (9 << 20, 4, false),
        (10 << 20, 5, false),
    ] {
        fs::write(
            &wal,
            [restore_wal(&identity()), length.to_le_bytes().to_vec()].concat(),
        )
        .unwrap();
        let dir = dir.clone().for_start_of(StartingEtcd {
            version: Some(Minor::new(3, minor)),
            has_failed: false,
        });

        let data = dir.inspect(&[Probe::Deep]).unwrap().data;
        assert_eq!(
            data.corruption().is_some(),
            is_corrupt,
            "{length} {minor}: {data:?}"
        );
    }
}

#[test]
fn io_error_is_not_reported_as_corruption() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    make_old(&dir);
    // A directory in place of a segment causes a read error even for root.
    fs::remove_file(database_of(&dir.path)).unwrap();
    fs::create_dir(wal_dir(&dir.path).join("0000000000000000-0000000000000000.wal")).unwrap();
    let error = dir.inspect(&[Probe::Log]).unwrap_err();
    assert!(matches!(error, DataDirError::Io { .. }), "{error}");
}

#[test]
fn an_interrupted_swap_is_finished_through_a_symbolic_link() {
    let root = tempfile::tempdir().unwrap();
    let link = root.path().join("link");
    fs::create_dir_all(root.path().join("data.ready/member")).unwrap();
    symlink("data", &link).unwrap();
    DataDir::new(&link).unwrap().finish_swap(now()).unwrap();
    assert!(link.join("member").is_dir());
}

#[test]
fn malformed_inline_bucket_is_corruption_only_after_a_failed_start() {
    let temp = tempfile::tempdir().unwrap();
    let dir = dir_in(&temp);
    fs::create_dir_all(snap_dir(&dir.path)).unwrap();

    let mut database = DATABASE.to_vec();
    let flags = test_support::damage::Layout::of(DATABASE).bucket(b"meta")[0].offset + 9;
    database[flags] = 1;
    fs::write(database_of(&dir.path), database).unwrap();

    for has_failed in [false, true] {
        let dir = dir.clone().for_start_of(StartingEtcd {
            version: None,
            has_failed,
        });
        assert_eq!(
            dir.read_database(database::Depth::Whole).is_err(),
            has_failed
        );
    }

    dir.record_failed_start().unwrap();
    assert!(dir.read_database(database::Depth::Whole).is_err());
}
