//! The sidecar's HTTP routes. The responses are compatible with etcd-backup-restore.

mod listings;
mod shared_response;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use druid_backup::metrics::{CONTENT_TYPE as METRICS_CONTENT_TYPE, SharedMetrics};
use druid_backup_core::catalog::Detail;
use druid_backup_core::snapshotter::Denial;
use druid_backup_core::verification::{Cause, Verdict};
use druid_common::web::serve::{self, ServerResponse, Service};
use druid_etcd::compare::hash_timeout;
use druid_etcd::observe;
use druid_etcd_format::Revision;
use druid_sidecar_core::handshake;
use druid_sidecar_core::initialize::ValidationMode;
use druid_sidecar_core::member::MemberResponse;
use druid_sidecar_core::metrics::Gauge;
use druid_sidecar_core::recovery::test_restore::{Capacity, RestoreTarget};
use druid_util::routes::{Access, ERROR_CODE_HEADER, Listener, SidecarRoute};
use http::header::RETRY_AFTER;
use http::{HeaderValue, Request, StatusCode};
use hyper::body::Incoming;
use serde_json::{Value, json};
use thiserror::Error;
use tokio::sync::watch;

use self::listings::Listings;
use super::api_server::ApiServer;
use super::auth::service_gate::ServiceGate;
use super::clients::Clients;
use super::data::{DataError, DataVolume};
use super::delegate::{self, Delegate};
use super::hibernation::Hibernation;
use super::initialization::{Initialization, StartRequest};
use super::leadership::{Leadership, Refresh, stays_unknown};
use super::links::LinkGate;
use super::mounted_config::{MountedError, Source};
use super::restorer::{RestoreRequest, RestoredMember};
use super::seed::Seed;
use super::seed::wal_replay::IsolationError;
use super::snapshot_error::{self, NoSnapshot};
use super::snapshots::MemberSnapshots;
use super::verifier::members::voters_to_compare;

const JSON: &str = "application/json";
/// The timeout of each request to the local member. `/member` takes three times as long if the member hangs.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a snapshot request waits for a leader that does not respond. The other members elect a new one much sooner.
const SILENT_LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Prometheus's default scrape timeout.
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
enum RenderError {
    #[error(transparent)]
    Mounted(#[from] MountedError),
    #[error(
        "cannot get the member list of the cluster to join: no member responds; start enough members for a quorum"
    )]
    NoList,
    #[error("cannot configure etcd to apply the WAL: {0}")]
    Isolation(#[source] IsolationError),
}

#[derive(Debug, Error)]
pub(crate) enum CapacityError {
    #[error(transparent)]
    Mounted(#[from] MountedError),
    #[error(transparent)]
    Data(#[from] DataError),
}

#[derive(Debug, PartialEq, Eq, Error)]
#[error("final={value:?} is neither true nor false")]
struct InvalidFinal {
    value: String,
}

#[derive(Debug)]
pub(crate) struct Api {
    pub(crate) source: Source,
    pub(crate) clients: Arc<Clients>,
    /// The UID of the member Lease, from the relay's watch.
    pub(crate) lease_uid: watch::Sender<Option<String>>,
    pub(crate) initialization: Arc<Initialization>,
    pub(crate) service_gate: ServiceGate,
    pub(crate) link_gate: LinkGate,
    pub(crate) hibernation: Hibernation,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) refresh: Refresh,
    pub(crate) snapshots: Option<Arc<MemberSnapshots>>,
    pub(crate) listings: Listings,
    pub(crate) delegate: Arc<Delegate>,
    pub(crate) metrics: SharedMetrics,
}

impl Service for Api {
    fn access(path: &str) -> Option<Access> {
        Listener::Sidecar.access(path)
    }

    fn is_lease_uid(&self, uid: &[u8]) -> bool {
        self.lease_uid.borrow().as_deref().map(str::as_bytes) == Some(uid)
    }

    async fn answer(&self, request: Request<Incoming>) -> ServerResponse {
        self.route(&request.map(drop)).await
    }
}

impl Api {
    /// Answers a request whose caller is authorized.
    pub(super) async fn route(&self, request: &Request<()>) -> ServerResponse {
        let uri = request.uri();
        let query = uri.query().unwrap_or_default();
        let Some(route) = SidecarRoute::from_path(uri.path()) else {
            return serve::not_found();
        };

        match route {
            SidecarRoute::Health => self.healthz().await,
            SidecarRoute::BackupHealth => self.backup_healthz(),
            SidecarRoute::StartInitialization => {
                self.seed().replay.end_isolation();
                self.initialization.start(StartRequest {
                    mode: mode(query),
                    version: parameter(query, "version").and_then(|text| text.parse().ok()),
                });
                serve::empty(StatusCode::OK)
            }
            SidecarRoute::InitializationStatus => self.initialization_status(query).await,
            SidecarRoute::ServiceGate => self.service_gates().await,
            SidecarRoute::Hibernating => {
                let is_requested = self.hibernation.is_requested().await;
                serve::text(StatusCode::OK, is_requested.to_string())
            }
            SidecarRoute::Config => self.config().await,
            SidecarRoute::MountedConfig => match self.source.text() {
                Ok(yaml) => serve::reply(StatusCode::OK, "application/yaml", yaml),
                Err(error) => internal_error(error),
            },
            SidecarRoute::Metrics => self.metrics().await,
            SidecarRoute::Member => self.member().await,
            SidecarRoute::MemberMetrics => self.member_metrics().await,
            SidecarRoute::MemberFiles => self.member_files().await,
            SidecarRoute::Hash => self.hash(query).await,
            SidecarRoute::MemberHistory => self.history(query).await,
            SidecarRoute::FullSnapshot => match is_final(query) {
                Ok(is_final) => {
                    self.snapshot(request, async move |it| it.full(is_final).await)
                        .await
                }
                Err(error) => serve::text(StatusCode::BAD_REQUEST, format!("{error}\n")),
            },
            SidecarRoute::DeltaSnapshot => {
                self.snapshot(request, async |it| it.delta().await).await
            }
            SidecarRoute::VerifySnapshot => self.verify_snapshot(request, query).await,
            SidecarRoute::Restorable => self.restorable(RestoreTarget::default()).await,
            SidecarRoute::RestorablePoint => match RestoreTarget::parse(query) {
                Some(target) => self.restorable(target).await,
                None => serve::text(StatusCode::BAD_REQUEST, INVALID_TARGET),
            },
            SidecarRoute::PrepareRestore => self.prepare_restore(query).await,
            SidecarRoute::RestoreTest => self.restore_test().await,
            SidecarRoute::Capacity => match self.capacity().await {
                Ok(capacity) => json(StatusCode::OK, &json!(capacity)),
                Err(error) => internal_error(error),
            },
            SidecarRoute::StoreAccess => self.access().await,
            SidecarRoute::LatestSnapshots => match parameter(query, Detail::PARAMETER) {
                Some(detail) => self.catalog(detail).await,
                None => self.latest(request).await,
            },
        }
    }

    async fn verify_snapshot(&self, request: &Request<()>, query: &str) -> ServerResponse {
        let Some(name) = parameter(query, "name").filter(|name| !name.is_empty()) else {
            let why = "missing parameter: use /snapshot/verify?name=NAME\n";
            return serve::text(StatusCode::BAD_REQUEST, why);
        };

        let name = name.to_owned();
        self.snapshot(request, async move |snapshots| snapshots.verify(name).await)
            .await
    }

    /// Returns whether the local member is the leader, after refreshing its status. With the periodic poll alone, zero
    /// or two sidecars would claim leadership for seconds after an election.
    async fn is_leader(&self) -> bool {
        self.refresh.now().await;
        *self.leadership.borrow() == Leadership::Leads
    }

    /// Like [`Self::is_leader`], but false while the poll hangs. A call to a hung member can time out before that poll does.
    async fn is_responsive_leader(&self) -> bool {
        self.refresh.now().await && *self.leadership.borrow() == Leadership::Leads
    }

    async fn initialization_status(&self, query: &str) -> ServerResponse {
        if parameter(query, handshake::WAIT_PARAMETER).is_some() {
            self.initialization.await_result(handshake::MAX_WAIT).await;
        }
        serve::text(StatusCode::OK, self.initialization.status().to_string())
    }

    /// Succeeds only on the leader. Clients use this route to find the leader's sidecar.
    async fn healthz(&self) -> ServerResponse {
        let health = self.is_leader().await;
        json(
            if health {
                StatusCode::OK
            } else {
                StatusCode::SERVICE_UNAVAILABLE
            },
            &json!({"health": health}),
        )
    }

    /// Reports whether the backups are up to date.
    fn backup_healthz(&self) -> ServerResponse {
        let Some(snapshots) = &self.snapshots else {
            let body = json!({"healthy": true, "says": "no backup store is configured"});
            return json(StatusCode::OK, &body);
        };
        let health = snapshots.health();
        let status = if health.is_healthy {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        let body = json!({
            "healthy": health.is_healthy,
            "says": health.message,
            "coveredAgeSeconds": health.age_seconds,
        });
        json(status, &body)
    }

    /// Runs a test restore locally. The request is not forwarded, because there is no leader after quorum loss.
    async fn restorable(&self, target: RestoreTarget) -> ServerResponse {
        let Some(verifier) = &self.seed().store else {
            return serve::text(StatusCode::METHOD_NOT_ALLOWED, NO_STORE);
        };
        // A member with unreadable data can still test the backup.
        let cluster = self.data().cluster_id().await;
        let replaced = self.seed().dir.clone();
        // The Leases are read before the store, so a new snapshot cannot look like a missing one.
        let reported = match self.initialization.initializer().reported_revision().await {
            Ok(reported) => reported,
            Err(error) => return internal_error(error),
        };
        to_response(
            verifier
                .restorable(target, cluster.unwrap_or_default(), replaced, reported)
                .await,
        )
    }

    async fn prepare_restore(&self, query: &str) -> ServerResponse {
        let backups = &self.initialization.initializer().backups;
        let (Some(backups), Some(verifier)) = (backups, &self.seed().store) else {
            return serve::text(StatusCode::METHOD_NOT_ALLOWED, NO_STORE);
        };
        let Some(request) = RestoreTarget::parse(query).and_then(RestoreRequest::point_in_time)
        else {
            let why = "invalid target: use timeline=ID&revision=N\n";
            return serve::text(StatusCode::BAD_REQUEST, why);
        };

        let member = match self.source.member_config() {
            Ok(config) => RestoredMember::from(&config),
            Err(error) => return internal_error(error),
        };
        let permit = match verifier.permit() {
            Ok(permit) => permit,
            Err(busy) => return to_response(Err(busy)),
        };

        match backups.prepare_restore(member, request, permit).await {
            Ok(()) => json(StatusCode::OK, &json!({})),
            Err(error) => internal_error(error),
        }
    }

    /// Runs a restore test against the voting members. Only the leader's sidecar knows what the store must contain.
    async fn restore_test(&self) -> ServerResponse {
        let (Some(verifier), Some(snapshots)) = (&self.seed().store, &self.snapshots) else {
            return serve::text(StatusCode::METHOD_NOT_ALLOWED, NO_STORE);
        };
        if !self.is_leader().await {
            let why = "this member is not the leader; send the request to the leader's sidecar\n";
            return serve::text(StatusCode::METHOD_NOT_ALLOWED, why);
        }

        let uploaded = match snapshots.uploaded().await {
            Ok(revision) => revision,
            Err(error) => return to_response(Err(error)),
        };
        let cluster = match self.data().cluster_id().await {
            Ok(cluster) => cluster,
            Err(error) => return internal_error(error),
        };
        let database_bytes = match self.capacity().await {
            Ok(capacity) => capacity.database,
            Err(error) => return internal_error(error),
        };

        let members = match Box::pin(voters_to_compare(&self.delegate)).await {
            Ok(members) => members,
            Err(error) => {
                let result = Verdict::Inconclusive(Cause::Unavailable).because(error);
                return to_response(Ok(json!(result)));
            }
        };

        let test = verifier.compare(members, cluster, database_bytes, uploaded);
        to_response(Box::pin(test).await)
    }

    pub(super) async fn capacity(&self) -> Result<Capacity, CapacityError> {
        let config = self.source.member_config()?;
        let capacity = self.seed().blocking(move |seed, _| seed.capacity(&config));
        Ok(capacity.await?)
    }

    fn data(&self) -> &DataVolume {
        &self.initialization.initializer().data
    }

    pub(super) fn seed(&self) -> &Arc<Seed> {
        &self.initialization.initializer().seed
    }

    /// Tells `start-etcd` whether the member may enter the client Service.
    async fn service_gates(&self) -> ServerResponse {
        if let Err(why) = self.service_gate.check().await {
            return serve::text(StatusCode::SERVICE_UNAVAILABLE, why.to_string());
        }
        if let Err(why) = self.link_gate.check().await {
            return serve::text(StatusCode::SERVICE_UNAVAILABLE, why.to_string());
        }
        serve::empty(StatusCode::OK)
    }

    /// Reports the local member's status and view of the cluster, for clients that cannot reach etcd.
    async fn member(&self) -> ServerResponse {
        let local = self.clients.local();
        let name = local.endpoint().as_str().into();
        let seen = observe::etcd(&[(name, local)], MEMBER_TIMEOUT).await;

        let api_server = self.initialization.initializer().leases.api();
        let response = MemberResponse {
            etcd: seen,
            api_server_error: api_server.and_then(ApiServer::outage),
        };
        match serde_json::to_value(&response) {
            Ok(response) => json(StatusCode::OK, &response),
            Err(error) => internal_error(error),
        }
    }

    /// Forwards etcd's metrics, so that Prometheus needs no client certificate, which would give it access to the data.
    async fn member_metrics(&self) -> ServerResponse {
        match self.clients.local().http().metrics(METRICS_TIMEOUT).await {
            Ok(text) => serve::reply(StatusCode::OK, METRICS_CONTENT_TYPE, text),
            Err(error) => serve::text(StatusCode::BAD_GATEWAY, format!("{error}\n")),
        }
    }

    /// Reports the content of the data directory for the preflight checks of an upgrade to 3.6.
    async fn member_files(&self) -> ServerResponse {
        match self.data().member_files().await {
            Ok(files) => json(StatusCode::OK, &json!(files)),
            Err(error) => internal_error(error),
        }
    }

    /// Hashes the local member's data, provided that it is the requested member.
    async fn hash(&self, query: &str) -> ServerResponse {
        let revision = parameter(query, "revision").and_then(|it| it.parse().ok());
        let (Some(member), Some(revision @ 0..)) = (parameter(query, "member"), revision) else {
            return serve::text(
                StatusCode::BAD_REQUEST,
                "invalid parameters: use member=ID&revision=N\n",
            );
        };
        let local = self.clients.local();
        let hash = match local.status(hash_timeout(0)).await {
            Ok(status) if status.id.to_string() != member => {
                return serve::text(
                    StatusCode::CONFLICT,
                    format!("this is the sidecar of member {}\n", status.id),
                );
            }
            Ok(status) => local.hash(revision, hash_timeout(status.db_size)).await,
            Err(error) => Err(error),
        };
        json(StatusCode::OK, &json!(hash.map_err(|error| error.kind)))
    }

    /// Reports to a peer whether the local member has ever run, and whether its data reaches the revision `reaches`.
    async fn history(&self, query: &str) -> ServerResponse {
        let revision = parameter(query, "reaches").and_then(|it| Revision::new(it.parse().ok()?));
        match self
            .initialization
            .initializer()
            .own_history(revision)
            .await
        {
            Ok(history) => json(StatusCode::OK, &json!(history)),
            Err(error) => internal_error(error),
        }
    }

    async fn metrics(&self) -> ServerResponse {
        if let Some(snapshots) = &self.snapshots {
            // The RPO must include the writes since the last poll.
            self.refresh.now().await;
            let (rpo, limit) = snapshots.rpo();
            let health = snapshots.health();
            self.metrics.with(|it| {
                health.record(it);
                it.set(Gauge::RpoLimit, limit.as_secs_f64());
                match rpo {
                    Some(age) => it.set(Gauge::Rpo, age.as_secs_f64()),
                    None => it.omit(Gauge::Rpo),
                }
            });
        }
        serve::reply(StatusCode::OK, METRICS_CONTENT_TYPE, self.metrics.text())
    }

    async fn config(&self) -> ServerResponse {
        match self.render().await {
            Ok(yaml) => serve::reply(StatusCode::OK, "application/yaml", yaml),
            Err(error) => {
                tracing::error!(%error, "rendering the etcd configuration failed");
                internal_error(error)
            }
        }
    }

    async fn render(&self) -> Result<String, RenderError> {
        let config = self.source.member_config()?;
        let seen = self
            .initialization
            .initializer()
            .peers_to_render(&config)
            .await;
        let seen = seen.ok_or(RenderError::NoList)?;
        let rendered = config.file.render(&config.name, &seen);
        let rendered = rendered.map_err(|error| self.source.error(error))?;
        self.source.served_peer_urls.send_replace(config.peer_urls);
        let isolated = self
            .seed()
            .replay
            .isolate(rendered, self.clients.local_endpoint());
        isolated.map_err(RenderError::Isolation)
    }

    /// Handles a snapshot request locally on the leader, and otherwise forwards it to the leader's sidecar.
    async fn snapshot(
        &self,
        request: &Request<()>,
        take: impl AsyncFnOnce(&MemberSnapshots) -> Result<Value, NoSnapshot>,
    ) -> ServerResponse {
        let Some(snapshots) = &self.snapshots else {
            return serve::text(StatusCode::METHOD_NOT_ALLOWED, NO_STORE);
        };
        if !self.is_leader().await {
            if request.headers().contains_key(delegate::HEADER) {
                let why = "this member is no longer the leader; retry the request\n";
                return serve::text(StatusCode::METHOD_NOT_ALLOWED, why);
            }
            let path = request.uri().path_and_query().map_or("/", |it| it.as_str());
            return self.delegate.forward(path).await;
        }

        let result = tokio::select! {
            result = take(snapshots.as_ref()) => result,
            () = self.leader_is_lost() => Err(Denial::LeaderUnknown.into()),
        };
        match result {
            // The member is the likely cause, so the next leader may succeed.
            Err(NoSnapshot::Failed(why)) if !self.is_responsive_leader().await => {
                tracing::warn!(
                    why = why.to_string(),
                    "snapshot request failed while the leader was lost"
                );
                to_response(Err(Denial::LeaderUnknown.into()))
            }
            result => to_response(result),
        }
    }

    /// Returns when a request should move on to another member. A hung etcd never reports that it was deposed, and the
    /// timeouts of a snapshot are longer than those of a task.
    async fn leader_is_lost(&self) {
        stays_unknown(self.leadership.clone(), SILENT_LEADER_TIMEOUT).await;

        // A single member has no successor, and may only be defragmenting.
        let config = self.source.member_config();
        if config.is_ok_and(|config| !config.file.several()) {
            std::future::pending::<()>().await;
        }
    }
}

const INVALID_TARGET: &str =
    "invalid target: use revision=N or time=RFC3339, timeline=ID, or both\n";
const NO_STORE: &str = "no backup store is configured; set --storage-provider\n";

fn to_response(answer: Result<Value, NoSnapshot>) -> ServerResponse {
    answer.map_or_else(refusal, |body| json(StatusCode::OK, &body))
}

fn refusal(why: NoSnapshot) -> ServerResponse {
    match why {
        NoSnapshot::Failed(_) => serve::text(StatusCode::INTERNAL_SERVER_ERROR, format!("{why}\n")),
        NoSnapshot::Damaged(damage) => {
            let mut answer = serve::text(StatusCode::UNPROCESSABLE_ENTITY, format!("{damage}\n"));
            if let Ok(code) = HeaderValue::try_from(damage.defect().code()) {
                answer.headers_mut().insert(ERROR_CODE_HEADER, code);
            }
            answer
        }
        NoSnapshot::Busy | NoSnapshot::Unavailable(_) => {
            let mut answer = serve::text(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"));
            let headers = answer.headers_mut();
            headers.insert(RETRY_AFTER, HeaderValue::from(snapshot_error::RETRY_AFTER));
            answer
        }
    }
}

fn internal_error(error: impl Display) -> ServerResponse {
    serve::text(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n"))
}

fn json(status: StatusCode, body: &Value) -> ServerResponse {
    serve::reply(status, JSON, body.to_string())
}

fn parameter<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    query
        .split('&')
        .filter_map(|pair| pair.split_once('='))
        .find_map(|(key, value)| (key == name).then_some(value))
}

/// Parses the `mode` parameter. Any value other than `sanity` selects the full validation.
fn mode(query: &str) -> ValidationMode {
    match parameter(query, "mode") {
        Some("sanity") => ValidationMode::Sanity,
        Some(_) | None => ValidationMode::Full,
    }
}

/// Parses the `final` parameter like Go's `strconv.ParseBool`.
fn is_final(query: &str) -> Result<bool, InvalidFinal> {
    match parameter(query, "final") {
        Some("1" | "t" | "T" | "true" | "TRUE" | "True") => Ok(true),
        None | Some("" | "0" | "f" | "F" | "false" | "FALSE" | "False") => Ok(false),
        Some(other) => Err(InvalidFinal {
            value: other.to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use druid_operator_core::ops_task::is_transient_status;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn empty_store_is_refused_with_a_code_and_the_text_that_released_operators_match() {
        let root = tempfile::tempdir().unwrap();
        let location = druid_store::location::Location {
            store: Arc::new(druid_store::local::Local::new(root.path().to_owned())),
            prefix: druid_backup_core::names::Prefix::parse("p").unwrap(),
            address: String::new(),
        };
        let verifier = crate::verifier::Verifier::new(location, root.path().join("spool"), None);

        let result = verifier
            .restorable(
                RestoreTarget::default(),
                None,
                crate::verifier::tests::no_data(),
                None,
            )
            .await;
        let message = result.as_ref().unwrap_err().to_string();
        assert!(message.starts_with("no snapshots found"), "{message}");
        assert_eq!(
            to_response(result).headers()[ERROR_CODE_HEADER],
            "BackupEmpty"
        );
    }

    #[test]
    fn a_task_retries_a_snapshot_after_a_leader_change_or_a_timeout() {
        let is_retried =
            |it: Denial| is_transient_status(to_response(Err(it.into())).status().as_u16());
        for denial in [Denial::NotLeader, Denial::LeaderUnknown, Denial::Stopping] {
            assert!(is_retried(denial));
        }
        assert!(is_retried(Denial::TimedOut {
            last_failure: String::new()
        }));
        assert!(!is_retried(Denial::Failed("access denied".to_owned())));
    }

    #[test]
    fn parameters_are_parsed_as_in_go() {
        assert_eq!(mode("mode=sanity"), ValidationMode::Sanity);
        for full in ["", "mode=full", "mode=", "mode=Sanity", "x=1&mod=sanity"] {
            assert_eq!(mode(full), ValidationMode::Full, "{full}");
        }
        assert_eq!(is_final("a=b&final=true"), Ok(true));
        assert_eq!(is_final("final=0"), Ok(false));
        assert_eq!(is_final("finalx=true"), Ok(false));
        assert!(is_final("final=yes").is_err());
    }
}
