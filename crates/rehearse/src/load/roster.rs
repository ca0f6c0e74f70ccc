//! Tracks which members are available to the clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use druid_core::etcd::member::MemberName;
use druid_core::rehearse::oracle::Key;
use druid_etcd::Client;

use super::Shared;

/// The interval between probes of a failed member.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// The members in a fixed order.
#[derive(Debug)]
pub(super) struct Roster {
    seats: Vec<RosterMember>,
}

#[derive(Debug)]
pub(super) struct RosterMember {
    pub(super) name: MemberName,
    pub(super) client: Client,
    up: AtomicBool,
}

impl Roster {
    pub(super) fn new(members: Vec<(MemberName, Client)>) -> Self {
        let seats = members.into_iter().map(|(name, client)| RosterMember {
            name,
            client,
            up: AtomicBool::new(true),
        });
        Self {
            seats: seats.collect(),
        }
    }

    pub(super) fn seats(&self) -> &[RosterMember] {
        &self.seats
    }

    /// Returns the number of available members.
    pub(super) fn up(&self) -> usize {
        let up = |seat: &&RosterMember| seat.up.load(Ordering::Relaxed);
        self.seats.iter().filter(up).count()
    }

    /// Returns the first available member from `preferred` on, wrapping around, or else the preferred member.
    pub(super) fn pick(&self, preferred: usize) -> &RosterMember {
        let seats = self.seats.len();
        let order = (0..seats).map(|step| &self.seats[(preferred + step) % seats]);
        let up = |seat: &&RosterMember| seat.up.load(Ordering::Relaxed);
        order
            .clone()
            .find(up)
            .unwrap_or(&self.seats[preferred % seats])
    }
}

impl RosterMember {
    /// Excludes the member until it responds again.
    pub(super) fn failed(&self) {
        self.up.store(false, Ordering::Relaxed);
    }
}

/// Probes failed members until they serve a linearizable read.
pub(super) async fn monitor(shared: Arc<Shared>) {
    let key = Key::Register(0).to_string();
    loop {
        for seat in shared.roster.seats() {
            if seat.up.load(Ordering::Relaxed) {
                continue;
            }
            let answer = seat.client.get(key.as_bytes(), true, PROBE_TIMEOUT).await;
            if answer.is_ok() {
                seat.up.store(true, Ordering::Relaxed);
            }
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}
