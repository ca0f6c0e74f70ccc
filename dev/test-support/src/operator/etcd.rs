//! A minimal etcd gRPC client. The members of an Etcd do not serve the JSON gateway.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use http::uri::PathAndQuery;
use tonic::client::Grpc;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

const TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum response size, which must fit a full range of keys.
const LARGEST: usize = 64 << 20;

#[derive(Clone, PartialEq, prost::Message)]
struct Put {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Operation {
    #[prost(message, optional, tag = "2")]
    put: Option<Put>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Txn {
    #[prost(message, repeated, tag = "2")]
    success: Vec<Operation>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Range {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    range_end: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Ranged {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Nothing {}

#[derive(Clone, PartialEq, prost::Message)]
struct LeaseGrant {
    #[prost(int64, tag = "1")]
    ttl: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member_id: u64,
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Written {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct StatusOf {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(string, tag = "2")]
    version: String,
    #[prost(uint64, tag = "3")]
    db_size: u64,
    #[prost(uint64, tag = "4")]
    leader: u64,
    #[prost(uint64, tag = "6")]
    raft_term: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Alarm {
    #[prost(int32, tag = "1")]
    action: i32,
    #[prost(uint64, tag = "2")]
    member_id: u64,
    #[prost(int32, tag = "3")]
    kind: i32,
}

/// A user or a role.
#[derive(Clone, PartialEq, prost::Message)]
struct Named {
    #[prost(string, tag = "1")]
    name: String,
    /// The password of a new user, or the role to grant to a user.
    #[prost(string, tag = "2")]
    argument: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Permission {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(bytes = "vec", tag = "2")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    range_end: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct GrantPermission {
    #[prost(string, tag = "1")]
    role: String,
    #[prost(message, optional, tag = "2")]
    permission: Option<Permission>,
}

/// The client endpoint of an etcd.
#[derive(Clone, Debug)]
pub struct Address {
    pub ip: IpAddr,
    pub tls: Option<Tls>,
}

/// PEM-encoded client credentials.
#[derive(Clone, Debug)]
pub struct Tls {
    pub ca: String,
    pub certificate: String,
    pub key: String,
    /// The name expected in the server certificate.
    pub name: String,
}

impl Address {
    /// Without TLS.
    pub fn plain(ip: IpAddr) -> Self {
        Self { ip, tls: None }
    }

    /// Returns a channel that connects on first use.
    pub fn channel(&self) -> Channel {
        let scheme = self.tls.as_ref().map_or("http", |_| "https");
        let url = format!("{scheme}://{}:2379", self.ip);
        let endpoint = Endpoint::from_shared(url).unwrap();
        let endpoint = endpoint.connect_timeout(TIMEOUT).timeout(TIMEOUT);
        let endpoint = match &self.tls {
            None => endpoint,
            Some(tls) => {
                let config = ClientTlsConfig::new()
                    .ca_certificate(Certificate::from_pem(&tls.ca))
                    .identity(Identity::from_pem(&tls.certificate, &tls.key))
                    .domain_name(&tls.name);
                endpoint.tls_config(config).unwrap()
            }
        };
        endpoint.connect_lazy()
    }
}

async fn call<Q, A>(channel: &Channel, path: &'static str, request: Q) -> Result<A, Status>
where
    Q: prost::Message + Default + 'static,
    A: prost::Message + Default + 'static,
{
    let asked = async {
        let mut client = Grpc::new(channel.clone()).max_decoding_message_size(LARGEST);
        let unready = |error: tonic::transport::Error| Status::unavailable(error.to_string());
        client.ready().await.map_err(unready)?;
        let path = PathAndQuery::from_static(path);
        let codec = ProstCodec::<Q, A>::default();
        client.unary(Request::new(request), path, codec).await
    };
    let answer = tokio::time::timeout(2 * TIMEOUT, asked).await;
    let answer = answer.map_err(|_| Status::deadline_exceeded("no answer"))?;
    Ok(answer?.into_inner())
}

pub async fn delete(channel: &Channel, key: &str) -> Result<(), Status> {
    let request = Range {
        key: key.into(),
        range_end: Vec::new(),
    };
    let _: Written = call(channel, "/etcdserverpb.KV/DeleteRange", request).await?;
    Ok(())
}

/// Grants a lease that outlasts any test.
pub async fn grant_lease(channel: &Channel) -> Result<(), Status> {
    let request = LeaseGrant { ttl: 86_400 };
    let _: Written = call(channel, "/etcdserverpb.Lease/LeaseGrant", request).await?;
    Ok(())
}

/// Writes a key, and returns the revision of the acknowledged write.
pub async fn put(channel: &Channel, key: &str, value: &str) -> Result<i64, Status> {
    let request = Put {
        key: key.into(),
        value: value.into(),
    };
    let written: Written = call(channel, "/etcdserverpb.KV/Put", request).await?;
    Ok(written.header.unwrap_or_default().revision)
}

/// Writes values of 5 kB, which compress to about a third, until the database has this size.
pub fn fill(address: &Address, bytes: u64) {
    std::thread::scope(|scope| {
        for writer in 0..8 {
            scope.spawn(move || fill_as(writer, address, bytes));
        }
    });
}

/// The transactions are small, because etcd keeps thousands of them in memory.
fn fill_as(writer: u8, address: &Address, bytes: u64) {
    let hasher = RandomState::new();
    let text: Vec<u8> = (0..10 * 5000)
        .map(|it| b"etcd"[usize::try_from(hasher.hash_one(it) % 4).unwrap()])
        .collect();
    block(async {
        let (channel, mut failures) = (address.channel(), 0);
        for batch in 0_u32.. {
            let status =
                call::<_, StatusOf>(&channel, "/etcdserverpb.Maintenance/Status", Nothing {});
            if status.await.is_ok_and(|it| it.db_size >= bytes) {
                return;
            }
            let put = |(number, value): (usize, &[u8])| Operation {
                put: Some(Put {
                    key: format!("fill/{writer}/{batch}/{number}").into(),
                    value: value.into(),
                }),
            };
            let success = text.chunks(5000).enumerate().map(put).collect();
            if let Err(error) =
                call::<_, Written>(&channel, "/etcdserverpb.KV/Txn", Txn { success }).await
            {
                failures += 1;
                assert!(failures < 20, "{error}");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    });
}

/// Returns all keys with this prefix and their values, using a linearizable read.
pub async fn beginning(channel: &Channel, prefix: &str) -> Result<Vec<(String, String)>, Status> {
    let all = range(channel, prefix).await?.into_iter();
    Ok(all.map(|it| (text(it.key), text(it.value))).collect())
}

/// Returns all keys with this prefix and the revisions of their last changes, using a linearizable read.
pub fn mod_revisions(address: &Address, prefix: &str) -> Result<BTreeMap<String, i64>, Status> {
    let all = block(async { range(&address.channel(), prefix).await })?.into_iter();
    Ok(all.map(|it| (text(it.key), it.mod_revision)).collect())
}

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap()
}

async fn range(channel: &Channel, prefix: &str) -> Result<Vec<KeyValue>, Status> {
    let mut range_end = prefix.as_bytes().to_vec();
    *range_end.last_mut().unwrap() += 1;
    let request = Range {
        key: prefix.into(),
        range_end,
    };
    let answer: Ranged = call(channel, "/etcdserverpb.KV/Range", request).await?;
    Ok(answer.kvs)
}

/// Returns the version that a member reports.
pub fn version(address: &Address) -> Result<String, Status> {
    Ok(status(address)?.version)
}

/// The revision of a member: 1 until the first write.
pub fn revision(address: &Address) -> Result<i64, Status> {
    Ok(status(address)?.header.unwrap_or_default().revision)
}

/// The raft term of a member: every election raises it.
pub fn term(address: &Address) -> Result<u64, Status> {
    Ok(status(address)?.raft_term)
}

/// Returns whether a member reports itself as the leader.
pub fn leads(address: &Address) -> Result<bool, Status> {
    let status = status(address)?;
    Ok(status.leader == status.header.unwrap_or_default().member_id)
}

/// Raises a CORRUPT alarm that names this member.
pub fn raise_corrupt(address: &Address) -> Result<(), Status> {
    let member_id = status(address)?.header.unwrap_or_default().member_id;
    let request = Alarm {
        action: 1,
        member_id,
        kind: 2,
    };
    let path = "/etcdserverpb.Maintenance/Alarm";
    block(async { call(&address.channel(), path, request).await }).map(|Nothing {}| ())
}

/// Adds a user that may read and write all keys, but lacks the root role. Its password and its role equal its name.
pub fn add_user(address: &Address, name: &str) -> Result<(), Status> {
    const READ_WRITE: i32 = 2;
    let named = |argument: &str| Named {
        name: name.to_owned(),
        argument: argument.to_owned(),
    };
    let all_keys = GrantPermission {
        role: name.to_owned(),
        permission: Some(Permission {
            kind: READ_WRITE,
            key: vec![0],
            range_end: vec![0],
        }),
    };

    block(async {
        let channel = address.channel();
        let Nothing {} = call(&channel, "/etcdserverpb.Auth/RoleAdd", named("")).await?;
        let Nothing {} = call(&channel, "/etcdserverpb.Auth/RoleGrantPermission", all_keys).await?;
        let Nothing {} = call(&channel, "/etcdserverpb.Auth/UserAdd", named(name)).await?;
        let Nothing {} = call(&channel, "/etcdserverpb.Auth/UserGrantRole", named(name)).await?;
        Ok(())
    })
}

fn status(address: &Address) -> Result<StatusOf, Status> {
    let path = "/etcdserverpb.Maintenance/Status";
    block(async { call(&address.channel(), path, Nothing {}).await })
}

/// Runs a future to completion on the current thread.
pub fn block<T>(what: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(what)
}
