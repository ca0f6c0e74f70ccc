//! The members' addresses.
//!
//! Invariant: only the user who runs the rehearsal can connect to a member. A member may hold a production backup, and has
//! neither TLS nor the backup's users. Any local user can connect to a loopback port, so the members listen only on unix
//! sockets in the lab's private directory. etcd serves its metrics on the client socket.
//!
//! etcd 3.4 accepts only a socket that is named `HOST:PORT`, relative to its working directory. Every member therefore runs
//! in the lab directory.

use std::path::Path;
use std::{fs, io};

use druid_upgrade::etcd::member::MemberName;

/// Returns the name of the client socket in the lab directory.
pub(crate) fn client_socket(member: &MemberName) -> String {
    format!("{member}:2379")
}

/// Returns the client URL for etcd's configuration. It is valid only for a process in the lab directory.
pub(crate) fn client_url(member: &MemberName) -> String {
    format!("unix://{}", client_socket(member))
}

pub(crate) fn peer_url(member: &MemberName) -> String {
    format!("unix://{member}:2380")
}

/// Returns `NAME=PEER_URL,...`.
pub(crate) fn initial_cluster<'a>(members: impl IntoIterator<Item = &'a MemberName>) -> String {
    let pairs: Vec<_> = members
        .into_iter()
        .map(|member| format!("{member}={}", peer_url(member)))
        .collect();
    pairs.join(",")
}

/// A killed member leaves its sockets behind. etcd 3.4 replaces the peer socket, but exits if the client socket exists.
pub(crate) fn remove_stale(client_socket: &Path) -> io::Result<()> {
    match fs::remove_file(client_socket) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
