//! Reads the API server's audit log.

use std::collections::BTreeSet;
use std::io::{Read as _, Seek as _, SeekFrom};

use serde_json::Value;

use crate::cluster::Cluster;

const OPERATOR: &str = "system:serviceaccount:druid-system:druid";
const WRITES: [&str; 5] = ["create", "update", "patch", "delete", "deletecollection"];

/// A position in the audit log.
#[derive(Clone, Copy, Debug)]
pub struct Mark(u64);

/// A completed request.
#[derive(Clone, Debug)]
pub struct Request {
    pub by_operator: bool,
    pub verb: String,
    pub resource: String,
    pub subresource: String,
    pub name: String,
    pub code: u64,
    /// Whether it has patched the images of a pod. The log has no bodies, but only that patch follows a dry run.
    pub patches_images: bool,
    /// The time of receipt, in RFC 3339 format.
    pub at: String,
}

pub fn now(cluster: &Cluster) -> Mark {
    Mark(std::fs::metadata(cluster.audit_log()).unwrap().len())
}

/// Returns the writes in a namespace since the mark.
pub fn writes(cluster: &Cluster, since: Mark, namespace: &str) -> Vec<Request> {
    let mut file = std::fs::File::open(cluster.audit_log()).unwrap();
    file.seek(SeekFrom::Start(since.0)).unwrap();
    let mut text = String::new();
    file.read_to_string(&mut text).unwrap();
    let of = format!("\"namespace\":\"{namespace}\"");
    let lines = text.lines().filter(|it| it.contains(&of));
    // The last line may be incomplete.
    let events = lines.filter_map(|it| serde_json::from_str::<Value>(it).ok());
    let mut tried = BTreeSet::new();
    events
        .filter(|it| WRITES.iter().any(|verb| it["verb"] == *verb))
        .filter_map(|it| {
            let object = |field: &str| it["objectRef"][field].as_str().unwrap_or("").to_owned();
            let by_operator = it["user"]["username"] == OPERATOR;
            if it["requestURI"].as_str()?.contains("dryRun") {
                tried.insert((object("resource"), object("name")));
                return None;
            }
            let was_tried = by_operator && tried.remove(&(object("resource"), object("name")));
            Some(Request {
                by_operator,
                patches_images: was_tried
                    && object("resource") == "pods"
                    && it["verb"] == "patch"
                    && it["responseStatus"]["code"] == 200,
                verb: it["verb"].as_str().unwrap_or("").to_owned(),
                resource: object("resource"),
                subresource: object("subresource"),
                name: object("name"),
                code: it["responseStatus"]["code"].as_u64().unwrap_or(0),
                at: it["requestReceivedTimestamp"]
                    .as_str()
                    .unwrap_or("")
                    .to_owned(),
            })
        })
        .collect()
}

/// Returns the operator's writes in a namespace since the mark.
pub fn of_operator(cluster: &Cluster, since: Mark, namespace: &str) -> Vec<Request> {
    let mut all = writes(cluster, since, namespace);
    all.retain(|it| it.by_operator);
    all
}
