//! Tests that other local users have no way to a lab's data.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;

use super::*;

/// Returns the inodes of a process's open sockets, of any protocol.
fn open_sockets(pid: u32) -> BTreeSet<String> {
    let inode = |entry: fs::DirEntry| {
        let target = fs::read_link(entry.path()).ok()?;
        let inode = target.to_str()?.strip_prefix("socket:")?;
        Some(inode.trim_matches(['[', ']']).to_owned())
    };
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
    descriptors.flatten().filter_map(inode).collect()
}

/// Returns a process's rows of a socket table in `/proc/net`, split into columns.
fn socket_rows(pid: u32, table: &str, inode_column: usize) -> Vec<Vec<String>> {
    let sockets = open_sockets(pid);
    // A kernel without IPv6 lacks that table.
    let text = fs::read_to_string(format!("/proc/net/{table}")).unwrap_or_default();
    text.lines()
        .map(|line| Vec::from_iter(line.split_whitespace().map(str::to_owned)))
        .filter(|row| sockets.contains(&row[inode_column]))
        .collect()
}

fn unix_listeners(pid: u32) -> BTreeSet<String> {
    const ACCEPTS_CONNECTIONS: &str = "00010000";

    let rows = socket_rows(pid, "unix", 6).into_iter();
    rows.filter(|row| row[3] == ACCEPTS_CONNECTIONS)
        .map(|row| row[7].clone())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn member_listens_only_inside_the_lab_directory() {
    for version in [V34, V35] {
        let lab = Lab::start(spec(Size::One, version)).await.unwrap();
        let pid = lab.pids()[&name(0)];

        for table in ["tcp", "tcp6"] {
            let rows = socket_rows(pid, table, 9);
            assert!(rows.is_empty(), "{version}: {rows:?}");
        }
        let listeners = unix_listeners(pid);
        assert_eq!(Vec::from_iter(&listeners), ["etcd-0:2379", "etcd-0:2380"]);
        for socket in listeners {
            assert!(lab.dir().join(&socket).exists(), "{socket}");
        }
    }
}

#[test]
fn only_the_owner_can_enter_the_lab_directory() {
    let parent = tempfile::tempdir().unwrap();
    let dir = WorkDir::new(parent.path()).unwrap();
    let mode = dir.path().metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
}

#[tokio::test(flavor = "multi_thread")]
async fn lab_directory_may_be_longer_than_a_socket_address() {
    let parent = tempfile::Builder::new()
        .prefix(&"long ".repeat(30))
        .tempdir()
        .unwrap();
    let parented = Spec {
        parent: Some(parent.path().to_owned()),
        ..spec(Size::One, V35)
    };
    let lab = Lab::start(parented).await.unwrap();

    let (_, client) = &crate::clients(&lab).unwrap()[0];
    client.status(TIMEOUT).await.unwrap();
}
