//! Simulates the part of etcd's API that an upgrade uses. Messages contain only the fields that the operator reads,
//! numbered as in `crates/etcd/proto/etcd.proto`.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use prost::Message;
use serde_json::json;

use super::cluster::Cluster;
use super::network::{Body, text};

pub(super) const PORT: u16 = 2379;
/// The gRPC message prefix: a compression flag and the length.
const PREFIX: usize = 5;

pub(super) fn member_id(etcd: usize, ordinal: usize) -> u64 {
    ((etcd as u64 + 1) << 8) + ordinal as u64
}

pub(super) fn answer(
    cluster: &mut Cluster,
    ordinal: usize,
    request: &Request<Bytes>,
) -> Response<Body> {
    let number = cluster.number;
    let id = |ordinal| member_id(number, ordinal);
    let version = cluster.members[ordinal].version.to_string();
    let call = request.uri().path().rsplit('/').next().unwrap_or_default();
    cluster.revision += i64::from(call == "Txn");
    let header = Some(Header {
        cluster_id: id(0),
        member_id: id(ordinal),
        revision: cluster.revision,
    });
    match call {
        "version" => {
            let agreed = format!("{}.0", cluster.version());
            let versions = json!({ "etcdserver": version, "etcdcluster": agreed });
            text(StatusCode::OK, &versions)
        }
        "readyz" => text(StatusCode::OK, &"ok"),
        "metrics" => {
            let peers = (0..cluster.members.len())
                .map(|peer| format!("etcd_network_active_peers{{Remote=\"{:x}\"}} 1", id(peer)));
            let mut lines = vec!["etcd_server_quota_backend_bytes 8e+09".to_owned()];
            lines.extend(peers);
            text(StatusCode::OK, &lines.join("\n"))
        }
        "Status" => grpc(&Status {
            header,
            version,
            db_size: 1 << 20,
            leader: id(cluster.leader),
            raft_index: 100,
            raft_term: cluster.term,
            raft_applied_index: 100,
        }),
        "Range" => {
            let mod_revision = cluster.revision;
            let kvs = vec![KeyValue { mod_revision }];
            grpc(&Range { header, kvs })
        }
        "MemberList" => {
            let member = |ordinal| Member {
                id: id(ordinal),
                name: format!("e{number}-{ordinal}"),
            };
            let members = (0..cluster.members.len()).map(member).collect();
            grpc(&MemberList { members })
        }
        "MoveLeader" => {
            let message = MoveLeader::decode(request.body().get(PREFIX..).unwrap_or_default());
            let to = message.unwrap_or_default().target_id;
            if let Some(ordinal) = (0..cluster.members.len()).find(|it| id(*it) == to) {
                cluster.elect(ordinal);
            }
            grpc(&HeaderOnly { header })
        }
        // No alarm, no downgrade job, and the same hash everywhere.
        "Txn" | "Alarm" | "Downgrade" | "HashKV" => grpc(&HeaderOnly { header }),
        "Authenticate" => grpc_error("9", "etcdserver: authentication is not enabled"),
        _ => grpc_error("12", "it is not simulated"),
    }
}

fn grpc(message: &impl Message) -> Response<Body> {
    let length = u32::try_from(message.encoded_len()).unwrap_or_default();
    let frame = [&[0][..], &length.to_be_bytes(), &message.encode_to_vec()].concat();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let body = Full::from(frame).with_trailers(async { Some(Ok(trailers)) });
    let mut response = Response::new(body.boxed_unsync());
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

fn grpc_error(code: &'static str, message: &'static str) -> Response<Body> {
    let mut response = text(StatusCode::OK, &"");
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", HeaderValue::from_static(code));
    headers.insert("grpc-message", HeaderValue::from_static(message));
    response
}

#[derive(Message)]
struct Header {
    #[prost(uint64, tag = 1)]
    cluster_id: u64,
    #[prost(uint64, tag = 2)]
    member_id: u64,
    #[prost(int64, tag = 3)]
    revision: i64,
}

#[derive(Message)]
struct HeaderOnly {
    #[prost(message, optional, tag = 1)]
    header: Option<Header>,
}

#[derive(Message)]
struct Status {
    #[prost(message, optional, tag = 1)]
    header: Option<Header>,
    #[prost(string, tag = 2)]
    version: String,
    #[prost(int64, tag = 3)]
    db_size: i64,
    #[prost(uint64, tag = 4)]
    leader: u64,
    #[prost(uint64, tag = 5)]
    raft_index: u64,
    #[prost(uint64, tag = 6)]
    raft_term: u64,
    #[prost(uint64, tag = 7)]
    raft_applied_index: u64,
}

#[derive(Message)]
struct Range {
    #[prost(message, optional, tag = 1)]
    header: Option<Header>,
    #[prost(message, repeated, tag = 2)]
    kvs: Vec<KeyValue>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(int64, tag = 3)]
    mod_revision: i64,
}

#[derive(Message)]
struct MemberList {
    #[prost(message, repeated, tag = 2)]
    members: Vec<Member>,
}

#[derive(Message)]
struct Member {
    #[prost(uint64, tag = 1)]
    id: u64,
    #[prost(string, tag = 2)]
    name: String,
}

#[derive(Message)]
struct MoveLeader {
    #[prost(uint64, tag = 1)]
    target_id: u64,
}
