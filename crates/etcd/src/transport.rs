//! One interface to a member, whatever the route. [`Client`] executes a [`Call`] itself. The operator's relay sends
//! the call to the member's sidecar, which executes it with its own [`Client`].

use std::collections::BTreeSet;
use std::time::Duration;

use druid_etcd_format::call::{Call, RAFT_ENTRIES};
use druid_upgrade::etcd::cluster::{Alarm, Answer, Status, Switch};
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::version::{Minor, Version};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::http::{active_peers_of, effective_quota, member_of, quota_of};
use super::{
    Client, Compactions, Endpoint, Error, HashKv, Kind, Member, MemberStatus, relayed_text,
};

/// The key that probe writes go to. Kubernetes does not use it.
pub const PROBE_KEY: &str = "druid.gardener.cloud/probe";

/// This many raft entries are in flight at once, which leaves capacity for the cluster's clients.
const CONCURRENT_ENTRIES: usize = 32;

/// A route to one member.
pub trait Transport: Clone + Send + Sync + 'static {
    /// The member's address, which identifies it in messages.
    fn endpoint(&self) -> &Endpoint;

    /// Makes one call. `deadline` is the time that the member has to answer.
    fn execute(
        &self,
        call: Call,
        deadline: Duration,
    ) -> impl Future<Output = Result<Reply, Error>> + Send;
}

/// The result of a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reply {
    Status(StatusReply),
    Membership(Membership),
    Probe(Probe),
    Revision(i64),
    Hash(HashKv),
    Switch(Switch),
    Compactions(Option<Compactions>),
    Count(Option<u64>),
    Done(()),
}

/// The result of [`Call::Status`]. A relayed reply has only the answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Answer", into = "Answer")]
pub struct StatusReply {
    pub answer: Answer,
    /// Whether the member is silent because either side rejected a certificate.
    pub is_certificate_failure: bool,
}

impl StatusReply {
    fn failed(error: &Error, hint: &str) -> Self {
        Self {
            answer: Answer::Silent(format!("{error}{hint}")),
            is_certificate_failure: error.is_certificate_failure(),
        }
    }

    fn connected(answer: Answer) -> Self {
        Self {
            answer,
            is_certificate_failure: false,
        }
    }
}

impl From<Answer> for StatusReply {
    fn from(relayed: Answer) -> Self {
        let is_certificate_failure =
            matches!(&relayed, Answer::Silent(why) if relayed_text::is_certificate_failure(why));
        Self {
            answer: relayed,
            is_certificate_failure,
        }
    }
}

impl From<StatusReply> for Answer {
    fn from(reply: StatusReply) -> Self {
        reply.answer
    }
}

/// The member list and the alarms.
pub type Membership = (Vec<Member>, Vec<Alarm>);

/// A linearizable read of [`PROBE_KEY`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The revision of the store.
    pub revision: i64,
    /// The revision of the last write to the key, if the key exists.
    pub written: Option<i64>,
}

/// The payload of one variant of [`Reply`].
pub trait FromReply: Sized {
    fn from_reply(reply: Reply) -> Option<Self>;
}

macro_rules! from_reply {
    ($($variant:ident($payload:ty)),*) => {$(
        impl FromReply for $payload {
            fn from_reply(reply: Reply) -> Option<Self> {
                if let Reply::$variant(payload) = reply { Some(payload) } else { None }
            }
        }
    )*};
}

from_reply!(
    Status(StatusReply),
    Membership(Membership),
    Probe(Probe),
    Revision(i64),
    Hash(HashKv),
    Switch(Switch),
    Compactions(Option<Compactions>),
    Count(Option<u64>),
    Done(())
);

impl FromReply for Answer {
    fn from_reply(reply: Reply) -> Option<Self> {
        StatusReply::from_reply(reply).map(Self::from)
    }
}

/// Makes a call and returns the payload of its reply.
pub async fn call<R: FromReply>(
    member: &impl Transport,
    call: Call,
    deadline: Duration,
) -> Result<R, Error> {
    let reply = member.execute(call, deadline).await?;
    R::from_reply(reply).ok_or_else(|| Error {
        call: call.name(),
        endpoint: member.endpoint().clone(),
        kind: Kind::BadAnswer("the reply to another call".to_owned()),
    })
}

/// The member's status, or why there is none.
pub async fn status(member: &impl Transport, deadline: Duration) -> Answer {
    status_reply(member, deadline).await.answer
}

pub(crate) async fn status_reply(member: &impl Transport, deadline: Duration) -> StatusReply {
    let reply = call(member, Call::Status, deadline).await;
    reply.unwrap_or_else(|error| StatusReply::failed(&error, ""))
}

impl Transport for Client {
    fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn execute(
        &self,
        call: Call,
        deadline: Duration,
    ) -> impl Future<Output = Result<Reply, Error>> + Send {
        // The future holds the state of every call, so it is too large to embed in its callers.
        Box::pin(execute(self, call, deadline))
    }
}

async fn execute(client: &Client, call: Call, deadline: Duration) -> Result<Reply, Error> {
    let key = PROBE_KEY.as_bytes();
    Ok(match call {
        Call::Status => Reply::Status(full_status(client, deadline).await),
        Call::Membership => Reply::Membership(membership(client, deadline).await?),
        Call::ReadProbe => {
            let (probe, revision) = client.get(key, true, deadline).await?;
            let written = probe.map(|it| it.mod_revision);
            Reply::Probe(Probe { revision, written })
        }
        Call::WriteProbe => {
            let pairs = [(key.to_vec(), b"probe".to_vec())];
            Reply::Revision(client.txn_put(&pairs, deadline).await?)
        }
        Call::Hash(revision) => Reply::Hash(client.hash(revision, deadline).await?),
        Call::Auth => Reply::Switch(client.auth_probe(deadline).await?),
        Call::DowngradeJob(agreed) => Reply::Switch(client.downgrade_job(agreed, deadline).await?),
        Call::SetDowngradeJob(to) => Reply::Done(client.set_downgrade_job(to, deadline).await?),
        Call::MoveLeader(to) => Reply::Done(client.move_leader(to, deadline).await?),
        Call::RemoveMember(id) => Reply::Done(client.member_remove(id, deadline).await?),
        Call::Compact(revision) => Reply::Done(client.compact(revision, true, deadline).await?),
        Call::Defragment => Reply::Done(client.defragment_unless_read(deadline).await?),
        Call::Disarm(member) => Reply::Done(client.alarm_disarm(member, deadline).await?),
        Call::DisarmCorrupt(member) => {
            Reply::Done(client.alarm_disarm_corrupt(member, deadline).await?)
        }
        Call::Compactions => Reply::Compactions(client.http().compactions(deadline).await?),
        Call::RaftSnapshots => Reply::Count(client.http().raft_snapshots(deadline).await?),
        Call::AppendEntries => Reply::Done(append_entries(client, deadline).await?),
    })
}

async fn full_status(client: &Client, deadline: Duration) -> StatusReply {
    let ((status, ready), versions, metrics) = tokio::join!(
        status_and_readiness(client, deadline),
        client.http().version(deadline),
        client.http().metrics(deadline),
    );
    let (status, versions) = match (status, versions) {
        (Ok(status), versions) => (status, versions),
        // HTTP/2 usually reports a rejected client certificate as a closed connection.
        (Err(_), Err(error)) if matches!(error.kind, Kind::Tls(_)) => {
            return StatusReply::failed(&error, "");
        }
        (Err(error), _) => return StatusReply::failed(&error, ""),
    };
    let version: Version = match status.version.parse() {
        Ok(version) => version,
        Err(error) => return StatusReply::connected(Answer::Silent(error.to_string())),
    };

    let metrics = metrics.ok();
    let http_member = metrics.as_deref().and_then(member_of);
    let details = match versions {
        // The HTTP routes may be missing, or those of another member.
        _ if client.is_http_optional && (versions.is_err() || http_member != Some(status.id)) => {
            details_over_grpc(client, &status, version, deadline).await
        }
        Ok(versions) => Details {
            cluster_version: versions.cluster,
            quota: metrics.as_deref().and_then(quota_of),
            ready,
            active_peers: metrics.as_deref().map(active_peers_of),
        },
        Err(error) => return StatusReply::failed(&error, http_hint(&error)),
    };

    StatusReply::connected(Answer::Status(Status {
        id: status.id,
        version,
        cluster_version: details.cluster_version,
        leader: status.leader,
        term: status.term,
        raft_index: status.raft_index,
        raft_applied_index: status.raft_applied_index,
        revision: status.revision,
        db_size: status.db_size,
        db_size_in_use: status.db_size_in_use,
        quota: details.quota,
        storage_version: status.storage_version,
        downgrade: status.downgrade,
        learner: status.learner,
        ready: details.ready,
        errors: status.errors,
        active_peers: details.active_peers,
    }))
}

/// The part of a [`Status`] that usually comes from the HTTP routes.
struct Details {
    cluster_version: Option<Minor>,
    quota: Option<u64>,
    ready: Result<(), String>,
    active_peers: Option<BTreeSet<MemberId>>,
}

async fn details_over_grpc(
    client: &Client,
    status: &MemberStatus,
    version: Version,
    deadline: Duration,
) -> Details {
    // Like `/readyz`, this requires a linearizable read. etcd checks the permission only after the quorum has responded.
    let ready = match client.get(PROBE_KEY.as_bytes(), true, deadline).await {
        Err(error) if !error.is_access_denied() => Err(error.to_string()),
        Ok(_) | Err(_) => Ok(()),
    };

    // etcd validates a downgrade only from its cluster version. 3.4 has no such call.
    let mut cluster_version = None;
    if ready.is_ok() && version.minor >= Minor::new(3, 5) {
        for candidate in [version.minor, version.minor.before()] {
            if client.downgrade_job(candidate, deadline).await.is_ok() {
                cluster_version = Some(candidate);
                break;
            }
        }
    }

    let reports_quota = version.minor >= Minor::new(3, 6);
    Details {
        cluster_version,
        quota: reports_quota.then(|| effective_quota(status.quota.try_into().ok())),
        ready,
        active_peers: None,
    }
}

/// Without a leader, `/readyz` would block until the timeout, so its response is not awaited.
async fn status_and_readiness(
    client: &Client,
    deadline: Duration,
) -> (Result<MemberStatus, Error>, Result<(), String>) {
    let (sender, is_leaderless) = oneshot::channel();

    let status = async {
        let status = client.status(deadline).await;
        if matches!(&status, Ok(status) if status.leader == MemberId::NONE) {
            // Sending fails only if `/readyz` has already responded.
            let _ = sender.send(());
        }
        status
    };
    let ready = async {
        tokio::select! {
            ready = client.http().readyz(deadline) => ready.unwrap_or_else(|error| Err(error.to_string())),
            Ok(()) = is_leaderless => Err("the member has no leader".to_owned()),
        }
    };
    tokio::join!(status, ready)
}

/// Returns a hint for a member that serves gRPC but not HTTP on its client URL.
fn http_hint(error: &Error) -> &'static str {
    if error.may_be_from_grpc_only_port() {
        "; if the member sets listen-client-http-urls, specify them with --http-endpoints"
    } else {
        ""
    }
}

/// Returns a member's member list and alarms, after a linearizable read on that member.
async fn membership(client: &Client, deadline: Duration) -> Result<Membership, Error> {
    let both = async {
        let listed = client.member_list(deadline).await?;
        let alarms = client.alarms(deadline).await?;
        Ok((listed, alarms))
    };
    match tokio::time::timeout(deadline, both).await {
        Ok(answers) => answers,
        Err(_) => Err(client.error("MemberList", Kind::DeadlineExceeded(deadline))),
    }
}

/// Listing the alarms goes through raft and creates no revision.
async fn append_entries(client: &Client, deadline: Duration) -> Result<(), Error> {
    let requests = stream::iter(0..RAFT_ENTRIES).map(|_| client.alarms(deadline));
    let sent = requests.buffer_unordered(CONCURRENT_ENTRIES);
    sent.try_collect::<Vec<_>>().await.map(drop)
}
