//! An HTTP/1.1 server with optional TLS, a connection limit, a header read timeout and graceful shutdown.

pub mod certificate_error;
mod clients;
mod connections;
pub mod gzip;
mod response_budget;
pub mod tls;
mod version_1;

use std::convert::Infallible;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::sync::Arc;
use std::time::Duration;

use druid_util::routes::{Access, Caller, ClientCertificate, LEASE_UID_HEADER};
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};

use crate::body_budget;
use connections::{Busy, Connections};
use response_budget::ResponseBudget;
use tls::{Acceptor, Certificates};

/// The timeout for reading request headers, and for the TLS handshake.
const HEAD: Duration = Duration::from_secs(5);
/// How long in-flight requests may continue during shutdown.
const GRACE: Duration = Duration::from_secs(5);

pub type ServerResponse = Response<Full<Bytes>>;

/// A request handler.
pub trait Service: Send + Sync + 'static {
    /// The header read timeout, which also limits how long a keep-alive connection may be idle.
    const HEAD: Duration = HEAD;

    /// Returns who may call `path`, or `None` if there is no such route. See [`druid_util::routes`].
    fn access(path: &str) -> Option<Access>;

    /// Returns whether `uid` is the UID of the member Lease.
    fn is_lease_uid(&self, _uid: &[u8]) -> bool {
        false
    }

    /// Answers a request that [`Self::access`] admits. Its extensions contain the [`Caller`].
    fn answer(&self, request: Request<Incoming>) -> impl Future<Output = ServerResponse> + Send;
}

/// Listens on all IPv6 and IPv4 addresses, or only on IPv4 if IPv6 is unavailable.
pub async fn listen(port: u16) -> std::io::Result<TcpListener> {
    let both = SocketAddr::V6(SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, port, 0, 0));
    match TcpListener::bind(both).await {
        Ok(listener) => Ok(listener),
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => Err(error),
        Err(_) => TcpListener::bind((std::net::Ipv4Addr::UNSPECIFIED, port)).await,
    }
}

/// Listens on `address`, or on all addresses if it is `None`.
pub async fn listen_at(address: Option<IpAddr>, port: u16) -> std::io::Result<TcpListener> {
    match address {
        None => listen(port).await,
        Some(address) => TcpListener::bind((address, port)).await,
    }
}

/// Serves until `stop` is true or its sender is dropped.
pub async fn serve(
    listener: TcpListener,
    certificates: Option<Certificates>,
    service: Arc<impl Service>,
    mut stop: watch::Receiver<bool>,
) {
    let mut connections = Connections::default();
    let response_budget = ResponseBudget::default();
    let mut stopping = stop.clone();
    let accepting = async {
        loop {
            connections.make_room().await;
            let (stream, peer) = match listener.accept().await {
                Ok((stream, peer)) => (stream, peer.ip()),
                Err(error) => {
                    // Back off: an immediate retry does not help if file descriptors are exhausted.
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            let acceptor = certificates.as_ref().map(Certificates::acceptor);
            let (service, stop) = (Arc::clone(&service), stop.clone());
            let response_budget = response_budget.clone();
            connections.begin(peer, |busy| async move {
                let limits = (busy, response_budget);
                connection((stream, peer), acceptor, service, stop, limits).await;
            });
        }
    };
    tokio::select! {
        () = accepting => {}
        _ = stopping.wait_for(|stop| *stop) => {}
    }
    drop(listener);
    let _ = tokio::time::timeout(GRACE, connections.ended()).await;
    // Returning drops `connections`, which aborts the remaining tasks.
    let _ = stop.borrow_and_update();
}

async fn connection(
    (stream, address): (TcpStream, IpAddr),
    acceptor: Option<Acceptor>,
    service: Arc<impl Service>,
    stop: watch::Receiver<bool>,
    limits: (Busy, ResponseBudget),
) {
    let _ = stream.set_nodelay(true);
    let mut caller = Caller {
        in_pod: stream
            .local_addr()
            .is_ok_and(|local| is_in_pod(address, local.ip())),
        reads_lease: false,
        certificate: ClientCertificate::NotRequested,
    };
    let Some(Acceptor { tls, clients }) = acceptor else {
        return requests(stream, service, stop, limits, (caller, false)).await;
    };
    // Failed handshakes are not logged, because port probes are common.
    if let Ok(Ok(stream)) = tokio::time::timeout(HEAD, tls.accept(stream)).await {
        let shown = stream.get_ref().1.peer_certificates();
        caller.certificate = match clients {
            None => ClientCertificate::NotRequested,
            Some(clients) if clients.know(shown) => ClientCertificate::Trusted,
            Some(_) => ClientCertificate::Untrusted,
        };
        requests(stream, service, stop, limits, (caller, true)).await;
    }
}

/// A mesh proxy forwards requests of other pods from a loopback address, but keeps the pod's IP as their destination.
fn is_in_pod(source: IpAddr, destination: IpAddr) -> bool {
    source.to_canonical().is_loopback() && destination.to_canonical().is_loopback()
}

/// Passes a request to the service if its route exists and admits the caller.
async fn answer_if_admitted<S: Service>(
    service: &S,
    mut caller: Caller,
    mut request: Request<Incoming>,
) -> ServerResponse {
    let path = request.uri().path();
    let Some(access) = S::access(path) else {
        return not_found();
    };

    let lease_uid = request.headers().get(LEASE_UID_HEADER);
    caller.reads_lease = lease_uid.is_some_and(|uid| service.is_lease_uid(uid.as_bytes()));
    if !access.admits(caller) {
        return text(StatusCode::FORBIDDEN, access.denial(path) + "\n");
    }

    request.extensions_mut().insert(caller);
    service.answer(request).await
}

pub fn not_found() -> ServerResponse {
    text(StatusCode::NOT_FOUND, "404 page not found\n")
}

async fn requests<S: Service>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    service: Arc<S>,
    mut stop: watch::Receiver<bool>,
    (busy, response_budget): (Busy, ResponseBudget),
    (caller, tls): (Caller, bool),
) {
    let late = Arc::new(Notify::new());
    let is_late = Arc::clone(&late);
    let answer = service_fn(move |mut request: Request<Incoming>| {
        let (service, busy) = (Arc::clone(&service), busy.clone());
        let (response_budget, late) = (response_budget.clone(), Arc::clone(&is_late));
        async move {
            request.extensions_mut().insert(busy.clone());
            let _working = busy.begin();
            let accepts_gzip = gzip::is_accepted(request.headers());
            let mut answer = answer_if_admitted(service.as_ref(), caller, request).await;
            if tls {
                secure(&mut answer);
            }
            let answer = response_budget.hold(answer, &late).await;
            Ok::<_, Infallible>(gzip::negotiate(answer, accepts_gzip))
        }
    });
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(S::HEAD)
        .max_buf_size(16 << 10)
        .serve_connection(TokioIo::new(stream), answer);
    let mut serving = std::pin::pin!(serving);
    // Connection errors are left to the client to report.
    tokio::select! {
        _ = serving.as_mut() => return,
        () = late.notified() => return,
        _ = stop.wait_for(|stop| *stop) => serving.as_mut().graceful_shutdown(),
    }
    let _ = serving.await;
}

#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The body is too long, or the connection has failed.
    #[error(transparent)]
    Read(Box<dyn std::error::Error + Send + Sync>),
    #[error("timed out reading the request body")]
    TimedOut,
}

/// Reads a request body. The connection counts as idle meanwhile, so a slow sender cannot block other clients.
pub async fn body(
    request: Request<Incoming>,
    longest: usize,
    deadline: Duration,
) -> Result<Bytes, BodyError> {
    let busy = request.extensions().get::<Busy>().cloned();
    let _waiting = busy.as_ref().map(Busy::wait);
    let body = body_budget::collect(request.into_body(), longest);
    match tokio::time::timeout(deadline, body).await {
        Ok(body) => body.map_err(BodyError::Read),
        Err(_) => Err(BodyError::TimedOut),
    }
}

fn secure(answer: &mut ServerResponse) {
    let headers = answer.headers_mut();
    headers.insert(
        http::header::STRICT_TRANSPORT_SECURITY,
        HeaderValue::from_static("max-age=31536000"),
    );
    headers.insert(
        http::header::CONTENT_SECURITY_POLICY,
        HeaderValue::from_static("default-src 'self'"),
    );
}

pub fn reply(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> ServerResponse {
    let mut answer = Response::new(Full::new(body.into()));
    *answer.status_mut() = status;
    let name: HeaderName = CONTENT_TYPE;
    answer
        .headers_mut()
        .insert(name, HeaderValue::from_static(content_type));
    answer
}

pub fn text(status: StatusCode, body: impl Into<Bytes>) -> ServerResponse {
    reply(status, "text/plain; charset=utf-8", body)
}

pub fn empty(status: StatusCode) -> ServerResponse {
    let mut answer = Response::new(Full::default());
    *answer.status_mut() = status;
    answer
}

#[cfg(test)]
mod tests;
