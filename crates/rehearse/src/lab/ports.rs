//! Reserves free ports on 127.0.0.1 until shortly before they are used.
//!
//! Ports are chosen below the ephemeral range. The kernel could assign an ephemeral port to a client while the member
//! restarts. The member could then not listen again, and a reconnecting client could even connect to itself.
//!
//! A restarting member's ports are unbound, so a concurrent rehearsal could take them and receive this rehearsal's
//! writes. To prevent that, each rehearsal holds the UDP port of the same number as a lock.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket};
use std::ops::Range;

/// The two ports of a member, released on drop.
#[derive(Debug)]
pub(crate) struct ReservedPorts {
    client: TcpListener,
    peer: TcpListener,
    claims: PortClaims,
}

/// Keeps other rehearsals from taking a member's ports until dropped.
#[derive(Debug)]
pub(crate) struct PortClaims {
    _sockets: Vec<UdpSocket>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Addresses {
    pub(crate) client: SocketAddrV4,
    pub(crate) peer: SocketAddrV4,
}

impl Addresses {
    pub(crate) fn client_url(&self) -> String {
        format!("http://{}", self.client)
    }

    pub(crate) fn peer_url(&self) -> String {
        format!("http://{}", self.peer)
    }
}

impl ReservedPorts {
    /// Reserves two free ports.
    pub(crate) fn pick() -> io::Result<Self> {
        let range = below_ephemeral();
        let ((client, one), (peer, other)) = (bind_one(&range)?, bind_one(&range)?);
        let claims = PortClaims {
            _sockets: vec![one, other],
        };
        Ok(Self {
            client,
            peer,
            claims,
        })
    }

    /// Closes the listeners so that the member can bind the ports.
    pub(crate) fn hand_over(self) -> PortClaims {
        self.claims
    }

    pub(crate) fn addresses(&self) -> io::Result<Addresses> {
        let of = |listener: &TcpListener| {
            listener
                .local_addr()
                .map(|address| SocketAddrV4::new(Ipv4Addr::LOCALHOST, address.port()))
        };
        Ok(Addresses {
            client: of(&self.client)?,
            peer: of(&self.peer)?,
        })
    }

    /// Wraps existing listeners, for tests that need a port conflict.
    #[cfg(test)]
    pub(crate) fn of(client: TcpListener, peer: TcpListener) -> Self {
        let claims = PortClaims {
            _sockets: Vec::new(),
        };
        Self {
            client,
            peer,
            claims,
        }
    }
}

/// The number of ports to try before falling back to a kernel-assigned port.
const TRIES: usize = 200;

fn bind_one(range: &Range<u16>) -> io::Result<(TcpListener, UdpSocket)> {
    let size = u64::from(range.end - range.start);
    for attempt in 0..TRIES {
        // A random offset avoids collisions with concurrent searches.
        let offset = RandomState::new().hash_one(attempt) % size;
        let port = range.start + u16::try_from(offset).unwrap_or(0);
        if let Ok(bound) = bind(port) {
            return Ok(bound);
        }
    }
    bind(0)
}

/// Binds UDP first, because even briefly listening on another rehearsal's TCP port could prevent its member from
/// starting.
pub(super) fn bind(port: u16) -> io::Result<(TcpListener, UdpSocket)> {
    let claim = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
    Ok((TcpListener::bind(claim.local_addr()?)?, claim))
}

/// Returns the unprivileged ports below the ephemeral range. Assumes the Linux default if that range is unknown or
/// leaves too few ports.
fn below_ephemeral() -> Range<u16> {
    const FIRST: u16 = 10_240;
    let first_ephemeral = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range")
        .ok()
        .and_then(|text| text.split_whitespace().next()?.parse().ok())
        .filter(|first| *first > FIRST + 1_000)
        .unwrap_or(32_768);
    FIRST..first_ephemeral
}
