//! Tests of `druid server`, mostly together with `druid start-etcd` and real etcd.

mod bootstrap;
pub(crate) mod endpoints_file;
mod histories;
mod initialization;
mod leases;
mod life;
mod removal_marks;
mod replaced_objects;
mod two_clusters;

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use druid_sidecar_core::member::{merge, parse_answer};
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use test_support::druid_binary;
use test_support::etcd::Release;
use test_support::etcd::Release::{V3_4_34, V3_5_27};
use test_support::sidecar::backed::{call, enable_auth};
use test_support::sidecar::{Pod, Pods, get, time};
use test_support::wait::until;

/// Starts members that exist, and waits.
fn running(release: Release, count: usize) -> Pods {
    let mut pods = Pods::new(release, count);
    pods.members.iter_mut().for_each(Pod::start);
    pods.members.iter().for_each(Pod::await_ready);
    pods
}

fn config_line(member: &Pod, key: &str) -> String {
    let reply = member.ask("/config");
    assert_eq!(reply.status, 200, "{}", reply.body);
    let wanted = format!("{key}: ");
    let line = reply
        .body
        .lines()
        .find_map(|line| line.strip_prefix(&wanted));
    line.unwrap().trim_matches('"').to_owned()
}

#[test]
fn the_cluster_size_and_the_log_format_are_right_before_etcd_starts() {
    let mut pods = Pods::new(V3_5_27, 3);
    let member = &mut pods.members[0];
    member.start_server();
    until("the server listens", || {
        get(member.sidecar, "/healthz").is_some()
    });
    let metrics = member.ask("/metrics").body;
    assert!(metrics.contains("\netcdbr_cluster_size 3\n"), "{metrics}");
    let log = member.log("server");
    assert!(log.contains("Z\" level=info msg=\"serving port="), "{log}");
    let is_logrus = |line: &str| line.starts_with("time=\"") && line.ends_with('"');
    assert!(log.lines().all(is_logrus), "{log}");
}

#[test]
fn the_paths_answer_as_etcd_backup_restore_does() {
    let mut pods = Pods::new(V3_5_27, 1);
    let member = &mut pods.members[0];
    member.start_server();
    until("the server listens", || {
        get(member.sidecar, "/healthz").is_some()
    });
    let health = member.ask("/healthz");
    assert_eq!(
        (health.status, health.body.as_str()),
        (503, "{\"health\":false}")
    );
    assert_eq!(member.ask("/initialization/status").body, "New");
    assert_eq!(member.initialise("full"), "Successful");
    // Reading the status does not reset it.
    assert_eq!(member.ask("/initialization/status").body, "Successful");
    assert_eq!(member.initialise("sanity"), "Successful");
    for path in [
        "/snapshot/full",
        "/snapshot/full?final=true",
        "/snapshot/delta",
        "/snapshot/latest",
    ] {
        assert_eq!(member.ask(path).status, 405, "{path}");
    }
    assert_eq!(member.ask("/snapshot/full?final=perhaps").status, 400);
    assert_eq!(member.ask("/nothing").status, 404);
    let metrics = member.ask("/metrics");
    assert!(
        metrics
            .headers
            .contains("content-type: text/plain; version=0.0.4")
    );
    assert!(
        metrics
            .body
            .contains("\netcdbr_validation_duration_seconds_count{succeeded=\"true\"} 2\n")
    );
    assert!(!metrics.headers.contains("strict-transport-security"));
    // There is no store that could be behind.
    assert!(!metrics.body.contains("druid_backup"));
    is_silent(member);
    member.start_etcd();
    member.await_ready();
    let reply = said_of(member);
    let status = reply.members[&"main-0".into()].status().unwrap();
    assert_eq!(status.version.to_string(), "3.5.27");
    assert!(status.db_size > 0 && status.revision > 0, "{status:?}");
    assert_eq!(reply.alarms, Answered::Known(Vec::new()));
    let Answered::Known(listed) = &reply.membership else {
        panic!("{reply:?}");
    };
    assert_eq!(listed.len(), 1, "{listed:?}");
    until("it leads", || member.leads());
    assert_eq!(member.ask("/healthz").body, "{\"health\":true}");
    // Starting etcd resets the result.
    assert_eq!(member.ask("/initialization/status").body, "New");
    assert_eq!(member.ask("/backup/healthz").status, 200);
    // Initialization fails harmlessly while etcd holds the database lock.
    assert_eq!(member.initialise("full"), "Failed");
    assert!(member.log("server").contains("another process holds"));
    assert!(member.is_ready());
    // The sidecar still responds while its member hangs.
    let etcd = Pid::from_raw(member.etcd_pid());
    kill(etcd, Signal::SIGSTOP).unwrap();
    until("each of its threads has stopped", || is_stopped(etcd));
    is_silent(member);
    kill(etcd, Signal::SIGCONT).unwrap();
    member.signal_etcd(Signal::SIGTERM);
    member.etcd_ended();
    until("it does not lead", || !member.leads());
}

/// On a busy machine, threads keep running briefly after the signal.
fn is_stopped(process: Pid) -> bool {
    let mut threads = fs::read_dir(format!("/proc/{process}/task")).unwrap();
    threads.all(|it| {
        let stat = fs::read_to_string(it.unwrap().path().join("stat"));
        stat.is_ok_and(|it| it.contains(") T "))
    })
}

/// Returns the member status that the sidecar reports.
fn said_of(member: &Pod) -> ClusterState {
    let reply = member.ask("/member");
    let reported = parse_answer(reply.status, reply.body.as_bytes()).unwrap();
    merge([("main-0".into(), reported)].into()).unwrap()
}

fn is_silent(member: &Pod) {
    let reply = said_of(member);
    let answer = &reply.members[&"main-0".into()];
    assert!(matches!(answer, Answer::Silent(_)), "{reply:?}");
    assert!(
        matches!(reply.membership, Answered::Unknown(_)),
        "{reply:?}"
    );
}

#[test]
fn leadership_is_reported_immediately_after_a_transfer() {
    let mut pods = Pods::new(V3_5_27, 2);
    pods.mounted["enable-grpc-gateway"] = json!(true);
    pods.write_mounted();
    for member in &mut pods.members {
        member.server_args = vec!["--reelection-period=1h".to_owned()];
        member.start();
    }
    pods.members.iter().for_each(Pod::await_ready);
    let status = |member| call(member, "/v3/maintenance/status", &json!({}));
    let id = |member| status(member)["header"]["member_id"].clone();
    let [mut from, mut to] = [&pods.members[0], &pods.members[1]];
    for _ in 0..2 {
        if status(to)["leader"] == id(to) {
            (from, to) = (to, from);
        }
        let target = json!({ "targetID": id(to) });
        call(from, "/v3/maintenance/transfer-leadership", &target);
        assert_eq!((from.leads(), to.leads()), (false, true));
    }
}

#[test]
fn the_configuration_is_that_of_this_member_alone() {
    let mut pods = Pods::new(V3_5_27, 3);
    pods.members[1].start_server();
    let member = &pods.members[1];
    until("the server listens", || {
        get(member.sidecar, "/healthz").is_some()
    });
    assert_eq!(config_line(member, "name"), "a-1");
    assert_eq!(
        config_line(member, "advertise-client-urls"),
        member.client_url()
    );
    assert_eq!(
        config_line(member, "initial-advertise-peer-urls"),
        member.peer_url()
    );
    assert_eq!(config_line(member, "initial-cluster-state"), "new");
    assert_eq!(config_line(member, "quota-backend-bytes"), "8589934592");
    assert_eq!(config_line(member, "initial-cluster").split(',').count(), 3);
    // The file is read on every request, because it can change at runtime.
    pods.mounted["advertise-client-urls"]
        .as_object_mut()
        .unwrap()
        .remove("a-1");
    pods.write_mounted();
    let reply = pods.members[1].ask("/config");
    assert_eq!(reply.status, 500);
    assert!(
        reply.body.contains("advertise-client-urls") && reply.body.contains("a-1"),
        "{}",
        reply.body
    );
}

#[test]
fn foreign_volume_is_refused_and_left_unchanged() {
    let mut pods = Pods::new(V3_5_27, 1);
    let member = &mut pods.members[0];
    let guard = member.home.join("data/safe_guard");
    fs::write(&guard, "other").unwrap();
    member.start_server();
    assert_eq!(member.initialise("full"), "Failed");
    let log = member.log("server");
    assert!(log.contains("the volume belongs to other"), "{log}");
    assert_eq!(fs::read(&guard).unwrap(), b"other");
    assert!(!member.data_dir().exists());
    // The suggested remedy works.
    fs::remove_file(&guard).unwrap();
    assert_eq!(member.initialise("full"), "Successful");
    assert_eq!(fs::read(&guard).unwrap(), b"ns");
}

#[test]
fn a_member_that_lost_its_data_joins_again_and_votes_again() {
    for (release, auth) in [(V3_4_34, false), (V3_5_27, false), (V3_5_27, true)] {
        let mut pods = Pods::new(release, 3);
        if auth {
            pods.mounted["enable-grpc-gateway"] = json!(true);
            pods.write_mounted();
            let login = ["--etcd-username=root", "--etcd-password=secret"];
            for member in &mut pods.members {
                member.server_args.extend(login.map(str::to_owned));
            }
        }
        pods.members.iter_mut().for_each(Pod::start);
        pods.members.iter().for_each(Pod::await_ready);
        if auth {
            enable_auth(&mut pods.members[0]);
        }
        let member = &mut pods.members[2];
        member.signal_etcd(Signal::SIGTERM);
        member.etcd_ended();
        fs::rename(member.data_dir(), member.home.join("lost")).unwrap();
        member.start_etcd();
        let took = time("it is ready again", || member.is_ready());
        println!("{release:?}, auth {auth}: joined again in {took:?}");
        let log = member.log("server");
        assert!(log.contains("action=Rejoin"), "{log}");
        until("it votes", || {
            member
                .log("server")
                .contains("learner promoted to voting member")
        });
        until("it says so", || {
            get(member.sidecar, "/metrics")
                .unwrap()
                .body
                .contains("\netcdbr_is_learner 0\n")
        });
        assert!(member.ask("/metrics").body.contains(
            "etcdbr_restoration_duration_seconds_count{restore=\"single_member\",succeeded=\"true\"} 1"
        ));
    }
}

#[test]
fn a_cluster_grows_by_learners_that_get_a_vote() {
    let mut pods = Pods::new(V3_5_27, 3);
    pods.mount(1);
    pods.members[0].start();
    pods.members[0].await_ready();
    pods.mount(3);
    for index in [1, 2] {
        pods.members[index].start();
        pods.members[index].await_ready();
        let log = pods.members[index].log("server");
        assert!(log.contains("action=Join"), "{log}");
        until("it votes", || {
            pods.members[index]
                .log("server")
                .contains("learner promoted to voting member")
        });
    }
    // The first sidecar started with a configuration of one member.
    until("the cluster size is current", || {
        let metrics = pods.members[0].ask("/metrics").body;
        metrics.contains("\netcdbr_cluster_size 3\n")
    });
    // Now two are enough.
    pods.members[0].signal_etcd(Signal::SIGTERM);
    pods.members[0].etcd_ended();
    until("another leads", || {
        pods.members[1].leads() || pods.members[2].leads()
    });
}

#[test]
fn a_member_with_data_does_not_wait_for_a_majority_that_is_gone() {
    let mut pods = running(V3_5_27, 3);
    for member in &mut pods.members {
        member.signal_etcd(Signal::SIGTERM);
    }
    for member in &mut pods.members {
        member.etcd_ended();
    }
    // The first member blocks without quorum. The second must not wait for it.
    pods.members[0].start_etcd();
    until("the first runs", || {
        pods.members[0]
            .log("etcd")
            .matches("etcd was started")
            .count()
            == 2
    });
    pods.members[1].start_etcd();
    let took = time("the second runs too", || pods.members[1].is_ready());
    println!("a majority again after {took:?}");
    assert!(took < Duration::from_secs(8), "{took:?}");
    assert!(pods.members[1].log("server").contains("action=Keep"));
}

#[test]
fn peer_urls_that_differ_from_the_configuration_are_corrected() {
    let mut pods = running(V3_5_27, 1);
    let own = pods.members[0].peer_url();
    pods.mounted["initial-advertise-peer-urls"] = json!({"a-0": [own, "http://127.0.0.1:9"]});
    pods.write_mounted();
    let member = &mut pods.members[0];
    let mut old = member.server.take().unwrap();
    old.kill().unwrap();
    old.wait().unwrap();
    member.start_server();
    until("they are corrected", || {
        member
            .log("server")
            .contains("restart etcd so that it listens")
    });
    let members = get(member.peer, "/members").unwrap().body;
    assert!(members.contains("http://127.0.0.1:9\""), "{members}");
}

#[test]
fn etcd_that_started_with_its_new_peer_urls_is_not_restarted() {
    let mut pods = running(V3_5_27, 1);
    let own = pods.members[0].peer_url();
    test_support::sidecar::backed::kill_all(&mut pods.members[0]);
    pods.mounted["initial-advertise-peer-urls"] = json!({"a-0": [own, "http://127.0.0.1:9"]});
    pods.write_mounted();
    let member = &mut pods.members[0];
    member.start();
    until("they are corrected", || {
        member.log("server").contains("peer URLs updated")
    });
    member.await_ready();
    let members = get(member.peer, "/members").unwrap().body;
    assert!(members.contains("http://127.0.0.1:9\""), "{members}");
    assert!(!member.log("server").contains("restart etcd"));
}

#[test]
fn sidecar_exits_promptly_on_a_signal() {
    let mut pods = Pods::new(V3_5_27, 1);
    let member = &mut pods.members[0];
    member.start_server();
    until("the server listens", || {
        get(member.sidecar, "/healthz").is_some()
    });
    let mut server = member.server.take().unwrap();
    let pid = Pid::from_raw(server.id().try_into().unwrap());
    kill(pid, Signal::SIGTERM).unwrap();
    let took = time("it has ended", || server.try_wait().unwrap().is_some());
    assert_eq!(server.wait().unwrap().code(), Some(0));
    assert!(took < Duration::from_secs(2), "{took:?}");
}

/// The operator's flags, except those of the backup store.
#[test]
fn the_operator_s_command_line_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let port = test_support::etcd::free_ports(1)[0];
    let mut server = Command::new(druid_binary())
        .args([
            "server",
            &format!("--server-port={port}"),
            "--schedule=0 */24 * * *",
            "--delta-snapshot-period=5m0s",
            "--delta-snapshot-retention-period=0s",
            "--delta-snapshot-memory-limit=104857600",
            "--garbage-collection-policy=LimitBased",
            "--max-backups=7",
            "--garbage-collection-period=12h0m0s",
            "--compress-snapshots=true",
            "--compression-policy=gzip",
            "--etcd-snapshot-timeout=15m",
            "--enable-snapshot-lease-renewal=true",
            "--full-snapshot-lease-name=a-full-snap",
            "--delta-snapshot-lease-name=a-delta-snap",
            "--defragmentation-schedule=0 */24 * * *",
            "--etcd-defrag-timeout=15m",
            "--auto-compaction-mode=periodic",
            "--auto-compaction-retention=30m",
            "--insecure-transport=true",
            "--insecure-skip-tls-verify=true",
            "--endpoints=http://127.0.0.1:1",
            "--service-endpoints=http://127.0.0.1:1",
            "--data-dir=/var/etcd/data/new.etcd",
            "--restoration-temp-snapshots-dir=/var/etcd/data/restoration.temp",
            "--etcd-connection-timeout=5m",
            "--use-etcd-wrapper=true",
            "--enable-member-lease-renewal=true",
            "--k8s-heartbeat-duration=10s",
            "--embedded-etcd-quota-bytes=8589934592",
            "--enable-profiling=true",
            "--etcd-connection-timeout-leader-election=5s",
            "--reelection-period=5s",
        ])
        .env("HOME", dir.path())
        .env_remove("POD_NAME")
        .stderr(fs::File::create(dir.path().join("log")).unwrap())
        .spawn()
        .unwrap();
    let up = time("it serves", || get(port, "/healthz").is_some());
    server.kill().unwrap();
    server.wait().unwrap();
    let log = fs::read_to_string(dir.path().join("log")).unwrap();
    for reported in [
        "--auto-compaction-mode has no effect",
        "Leases are disabled: POD_NAME",
    ] {
        assert!(log.contains(reported), "{log}");
    }
    assert!(up < Duration::from_secs(5));
}

#[test]
fn invalid_flag_is_named_in_the_error() {
    for (arg, says) in [
        (
            "--defragmentation-schedule=never",
            "--defragmentation-schedule",
        ),
        ("--endpoints=ftp://127.0.0.1:1", "--endpoints"),
        ("--reelection-period=10ms", "--reelection-period"),
        ("--etcd-defrag-timeout=15", "15"),
        ("--server-cert=/x", "--server-key"),
    ] {
        let output = Command::new(druid_binary())
            .args(["server", arg])
            .output()
            .unwrap();
        let reply = String::from_utf8(output.stderr).unwrap();
        assert!(
            !output.status.success() && reply.contains(says),
            "{arg}: {reply}"
        );
    }
}

#[test]
fn three_members_without_data_form_one_cluster() {
    for release in [V3_4_34, V3_5_27] {
        let mut pods = Pods::new(release, 3);
        pods.members.iter_mut().for_each(Pod::start);
        pods.members.iter().for_each(Pod::await_ready);

        until("exactly one member leads", || {
            pods.members.iter().filter(|it| it.leads()).count() == 1
        });
        for member in &pods.members {
            let log = member.log("server");
            assert!(log.contains("action=Begin") || log.contains("action=Follow"));
        }
    }
}

mod timing {
    use super::*;

    #[test]
    #[ignore = "benchmark: see docs/development.md"]
    fn three_members_without_data_are_given_their_configuration_within_three_seconds() {
        for release in [V3_4_34, V3_5_27] {
            let mut pods = Pods::new(release, 3);
            let began = Instant::now();
            pods.members.iter_mut().for_each(Pod::start);
            let reported = |it: &Pod| it.log("etcd").contains("configuration received");
            let given = time("all have it", || pods.members.iter().all(reported));
            pods.members.iter().for_each(Pod::await_ready);
            let ready = began.elapsed();
            println!(
                "{release:?}: initialisation and configuration {given:?}, all ready {ready:?}"
            );
            assert!(given < Duration::from_secs(3), "{given:?}");
        }
    }
}
