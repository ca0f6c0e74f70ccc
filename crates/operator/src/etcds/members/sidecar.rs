//! The sidecar requests of an upgrade: snapshot verification, data directory inspection and the mounted configuration.

use std::fmt;
use std::time::Duration;

use druid_api::TaskSnapshot;
use druid_operator_core::ops_task::{RETRY_BACKOFF, Sidecar, TaskFailure, is_transient_status};
use druid_sidecar_core::relay::SidecarRequest;
use druid_upgrade::etcd::cluster::{Answered, SnapshotWork, Verifier};
use druid_upgrade::etcd::member_files::MemberFiles;
use druid_upgrade::refusal::Refusal;
use futures_util::future::join_all;
use kube::Client;
use serde::Deserialize;
use thiserror::Error;
use tokio::time::Instant;

use crate::sidecar_client::{self, Sidecars};

/// The retry interval while the sidecar is verifying another snapshot.
const BUSY_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// These attempts outlast a restart of the sidecar.
const MAX_VERIFY_ATTEMPTS: u32 = 5;
/// The timeout of cheap requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const WAL_READ_TIMEOUT: Duration = Duration::from_mins(1);

/// The sidecars of one Etcd and their addresses.
pub(crate) struct EtcdSidecars<'a> {
    pub(crate) client: &'a Client,
    pub(crate) at: Sidecars,
    pub(crate) sidecar: Sidecar,
}

/// Checks whether the leader's sidecar supports verification, without reading a snapshot.
pub(crate) async fn verifier(
    client: &Client,
    sidecars: &Sidecars,
    sidecar: &Sidecar,
) -> Answered<Verifier> {
    let leading = match sidecar_client::find(client, sidecars, sidecar).await {
        Ok(leading) => leading,
        Err(problem) => return Answered::Unknown(problem.to_string()),
    };
    match leading
        .request(SidecarRequest::Verify(None), REQUEST_TIMEOUT)
        .await
    {
        Ok(answer) => Verifier::of(answer.status.as_u16()),
        Err(error) => Answered::Unknown(TaskFailure::from(error).to_string()),
    }
}

/// Has the sidecar in each pod inspect its member's data directory.
pub(crate) async fn member_files(
    target: &EtcdSidecars<'_>,
    pods: &[String],
) -> Vec<Answered<MemberFiles>> {
    let read = |body: &[u8]| serde_json::from_slice(body);
    query_each(
        target,
        pods,
        &SidecarRequest::MemberFiles,
        WAL_READ_TIMEOUT,
        read,
    )
    .await
}

/// Returns the etcd configuration that is mounted in each pod.
pub(crate) async fn mounted_configs(
    target: &EtcdSidecars<'_>,
    pods: &[String],
) -> Vec<Answered<String>> {
    let read = |body: &[u8]| Ok(String::from_utf8_lossy(body).into_owned());
    query_each(
        target,
        pods,
        &SidecarRequest::MountedConfig,
        REQUEST_TIMEOUT,
        read,
    )
    .await
}

/// Makes the sidecars check leadership now instead of within 5 s. Until then the former leader's sidecar keeps a watch
/// open, which delays that member's shutdown by 7 s.
pub(crate) async fn refresh_leadership(target: &EtcdSidecars<'_>, pods: &[String]) {
    query_each(
        target,
        pods,
        &SidecarRequest::Health,
        Duration::from_secs(1),
        |_| Ok(()),
    )
    .await;
}

/// Why a sidecar's response is unavailable.
#[derive(Debug, Error)]
enum QueryError {
    #[error("its pod has no address")]
    NoAddress,
    #[error(transparent)]
    Request(#[from] sidecar_client::NoAnswer),
    #[error(
        "its sidecar does not support the request; restart the members with this druid version as the sidecar"
    )]
    Unsupported,
    #[error("{status}: {body}")]
    Rejected { status: u16, body: String },
    #[error(transparent)]
    InvalidBody(#[from] serde_json::Error),
}

async fn query_each<T>(
    target: &EtcdSidecars<'_>,
    pods: &[String],
    request: &SidecarRequest,
    deadline: Duration,
    read: fn(&[u8]) -> Result<T, serde_json::Error>,
) -> Vec<Answered<T>> {
    let found = sidecar_client::all(target.client, &target.at, &target.sidecar).await;
    let sidecars = match &found {
        Ok(sidecars) => sidecars,
        Err(error) => {
            return pods
                .iter()
                .map(|_| Answered::Unknown(error.to_string()))
                .collect();
        }
    };

    let queries = pods.iter().map(|pod| async move {
        let sidecar = sidecars
            .get(pod)
            .and_then(Option::as_ref)
            .ok_or(QueryError::NoAddress)?;
        let response = sidecar.request(request.clone(), deadline).await?;
        match response.status.as_u16() {
            200 => Ok(read(&response.body)?),
            404 => Err(QueryError::Unsupported),
            status => Err(QueryError::Rejected {
                status,
                body: response.text(),
            }),
        }
    });

    let results = join_all(queries).await.into_iter();
    results
        .map(|result| match result {
            Ok(value) => Answered::Known(value),
            Err(error) => Answered::Unknown(error.to_string()),
        })
        .collect()
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Verification {
    last_revision: i64,
    size_bytes: u64,
    sha256: String,
}

/// Has the sidecar read the whole snapshot back. The snapshot is intact if its embedded digest is correct and its
/// SHA-256 equals the value from the upload.
pub(crate) async fn verify(
    client: &Client,
    sidecar: &Sidecar,
    snapshot: &TaskSnapshot,
    timeout: Duration,
) -> SnapshotWork {
    match read(
        client,
        &Sidecars::pods(),
        sidecar,
        &snapshot.name,
        BUSY_RETRY_INTERVAL,
        timeout,
    )
    .await
    {
        Err(why) => {
            SnapshotWork::Damaged(format!("{} could not be verified: {why}", snapshot.name))
        }
        Ok(read) => match &snapshot.sha256 {
            Some(written) if *written != read.sha256 => SnapshotWork::Damaged(format!(
                "{} has SHA-256 {}, but had {written} when it was written",
                snapshot.name, read.sha256
            )),
            Some(_) | None => SnapshotWork::Verified {
                revision: read.last_revision,
                bytes: read.size_bytes,
                sha256: read.sha256,
            },
        },
    }
}

/// Why a verification has no result.
enum VerifyError {
    /// The leader's sidecar was not found or did not respond.
    Unreachable(TaskFailure),
    Status(u16, String),
    InvalidResponse(String),
}

impl fmt::Display for VerifyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(problem) => write!(f, "{problem}"),
            Self::Status(404, _) => write!(f, "{}", Refusal::SidecarCannotVerify),
            Self::Status(status, text) => write!(f, "{status}: {text}"),
            Self::InvalidResponse(why) => f.write_str(why),
        }
    }
}

impl VerifyError {
    /// Returns whether the sidecar is verifying another snapshot.
    fn is_busy(&self) -> bool {
        matches!(self, Self::Status(503, _))
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable(problem) => problem.is_transient(),
            Self::Status(status, _) => is_transient_status(*status),
            Self::InvalidResponse(_) => false,
        }
    }
}

/// Requests the verification, and retries transient errors, all within `timeout`. Each attempt
/// finds the leader again. A busy sidecar is polled every `busy`, which does not count as a failure.
async fn read(
    client: &Client,
    sidecars: &Sidecars,
    sidecar: &Sidecar,
    name: &str,
    busy: Duration,
    timeout: Duration,
) -> Result<Verification, VerifyError> {
    let (began, mut failed) = (Instant::now(), 0);
    loop {
        let left = timeout.saturating_sub(began.elapsed());
        let why = match read_once(client, sidecars, sidecar, name, left).await {
            Ok(read) => return Ok(read),
            Err(why) => why,
        };
        let wait = if why.is_busy() {
            Some(busy)
        } else {
            failed += 1;
            let should_retry = why.is_transient() && failed < MAX_VERIFY_ATTEMPTS;
            should_retry.then(|| RETRY_BACKOFF.delay(failed))
        };
        let wait = wait.filter(|it| began.elapsed() + *it < timeout);
        let Some(wait) = wait else { return Err(why) };
        tracing::info!(%why, name, "snapshot verification failed; retrying");
        tokio::time::sleep(wait).await;
    }
}

async fn read_once(
    client: &Client,
    sidecars: &Sidecars,
    sidecar: &Sidecar,
    name: &str,
    left: Duration,
) -> Result<Verification, VerifyError> {
    let leading = sidecar_client::find(client, sidecars, sidecar).await;
    let leading = leading.map_err(VerifyError::Unreachable)?;
    let request = SidecarRequest::Verify(Some(name.to_owned()));
    let answer = leading.request(request, left).await;
    let answer = answer.map_err(|error| VerifyError::Unreachable(error.into()))?;
    match answer.status.as_u16() {
        200 => serde_json::from_slice(&answer.body)
            .map_err(|error| VerifyError::InvalidResponse(format!("{error}: {}", answer.text()))),
        status => Err(VerifyError::Status(status, answer.text())),
    }
}

#[cfg(test)]
mod tests {
    use druid_operator_core::ops_task::Cluster;
    use serde_json::json;

    use super::*;
    use crate::ops_task::tests::Ports;
    use crate::ops_task::tests::scripted::{Scripted, SnapshotBehavior};

    fn target() -> (Client, Sidecar) {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let etcd = json!({
            "metadata": { "namespace": "n", "name": "e" },
            "spec": { "replicas": 1, "labels": {}, "etcd": {}, "backup": {} },
        });
        let sidecar = Cluster::of(&serde_json::from_value(etcd).unwrap()).sidecar;
        let nobody = kube::Config::new("http://127.0.0.1:1".parse().unwrap());
        (Client::try_from(nobody).unwrap(), sidecar)
    }

    /// Returns how the operator classifies a sidecar with this behavior.
    async fn taken_for(does: SnapshotBehavior, leads: bool) -> Answered<Verifier> {
        let (client, sidecar) = target();
        let scripted = Scripted::new(&[does]).await;
        scripted.set_leader(leads);
        let sidecars = Ports::one("n", "e", scripted.port);
        verifier(&client, &sidecars, &sidecar).await
    }

    #[tokio::test]
    async fn sidecar_busy_with_another_snapshot_is_awaited() {
        let (client, sidecar) = target();
        let mut does = vec![SnapshotBehavior::Says(503, "a backup is being unpacked"); 20];
        let read_again = r#"{"lastRevision":7,"sizeBytes":1,"sha256":"ab"}"#;
        does.push(SnapshotBehavior::Says(200, read_again));
        let scripted = Scripted::new(&does).await;
        let sidecars = Ports::one("n", "e", scripted.port);
        let read = read(
            &client,
            &sidecars,
            &sidecar,
            "Full-1",
            Duration::ZERO,
            Duration::from_mins(1),
        )
        .await;
        let revision = read
            .map(|it| it.last_revision)
            .map_err(|why| why.to_string());
        assert_eq!(revision, Ok(7));
    }

    #[tokio::test]
    async fn foreign_sidecar_is_detected_without_a_snapshot() {
        let foreign = SnapshotBehavior::Says(404, "404 page not found");
        let foreign = taken_for(foreign, true).await;
        assert_eq!(foreign, Answered::Known(Verifier::Foreign));
        let ours = taken_for(SnapshotBehavior::Says(400, "say which"), true).await;
        assert_eq!(ours, Answered::Known(Verifier::Able));
        for (does, leads) in [
            (SnapshotBehavior::Says(200, "{}"), true),
            (SnapshotBehavior::Says(503, ""), true),
            (SnapshotBehavior::Says(400, ""), false),
        ] {
            let found = taken_for(does, leads).await;
            assert!(matches!(found, Answered::Unknown(_)), "{found:?}");
        }
    }
}
