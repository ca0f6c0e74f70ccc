//! A fake API server that stores Leases and can simulate an outage.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use druid_sidecar_core::recovery::Instruction;
use serde_json::{Value, json};
use test_support::sidecar::Pod;

#[derive(Default)]
struct State {
    away: bool,
    leases: BTreeMap<String, Value>,
    pods: BTreeMap<String, Value>,
}

pub(crate) struct Leases {
    state: Arc<Mutex<State>>,
    port: u16,
}

impl Leases {
    /// Creates a Lease without a holder for each member.
    pub(crate) fn new(members: &[&str]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let empty = |name: &&str| ((*name).to_owned(), json!({"metadata": {}, "spec": {}}));
        let leases = members.iter().map(empty).collect();
        let state = Arc::new(Mutex::new(State {
            leases,
            ..State::default()
        }));
        let shared = Arc::clone(&state);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let _ = answer(&stream.unwrap(), &shared);
            }
        });
        Self { state, port }
    }

    pub(crate) fn kubeconfig(&self, dir: &Path) -> PathBuf {
        let path = dir.join("kubeconfig");
        let server = format!("http://127.0.0.1:{}", self.port);
        let text = json!({
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
            "clusters": [{"name": "k", "cluster": {"server": server}}],
            "users": [{"name": "u", "user": {"token": "t"}}],
        });
        fs::write(&path, text.to_string()).unwrap();
        path
    }

    /// Serves the pod, from which its sidecar reads the port of `start-etcd`.
    pub(crate) fn add_pod(&self, member: &Pod) {
        let port = format!("--etcd-wrapper-port={}", member.wrapper);
        let pod = json!({"spec": {"containers": [{"args": [port]}]}});
        self.state
            .lock()
            .unwrap()
            .pods
            .insert(member.name.clone(), pod);
    }

    pub(crate) fn go_away(&self, away: bool) {
        self.state.lock().unwrap().away = away;
    }

    pub(crate) fn has_holder(&self, member: &str) -> bool {
        let state = self.state.lock().unwrap();
        state.leases[member]["spec"]["holderIdentity"].is_string()
    }

    /// Sets or clears the recovery instruction, as the operator does.
    pub(crate) fn instruct(&self, member: &str, instruction: Option<&Instruction>) {
        let mut state = self.state.lock().unwrap();
        let lease = state.leases.entry(member.to_owned()).or_default();
        merge(lease, &Instruction::patch(instruction, None));
    }

    /// Recreates the Lease without a holder.
    pub(crate) fn forget(&self, member: &str) {
        let empty = json!({"metadata": {}, "spec": {}});
        self.state
            .lock()
            .unwrap()
            .leases
            .insert(member.to_owned(), empty);
    }

    /// Replaces the Lease, as the restore of its namespace does. `None` deletes it.
    pub(crate) fn recreate(&self, member: &str, uid: Option<&str>) {
        let leases = &mut self.state.lock().unwrap().leases;
        leases.remove(member);
        if let Some(uid) = uid {
            let lease = json!({"metadata": {"uid": uid}, "spec": {}});
            leases.insert(member.to_owned(), lease);
        }
    }

    pub(crate) fn of(&self, member: &str) -> Value {
        self.state.lock().unwrap().leases[member].clone()
    }

    pub(crate) fn annotation(&self, member: &str, name: &str) -> String {
        let lease = self.of(member);
        let value = lease["metadata"]["annotations"][name].as_str();
        value.unwrap_or_default().to_owned()
    }

    pub(crate) fn annotate(&self, member: &str, name: &str, value: &str) {
        let mut state = self.state.lock().unwrap();
        let lease = state.leases.get_mut(member).unwrap();
        merge(lease, &json!({"metadata": {"annotations": {name: value}}}));
    }

    /// `None` removes the value.
    pub(crate) fn order(&self, member: &str, order: Option<&str>) {
        let instruction = order.map(|order| json!({ "task": "t", "order": order }).to_string());
        let annotations = json!({"druid.gardener.cloud/recovery": instruction});
        let mut state = self.state.lock().unwrap();
        let lease = state.leases.get_mut(member).unwrap();
        merge(lease, &json!({"metadata": {"annotations": annotations}}));
    }
}

fn merge(into: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *into = patch.clone();
        return;
    };
    if !into.is_object() {
        *into = json!({});
    }
    let into = into.as_object_mut().unwrap();
    for (key, value) in patch {
        if value.is_null() {
            into.remove(key);
        } else {
            merge(into.entry(key).or_insert(Value::Null), value);
        }
    }
}

fn answer(stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let (mut request, mut length) = (String::new(), 0);
    reader.read_line(&mut request)?;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let line = line.trim().to_ascii_lowercase();
        if line.is_empty() {
            break;
        }
        if let Some(text) = line.strip_prefix("content-length:") {
            length = text.trim().parse().map_err(io::Error::other)?;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    let path = request.split(' ').nth(1).unwrap_or_default();
    let name = path.rsplit('/').next().unwrap_or_default();
    let name = name.split('?').next().unwrap_or_default();
    let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
    let State { away, leases, pods } = &mut *state;
    let objects = if path.contains("/pods/") {
        pods
    } else {
        leases
    };
    let (status, reply) = match (*away, objects.get_mut(name)) {
        (true, _) => (503, json!({"message": "away"})),
        (false, None) => (404, json!({"message": "no such lease"})),
        (false, Some(lease)) => {
            if request.starts_with("PATCH") {
                merge(lease, &serde_json::from_slice(&body)?);
            }
            (200, lease.clone())
        }
    };
    let reply = reply.to_string();
    let length = reply.len();
    let mut stream = stream;
    write!(
        stream,
        "HTTP/1.1 {status} x\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\
         Connection: close\r\n\r\n{reply}"
    )
}
