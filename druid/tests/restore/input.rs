//! The forms of `STORE` that the reading commands accept: files, pipes, objects, links and S3-compatible servers.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::symlink;
use std::process::Command;

use flate2::read::GzDecoder;
use test_support::docs::run_in;
use test_support::etcd::{Cluster, Release};
use test_support::etcd_gateway as gateway;
use test_support::snapshotter::restored_by;
use test_support::stores::{BUCKET, S3_KEY, S3_SECRET, S3Server};
use test_support::workdir::{
    DELTA, FULL, Workdir, druid, genuine, gz, json, refused, stdout, succeed,
};

/// Returns a snapshot of revision 101, as `etcdctl snapshot save` writes it.
fn snapshot() -> Vec<u8> {
    let mut plain = Vec::new();
    GzDecoder::new(&genuine(FULL)[..])
        .read_to_end(&mut plain)
        .unwrap();
    plain
}

fn druid_in(workdir: &Workdir, args: &[&str]) -> Command {
    let mut command = druid(args);
    command.current_dir(workdir.path(""));
    command
}

/// Asserts that each command finds the revision. `prepare` adds the environment or standard input.
fn assert_read(workdir: &Workdir, input: &str, revision: i64, prepare: impl Fn(&mut Command)) {
    for (name, field) in [
        ("inspect", "/restore/revision"),
        ("verify", "/restore/revision"),
        ("restore", "/restored_revision"),
    ] {
        let mut command = druid_in(workdir, &[name, input, "-o=json"]);
        prepare(&mut command);
        let report = json(&succeed(&mut command));
        assert_eq!(*report.pointer(field).unwrap(), revision, "{name} {input}");
    }
}

#[test]
fn files_and_pipes_are_read_compressed_or_not() {
    let workdir = Workdir::new();
    for bytes in [snapshot(), genuine(FULL)] {
        fs::write(workdir.path("saved"), bytes).unwrap();
        assert_read(&workdir, "saved", 101, |_| ());
        assert_read(&workdir, "-", 101, |command| {
            command.stdin(File::open(workdir.path("saved")).unwrap());
        });
        for pipe in ["-", "/dev/stdin"] {
            let text = run_in(
                &workdir.path(""),
                &format!("cat saved | druid restore {pipe} --to-revision 50"),
                0,
            );
            assert!(text.contains("Restored revision 50 "), "{text}");
        }
    }
}

#[test]
fn errors_name_the_file_as_spelled() {
    let workdir = Workdir::new();
    let mut flipped = snapshot();
    *flipped.last_mut().unwrap() ^= 1;
    fs::write(workdir.path("flipped.db"), flipped).unwrap();
    fs::write(workdir.path("cut.gz"), &genuine(FULL)[..500]).unwrap();
    symlink("unmounted", workdir.path("link")).unwrap();
    for (args, expected) in [
        (&["restore", "./flipped.db"][..], " ./flipped.db: SHA-256"),
        (
            &["restore", "cut.gz"],
            " cut.gz: the compressed data is truncated",
        ),
        (&["inspect", "cut.gz"], " cut.gz is corrupt"),
        (
            &["restore", "cut.gz", "--to-time=1m ago"],
            " cut.gz is a single snapshot",
        ),
        (&["verify", "./missing"], " ./missing does not exist"),
        (&["verify", "link"], " link is a symbolic link"),
        (&["restore", "-"], "standard input is empty"),
        (&["history", "-"], "standard input is empty"),
        (&["get", "-", "key"], "standard input is empty"),
        (&["compact", "-"], "cannot use a pipe"),
    ] {
        refused(&mut druid_in(&workdir, args), expected);
    }
    let verified = druid_in(&workdir, &["verify", "cut.gz"]).output().unwrap();
    assert_eq!(verified.status.code(), Some(2), "{verified:?}");
    assert!(stdout(&verified).contains("cut.gz"), "{verified:?}");
}

#[test]
fn compressed_copy_of_a_database_is_restored() {
    let workdir = Workdir::new();
    let mut live = Cluster::start(&[Release::V3_4_34]);
    let node = &mut live.nodes[0];
    gateway::put(&node.client_url, "a", b"x");
    let expected = gateway::everything(&node.client_url);
    node.stop();
    let database = fs::read(node.data.join("member/snap/db")).unwrap();
    fs::write(workdir.path("db.gz"), gz(&database)).unwrap();
    let mut restore = druid_in(&workdir, &["restore", "db.gz"]);
    refused(&mut restore, "--skip-hash-check");
    restore.arg("--skip-hash-check");
    let restored = restored_by(restore, Release::V3_4_34);
    assert_eq!(gateway::everything(&restored.nodes[0].client_url), expected);
}

#[test]
fn database_with_the_largest_preallocation_is_restored() {
    let workdir = Workdir::new();
    let mut database = snapshot();
    database.truncate(database.len() - 32);
    database.extend_from_slice(&vec![0; (16 << 20) + 4096]);
    fs::write(workdir.path("db"), database).unwrap();
    succeed(&mut druid_in(
        &workdir,
        &["restore", "db", "--skip-hash-check"],
    ));
}

#[test]
fn linked_directories_and_snapshots_are_read() {
    let workdir = Workdir::genuine();
    for (link, target) in [
        (format!("store/v2/{DELTA}"), "moved"),
        ("store/v2".to_owned(), "disk"),
    ] {
        fs::rename(workdir.path(&link), workdir.path(target)).unwrap();
        symlink(workdir.path(target), workdir.path(&link)).unwrap();
        assert_read(&workdir, "store", 102, |_| ());
    }
    fs::remove_file(workdir.path("moved")).unwrap();
    refused(&mut workdir.restore_command(&[]), DELTA);
}

#[test]
fn one_object_in_a_bucket_is_read() {
    let (workdir, server) = (Workdir::new(), S3Server::start());
    for (key, bytes) in [
        ("nightly/s.db".to_owned(), snapshot()),
        ("s.db.gz".to_owned(), genuine(FULL)),
        (format!("main/v2/{FULL}"), genuine(FULL)),
    ] {
        let path = server.objects().join(&key);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
        assert_read(&workdir, &format!("s3://{BUCKET}/{key}"), 101, |command| {
            command.envs(server.variables());
        });
    }
}

/// The server also acts as the proxy, so no name is resolved.
#[test]
fn s3_server_is_reached_by_host_name() {
    let (workdir, server) = (Workdir::new(), S3Server::start());
    fs::create_dir(server.objects().join("v2")).unwrap();
    fs::write(server.objects().join("v2").join(FULL), genuine(FULL)).unwrap();
    let profile = "[default]\nendpoint_url = http://s3.invalid\ns3 =\n  addressing_style = path\n";
    fs::write(workdir.path("config"), profile).unwrap();
    let inspect = |variables: &[(&str, &str)]| {
        let mut command = druid_in(&workdir, &["inspect", &format!("s3://{BUCKET}"), "-o=json"]);
        command.env_clear().envs(variables.iter().copied());
        command
            .env("HTTP_PROXY", server.url())
            .env("HTTPS_PROXY", server.url());
        command
            .env("AWS_REGION", "us-east-1")
            .env("AWS_EC2_METADATA_DISABLED", "true");
        command
            .env("AWS_ACCESS_KEY_ID", S3_KEY)
            .env("AWS_SECRET_ACCESS_KEY", S3_SECRET);
        command
    };
    refused(
        &mut inspect(&[("AWS_ENDPOINT_URL", "http://s3.invalid")]),
        "path-style",
    );
    for variables in [
        &[("AWS_ENDPOINT_URL", "http://minio.invalid:9000")][..],
        &[
            ("AWS_ENDPOINT_URL", "http://s3.invalid"),
            ("AWS_S3_FORCE_PATH_STYLE", "true"),
        ],
        &[("AWS_CONFIG_FILE", "config")],
    ] {
        assert_eq!(
            json(&succeed(&mut inspect(variables)))["restore"]["revision"],
            101,
            "{variables:?}"
        );
    }
}
