//! Tests the lab on real etcd processes. The test binary is also the shim: an ignored test, run by name, executes etcd.

mod engine;
mod like_a_pod;
mod privacy;

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use druid_etcd::shim::{Shim, shim};
use druid_etcd::{Client, Endpoint};
use druid_etcd_format::settings::EtcdSettings;
use druid_upgrade::etcd::cluster::Process;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::etcd::version_selector::VersionSelector;
use tokio::time::{Instant, sleep, timeout};

use super::binaries::{Binaries, EtcdFlag};
use super::cluster::{Lab, LabError, Size, Spec};
use super::events::{Cause, Event, EventKind};
use super::probe;
use super::supervisor::{MemberError, StopMode};
use super::workdir::WorkDir;

pub(crate) const V34: Version = Version::new(3, 4, 34);
pub(super) const V35: Version = Version::new(3, 5, 27);
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// Executes etcd when the lab starts this binary as its shim.
#[test]
#[ignore = "subprocess: the shim through which the other tests start etcd"]
fn shim_entry() {
    let mut args = env::args_os()
        .skip_while(|arg| arg != "--")
        .skip(1)
        .peekable();
    if args.peek().is_some() {
        let _ = shim(args);
        std::process::exit(1);
    }
}

pub(super) fn test_shim() -> Shim {
    let prefix = [
        "lab::tests::shim_entry",
        "--exact",
        "--ignored",
        "--nocapture",
        "--",
    ];
    Shim {
        program: env::current_exe().unwrap(),
        prefix: prefix.map(OsString::from).into(),
    }
}

pub(super) fn both() -> Binaries {
    let named = vec![
        EtcdFlag {
            version: VersionSelector::Patch(V34),
            path: PathBuf::from(etcd34::etcd_bin_path().unwrap()),
        },
        EtcdFlag {
            version: VersionSelector::Patch(V35),
            path: PathBuf::from(etcd35::etcd_bin_path().unwrap()),
        },
    ];
    Binaries::new(named, None, Vec::new())
}

pub(crate) fn spec(members: Size, version: Version) -> Spec {
    Spec {
        members,
        version,
        binaries: both(),
        shim: test_shim(),
        parent: None,
        broken: None,
        settings: EtcdSettings::DEFAULT,
        stop_mode: StopMode::Plain,
        seed: None,
    }
}

fn name(number: usize) -> MemberName {
    MemberName(format!("etcd-{number}"))
}

pub(super) fn client(url: &str) -> Client {
    Client::new(Endpoint::url_or_socket(url).unwrap(), None).unwrap()
}

async fn get(lab: &Lab, member: usize, path: &str) -> String {
    let socket = lab.client_socket(&name(member));
    until(|| async { probe::get(&socket, path).await.ok() }).await
}

/// Polls until the closure returns `Some`.
pub(super) async fn until<T, F: Future<Output = Option<T>>>(mut look: impl FnMut() -> F) -> T {
    let found = timeout(TIMEOUT, async {
        loop {
            if let Some(found) = look().await {
                return found;
            }
            sleep(Duration::from_millis(20)).await;
        }
    });
    found.await.expect("it never arrived")
}

async fn process(lab: &Lab, member: usize, wanted: impl Fn(&Process) -> bool) -> Process {
    until(|| async {
        let process = lab.processes().remove(&name(member)).unwrap();
        wanted(&process).then_some(process)
    })
    .await
}

fn running(incarnation: u64, version: Version) -> Process {
    Process::Running {
        incarnation,
        member_template: MemberTemplate::plain(version),
    }
}

fn alive(pid: u32) -> bool {
    // A zombie has exited but still has a `/proc` entry.
    fs::read_to_string(format!("/proc/{pid}/stat"))
        .is_ok_and(|stat| !stat.rsplit(')').next().unwrap().starts_with(" Z"))
}

fn starts(lab: &Lab, wanted: Cause) -> usize {
    let of_cause =
        |event: &Event| matches!(event.what, EventKind::Started { cause, .. } if cause == wanted);
    lab.events().iter().filter(|event| of_cause(event)).count()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn member_gets_the_template_only_on_request() {
    let lab = Lab::start(spec(Size::Three, V34)).await.unwrap();
    for member in 0..3 {
        assert!(get(&lab, member, "/health").await.contains("true"));
    }
    lab.set_template(V35).await.unwrap();
    assert_eq!(lab.template(), MemberTemplate::plain(V35));
    let before = lab.pids();
    sleep(Duration::from_millis(300)).await;
    assert_eq!(lab.pids(), before, "a template restarts nobody");

    // Both calls refer to the same incarnation, so the member restarts once.
    lab.restart(&name(1), 1).await.unwrap();
    lab.restart(&name(1), 1).await.unwrap();
    process(&lab, 1, |seen| *seen == running(2, V35)).await;
    assert!(
        get(&lab, 1, "/version")
            .await
            .contains("\"etcdserver\":\"3.5.27\"")
    );
    assert!(
        get(&lab, 0, "/version")
            .await
            .contains("\"etcdserver\":\"3.4.34\"")
    );
    assert_eq!(starts(&lab, Cause::Demanded), 1);

    let refused = lab.restart(&name(1), 1).await.unwrap_err();
    let LabError::Member(MemberError::Conflict {
        expected, actual, ..
    }) = &refused
    else {
        panic!("{refused}");
    };
    assert_eq!((*expected, *actual), (1, 2));
    assert_eq!(lab.processes()[&name(1)], running(2, V35));
    let unknown = lab.restart(&"etcd-7".into(), 1).await.unwrap_err();
    assert!(
        matches!(unknown, LabError::NoSuchMember { .. }),
        "{unknown}"
    );

    let (dir, pids) = (lab.dir().to_owned(), lab.pids());
    assert_eq!(pids.len(), 3);
    lab.shutdown().await;
    assert!(!dir.exists());
    assert!(pids.values().all(|pid| !alive(*pid)));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_stop_during_upgrade_and_rollback_is_clean() {
    let lab = Lab::start(spec(Size::One, V34)).await.unwrap();
    for (incarnation, version) in [(2, V35), (3, V34), (4, V35)] {
        lab.set_template(version).await.unwrap();
        lab.restart(&name(0), incarnation - 1).await.unwrap();
        process(&lab, 0, |seen| *seen == running(incarnation, version)).await;
        let cluster = format!("\"etcdcluster\":\"{}.0\"", version.minor);
        until(|| async {
            get(&lab, 0, "/version")
                .await
                .contains(&cluster)
                .then_some(())
        })
        .await;
    }
    let ends: Vec<_> = lab
        .events()
        .into_iter()
        .filter_map(|event| match event.what {
            EventKind::Stopped { how, .. } => Some(how),
            EventKind::Exited {
                how, last_words, ..
            } => Some(format!("{how}: {last_words}")),
            EventKind::Started { .. } | EventKind::TemplateSet { .. } => None,
        })
        .collect();
    assert_eq!(ends, ["SIGTERM", "SIGTERM", "SIGTERM"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_start_reports_its_output_and_can_be_reverted() {
    let broken = Spec {
        broken: Some(V35),
        ..spec(Size::One, V34)
    };
    let lab = Lab::start(broken).await.unwrap();
    lab.set_template(V35).await.unwrap();
    lab.restart(&name(0), 1).await.unwrap();
    let often = |seen: &Process| matches!(seen, Process::Failing { exits: 2.., .. });
    let Process::Failing {
        incarnation,
        member_template,
        last_words,
        ..
    } = process(&lab, 0, often).await
    else {
        unreachable!()
    };
    assert_eq!((incarnation, member_template.version), (2, V35));
    assert!(last_words.contains("bad-image"), "{last_words}");

    lab.set_template(V34).await.unwrap();
    lab.restart(&name(0), 2).await.unwrap();
    process(&lab, 0, |seen| *seen == running(3, V34)).await;
    assert!(get(&lab, 0, "/health").await.contains("true"));
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_member_restarts_on_the_same_version() {
    let lab = Lab::start(spec(Size::One, V34)).await.unwrap();
    // An automatic restart does not apply the template.
    lab.set_template(V35).await.unwrap();
    let (before, killed) = (lab.pids(), Instant::now());
    lab.kill(&name(0)).unwrap();
    let failing = process(&lab, 0, |seen| matches!(seen, Process::Failing { .. })).await;
    let Process::Failing {
        incarnation,
        member_template,
        exits,
        ..
    } = failing
    else {
        unreachable!()
    };
    assert_eq!((incarnation, member_template.version, exits), (1, V34, 1));
    assert!(
        get(&lab, 0, "/version")
            .await
            .contains("\"etcdserver\":\"3.4.34\"")
    );
    assert_ne!(lab.pids(), before);
    process(&lab, 0, |seen| *seen == running(1, V34)).await;
    assert!(
        killed.elapsed() > Duration::from_secs(5),
        "it has to stay up first"
    );
    assert_eq!(
        (starts(&lab, Cause::Demanded), starts(&lab, Cause::Recovery)),
        (0, 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_held_down_stays_down() {
    let lab = Lab::start(spec(Size::One, V35)).await.unwrap();
    lab.hold_down(&name(0)).await.unwrap();
    assert_eq!(lab.processes()[&name(0)], Process::Absent);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(lab.processes()[&name(0)], Process::Absent);
    assert_eq!(lab.pids(), BTreeMap::new());
    let refused = lab.restart(&name(0), 1).await.unwrap_err();
    assert!(
        matches!(refused, LabError::Member(MemberError::NotRunning { .. })),
        "{refused}"
    );
    lab.release(&name(0)).await.unwrap();
    assert_eq!(lab.processes()[&name(0)], running(1, V35));
    assert!(get(&lab, 0, "/health").await.contains("true"));
}

#[tokio::test(flavor = "multi_thread")]
async fn flipped_byte_changes_one_value_undetected_by_etcd() {
    for version in [V34, V35] {
        let lab = Lab::start(spec(Size::One, version)).await.unwrap();
        let url = &lab.client_urls()[&name(0)];
        for value in ["a", "bar"] {
            let writer = client(url);
            writer
                .put(b"foo", value.as_bytes(), None, TIMEOUT)
                .await
                .unwrap();
        }
        lab.flip_byte(&name(0)).await.unwrap();
        assert!(get(&lab, 0, "/health").await.contains("true"));
        let (found, _) = client(url).get(b"foo", true, TIMEOUT).await.unwrap();
        assert_eq!(found.unwrap().value, b"bas");
        assert_eq!(lab.processes()[&name(0)], running(1, version));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_byte_makes_one_member_differ_from_the_others() {
    let lab = Lab::start(spec(Size::Three, V34)).await.unwrap();
    let urls = lab.client_urls();
    let [writer, reader] = [0, 1].map(|member| client(&urls[&name(member)]));
    let revision = writer.put(b"foo", b"bar", None, TIMEOUT).await.unwrap();
    // The member may not have applied the write yet. A linearizable read waits until it has.
    reader.get(b"foo", true, TIMEOUT).await.unwrap();
    lab.flip_byte(&name(1)).await.unwrap();
    assert!(get(&lab, 1, "/health").await.contains("true"));
    let mut hashes = Vec::new();
    for url in urls.values() {
        hashes.push(client(url).hash_kv(revision, TIMEOUT).await.unwrap().hash);
    }
    assert_eq!(hashes[0], hashes[2]);
    assert_ne!(hashes[0], hashes[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stray_learner_is_not_among_the_members() {
    let lab = Lab::start(spec(Size::One, V34)).await.unwrap();
    let new = lab.new_member("stray".into()).unwrap();
    let founder = client(&lab.client_urls()[&name(0)]);
    founder
        .member_add_learner(&[new.peer_url()], TIMEOUT)
        .await
        .unwrap();
    lab.add_member_process(new).unwrap();
    let stray = lab.client_socket(&"stray".into());
    let version = until(|| async { probe::get(&stray, "/version").await.ok() }).await;
    assert!(version.contains("3.4.34"), "{version}");
    assert_eq!(lab.processes().into_keys().collect::<Vec<_>>(), [name(0)]);
    let pids = lab.pids();
    assert_eq!(pids.len(), 2);
    drop(lab);
    assert!(pids.values().all(|pid| !alive(*pid)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_lab_leaves_neither_process_nor_directory() {
    let mut lab = Lab::start(spec(Size::Three, V35)).await.unwrap();
    let (dir, pids) = (lab.dir().to_owned(), lab.pids());
    let dropped = Instant::now();
    drop(lab);
    assert!(dropped.elapsed() < Duration::from_secs(2));
    assert!(!dir.exists());
    assert_eq!(pids.len(), 3);
    assert!(pids.values().all(|pid| !alive(*pid)));

    lab = Lab::start(spec(Size::One, V35)).await.unwrap();
    lab.keep();
    let dir = lab.dir().to_owned();
    lab.shutdown().await;
    assert!(dir.join("etcd-0/etcd.log").exists());
    // The next lab does not treat the kept directory as abandoned.
    drop(Lab::start(spec(Size::One, V35)).await.unwrap());
    assert!(dir.exists());
    fs::remove_dir_all(dir).unwrap();
}

#[tokio::test]
async fn canceled_start_is_cleaned_up() {
    let parent = tempfile::tempdir().unwrap();
    let parented = Spec {
        parent: Some(parent.path().to_owned()),
        ..spec(Size::Three, V34)
    };
    let given_up = timeout(Duration::from_millis(150), Lab::start(parented)).await;
    assert!(given_up.is_err());
    assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
}

/// Not a test: the child process that `nothing_outlives_a_parent_that_is_killed` kills.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "subprocess: runs a lab for another test to kill"]
async fn lab_that_waits_to_be_killed() {
    let Some(parent) = env::var_os("DRUID_TEST_LAB_IN") else {
        return;
    };
    let parented = Spec {
        parent: Some(parent.into()),
        ..spec(Size::Three, V34)
    };
    let lab = Lab::start(parented).await.unwrap();
    let pids: Vec<_> = lab.pids().values().map(ToString::to_string).collect();
    println!("\npids {}", pids.join(" "));
    std::future::pending::<()>().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_outlives_a_parent_that_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let mut parent = Command::new(env::current_exe().unwrap())
        .args([
            "lab::tests::lab_that_waits_to_be_killed",
            "--exact",
            "--ignored",
            "--nocapture",
        ])
        .env("DRUID_TEST_LAB_IN", dir.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(parent.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok);
    let pids: Vec<u32> = lines
        .find_map(|line| Some(line.strip_prefix("pids ")?.to_owned()))
        .map_or_default(|pids| pids.split(' ').map(|pid| pid.parse().unwrap()).collect());
    let lived = pids.iter().filter(|pid| alive(**pid)).count();
    parent.kill().unwrap();
    parent.wait().unwrap();
    assert_eq!(lived, 3);
    until(|| async { (!pids.iter().any(|pid| alive(*pid))).then_some(()) }).await;
    // The killed lab left its directory behind. The next lab removes it, but keeps the directories of running labs.
    let labs = || fs::read_dir(dir.path()).unwrap().count();
    assert_eq!(labs(), 1);
    let (first, second) = (WorkDir::new(dir.path()), WorkDir::new(dir.path()));
    assert_eq!(labs(), 2);
    drop((first, second));
    assert_eq!(labs(), 0);
}

#[tokio::test]
async fn directory_creation_error_names_the_path() {
    for parent in ["/nonexistent/place", "/proc", "/etc/hostname"] {
        let parented = Spec {
            parent: Some(parent.into()),
            ..spec(Size::One, V34)
        };
        let error = Lab::start(parented).await.unwrap_err().to_string();
        assert!(
            error.starts_with(parent) && error.contains("--dir"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn broken_initial_version_is_reported_with_its_output() {
    let broken = Spec {
        broken: Some(V34),
        ..spec(Size::One, V34)
    };
    let error = Lab::start(broken).await.unwrap_err().to_string();
    assert!(
        error.starts_with("etcd-0 exited at startup: ") && error.contains("bad-image"),
        "{error}"
    );
}
