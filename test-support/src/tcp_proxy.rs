//! A server that is away, says nothing, or passes on to a real one, for tests.

use std::net::Ipv4Addr;

pub use testbed::relay::{Mode, Relay};

use crate::etcd::free_ports;

/// One in front of `host:port`.
pub fn relay(upstream: &str, mode: Mode) -> Relay {
    let address = (Ipv4Addr::LOCALHOST, free_ports(1)[0]);
    Relay::start(address, upstream.parse().unwrap(), mode).unwrap()
}
