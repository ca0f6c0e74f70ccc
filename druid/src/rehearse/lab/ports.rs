//! Free ports on 127.0.0.1, held until shortly before they are used.
//!
//! They are taken from below the range that the kernel gives to outgoing connections. A member's
//! port from within that range can be handed to a client while the member restarts: then it cannot
//! listen again, and a client that reconnects to it can even end up connected to itself.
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
    /// Where clients connect.
    pub(crate) client: SocketAddrV4,
    /// Where members connect.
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
    /// Two free ports.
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

    /// Stops listening, so that the member can.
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

    /// For a test that needs a port which is taken.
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

/// How many ports are tried before the kernel is asked for any.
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

/// UDP first: even a moment of listening on the port of another rehearsal could keep its member from starting.
pub(super) fn bind(port: u16) -> io::Result<(TcpListener, UdpSocket)> {
    let claim = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
    Ok((TcpListener::bind(claim.local_addr()?)?, claim))
}

/// The unprivileged ports below those of outgoing connections; Linux's default if it is not told,
/// or if there are next to none.
fn below_ephemeral() -> Range<u16> {
    const FIRST: u16 = 10_240;
    let first_ephemeral = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range")
        .ok()
        .and_then(|text| text.split_whitespace().next()?.parse().ok())
        .filter(|first| *first > FIRST + 1_000)
        .unwrap_or(32_768);
    FIRST..first_ephemeral
}
