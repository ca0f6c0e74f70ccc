//! Calls to members and their sidecars, which tests can replace with a simulation.

use std::time::Duration;

use druid_core::etcd::call::Call;
use druid_core::etcd::cluster::{
    Answered, ClusterState, DeepReads, Hashes, PreflightReads, SnapshotWork, Verifier,
};
use druid_core::etcd::member::{MemberId, MemberName};
use druid_core::etcd::member_files::MemberFiles;
use druid_core::etcd::version::Minor;
use druid_core::operator::ops_task::Sidecar;
use druid_core::upgrade::member_files::Repair;
use tokio::sync::watch;
use tracing::Instrument as _;

use super::sidecar::{self, EtcdSidecars};
use crate::etcd::Error;
use crate::etcd::observe::{self, Survey};
use crate::etcd::transport::call;
use crate::operator::relay::{MemberClient, Timer};
use crate::upgrade::downgrade_job::set_downgrade_job;
use crate::upgrade::repair::repair;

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
        if is_relayed(members) {
            let mut survey = observe::survey(members, DEADLINE).await;
            observe::confirm_lag(members, &mut survey.etcd, DEADLINE).await;
            return survey;
        }
        match self {
            Self::Real => observe::survey(members, DEADLINE).await,
            #[cfg(test)]
            Self::Simulated(it) => it.survey(members),
        }
    }

    /// Performs the expensive reads of a preflight.
    pub(super) async fn deep(&self, members: &Members, survey: &Survey) -> PreflightReads {
        match self.over(is_relayed(members)) {
            Self::Real => observe::deep(members, survey, DEADLINE, false).await,
            #[cfg(test)]
            Self::Simulated(it) => it.deep(members),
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

    /// Compares the members' data by hash.
    pub(super) async fn hashes(&self, members: &Members, seen: &ClusterState) -> Hashes {
        match self.over(is_relayed(members)) {
            Self::Real => observe::hashes(members, seen, DEADLINE).await,
            #[cfg(test)]
            Self::Simulated(_) => super::simulation::Members::hashes(),
        }
    }

    /// Checks that a restarted member accepts writes and has the same data as the others.
    pub(super) async fn member(&self, name: &MemberName, members: &Members) -> DeepReads {
        match self.over(is_relayed(members)) {
            Self::Real => observe::member(name, members, DEADLINE).await,
            #[cfg(test)]
            Self::Simulated(_) => super::simulation::Members::member(name),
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
    ) -> watch::Receiver<SnapshotWork> {
        match self {
            Self::Real => {}
            #[cfg(test)]
            Self::Simulated(it) => return it.verify(&snapshot),
        }
        let (sender, receiver) = watch::channel(SnapshotWork::Verifying);
        let client = client.clone();
        let verification = async move {
            let work = sidecar::verify(&client, &sidecars, &snapshot);
            tokio::select! {
                work = work => drop(sender.send_replace(work)),
                () = sender.closed() => {}
            }
        };
        tokio::spawn(verification.in_current_span());
        receiver
    }
}
