//! End-to-end tests of `druid verify`, `inspect` and `restore`: exit codes, output and behavior on a full disk.

mod destination;
mod flags;
mod input;
mod logins;
mod members;
mod point;

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use test_support::etcd::{Cluster, Node, Release, free_ports, keeps};
use test_support::workdir::{
    DELTA, FULL, Workdir, druid, files, genuine, json, large, run, stderr, stdout, tree,
};

#[test]
fn intact_store_is_verified_inspected_and_restored() {
    let workdir = Workdir::genuine();
    let verified = workdir.verify(&[]);
    assert_eq!(verified.status.code(), Some(0), "{verified:?}");
    let text = stdout(&verified);
    assert!(text.contains("Restorable up to revision 102"), "{text}");
    let verified = json(&workdir.verify(&["--output", "json"]));
    assert_eq!(verified["restore"]["possible"], "yes");
    assert_eq!(verified["restore"]["revision"], 102);
    assert_eq!(verified["snapshots"][1]["state"], "whole");
    let store = workdir.text("store");
    let inspected = run(&["inspect", &store, "--output=json"]);
    assert_eq!(inspected.status.code(), Some(0));
    assert_eq!(json(&inspected)["snapshots"][0]["state"], "unread");
    // As etcd-backup-restore names it.
    let (container, root) = (
        format!("--store-container={}", workdir.text("")),
        "--store-prefix=store",
    );
    let flags = ["--storage-provider=Local", container.as_str(), root];
    let verified = run(&[&["verify"], &flags[..]].concat());
    assert_eq!(verified.status.code(), Some(0), "{verified:?}");

    let restored = workdir.restore(&["--output", "json"]);
    assert_eq!(restored.status.code(), Some(0), "{restored:?}");
    assert_eq!(json(&restored)["restored_revision"], 102);
    assert_eq!(json(&restored)["deltas"], 1);
    // etcd-backup-restore records no TTLs in its deltas.
    let warning = json(&restored)["warnings"][0].as_str().unwrap().to_owned();
    assert!(warning.contains("TTL of 1 lease"), "{warning}");
    assert_eq!(
        stderr(&restored),
        format!("druid restore: warning: {warning}\n")
    );
    let again = workdir.restore(&[]);
    let text = stdout(&again);
    assert!(
        text.contains("Restored revision 102") && text.contains(".before-"),
        "{text}"
    );
    assert!(text.contains("a member that joins"), "{text}");
    let names = workdir.volume();
    assert_eq!(names.len(), 2, "{names:?}");
    // The store is read only.
    let v2 = workdir.path("store/v2");
    assert_eq!(fs::read(v2.join(FULL)).unwrap(), genuine(FULL));
    assert_eq!(fs::read_dir(v2).unwrap().count(), 2);
}

#[test]
fn a_changed_byte_is_named_by_both_commands_and_nothing_is_left() {
    let workdir = Workdir::genuine();
    for (name, step) in [(FULL, 331), (DELTA, 19)] {
        let original = genuine(name);
        for at in (10..original.len())
            .step_by(step)
            .chain([0, original.len() - 1])
        {
            let mut changed = original.clone();
            changed[at] = !changed[at];
            workdir.put(name, &changed);
            let verified = workdir.verify(&[]);
            assert_eq!(verified.status.code(), Some(2), "{name} {at}: {verified:?}");
            assert!(
                stdout(&verified).contains(&format!("corrupt: v2/{name}")),
                "{verified:?}"
            );
            let restored = workdir.restore(&[]);
            assert_eq!(restored.status.code(), Some(1), "{name} {at}: {restored:?}");
            let text = stderr(&restored);
            assert!(text.lines().last().unwrap().contains(name), "{text}");
            assert_eq!(workdir.volume(), Vec::<String>::new());
        }
        workdir.put(name, &original);
    }
}

#[test]
fn json_output_fields_are_stable() {
    const SNAPSHOT: &str = "snapshots/0/key snapshots/0/kind snapshots/0/start snapshots/0/last \
        snapshots/0/created snapshots/0/bytes snapshots/0/codec snapshots/0/final snapshots/0/state \
        snapshots/0/restored foreign parts warnings restore/possible restore/revision restore/base \
        restore/deltas restore/written";
    let workdir = Workdir::genuine();
    let [store, copy, data] = ["store", "copy", "volume/data"].map(|it| workdir.text(it));
    let from = format!("--source-store-container={store}");
    let to = format!("--store-container={copy}");
    let local = [
        "--source-storage-provider=Local",
        "--storage-provider=Local",
    ];
    for (command, fields) in [
        (&["inspect", &store][..], SNAPSHOT),
        (&["verify", &store], SNAPSHOT),
        (&["verify", &store], "snapshots/0/holds"),
        (
            &["restore", &store, "--data-dir", &data],
            "data_dir revision base deltas events skipped_events skipped_snapshots lost rows bytes leases_added alarms \
             moved_aside milliseconds",
        ),
        (
            &["copy", local[0], &from, local[1], &to],
            "copied/0 bytes present left_out failed",
        ),
        (
            &["compact", &store],
            "object revision base deltas rows_before rows bytes unpacked lease_renewed milliseconds",
        ),
    ] {
        keeps(&json(&run(&[command, &["--output=json"]].concat())), fields);
    }
    workdir.put(DELTA, b"");
    let damaged = json(&workdir.verify(&["--output=json"]));
    keeps(&damaged, "snapshots/1/damage restore/possible");
}

#[test]
fn base_accepts_every_form_that_the_commands_print() {
    let workdir = Workdir::genuine();
    let store = workdir.text("store");
    let inspected = json(&run(&["inspect", &store, "--output=json"]));
    let key = inspected["restore"]["base"].as_str().unwrap().to_owned();
    for base in [FULL.to_owned(), format!("{store}/{key}"), key] {
        let restored = workdir.restore(&["--base", &base]);
        assert_eq!(restored.status.code(), Some(0), "{base}: {restored:?}");
    }
    for other in ["", "v2/", DELTA] {
        let restored = workdir.restore(&["--base", other]);
        assert_eq!(restored.status.code(), Some(1), "{other}: {restored:?}");
    }
}

#[test]
fn a_store_may_be_named_by_its_v2() {
    let workdir = Workdir::genuine();
    let (store, v2) = (workdir.text("store"), workdir.text("store/v2"));
    let before = files(&workdir.path("store"));
    let read = |store: &str| json(&run(&["verify", store, "--output=json"]));
    assert_eq!(read(&v2), read(&store));
    let flags = [
        "--source-storage-provider=Local",
        "--storage-provider=Local",
    ];
    let from = format!("--source-store-container={store}");
    let to = format!("--store-container={v2}");
    let copied = run(&["copy", flags[0], flags[1], &from, &to]);
    assert_eq!(copied.status.code(), Some(0), "{copied:?}");
    assert_eq!(files(&workdir.path("store")), before);
}

/// Covers both the plain file with its checksum and a compressed copy.
#[test]
fn the_file_of_etcdctl_snapshot_save_is_restored() {
    let workdir = Workdir::new();
    let mut snapshot = Vec::new();
    let packed = genuine(FULL);
    GzDecoder::new(&packed[..])
        .read_to_end(&mut snapshot)
        .unwrap();
    let data = workdir.text("volume/data");
    for (name, bytes) in [("snapshot.db", &snapshot), ("my backup.gz", &packed)] {
        fs::write(workdir.path(name), bytes).unwrap();
        let command = [
            "restore",
            &workdir.text(name),
            "--data-dir",
            &data,
            "-o=json",
        ];
        let restored = run(&command);
        assert_eq!(restored.status.code(), Some(0), "{name}: {restored:?}");
        assert_eq!(json(&restored)["restored_revision"], 101);
    }
    // A copy of a stopped member's database has no checksum and requires `--skip-hash-check`.
    let copied = workdir.text("db");
    fs::write(&copied, &snapshot[..snapshot.len() - 32]).unwrap();
    let restore = ["restore", &copied, "--data-dir", &data, "-o=json"];
    let refused = run(&restore);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(
        stderr(&refused).contains("--skip-hash-check"),
        "{refused:?}"
    );
    let restored = run(&[&restore[..], &["--skip-hash-check"]].concat());
    assert_eq!(json(&restored)["restored_revision"], 101, "{restored:?}");
    // k3s compresses snapshots as ZIP files.
    fs::write(workdir.path("snapshot.zip"), b"PK\x03\x04").unwrap();
    let packed = run(&["inspect", &workdir.text("snapshot.zip")]);
    assert!(stderr(&packed).contains("`unzip`"), "{packed:?}");
    let mut damaged = snapshot.clone();
    damaged[snapshot.len() / 2] ^= 1;
    let (cut, cut_at_a_page) = (&snapshot[..snapshot.len() / 2], &snapshot[..16 << 10]);
    for bytes in [&b"text"[..], &damaged, cut, cut_at_a_page, b""] {
        fs::write(workdir.path("snapshot.db"), bytes).unwrap();
        let snapshot = workdir.text("snapshot.db");
        let restored = run(&[
            "restore",
            &snapshot,
            "--skip-hash-check",
            "--data-dir",
            &data,
        ]);
        assert_eq!(restored.status.code(), Some(1), "{restored:?}");
    }
}

/// Uses the flags of `etcdbrctl initialize`.
#[test]
fn initialize_restores_a_member_without_data_and_leaves_one_that_has_it() {
    let workdir = Workdir::genuine();
    let container = format!("--store-container={}", workdir.text("store"));
    let data = format!("--data-dir={}", workdir.text("volume/data"));
    let spool = format!("--restoration-temp-snapshots-dir={}", workdir.text("spool"));
    // No etcd is listening, as before a member starts.
    let ports = free_ports(2);
    let endpoints = format!("--endpoints=http://127.0.0.1:{}", ports[0]);
    let cluster = format!("--initial-cluster=default=http://127.0.0.1:{}", ports[1]);
    let peers = format!(
        "--initial-advertise-peer-urls=http://127.0.0.1:{}",
        ports[1]
    );
    let initialize_with = |more: &[&str]| {
        let flags = [
            "initialize",
            "--storage-provider=Local",
            &container,
            &data,
            &spool,
            &endpoints,
            "--validation-mode=full",
            "--insecure-transport=true",
            "--max-fetchers=6",
            "--name=default",
            &cluster,
            &peers,
        ];
        druid(&flags)
            .args(more)
            .env_remove("POD_NAME")
            .output()
            .unwrap()
    };
    let initialize = || initialize_with(&[]);

    workdir.put(DELTA, b"truncated");
    let refused = initialize();
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(
        stderr(&refused).contains("same flags and --accept-loss"),
        "{refused:?}"
    );

    let output = initialize_with(&["--accept-loss"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert!(stderr(&output).contains("--max-fetchers"), "{output:?}");
    let restored = tree(&workdir.path("volume/data"));
    assert!(restored.contains_key(Path::new("member/snap/db")));
    let output = initialize();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert!(tree(&workdir.path("volume/data")) == restored);

    // The accepted restore has started a timeline that is intact.
    fs::remove_dir_all(workdir.path("volume/data")).unwrap();
    let output = initialize();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}

/// gardenadm's configuration file has `https` client URLs, and its container has no certificates.
#[test]
fn initialize_needs_no_certificates_unless_it_may_have_to_query_the_cluster() {
    let workdir = Workdir::genuine();
    let ports = free_ports(2);
    let peer = format!("http://127.0.0.1:{}", ports[1]);
    let initialize = |cluster: &str, kubeconfig: &str| {
        let file = serde_json::json!({
            "advertise-client-urls": { "a": [format!("https://127.0.0.1:{}", ports[0])] },
            "initial-advertise-peer-urls": { "a": [peer] },
            "initial-cluster": cluster,
        });
        fs::write(workdir.path("etcd.yaml"), file.to_string()).unwrap();
        let flags = [
            "initialize",
            "--storage-provider=Local",
            &format!("--store-container={}", workdir.text("store")),
            &format!("--data-dir={}", workdir.text("volume/data")),
            &format!("--restoration-temp-snapshots-dir={}", workdir.text("spool")),
            &format!("--endpoints=http://127.0.0.1:{}", ports[0]),
        ];
        let mut command = druid(&flags);
        command.env("ETCD_CONF", workdir.path("etcd.yaml"));
        command.env("POD_NAME", "a").env("KUBECONFIG", kubeconfig);
        command.output().unwrap()
    };
    let (single, several) = (
        format!("a={peer}"),
        format!("a={peer},b=http://127.0.0.2:1"),
    );
    for (cluster, kubeconfig) in [(&several, ""), (&single, "kubeconfig")] {
        let output = initialize(cluster, kubeconfig);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(stderr(&output).contains("--cacert"), "{output:?}");
        assert!(!workdir.path("volume/data").exists());
    }
    let output = initialize(&single, "");
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert!(workdir.path("volume/data/member/snap/db").exists());
}

#[test]
fn the_name_of_an_object_moves_no_cursor_and_forges_no_line() {
    let workdir = Workdir::genuine();
    workdir.put("Full-1\u{1b}[2J\nNOT RESTORABLE: forged", b"");
    let text = stdout(&run(&["inspect", &workdir.text("store")]));
    assert!(
        text.contains("forged") && !text.contains('\u{1b}'),
        "{text}"
    );
    assert!(
        !text.lines().any(|it| it.starts_with("NOT RESTORABLE")),
        "{text}"
    );
}

#[test]
fn data_loss_requires_accept_loss() {
    let workdir = Workdir::genuine();
    workdir.put(DELTA, b"");
    assert_eq!(workdir.verify(&[]).status.code(), Some(2));
    let refused = workdir.restore(&[]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(stderr(&refused).contains("--accept-loss"), "{refused:?}");
    let accepted = workdir.restore(&["--accept-loss", "--output=json"]);
    assert_eq!(accepted.status.code(), Some(0), "{accepted:?}");
    assert_eq!(json(&accepted)["restored_revision"], 101);
    assert!(json(&accepted)["lost"].as_str().unwrap().contains(DELTA));
}

#[test]
fn operational_errors_exit_with_code_1_and_one_line() {
    let workdir = Workdir::genuine();
    let store = workdir.text("store");
    let missing = workdir.text("nothing");
    let file = workdir.text("notes.txt");
    fs::write(&file, "no snapshot").unwrap();
    for (args, expected) in [
        (vec!["verify", "ftp://x/y"], "unknown store scheme ftp://"),
        (vec!["inspect", "s3://"], "has no container"),
        (vec!["verify", &missing], "nothing"),
        (vec!["inspect", &missing], "nothing"),
        (vec!["restore", &missing, "--data-dir", &missing], "nothing"),
        (vec!["verify", &file], "notes.txt"),
        (vec!["verify"], "no backup store specified"),
        (
            vec!["restore", &store, "--data-dir", "/proc/x/y"],
            "/proc/x",
        ),
        (vec!["restore", &store, "--data-dir", "/"], "--data-dir"),
        (
            vec![
                "restore",
                &store,
                "--base",
                "Full-x",
                "--data-dir",
                &missing,
            ],
            "Full-x",
        ),
        (vec!["verify", &store, "--temp-dir", &missing], "nothing"),
    ] {
        let output = run(&args);
        let text = stderr(&output);
        assert_eq!(output.status.code(), Some(1), "{args:?}: {output:?}");
        assert!(text.contains(expected), "{args:?}: {text}");
        assert_eq!(text.trim_end().lines().count(), 1, "{args:?}: {text}");
        assert!(
            !text.contains("Custom {") && !text.contains("Os {"),
            "{text}"
        );
    }
    for args in [
        vec!["restore", &store, "--mark-compacted=false"],
        vec!["verify", &store, "--nonsense"],
    ] {
        assert_eq!(run(&args).status.code(), Some(64), "{args:?}");
    }
    assert!(!Path::new(&missing).exists());
    assert_eq!(workdir.volume(), Vec::<String>::new());
}

#[test]
fn empty_store_fails_verify_and_restore() {
    let workdir = Workdir::new();
    let verified = workdir.verify(&[]);
    assert_eq!(verified.status.code(), Some(2), "{verified:?}");
    assert_eq!(workdir.restore(&["--accept-loss"]).status.code(), Some(1));
    assert_eq!(workdir.volume(), Vec::<String>::new());
}

/// Runs `druid` subject to file permissions, which for root requires dropping its capabilities.
fn unprivileged(args: &[&str]) -> Output {
    let mut command = Command::new("setpriv");
    command.args(
        rustix::process::geteuid()
            .is_root()
            .then_some("--bounding-set=-all"),
    );
    command
        .arg("--inh-caps=-all")
        .arg(test_support::druid_binary());
    command.args(args).output().unwrap()
}

#[test]
fn permission_error_is_not_reported_as_corruption() {
    let workdir = Workdir::genuine();
    let closed = fs::Permissions::from_mode(0o000);
    fs::set_permissions(workdir.path("store/v2").join(FULL), closed).unwrap();
    let (store, data) = (workdir.text("store"), workdir.text("volume/data"));
    for output in [
        unprivileged(&["verify", &store]),
        unprivileged(&["restore", &store, "--data-dir", &data, "--accept-loss"]),
    ] {
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(stderr(&output).contains(FULL), "{output:?}");
    }
}

/// Checks for a one-line error and an unchanged data directory.
fn nothing_was_replaced(workdir: &Workdir, output: &Output, expected: &[&str]) {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let text = stderr(output);
    assert!(expected.iter().any(|it| text.contains(it)), "{text}");
    assert_eq!(text.trim_end().lines().count(), 1, "{text}");
    assert_eq!(workdir.volume(), ["data"]);
}

#[test]
fn a_file_that_may_not_grow_replaces_nothing() {
    let workdir = Workdir::genuine();
    assert!(workdir.restore(&[]).status.success());
    let old = tree(&workdir.path("volume/data"));
    large(&workdir, 3000);
    // Blocks of 512 bytes. The limits are too small for the full snapshot, the database and the WAL, respectively.
    for blocks in [100, 8000, 100_000] {
        let restore = workdir.restore_command(&[]);
        let mut limited = Command::new("sh");
        limited.arg("-c");
        limited.arg(format!(
            "trap '' XFSZ; ulimit -f {blocks}; exec \"$0\" \"$@\""
        ));
        limited.arg(restore.get_program()).args(restore.get_args());
        let output = limited.output().unwrap();
        nothing_was_replaced(&workdir, &output, &["too large", "free disk space"]);
        assert_eq!(tree(&workdir.path("volume/data")), old);
    }
}

#[test]
fn a_full_disk_replaces_nothing() {
    let workdir = Workdir::genuine();
    large(&workdir, 3000);
    let mount = "mount -t tmpfs -o size=\"$SIZE\" none \"$VOLUME\"";
    let isolated = |size: &str, script: &str| {
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-c", &format!("{mount} && {script}")]);
        command
            .env("SIZE", size)
            .env("VOLUME", workdir.path("volume"));
        command
            .arg(env!("CARGO_BIN_EXE_druid"))
            .arg(workdir.path("store"));
        command.output()
    };
    if !isolated("1m", "true").is_ok_and(|it| it.status.success()) {
        test_support::skip("this user cannot mount file systems");
        return;
    }
    let script = "mkdir -p \"$VOLUME\"/data/member/wal && echo old > \"$VOLUME\"/data/member/x && \
                  \"$0\" restore \"$1\" --data-dir \"$VOLUME\"/data; echo $?; ls \"$VOLUME\"; \
                  cat \"$VOLUME\"/data/member/x";
    // The disk is too small for the base, or for the database.
    for size in ["1m", "4m", "5m"] {
        let output = isolated(size, script).unwrap();
        assert_eq!(stdout(&output), "1\ndata\nold\n", "{size}: {output:?}");
        let text = stderr(&output);
        assert!(text.contains("free disk space"), "{size}: {text}");
        assert_eq!(text.trim_end().lines().count(), 1, "{text}");
    }
    // The base of 4 MB is freed before the database reaches its 6 MB.
    assert!(stdout(&isolated("9m", script).unwrap()).starts_with("Restored revision 4500"));
}

/// Returns etcd's current revision.
fn revision(node: &Node) -> i64 {
    let body = serde_json::json!({"key": "YQ=="});
    let answer = test_support::etcd_gateway::call(&node.client_url, "/v3/kv/range", &body);
    answer["header"]["revision"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap()
}

#[test]
fn an_etcd_that_was_never_written_to_is_backed_up_and_restored() {
    for release in [Release::V3_4_34, Release::V3_5_27, Release::V3_6_15] {
        let workdir = Workdir::new();
        let store = workdir.text("store");
        let live = Cluster::start(&[release]);
        let url = &live.nodes[0].client_url;
        let taken = run(&["snapshot", &store, "--once=full", "--endpoints", url]);
        let name = stdout(&taken);
        assert!(name.contains("Full-00000000-00000001-"), "{taken:?}");
        let verified = workdir.verify(&[]);
        assert_eq!(verified.status.code(), Some(0), "{verified:?}");
        let text = stdout(&verified);
        assert!(text.contains("Restorable up to revision 1"), "{text}");
        // The new snapshot has the same timestamp and must not replace another.
        let compacted = run(&["compact", &store, "--output=json"]);
        assert_eq!(json(&compacted)["revision"], 1, "{compacted:?}");
        assert_eq!(fs::read_dir(workdir.path("store/v2")).unwrap().count(), 2);
        assert_eq!(workdir.verify(&[]).status.code(), Some(0));

        let mut again = Cluster::prepare(&[release], "http", &[]);
        let node = &again.nodes[0];
        let restored = druid(&["restore", &store, "--output=json", "--name", &node.name])
            .arg("--bump-revision=0")
            .args(["--initial-cluster", &again.initial()])
            .args(["--initial-advertise-peer-urls", &node.peer_url])
            .args(["--initial-cluster-token", again.token(), "--data-dir"])
            .arg(&node.data)
            .output()
            .unwrap();
        assert_eq!(json(&restored)["restored_revision"], 1, "{restored:?}");
        again.spawn_all();
        again.await_health();
        assert_eq!(revision(&again.nodes[0]), 1);
    }
}

#[test]
fn store_with_two_writers_is_restored_only_with_a_timeline() {
    let workdir = Workdir::genuine();
    let live = Cluster::start(&[Release::V3_5_27]);
    let url = &live.nodes[0].client_url;
    let before = tree(&workdir.path("store/v2"));
    let taken = run(&["snapshot", &workdir.text("store"), "--once=full", "-e", url]);
    assert!(taken.status.success(), "{taken:?}");
    assert!(tree(&workdir.path("store/v2")) == before);
    // A recent snapshot shows that the first writer is still active.
    let name = stdout(&taken);
    let suffix = name.trim().rsplit('-').next().unwrap();
    workdir.put(&format!("Incr-00000102-00000102-{suffix}"), &genuine(DELTA));
    test_support::workdir::refused(&mut workdir.restore_command(&[]), "--timeline");
    for (flag, revision) in [("--timeline=1", 102), ("--timeline=2", 1)] {
        assert_eq!(
            json(&workdir.restore(&[flag, "-o=json"]))["restored_revision"],
            revision
        );
    }
}

mod timing {
    use super::*;

    #[test]
    fn a_decompression_bomb_is_refused_at_once() {
        let workdir = Workdir::new();
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        for _ in 0..1024 {
            encoder.write_all(&vec![0; 1 << 20]).unwrap();
        }
        let name = "Full-00000000-00000009-1795360000.gz";
        workdir.put(name, &encoder.finish().unwrap());
        let began = Instant::now();
        let refused = workdir.restore(&[]);
        assert!(
            began.elapsed() < Duration::from_secs(2),
            "{:?}",
            began.elapsed()
        );
        assert_eq!(refused.status.code(), Some(1), "{refused:?}");
        assert!(stderr(&refused).contains(name), "{refused:?}");
        assert_eq!(workdir.verify(&[]).status.code(), Some(2));
        assert_eq!(workdir.volume(), Vec::<String>::new());
    }
}
