//! The probe write and the forced raft snapshot of [`druid_upgrade::wal_replay`], for an Etcd.

use druid_upgrade::etcd::cluster::{Answered, ClusterState};
use druid_upgrade::member_files::Repair;

use crate::etcds::cache::WalPreparation;
use crate::etcds::observe::view::EtcdView;

pub(crate) fn wal_preparation<'a>(view: &'a mut EtcdView<'_>) -> &'a mut WalPreparation {
    let attempt = view.attempt();
    let cached = &mut view.cache.wal_preparation;
    cached.take_if(|it| it.attempt != attempt);
    cached.get_or_insert_with(|| {
        Box::new(WalPreparation {
            attempt,
            ..WalPreparation::default()
        })
    })
}

/// Writes once for each member list, so an act that is retried for a long time causes no further writes.
pub(crate) async fn write_probe(view: &mut EtcdView<'_>, etcd: &ClusterState) -> Answered<()> {
    let listed = match &etcd.membership {
        Answered::Known(listed) => listed,
        Answered::Unknown(why) => return Answered::Unknown(why.clone()),
    };
    if wal_preparation(view).probed.as_ref() == Some(listed) {
        return Answered::Known(());
    }
    let members = view.members().members;
    let written = view.context.network.write_probe(&members, etcd).await;
    if written == Answered::Known(()) {
        wal_preparation(view).probed = Some(listed.clone());
    }
    written
}

/// The next preflight decides whether this has helped.
pub(crate) async fn force_raft_snapshot(view: &mut EtcdView<'_>) {
    let (members, network) = (view.members().members, &view.context.network);
    let saved = network.repair(&Repair::RaftSnapshot, &members).await;
    wal_preparation(view).forced_snapshots.count(saved.is_ok());
    if let Err(why) = saved {
        view.warn("Upgrade", "RepairFailed", &why).await;
    }
}
