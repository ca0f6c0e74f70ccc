//! Snapshots to standard output, output that cannot be written, and warnings about flags.

use std::io::Read as _;

use super::*;

fn full_disk() -> fs::File {
    fs::File::options().write(true).open("/dev/full").unwrap()
}

fn closed_pipe() -> std::io::PipeWriter {
    std::io::pipe().unwrap().1
}

#[test]
fn lost_output_is_an_error_and_a_closed_pipe_is_not() {
    let workdir = Workdir::genuine();
    let store = workdir.text("store");
    for words in [
        &["verify", store.as_str(), "-ojson"][..],
        &["inspect", &store],
        &["history", &store],
        &["crds", "etcdopstasks"],
        &["completions", "bash"],
        &["kubectl", "--help"],
        &["--version"],
    ] {
        refused(druid(words).stdout(full_disk()), "No space left on device");
        let text = stderr(&succeed(druid(words).stdout(closed_pipe())));
        assert_eq!(text, "", "{words:?}");
    }
}

#[test]
fn a_dash_writes_the_snapshot_to_standard_output() {
    let live = empty(1);
    let last = live.write(100);
    let piped = || {
        let mut command = druid(&["snapshot", "-", "--once=full", "-e", live.url()]);
        command.current_dir(live.workdir.path("volume"));
        command
    };
    let (plain, file) = (
        succeed(&mut piped()).stdout,
        live.workdir.path("snapshot.db"),
    );
    assert_eq!(plain.len() % 512, 32, "a database and its SHA-256");
    fs::write(&file, plain).unwrap();
    assert_same(&live.etcd, &restored(&file, Release::V3_4_34), last);

    let compressed = succeed(piped().arg("--compress-snapshots")).stdout;
    live.workdir.put(
        &format!("Full-00000000-{last:08}-1795355041.gz"),
        &compressed,
    );
    assert_eq!(verified(&live.store())["restore"]["revision"], last);

    refused(piped().stdout(full_disk()), "No space left on device");
    refused(piped().stdout(closed_pipe()), "incomplete");
    assert_eq!(
        piped().arg("--once=delta").output().unwrap().status.code(),
        Some(64)
    );
    assert!(live.workdir.volume().is_empty());
}

#[test]
fn slow_snapshot_reports_its_progress_on_standard_error() {
    let live = empty(1);
    live.write(500);
    let mut command = druid(&["snapshot", "-", "--once=full", "-e", live.url()]);
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child
        .stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut [0; 512])
        .unwrap();
    // The full pipe blocks the snapshot for one reporting interval.
    std::thread::sleep(Duration::from_secs(10));
    let output = child.wait_with_output().unwrap();
    let text = stderr(&output);
    assert!(output.status.success(), "{text}");
    assert_eq!(output.stdout.len() % 512, 32, "a database and its SHA-256");
    for part in ["taking a full snapshot: ", "B of ", "B/s, ", " remaining\n"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn flags_without_effect_in_a_mode_are_reported() {
    let live = empty(1);
    for (mode, flag, expected) in [
        ("--once=full", "-m7", "--max-backups has no effect"),
        (
            "--once=full",
            "--schedule=0 0 * * *",
            "--schedule has no effect",
        ),
        ("--once=full", "--compression-policy=lzw", "writing gzip"),
        (
            "--once=delta",
            "--restore-window=1h",
            "--restore-window has no effect",
        ),
        ("--once=delta", "--final", "--final has no effect"),
    ] {
        let text = stderr(&succeed(&mut live.snapshot(&[mode, flag])));
        assert!(
            text.contains(expected) && text.lines().count() == 1,
            "{text}"
        );
    }
    let log = live
        .running(&["-ojson", "-m3", "--restore-window=1h"])
        .log();
    assert_eq!(log.matches("has no effect").count(), 2, "{log}");
}

#[test]
fn queries_print_a_key_that_looks_like_a_url_with_a_password() {
    let key = "/services/grpc://10.0.0.1:9000/shop@v2";
    let live = empty(1);
    gateway::put(live.url(), "first", b"value");
    live.once("full");
    gateway::put(live.url(), key, b"up");
    live.once("delta");

    let store = live.workdir.text("store");
    for query in [
        &["history", &store][..],
        &["usage", &store],
        &["get", &store, "--keys-only"],
        &["diff", &store, "--from-revision=2"],
    ] {
        for format in ["--output=text", "--output=json"] {
            let printed = stdout(&succeed(druid(query).arg(format)));
            assert!(printed.contains(key), "{query:?}: {printed}");
        }
    }
    let found = json(&succeed(&mut druid(&["get", &store, key, "--output=json"])));
    assert_eq!(found["key"], key);

    let absent = format!("{key}/absent");
    for query in [
        &["history", &store, "--prefix", &absent][..],
        &["diff", &store, "--from-revision=2", "--prefix", &absent],
        &["get", &store, &absent],
        &["get", &store, &absent, "--keys-only"],
    ] {
        let warning = stderr(&druid(query).output().unwrap());
        assert!(warning.contains(&absent), "{query:?}: {warning}");
    }
}
