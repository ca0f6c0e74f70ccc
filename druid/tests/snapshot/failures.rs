//! `druid snapshot` with members that are down, wrong credentials and a store that fails.

use test_support::damage::Damage;

use super::*;

pub(crate) fn enable_auth(url: &str) {
    gateway::call(
        url,
        "/v3/auth/user/add",
        &json!({"name": "root", "password": "secret"}),
    );
    gateway::call(
        url,
        "/v3/auth/user/grant",
        &json!({"user": "root", "role": "root"}),
    );
    gateway::call(url, "/v3/auth/enable", &json!({}));
}

fn covers(live: &Live, last: i64) -> bool {
    let mut names = files(&live.store()).into_keys();
    names.any(|it| it.to_str().unwrap().contains(&format!("-{last:08}-")))
}

#[test]
fn wrong_credentials_fail_at_once_in_every_mode() {
    let live = empty(1);
    enable_auth(live.url());
    for mode in [&[][..], &["--once=full"], &["--once=delta"]] {
        let mut command = assert_cmd::Command::from_std(live.snapshot(mode));
        command
            .arg("--user=root:mistyped")
            .timeout(Duration::from_secs(20));
        let text = stderr(command.assert().code(1).get_output());
        assert!(
            text.contains("invalid user ID or password") && !text.contains("mistyped"),
            "{text}"
        );
    }
}

#[test]
fn single_snapshot_of_a_corrupt_database_is_kept_and_fails() {
    let live = Live::start(Release::V3_5_27);
    live.once("full");
    let last = gateway::put(live.url(), "last", b"value");

    // The scan is no reason to lose the snapshot.
    let unscanned = ["--once=full", "--snapstore-temp-directory=/dev/null/scan"];
    refused(
        &mut live.snapshot(&unscanned),
        "is stored, but it cannot be scanned",
    );
    assert!(covers(&live, last));

    Damage::Record.apply(&live.etcd.nodes[0].data.join("member/snap/db"));
    let last = gateway::put(live.url(), "last", b"value");
    let piped = druid(&["snapshot", "-", "--once=full", "--endpoints", live.url()]);
    for mut command in [live.snapshot(&["--once=full"]), piped] {
        let output = command.output().unwrap();
        let text = stderr(&output);
        assert_eq!(output.status.code(), Some(2), "{text}");
        assert!(text.contains("database is corrupt"), "{text}");
    }
    assert!(covers(&live, last));
}

#[test]
fn shutdown_without_a_backup_is_a_failure() {
    let mut live = empty(1);
    live.etcd.nodes[0].kill();
    let running = live.running(&[]);
    assert!(running.log().contains("cannot connect"));
    let log = running.stop_with(1);
    assert!(log.contains("the backup is incomplete"), "{log}");
}

#[test]
fn change_of_users_just_before_the_shutdown_is_stored() {
    let live = empty(1);
    let running = live.running(&["--delta-snapshot-period=1h"]);
    until("there is a base", || {
        running.log().contains("full snapshot taken")
    });

    let user = json!({"name": "app", "password": "secret"});
    gateway::call(live.url(), "/v3/auth/user/add", &user);
    running.stop();

    let restored = restored(&live.store(), Release::V3_5_27);
    let users = gateway::call(
        &restored.nodes[0].client_url,
        "/v3/auth/user/list",
        &json!({}),
    );
    assert_eq!(users["users"], json!(["app"]));
}

#[test]
fn shutdown_after_losing_access_is_a_failure() {
    let live = empty(1);
    let running = live.running(&["--delta-snapshot-period=1h"]);
    until("there is a base", || {
        running.log().contains("full snapshot taken")
    });
    enable_auth(live.url());
    let log = running.stop_with(1);
    assert!(log.contains("authentication is enabled"), "{log}");
}

#[test]
#[ignore = "slow: the process retries its last upload for a minute before it exits with code 1"]
fn shutdown_with_changes_that_cannot_be_stored_is_a_failure() {
    let live = empty(1);
    let running = live.running(&["--delta-snapshot-period=1h"]);
    until("there is a base", || {
        running.log().contains("full snapshot taken")
    });
    fs::remove_dir_all(live.store()).unwrap();
    fs::write(live.store(), "").unwrap();
    live.write(3);
    let log = running.stop_with(1);
    assert!(log.contains("the backup is incomplete"), "{log}");
}

#[test]
fn backups_continue_on_the_next_member_and_without_quorum() {
    let mut live = empty(3);
    let all = format!("--endpoints={}", live.etcd.endpoints());
    let survivor = live.etcd.nodes[2].client_url.clone();
    let first = live.write(3);
    let running = live.running(&[&all, "--delta-snapshot-period=1s"]);
    until("there is a base", || covers(&live, first));
    live.etcd.nodes[0].kill();
    until("another member is selected", || {
        running.log().contains(" instead")
    });
    live.etcd.nodes[2].await_health();
    let last = gateway::put(&survivor, "after", b"failover");
    running.stop();
    assert!(covers(&live, last));

    for mode in ["--once=delta", "--once=full"] {
        let last = gateway::put(&survivor, mode, b"x");
        let output = succeed(&mut live.snapshot(&[&all, mode, "-ojson"]));
        assert_eq!(json(&output)["last"], last);
        assert!(stderr(&output).contains(live.url()), "{output:?}");
    }

    let last = gateway::put(&survivor, "only", b"on the survivor");
    live.etcd.nodes[1].kill();
    let mut as_final = live.snapshot(&[&all, "--once=full", "--final"]);
    let refusal = std::thread::spawn(move || refused(&mut as_final, "quorum"));
    let output = succeed(&mut live.snapshot(&[&all, "--once=full", "-ojson"]));
    refusal.join().unwrap();
    assert!(
        stderr(&output).contains("no listed member has quorum"),
        "{output:?}"
    );
    assert_eq!(json(&output)["quorum"], false);
    assert_eq!(json(&output)["last"], last);
    let copy = restored(&live.store(), Release::V3_4_34);
    assert_eq!(
        gateway::everything(&copy.nodes[0].client_url),
        gateway::everything(&survivor)
    );
}

#[test]
fn another_history_in_the_store_is_a_warning() {
    let (live, other) = (empty(1), empty(1));
    live.write(9);
    gateway::put(other.url(), "other", b"x");
    for mode in ["--once=full", "--once=delta"] {
        assert_eq!(stderr(&succeed(&mut live.snapshot(&[mode]))), "");
        let text = stderr(&succeed(&mut live.snapshot(&[mode, "-e", other.url()])));
        assert!(text.contains("new timeline started"), "{text}");
        assert_eq!(
            text.matches("is backed up on timeline").count(),
            1,
            "{text}"
        );
        fs::remove_dir_all(live.store()).unwrap();
    }
}

#[test]
fn metrics_show_when_the_backups_stop() {
    let mut live = empty(1);
    let port = test_support::etcd::free_ports(1)[0];
    let address = format!("--metrics-address=127.0.0.1:{port}");
    let _running = live.running(&[&address, "--delta-snapshot-period=1s"]);
    let expect_sample = |sample: &str| {
        until(sample, || {
            test_support::etcd::http_get(&format!("http://127.0.0.1:{port}"), "/metrics")
                .is_some_and(|text| text.lines().any(|line| line == sample))
        });
    };

    expect_sample(r#"etcdbr_snapshot_latest_revision{kind="Full"} 1"#);
    expect_sample("druid_backup_healthy 1");
    let second = live.snapshot(&[&address]).output().unwrap();
    assert!(stderr(&second).contains("specify another --metrics-address"));

    live.etcd.nodes[0].kill();
    expect_sample("druid_backup_healthy 0");
}
