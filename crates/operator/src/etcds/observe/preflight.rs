//! The reads of a preflight that need the sidecars or the Etcd's spec.

use std::collections::BTreeMap;

use druid_etcd::observe::Members;
use druid_operator_core::maintenance::Reports;
use druid_sidecar_core::auth::AuthReport;
use druid_upgrade::auth::changes_password_format;
use druid_upgrade::etcd::cluster::{Answered, PreflightReads, Switch};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_files::MemberFiles;
use druid_upgrade::member_files;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

use super::view::EtcdView;
use crate::etcds::Context;
use crate::relay::MemberClient;
use crate::request::ApiError;

/// Adds the corrupt members. Also adds whether the snapshot can be verified, the members' files and etcd's users, as far
/// as the version change depends on them.
pub(crate) async fn complete_preflight(
    context: &Context,
    view: &EtcdView<'_>,
    members: &Members<MemberClient>,
    reads: &mut PreflightReads,
) -> Result<(), ApiError> {
    let leases = context.apis.leases(view.key).await?;
    reads.corruption = Reports::of(view.spec(), &leases).corruption(view.spec());

    reads.verifier = if view.spec().takes_snapshot_first() {
        Some(
            context
                .network
                .verifier(&view.sidecars(&context.apis.client))
                .await,
        )
    } else {
        None
    };

    let Ok(record) = view.current_record() else {
        return Ok(());
    };
    if member_files::are_required(record.from.version, record.to.version) {
        reads.files = inspect_member_files(context, view).await;
    }

    if changes_password_format(record.from.version, record.to.version) {
        // The leader's sidecar could set passwords and enable authentication at any moment after the preflight.
        if view
            .spec()
            .auth
            .as_ref()
            .is_some_and(|auth| auth.is_enabled)
        {
            reads.auth = Answered::Known(Switch::On);
        } else if reads.auth == Answered::Known(Switch::On) {
            reads.has_passwords = Some(has_passwords(context, members).await);
        }
        reads.has_users = Some(has_users(context, view, members, &leases).await);
    }
    Ok(())
}

async fn inspect_member_files(
    context: &Context,
    view: &EtcdView<'_>,
) -> BTreeMap<MemberName, Answered<MemberFiles>> {
    let spec = view.spec();
    let pods: Vec<_> = (0..spec.replicas)
        .map(|ordinal| spec.pod(ordinal))
        .collect();

    let sidecars = view.sidecars(&context.apis.client);
    let files = context.network.member_files(&sidecars, &pods).await;
    spec.members().map(MemberName).zip(files).collect()
}

async fn has_passwords(context: &Context, members: &Members<MemberClient>) -> Answered<bool> {
    match members.iter().find(|(_, member)| member.relay.is_none()) {
        Some((_, member)) => context.network.has_passwords(member).await,
        None => Answered::Unknown("the operator reaches no member directly".to_owned()),
    }
}

/// Behind the relay, the sidecars' reports stand in for a call, because an older sidecar would fail it and block a rollback.
async fn has_users(
    context: &Context,
    view: &EtcdView<'_>,
    members: &Members<MemberClient>,
    leases: &[Lease],
) -> Answered<bool> {
    if let Some((_, member)) = members.first()
        && member.relay.is_none()
    {
        return context.network.has_users(member).await;
    }

    let has_users = leases
        .iter()
        .filter(|lease| view.spec().members().any(|name| name == lease.name_any()))
        .filter_map(|lease| AuthReport::from_annotations(lease.annotations()))
        .any(|report| report.has_users);
    Answered::Known(has_users)
}
