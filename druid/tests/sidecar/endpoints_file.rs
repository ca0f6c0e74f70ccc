//! Externally managed members that find each other through an endpoints file. Each has a loopback address of its own.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use nix::sys::signal::Signal;
use serde_json::json;
use test_support::etcd::Release::V3_5_27;
use test_support::etcd::free_ports;
use test_support::sidecar::backed::{ask, await_based, call, everything, put};
use test_support::sidecar::{Pod, Pods};
use test_support::wait::until;

use super::leases::Leases;

pub(crate) const ADDRESSES: [&str; 3] = ["127.0.0.11", "127.0.0.12", "127.0.0.13"];

pub(crate) fn file(member: &Pod) -> PathBuf {
    member.home.join("endpoints")
}

fn prepare() -> Pods {
    let mut pods = prepare_on(free_ports(1)[0]);
    for member in &mut pods.members {
        member.server_args.extend([
            "--enable-endpoints-refresh=true".to_owned(),
            "--endpoints-refresh-interval=1s".to_owned(),
        ]);
    }
    pods
}

/// Prepares members with the configuration that the operator renders, and with one backup store.
pub(crate) fn prepare_on(client: u16) -> Pods {
    let mut pods = Pods::new(V3_5_27, ADDRESSES.len());
    let peer = free_ports(1)[0];
    let store = pods.dir.path().join("store");
    fs::create_dir(&store).unwrap();

    for (member, address) in pods.members.iter_mut().zip(ADDRESSES) {
        let mounted = json!({
            "advertise-client-urls": { "a-local": [format!("http://localhost:{client}")] },
            "initial-advertise-peer-urls": { "a-local": [format!("http://localhost:{peer}")] },
            "initial-cluster": format!("a-local=http://localhost:{peer}"),
            "listen-client-urls": format!("{},http://{address}:{client}", member.client_url()),
            "listen-peer-urls": format!("http://{address}:{peer}"),
            "data-dir": member.data_dir(),
            "enable-grpc-gateway": true,
        });
        fs::write(member.home.join("mounted.yaml"), mounted.to_string()).unwrap();
        symlink(&store, member.home.join("bkp")).unwrap();

        member.name = format!("a-{address}");
        member.service = String::from("http://127.0.0.1:9");
        member.environment = vec![
            ("POD_IP".to_owned(), address.to_owned()),
            ("ENDPOINTS".to_owned(), file(member).display().to_string()),
        ];
        member.server_args = vec![
            format!("--endpoints={}", member.client_url()),
            "--storage-provider=Local".to_owned(),
            "--store-container=bkp".to_owned(),
            "--store-prefix=etcd-main".to_owned(),
            format!("--snapstore-temp-directory={}/temp", member.home.display()),
        ];
    }
    pods
}

pub(crate) fn await_voters(member: &Pod, count: usize) {
    until("all members vote", || {
        let list = call(member, "/v3/cluster/member/list", &json!({}));
        let members = list["members"].as_array().unwrap();
        members
            .iter()
            .filter(|it| it["isLearner"].is_null())
            .count()
            == count
    });
}

#[test]
fn members_join_through_the_file_and_an_outdated_file_starts_no_second_cluster() {
    let mut pods = prepare();
    let first = &mut pods.members[0];
    fs::write(file(first), "").unwrap();
    first.start();
    await_based(first);
    put(first, "first", "alone");

    // The file of the third member lacks the second.
    for index in [1, 2] {
        let member = &mut pods.members[index];
        fs::write(file(member), ADDRESSES[0]).unwrap();
        member.start();
        member.await_ready();
        await_voters(&pods.members[0], index + 1);
    }
    for member in &pods.members {
        until("the file lists all members", || {
            fs::read_to_string(file(member)).unwrap() == ADDRESSES.join("\n") + "\n"
        });
    }

    // The backup gets ahead of the first member, which then finds only itself in its file.
    let first = &mut pods.members[0];
    first.signal_etcd(Signal::SIGTERM);
    first.etcd_ended();
    first.kill();
    until("another member leads", || {
        pods.members.iter().any(Pod::leads)
    });
    let leader = pods.members.iter().find(|it| it.leads()).unwrap();
    put(leader, "second", "without the first member");
    ask(leader, "/snapshot/full");

    let first = &mut pods.members[0];
    fs::write(file(first), "").unwrap();
    first.start();
    until("it waits for the others", || {
        first
            .log("server")
            .contains("waiting for members that have the later writes")
    });

    fs::write(file(first), ADDRESSES[2]).unwrap();
    first.await_ready();
    await_voters(first, 3);
    put(first, "third", "through the first member");
    assert_eq!(everything(&pods.members[1]).len(), 3);
}

#[test]
fn empty_file_does_not_show_that_the_member_is_alone() {
    let mut pods = prepare();
    let member = &mut pods.members[0];
    fs::write(file(member), "").unwrap();
    member.start();
    await_based(member);

    member.kill();
    fs::remove_dir_all(member.data_dir()).unwrap();
    fs::write(file(member), "").unwrap();

    let unavailable = Leases::new(&[&member.name]);
    unavailable.go_away(true);
    for kubeconfig in [None, Some(unavailable.kubeconfig(&member.home))] {
        member.kubeconfig = kubeconfig;
        fs::remove_file(member.home.join("server.log")).unwrap();
        member.start();

        until("it refuses to start", || {
            assert!(!member.is_ready(), "it has restored the backup");
            let log = member.log("server");
            log.contains("list a running member in its endpoints file")
        });
        member.kill();
    }
}

#[test]
fn sidecar_does_not_start_without_a_valid_file() {
    let mut pods = prepare();
    let member = &mut pods.members[0];

    for (content, cause) in [
        (None, "the file must exist"),
        (Some("127.0.0.12:2379"), "line 1 is not an IP address"),
    ] {
        if let Some(content) = content {
            fs::write(file(member), content).unwrap();
        }
        member.start_server();
        let server = member.server.as_mut().unwrap();
        until("the sidecar exits", || server.try_wait().unwrap().is_some());

        let log = member.log("server");
        assert!(log.contains(cause), "{log}");
    }
}
