//! Allocates free ports on 127.0.0.1 below the ephemeral range. An ephemeral port could be assigned to a client before
//! the server binds it.
//!
//! A TCP port is unbound until its server starts and while the server restarts. Like `druid rehearse`, this module
//! reserves it by binding the UDP port with the same number.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::{Mutex, PoisonError};

/// Node ports start at 30000 and ephemeral ports at 32768.
const RANGE: std::ops::Range<u16> = 10_240..30_000;

/// The number of attempts before falling back to an ephemeral port.
const TRIES: usize = 200;

/// The number of reservations to keep: more than tests use at once, and below the open file limit.
const CLAIMED: usize = 256;

/// Reserves unused ports against other tests and rehearsals.
pub fn free<const N: usize>() -> io::Result<[u16; N]> {
    static CLAIMS: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());
    let mut claims = CLAIMS.lock().unwrap_or_else(PoisonError::into_inner);
    let mut ports = [0; N];
    for port in &mut ports {
        let claim = claim_any()?;
        *port = claim.local_addr()?.port();
        claims.push_front(claim);
    }
    claims.truncate(CLAIMED);
    Ok(ports)
}

fn claim_any() -> io::Result<UdpSocket> {
    let size = u64::from(RANGE.end - RANGE.start);
    for attempt in 0..TRIES {
        // A random choice avoids collisions with concurrent callers.
        let offset = RandomState::new().hash_one(attempt) % size;
        if let Ok(claim) = claim(RANGE.start + u16::try_from(offset).unwrap_or(0)) {
            return Ok(claim);
        }
    }
    claim(0)
}

fn claim(port: u16) -> io::Result<UdpSocket> {
    let claim = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
    TcpListener::bind(claim.local_addr()?)?;
    Ok(claim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_distinct_and_unused() {
        let ports: [u16; 8] = free().unwrap();
        let held: Vec<_> = ports
            .iter()
            .map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).unwrap())
            .collect();
        assert_eq!(held.len(), 8);
        drop(held);
        assert!(ports.into_iter().all(|port| claim(port).is_err()));
    }
}
