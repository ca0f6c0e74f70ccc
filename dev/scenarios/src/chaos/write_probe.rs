//! Writes to every member once a second, and records which cluster acknowledges each write.
//!
//! The load generator follows DNS and avoids failed members. This probe uses pod IPs, so it also reaches a member that
//! Kubernetes considers gone.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use http::Request;
use http::header::CONTENT_TYPE;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::TcpStream;

use super::client_tls::ClientTls;
use super::observed::{CLIENT_PORT, Member};

/// The interval between writes, and their timeout.
const PERIOD: Duration = Duration::from_secs(1);
/// A gRPC frame with a `PutRequest` for the key `/chaos`.
const PUT: &[u8] = b"\0\0\0\0\x08\x0a\x06/chaos";
/// The length of a gRPC frame's compression flag and length field.
const FRAME_PREFIX: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

#[derive(Default)]
struct State {
    /// The last known address of each member.
    addresses: BTreeMap<u32, IpAddr>,
    cluster_ids: Vec<ClusterId>,
    revision: i64,
    reused_revision: Option<i64>,
    /// When the last write that each member acknowledged was sent.
    acknowledged: BTreeMap<u32, Instant>,
}

impl State {
    /// Records concurrent writes that were sent after all previously recorded writes were acknowledged.
    fn record(&mut self, sent: Instant, mut writes: Vec<(u32, ResponseHeader)>) {
        writes.sort_by_key(|(_, header)| header.revision);
        for (ordinal, header) in writes {
            self.acknowledged.insert(ordinal, sent);
            self.cluster_ids.push(ClusterId(header.cluster_id));
            if header.revision <= self.revision {
                self.reused_revision.get_or_insert(header.revision);
            }
            self.revision = header.revision;
        }
        self.cluster_ids.dedup();
    }
}

/// The probe stops on drop.
pub(super) struct WriteProbe(Arc<Mutex<State>>);

impl WriteProbe {
    pub(super) fn start(tls: ClientTls) -> std::io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let state = Arc::default();
        let shared = Arc::downgrade(&state);
        std::thread::spawn(move || runtime.block_on(probe(&shared, &tls)));
        Ok(Self(state))
    }

    pub(super) fn follow(&self, members: &[Member]) {
        let addresses = members.iter().filter_map(|it| Some((it.ordinal, it.ip?)));
        lock(&self.0).addresses.extend(addresses);
    }

    /// Returns the clusters that acknowledged writes, with one entry per change.
    pub(super) fn cluster_ids(&self) -> Vec<ClusterId> {
        lock(&self.0).cluster_ids.clone()
    }

    /// Returns the first revision that did not exceed its predecessor. It reveals a second cluster with the same ID: a
    /// recovery can keep the ID, and a new cluster with the same configuration derives the same ID.
    pub(super) fn reused_revision(&self) -> Option<i64> {
        lock(&self.0).reused_revision
    }

    /// Returns whether the member has acknowledged a write that was sent after `since`.
    pub(super) fn accepts_writes(&self, ordinal: u32, since: Instant) -> bool {
        lock(&self.0)
            .acknowledged
            .get(&ordinal)
            .is_some_and(|sent| *sent > since)
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn probe(state: &Weak<Mutex<State>>, tls: &ClientTls) {
    while let Some(state) = state.upgrade() {
        let sent = Instant::now();
        let addresses = lock(&state).addresses.clone();
        let writes = addresses
            .values()
            .map(|ip| tokio::time::timeout(PERIOD, put(*ip, tls)));
        let responses = addresses.keys().zip(join_all(writes).await);
        let acknowledged =
            responses.filter_map(|(ordinal, response)| Some((*ordinal, response.ok()??)));
        lock(&state).record(sent, acknowledged.collect());
        tokio::time::sleep(PERIOD.saturating_sub(sent.elapsed())).await;
    }
}

async fn put(ip: IpAddr, tls: &ClientTls) -> Option<ResponseHeader> {
    let stream = TcpStream::connect((ip, CLIENT_PORT)).await.ok()?;
    let stream = TokioIo::new(tls.http2(stream).await?);
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.ok()?;
    tokio::spawn(connection);
    let request = Request::post(format!("https://{ip}:{CLIENT_PORT}/etcdserverpb.KV/Put"))
        .header(CONTENT_TYPE, "application/grpc")
        .body(Full::new(Bytes::from_static(PUT)));
    let response = sender.send_request(request.ok()?).await.ok()?;
    // A failed call has no message.
    let frame = response.into_body().collect().await.ok()?.to_bytes();
    PutResponse::decode(frame.get(FRAME_PREFIX..)?).ok()?.header
}

#[derive(Message)]
struct PutResponse {
    #[prost(message, optional, tag = 1)]
    header: Option<ResponseHeader>,
}

#[derive(Message)]
struct ResponseHeader {
    #[prost(uint64, tag = 1)]
    cluster_id: u64,
    #[prost(int64, tag = 3)]
    revision: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(state: &mut State, writes: &[(u64, i64)]) {
        let headers = writes.iter().map(|&(cluster_id, revision)| ResponseHeader {
            cluster_id,
            revision,
        });
        state.record(Instant::now(), (0..).zip(headers).collect());
    }

    #[test]
    fn a_second_cluster_is_detected_by_its_id_or_its_revisions() {
        let mut state = State::default();
        record(&mut state, &[(1, 7), (1, 5), (1, 6)]);
        record(&mut state, &[(1, 20)]);
        assert_eq!(state.reused_revision, None);
        record(&mut state, &[(1, 21), (1, 8)]);
        assert_eq!(state.reused_revision, Some(8));
        record(&mut state, &[(2, 30), (1, 31)]);
        assert_eq!(state.cluster_ids, [1, 2, 1].map(ClusterId));
    }
}
