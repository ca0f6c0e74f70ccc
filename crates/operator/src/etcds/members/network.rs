//! Calls to members and their sidecars.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use druid_api::TaskSnapshot;
use druid_etcd::observe::{self, Survey};
use druid_etcd::transport::call;
use druid_etcd::{Error, compare};
use druid_etcd_format::call::Call;
use druid_operator_core::ops_task::Sidecar;
use druid_upgrade::etcd::cluster::{
    Answered, ClusterState, Hashes, PreflightReads, SnapshotWork, Verifier,
};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::member_files::MemberFiles;
use druid_upgrade::etcd::version::Minor;
use druid_upgrade::member_files::Repair;
use druid_upgrade_engine::checks::Reads;
use druid_upgrade_engine::downgrade_job::set_downgrade_job;
use druid_upgrade_engine::repair::{RepairError, repair};
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tracing::Instrument as _;

use super::hash_routes::HashRoutes;
use super::sidecar::{self, EtcdSidecars};
use crate::etcds::state::StoredGrant;
use crate::relay::{MemberClient, SystemTimer, Timer};

/// The timeout of one call to a member.
const DEADLINE: Duration = Duration::from_millis(1500);

type Members = [(MemberName, MemberClient)];

#[async_trait]
pub(crate) trait Network: Send + Sync {
    /// Returns how a relayed call waits for its response.
    fn timer(&self) -> Arc<dyn Timer>;

    /// Queries the status of all members.
    async fn survey(&self, members: &Members) -> Survey;

    /// Writes the probe key, and confirms that every voter has applied the write.
    async fn write_probe(&self, members: &Members, seen: &ClusterState) -> Answered<()>;

    /// Writes the probe key through one member, and reads it from another.
    async fn write_through(
        &self,
        member: &MemberName,
        members: &Members,
        seen: &ClusterState,
    ) -> Answered<()>;

    async fn preflight(&self, members: &Members, survey: &Survey, hashes: Hashes)
    -> PreflightReads;

    /// Calls the member directly.
    async fn has_users(&self, member: &MemberClient) -> Answered<bool>;

    /// Calls the member directly.
    async fn has_passwords(&self, member: &MemberClient) -> Answered<bool>;

    /// Compares the data of all members, or of a restarted member and one other.
    fn compare(
        &self,
        reads: &PodReads<'_>,
        restarted: Option<MemberName>,
        progress: Box<dyn Fn(String) + Send + Sync>,
    ) -> BoxFuture<'static, Hashes>;

    async fn move_leader(&self, from: &MemberClient, to: MemberId) -> Result<(), Error>;

    /// Removes `member` from the cluster by a call to `through`.
    async fn remove(
        &self,
        through: &MemberClient,
        member: MemberId,
        grant: &StoredGrant,
    ) -> Result<(), Error>;

    /// Starts etcd's downgrade job, or cancels it.
    async fn set_downgrade_job(&self, members: &Members, to: Option<Minor>);

    async fn repair(&self, what: &Repair, members: &Members) -> Result<(), RepairError>;

    /// Makes the sidecars check at once which member is the leader.
    async fn refresh_leadership(&self, sidecars: &EtcdSidecars<'_>, pods: &[String]);

    /// Has the sidecar in each pod inspect its member's data directory.
    async fn member_files(
        &self,
        sidecars: &EtcdSidecars<'_>,
        pods: &[String],
    ) -> Vec<Answered<MemberFiles>>;

    /// Returns the etcd configuration that is mounted in each pod.
    async fn mounted_configs(
        &self,
        sidecars: &EtcdSidecars<'_>,
        pods: &[String],
    ) -> Vec<Answered<String>>;

    /// Checks whether the leader's sidecar supports snapshot verification.
    async fn verifier(&self, sidecars: &EtcdSidecars<'_>) -> Answered<Verifier>;

    /// Verifies a snapshot in the background. Dropping the receiver cancels the verification.
    fn verify(
        &self,
        client: &kube::Client,
        sidecars: Sidecar,
        snapshot: TaskSnapshot,
        timeout: Duration,
    ) -> watch::Receiver<SnapshotWork>;
}

/// Calls the pods, directly or through their Leases.
pub(crate) struct PodNetwork;

#[async_trait]
impl Network for PodNetwork {
    fn timer(&self) -> Arc<dyn Timer> {
        Arc::new(SystemTimer)
    }

    async fn survey(&self, members: &Members) -> Survey {
        observe::survey(members, DEADLINE).await
    }

    async fn write_probe(&self, members: &Members, seen: &ClusterState) -> Answered<()> {
        observe::write_probe(members, seen, DEADLINE).await
    }

    async fn write_through(
        &self,
        member: &MemberName,
        members: &Members,
        seen: &ClusterState,
    ) -> Answered<()> {
        observe::write_through(member, members, seen, DEADLINE).await
    }

    async fn preflight(
        &self,
        members: &Members,
        survey: &Survey,
        hashes: Hashes,
    ) -> PreflightReads {
        observe::deep(members, survey, hashes, DEADLINE, false).await
    }

    async fn has_users(&self, member: &MemberClient) -> Answered<bool> {
        member.direct.has_users(DEADLINE).await
    }

    async fn has_passwords(&self, member: &MemberClient) -> Answered<bool> {
        observe::has_passwords(&member.direct, DEADLINE).await
    }

    fn compare(
        &self,
        reads: &PodReads<'_>,
        restarted: Option<MemberName>,
        progress: Box<dyn Fn(String) + Send + Sync>,
    ) -> BoxFuture<'static, Hashes> {
        let (mut members, seen, routes) = (
            reads.members.to_vec(),
            reads.seen().clone(),
            reads.routes.clone(),
        );
        Box::pin(async move {
            routes.apply(&mut members, &seen).await;
            compare::hashes(&members, &seen, restarted.as_ref(), &progress).await
        })
    }

    async fn move_leader(&self, from: &MemberClient, to: MemberId) -> Result<(), Error> {
        call(from, Call::MoveLeader(to), DEADLINE).await
    }

    async fn remove(
        &self,
        through: &MemberClient,
        member: MemberId,
        _: &StoredGrant,
    ) -> Result<(), Error> {
        call(through, Call::RemoveMember(member), DEADLINE).await
    }

    async fn set_downgrade_job(&self, members: &Members, to: Option<Minor>) {
        set_downgrade_job(members, to).await;
    }

    async fn repair(&self, what: &Repair, members: &Members) -> Result<(), RepairError> {
        repair(what, members).await
    }

    async fn refresh_leadership(&self, sidecars: &EtcdSidecars<'_>, pods: &[String]) {
        sidecar::refresh_leadership(sidecars, pods).await;
    }

    async fn member_files(
        &self,
        sidecars: &EtcdSidecars<'_>,
        pods: &[String],
    ) -> Vec<Answered<MemberFiles>> {
        sidecar::member_files(sidecars, pods).await
    }

    async fn mounted_configs(
        &self,
        sidecars: &EtcdSidecars<'_>,
        pods: &[String],
    ) -> Vec<Answered<String>> {
        sidecar::mounted_configs(sidecars, pods).await
    }

    async fn verifier(&self, sidecars: &EtcdSidecars<'_>) -> Answered<Verifier> {
        sidecar::verifier(sidecars.client, &sidecars.at, &sidecars.sidecar).await
    }

    fn verify(
        &self,
        client: &kube::Client,
        sidecars: Sidecar,
        snapshot: TaskSnapshot,
        timeout: Duration,
    ) -> watch::Receiver<SnapshotWork> {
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
pub(crate) struct PodReads<'a> {
    pub(crate) network: &'a dyn Network,
    pub(crate) members: &'a Members,
    pub(crate) survey: &'a Survey,
    pub(crate) routes: HashRoutes,
}

impl Reads for PodReads<'_> {
    fn seen(&self) -> &ClusterState {
        &self.survey.etcd
    }

    async fn preflight(&self, hashes: Hashes) -> PreflightReads {
        self.network
            .preflight(self.members, self.survey, hashes)
            .await
    }

    async fn write_through(&self, member: &MemberName) -> Answered<()> {
        self.network
            .write_through(member, self.members, self.seen())
            .await
    }

    fn compare(
        &self,
        restarted: Option<MemberName>,
        progress: impl Fn(String) + Send + Sync + 'static,
    ) -> impl Future<Output = Hashes> + Send + 'static {
        self.network.compare(self, restarted, Box::new(progress))
    }
}
