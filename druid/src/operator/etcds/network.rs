//! How members and their sidecars are asked.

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

use super::sidecar::{self, EtcdSidecars};
use crate::etcd::Error;
use crate::etcd::observe::{self, Survey};
use crate::etcd::transport::call;
use crate::operator::relay::{MemberClient, Timer};
use crate::upgrade::downgrade_job::set_downgrade_job;
use crate::upgrade::repair::repair;

/// For one answer of a member.
const DEADLINE: Duration = Duration::from_millis(1500);

/// Members, with how each is reached.
type Members = [(MemberName, MemberClient)];

/// Who asks.
pub(super) enum Network {
    /// We do.
    Real,
    /// Nobody: a simulation knows what they would answer.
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

    /// How a relayed call waits for its response.
    pub(super) fn timer(&self) -> Timer {
        match self {
            Self::Real => Timer::Real,
            #[cfg(test)]
            Self::Simulated(it) => Timer::Simulated(it.relay_hook()),
        }
    }

    /// What the members answer.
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

    /// What a preflight reads on demand.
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

    /// Whether all members hold the same data.
    pub(super) async fn hashes(&self, members: &Members, seen: &ClusterState) -> Hashes {
        match self.over(is_relayed(members)) {
            Self::Real => observe::hashes(members, seen, DEADLINE).await,
            #[cfg(test)]
            Self::Simulated(_) => super::simulation::Members::hashes(),
        }
    }

    /// Whether a member that was just restarted takes writes and holds what the others hold.
    pub(super) async fn member(&self, name: &MemberName, members: &Members) -> DeepReads {
        match self.over(is_relayed(members)) {
            Self::Real => observe::member(name, members, DEADLINE).await,
            #[cfg(test)]
            Self::Simulated(_) => super::simulation::Members::member(name),
        }
    }

    /// Hands the leadership over to the member of this status.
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

    /// Tells the sidecars that the leader has changed.
    pub(super) async fn refresh_leadership(&self, asked: &EtcdSidecars<'_>, pods: &[String]) {
        match self {
            Self::Real => sidecar::refresh_leadership(asked, pods).await,
            #[cfg(test)]
            Self::Simulated(_) => {}
        }
    }

    /// Removes a member, through another one.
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

    /// What the sidecar in each of these pods finds in its member's data directory.
    pub(super) async fn member_files(
        &self,
        asked: &EtcdSidecars<'_>,
        pods: &[String],
    ) -> Vec<Answered<MemberFiles>> {
        match self {
            Self::Real => sidecar::member_files(asked, pods).await,
            #[cfg(test)]
            Self::Simulated(it) => it.member_files(pods),
        }
    }

    /// etcd's configuration as it is mounted in each of these pods.
    pub(super) async fn mounted_configs(
        &self,
        asked: &EtcdSidecars<'_>,
        pods: &[String],
    ) -> Vec<Answered<String>> {
        match self {
            Self::Real => sidecar::mounted_configs(asked, pods).await,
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

    /// Whether the leading sidecar can read a snapshot again.
    pub(super) async fn verifier(&self, asked: &EtcdSidecars<'_>) -> Answered<Verifier> {
        match self {
            Self::Real => sidecar::verifier(asked.client, &asked.at, &asked.sidecar).await,
            #[cfg(test)]
            Self::Simulated(it) => Answered::Known(it.verifier()),
        }
    }

    /// Lets it read a snapshot again, beside everything else. It ends when nobody waits for it any more.
    pub(super) fn verify(
        &self,
        client: &kube::Client,
        asked: Sidecar,
        snapshot: druid_core::api::TaskSnapshot,
    ) -> watch::Receiver<SnapshotWork> {
        match self {
            Self::Real => {}
            #[cfg(test)]
            Self::Simulated(it) => return it.verify(&snapshot),
        }
        let (sender, receiver) = watch::channel(SnapshotWork::Verifying);
        let client = client.clone();
        tokio::spawn(async move {
            let work = sidecar::verify(&client, &asked, &snapshot);
            tokio::select! {
                work = work => drop(sender.send_replace(work)),
                () = sender.closed() => {}
            }
        });
        receiver
    }
}
