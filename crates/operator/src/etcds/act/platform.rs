//! Implements the upgrade engine's [`Platform`] for Kubernetes pods.
//!
//! A version change writes the pod template, which names the version, before the configuration. The next reconcile can
//! therefore complete an interrupted change.

use std::collections::BTreeMap;

use druid_common::clock::now;
use druid_etcd::observe::Members;
use druid_operator_core::arbiter::Grant;
use druid_operator_core::etcds::snapshot_task;
use druid_operator_core::ops_task::Cluster;
use druid_operator_core::status::operation::Component;
use druid_operator_core::upgrade_summary::summarize;
use druid_upgrade::etcd::cluster::{
    Answer, Answered, ClusterState, DeepReads, Observation, Verifier,
};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_files::MemberFiles;
use druid_upgrade::etcd::version::{Direction, Version};
use druid_upgrade::{Act, Decision, Needs, Record, member_files};
use druid_upgrade_engine::engine::Platform;

use super::children::{self, owner};
use super::disruption::begin_disruption;
use super::images::{image_check, pin_selected_image, unverified_images};
use super::restart::{preparing, restart};
use super::wal_replay::{force_raft_snapshot, wal_preparation, write_probe};
use crate::etcds::cache::UnwrittenRecord;
use crate::etcds::error::ReconcileError;
use crate::etcds::members::write_gap::WriteGap;
use crate::etcds::observe::engine_inputs::{deep_reads, observation, require_complete_observation};
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::etcds::plan::render::rendered;
use crate::etcds::report::outcome::unapproved_message;
use crate::etcds::report::status::write_status;
use crate::relay::MemberClient;

/// The upgrade engine's platform for the duration of one reconcile.
pub(crate) struct PodPlatform<'a, 'b> {
    pub(crate) view: &'a mut EtcdView<'b>,
    pub(crate) grant: &'a Grant,
    pub(crate) progress: &'a mut Progress,
    /// The version whose images are checked.
    pub(crate) target: Version,
}

impl Platform for PodPlatform<'_, '_> {
    type Error = ReconcileError;

    async fn observe(
        &mut self,
        snapshot: &str,
        needs: &Needs,
    ) -> Result<Observation, ReconcileError> {
        let view = &mut *self.view;
        let mut seen = observation(view, snapshot).await?;
        let (members, survey) = (view.members().members, view.observed.survey.clone());
        seen.deep_reads = Box::pin(deep_reads(view, needs, &members, &survey, self.grant)).await;
        if let DeepReads::Preflight(deep) = &mut seen.deep_reads {
            deep.verifier = Box::pin(verifier(view)).await;
            deep.files = Box::pin(inspect_member_files(view)).await;
            Box::pin(super::auth::complete_preflight(view, deep)).await?;
            deep.forced_snapshots = wal_preparation(view).forced_snapshots;
        }
        require_complete_observation(view)?;
        if matches!(seen.deep_reads, DeepReads::Comparing(_)) {
            measure_write_gap(view);
        }
        seen.preparing = preparing(view);
        seen.images = image_check(view, self.target);
        Ok(seen)
    }

    /// Only caches the record. It is persisted before every action, and anything lost earlier is observed again.
    async fn record(&mut self, record: &Record) -> Result<(), ReconcileError> {
        self.view.cache.record = Some(Box::new(UnwrittenRecord {
            base: self.view.stored_record(),
            record: record.clone(),
            revisions: self.view.revisions.clone(),
        }));
        Ok(())
    }

    async fn report(
        &mut self,
        decision: &Decision,
        seen: &Observation,
    ) -> Result<(), ReconcileError> {
        let upgrade = self.view.upgrade_status();
        let shown = summarize(
            decision,
            seen,
            self.view.observed.snapshot_task.as_ref(),
            upgrade,
            now(),
        );
        if let Some(mut shown) = shown {
            if let Some(why) = unverified_images(self.view, self.target) {
                shown.message =
                    format!("{}; the new images are not verified: {why}", shown.message);
            }
            if self.view.cache.logged != shown.message {
                self.view.cache.logged.clone_from(&shown.message);
                tracing::info!(
                    namespace = self.view.key.namespace,
                    name = self.view.key.name,
                    phase = shown.phase.word(),
                    "{}",
                    shown.message
                );
            }
            self.progress.shown = Some(shown);
        }
        Ok(())
    }

    async fn write_probe(&mut self, etcd: &ClusterState) -> Answered<()> {
        Box::pin(write_probe(self.view, etcd)).await
    }

    async fn act(&mut self, act: &Act) -> Result<(), ReconcileError> {
        execute(self.view, act, self.grant, self.progress).await
    }
}

async fn execute(
    view: &mut EtcdView<'_>,
    act: &Act,
    grant: &Grant,
    progress: &mut Progress,
) -> Result<(), ReconcileError> {
    if let Act::SetTemplate(version) = act
        && let Err(why) = pin_selected_image(view, *version)
    {
        progress.refuse(view.key, [why.to_string()]);
        return Ok(());
    }
    let record = view.cache.record.as_ref();
    let is_replacing = record.is_some_and(|it| it.record.current.is_some());
    if matches!(act, Act::SetTemplate(_)) && !view.desired.applies && !is_replacing {
        progress.refuse(view.key, [unapproved_message(view)]);
        return Ok(());
    }
    measure_write_gap(view);
    // The snapshot is a task, which would wait for the grant. Other actions store the grant together with the record.
    if !matches!(act, Act::TakeSnapshot(_) | Act::VerifySnapshot(_)) {
        view.state.current.grants.hold(grant, now());
    }
    write_status(view, progress).await?;
    tracing::info!(
        namespace = view.key.namespace,
        name = view.key.name,
        "{act}"
    );
    let network = &view.context.network;
    match act {
        Act::TakeSnapshot(name) => {
            let task = snapshot_task(&view.spec().identity, name, view.snapshot_timeout());
            view.apis.create_task(&task).await?;
        }
        Act::VerifySnapshot(name) => {
            if let Some(snapshot) = view.observed.snapshot.clone() {
                let sidecar = Cluster::of(&view.desired.etcd).sidecar;
                let client = &view.apis.client;
                let receiver = network.verify(client, sidecar, snapshot, view.snapshot_timeout());
                view.cache.verified = Some((name.clone(), receiver));
            }
        }
        Act::SetTemplate(version) => {
            // With a later version in the template, an eviction would upgrade a member out of turn.
            if *version > view.template.version {
                begin_disruption(view, grant).await?;
            }
            set_template(view, *version, progress).await?;
        }
        Act::StartDowngradeJob(to) => {
            network
                .set_downgrade_job(&view.members().members, Some(*to))
                .await;
        }
        Act::CancelDowngradeJob => {
            network
                .set_downgrade_job(&view.members().members, None)
                .await;
        }
        Act::ForceRaftSnapshot => Box::pin(force_raft_snapshot(view)).await,
        Act::MoveLeader { from, to } => {
            let members = view.members().members;
            move_leader(view, &members, from, to).await;
            let pods: Vec<_> = view.observed.objects.pods.keys().cloned().collect();
            Box::pin(network.refresh_leadership(&view.sidecars(), &pods)).await;
        }
        Act::Restart {
            member,
            incarnation,
        } => {
            let grant = begin_disruption(view, grant).await?;
            Box::pin(restart(view, member, *incarnation, &grant)).await?;
        }
    }
    Ok(())
}

/// Requests a leadership transfer. The next observation shows whether it succeeded.
pub(crate) async fn move_leader(
    view: &EtcdView<'_>,
    members: &Members<MemberClient>,
    from: &MemberName,
    to: &MemberName,
) {
    let client = members.iter().find(|(name, _)| name == from);
    let survey = &view.observed.survey;
    let successor = survey.listed.iter().find(|it| it.name == *to);
    let answered = survey.etcd.members.get(to).and_then(Answer::status);
    if let (Some((_, client)), Some(id)) = (
        client,
        answered.map(|it| it.id).or(successor.map(|it| it.id)),
    ) && let Err(error) = view.context.network.move_leader(client, id).await
    {
        tracing::warn!(%error, "leadership transfer failed");
    }
}

/// Checks whether the pre-upgrade snapshot can be verified. Returns `None` if no snapshot will be taken.
async fn verifier(view: &EtcdView<'_>) -> Option<Answered<Verifier>> {
    if !view.spec().takes_snapshot_first() {
        return None;
    }
    Some(view.context.network.verifier(&view.sidecars()).await)
}

/// Inspects the members' data directories, if this version change depends on their content.
async fn inspect_member_files(view: &EtcdView<'_>) -> BTreeMap<MemberName, Answered<MemberFiles>> {
    if !view
        .current_record()
        .is_ok_and(|it| member_files::are_required(it.from.version, it.to.version))
    {
        return BTreeMap::new();
    }
    let pods: Vec<_> = (0..view.spec().replicas)
        .map(|it| view.spec().pod(it))
        .collect();
    let files = view
        .context
        .network
        .member_files(&view.sidecars(), &pods)
        .await;
    view.spec().members().map(MemberName).zip(files).collect()
}

/// Applies `version` to the StatefulSet and then to the ConfigMap. The StatefulSet determines the version, so the
/// next reconcile completes an interrupted change. In between, each version accepts the other's configuration.
async fn set_template(
    view: &mut EtcdView<'_>,
    version: Version,
    progress: &mut Progress,
) -> Result<(), ReconcileError> {
    let all = match rendered(view, version) {
        Ok(objects) => children::children(&objects)?,
        Err(why) => {
            progress.refuse(view.key, [why.to_string()]);
            return Ok(());
        }
    };
    let apis = view.apis;
    for component in [Component::StatefulSet, Component::ConfigMap] {
        for child in all.iter().filter(|it| it.component == component) {
            let failed = children::sync_one(apis, owner(view), child).await?;
            progress.failures.extend(failed);
        }
    }
    if progress.failures.is_empty() {
        view.template.version = version;
    }
    Ok(())
}

/// Starts measuring the longest write gap of an upgrade, if the rollout limits it. A single-member cluster is
/// exempt, because every restart makes it unavailable.
fn measure_write_gap(view: &mut EtcdView<'_>) {
    let limited = view
        .context
        .rollout
        .as_ref()
        .is_some_and(|it| it.policy.max_write_gap.is_some());
    let is_upgrade = || {
        view.current_record()
            .is_ok_and(|it| it.direction() == Direction::Upgrade)
    };
    if limited
        && view.spec().replicas > 1
        && view.cache.clients.relay.is_none()
        && view.cache.write_gap.is_none()
        && is_upgrade()
    {
        let upgrade = view.upgrade_status();
        let in_progress = upgrade.filter(|it| {
            it.finished_at.is_none()
                && it
                    .record
                    .as_ref()
                    .is_some_and(|it| it.touched || it.snapshot.tries > 0)
        });
        let so_far = in_progress
            .and_then(|it| it.longest_write_gap_milliseconds)
            .unwrap_or_default();
        view.cache.write_gap = Some(WriteGap::start(view.members().members, so_far));
    }
}
