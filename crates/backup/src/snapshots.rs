//! Runs the snapshotter: feeds events to the state machine and executes its actions. No decisions are made here.

mod driver;
mod once;
mod survey;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use druid_backup_core::access::Access;
use druid_backup_core::auth::AuthState;
use druid_backup_core::leftovers::Parts;
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::{Key, Prefix};
use druid_backup_core::retention::Policy;
use druid_backup_core::snapshotter::{Answer, Config, Denial, RequestedSnapshot, SnapshotterState};
use druid_backup_core::timeline::TimelineStatus;
use druid_common::schedule::CronSchedule;
use druid_etcd::data_dir::DataDir;
use druid_etcd_format::Revision;
use druid_sidecar_core::metrics::Failure;
use druid_store::codec::Packing;
use druid_store::location::Location;
use druid_store::{Listed, Store, StoreError};
use jiff::Timestamp;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use super::capture::Etcd;
use super::collect::CollectionSummary;
use super::full::Request;
use crate::meter::Channel;
use driver::Driver;
pub(crate) use once::{OnceError, full_once};

#[derive(Clone, Debug)]
pub struct SnapshotterOptions {
    pub config: Config,
    pub schedule: CronSchedule,
    pub prefix: Prefix,
    pub packing: Packing,
    /// Number of compression threads for full snapshots.
    pub threads: usize,
    /// `--snapstore-temp-directory`.
    pub temporary: PathBuf,
    /// `--etcd-snapshot-timeout`.
    pub snapshot_timeout: Duration,
    pub retention: Policy,
    pub parts: Parts,
    /// `<namespace>/<Etcd name>`, for timeline records.
    pub writer: Option<String>,
    /// The data directory of the member, if this process can read it.
    pub data_dir: Option<DataDir>,
}

impl SnapshotterOptions {
    pub(crate) fn full_request(&self, listing: &Listing) -> Request {
        Request {
            prefix: self.prefix.clone(),
            timeline: listing.timeline().clone(),
            previous: listing.tail().0.map(|it| it.key.name.clone()),
            has_quorum: true,
            data_dir: self.data_dir.clone(),
            packing: self.packing,
            threads: self.threads,
            is_final: false,
            skip_at_revision: None,
            missing_revision: None,
            scan_directory: None,
            timeout: self.snapshot_timeout,
            progress: Channel::Log,
        }
    }
}

/// The local member's view of the leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This member is the leader.
    Leader,
    /// Another member is the leader.
    Follower,
    /// There is no leader, or etcd does not respond.
    Unknown,
}

/// The desired content of the snapshot Leases. Only the latest value matters; the consumer retries failed updates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leases {
    /// `holderIdentity` and `renewTime` of the full snapshot Lease.
    pub full: Option<(Revision, Timestamp)>,
    /// `holderIdentity` ("0" if there is no delta) and `renewTime` of the delta snapshot Lease.
    pub delta: Option<(Option<Revision>, Timestamp)>,
}

/// An event for metrics.
#[derive(Clone, Debug)]
pub enum Notice {
    /// The store was listed.
    Surveyed {
        /// The newest full snapshot.
        full: Option<Object>,
        /// The delta snapshots after `full`.
        deltas: Vec<Object>,
    },
    /// Writing the spool failed, so its events must be read from etcd again.
    SpoolLost,
    /// A survey, a revision query or the watch has failed.
    Failed(Failure),
    /// A full snapshot attempt has ended.
    Full {
        /// `Ok(None)` if the snapshot was skipped.
        outcome: Result<Option<Object>, Failure>,
        took: Duration,
    },
    /// A delta upload has ended.
    Delta {
        outcome: Result<Object, Failure>,
        took: Duration,
    },
    /// A garbage collection run has ended.
    Collected(Result<CollectionSummary, StoreError>),
}

/// Controls and observes a running snapshotter.
#[derive(Clone, Debug)]
pub struct SnapshotterHandle {
    orders: mpsc::Sender<Order>,
    state: watch::Receiver<SnapshotterState>,
    leases: watch::Receiver<Leases>,
    notices: broadcast::Sender<Notice>,
    standing: watch::Receiver<Option<TimelineStatus>>,
    location: Location,
}

#[derive(Debug)]
enum Order {
    Lead(Leadership),
    Corrupt(Box<Key>),
    Ask {
        wanted: RequestedSnapshot,
        within: Duration,
        answer: oneshot::Sender<Answer>,
    },
    /// Asks whether the newest full snapshot lacks these users and roles.
    CompareAuth {
        auth: AuthState,
        has_changed: oneshot::Sender<bool>,
    },
    Stop {
        within: Duration,
    },
}

/// Capacity of the notice channel.
const NOTICES: usize = 64;

/// Starts the snapshotter. The task ends after [`SnapshotterHandle::stop`] or when all handles are dropped.
pub fn start(
    options: SnapshotterOptions,
    etcd: Etcd,
    store: Arc<dyn Store>,
) -> (SnapshotterHandle, JoinHandle<()>) {
    let (orders, received) = mpsc::channel(16);
    let (notices, _) = broadcast::channel(NOTICES);
    // The errors of a store already contain its address.
    let location = Location {
        store,
        prefix: options.prefix.clone(),
        address: String::new(),
    };
    let leases = watch::Sender::new(Leases::default());
    let lease_values = leases.subscribe();
    let driver = Driver::new(options, etcd, location.clone(), leases, notices.clone());
    let (state, standing) = driver.subscribe();
    let handle = SnapshotterHandle {
        orders,
        state,
        leases: lease_values,
        notices,
        standing,
        location,
    };
    (handle, tokio::spawn(driver.run(received)))
}

impl SnapshotterHandle {
    /// Reports the current leadership.
    pub async fn set_leadership(&self, leadership: Leadership) {
        self.order(Order::Lead(leadership)).await;
    }

    /// Reports a corrupt snapshot in the newest chain, which a full snapshot then supersedes.
    pub async fn report_corrupt(self, key: Key) {
        self.order(Order::Corrupt(Box::new(key))).await;
    }

    /// Requests a full snapshot with a timeout.
    pub async fn full(&self, is_final: bool, within: Duration) -> Answer {
        self.ask(RequestedSnapshot::Full { is_final }, within).await
    }

    /// Requests a full snapshot unless the newest one has the users and roles of `auth`. Audits notice a change only later.
    pub(crate) async fn store_users(&self, auth: AuthState, within: Duration) -> Answer {
        let (has_changed, compared) = oneshot::channel();
        self.order(Order::CompareAuth { auth, has_changed }).await;
        match compared.await {
            Ok(true) => self.full(false, within).await,
            Ok(false) => Answer::Nothing,
            Err(_) => Answer::Refused(Denial::Stopping),
        }
    }

    /// Requests a delta snapshot with a timeout.
    pub async fn delta(&self, within: Duration) -> Answer {
        self.ask(RequestedSnapshot::Delta, within).await
    }

    /// Lists the store, and selects the cluster's timeline if it is known.
    pub async fn latest(&self) -> Result<(Listing, Vec<Listed>), StoreError> {
        let (listing, listed) = self.location.complete_listing().await?;
        let own = self.standing.borrow().as_ref().map(|it| it.timeline);
        Ok((listing.on(own.unwrap_or(listing.timeline().id)), listed))
    }

    /// Subscribes to the cluster's timeline, which is `None` unless this member takes the snapshots.
    pub fn standing(&self) -> watch::Receiver<Option<TimelineStatus>> {
        self.standing.clone()
    }

    /// Probes the store for excessive access, using the newest full snapshot.
    pub async fn access(&self) -> Result<Access, StoreError> {
        let (listing, _) = self.latest().await?;
        match listing.tail().0 {
            Some(newest) => self.location.store.access(&newest.key.to_string()).await,
            None => Ok(Access::default()),
        }
    }

    /// Returns the end of an object's immutability period, if the store reports it.
    pub async fn immutable_until(&self, object: &Object) -> Result<Option<Timestamp>, StoreError> {
        let found = self.location.store.head(&object.key.to_string()).await?;
        Ok(found.and_then(|it| it.immutable_until))
    }

    /// Subscribes to the snapshotter's state.
    pub fn state(&self) -> watch::Receiver<SnapshotterState> {
        self.state.clone()
    }

    /// Subscribes to the desired content of the snapshot Leases.
    pub fn leases(&self) -> watch::Receiver<Leases> {
        self.leases.clone()
    }

    /// Subscribes to future notices. A slow receiver loses the oldest.
    pub fn notices(&self) -> broadcast::Receiver<Notice> {
        self.notices.subscribe()
    }

    /// Requests shutdown. The task uploads pending events and ends within the timeout.
    pub async fn stop(&self, within: Duration) {
        self.order(Order::Stop { within }).await;
    }

    async fn order(&self, order: Order) -> bool {
        self.orders.send(order).await.is_ok()
    }

    async fn ask(&self, wanted: RequestedSnapshot, within: Duration) -> Answer {
        let (answer, answered) = oneshot::channel();
        let order = Order::Ask {
            wanted,
            within,
            answer,
        };
        self.order(order).await;
        // A driver that has stopped drops the sender.
        answered.await.unwrap_or(Answer::Refused(Denial::Stopping))
    }
}
