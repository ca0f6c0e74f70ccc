//! Builds the inputs of [`druid_operator_core::tls::peer_stage`], which enables or disables peer TLS in stages.

use druid_operator_core::etcds::registered_members;
use druid_operator_core::render::peer_urls;
use druid_operator_core::tls::peer_stage::{Peer, PeerStage, changes_tls, next_stage};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

use crate::etcds::observe::view::EtcdView;

/// Returns whether pods of the existing template could not run with the rendered etcd configuration.
pub(crate) fn is_changing_tls(view: &EtcdView<'_>) -> bool {
    view.pod_template()
        .is_some_and(|it| changes_tls(it, &view.desired.spec))
}

/// Returns the stage that follows `current`, or `current` while the members are not ready for that.
pub(crate) fn next_peer_stage(
    view: &EtcdView<'_>,
    current: PeerStage,
    leases: &[Lease],
) -> PeerStage {
    let spec = view.spec();
    let members = registered_members(spec, leases).max(view.observed.objects.replicas());
    let peers: Vec<_> = (0..members)
        .map(|ordinal| {
            let lease = leases
                .iter()
                .find(|lease| lease.name_any() == spec.member(ordinal));
            Peer::of(view.pod(ordinal), lease)
        })
        .collect();
    next_stage(current, PeerStage::of_spec(spec), &peers)
}

/// A change of the member list, to be sent to the leader.
pub(crate) struct PeerUrlUpdate {
    pub(crate) leader: MemberName,
    pub(crate) member: String,
    pub(crate) id: MemberId,
    pub(crate) urls: Vec<String>,
}

/// Returns the voting members whose pods have reached `stage`, but that are listed with the old scheme.
pub(crate) fn peer_url_updates(view: &EtcdView<'_>, stage: PeerStage) -> Vec<PeerUrlUpdate> {
    let survey = &view.observed.survey;
    let mut updates = Vec::new();
    for (ordinal, (member, urls)) in (0..).zip(peer_urls(view.spec())) {
        let is_replaced = view.pod(ordinal).map(PeerStage::of_pod) == Some(stage);
        let voter = survey
            .listed
            .iter()
            .find(|listed| listed.name.0 == member && !listed.learner);

        if let Some((voter, leader)) = voter.zip(survey.etcd.leader())
            && is_replaced
            && survey.listed.len() > 1
            && stage.contradicts(&voter.peer_urls)
        {
            updates.push(PeerUrlUpdate {
                leader: leader.clone(),
                member,
                id: voter.id,
                urls,
            });
        }
    }
    updates
}
