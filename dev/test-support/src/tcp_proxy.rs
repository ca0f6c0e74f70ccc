//! A TCP proxy that is unavailable, hangs, or forwards to a real server.

use std::net::Ipv4Addr;

pub use testbed::relay::{Mode, Relay};

use crate::etcd::free_ports;

/// Starts a proxy in front of `host:port`.
pub fn relay(upstream: &str, mode: Mode) -> Relay {
    let address = (Ipv4Addr::LOCALHOST, free_ports(1)[0]);
    Relay::start(address, upstream.parse().unwrap(), mode).unwrap()
}
