//! Serves HTTP/1.1, plain or with TLS: so many connections at once, a time limit on the head of a
//! request, and an end in which requests under way are answered.

pub(crate) mod certificate_error;
mod clients;
mod connections;
pub(crate) mod gzip;
mod response_budget;
pub(crate) mod tls;

use std::convert::Infallible;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::sync::Arc;
use std::time::Duration;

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

/// How long a client may take to say what it wants; also for TLS to be agreed on.
const HEAD: Duration = Duration::from_secs(5);
/// How long requests under way may go on when serving is to end.
const GRACE: Duration = Duration::from_secs(5);

pub(crate) type Answer = Response<Full<Bytes>>;

/// Who sends a request; it has this among its extensions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    /// Where from.
    pub(crate) address: IpAddr,
    /// Whether it has shown a certificate that is known; `None` if nobody is asked for one.
    pub(crate) known: Option<bool>,
}

/// Answers requests.
pub(crate) trait Service: Send + Sync + 'static {
    /// How long a client may take to say what it wants, also on a connection that it keeps.
    const HEAD: Duration = HEAD;

    fn answer(&self, request: Request<Incoming>) -> impl Future<Output = Answer> + Send;
}

/// A listener on a port of all addresses, IPv6 and IPv4, or IPv4 alone where there is no IPv6.
pub(crate) async fn listen(port: u16) -> std::io::Result<TcpListener> {
    let both = SocketAddr::V6(SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, port, 0, 0));
    match TcpListener::bind(both).await {
        Ok(listener) => Ok(listener),
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => Err(error),
        Err(_) => TcpListener::bind((std::net::Ipv4Addr::UNSPECIFIED, port)).await,
    }
}

/// A listener on a port of one address, or of all.
pub(crate) async fn listen_at(address: Option<IpAddr>, port: u16) -> std::io::Result<TcpListener> {
    match address {
        None => listen(port).await,
        Some(address) => TcpListener::bind((address, port)).await,
    }
}

/// Serves until `stop` is true, or its sender is gone.
pub(crate) async fn serve(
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
                    // Out of descriptors, or a client that went away: neither is cured by haste.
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
    // Dropped here, what is left ends.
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
        address: address.to_canonical(),
        known: None,
    };
    let Some(Acceptor { tls, clients }) = acceptor else {
        return requests(stream, service, stop, limits, (caller, false)).await;
    };
    // A handshake that fails is the client's to tell: probes of ports are common.
    if let Ok(Ok(stream)) = tokio::time::timeout(HEAD, tls.accept(stream)).await {
        let shown = stream.get_ref().1.peer_certificates();
        caller.known = clients.map(|it| it.know(shown));
        requests(stream, service, stop, limits, (caller, true)).await;
    }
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
            request.extensions_mut().insert(caller);
            let _working = busy.begin();
            let mut answer = service.answer(request).await;
            if tls {
                secure(&mut answer);
            }
            Ok::<_, Infallible>(response_budget.hold(answer, &late).await)
        }
    });
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(S::HEAD)
        .max_buf_size(16 << 10)
        .serve_connection(TokioIo::new(stream), answer);
    let mut serving = std::pin::pin!(serving);
    // What goes wrong on a connection is the client's to tell.
    tokio::select! {
        _ = serving.as_mut() => return,
        () = late.notified() => return,
        _ = stop.wait_for(|stop| *stop) => serving.as_mut().graceful_shutdown(),
    }
    let _ = serving.await;
}

/// All of the body of a request. Whoever sends it slowly keeps nobody else out.
pub(crate) async fn body(
    request: Request<Incoming>,
    longest: usize,
    deadline: Duration,
) -> Result<Bytes, String> {
    let busy = request.extensions().get::<Busy>().cloned();
    let _waiting = busy.as_ref().map(Busy::wait);
    let body = body_budget::collect(request.into_body(), longest);
    match tokio::time::timeout(deadline, body).await {
        Ok(body) => body.map_err(|error| error.to_string()),
        Err(_) => Err("the request did not end in time".to_owned()),
    }
}

fn secure(answer: &mut Answer) {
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

/// An answer with a body.
pub(crate) fn reply(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Answer {
    let mut answer = Response::new(Full::new(body.into()));
    *answer.status_mut() = status;
    let name: HeaderName = CONTENT_TYPE;
    answer
        .headers_mut()
        .insert(name, HeaderValue::from_static(content_type));
    answer
}

/// An answer in plain text.
pub(crate) fn text(status: StatusCode, body: impl Into<Bytes>) -> Answer {
    reply(status, "text/plain; charset=utf-8", body)
}

/// An answer without a body.
pub(crate) fn empty(status: StatusCode) -> Answer {
    let mut answer = Response::new(Full::default());
    *answer.status_mut() = status;
    answer
}

#[cfg(test)]
mod tests;
