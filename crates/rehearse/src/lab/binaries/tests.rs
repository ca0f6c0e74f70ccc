//! Tests for `lab::binaries`.

use super::super::tests::{V34, V35, both};
use super::*;

fn script(dir: &Path, name: &str, text: &str, mode: u32) -> PathBuf {
    let path = dir.join(name);
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    path
}

fn says(version: &str) -> String {
    format!("#!/bin/sh\necho a warning\necho etcd Version: {version}\necho Git SHA: x\n")
}

fn named(path: &Path) -> Binaries {
    let at = EtcdFlag {
        version: VersionSelector::Patch(V35),
        path: path.to_owned(),
    };
    Binaries::new(vec![at], None, Vec::new())
}

#[tokio::test]
async fn real_binaries_report_their_versions() {
    for version in [V34, V35] {
        both().resolve(version).await.unwrap();
    }
}

#[tokio::test]
async fn flag_precedes_directory_precedes_search_path() {
    let (dir, search) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let flag = script(dir.path(), "mine", &says("3.5.27"), 0o755);
    let in_dir = script(dir.path(), "etcd-3.5.27", &says("3.5.27"), 0o755);
    let on_path = script(search.path(), "etcd", &says("3.5.27"), 0o755);
    let at = EtcdFlag {
        version: VersionSelector::Patch(V35),
        path: flag.clone(),
    };
    let (some_dir, empty) = (Some(dir.path().to_owned()), Vec::new());
    let path = vec![PathBuf::from("/nonexistent"), search.path().to_owned()];
    let cases = [
        (
            Binaries::new(vec![at], some_dir.clone(), path.clone()),
            flag,
        ),
        (Binaries::new(empty.clone(), some_dir, path.clone()), in_dir),
        (Binaries::new(empty, None, path), on_path),
    ];
    for (binaries, expected) in cases {
        assert_eq!(binaries.resolve(V35).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn unusable_binaries_are_reported_with_a_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let at = dir.path();
    let not_executable = script(at, "plain", &says("3.5.27"), 0o644);
    let other = script(at, "other", &says("3.4.34"), 0o755);
    let hangs = script(at, "hangs", "#!/bin/sh\nsleep 60\n", 0o755);
    let noise = script(at, "noise", "#!/bin/sh\necho hello\n", 0o755);
    let not_runnable = script(at, "garbage", "\x7fELFgarbage", 0o755);
    script(at, "etcd", &says("3.4.34"), 0o755);
    let missing = at.join("missing");
    let cases: Vec<(Binaries, &[&str])> = vec![
        (
            named(&missing),
            &["--etcd 3.5.27=PATH", "missing", "does not exist"],
        ),
        (named(at), &["is not a file"]),
        (
            named(&not_executable),
            &["plain", "not executable", "chmod +x"],
        ),
        (
            named(&other),
            &["other", "should be etcd 3.5.27", "reports 3.4.34"],
        ),
        (
            named(&hangs).with_deadline(Duration::from_millis(500)),
            &["hangs", "within 0.5 s"],
        ),
        (named(&noise), &["noise", "`hello`", "not etcd"]),
        (
            named(&not_runnable),
            &["garbage", "cannot be run", "for this machine"],
        ),
        (
            Binaries::new(Vec::new(), None, vec![at.to_owned()]),
            &[
                "no etcd 3.5.27",
                "on PATH is 3.4.34",
                "--etcd 3.5.27=PATH",
                "--etcd-dir",
            ],
        ),
        (
            Binaries::new(Vec::new(), None, Vec::new()),
            &["no etcd 3.5.27 was found;"],
        ),
        (
            Binaries::new(Vec::new(), Some(missing), Vec::new()),
            &["--etcd-dir", "missing", "does not exist"],
        ),
    ];
    for (binaries, parts) in cases {
        let error = binaries.resolve(V35).await.unwrap_err().to_string();
        for part in parts {
            assert!(error.contains(part), "`{part}` is not in: {error}");
        }
        assert!(!error.contains('\n'), "{error}");
    }
}

#[test]
fn flag_is_parsed_as_version_and_path() {
    let at: EtcdFlag = "3.5.27=/a=b".parse().unwrap();
    assert_eq!(at.version, VersionSelector::Patch(V35));
    assert_eq!(at.path, PathBuf::from("/a=b"));
    for bad in ["", "3.5.27", "3.5.27=", "=/a", "3=/a"] {
        assert!(bad.parse::<EtcdFlag>().is_err(), "{bad}");
    }
}

/// Installs a fake `druid-etcd` that runs the script `text` with the target directory as `$1`.
fn with_copies(search: Vec<PathBuf>, at: &Path, text: &str) -> Binaries {
    let program = script(at, "copies", &format!("#!/bin/sh\n{text}\n"), 0o755);
    Binaries {
        copies: Some(Copies::new(program, at.to_owned())),
        ..Binaries::new(Vec::new(), None, search)
    }
}

/// A script that provides etcd 3.5.27.
const GIVES: &str =
    "printf '#!/bin/sh\necho etcd Version: 3.5.27\n' > $1/etcd-3.5.27; chmod +x $1/*.27";

#[tokio::test]
async fn copies_are_a_fallback_and_are_removed_when_unused() {
    let (dir, search) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let path = || vec![search.path().to_owned()];
    script(search.path(), "etcd", &says("3.4.34"), 0o755);
    let binaries = with_copies(path(), dir.path(), GIVES);
    assert_eq!(binaries.find(V34).await.unwrap().0, Origin::Search);
    let unpacked = || fs::read_dir(dir.path()).unwrap().count() > 1;
    assert!(!unpacked(), "for nothing");
    let (origin, copy) = binaries.find(V35).await.unwrap();
    assert_eq!(origin, Origin::Copies);
    assert_eq!(binaries.clone().resolve(V35).await.unwrap(), copy);
    assert!(copy.starts_with(dir.path()));
    drop(binaries);
    assert!(!unpacked(), "left behind");

    let other = Version::new(3, 5, 99);
    let error = with_copies(path(), dir.path(), GIVES).resolve(other).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("on PATH is 3.4.34"), "{error}");
}

#[tokio::test]
async fn unusable_copies_are_reported_with_a_remedy() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let nowhere = Binaries {
        copies: Some(Copies::new("x".into(), dir.path().join("missing"))),
        ..Binaries::new(Vec::new(), None, Vec::new())
    };
    let full = "echo druid-etcd: No space left >&2; echo Sorry >&2; exit 1";
    let garbage = "printf '\\177ELFgarbage' > $1/etcd-3.5.27; chmod +x $1/*.27";
    let cases = [
        (nowhere, ["missing", "No such file", "--dir"]),
        (
            with_copies(Vec::new(), dir.path(), full),
            ["cannot extract etcd", "No space left", "--dir"],
        ),
        (
            with_copies(Vec::new(), other.path(), garbage),
            ["druid-etcd:", "cannot be run", "--dir"],
        ),
    ];
    for (binaries, parts) in cases {
        let error = binaries.resolve(V35).await.unwrap_err().to_string();
        for part in parts {
            assert!(error.contains(part), "`{part}` is not in: {error}");
        }
    }
}

#[tokio::test]
async fn binary_can_be_named_by_its_minor_version() {
    let dir = tempfile::tempdir().unwrap();
    let path = script(dir.path(), "mine", &says("3.5.27"), 0o755);
    let named_as = |minor: &str| {
        let flag = format!("{minor}={}", path.display()).parse().unwrap();
        Binaries::new(vec![flag], None, Vec::new())
    };

    assert_eq!(named_as("3.5").versions_in_flags().await.unwrap(), [V35]);
    assert_eq!(named_as("3.5").resolve(V35).await.unwrap(), path);
    let other_patch = named_as("3.5").resolve(Version::new(3, 5, 34)).await;
    assert!(matches!(other_patch, Err(BinaryError::NotFound { .. })));

    let error = named_as("3.6").versions_in_flags().await.unwrap_err();
    let expected = "should be etcd 3.6 but reports 3.5.27";
    assert!(error.to_string().contains(expected), "{error}");
}

#[tokio::test]
async fn minor_version_selects_the_latest_patch_and_prefers_the_flags() {
    for (in_directory, on_path, expected) in [
        (&["3.5.9", "3.5.26", "3.6.15"][..], "3.5.34", "3.5.26"),
        (&["3.6.15"], "3.5.34", "3.5.34"),
        (&[], "3.5.16", "3.5.27"),
    ] {
        let [dir, search, copies] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        for version in in_directory {
            script(
                dir.path(),
                &format!("etcd-{version}"),
                &says(version),
                0o755,
            );
        }
        script(search.path(), "etcd", &says(on_path), 0o755);
        let binaries = Binaries {
            dir: Some(dir.path().to_owned()),
            ..with_copies(vec![search.path().to_owned()], copies.path(), GIVES)
        };

        let latest = binaries.latest_patch(V35.minor).await.unwrap();
        assert_eq!(latest.unwrap().to_string(), expected);
        assert_eq!(binaries.latest_patch(V34.minor).await.unwrap(), None);
    }
}
