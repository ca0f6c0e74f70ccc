//! The remedy of `MemberMarkedRemoved` for an Etcd: restart the pod.

use druid_upgrade::etcd::member_files::MemberFiles;
use nix::sys::signal::Signal;

use super::running;
use test_support::etcd::Release::{self, V3_4_34, V3_5_34, V3_6_15};
use test_support::etcd::http_get;
use test_support::sidecar::{Pod, Pods};
use test_support::wait::until;

fn roll(pods: &mut Pods, to: Release) {
    for member in &mut pods.members {
        member.signal_etcd(Signal::SIGTERM);
        member.etcd_ended();
        member.kill();
        member.binary = to.path();
        member.start();
        member.await_ready();
    }
}

fn marks(member: &Pod) -> usize {
    let files: MemberFiles = serde_json::from_str(&member.ask("/member/files").body).unwrap();
    files.removed.unwrap().len()
}

#[test]
fn the_sidecar_reports_removal_marks_and_clears_them_at_the_next_start() {
    let mut pods = running(V3_4_34, 3);
    roll(&mut pods, V3_5_34);
    for member in &pods.members {
        until("two members are marked", || marks(member) == 2);
        until("the cluster version is 3.5", || {
            http_get(&member.client_url(), "/version").is_some_and(|it| it.contains("3.5.0"))
        });
    }
    roll(&mut pods, V3_5_34);
    assert!(pods.members.iter().all(|it| marks(it) == 0));
    roll(&mut pods, V3_6_15);
    pods.members.iter().for_each(Pod::await_ready);
}
