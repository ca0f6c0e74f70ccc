//! Lets etcd finish its requests in flight when it gets SIGTERM.
//!
//! etcd begins a graceful shutdown: it closes its client listener, and sends GOAWAY on every connection. But the
//! function that served the listener (`serve` in `embed/serve.go`) takes the closed listener for an error, and aborts
//! all gRPC requests when it returns. That function waits for two things first, and druid provides one of them:
//!
//! | Listener | The function waits for | Provided by |
//! |---|---|---|
//! | Without TLS | Connections whose protocol is not known yet | [`IdleConnection`] |
//! | With TLS, from etcd 3.5.18 | The HTTP gateway, which is stopped last | [`enable_disconnected_gateway`] |
//! | With TLS, before etcd 3.5.18 | Nothing, so the requests fail | |
//!
//! `listen-client-http-urls` avoids the error on every version, but moves `/metrics` and `/health` to another port.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};

/// How long requests get to finish after SIGTERM. A watch never finishes; its client resumes it on another member.
pub const DRAIN_TIME: Duration = Duration::from_secs(1);

const ACCEPT_TIMEOUT: Duration = Duration::from_secs(1);

/// HTTP/2 forbids a line break in a header.
const INVALID_AUTHORITY: &str = "gateway-is-disabled\n";

/// A connection to a client port without TLS on which nothing is sent. etcd aborts no request while it is open.
#[derive(Debug)]
pub struct IdleConnection<Stream = TcpStream>(Stream);

impl IdleConnection {
    /// Connects, and returns once etcd has accepted the connection. Call this before SIGTERM.
    pub async fn open(address: SocketAddr) -> io::Result<Self> {
        Self::open_with(|| TcpStream::connect(address)).await
    }
}

impl IdleConnection<UnixStream> {
    /// Like [`IdleConnection::open`], for a member that listens on a unix socket.
    pub async fn open_socket(path: &Path) -> io::Result<Self> {
        Self::open_with(|| UnixStream::connect(path)).await
    }
}

impl<Stream: AsyncRead + AsyncWrite + Unpin> IdleConnection<Stream> {
    async fn open_with<F>(connect: impl Fn() -> F) -> io::Result<Self>
    where
        F: Future<Output = io::Result<Stream>>,
    {
        let accepted = async {
            let idle = connect().await?;

            // etcd accepts connections in order, so a response on a later one proves that it has accepted the first.
            let mut later = connect().await?;
            later.write_all(b"GET /version HTTP/1.0\r\n\r\n").await?;
            later.read_u8().await?;

            Ok(Self(idle))
        };
        tokio::time::timeout(ACCEPT_TIMEOUT, accepted).await?
    }

    /// Closes the connection after [`DRAIN_TIME`], which lets etcd exit. Call this after SIGTERM.
    pub async fn release_when_drained(mut self) {
        // The read returns only if etcd has exited.
        let _ = tokio::time::timeout(DRAIN_TIME, self.0.read_u8()).await;
    }
}

/// Enables the HTTP gateway in the configuration of an etcd with client TLS, but keeps it from serving any request. A
/// configuration that does not disable the gateway is left unchanged.
///
/// A working gateway would give clients more access, because it calls etcd with the server's certificate. The gateway
/// sends `ClientTLSInfo.ServerName`, which nothing else uses, as the authority of these calls. etcd rejects an invalid
/// authority before the call reaches gRPC.
///
/// With a gateway, etcd waits for open watches until its request timeout, 7 s by default, before it exits.
pub fn enable_disconnected_gateway(config: &mut Value) {
    if config["enable-grpc-gateway"] != false {
        return;
    }
    config["enable-grpc-gateway"] = json!(true);
    match &mut config["ClientTLSInfo"] {
        tls if tls.is_object() => tls["ServerName"] = json!(INVALID_AUTHORITY),
        tls => *tls = json!({ "ServerName": INVALID_AUTHORITY }),
    }
}
