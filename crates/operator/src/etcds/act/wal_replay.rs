//! The probe write and the forced raft snapshot of [`druid_core::upgrade::wal_replay`], for an Etcd.

use druid_core::etcd::cluster::{Answered, ClusterState};
use druid_core::upgrade::member_files::Repair;

use crate::etcds::cache::WalPreparation;
use crate::etcds::reconcile::Reconcile;
use crate::etcds::warning;

impl Reconcile<'_> {
    pub(crate) fn wal_preparation(&mut self) -> &mut WalPreparation {
        let attempt = self.attempt();
        let cached = &mut self.cache.wal_preparation;
        cached.take_if(|it| it.attempt != attempt);
        cached.get_or_insert_with(|| {
            Box::new(WalPreparation {
                attempt,
                ..WalPreparation::default()
            })
        })
    }

    /// Writes once for each member list, so an act that is retried for a long time causes no further writes.
    pub(crate) async fn write_probe(&mut self, etcd: &ClusterState) -> Answered<()> {
        let listed = match &etcd.membership {
            Answered::Known(listed) => listed,
            Answered::Unknown(why) => return Answered::Unknown(why.clone()),
        };
        if self.wal_preparation().probed.as_ref() == Some(listed) {
            return Answered::Known(());
        }
        let members = self.members().members;
        let written = self.context.network.write_probe(&members, etcd).await;
        if written == Answered::Known(()) {
            self.wal_preparation().probed = Some(listed.clone());
        }
        written
    }

    /// The next preflight decides whether this has helped.
    pub(crate) async fn force_raft_snapshot(&mut self) {
        let (members, network) = (self.members().members, &self.context.network);
        let saved = network.repair(&Repair::RaftSnapshot, &members).await;
        self.wal_preparation().forced_snapshots.count(saved.is_ok());
        if let Err(why) = saved {
            let (apis, etcd) = (&self.context.apis, &self.desired.etcd);
            apis.report(etcd, "Upgrade", warning(true), "RepairFailed", &why)
                .await;
        }
    }
}
