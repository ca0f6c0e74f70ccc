//! The etcd client. A [`Client`] connects to exactly one member, without load balancing or hidden retries. Every call
//! has a timeout that includes connecting. Every error names the call and the member, and shows whether a write may
//! have been applied.
//!
//! [`transport`] is the route-independent interface, [`observe`] queries a whole cluster, [`compare`] compares its
//! members' data, [`data_dir`] manages a member's files, and [`shim`] starts an etcd that exits with its parent.
//!
//! Start reading at `Client` in this file, and continue with `transport`.

mod auth_state;
pub mod compare;
pub mod data_dir;
pub mod defragment;
pub mod endpoint;
mod error;
pub mod etcdctl;
pub mod full_snapshot;
pub mod hashing;
mod http;
pub mod live_database;
mod login;
pub mod members;
pub mod observe;
mod origin;
mod relayed_text;
pub mod shim;
pub mod shutdown;
mod tls;
pub mod transport;
mod types;
mod watch;

#[cfg(test)]
pub(crate) mod tests;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use druid_common::web::UnixConnector;
use druid_sidecar_core::auth::{AuthStep, Password, ROOT};
use druid_upgrade::etcd::cluster::{Alarm, Answered, Switch};
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::version::Minor;
use hyper_util::client::legacy::connect::HttpConnector;
use tokio::sync::OnceCell;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Uri};
use tonic::{Response, Status, Streaming};

pub use endpoint::{Endpoint, ParseEndpointError};
pub use error::{Error, Kind, TlsFailure};
pub use http::{Compactions, Http};
pub use login::Login;
use login::Token;
use tls::TlsConnector;
pub use tls::{Pem, Tls, TlsConfig, TlsError};
pub use types::{Cas, HashKv, Keys, Kv, Member, MemberStatus, Range, RangeOptions};
pub use watch::{Event, Watch};

#[allow(
    clippy::all,
    clippy::pedantic,
    unreachable_pub,
    unused_qualifications,
    reason = "generated"
)]
mod pb {
    tonic::include_proto!("etcdserverpb");
}

/// The timeout of a connection attempt, independent of the timeout of the call that started it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// etcd's error message while its downgrade job is running.
const DOWNGRADE_JOB: &str = "cluster has a downgrade job in progress";

/// The ping interval while calls are in flight. etcd disconnects clients that ping more often than every 5 s.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// The HTTP/2 flow control window of one response. It allows 250 MB/s at a round-trip time of 2 ms. With a larger
/// window, a sidecar retains more heap after a snapshot.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;

/// The window for the snapshot of a member that may be far away. It allows 140 MB/s at a round-trip time of 60 ms,
/// and uses that much memory only if the reader is slower than the network.
const REMOTE_STREAM_WINDOW_BYTES: u32 = 8 << 20;

/// A client for one member. Clones are cheap and share their connections, which are established on first use.
#[derive(Clone, Debug)]
pub struct Client {
    endpoint: Endpoint,
    channel: Channel,
    /// A second connection with a wide window. On a slow link, a full window would delay the responses to all other calls.
    snapshot_channel: Option<Channel>,
    http: Http,
    token: Token,
    login: Option<Login>,
    quota: Arc<OnceCell<Option<u64>>>,
    /// Whether TLS is used without a client certificate.
    lacks_certificate: bool,
    /// Whether the member's status is read over gRPC alone if its HTTP routes do not respond.
    is_http_optional: bool,
    hasher: Option<Arc<hashing::Hasher>>,
    last_origin: origin::LastSearch,
}

/// A channel that adds the authentication token, once there is one.
type AuthChannel = InterceptedService<Channel, Token>;

/// Builds a closure that sends the request, so that the call can be repeated after a login.
macro_rules! ask {
    ($client:ident . $stub:ident, $call:ident, $request:expr) => {{
        let request = $request;
        move || {
            let (mut stub, request) = ($client.$stub(), request.clone());
            async move { stub.$call(request).await }
        }
    }};
}

/// A snapshot download in progress.
#[derive(Debug)]
pub struct Snapshot {
    client: Client,
    stream: Streaming<pb::SnapshotResponse>,
    remaining: u64,
}

impl Client {
    /// Creates a client that connects lazily. Requires a tokio runtime, and `tls` for an `https` endpoint.
    pub fn new(endpoint: Endpoint, tls: Option<&TlsConfig>) -> Result<Self, Error> {
        let http = Http::new(endpoint, tls)?;
        let endpoint = http.endpoint().clone();

        Ok(Self {
            channel: lazy_channel(&endpoint, tls, STREAM_WINDOW_BYTES)?,
            snapshot_channel: None,
            endpoint,
            http,
            token: Token::default(),
            login: None,
            quota: Arc::default(),
            hasher: None,
            last_origin: Arc::default(),
            is_http_optional: false,
            lacks_certificate: tls.is_some_and(|tls| !tls.has_certificate),
        })
    }

    /// Like [`Self::new`], for snapshots over a link with a high latency.
    pub fn remote(endpoint: Endpoint, tls: Option<&TlsConfig>) -> Result<Self, Error> {
        let client = Self::new(endpoint, tls)?;
        let channel = lazy_channel(&client.endpoint, tls, REMOTE_STREAM_WINDOW_BYTES)?;

        Ok(Self {
            snapshot_channel: Some(channel),
            ..client
        })
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Uses a different address for the member's HTTP routes.
    pub(crate) fn with_http(self, http: Http) -> Self {
        Self { http, ..self }
    }

    /// Returns the HTTP client. By default it uses the gRPC address.
    pub fn http(&self) -> &Http {
        &self.http
    }

    /// Returns [`Http::quota`], cached after the first success, because a running member cannot change its quota.
    pub async fn quota(&self, deadline: Duration) -> Result<Option<u64>, Error> {
        let quota = self
            .quota
            .get_or_try_init(|| self.http.quota(deadline))
            .await?;
        Ok(*quota)
    }

    /// Writes a key. Returns the revision of the write.
    pub async fn put(
        &self,
        key: &[u8],
        value: &[u8],
        lease: Option<i64>,
        deadline: Duration,
    ) -> Result<i64, Error> {
        let request = pb::PutRequest {
            key: key.to_vec(),
            value: value.to_vec(),
            lease: lease.unwrap_or_default(),
        };
        let answer = self
            .call_as_user("Put", deadline, ask!(self.kv, put, request))
            .await?;
        Ok(revision(answer.header))
    }

    /// Reads a key, and also returns the current revision.
    pub async fn get(
        &self,
        key: &[u8],
        linearizable: bool,
        deadline: Duration,
    ) -> Result<(Option<Kv>, i64), Error> {
        let options = RangeOptions {
            serializable: !linearizable,
            ..RangeOptions::default()
        };
        let mut range = self.range(Keys::One(key), options, deadline).await?;
        Ok((range.kvs.pop(), range.revision))
    }

    /// Reads keys.
    pub async fn range(
        &self,
        keys: Keys<'_>,
        options: RangeOptions,
        deadline: Duration,
    ) -> Result<Range, Error> {
        let (key, range_end) = keys.bounds();
        let request = pb::RangeRequest {
            key,
            range_end,
            limit: options.limit,
            revision: options.revision,
            serializable: options.serializable,
            keys_only: options.keys_only,
            count_only: options.count_only,
        };
        let answer = self
            .call_as_user("Range", deadline, ask!(self.kv, range, request))
            .await?;
        Ok(Range {
            kvs: answer.kvs.into_iter().map(Kv::from).collect(),
            count: answer.count,
            more: answer.more,
            revision: revision(answer.header),
        })
    }

    /// Reads one of many ranges of a background scan. etcd blocks writes while it walks the index to the end of the
    /// range, whatever the limit, so the scan pauses for as long as the request took.
    pub async fn scan(
        &self,
        keys: Keys<'_>,
        options: RangeOptions,
        deadline: Duration,
    ) -> Result<Range, Error> {
        let started = tokio::time::Instant::now();
        let range = self.range(keys, options, deadline).await?;
        tokio::time::sleep(started.elapsed()).await;
        Ok(range)
    }

    /// Deletes keys. Returns the number of deleted keys and the revision.
    pub async fn delete(&self, keys: Keys<'_>, deadline: Duration) -> Result<(i64, i64), Error> {
        let (key, range_end) = keys.bounds();
        let request = pb::DeleteRangeRequest { key, range_end };
        let answer = self
            .call_as_user(
                "DeleteRange",
                deadline,
                ask!(self.kv, delete_range, request),
            )
            .await?;
        Ok((answer.deleted, revision(answer.header)))
    }

    /// Writes a key if it has the expected value; `None` expects it to be absent.
    pub async fn txn_cas(
        &self,
        key: &[u8],
        expect: Option<&[u8]>,
        new: &[u8],
        deadline: Duration,
    ) -> Result<Cas, Error> {
        use pb::compare::{CompareTarget, TargetUnion};
        let (target, wanted) = match expect {
            Some(value) => (CompareTarget::Value, TargetUnion::Value(value.to_vec())),
            None => (CompareTarget::Version, TargetUnion::Version(0)),
        };
        let compare = pb::Compare {
            result: pb::compare::CompareResult::Equal.into(),
            target: target.into(),
            key: key.to_vec(),
            target_union: Some(wanted),
        };
        let read = pb::request_op::Request::RequestRange(pb::RangeRequest {
            key: key.to_vec(),
            ..pb::RangeRequest::default()
        });
        let request = pb::TxnRequest {
            compare: vec![compare],
            success: vec![put_op(key, new)],
            failure: vec![pb::RequestOp {
                request: Some(read),
            }],
        };
        let answer = self
            .call_as_user("Txn", deadline, ask!(self.kv, txn, request))
            .await?;
        let current = answer
            .responses
            .into_iter()
            .find_map(|op| match op.response {
                Some(pb::response_op::Response::ResponseRange(range)) => {
                    range.kvs.into_iter().next().map(|kv| kv.value)
                }
                Some(_) | None => None,
            });
        Ok(Cas {
            succeeded: answer.succeeded,
            revision: revision(answer.header),
            current,
        })
    }

    /// Writes several keys in one transaction, at one revision, which it returns.
    pub async fn txn_put(
        &self,
        pairs: &[(Vec<u8>, Vec<u8>)],
        deadline: Duration,
    ) -> Result<i64, Error> {
        let request = pb::TxnRequest {
            compare: Vec::new(),
            success: pairs
                .iter()
                .map(|(key, value)| put_op(key, value))
                .collect(),
            failure: Vec::new(),
        };
        let answer = self
            .call_as_user("Txn", deadline, ask!(self.kv, txn, request))
            .await?;
        Ok(revision(answer.header))
    }

    /// Compacts the history before `revision`. With `physical`, waits until the space is free.
    pub async fn compact(
        &self,
        revision: i64,
        physical: bool,
        deadline: Duration,
    ) -> Result<(), Error> {
        let request = pb::CompactionRequest { revision, physical };
        self.call_as_user("Compact", deadline, ask!(self.kv, compact, request))
            .await?;
        Ok(())
    }

    /// Grants a lease with a TTL in seconds, and returns its ID.
    pub async fn lease_grant(&self, ttl: i64, deadline: Duration) -> Result<i64, Error> {
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        let answer = self
            .call_as_user(
                "LeaseGrant",
                deadline,
                ask!(self.lease, lease_grant, request),
            )
            .await?;
        if !answer.error.is_empty() {
            return Err(self.error("LeaseGrant", Kind::Refused(answer.error)));
        }
        Ok(answer.id)
    }

    /// Revokes a lease, which deletes its keys.
    pub async fn lease_revoke(&self, id: i64, deadline: Duration) -> Result<(), Error> {
        let request = pb::LeaseRevokeRequest { id };
        self.call_as_user(
            "LeaseRevoke",
            deadline,
            ask!(self.lease, lease_revoke, request),
        )
        .await?;
        Ok(())
    }

    /// Returns the granted TTL of a lease in seconds, or `None` if the lease no longer exists.
    pub async fn lease_granted_ttl(
        &self,
        id: i64,
        deadline: Duration,
    ) -> Result<Option<i64>, Error> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let answer = self
            .call_as_user(
                "LeaseTimeToLive",
                deadline,
                ask!(self.lease, lease_time_to_live, request),
            )
            .await?;
        Ok((answer.granted_ttl > 0).then_some(answer.granted_ttl))
    }

    /// Returns the current revision, using a linearizable read.
    pub async fn revision(&self, deadline: Duration) -> Result<i64, Error> {
        let (_, revision) = self.get(b"\0", true, deadline).await?;
        Ok(revision)
    }

    /// Returns the revision that this member has applied. Requires no quorum, so the cluster may be further.
    pub async fn local_revision(&self, deadline: Duration) -> Result<i64, Error> {
        let (_, revision) = self.get(b"\0", false, deadline).await?;
        Ok(revision)
    }

    /// Renews a lease. Returns the remaining TTL in seconds, which is 0 or less if the lease no longer exists.
    pub async fn lease_keep_alive_once(&self, id: i64, deadline: Duration) -> Result<i64, Error> {
        const CALL: &str = "LeaseKeepAlive";
        let request = pb::LeaseKeepAliveRequest { id };
        let mut lease = self.lease();
        let exchange = async {
            let requests = tonic::codegen::tokio_stream::once(request);
            let mut answers = lease.lease_keep_alive(requests).await?.into_inner();
            Ok(Response::new(answers.message().await?))
        };
        let answer = self.call(CALL, deadline, exchange).await?;
        let answer = answer.ok_or_else(|| self.error(CALL, Kind::BadAnswer("none".to_owned())))?;
        Ok(answer.ttl)
    }

    /// Watches all keys with a prefix, starting at a revision. Revision 0 means the current one.
    pub async fn watch(
        &self,
        prefix: &[u8],
        start_revision: i64,
        deadline: Duration,
    ) -> Result<Watch, Error> {
        Watch::open(
            self,
            prefix,
            start_revision,
            watch::Delivery::Whole,
            deadline,
        )
        .await
    }

    /// Returns the member's status.
    pub async fn status(&self, deadline: Duration) -> Result<MemberStatus, Error> {
        let request = pb::StatusRequest {};
        let answer = self
            .call_as_user("Status", deadline, ask!(self.maintenance, status, request))
            .await?;
        let header = answer
            .header
            .ok_or_else(|| self.error("Status", Kind::BadAnswer("no header".to_owned())))?;
        Ok(MemberStatus {
            id: MemberId(header.member_id),
            cluster: header.cluster_id,
            version: answer.version,
            leader: MemberId(answer.leader),
            term: answer.raft_term,
            raft_index: answer.raft_index,
            raft_applied_index: answer.raft_applied_index,
            revision: header.revision,
            db_size: answer.db_size.try_into().unwrap_or_default(),
            db_size_in_use: answer.db_size_in_use.try_into().unwrap_or_default(),
            storage_version: answer.storage_version.parse().ok(),
            quota: answer.db_size_quota,
            downgrade: answer
                .downgrade_info
                .filter(|job| job.enabled)
                .and_then(|job| job.target_version.parse().ok()),
            learner: answer.is_learner,
            errors: answer.errors,
        })
    }

    /// Returns the member list. etcd 3.4 serves it from local state, so a linearizable read precedes it within the same
    /// timeout.
    pub async fn member_list(&self, deadline: Duration) -> Result<Vec<Member>, Error> {
        let list = async {
            self.get(b"\0", true, deadline).await?;
            let request = pb::MemberListRequest { linearizable: true };
            let answer = self
                .call_as_user(
                    "MemberList",
                    deadline,
                    ask!(self.cluster, member_list, request),
                )
                .await?;
            Ok(answer.members.into_iter().map(Member::from).collect())
        };
        match tokio::time::timeout(deadline, list).await {
            Ok(members) => members,
            Err(_) => Err(self.error("MemberList", Kind::DeadlineExceeded(deadline))),
        }
    }

    pub async fn member_add_learner(
        &self,
        peer_urls: &[String],
        deadline: Duration,
    ) -> Result<MemberId, Error> {
        let request = pb::MemberAddRequest {
            peer_ur_ls: peer_urls.to_vec(),
            is_learner: true,
        };
        let answer = self
            .call_as_user(
                "MemberAdd",
                deadline,
                ask!(self.cluster, member_add, request),
            )
            .await?;
        let member = answer
            .member
            .ok_or_else(|| self.error("MemberAdd", Kind::BadAnswer("no member".to_owned())))?;
        Ok(MemberId(member.id))
    }

    /// Promotes a learner to a voting member.
    pub async fn member_promote(&self, id: MemberId, deadline: Duration) -> Result<(), Error> {
        let request = pb::MemberPromoteRequest { id: id.0 };
        self.call_as_user(
            "MemberPromote",
            deadline,
            ask!(self.cluster, member_promote, request),
        )
        .await?;
        Ok(())
    }

    pub async fn member_remove(&self, id: MemberId, deadline: Duration) -> Result<(), Error> {
        let request = pb::MemberRemoveRequest { id: id.0 };
        self.call_as_user(
            "MemberRemove",
            deadline,
            ask!(self.cluster, member_remove, request),
        )
        .await?;
        Ok(())
    }

    /// Updates the peer URLs of a member.
    pub async fn member_update(
        &self,
        id: MemberId,
        peer_urls: &[String],
        deadline: Duration,
    ) -> Result<(), Error> {
        let request = pb::MemberUpdateRequest {
            id: id.0,
            peer_ur_ls: peer_urls.to_vec(),
        };
        self.call_as_user(
            "MemberUpdate",
            deadline,
            ask!(self.cluster, member_update, request),
        )
        .await?;
        Ok(())
    }

    /// Returns the active alarms.
    pub async fn alarms(&self, deadline: Duration) -> Result<Vec<Alarm>, Error> {
        let request = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Get.into(),
            ..pb::AlarmRequest::default()
        };
        let answer = self
            .call_as_user("Alarm", deadline, ask!(self.maintenance, alarm, request))
            .await?;
        Ok(answer.alarms.into_iter().map(types::alarm_of).collect())
    }

    /// Raises NOSPACE for a member.
    pub async fn alarm_raise(&self, member: MemberId, deadline: Duration) -> Result<(), Error> {
        let action = pb::alarm_request::AlarmAction::Activate;
        self.alarm(action, member, pb::AlarmType::Nospace, deadline)
            .await
    }

    /// Raises CORRUPT for a member, as etcd's corruption check does.
    pub async fn alarm_raise_corrupt(
        &self,
        member: MemberId,
        deadline: Duration,
    ) -> Result<(), Error> {
        let action = pb::alarm_request::AlarmAction::Activate;
        self.alarm(action, member, pb::AlarmType::Corrupt, deadline)
            .await
    }

    /// Disarms the NOSPACE alarm of a member.
    pub async fn alarm_disarm(&self, member: MemberId, deadline: Duration) -> Result<(), Error> {
        let action = pb::alarm_request::AlarmAction::Deactivate;
        self.alarm(action, member, pb::AlarmType::Nospace, deadline)
            .await
    }

    /// Disarms the CORRUPT alarm that names a member, which may have been removed.
    pub async fn alarm_disarm_corrupt(
        &self,
        member: MemberId,
        deadline: Duration,
    ) -> Result<(), Error> {
        let action = pb::alarm_request::AlarmAction::Deactivate;
        self.alarm(action, member, pb::AlarmType::Corrupt, deadline)
            .await
    }

    async fn alarm(
        &self,
        action: pb::alarm_request::AlarmAction,
        member: MemberId,
        alarm: pb::AlarmType,
        deadline: Duration,
    ) -> Result<(), Error> {
        let request = pb::AlarmRequest {
            action: action.into(),
            member_id: member.0,
            alarm: alarm.into(),
        };
        self.call_as_user("Alarm", deadline, ask!(self.maintenance, alarm, request))
            .await?;
        Ok(())
    }

    /// Makes the member read its entire database, without blocking writes. The result of this call, `Hash`, includes
    /// local state, so it cannot be compared between members.
    async fn read_database(&self, deadline: Duration) -> Result<(), Error> {
        let request = pb::HashRequest {};
        self.call_as_user("Hash", deadline, ask!(self.maintenance, hash, request))
            .await?;
        Ok(())
    }

    /// Returns the hash of the member's data at a revision, where 0 is the latest. Learners reject the call. The member
    /// applies no write in the meantime, so use [`Self::hash`] for a member that has clients.
    pub async fn hash_kv(&self, at_revision: i64, deadline: Duration) -> Result<HashKv, Error> {
        let request = pb::HashKvRequest {
            revision: at_revision,
        };
        let answer = self
            .call_as_user("HashKV", deadline, ask!(self.maintenance, hash_kv, request))
            .await?;
        Ok(HashKv {
            hash: answer.hash,
            compact_revision: answer.compact_revision,
            revision: revision(answer.header),
        })
    }

    /// Transfers leadership. This member must be the leader, and `to` a voting member.
    pub async fn move_leader(&self, to: MemberId, deadline: Duration) -> Result<(), Error> {
        let request = pb::MoveLeaderRequest { target_id: to.0 };
        self.call_as_user(
            "MoveLeader",
            deadline,
            ask!(self.maintenance, move_leader, request),
        )
        .await?;
        Ok(())
    }

    /// Returns whether etcd's downgrade job is running. Requires etcd 3.5 or later, and changes nothing.
    ///
    /// The call validates a downgrade from `agreed`, the current cluster version, to the previous minor version. etcd
    /// rejects that while a job is running. `/downgrade/enabled` has the same information, but only on the peer URLs,
    /// which are restricted to other members.
    pub async fn downgrade_job(&self, agreed: Minor, deadline: Duration) -> Result<Switch, Error> {
        let request = pb::DowngradeRequest {
            action: pb::downgrade_request::DowngradeAction::Validate.into(),
            version: agreed.before().to_string(),
        };
        let answer = self
            .call_as_user(
                "Downgrade (validate)",
                deadline,
                ask!(self.maintenance, downgrade, request),
            )
            .await;
        match answer {
            Ok(_) => Ok(Switch::Off),
            Err(error) if error.kind == Kind::Refused(DOWNGRADE_JOB.to_owned()) => Ok(Switch::On),
            Err(error) => Err(error),
        }
    }

    /// Defragments the database. The member serves no requests in the meantime.
    pub async fn defragment(&self, deadline: Duration) -> Result<(), Error> {
        let request = pb::DefragmentRequest {};
        self.call_as_user(
            "Defragment",
            deadline,
            ask!(self.maintenance, defragment, request),
        )
        .await?;
        Ok(())
    }

    /// Streams a snapshot of the database. The last 32 bytes are the SHA-256 of the preceding bytes.
    pub async fn snapshot(&self, deadline: Duration) -> Result<Snapshot, Error> {
        let channel = self.snapshot_channel.as_ref().unwrap_or(&self.channel);
        self.snapshot_over(channel, deadline).await
    }

    async fn snapshot_over(
        &self,
        channel: &Channel,
        deadline: Duration,
    ) -> Result<Snapshot, Error> {
        let ask = || {
            let mut stub = self.maintenance_over(channel);
            async move { stub.snapshot(pb::SnapshotRequest {}).await }
        };
        let stream = self.call_as_user("Snapshot", deadline, ask).await?;

        Ok(Snapshot {
            client: self.clone(),
            stream,
            remaining: 0,
        })
    }

    /// Returns whether authentication is enabled. A failed login is the only check that is safe on every version.
    pub async fn auth_probe(&self, deadline: Duration) -> Result<Switch, Error> {
        let answer = self.authenticate("x", &Password::default(), deadline).await;
        let Err(error) = answer else {
            return Ok(Switch::On);
        };
        if matches!(&error.kind, Kind::Refused(why) if why == "authentication is not enabled") {
            return Ok(Switch::Off);
        }
        let requires_credentials = matches!(
            &error.kind,
            Kind::Unauthenticated(_)
                | Kind::PermissionDenied(_)
                | Kind::Other {
                    code: tonic::Code::InvalidArgument,
                    ..
                }
        );
        if requires_credentials {
            Ok(Switch::On)
        } else {
            Err(error)
        }
    }

    /// Adds the user `root`, and enables authentication.
    pub async fn auth_enable(&self, password: &str, deadline: Duration) -> Result<(), Error> {
        let add = AuthStep::AddUser(ROOT.to_owned(), Password(password.to_owned()));
        for step in [add, AuthStep::GrantRoot(ROOT.to_owned()), AuthStep::Enable] {
            self.change_auth(step, deadline).await?;
        }
        Ok(())
    }

    pub async fn change_auth(&self, step: AuthStep, deadline: Duration) -> Result<(), Error> {
        let user = |name, Password(password)| pb::AuthUserRequest { name, password };
        let role = |user| pb::AuthUserRoleRequest {
            user,
            role: ROOT.to_owned(),
        };
        let ask = || async {
            let mut auth = self.auth();
            match step.clone() {
                AuthStep::AddUser(name, password) => auth.user_add(user(name, password)).await,
                AuthStep::SetPassword(name, password) => {
                    auth.user_change_password(user(name, password)).await
                }
                AuthStep::DeleteUser(name) => {
                    auth.user_delete(user(name, Password::default())).await
                }
                AuthStep::GrantRoot(name) => auth.user_grant_role(role(name)).await,
                AuthStep::RevokeRoot(name) => auth.user_revoke_role(role(name)).await,
                AuthStep::Enable => auth.auth_enable(pb::AuthRequest {}).await,
                AuthStep::Disable => auth.auth_disable(pb::AuthRequest {}).await,
            }
        };
        Box::pin(self.call_as_user("Auth", deadline, ask))
            .await
            .map(drop)
    }

    pub async fn has_users(&self, deadline: Duration) -> Answered<bool> {
        let listed = self.call_as_user(
            "UserList",
            deadline,
            ask!(self.auth, user_list, pb::AuthRequest {}),
        );
        observe::known(listed.await.map(|it| !it.users.is_empty()))
    }

    /// Starts etcd's downgrade job to the previous minor version, or cancels it. The call may succeed despite `request
    /// timed out`. On 3.5 the job breaks members that restart, so only rehearsals use it there.
    pub async fn set_downgrade_job(
        &self,
        to: Option<Minor>,
        deadline: Duration,
    ) -> Result<(), Error> {
        use pb::downgrade_request::DowngradeAction::{Cancel, Enable};
        let request = pb::DowngradeRequest {
            action: if to.is_some() { Enable } else { Cancel }.into(),
            version: to.map_or_default(|to| to.to_string()),
        };
        self.call_as_user(
            "Downgrade",
            deadline,
            ask!(self.maintenance, downgrade, request),
        )
        .await?;
        Ok(())
    }

    async fn call<T>(
        &self,
        call: &'static str,
        deadline: Duration,
        answer: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Error> {
        match tokio::time::timeout(deadline, answer).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => Err(self.error(call, error::of_status(&status))),
            Err(_) => Err(self.error(call, Kind::DeadlineExceeded(deadline))),
        }
    }

    /// Creates an error for a call to this member.
    pub fn error(&self, call: &'static str, kind: Kind) -> Error {
        let kind = if self.lacks_certificate {
            with_certificate_hint(kind)
        } else {
            kind
        };
        Error {
            call,
            endpoint: self.endpoint.clone(),
            kind,
        }
    }
}

impl Client {
    fn kv(&self) -> pb::kv_client::KvClient<AuthChannel> {
        pb::kv_client::KvClient::with_interceptor(self.channel.clone(), self.token.clone())
            .max_decoding_message_size(usize::MAX)
    }

    fn lease(&self) -> pb::lease_client::LeaseClient<AuthChannel> {
        pb::lease_client::LeaseClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    fn watcher(&self) -> pb::watch_client::WatchClient<AuthChannel> {
        pb::watch_client::WatchClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    fn cluster(&self) -> pb::cluster_client::ClusterClient<AuthChannel> {
        pb::cluster_client::ClusterClient::with_interceptor(
            self.channel.clone(),
            self.token.clone(),
        )
    }

    fn maintenance(&self) -> pb::maintenance_client::MaintenanceClient<AuthChannel> {
        self.maintenance_over(&self.channel)
    }

    fn maintenance_over(
        &self,
        channel: &Channel,
    ) -> pb::maintenance_client::MaintenanceClient<AuthChannel> {
        pb::maintenance_client::MaintenanceClient::with_interceptor(
            channel.clone(),
            self.token.clone(),
        )
    }

    fn auth(&self) -> pb::auth_client::AuthClient<AuthChannel> {
        pb::auth_client::AuthClient::with_interceptor(self.channel.clone(), self.token.clone())
    }
}

/// Returns a channel that connects on first use.
fn lazy_channel(
    endpoint: &Endpoint,
    tls: Option<&TlsConfig>,
    window_bytes: u32,
) -> Result<Channel, Error> {
    let invalid = |error: ::http::uri::InvalidUri| Error {
        call: "connect",
        endpoint: endpoint.clone(),
        kind: Kind::Refused(error.to_string()),
    };
    let origin: Uri = endpoint.origin().parse().map_err(invalid)?;

    // The connector adds TLS, which tonic would otherwise add again for an `https` URL.
    let plain_url = endpoint.origin().replacen("https://", "http://", 1);
    let transport = Channel::from_shared(plain_url)
        .map_err(invalid)?
        .origin(origin.clone())
        .initial_stream_window_size(window_bytes)
        // A full snapshot, a hash and two reads of the origin can each fill the window of a paused snapshot stream.
        .initial_connection_window_size(5 * window_bytes)
        .http2_keep_alive_interval(KEEP_ALIVE);

    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));

    let socket = endpoint.socket().map(|path| UnixConnector(path.into()));
    Ok(match (socket, tls.filter(|_| endpoint.is_tls())) {
        (None, None) => transport.connect_with_connector_lazy(tcp),
        (None, Some(tls)) => {
            transport.connect_with_connector_lazy(TlsConnector::new(tcp, origin, tls))
        }
        (Some(socket), None) => transport.connect_with_connector_lazy(socket),
        (Some(socket), Some(tls)) => {
            transport.connect_with_connector_lazy(TlsConnector::new(socket, origin, tls))
        }
    })
}

/// Adds a hint about client certificates. A member that requires one closes the connection, and its TLS alert may be
/// lost.
fn with_certificate_hint(kind: Kind) -> Kind {
    let advise =
        |why| format!("{why}; if the member requires client certificates, set --cert and --key");
    if let Kind::Unreachable(why) = kind {
        Kind::Unreachable(advise(why))
    } else if let Kind::Unavailable(why) = kind {
        Kind::Unavailable(advise(why))
    } else {
        kind
    }
}

impl Snapshot {
    /// Returns the next chunk, or `None` at the end.
    pub async fn next(&mut self, deadline: Duration) -> Result<Option<Bytes>, Error> {
        let message = async { self.stream.message().await.map(Response::new) };
        let chunk = self.client.call("Snapshot", deadline, message).await?;
        Ok(chunk.map(|chunk| {
            self.remaining = chunk.remaining_bytes;
            chunk.blob
        }))
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.client.endpoint
    }

    /// Returns the number of database bytes that follow the last chunk.
    pub fn remaining(&self) -> u64 {
        self.remaining
    }
}

fn put_op(key: &[u8], value: &[u8]) -> pb::RequestOp {
    let put = pb::PutRequest {
        key: key.to_vec(),
        value: value.to_vec(),
        lease: 0,
    };
    pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(put)),
    }
}

fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
