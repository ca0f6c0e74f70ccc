//! Connects the operator to the simulated members. Relayed calls run the real code, because the simulated sidecars
//! respond through the API server.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use druid_api::TaskSnapshot;
use druid_etcd::Error;
use druid_etcd::observe::Survey;
use druid_operator_core::ops_task::Sidecar;
use druid_upgrade::etcd::cluster::{
    Answered, ClusterState, Hashes, PreflightReads, SnapshotWork, Verifier,
};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::member_files::MemberFiles;
use druid_upgrade::etcd::version::Minor;
use druid_upgrade::member_files::Repair;
use druid_upgrade_engine::repair::RepairError;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::cluster::Members;
use crate::etcds::members::network::{Network, PodNetwork, PodReads};
use crate::etcds::members::sidecar::EtcdSidecars;
use crate::etcds::state::StoredGrant;
use crate::relay::{MemberClient, Timer};

type Clients = [(MemberName, MemberClient)];

fn is_relayed(members: &Clients) -> bool {
    members.iter().any(|(_, it)| it.relay.is_some())
}

#[async_trait]
impl Network for Members {
    fn timer(&self) -> Arc<dyn Timer> {
        Arc::new(self.clone())
    }

    async fn survey(&self, members: &Clients) -> Survey {
        if is_relayed(members) {
            return PodNetwork.survey(members).await;
        }
        self.survey(members)
    }

    async fn write_probe(&self, members: &Clients, seen: &ClusterState) -> Answered<()> {
        if is_relayed(members) {
            return PodNetwork.write_probe(members, seen).await;
        }
        self.write_probe()
    }

    async fn write_through(
        &self,
        member: &MemberName,
        members: &Clients,
        seen: &ClusterState,
    ) -> Answered<()> {
        if is_relayed(members) {
            return PodNetwork.write_through(member, members, seen).await;
        }
        Answered::Known(())
    }

    async fn has_users(&self, _: &MemberClient) -> Answered<bool> {
        Answered::Known(false)
    }

    async fn has_passwords(&self, _: &MemberClient) -> Answered<bool> {
        self.has_passwords()
    }

    async fn preflight(
        &self,
        members: &Clients,
        survey: &Survey,
        hashes: Hashes,
    ) -> PreflightReads {
        if is_relayed(members) {
            return PodNetwork.preflight(members, survey, hashes).await;
        }
        self.deep(members, hashes)
    }

    fn compare(
        &self,
        reads: &PodReads<'_>,
        restarted: Option<MemberName>,
        progress: Box<dyn Fn(String) + Send + Sync>,
    ) -> BoxFuture<'static, Hashes> {
        if is_relayed(reads.members) {
            return PodNetwork.compare(reads, restarted, progress);
        }
        Box::pin(async { Hashes::Equal { revision: 1 } })
    }

    async fn move_leader(&self, from: &MemberClient, to: MemberId) -> Result<(), Error> {
        if from.relay.is_some() {
            return PodNetwork.move_leader(from, to).await;
        }
        self.move_leader(to);
        Ok(())
    }

    async fn remove(
        &self,
        through: &MemberClient,
        member: MemberId,
        grant: &StoredGrant,
    ) -> Result<(), Error> {
        if through.relay.is_some() {
            return PodNetwork.remove(through, member, grant).await;
        }
        self.remove(member);
        Ok(())
    }

    async fn set_downgrade_job(&self, members: &Clients, to: Option<Minor>) {
        if is_relayed(members) {
            return PodNetwork.set_downgrade_job(members, to).await;
        }
        self.set_downgrade_job(members, to);
    }

    async fn repair(&self, what: &Repair, _: &Clients) -> Result<(), RepairError> {
        self.repair(what)
    }

    async fn refresh_leadership(&self, _: &EtcdSidecars<'_>, _: &[String]) {}

    async fn member_files(
        &self,
        _: &EtcdSidecars<'_>,
        pods: &[String],
    ) -> Vec<Answered<MemberFiles>> {
        self.member_files(pods)
    }

    async fn mounted_configs(
        &self,
        _: &EtcdSidecars<'_>,
        pods: &[String],
    ) -> Vec<Answered<String>> {
        self.mounted_configs(pods)
    }

    async fn verifier(&self, _: &EtcdSidecars<'_>) -> Answered<Verifier> {
        Answered::Known(self.verifier())
    }

    fn verify(
        &self,
        _: &kube::Client,
        _: Sidecar,
        snapshot: TaskSnapshot,
        _: Duration,
    ) -> watch::Receiver<SnapshotWork> {
        self.verify(&snapshot)
    }
}
