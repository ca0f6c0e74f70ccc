//! Counts the operator's requests in the API server's audit log.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use jiff::Timestamp;
use serde::Deserialize;

use super::FleetError;

/// The user agent of the simulated components.
pub(super) const SIMULATION: &str = "simulation";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Line {
    verb: String,
    #[serde(default)]
    user_agent: String,
    #[serde(default)]
    object_ref: Object,
    stage_timestamp: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    resource: String,
    name: String,
}

/// The requests in an interval, excluding leader election.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// By verb and resource.
    pub(crate) counts: BTreeMap<(String, String), usize>,
    /// When the last Etcd was created, by any client.
    last_etcd: Option<Timestamp>,
    last_stateful_set: Option<Timestamp>,
}

impl Requests {
    pub(crate) fn reads(&self) -> usize {
        let is_read = |verb: &str| matches!(verb, "get" | "list" | "watch");
        let reads = self.counts.iter().filter(|((verb, _), _)| is_read(verb));
        reads.map(|(_, count)| count).sum()
    }

    pub(crate) fn writes(&self) -> usize {
        self.counts.values().sum::<usize>() - self.reads()
    }

    /// Returns the seconds between the creation of the last Etcd and of the last `StatefulSet`.
    pub(crate) fn lateness(&self) -> f64 {
        let both = self.last_stateful_set.zip(self.last_etcd);
        both.map_or(f64::NAN, |(set, etcd)| {
            set.duration_since(etcd).as_secs_f64()
        })
    }

    fn add(&mut self, line: Line) {
        let Object { resource, name } = line.object_ref;
        match (line.verb.as_str(), resource.as_str()) {
            ("create", "etcds") => self.last_etcd = line.stage_timestamp.parse().ok(),
            ("patch", "statefulsets") if line.user_agent != SIMULATION => {
                self.last_stateful_set = line.stage_timestamp.parse().ok();
            }
            _ => {}
        }
        let others = [SIMULATION, "kubectl", "kube-apiserver"];
        let is_other = others.iter().any(|it| line.user_agent.starts_with(it));
        if !is_other && name != "druid-leader-election" {
            *self.counts.entry((line.verb, resource)).or_default() += 1;
        }
    }
}

/// An incremental reader of the audit log.
pub(crate) struct Audit {
    file: BufReader<File>,
    /// The API server may have written only part of this line.
    line: String,
}

impl Audit {
    pub(super) fn open(path: &Path) -> Result<Self, FleetError> {
        let file = File::open(path).map_err(|it| FleetError::Io("the audit log", it))?;
        Ok(Self {
            file: BufReader::new(file),
            line: String::new(),
        })
    }

    /// Returns the requests since the previous call.
    pub(in crate::bench) async fn take(&mut self) -> Result<Requests, FleetError> {
        let mut requests = Requests::default();
        loop {
            let read = self.file.read_line(&mut self.line);
            read.map_err(|it| FleetError::Io("the audit log", it))?;
            if !self.line.ends_with('\n') {
                return Ok(requests);
            }
            requests.add(serde_json::from_str(&self.line)?);
            self.line.clear();
            // Yield, because the simulated members run on this thread.
            tokio::task::coop::consume_budget().await;
        }
    }
}
