//! Helpers to write to a member and to inspect its backup store.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use nix::sys::signal::{Signal, kill};
use nix::sys::stat::Mode;
use nix::unistd::{Pid, mkfifo};
use serde_json::{Value, json};

use super::{Pod, Pods};
use crate::etcd::Release;
use crate::wait::until;

/// Prepares a member with a backup store. By default, it takes delta snapshots only on request.
pub fn with_store(release: Release, extra: &[&str]) -> Pods {
    let mut pods = Pods::new(release, 1);
    pods.mounted["enable-grpc-gateway"] = json!(true);
    pods.write_mounted();
    let member = &mut pods.members[0];
    member.server_args = vec![
        "--storage-provider=Local".to_owned(),
        "--store-container=bkp".to_owned(),
        "--store-prefix=etcd-main".to_owned(),
        format!(
            "--snapstore-temp-directory={}/temp/deltas",
            member.home.display()
        ),
        format!(
            "--restoration-temp-snapshots-dir={}/temp/restore",
            member.home.display()
        ),
        "--delta-snapshot-period=1h".to_owned(),
    ];
    member
        .server_args
        .extend(extra.iter().map(|it| (*it).to_owned()));
    pods
}

/// Lists the objects in the backup store.
pub fn names(member: &Pod) -> Vec<String> {
    let Ok(entries) = fs::read_dir(&member.store) else {
        return Vec::new();
    };
    let name = |entry: std::io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string();
    let mut names: Vec<String> = entries.map(|it| name(it).unwrap()).collect();
    names.sort();
    names
}

/// Returns the body of etcd's response.
pub fn post(member: &Pod, path: &str, body: &Value) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", member.client)).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(15)))
        .unwrap();
    let body = body.to_string();
    let length = body.len();
    let token = member.token.as_ref();
    let token = token.map_or(String::new(), |it| format!("Authorization: {it}\r\n"));
    write!(
        stream,
        "POST {path} HTTP/1.0\r\nHost: x\r\n{token}Content-Length: {length}\r\n\r\n{body}"
    )
    .unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let (_, response) = text.split_once("\r\n\r\n").unwrap();
    response.to_owned()
}

/// Returns etcd's response, which may be an error.
pub fn try_call(member: &Pod, path: &str, body: &Value) -> Value {
    serde_json::from_str(&post(member, path, body)).unwrap()
}

pub fn call(member: &Pod, path: &str, body: &Value) -> Value {
    let answer = try_call(member, path, body);
    // A leadership transfer has an empty response.
    assert!(
        answer.get("header").is_some() || answer == json!({}),
        "{answer}"
    );
    answer
}

/// Enables authentication with the root password `secret`, and logs in.
pub fn enable_auth(member: &mut Pod) {
    let (user, role) = (
        json!({"name": "root", "password": "secret"}),
        json!({"name": "root"}),
    );
    let grant = json!({"user": "root", "role": "root"});
    for (path, body) in [
        ("user/add", user),
        ("role/add", role),
        ("user/grant", grant),
        ("enable", json!({})),
    ] {
        call(member, &format!("/v3/auth/{path}"), &body);
    }
    log_in(member);
}

/// Gets another token.
pub fn log_in(member: &mut Pod) {
    let user = json!({"name": "root", "password": "secret"});
    let answer = call(member, "/v3/auth/authenticate", &user);
    member.token = Some(answer["token"].as_str().unwrap().to_owned());
}

/// Returns the revision.
pub fn put(member: &Pod, key: &str, value: &str) -> i64 {
    let body = json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)});
    revision_of(&call(member, "/v3/kv/put", &body))
}

pub fn delete(member: &Pod, key: &str) -> i64 {
    let body = json!({"key": STANDARD.encode(key)});
    revision_of(&call(member, "/v3/kv/deleterange", &body))
}

fn revision_of(answer: &Value) -> i64 {
    answer["header"]["revision"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap()
}

/// Every key with its value, versions and revisions.
pub fn everything(member: &Pod) -> BTreeMap<String, String> {
    let all = STANDARD.encode([0]);
    let answer = call(
        member,
        "/v3/kv/range",
        &json!({"key": all, "range_end": all}),
    );
    let none = Vec::new();
    let kvs = answer["kvs"].as_array().unwrap_or(&none);
    kvs.iter()
        .map(|kv| (kv["key"].to_string(), kv.to_string()))
        .collect()
}

pub fn ask(member: &Pod, path: &str) -> Value {
    let reply = member.ask(path);
    assert_eq!(reply.status, 200, "{path}: {}", reply.body);
    serde_json::from_str(&reply.body).unwrap()
}

/// Waits for the first full snapshot.
pub fn await_based(member: &Pod) {
    until("there is a full snapshot", || {
        names(member).iter().any(|it| it.starts_with("Full-"))
    });
    until("it leads", || member.leads());
}

/// Kills the sidecar and `start-etcd`, and waits until etcd has exited too.
pub fn kill_all(member: &mut Pod) {
    member.kill();
    until("etcd is gone", || {
        TcpStream::connect(("127.0.0.1", member.client)).is_err()
    });
}

/// Kills the pod as soon as its sidecar has replaced corrupt data.
pub fn kill_after_repair(member: &mut Pod) {
    until("the corrupt data is replaced", || {
        member.log("server").contains("corrupt data was replaced")
    });
    kill_all(member);
}

/// Holds a sidecar at the point where it reports a join that has replaced corrupt data, so that a test can kill it there.
pub struct BlockedCorruptionReport(PathBuf);

impl BlockedCorruptionReport {
    /// Puts a FIFO in place of the report's temporary file. Opening it for writing waits for a reader.
    pub fn new(member: &Pod) -> Self {
        let fifo = member.data_dir().with_file_name("corruption_report.part");
        mkfifo(&fifo, Mode::S_IRWXU).unwrap();
        Self(fifo)
    }

    /// Waits until the sidecar has reached the report, and kills the pod.
    pub fn kill_there(self, member: &mut Pod) {
        kill_after_repair(member);
        fs::remove_file(self.0).unwrap();
    }
}

/// Whether a delta ends at a revision.
pub fn is_covered(member: &Pod, last: i64) -> bool {
    let ending = format!("-{last:08}-");
    let ends = |it: &String| it.starts_with("Incr-") && it.contains(&ending);
    names(member).iter().any(ends)
}

/// Terminates the sidecar gracefully, and waits until it exits.
pub fn terminate_server(member: &mut Pod) -> Duration {
    let mut server = member.server.take().unwrap();
    let began = Instant::now();
    kill(
        Pid::from_raw(server.id().try_into().unwrap()),
        Signal::SIGTERM,
    )
    .unwrap();
    let mut status = None;
    until("the server has ended", || {
        status = server.try_wait().unwrap();
        status.is_some()
    });
    assert_eq!(status.unwrap().code(), Some(0));
    began.elapsed()
}
