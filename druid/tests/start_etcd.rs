//! Tests of `druid start-etcd` with real etcd and `druid server`.

mod shutdown;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use test_support::etcd::Release;
use test_support::etcd::Release::{V3_4_34, V3_5_27};
use test_support::operator::etcd::block;
use test_support::sidecar::{Pods, get, is_alive, send};
use test_support::wait::until;

/// Measures the time until a standalone etcd serves a linearizable read.
fn bare(release: Release) -> Duration {
    let pods = Pods::new(release, 1);
    let member = &pods.members[0];
    let began = Instant::now();
    let mut etcd = Command::new(release.path())
        .args(["--name=a-0", "--logger=zap"])
        .arg(format!("--data-dir={}", member.data_dir().display()))
        .arg(format!("--listen-client-urls={}", member.client_url()))
        .arg(format!("--advertise-client-urls={}", member.client_url()))
        .arg(format!("--listen-peer-urls={}", member.peer_url()))
        .arg(format!(
            "--initial-advertise-peer-urls={}",
            member.peer_url()
        ))
        .arg(format!("--initial-cluster=a-0={}", member.peer_url()))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    until("etcd is healthy", || {
        get(member.client, "/health").is_some_and(|output| output.body.contains("true"))
    });
    let took = began.elapsed();
    etcd.kill().unwrap();
    etcd.wait().unwrap();
    took
}

#[test]
fn a_member_is_not_ready_before_its_authentication_is_enabled() {
    let mut pods = Pods::new(V3_5_27, 1);
    let passwords = pods.dir.path().join("passwords");
    let member = &mut pods.members[0];
    member.server_args.extend([
        "--auth-enabled=true".to_owned(),
        format!("--auth-passwords={}", passwords.display()),
    ]);

    // Without the passwords, the sidecar cannot enable authentication.
    member.start();
    until("etcd serves", || {
        member.log("etcd").contains("etcd is ready")
    });
    assert!(!member.is_ready());

    fs::create_dir(&passwords).unwrap();
    for user in ["root", "druid-system"] {
        fs::write(passwords.join(user), "secret").unwrap();
    }
    member.await_ready();
    let read = block(async {
        let anonymous = druid_etcd::Client::new(member.client_url().parse().unwrap(), None);
        anonymous
            .unwrap()
            .get(b"key", false, Duration::from_secs(10))
            .await
    });
    assert!(read.unwrap_err().is_access_denied());
}

/// Go uses no proxy for a loopback address, so only etcd's environment can show this.
#[test]
fn etcd_does_not_get_the_proxy_of_its_pod() {
    let mut pods = Pods::new(V3_5_27, 1);
    let member = &mut pods.members[0];
    member.environment = ["HTTPS_PROXY", "http_proxy", "OTHER"]
        .map(|name| (name.to_owned(), "http://127.0.0.1:1".to_owned()))
        .into();
    member.start();
    member.await_ready();

    let environment = fs::read(format!("/proc/{}/environ", member.etcd_pid())).unwrap();
    let environment = String::from_utf8_lossy(&environment);
    let names: Vec<_> = environment
        .split('\0')
        .filter_map(|variable| variable.strip_suffix("=http://127.0.0.1:1"))
        .collect();
    assert_eq!(names, ["OTHER"]);
}

#[test]
fn only_the_owner_can_read_the_database_and_the_configuration() {
    for release in [V3_4_34, V3_5_27] {
        let mut pods = Pods::new(release, 1);
        let member = &mut pods.members[0];
        member.start();
        member.await_ready();

        let mode = |path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(member.data_dir().join("member/snap/db")), 0o600);
        assert_eq!(mode(member.home.join("etcd.conf.yaml")), 0o600);
    }
}

#[test]
fn clean_shutdown_leaves_a_marker_and_selects_sanity_validation() {
    let mut pods = Pods::new(V3_5_27, 1);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    assert!(member.log("etcd").contains("mode=\"full\""));
    for (signal, word) in [
        (Signal::SIGTERM, "terminated"),
        (Signal::SIGINT, "interrupt"),
    ] {
        assert_eq!(member.marked(), None, "while etcd runs there is no mark");
        let pid = member.etcd_pid();
        member.signal_etcd(signal);
        assert_eq!(member.etcd_ended().code(), Some(0));
        assert_eq!(member.marked().as_deref(), Some(word));
        assert!(!is_alive(pid));
        member.start_etcd();
        member.await_ready();
        let log = member.log("etcd");
        let asked = log
            .lines()
            .rfind(|line| line.contains("waiting for initialization"))
            .unwrap();
        assert!(asked.contains("mode=\"sanity\""), "{asked}");
    }
}

#[test]
fn killing_start_etcd_kills_etcd_and_selects_full_validation() {
    for release in [V3_4_34, V3_5_27] {
        let mut pods = Pods::new(release, 1);
        let member = &mut pods.members[0];
        member.start();
        member.await_ready();
        let pid = member.etcd_pid();
        assert!(is_alive(pid));
        member.signal_etcd(Signal::SIGKILL);
        assert_eq!(member.etcd_ended().code(), None);
        until("etcd is gone too", || !is_alive(pid));
        assert_eq!(member.marked(), None);
        member.start_etcd();
        member.await_ready();
        let log = member.log("etcd");
        let asked = log
            .lines()
            .rfind(|line| line.contains("waiting for initialization"))
            .unwrap();
        assert!(asked.contains("mode=\"full\""), "{asked}");
    }
}

#[test]
fn unexpected_exit_passes_on_the_code_and_leaves_no_marker() {
    let mut pods = Pods::new(V3_5_27, 1);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    let pid = nix::unistd::Pid::from_raw(member.etcd_pid());
    nix::sys::signal::kill(pid, Signal::SIGKILL).unwrap();
    assert_eq!(member.etcd_ended().code(), Some(137));
    assert_eq!(member.marked(), None);
    // The port is in use, so etcd exits with code 1.
    let _taken = std::net::TcpListener::bind(("127.0.0.1", member.peer)).unwrap();
    member.start_etcd();
    assert_eq!(member.etcd_ended().code(), Some(1));
    assert!(member.log("etcd").contains("address already in use"));
}

#[test]
fn a_second_signal_ends_an_etcd_that_hangs() {
    let mut pods = Pods::new(V3_5_27, 1);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    let pid = member.etcd_pid();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), Signal::SIGSTOP).unwrap();
    member.signal_etcd(Signal::SIGTERM);
    until("it was told", || {
        member.log("etcd").contains("stopping etcd")
    });
    member.signal_etcd(Signal::SIGTERM);
    assert_eq!(member.etcd_ended().code(), Some(1));
    until("etcd is gone", || !is_alive(pid));
    assert_eq!(member.marked(), None);
}

#[test]
fn stop_requires_post() {
    let mut pods = Pods::new(V3_5_27, 1);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    assert_eq!(get(member.wrapper, "/stop").unwrap().status, 200);
    assert_eq!(get(member.wrapper, "/nothing").unwrap().status, 404);
    std::thread::sleep(Duration::from_millis(300));
    assert!(is_alive(member.etcd_pid()));
    assert_eq!(send(member.wrapper, "POST", "/stop").unwrap().status, 200);
    assert_eq!(member.etcd_ended().code(), Some(0));
    assert_eq!(member.marked().as_deref(), Some("terminated"));
}

#[test]
fn late_sidecar_is_awaited_and_the_reason_is_logged() {
    let mut pods = Pods::new(V3_5_27, 1);
    let member = &mut pods.members[0];
    member.start_etcd();
    until("the reason is told", || {
        member.log("etcd").contains("sidecar does not respond")
    });
    assert!(
        member.log("etcd").contains("onnection refused"),
        "{}",
        member.log("etcd")
    );
    std::thread::sleep(Duration::from_secs(1));
    let reported = member
        .log("etcd")
        .matches("sidecar does not respond")
        .count();
    assert_eq!(reported, 1, "the same failure is logged once");
    member.start_server();
    member.await_ready();
}

#[test]
fn a_stop_before_etcd_was_started_changes_nothing() {
    let mut pods = Pods::new(V3_5_27, 1);
    let member = &mut pods.members[0];
    fs::write(member.marker(), "terminated").unwrap();
    member.start_etcd();
    until("it waits", || {
        member.log("etcd").contains("waiting for initialization")
    });
    member.signal_etcd(Signal::SIGTERM);
    assert_eq!(member.etcd_ended().code(), Some(0));
    assert_eq!(member.marked().as_deref(), Some("terminated"));
    assert!(!member.data_dir().exists());
}

#[test]
fn a_binary_that_is_not_there_is_named() {
    let mut pods = Pods::new(V3_5_27, 1);
    let member = &mut pods.members[0];
    member.binary = "/nowhere/etcd".into();
    member.start();
    assert_eq!(member.etcd_ended().code(), Some(1));
    assert!(
        member.log("etcd").contains("/nowhere/etcd: No such file"),
        "{}",
        member.log("etcd")
    );
}

#[test]
fn orphans_are_reaped() {
    let mut pods = Pods::new(V3_5_27, 1);
    let member = &mut pods.members[0];
    let script = member.home.join("etcd.sh");
    let real = member.binary.display().to_string();
    // Its child leaves an orphan that ends while etcd runs.
    fs::write(
        &script,
        format!("#!/bin/sh\n(sleep 0.2 &)\nexec {real} \"$@\"\n"),
    )
    .unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o700)).unwrap();
    member.binary = script;
    member.start();
    member.await_ready();
    std::thread::sleep(Duration::from_millis(500));
    let parent = member.etcd.as_ref().unwrap().id();
    let children = fs::read_dir("/proc").unwrap().filter_map(|entry| {
        let stat = fs::read_to_string(entry.ok()?.path().join("stat")).ok()?;
        let after = stat.rsplit_once(") ")?.1.to_owned();
        let mut fields = after.split(' ');
        let state = fields.next()?.to_owned();
        (fields.next()?.parse() == Ok(parent)).then_some(state)
    });
    let children: Vec<String> = children.collect();
    assert_eq!(children.len(), 1, "etcd alone: {children:?}");
    assert_ne!(children[0], "Z");
}

mod timing {
    use super::*;

    #[test]
    #[ignore = "benchmark: see docs/development.md"]
    fn a_cold_start_adds_less_than_a_second_to_bare_etcd() {
        for release in [V3_4_34, V3_5_27] {
            let bare = bare(release);
            let mut pods = Pods::new(release, 1);
            let member = &mut pods.members[0];
            let began = Instant::now();
            member.start();
            member.await_ready();
            let took = began.elapsed();
            println!("{release:?}: bare {bare:?}, with both programs {took:?}");
            assert!(
                took < bare + Duration::from_secs(1),
                "{took:?} against {bare:?}"
            );
        }
    }

    #[test]
    fn readiness_follows_the_majority_both_ways() {
        let mut pods = Pods::new(V3_5_27, 3);
        pods.members
            .iter_mut()
            .for_each(test_support::sidecar::Pod::start);
        pods.members
            .iter()
            .for_each(test_support::sidecar::Pod::await_ready);
        for index in [1, 2] {
            pods.members[index].signal_etcd(Signal::SIGTERM);
            pods.members[index].etcd_ended();
        }
        let down =
            test_support::sidecar::time("the rest is not ready", || !pods.members[0].is_ready());
        pods.members[1].start_etcd();
        pods.members[1].await_ready();
        let up =
            test_support::sidecar::time("the rest is ready again", || pods.members[0].is_ready());
        println!("not ready {down:?} after the majority was lost, ready {up:?} after it was back");
        // A member stays ready for the duration of an election.
        assert!((Duration::from_secs(2)..Duration::from_secs(7)).contains(&down));
        assert!(up < Duration::from_secs(2));
    }
}
