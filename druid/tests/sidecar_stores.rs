//! Backup and restore through `druid server` with an S3 store, and with etcd authentication.

use std::fs;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use test_support::etcd::Release;
use test_support::etcd::Release::{V3_4_34, V3_5_27};
use test_support::sidecar::backed::{
    ask, await_based, enable_auth, everything, is_covered, kill_all, log_in, names, put,
    terminate_server, with_store,
};
use test_support::sidecar::{Pod, Pods, get};
use test_support::stores::{S3_SECRET, S3Server};
use test_support::tcp_proxy::{Mode, relay};
use test_support::wait::until;

/// A member whose store is this server, at this address.
fn with_s3(release: Release, server: &S3Server, url: &str, extra: &[&str]) -> Pods {
    let mut pods = with_store(release, &[]);
    let member = &mut pods.members[0];
    let local = |it: &String| it.starts_with("--storage-provider") || it.contains("container");
    member.server_args.retain(|it| !local(it));
    member.server_args.push("--storage-provider=S3".to_owned());
    let extra = extra.iter().map(|it| (*it).to_owned());
    member.server_args.extend(extra);
    member.environment = server.variables_for(url, S3_SECRET);
    member.store = server.objects().join("etcd-main/v2");
    pods
}

/// Writes data, deletes the volume, and checks the restored data.
fn loses_its_volume(member: &mut Pod) {
    let expected = everything(member);
    kill_all(member);
    fs::remove_dir_all(member.data_dir()).unwrap();
    member.start();
    member.await_ready();
    if member.token.is_some() {
        log_in(member);
    }
    assert_eq!(everything(member), expected);
    assert!(
        member
            .log("server")
            .contains("restored from the backup store")
    );
}

#[test]
fn s3_backup_is_restored_and_garbage_collected() {
    for release in [V3_4_34, V3_5_27] {
        let server = S3Server::start();
        let collects = [
            "--garbage-collection-period=1100ms",
            "--garbage-collection-policy=LimitBased",
            "--max-backups=1",
        ];
        let mut pods = with_s3(release, &server, &server.url(), &collects);
        let member = &mut pods.members[0];
        member.start();
        member.await_ready();
        await_based(member);
        for i in 0..20 {
            put(member, &format!("k-{i}"), &"x".repeat(1000));
        }
        let delta = ask(member, "/snapshot/delta");
        put(member, "a", "1");
        let full = ask(member, "/snapshot/full");
        // Only the older full snapshot and its delta are deleted. The delta that ends at the revision of the newer full
        // snapshot is kept.
        let kept = full["snapName"].as_str().unwrap().to_owned();
        let last = |name: &str| name.split('-').nth(2).map(str::to_owned);
        assert_ne!(delta["snapName"], Value::Null);
        until("what is too much is gone", || {
            let names = names(member);
            names.contains(&kept) && names.iter().all(|it| last(it) == last(&kept))
        });
        put(member, "b", "2");
        let last = put(member, "c", "3");
        terminate_server(member);
        assert!(is_covered(member, last), "{last}: {:?}", names(member));
        loses_its_volume(member);
        // New snapshots continue the existing chain.
        until("it leads", || member.leads());
        ask(member, "/snapshot/delta");
        let next = put(member, "more", "z");
        let delta = ask(member, "/snapshot/delta");
        let range = (&delta["startRevision"], &delta["lastRevision"]);
        assert_eq!(range, (&json!(next), &json!(next)));
        assert!(server.open_uploads().is_empty());
    }
}

#[test]
fn s3_outage_is_reported_and_loses_nothing() {
    let server = S3Server::start();
    let relay = relay(&server.address().to_string(), Mode::Up);
    let url = format!("http://127.0.0.1:{}", relay.address().port());
    let mut pods = with_s3(V3_5_27, &server, &url, &[]);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    await_based(member);
    put(member, "a", "1");
    ask(member, "/snapshot/delta");
    assert_eq!(member.ask("/backup/healthz").status, 200);

    relay.set_mode(Mode::Busy);
    put(member, "b", "2");
    let began = Instant::now();
    let reply = member.ask("/snapshot/delta");
    assert_eq!(reply.status, 500);
    assert!(reply.body.contains("503"), "{}", reply.body);
    until("its health says so", || {
        let reply = member.ask("/backup/healthz");
        reply.status == 503 && reply.body.contains("503")
    });
    let (requests, took) = (relay.refused(), began.elapsed());
    // Up to three uploads and two checks for a second writer are each tried five times, with pauses.
    assert!((6..=25).contains(&requests), "{requests} within {took:?}");
    assert!(
        member
            .ask("/metrics")
            .body
            .contains("druid_backup_healthy 0\n")
    );
    relay.set_mode(Mode::Down);
    put(member, "c", "3");
    std::thread::sleep(Duration::from_millis(300));

    relay.set_mode(Mode::Up);
    let last = put(member, "d", "4");
    until("it is healthy again", || {
        // Null if an automatic retry succeeded first.
        get(member.sidecar, "/snapshot/delta").is_some()
            && is_covered(member, last)
            && member.ask("/backup/healthz").status == 200
    });
    loses_its_volume(member);
}

#[test]
fn etcd_with_authentication_is_backed_up_and_restored() {
    for release in [V3_4_34, V3_5_27] {
        let login = ["--etcd-username=root", "--etcd-password=secret"];
        let mut pods = with_store(release, &login);
        let member = &mut pods.members[0];
        member.start();
        member.await_ready();
        await_based(member);
        enable_auth(member);
        put(member, "a", "1");
        // Delta snapshots do not contain users.
        ask(member, "/snapshot/full");
        let last = put(member, "b", "2");
        assert_eq!(ask(member, "/snapshot/delta")["lastRevision"], last);

        // Restarting etcd invalidates authentication tokens.
        let etcd = Pid::from_raw(member.etcd_pid());
        kill(etcd, Signal::SIGKILL).unwrap();
        member.etcd_ended();
        member.start_etcd();
        member.await_ready();
        log_in(member);
        until("it leads", || member.leads());
        let next = put(member, "c", "3");
        let delta = ask(member, "/snapshot/delta");
        assert_eq!(delta["startRevision"], next, "{delta}");
        loses_its_volume(member);

        // A wrong password is reported and does not crash the sidecar.
        terminate_server(member);
        let right = member.server_args.pop().unwrap();
        member.server_args.push(right.replace("secret", "wrong"));
        member.start_server();
        until("it says so", || {
            get(member.sidecar, "/backup/healthz").is_some_and(|reply| {
                reply.status == 503 && reply.body.contains("invalid user ID or password")
            })
        });
    }
}

#[test]
fn store_ahead_of_etcd_is_reported_and_etcd_is_backed_up_beside_it() {
    let mut pods = with_store(V3_5_27, &[]);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    await_based(member);
    terminate_server(member);
    // Replace the store with that of another cluster, which is at revision 102.
    let genuine = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/store/v2");
    fs::remove_dir_all(&member.store).unwrap();
    fs::create_dir_all(&member.store).unwrap();
    for entry in fs::read_dir(genuine).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), member.store.join(entry.file_name())).unwrap();
    }
    let before = names(member);
    member.start_server();
    let says = "of the backup store, which reaches revision 102";
    until("its health says so", || {
        get(member.sidecar, "/backup/healthz")
            .is_some_and(|reply| reply.status == 503 && reply.body.contains(says))
    });
    for path in ["/snapshot/full", "/snapshot/delta"] {
        let last = put(member, path, "1");
        assert_eq!(ask(member, path)["lastRevision"], last, "{path}");
    }
    assert_eq!(member.ask("/snapshot/full?final=true").status, 500);
    let metrics = member.ask("/metrics").body;
    assert!(metrics.contains("druid_backup_healthy 1\n"), "{metrics}");
    put(member, "a", "1");
    terminate_server(member);
    assert_eq!(names(member), before);
}
