//! Free ports on 127.0.0.1, from below the range that the kernel gives to outgoing connections:
//! one from within it can go to a client before a server listens on it.
//!
//! Nobody listens on a port before its server has started, or while that restarts. So it is claimed as a rehearsal
//! does it: by the UDP port of the same number.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::{Mutex, PoisonError};

/// The ports of a cluster's Services begin at 30000, and those of outgoing connections at 32768.
const RANGE: std::ops::Range<u16> = 10_240..30_000;

/// How many are tried before the kernel is asked for any.
const TRIES: usize = 200;

/// So many of the latest ports stay claimed: more than tests use at once, and fewer than a process may have files.
const CLAIMED: usize = 256;

/// Ports that nobody listens on, and that no other test or rehearsal takes.
///
/// # Errors
/// No port is free.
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
        // Anywhere: whoever looks for a port at the same time should look elsewhere.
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
    fn the_ports_are_different_and_nobody_listens_on_them() {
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
