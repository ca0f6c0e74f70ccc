//! The flag forms of etcdutl, and flags without effect.

use test_support::workdir::{FULL, Workdir, druid, json, refused, stderr, succeed};

#[test]
fn etcdutl_flag_forms_are_accepted() {
    let workdir = Workdir::genuine();
    for (flags, revision) in [
        ("--mark-compacted", 1_000_000_102_i64),
        ("--bump-revision 1000", 1102),
        ("--bump-revision 1000 --mark-compacted=true", 1102),
        (
            "--bump-revision=10000000000 --mark-compacted",
            10_000_000_102,
        ),
        (
            "--bump-revision=0 --mark-compacted=false --wal-dir= -w simple",
            102,
        ),
    ] {
        let output = succeed(workdir.restore_command(&["-o=json"]).args(flags.split(' ')));
        assert_eq!(json(&output)["revision"], revision, "{flags}");
    }
    let overflow = ["--bump-revision=9223372036854775807", "--mark-compacted"];
    refused(&mut workdir.restore_command(&overflow), "--bump-revision");
    for flags in [
        ["--bump-revision=1", "--mark-compacted=false"],
        ["--bump-revision=0", "--mark-compacted"],
        ["--to-revision=5", "--to-time=15m ago"],
        ["--to-revision", "0"],
        ["--to-time", "soon"],
    ] {
        assert_eq!(workdir.restore(&flags).status.code(), Some(64), "{flags:?}");
    }
}

#[test]
fn flags_without_effect_are_reported() {
    let workdir = Workdir::genuine();
    let file = format!("store/v2/{FULL}");
    for (command, input, flag) in [
        ("restore", "store", "--skip-hash-check"),
        ("restore", "store", "--max-fetchers=6"),
        ("restore", "store", "--initial-memory-map-size=1024"),
        ("restore", &file, "--lease-ttl=7"),
        ("inspect", "store", "--store-endpoint-override=unused"),
        ("verify", "store", "--max-parallel-chunk-uploads=2"),
    ] {
        let output = succeed(druid(&[command, input, flag]).current_dir(workdir.path("")));
        let expected = format!("{} has no effect", flag.split('=').next().unwrap());
        assert!(stderr(&output).contains(&expected), "{output:?}");
    }
}
