//! Calls to members and their sidecars, which tests can replace with a simulation.

use std::time::Duration;

use druid_core::etcd::call::Call;
use druid_core::etcd::cluster::{
    Answered, ClusterState, Hashes, PreflightReads, SnapshotWork, Verifier,
};
use druid_core::etcd::member::{MemberId, MemberName};
use druid_core::etcd::member_files::MemberFiles;
use druid_core::etcd::version::Minor;
use druid_core::operator::ops_task::Sidecar;
use druid_core::upgrade::member_files::Repair;
use druid_etcd::observe::{self, Survey};
use druid_etcd::transport::call;
use druid_etcd::{Error, compare};
use druid_upgrade_engine::checks::Reads;
use druid_upgrade_engine::downgrade_job::set_downgrade_job;
use druid_upgrade_engine::repair::repair;
use futures_util::FutureExt as _;
use tokio::sync::watch;
use tracing::Instrument as _;

use super::hash_routes::HashRoutes;
use super::sidecar::{self, EtcdSidecars};
use super::state::StoredGrant;
use crate::relay::{MemberClient, Timer};

/// The timeout of one call to a member.
const DEADLINE: Duration = Duration::from_millis(1500);

type Members = [(MemberName, MemberClient)];

pub(super) enum Network {
    Real,
    #[cfg(test)]
    Simulated(super::simulation::Members),
}

fn is_relayed(members: &Members) -> bool {
    members.iter().any(|(_, it)| it.relay.is_some())
}

impl Network {
    /// Relayed calls run the real code even in a simulation, whose sidecars respond through its API server.
    fn over(&self, is_relayed: bool) -> &Self {
        if is_relayed { &Self::Real } else { self }
    }

    /// Returns how a relayed call waits for its response.
    pub(super) fn timer(&self) -> Timer {
        match self {
            Self::Real => Timer::Real,
            #[cfg(test)]
            Self::Simulated(it) => Timer::Simulated(it.relay_hook()),
        }
    }

    /// Queries the status of all members.
    pub(super) async fn survey(&self, members: &Members) -> Survey {
        match self.over(is_relayed(members)) {
            Self::Real => observe::survey(members, DEADLINE).await,
            #[cfg(test)]
            Self::Simulated(it) => it.survey(members),
        }
    }

    /// Writes the probe key, and confirms that every voter has applied the write.
    pub(super) async fn write_probe(&self, members: &Members, seen: &ClusterState) -> Answered<()> {
        match self.over(is_relayed(members)) {
            Self::Real => observe::write_probe(members, seen, DEADLINE).await,
            #[cfg(test)]
            Self::Simulated(it) => it.write_probe(),
        }
    }

    /// Transfers leadership.
    pub(super) async fn move_leader(&self, from: &MemberClient, to: MemberId) -> Result<(), Error> {
        match self.over(from.relay.is_some()) {
            Self::Real => call(from, Call::MoveLeader(to), DEADLINE).await,
            #[cfg(test)]
            Self::Simulated(it) => {
                it.move_leader(to);
                Ok(())
            }
        }
    }

    /// Makes the sidecars check at once which member is the leader.
    pub(super) async fn refresh_leadership(&self, sidecars: &EtcdSidecars<'_>, pods: &[String]) {
        match self {
            Self::Real => sidecar::refresh_leadership(sidecars, pods).await,
            #[cfg(test)]
            Self::Simulated(_) => {}
        }
    }

    /// Removes `member` from the cluster by a call to `through`.
    pub(super) async fn remove(
        &self,
        through: &MemberClient,
        member: MemberId,
        _: &StoredGrant,
    ) -> Result<(), Error> {
        match self.over(through.relay.is_some()) {
            Self::Real => call(through, Call::RemoveMember(member), DEADLINE).await,
            #[cfg(test)]
            Self::Simulated(it) => {
                it.remove(member);
                Ok(())
            }
        }
    }

    /// Starts etcd's downgrade job, or cancels it.
    pub(super) async fn set_downgrade_job(&self, members: &Members, to: Option<Minor>) {
        match self.over(is_relayed(members)) {
            Self::Real => set_downgrade_job(members, to).await,
            #[cfg(test)]
            Self::Simulated(it) => it.set_downgrade_job(members, to),
        }
    }

    /// Has the sidecar in each pod inspect its member's data directory.
    pub(super) async fn member_files(
        &self,
        sidecars: &EtcdSidecars<'_>,
        pods: &[String],
    ) -> Vec<Answered<MemberFiles>> {
        match self {
            Self::Real => sidecar::member_files(sidecars, pods).await,
            #[cfg(test)]
            Self::Simulated(it) => it.member_files(pods),
        }
    }

    /// Returns the etcd configuration that is mounted in each pod.
    pub(super) async fn mounted_configs(
        &self,
        sidecars: &EtcdSidecars<'_>,
        pods: &[String],
    ) -> Vec<Answered<String>> {
        match self {
            Self::Real => sidecar::mounted_configs(sidecars, pods).await,
            #[cfg(test)]
            Self::Simulated(it) => it.mounted_configs(pods),
        }
    }

    pub(super) async fn repair(&self, what: &Repair, members: &Members) -> Result<(), String> {
        match self {
            Self::Real => repair(what, members).await,
            #[cfg(test)]
            Self::Simulated(it) => it.repair(what),
        }
    }

    /// Checks whether the leader's sidecar supports snapshot verification.
    pub(super) async fn verifier(&self, sidecars: &EtcdSidecars<'_>) -> Answered<Verifier> {
        match self {
            Self::Real => sidecar::verifier(sidecars.client, &sidecars.at, &sidecars.sidecar).await,
            #[cfg(test)]
            Self::Simulated(it) => Answered::Known(it.verifier()),
        }
    }

    /// Verifies a snapshot in the background. Dropping the receiver cancels the verification.
    pub(super) fn verify(
        &self,
        client: &kube::Client,
        sidecars: Sidecar,
        snapshot: druid_core::api::TaskSnapshot,
        timeout: Duration,
    ) -> watch::Receiver<SnapshotWork> {
        match self {
            Self::Real => {}
            #[cfg(test)]
            Self::Simulated(it) => return it.verify(&snapshot),
        }
        let (sender, receiver) = watch::channel(SnapshotWork::Verifying);
        let client = client.clone();
        let verification = async move {
            let work = sidecar::verify(&client, &sidecars, &snapshot, timeout);
            tokio::select! {
                work = work => drop(sender.send_replace(work)),
                () = sender.closed() => {}
            }
        };
        tokio::spawn(verification.in_current_span());
        receiver
    }
}

/// The reads of one observation of an Etcd.
pub(super) struct PodReads<'a> {
    pub(super) network: &'a Network,
    pub(super) members: &'a Members,
    pub(super) survey: &'a Survey,
    pub(super) routes: HashRoutes,
}

impl PodReads<'_> {
    fn network(&self) -> &Network {
        self.network.over(is_relayed(self.members))
    }
}

impl Reads for PodReads<'_> {
    fn seen(&self) -> &ClusterState {
        &self.survey.etcd
    }

    async fn preflight(&self, hashes: Hashes) -> PreflightReads {
        match self.network() {
            Network::Real => {
                observe::deep(self.members, self.survey, hashes, DEADLINE, false).await
            }
            #[cfg(test)]
            Network::Simulated(it) => it.deep(self.members, hashes),
        }
    }

    async fn write_through(&self, member: &MemberName) -> Answered<()> {
        match self.network() {
            Network::Real => {
                observe::write_through(member, self.members, self.seen(), DEADLINE).await
            }
            #[cfg(test)]
            Network::Simulated(_) => Answered::Known(()),
        }
    }

    fn compare(
        &self,
        restarted: Option<MemberName>,
        progress: impl Fn(String) + Send + Sync + 'static,
    ) -> impl Future<Output = Hashes> + Send + 'static {
        let (mut members, seen, routes) = (
            self.members.to_vec(),
            self.seen().clone(),
            self.routes.clone(),
        );
        match self.network() {
            Network::Real => async move {
                routes.apply(&mut members, &seen).await;
                compare::hashes(&members, &seen, restarted.as_ref(), &progress).await
            }
            .boxed(),
            #[cfg(test)]
            Network::Simulated(_) => async { Hashes::Equal { revision: 1 } }.boxed(),
        }
    }
}
