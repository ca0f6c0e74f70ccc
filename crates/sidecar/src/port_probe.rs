//! Checks that a TCP port is reachable, without the server seeing a connection.
//!
//! etcd logs a warning for each connection to a peer port that does not complete TLS. The probe therefore withholds the last
//! packet of the TCP handshake, and resets the connection instead. If that packet is sent anyway, etcd only logs its warning.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::select_ok;
use http::Uri;
use tokio::net::{TcpSocket, lookup_host};
use tokio::time::timeout;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// This allows for one lost packet, which TCP sends again after a second.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether any address of `url` listens on its port, or `None` if the name does not resolve. Open connections keep
/// working without DNS.
pub(crate) async fn is_open(url: &str) -> Option<bool> {
    let url: Uri = url.parse().ok()?;
    let addresses = timeout(LOOKUP_TIMEOUT, lookup_host(url.authority()?.as_str())).await;

    let probes: Vec<_> = addresses.ok()?.ok()?.map(probe).map(Box::pin).collect();
    if probes.is_empty() {
        return None;
    }
    let result = timeout(CONNECT_TIMEOUT, select_ok(probes)).await;
    Some(matches!(result, Ok(Ok(_))))
}

async fn probe(address: SocketAddr) -> io::Result<()> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };

    // Linux then delays the last packet by up to 200 ms. A kernel that lacks the option can still probe.
    #[cfg(target_os = "linux")]
    if let Err(error) = socket2::SockRef::from(&socket).set_tcp_quickack(false) {
        tracing::debug!(%error, "cannot disable TCP_QUICKACK");
    }
    socket.set_zero_linger()?;

    socket.connect(address).await.map(drop)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn open_port_is_found_without_a_connection_for_the_server() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());

        for _ in 0..20 {
            assert_eq!(is_open(&url).await, Some(true));
        }
        // A busy machine can delay a reset until the handshake has completed.
        let accepted = listener.incoming().map_while(Result::ok).count();
        assert!(accepted < 10, "{accepted} connections");
    }

    #[tokio::test]
    async fn port_without_a_listener_is_not_open() {
        let bound = TcpSocket::new_v4().unwrap();
        bound.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let url = format!("https://{}", bound.local_addr().unwrap());

        assert_eq!(is_open(&url).await, Some(false));
    }
}
