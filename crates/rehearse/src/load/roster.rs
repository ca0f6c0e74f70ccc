//! Tracks which members are available to the clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use druid_etcd::Client;
use druid_upgrade::etcd::member::MemberName;

use super::Shared;
use crate::logic::oracle::Key;
use crate::service::Service;

/// The interval between probes of a failed member.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// The members in a fixed order.
#[derive(Debug)]
pub(super) struct Roster {
    seats: Vec<RosterMember>,
    service: Service,
}

#[derive(Debug)]
pub(super) struct RosterMember {
    pub(super) name: MemberName,
    pub(super) client: Client,
    up: AtomicBool,
}

impl Roster {
    pub(super) fn new(members: Vec<(MemberName, Client)>, service: Service) -> Self {
        let seats = members.into_iter().map(|(name, client)| RosterMember {
            name,
            client,
            up: AtomicBool::new(true),
        });
        Self {
            seats: seats.collect(),
            service,
        }
    }

    pub(super) fn seats(&self) -> &[RosterMember] {
        &self.seats
    }

    /// Returns the number of available members.
    pub(super) fn up(&self) -> usize {
        self.seats.iter().filter(|seat| seat.is_up()).count()
    }

    /// Chooses the member for a new connection: the first from `preferred` on that is available and in the Service,
    /// wrapping around, or else the preferred member.
    pub(super) fn pick(&self, preferred: usize) -> &RosterMember {
        (0..self.seats.len())
            .map(|step| self.seat(preferred + step))
            .find(|seat| seat.is_up() && self.service.contains(&seat.name))
            .unwrap_or(self.seat(preferred))
    }

    /// Chooses the member for a client with a long-lived connection. That client does not notice that its member has
    /// left the Service, so a member that stops still has requests to finish.
    pub(super) fn keep_or_pick(&self, connected: usize) -> &RosterMember {
        let seat = self.seat(connected);
        if seat.is_up() {
            seat
        } else {
            self.pick(connected)
        }
    }

    fn seat(&self, index: usize) -> &RosterMember {
        &self.seats[index % self.seats.len()]
    }
}

impl RosterMember {
    fn is_up(&self) -> bool {
        self.up.load(Ordering::Relaxed)
    }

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
            if seat.is_up() || !shared.roster.service.contains(&seat.name) {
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
