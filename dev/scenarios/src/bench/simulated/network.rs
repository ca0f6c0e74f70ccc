//! A network namespace in which every pod IP is local. Each member needs its own address because all use the same
//! ports, and the API server rejects loopback addresses in endpoints.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use nix::sched::{CloneFlags, unshare};
use tokio::net::{TcpSocket, TcpStream};
use xtask::command;

use super::FleetError;
use super::cluster::{Cluster, Clusters, MemberRef};

/// The first address of `172.16.0.0/12`.
const PODS: Ipv4Addr = Ipv4Addr::new(172, 16, 0, 0);
/// The number of addresses per Etcd.
const PER_ETCD: usize = 8;

pub(super) type Body = UnsyncBoxBody<Bytes, std::convert::Infallible>;
/// Handles a request to the member with a given ordinal.
pub(super) type Handler = fn(&mut Cluster, usize, &Request<Bytes>) -> Response<Body>;

/// Moves the calling thread and its future children into a new network namespace.
pub(super) fn enter() -> Result<(), FleetError> {
    unshare(CloneFlags::CLONE_NEWNET).map_err(FleetError::Namespace)?;
    for line in ["link set lo up", "route add local 172.16.0.0/12 dev lo"] {
        command::output(Command::new("ip").args(line.split(' ')))?;
    }
    Ok(())
}

pub(super) fn address(member: MemberRef) -> Ipv4Addr {
    let offset = u32::try_from(member.etcd * PER_ETCD + member.ordinal + 1).unwrap_or_default();
    Ipv4Addr::from_bits(PODS.to_bits() + offset)
}

fn member_at(address: IpAddr) -> Option<MemberRef> {
    let IpAddr::V4(address) = address else {
        return None;
    };
    let offset = usize::try_from(address.to_bits().checked_sub(PODS.to_bits() + 1)?).ok()?;
    Some(MemberRef {
        etcd: offset / PER_ETCD,
        ordinal: offset % PER_ETCD,
    })
}

/// Serves this port for every running member.
pub(super) fn serve(
    port: u16,
    clusters: Arc<Clusters>,
    handler: Handler,
) -> Result<(), FleetError> {
    let listener = TcpSocket::new_v4()
        .and_then(|socket| {
            socket.bind((Ipv4Addr::UNSPECIFIED, port).into())?;
            socket.listen(4096)
        })
        .map_err(|it| FleetError::Io("a port of the members", it))?;
    tokio::spawn(async move {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => drop(tokio::spawn(connection(
                    stream,
                    Arc::clone(&clusters),
                    handler,
                ))),
                Err(error) => return clusters.broke(format!("port {port}: {error}")),
            }
        }
    });
    Ok(())
}

/// etcd serves gRPC and HTTP/1 on one port.
async fn connection(
    stream: TcpStream,
    clusters: Arc<Clusters>,
    handler: Handler,
) -> io::Result<()> {
    let member = member_at(stream.local_addr()?.ip()).ok_or(io::ErrorKind::HostUnreachable)?;
    stream.set_nodelay(true)?;
    let mut first = [0; 3];
    stream.peek(&mut first).await?;
    let service = service_fn(move |request: Request<Incoming>| {
        let clusters = Arc::clone(&clusters);
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.map_err(io::Error::other)?;
            let request = Request::from_parts(head, body.to_bytes());
            let mut cluster = clusters.get(member.etcd);
            let is_up = cluster.members[member.ordinal].up;
            let answer = is_up.then(|| handler(&mut cluster, member.ordinal, &request));
            answer.ok_or(io::Error::from(io::ErrorKind::ConnectionRefused))
        }
    });
    let io = TokioIo::new(stream);
    let served = if first == *b"PRI" {
        let server = http2::Builder::new(TokioExecutor::new());
        server.serve_connection(io, service).await
    } else {
        http1::Builder::new().serve_connection(io, service).await
    };
    served.map_err(io::Error::other)
}

pub(super) fn text(status: http::StatusCode, body: &impl ToString) -> Response<Body> {
    let mut response = Response::new(http_body_util::Full::from(body.to_string()).boxed_unsync());
    *response.status_mut() = status;
    response
}
