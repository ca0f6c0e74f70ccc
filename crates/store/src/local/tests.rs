//! Tests for `local`.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::process::Command;

use tempfile::TempDir;
use tokio::sync::mpsc;

use super::upload::{DEAD_UPLOAD, remove_dead_uploads};
use super::*;
use crate::Piece;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn body(pieces: &[Piece]) -> Body {
    let (sender, receiver) = mpsc::channel(pieces.len().max(1));
    for piece in pieces {
        sender.try_send(piece.clone()).unwrap();
    }
    Body::new(receiver, None)
}

fn bytes(text: &'static str) -> Piece {
    Piece::Bytes(Bytes::from_static(text.as_bytes()))
}

#[tokio::test]
async fn written_files_are_readable_only_by_the_owner() {
    let dir = TempDir::new().unwrap();
    let root = dir.path().join("root");
    let store = Local::new(root.clone());
    assert_eq!(store.list("").await.unwrap(), []);
    assert!(!root.exists(), "a listing makes nothing");
    let pieces = [bytes("ab"), bytes("c"), Piece::End];
    store.put("p/v2/a", body(&pieces)).await.unwrap();
    assert_eq!(fs::read(root.join("p/v2/a")).unwrap(), b"abc");
    assert_eq!(mode(&root.join("p/v2/a")), 0o600);
    for directory in ["", "p", "p/v2"] {
        assert_eq!(mode(&root.join(directory)), 0o700, "{directory}");
    }
}

#[tokio::test]
async fn prefix_with_a_leading_slash_stays_under_the_root() {
    let dir = TempDir::new().unwrap();
    let store = Local::new(dir.path().to_owned());
    store.put("/p/v2/a", body(&[Piece::End])).await.unwrap();
    assert!(dir.path().join("p/v2/a").is_file());
    let keys = |listed: Vec<Listed>| listed.into_iter().map(|it| it.key).collect::<Vec<_>>();
    assert_eq!(keys(store.list("/p/").await.unwrap()), ["/p/v2/a"]);
    assert_eq!(keys(store.list("p/").await.unwrap()), ["p/v2/a"]);
    assert_eq!(keys(store.list("/").await.unwrap()), ["/p/v2/a"]);
    assert_eq!(keys(store.list("../").await.unwrap()), [""; 0]);
}

#[tokio::test]
async fn links_are_followed_and_cycles_end() {
    let dir = TempDir::new().unwrap();
    let store = Local::new(dir.path().to_owned());
    store
        .put("p/a", body(&[bytes("x"), Piece::End]))
        .await
        .unwrap();
    for (target, link) in [(".", "p/v2"), ("a", "p/link"), ("nowhere", "p/latest")] {
        symlink(target, dir.path().join(link)).unwrap();
    }
    let listed = store.list("p/").await.unwrap();
    let mut keys: Vec<&str> = listed.iter().map(|it| it.key.as_str()).collect();
    keys.sort_unstable();
    assert_eq!(
        keys.join(" "),
        "p/a p/latest p/link p/v2/a p/v2/latest p/v2/link"
    );
    assert_eq!(store.head("p/link").await.unwrap().unwrap().bytes, Some(1));
    assert_eq!(store.get("p/link", 0..1).await.unwrap(), "x");
    store.delete("p/link").await.unwrap();
    assert_eq!(fs::read(dir.path().join("p/a")).unwrap(), b"x");
}

#[tokio::test]
async fn broken_link_is_never_an_empty_store() {
    for (link, prefix) in [
        ("root", ""),
        ("root", "p/"),
        ("root/p", "p/"),
        ("root/p/v2", "p/"),
        ("root/p/v2/Incr-00000002-00000003-1700000000.gz", "p/"),
        ("root/p/timelines", "p/"),
        ("root/p/timelines/2-9f3c01ab", "p/"),
    ] {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join(link);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        symlink("unmounted", &path).unwrap();
        let expected = format!("symbolic link {}:", path.display());
        let listed = Local::new(dir.path().join("root")).list(prefix).await;
        let written = Local::new(path).put("a", body(&[Piece::End])).await;
        for error in [listed.unwrap_err(), written.unwrap_err()] {
            assert!(error.to_string().contains(&expected), "{error}");
        }
    }
}

#[tokio::test]
async fn upload_in_progress_is_not_listed() {
    let dir = TempDir::new().unwrap();
    let store = Local::new(dir.path().to_owned());
    let (sender, pieces) = mpsc::channel(1);
    let at_most = None;
    let put = store.put("a", Body::new(pieces, at_most));
    let looking = async {
        sender.send(bytes("half")).await.unwrap();
        loop {
            let files: Vec<_> = fs::read_dir(dir.path()).unwrap().collect();
            if let [Ok(file)] = &files[..] {
                let name = file.file_name().into_string().unwrap();
                assert!(is_upload(&name), "{name}");
                assert!(!name.contains('-'), "{name}");
                break;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(store.list("").await.unwrap(), []);
        drop(sender);
    };
    let (put, ()) = tokio::join!(put, looking);
    assert_eq!(put.unwrap_err().kind, ErrorKind::Abandoned);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn only_stale_upload_files_are_removed() {
    let dir = TempDir::new().unwrap();
    let gone = ".upload~0123456789abcdef";
    let stay = [
        ".upload~0123456789abcde",
        ".upload~0123456789abcdef0",
        ".upload~0123456789ABCDEF",
        ".upload~0123456789abcdeg",
        "upload~0123456789abcdef",
        "Full-00000000-00000010-1700000000",
    ];
    for name in stay.iter().chain([&gone]) {
        fs::write(dir.path().join(name), "").unwrap();
    }
    let inside = dir.path().join(".upload~fedcba9876543210");
    fs::create_dir(&inside).unwrap();
    let now = fs::metadata(dir.path().join(gone))
        .unwrap()
        .modified()
        .unwrap();
    // A fast clock does not make a file stale.
    let later = now + DEAD_UPLOAD * 2;
    remove_dead_uploads(dir.path(), later).unwrap();
    assert!(dir.path().join(gone).exists());
    File::open(dir.path()).unwrap().set_modified(later).unwrap();
    remove_dead_uploads(dir.path(), now + DEAD_UPLOAD).unwrap();
    assert!(dir.path().join(gone).exists());
    // A modification time in the future does not make a file stale.
    remove_dead_uploads(dir.path(), now - DEAD_UPLOAD * 2).unwrap();
    assert!(dir.path().join(gone).exists());
    remove_dead_uploads(dir.path(), now + DEAD_UPLOAD + Duration::from_secs(1)).unwrap();
    assert!(!dir.path().join(gone).exists());
    assert!(inside.is_dir());
    for name in stay {
        assert!(dir.path().join(name).exists(), "{name}");
    }
}

#[tokio::test]
async fn next_upload_removes_the_file_of_a_killed_one_but_not_of_a_running_one() {
    let dir = TempDir::new().unwrap();
    let (to_running, pieces) = mpsc::channel(1);
    let running = Local::new(dir.path().to_owned());
    let running = running.put("running", Body::new(pieces, None));

    let killed = dir.path().join(".upload~0123456789abcdef");
    let next = async {
        // The third piece is accepted only after the first was written.
        for _ in 0..3 {
            to_running.send(Piece::Bytes("x".into())).await.unwrap();
        }
        fs::write(&killed, "x").unwrap();

        let next = Local::new(dir.path().to_owned());
        next.put("next", body(&[Piece::End])).await.unwrap();
        to_running.send(Piece::End).await.unwrap();
    };

    let (running, ()) = tokio::join!(running, next);
    assert_eq!(running, Ok(3));
    assert!(!killed.exists());
}

#[tokio::test]
async fn file_in_place_of_a_directory_is_an_error() {
    let dir = TempDir::new().unwrap();
    let store = Local::new(dir.path().to_owned());
    store.put("a", body(&[Piece::End])).await.unwrap();
    let error = store.put("a/b", body(&[Piece::End])).await.unwrap_err();
    assert!(matches!(error.kind, ErrorKind::Other(_)), "{error}");
    let error = store.put("a/b/c", body(&[Piece::End])).await.unwrap_err();
    let why = format!("cannot create the directory {}/a/b (", dir.path().display());
    assert!(error.to_string().contains(&why), "{error}");
    assert_eq!(store.head("a/b").await.unwrap(), None);
    fs::create_dir(dir.path().join("d")).unwrap();
    let error = store.put("d", body(&[Piece::End])).await.unwrap_err();
    assert!(matches!(error.kind, ErrorKind::Other(_)), "{error}");
    let left: Vec<_> = fs::read_dir(dir.path()).unwrap().collect();
    assert_eq!(left.len(), 2, "{left:?}");
}

/// The variable that passes the store path to the child process of the full-disk test.
const FULL_ROOT: &str = "DRUID_TEST_FULL_ROOT";

#[test]
fn full_disk_is_reported_and_leaves_no_file() {
    let dir = TempDir::new().unwrap();
    let test = std::env::current_exe().unwrap();
    let name = "local::tests::in_the_child_a_disk_is_full";
    // Use a small tmpfs if permitted, and a file size limit otherwise.
    let script = r#"
        if unshare -Urm true 2>/dev/null; then
            exec unshare -Urm sh -c 'mount -t tmpfs -o size=1m full "$1" && exec "$2" --exact "$3" --ignored' sh "$@"
        fi
        trap '' XFSZ
        ulimit -f 1024
        exec "$2" --exact "$3" --ignored
    "#;
    let output = Command::new("sh")
        .args(["-c", script, "sh"])
        .arg(dir.path())
        .arg(test)
        .arg(name)
        .env(FULL_ROOT, dir.path())
        .output()
        .unwrap();
    let message = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && message.contains("1 passed"),
        "{message}"
    );
}

#[tokio::test]
#[ignore = "subprocess: run by the test above, with a disk that is full"]
async fn in_the_child_a_disk_is_full() {
    let root = PathBuf::from(std::env::var(FULL_ROOT).unwrap());
    let store = Local::new(root.clone());
    let large = Piece::Bytes(vec![1; 3 << 20].into());
    let error = store.put("p/a", body(&[large, Piece::End])).await;
    let error = error.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Full, "{error}");
    assert!(error.kind.is_transient());
    assert_eq!(fs::read_dir(root.join("p")).unwrap().count(), 0);
    // The failed upload has released its disk space.
    store
        .put("p/b", body(&[bytes("x"), Piece::End]))
        .await
        .unwrap();
    assert_eq!(fs::metadata(root.join("p/b")).unwrap().size(), 1);
}
