//! Calls to members that restart none of them: leadership transfers, probe writes and repairs.

use druid_api::Etcd;
use druid_etcd::observe::{Members, Survey};
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::member_files::{self, Repair};
use druid_upgrade::refusal::Refusal;

use crate::etcds::Context;
use crate::etcds::cache::WalPreparation;
use crate::etcds::members::network::Network;
use crate::relay::MemberClient;

/// Requests a leadership transfer. The next observation shows whether it succeeded.
pub(crate) async fn move_leader(
    network: &dyn Network,
    survey: &Survey,
    members: &Members<MemberClient>,
    from: &MemberName,
    to: &MemberName,
) {
    let responded = survey.etcd.members.get(to).and_then(Answer::status);
    let listed = survey.listed.iter().find(|member| member.name == *to);
    let successor = responded
        .map(|status| status.id)
        .or(listed.map(|member| member.id));

    if let Some(successor) = successor
        && let Some((_, leader)) = members.iter().find(|(name, _)| name == from)
        && let Err(error) = network.move_leader(leader, successor).await
    {
        tracing::warn!(%error, "leadership transfer failed");
    }
}

/// Makes the probe write of [`druid_upgrade::wal_replay`], once for each member list. An action that is retried for a
/// long time therefore causes no further writes.
pub(crate) async fn write_probe(
    network: &dyn Network,
    members: &Members<MemberClient>,
    etcd: &ClusterState,
    preparation: &mut WalPreparation,
) -> Answered<()> {
    let listed = match &etcd.membership {
        Answered::Known(listed) => listed,
        Answered::Unknown(why) => return Answered::Unknown(why.clone()),
    };
    if preparation.probed.as_ref() == Some(listed) {
        return Answered::Known(());
    }

    let written = network.write_probe(members, etcd).await;
    if written == Answered::Known(()) {
        preparation.probed = Some(listed.clone());
    }
    written
}

/// Repairs what a preflight has found, up to the first failure. Returns the repairs that succeeded.
pub(crate) async fn repair_all(
    context: &Context,
    etcd: &Etcd,
    members: &Members<MemberClient>,
    refusals: &[Refusal],
) -> Vec<Repair> {
    let repairs = member_files::repairs(refusals);
    if repairs.is_empty() {
        let why = "druid cannot repair the problems that block the upgrade";
        context
            .apis
            .warn(etcd, "Upgrade", "RepairFailed", why)
            .await;
    }

    let mut succeeded = Vec::new();
    for repair in repairs {
        context
            .apis
            .notify(etcd, "Upgrade", "Repairing", &repair.to_string())
            .await;
        if !try_repair(context, etcd, members, &repair).await {
            break;
        }
        succeeded.push(repair);
    }
    succeeded
}

/// Returns whether the repair succeeded. A failure is published as an Event.
pub(crate) async fn try_repair(
    context: &Context,
    etcd: &Etcd,
    members: &Members<MemberClient>,
    repair: &Repair,
) -> bool {
    let result = context.network.repair(repair, members).await;
    if let Err(error) = &result {
        context
            .apis
            .warn(etcd, "Upgrade", "RepairFailed", &error.to_string())
            .await;
    }
    result.is_ok()
}
