//! A client for etcd's HTTP routes: `/version`, `/readyz` and `/metrics`.

use std::collections::BTreeSet;
use std::time::Duration;

use druid_common::web::{HttpClient, HttpError};
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::version::{Minor, Version};
use http::StatusCode;
use hyper::body::Bytes;
use serde::{Deserialize, Serialize};

use super::error::{Error, Kind, TlsFailure, of_transport};
use super::{Endpoint, TlsConfig};

const NO_CA: &str = "https requires the members' CA; set --cacert";

/// etcd's quota in bytes if `--quota-backend-bytes` is 0 or unset.
const DEFAULT_QUOTA: u64 = 2 << 30;

/// An HTTP client for one endpoint.
#[derive(Clone, Debug)]
pub struct Http {
    endpoint: Endpoint,
    client: HttpClient,
}

/// The response of `/version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The version that the member runs.
    pub server: Version,
    /// The cluster version. `None` while it is `not_decided`.
    pub cluster: Option<Minor>,
}

/// Identifies an etcd process by its exact start time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Process(u64);

impl Process {
    fn of(metrics: &[u8]) -> Option<Self> {
        let start_time = gauge(metrics, "process_start_time_seconds")?;
        Some(Self(start_time.to_bits()))
    }
}

/// How many calls of some gRPC methods an etcd process has served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Calls {
    process: Option<Process>,
    started: u64,
    ended: u64,
    /// The ended calls that were neither canceled nor failed.
    completed: u64,
}

impl Calls {
    fn of(metrics: &[u8], methods: &[&str]) -> Self {
        let text = String::from_utf8_lossy(metrics);
        let is_of_method = |line: &str| {
            let has_method = |method| line.contains(&format!("grpc_method=\"{method}"));
            methods.iter().any(has_method)
        };
        let count = |name: &str, label: &str| {
            text.lines()
                .filter(|line| line.starts_with(name) && line.contains(label) && is_of_method(line))
                .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
                .map(whole_number)
                .sum()
        };

        Self {
            process: Process::of(metrics),
            started: count("grpc_server_started_total", ""),
            ended: count("grpc_server_handled_total", ""),
            completed: count("grpc_server_handled_total", "grpc_code=\"OK\""),
        }
    }

    fn is_any_open(self) -> bool {
        self.started > self.ended
    }

    /// Returns whether a call that began after `before` must still be open, given that its caller has seen no error. The
    /// counters do not tell the calls apart, so any call that has completed since could be that one.
    pub(super) fn show_open_call_since(self, before: Self) -> bool {
        self.process == before.process
            && self.started > before.started
            && self.completed == before.completed
            && self.is_any_open()
    }
}

#[derive(Deserialize)]
struct VersionBody {
    etcdserver: String,
    etcdcluster: String,
}

impl Http {
    /// Creates a client that connects lazily. `https` requires `tls`.
    pub(crate) fn new(endpoint: Endpoint, tls: Option<&TlsConfig>) -> Result<Self, Error> {
        let endpoint = match tls {
            Some(_) => endpoint.with_certificates(),
            None => endpoint,
        };
        let failed = |kind| Error {
            call: "connect",
            endpoint: endpoint.clone(),
            kind,
        };
        let client = match (tls, endpoint.socket()) {
            (None, _) if endpoint.is_tls() => {
                return Err(failed(Kind::Tls(TlsFailure::Setup(NO_CA.to_owned()))));
            }
            (_, Some(path)) => {
                HttpClient::for_socket(path.into(), tls.map(|it| it.http.as_ref().clone()))
            }
            // Concurrent requests can open connections that end up unused. Without TLS, such a connection blocks etcd's
            // shutdown until it sends data or closes, so only TLS connections are pooled.
            (Some(tls), None) if endpoint.is_tls() => {
                HttpClient::with_tls(tls.http.as_ref().clone(), tls.server_name.as_deref(), 2)
            }
            (_, None) => HttpClient::plain(),
        };
        let client =
            client.map_err(|error| failed(Kind::Tls(TlsFailure::Setup(error.to_string()))))?;
        Ok(Self { endpoint, client })
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Requests `/version`, which is served on client and peer URLs.
    pub async fn version(&self, deadline: Duration) -> Result<Versions, Error> {
        const CALL: &str = "GET /version";
        let body = self.ok(CALL, "/version", deadline).await?;
        let body: VersionBody = serde_json::from_slice(&body)
            .map_err(|error| self.error(CALL, Kind::BadAnswer(error.to_string())))?;
        let bad = |error: druid_upgrade::etcd::version::ParseVersionError| {
            self.error(CALL, Kind::BadAnswer(error.to_string()))
        };
        let cluster = match body.etcdcluster.as_str() {
            "not_decided" => None,
            text => Some(text.parse().map_err(bad)?),
        };
        Ok(Versions {
            server: body.etcdserver.parse().map_err(bad)?,
            cluster,
        })
    }

    /// Requests `/readyz`. The inner `Err` lists the failing checks. Versions before 3.4.29 and 3.5.11 lack the route
    /// and count as ready.
    pub async fn readyz(&self, deadline: Duration) -> Result<Result<(), String>, Error> {
        let (status, body) = self.get("GET /readyz", "/readyz", deadline).await?;
        if status.is_success() || status == StatusCode::NOT_FOUND {
            return Ok(Ok(()));
        }
        let text = String::from_utf8_lossy(&body);
        let failing: Vec<_> = text
            .lines()
            .filter(|line| line.starts_with("[-]"))
            .collect();
        let why = if failing.is_empty() {
            format!("/readyz returned {status}")
        } else {
            failing.join("; ")
        };
        Ok(Err(why))
    }

    pub async fn metrics(&self, deadline: Duration) -> Result<Bytes, Error> {
        self.ok("GET /metrics", "/metrics", deadline).await
    }

    /// Returns the database quota in bytes, or `None` if the metric is missing.
    pub async fn quota(&self, deadline: Duration) -> Result<Option<u64>, Error> {
        let body = self.metrics(deadline).await?;
        Ok(quota_of(&body))
    }

    /// Returns the peers that the member is connected to.
    pub async fn active_peers(&self, deadline: Duration) -> Result<BTreeSet<MemberId>, Error> {
        let body = self.metrics(deadline).await?;
        Ok(active_peers_of(&body))
    }

    /// Returns whether the member is the leader, or `None` if the metric is missing. Unlike `Status`, this needs no login.
    pub async fn is_leader(&self, deadline: Duration) -> Result<Option<bool>, Error> {
        let body = self.metrics(deadline).await?;
        Ok(metric(&body, "etcd_server_is_leader").map(|value| value == 1))
    }

    /// Returns the number of raft snapshots that the member has saved since it started.
    pub(crate) async fn raft_snapshots(&self, deadline: Duration) -> Result<Option<u64>, Error> {
        let body = self.metrics(deadline).await?;
        Ok(metric(
            &body,
            "etcd_debugging_snap_save_total_duration_seconds_count",
        ))
    }

    /// Returns whether a leader has sent the member its whole database since the member started.
    pub async fn has_received_database(&self, deadline: Duration) -> Result<bool, Error> {
        let body = self.metrics(deadline).await?;
        Ok(shows_received_database(&body))
    }

    /// Returns the start time of the process in Unix seconds, or `None` if the metric is missing.
    pub async fn start_time(&self, deadline: Duration) -> Result<Option<u64>, Error> {
        let body = self.metrics(deadline).await?;
        Ok(metric(&body, "process_start_time_seconds"))
    }

    /// Returns `None` if the metrics are unavailable.
    pub(super) async fn process(&self, deadline: Duration) -> Option<Process> {
        let body = self.metrics(deadline).await.ok()?;
        Process::of(&body)
    }

    /// Returns the auth revision, or `None` if the metric is missing.
    pub(super) async fn auth_revision(&self, deadline: Duration) -> Result<Option<u64>, Error> {
        let body = self.metrics(deadline).await?;
        Ok(metric(&body, "etcd_debugging_auth_revision"))
    }

    /// Returns the compaction counter, or `None` if the metrics are missing.
    pub(crate) async fn compactions(
        &self,
        deadline: Duration,
    ) -> Result<Option<Compactions>, Error> {
        const ENDED: &str = "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count";
        let body = self.metrics(deadline).await?;
        let both = metric(&body, ENDED).zip(metric(&body, "process_start_time_seconds"));
        Ok(both.map(|(ended, started)| Compactions { ended, started }))
    }

    /// Returns whether the member is serving a gRPC method with one of these prefixes. etcd continues a hash after its
    /// caller has given up.
    pub(super) async fn is_serving(
        &self,
        methods: &[&str],
        deadline: Duration,
    ) -> Result<bool, Error> {
        Ok(self.calls(methods, deadline).await?.is_any_open())
    }

    /// Counts the calls of the gRPC methods with one of these prefixes.
    pub(super) async fn calls(&self, methods: &[&str], deadline: Duration) -> Result<Calls, Error> {
        let body = self.metrics(deadline).await?;
        Ok(Calls::of(&body, methods))
    }

    async fn ok(
        &self,
        call: &'static str,
        path: &'static str,
        deadline: Duration,
    ) -> Result<Bytes, Error> {
        let (status, body) = self.get(call, path, deadline).await?;
        if status.is_success() {
            Ok(body)
        } else {
            Err(self.error(call, Kind::BadAnswer(status.to_string())))
        }
    }

    async fn get(
        &self,
        call: &'static str,
        path: &'static str,
        deadline: Duration,
    ) -> Result<(StatusCode, Bytes), Error> {
        let url = format!("{}{path}", self.endpoint.origin());
        let kind = match self.client.get(&url, deadline).await {
            Ok(answer) => return Ok((answer.status, answer.body)),
            Err(HttpError::Deadline { .. }) => Kind::DeadlineExceeded(deadline),
            Err(HttpError::Untrusted { cause, .. } | HttpError::Failed { cause, .. }) => {
                of_transport(cause.as_ref())
            }
            Err(error) => Kind::BadAnswer(error.to_string()),
        };
        Err(self.error(call, kind))
    }

    fn error(&self, call: &'static str, kind: Kind) -> Error {
        Error {
            call,
            endpoint: self.endpoint.clone(),
            kind,
        }
    }
}

pub(super) fn quota_of(metrics: &[u8]) -> Option<u64> {
    let bytes = gauge(metrics, "etcd_server_quota_backend_bytes")?;
    Some(effective_quota((bytes >= 0.0).then(|| whole_number(bytes))))
}

/// Interprets `--quota-backend-bytes`. `None` is a negative value, which disables the quota.
pub(super) fn effective_quota(setting: Option<u64>) -> u64 {
    match setting {
        None => u64::MAX,
        Some(0) => DEFAULT_QUOTA,
        Some(bytes) => bytes,
    }
}

/// Returns the member whose metrics these are.
pub(super) fn member_of(metrics: &[u8]) -> Option<MemberId> {
    let text = String::from_utf8_lossy(metrics);
    let (_, rest) = text.split_once("etcd_server_id{server_id=\"")?;
    MemberId::from_hex(rest.split_once('"')?.0)
}

/// Parses the active peers. A peer has no series before its first contact, and its value can exceed 1.
pub(super) fn active_peers_of(metrics: &[u8]) -> BTreeSet<MemberId> {
    let text = String::from_utf8_lossy(metrics);
    text.lines().filter_map(active_peer).collect()
}

fn active_peer(line: &str) -> Option<MemberId> {
    let (labels, value) = line
        .strip_prefix("etcd_network_active_peers{")?
        .split_once("} ")?;
    let (_, remote) = labels.split_once("Remote=\"")?;
    let (id, _) = remote.split_once('"')?;

    let is_active = value.trim().parse::<f64>().ok()? >= 1.0;
    is_active.then_some(MemberId::from_hex(id)?)
}

/// The counter has one series per sender, which exists only after the first transfer.
fn shows_received_database(metrics: &[u8]) -> bool {
    String::from_utf8_lossy(metrics)
        .lines()
        .any(|line| line.starts_with("etcd_network_snapshot_receive_success{"))
}

/// A member's count of completed compactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compactions {
    /// The count since the process started.
    ended: u64,
    /// The process start time, in Unix seconds.
    started: u64,
}

impl Compactions {
    /// Returns whether a compaction that was requested at the time of `before` has ended. A restart also counts: it
    /// resets the counter, and the member resumes an unfinished compaction itself.
    pub fn are_over_since(self, before: Self) -> bool {
        self.started != before.started || self.ended > before.ended
    }
}

/// Returns the value of a metric without labels.
fn gauge(body: &[u8], name: &str) -> Option<f64> {
    let text = String::from_utf8_lossy(body);
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    value.trim().parse().ok()
}

fn metric(body: &[u8], name: &str) -> Option<u64> {
    gauge(body, name).map(whole_number)
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a float saturates, and neither sizes nor counts need more than 53 bits"
)]
fn whole_number(value: f64) -> u64 {
    value as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot_calls(start_time: u64, started: u64, canceled: u64, completed: u64) -> Calls {
        let metrics = format!(
            "process_start_time_seconds {start_time}
grpc_server_started_total{{grpc_method=\"Range\"}} 1.5e+06
grpc_server_started_total{{grpc_method=\"Snapshot\"}} {started}
grpc_server_handled_total{{grpc_code=\"Canceled\",grpc_method=\"Snapshot\"}} {canceled}
grpc_server_handled_total{{grpc_code=\"OK\",grpc_method=\"Snapshot\"}} {completed}
"
        );
        Calls::of(metrics.as_bytes(), &["Snapshot"])
    }

    #[test]
    fn call_is_open_only_if_it_was_counted_and_cannot_have_completed() {
        let before = snapshot_calls(100, 3, 1, 1);
        for (case, now, is_open) in [
            ("open", snapshot_calls(100, 4, 1, 1), true),
            ("another was canceled", snapshot_calls(100, 4, 2, 1), true),
            ("not counted", before, false),
            ("one has completed", snapshot_calls(100, 4, 1, 2), false),
            ("all have ended", snapshot_calls(100, 4, 3, 1), false),
            ("another process", snapshot_calls(200, 4, 1, 1), false),
        ] {
            assert_eq!(now.show_open_call_since(before), is_open, "{case}");
        }
    }

    #[test]
    fn compaction_wait_ends_on_completion_or_member_restart() {
        let before = Compactions {
            ended: 3,
            started: 1_795_000_000,
        };
        let ended = |ended| Compactions { ended, ..before };
        assert!(!before.are_over_since(before));
        assert!(ended(4).are_over_since(before));
        let again = Compactions {
            started: 1_795_000_009,
            ..ended(0)
        };
        assert!(again.are_over_since(before));
    }

    #[test]
    fn negative_quota_is_unlimited_and_zero_is_the_default() {
        let of =
            |value: &str| quota_of(format!("etcd_server_quota_backend_bytes {value}\n").as_bytes());
        assert_eq!(of("-1"), Some(u64::MAX));
        assert_eq!(of("0"), Some(DEFAULT_QUOTA));
        assert_eq!(of("8.589934592e+09"), Some(8 << 30));
        assert_eq!(quota_of(b""), None);
    }

    #[test]
    fn peer_is_active_with_a_value_of_at_least_one() {
        let body = br#"# TYPE etcd_network_active_peers gauge
etcd_network_active_peers{Local="1",Remote="a2"} 1
etcd_network_active_peers{Local="1",Remote="a3"} 0
etcd_network_active_peers{Local="1",Remote="a4"} 2
etcd_network_disconnected_peers_total{Local="1",Remote="a5"} 1
"#;
        let expected = BTreeSet::from([MemberId(0xa2), MemberId(0xa4)]);
        assert_eq!(active_peers_of(body), expected);
    }

    #[test]
    fn metric_is_matched_by_its_full_name() {
        let body = b"# TYPE a gauge\nab 3\na{x=\"1\"} 4\na 2.147483648e+09\n";
        assert_eq!(metric(body, "a"), Some(2_147_483_648));
        assert_eq!(metric(body, "ab"), Some(3));
        assert_eq!(metric(body, "b"), None);
    }
}
