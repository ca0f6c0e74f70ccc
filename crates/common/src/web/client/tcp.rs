//! TCP connections that notice silence.
//!
//! A host that loses power, and a load balancer that forgets a connection, send no reset. A watch or an idle connection in
//! a pool would then look open for minutes.

use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;

/// The idle time before the first keepalive probe, and the interval of the probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_PROBES: u32 = 2;

/// How long the other host may stay silent. Its kernel responds to the probes, so a slow response does not count.
#[cfg(target_os = "linux")]
const SILENCE_TIMEOUT: Duration = KEEPALIVE_INTERVAL.saturating_mul(1 + KEEPALIVE_PROBES);

/// Returns a connector whose connections fail once the other host has been silent for 15 s.
pub fn tcp_connector() -> HttpConnector {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);

    tcp.set_keepalive(Some(KEEPALIVE_INTERVAL));
    tcp.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
    tcp.set_keepalive_retries(Some(KEEPALIVE_PROBES));
    // The kernel sends no probe while data is unacknowledged, and by default retransmits that for 15 minutes.
    #[cfg(target_os = "linux")]
    tcp.set_tcp_user_timeout(Some(SILENCE_TIMEOUT));
    tcp
}
