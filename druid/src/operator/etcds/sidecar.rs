//! The sidecars, as far as an upgrade needs them: they read a snapshot again, and their members' files.

use std::fmt;
use std::time::Duration;

use druid_core::api::TaskSnapshot;
use druid_core::etcd::cluster::{Answered, SnapshotWork, Verifier};
use druid_core::etcd::member_files::MemberFiles;
use druid_core::operator::ops_task::{Limits, Sidecar, TaskFailure, no_may_pass};
use druid_core::sidecar::relay::SidecarRequest;
use druid_core::upgrade::refusal::Refusal;
use futures_util::future::join_all;
use jiff::SignedDuration;
use kube::Client;
use serde::Deserialize;
use tokio::time::Instant;

use crate::operator::leading::{self, Sidecars};

/// For a snapshot to be read again; the largest take minutes.
const READ: Duration = Duration::from_mins(15);

/// Before a sidecar that reads another one is asked again.
const BUSY: Duration = Duration::from_secs(10);
/// For an answer that costs nothing.
const ANSWER: Duration = Duration::from_secs(5);
/// For a member's write-ahead log to be read.
const LOG: Duration = Duration::from_mins(1);

/// The sidecars of one Etcd, and where they are.
pub(super) struct EtcdSidecars<'a> {
    pub(super) client: &'a Client,
    pub(super) at: Sidecars,
    pub(super) sidecar: Sidecar,
}

/// Whether the leading sidecar can read a snapshot again. Nothing is read.
pub(super) async fn verifier(
    client: &Client,
    sidecars: &Sidecars,
    sidecar: &Sidecar,
) -> Answered<Verifier> {
    let leading = match leading::find(client, sidecars, sidecar).await {
        Ok(leading) => leading,
        Err(problem) => return Answered::Unknown(problem.to_string()),
    };
    match leading.request(SidecarRequest::Verify(None), ANSWER).await {
        Ok(answer) => Verifier::of(answer.status.as_u16()),
        Err(error) => Answered::Unknown(TaskFailure::from(error).to_string()),
    }
}

/// What the sidecar in each of these pods finds in its member's data directory.
pub(super) async fn member_files(
    asked: &EtcdSidecars<'_>,
    pods: &[String],
) -> Vec<Answered<MemberFiles>> {
    let read = |body: &[u8]| serde_json::from_slice(body).map_err(|it| it.to_string());
    ask_each(asked, pods, &SidecarRequest::MemberFiles, LOG, read).await
}

/// etcd's configuration as it is mounted in each of these pods.
pub(super) async fn mounted_configs(
    asked: &EtcdSidecars<'_>,
    pods: &[String],
) -> Vec<Answered<String>> {
    let read = |body: &[u8]| Ok(String::from_utf8_lossy(body).into_owned());
    ask_each(asked, pods, &SidecarRequest::MountedConfig, ANSWER, read).await
}

/// Lets the sidecars ask their members now who leads, and not within 5 s. Until then that of the former leader keeps
/// a watch open, for which an etcd that is asked to stop waits 7 s.
pub(super) async fn refresh_leadership(asked: &EtcdSidecars<'_>, pods: &[String]) {
    ask_each(
        asked,
        pods,
        &SidecarRequest::Health,
        Duration::from_secs(1),
        |_| Ok(()),
    )
    .await;
}

async fn ask_each<T>(
    asked: &EtcdSidecars<'_>,
    pods: &[String],
    request: &SidecarRequest,
    deadline: Duration,
    read: fn(&[u8]) -> Result<T, String>,
) -> Vec<Answered<T>> {
    let all = &leading::all(asked.client, &asked.at, &asked.sidecar).await;
    let answers = pods.iter().map(|pod| async move {
        let all = all.as_ref().map_err(ToString::to_string)?;
        let sidecar = all
            .get(pod)
            .and_then(Option::as_ref)
            .ok_or("its pod has no address")?;
        let answer = sidecar.request(request.clone(), deadline).await;
        let answer = answer.map_err(|it| it.to_string())?;
        match answer.status.as_u16() {
            200 => read(&answer.body),
            404 => Err(
                "its sidecar cannot read it: restart the members with this druid's sidecar"
                    .to_owned(),
            ),
            status => Err(format!("{status}: {}", answer.text())),
        }
    });
    let answers = join_all(answers).await.into_iter();
    answers
        .map(|it| it.map_or_else(Answered::Unknown, Answered::Known))
        .collect()
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Read {
    last_revision: i64,
    size_bytes: u64,
    sha256: String,
}

/// Lets the sidecar read the snapshot again, all of it. It is whole if its own digest is right, and
/// the same as when it was written.
pub(super) async fn verify(
    client: &Client,
    sidecar: &Sidecar,
    snapshot: &TaskSnapshot,
) -> SnapshotWork {
    match read(client, &Sidecars::Pods, sidecar, &snapshot.name, BUSY).await {
        Err(why) => {
            SnapshotWork::Damaged(format!("{} could not be verified: {why}", snapshot.name))
        }
        Ok(read) => match &snapshot.sha256 {
            Some(written) if *written != read.sha256 => SnapshotWork::Damaged(format!(
                "{} has SHA-256 {}, and {written} when it was written",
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

/// Why it was not read.
enum VerifyError {
    /// The sidecar was not reached, or does not know where it is wanted.
    Trouble(TaskFailure),
    /// It says no.
    Says(u16, String),
    /// It says yes, and something else.
    Odd(String),
}

impl fmt::Display for VerifyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Trouble(problem) => write!(f, "{problem}"),
            Self::Says(404, _) => write!(f, "{}", Refusal::SidecarCannotVerify),
            Self::Says(status, text) => write!(f, "{status}: {text}"),
            Self::Odd(why) => f.write_str(why),
        }
    }
}

impl VerifyError {
    /// It reads something else.
    fn is_busy(&self) -> bool {
        matches!(self, Self::Says(503, _))
    }

    fn may_pass(&self) -> bool {
        match self {
            Self::Trouble(problem) => problem.may_pass(),
            Self::Says(status, _) => no_may_pass(*status),
            Self::Odd(_) => false,
        }
    }
}

/// As often as a snapshot is asked for, and all of it within the time for one reading: who leads may
/// have to be found out again. One that is busy is asked every `busy`.
async fn read(
    client: &Client,
    sidecars: &Sidecars,
    sidecar: &Sidecar,
    name: &str,
    busy: Duration,
) -> Result<Read, VerifyError> {
    let limits = Limits::default();
    let (began, mut failed) = (Instant::now(), 0);
    loop {
        let left = READ.saturating_sub(began.elapsed());
        let why = match read_once(client, sidecars, sidecar, name, left).await {
            Ok(read) => return Ok(read),
            Err(why) => why,
        };
        let wait = if why.is_busy() {
            Some(busy)
        } else {
            failed += 1;
            let again = limits.again(failed, 0).filter(|_| why.may_pass());
            again.map(SignedDuration::unsigned_abs)
        };
        let wait = wait.filter(|it| began.elapsed() + *it < READ);
        let Some(wait) = wait else { return Err(why) };
        tracing::info!(%why, name, "the snapshot is read again later");
        tokio::time::sleep(wait).await;
    }
}

async fn read_once(
    client: &Client,
    sidecars: &Sidecars,
    sidecar: &Sidecar,
    name: &str,
    left: Duration,
) -> Result<Read, VerifyError> {
    let leading = leading::find(client, sidecars, sidecar).await;
    let leading = leading.map_err(VerifyError::Trouble)?;
    let request = SidecarRequest::Verify(Some(name.to_owned()));
    let answer = leading.request(request, left).await;
    let answer = answer.map_err(|error| VerifyError::Trouble(error.into()))?;
    match answer.status.as_u16() {
        200 => serde_json::from_slice(&answer.body)
            .map_err(|error| VerifyError::Odd(format!("{error}: {}", answer.text()))),
        status => Err(VerifyError::Says(status, answer.text())),
    }
}

#[cfg(test)]
mod tests {
    use druid_core::operator::ops_task::Cluster;
    use serde_json::json;

    use super::*;
    use crate::operator::ops_task::tests::Ports;
    use crate::operator::ops_task::tests::scripted::{Scripted, SnapshotBehavior};

    fn asked() -> (Client, Sidecar) {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let etcd = json!({
            "metadata": { "namespace": "n", "name": "e" },
            "spec": { "replicas": 1, "labels": {}, "etcd": {}, "backup": {} },
        });
        let sidecar = Cluster::of(&serde_json::from_value(etcd).unwrap()).sidecar;
        let nobody = kube::Config::new("http://127.0.0.1:1".parse().unwrap());
        (Client::try_from(nobody).unwrap(), sidecar)
    }

    /// What a sidecar that answers so is taken for.
    async fn taken_for(does: SnapshotBehavior, leads: bool) -> Answered<Verifier> {
        let (client, sidecar) = asked();
        let scripted = Scripted::new(&[does]).await;
        scripted.leads(leads);
        let sidecars = Sidecars::Loopback(Ports::one("n", "e", scripted.port));
        verifier(&client, &sidecars, &sidecar).await
    }

    #[tokio::test]
    async fn a_sidecar_that_reads_another_snapshot_is_waited_for() {
        let (client, sidecar) = asked();
        let mut does = vec![SnapshotBehavior::Says(503, "a backup is being unpacked"); 20];
        let read_again = r#"{"lastRevision":7,"sizeBytes":1,"sha256":"ab"}"#;
        does.push(SnapshotBehavior::Says(200, read_again));
        let scripted = Scripted::new(&does).await;
        let sidecars = Sidecars::Loopback(Ports::one("n", "e", scripted.port));
        let read = read(&client, &sidecars, &sidecar, "Full-1", Duration::ZERO).await;
        let revision = read
            .map(|it| it.last_revision)
            .map_err(|why| why.to_string());
        assert_eq!(revision, Ok(7));
    }

    #[tokio::test]
    async fn a_sidecar_that_is_not_ours_is_known_without_a_snapshot() {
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
