//! The scale-in step of a reconcile. A member is first removed from etcd. Then its pod is deleted, then its PVC if the
//! retention policy says so, and finally its Lease. [`druid_core::operator::etcds::scale_in`] decides.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{self, Break, Continue};

use druid_common::clock::now;
use druid_core::api::{self, MAX_MEMBERS};
use druid_core::etcd::cluster::{Answer, Answered, Listed, Observation};
use druid_core::etcd::member::{MemberId, MemberName};
use druid_core::operator::arbiter::{Activity, Claim, Grant};
use druid_core::operator::etcds::scale_in::{
    RequiredHealth, ScaleInBlocker, ScaleInInputs, Step, decide,
};
use druid_core::operator::etcds::{Pace, Placement, ready, snapshot_task};
use druid_core::operator::render::Spec;
use druid_core::operator::status::{ScaleIn, is_scale_out_reason};
use druid_core::sidecar::lease::Membership;
use druid_core::sidecar::recovery::{Instruction, Order};
use druid_core::upgrade::Needs;
use druid_etcd::observe::{Members, Survey};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::ApiResource;

use crate::etcds::plan::scale_out::scaling_reason;
use crate::etcds::plan::verdicts::task_claims;
use crate::etcds::progress::Progress;
use crate::etcds::reconcile::{Reconcile, ReconcileError};
use crate::etcds::state::StoredGrant;
use crate::relay::MemberClient;
use crate::workqueue::Next;

impl Reconcile<'_> {
    /// Advances a scale-in. Ends the reconcile early while a member is being removed.
    pub(crate) async fn scale_in(
        &mut self,
        mut progress: Progress,
    ) -> Result<ControlFlow<Next, Progress>, ReconcileError> {
        let Some(pace) = self.advance_scale_in(&mut progress).await? else {
            return Ok(Continue(progress));
        };
        self.settle_grants(&progress);
        self.report(&progress).await?;
        let wait = pace.after().unwrap_or_default();
        Ok(Break(Next::RequeueAfter(wait.unsigned_abs())))
    }

    /// Takes one step. Returns when to continue, or `None` if the rest of the reconcile may run.
    async fn advance_scale_in(
        &mut self,
        progress: &mut Progress,
    ) -> Result<Option<Pace>, ReconcileError> {
        let has_started = self.cache.has_leaving_members
            || scaling_reason(&self.desired.etcd).is_some_and(|it| !is_scale_out_reason(it));
        let newest = self.desired.after_scale_in.as_deref();
        let (members, applies) = newest
            .map_or((self.desired.spec.replicas, self.desired.applies), |it| {
                (it.spec.replicas, it.applies)
            });
        let source = &newest.map_or(&self.desired.spec, |it| &it.spec).source;
        let hibernates = members == 0 && source.kept.is_empty();
        let of_source = members > 0 && !source.dropped.is_empty();
        let is_requested = (newest.is_some() || has_started || of_source)
            && applies
            && self.desired.spec.has_pods();
        // A missing StatefulSet must be recreated first.
        if !is_requested || hibernates || self.observed.objects.set.is_none() {
            return Ok(None);
        }
        let verdict = self.request_scale_in(members, progress).await?;
        let (step, clients) = match self.decide_scale_in(members, verdict.as_ref().err()).await {
            Err(error @ ReconcileError::Unobserved(_)) => {
                let unknown = ScaleInBlocker::MembersUnknown(error.to_string());
                (Step::Wait(unknown), Vec::new())
            }
            result => result?,
        };
        let waits = |waits| {
            Some(ScaleIn {
                members,
                of_source,
                waits,
            })
        };
        progress.scale_in = waits(None);
        match step {
            Step::Done => return self.finish_scale_in(members, progress).await,
            Step::Wait(why) => progress.scale_in = waits(Some(why)),
            Step::TakeSnapshot => {
                let name = self.snapshot_name();
                let task =
                    snapshot_task(&self.desired.spec.identity, &name, self.snapshot_timeout());
                self.context.apis.create_task(&task).await?;
                progress.scale_in = waits(Some(ScaleInBlocker::SnapshotTaking(name)));
            }
            // Write the condition first, which makes the API server reject a scale-out. Then decide again.
            Step::Compare | Step::MoveLeader { .. } | Step::Remove(_)
                if scaling_reason(&self.desired.etcd)
                    != progress.scale_in.as_ref().map(ScaleIn::reason) =>
            {
                self.write_status(progress).await?;
                return Ok(Some(Pace::Soon));
            }
            Step::Compare | Step::MoveLeader { .. } | Step::Remove(_) => {
                if let Ok(grant) = &verdict {
                    return self.disrupt(step, &clients, grant).await;
                }
            }
        }
        Ok(None)
    }

    async fn disrupt(
        &mut self,
        step: Step,
        clients: &Members<MemberClient>,
        grant: &Grant,
    ) -> Result<Option<Pace>, ReconcileError> {
        let grant = self.store_grant(grant).await?;
        match step {
            Step::Remove(member) => return self.remove(&member, clients, &grant).await,
            Step::MoveLeader { from, to } => self.move_leader(clients, &from, &to).await,
            Step::Done | Step::Wait(_) | Step::TakeSnapshot | Step::Compare => {}
        }
        Ok(Some(Pace::Soon))
    }

    fn snapshot_name(&self) -> String {
        format!(
            "scale-in-{}",
            self.desired.etcd.metadata.generation.unwrap_or_default()
        )
    }

    /// Returns the members that stay and the members that leave. An Etcd that scales to 0 leaves the cluster to the
    /// source's members.
    fn partition_members(&self, members: u16) -> (BTreeSet<MemberName>, BTreeSet<MemberName>) {
        let source = &self
            .desired
            .after_scale_in
            .as_deref()
            .map_or(&self.desired.spec, |it| &it.spec)
            .source;
        let own =
            |all: std::ops::Range<u16>| all.map(|it| MemberName(self.desired.spec.member(it)));
        let name = |it: &api::JoinedMember| MemberName(it.name.clone());
        if members == 0 {
            return (
                source.kept.iter().map(name).collect(),
                own(0..MAX_MEMBERS).collect(),
            );
        }
        (
            own(0..members).collect(),
            own(members..MAX_MEMBERS)
                .chain(source.dropped.iter().map(name))
                .collect(),
        )
    }

    /// Observes the cluster and decides the next step. Also returns the clients, with the remaining members first.
    async fn decide_scale_in(
        &mut self,
        members: u16,
        blocker: Option<&Claim>,
    ) -> Result<(Step, Vec<(MemberName, MemberClient)>), ReconcileError> {
        let name = self.snapshot_name();
        let mut seen = self.observation(&name, &Needs::Nothing).await?;
        let mut clients = Box::pin(self.with_source(&mut seen)).await;
        self.name_unstarted_members(&mut seen);
        let (stay, leave) = self.partition_members(members);
        clients.sort_by_key(|(name, _)| (!stay.contains(name), seen.problem(name).is_some()));
        let newest = self.desired.after_scale_in.as_deref().map(|it| &it.spec);
        // In a shared cluster the leader's sidecar, which takes snapshots, may belong to the source.
        let snapshot =
            newest.is_some_and(Spec::takes_snapshot_first) && self.desired.spec.source.is_empty();
        let suspended = newest.unwrap_or(&self.desired.spec).suspended;
        let ends_move =
            members == 0 || newest.is_none() && !self.desired.spec.source.dropped.is_empty();
        let healthy = if ends_move {
            RequiredHealth::Majority
        } else {
            let placement = Placement {
                spec: &self.desired.spec,
                pods: &self.observed.objects.pods,
                leases: &self.context.apis.leases(self.key).await?,
            };
            placement.required_health(members)
        };
        let next = |seen: &Observation| {
            decide(&ScaleInInputs {
                seen,
                stay: &stay,
                leave: &leave,
                suspended,
                blocker,
                snapshot,
                healthy,
            })
        };
        if next(&seen) != Step::Compare {
            return Ok((next(&seen), clients));
        }
        let listed = member_ids(&seen);
        let is_listed = |name: &MemberName| {
            let status = seen.etcd.members.get(name).and_then(Answer::status);
            status.is_some_and(|it| listed.contains(&it.id))
        };
        clients.retain(|(name, _)| is_listed(name));
        let survey = Survey {
            etcd: seen.etcd.clone(),
            listed: Vec::new(),
        };
        seen.deep_reads = Box::pin(self.deep_reads(&Needs::Data, &clients, &survey)).await;
        Ok((next(&seen), clients))
    }

    async fn request_scale_in(
        &self,
        members: u16,
        progress: &mut Progress,
    ) -> Result<Result<Grant, Claim>, ReconcileError> {
        let (spec, pods) = (&self.desired.spec, &self.observed.objects.pods);
        let leases: Vec<_> = self.member_leases().await?.into_values().collect();
        let running = |activity, task| Claim {
            task,
            is_running: true,
            ..Claim::request(activity, now())
        };
        let mut claims = task_claims(&self.context.apis, self.key).await?;
        if self.is_update_unfinished() {
            claims.push(running(Activity::StoppedUpdate, None));
        }
        // A recovery of a source in another namespace shows only in the Leases. The order to join does not count,
        // because a lost member keeps it after the recovery.
        if !spec.source.is_empty() {
            let mut instructions = leases
                .iter()
                .filter_map(|it| Instruction::in_annotations(Some(it.annotations())).ok()?);
            let recovery = instructions.find(|it| it.order != Order::Join);
            claims.extend(
                recovery
                    .map(|it| running(Activity::Recovery, Some(format!("with UID {}", it.task)))),
            );
        }
        // Between two versions, a surplus member may be the one that keeps the cluster version low.
        let is_mixed = self.is_update_unfinished()
            && self.current_record().map_or(true, |it| {
                it.mixed.is_some() || it.from.version != it.to.version
            });
        let placement = Placement {
            spec,
            pods,
            leases: &leases,
        };
        let is_urgent = (members..spec.replicas).any(|it| {
            if is_mixed {
                !placement.has_run(it)
            } else {
                !pods.get(&spec.pod(it)).is_some_and(ready)
            }
        });
        Ok(progress.verdicts.request(
            Activity::ScaleIn,
            is_urgent,
            &self.state.current.grants,
            claims,
        ))
    }

    /// Identifies members by their peer URLs if they have never started, because etcd lists those without a name.
    fn name_unstarted_members(&self, seen: &mut Observation) {
        let Answered::Known(listed) = &mut seen.etcd.membership else {
            return;
        };
        for member in self
            .observed
            .survey
            .listed
            .iter()
            .filter(|it| it.name.0.is_empty())
        {
            let line = listed.iter_mut().find(|it| it.id == member.id);
            if let (Some(name), Some(line)) = (self.member_at(&member.peer_urls), line) {
                line.name = MemberName(name);
            }
        }
    }

    /// Returns the member of this Etcd or of its source that has one of these peer URLs.
    fn member_at(&self, urls: &[String]) -> Option<String> {
        let spec = &self.desired.spec;
        let own = (0..MAX_MEMBERS)
            .find(|it| spec.has_peer_url(*it, urls))
            .map(|it| spec.member(it));
        let of_source = spec
            .source
            .members()
            .find(|it| it.peer_urls.iter().any(|url| urls.contains(url)));
        of_source.map(|it| it.name.clone()).or(own)
    }

    /// Removes a member from etcd, after marking its Lease so that its sidecar does not rejoin.
    async fn remove(
        &self,
        member: &Listed,
        clients: &Members<MemberClient>,
        grant: &StoredGrant,
    ) -> Result<Option<Pace>, ReconcileError> {
        let leases = self.member_leases().await?;
        match leases.values().find(|it| it.name_any() == member.name.0) {
            Some(lease) if is_leaving(lease) => {}
            Some(lease) => self.mark(lease, Membership::Leaves).await?,
            // The Lease was deleted. The sync must recreate it before it can be marked.
            None if self.desired.after_scale_in.is_some()
                && self.desired.spec.members().any(|it| it == member.name.0) =>
            {
                return Ok(None);
            }
            None => {}
        }
        let Some((through, client)) = clients.first() else {
            return Ok(Some(Pace::Often));
        };
        tracing::info!(
            namespace = self.key.namespace,
            name = self.key.name,
            member = member.name.0,
            id = %member.id,
            %through,
            "removing member"
        );
        // The next reconcile observes the result. etcd rejects a removal shortly after members have connected.
        let removed = self.context.network.remove(client, member.id, grant).await;
        Ok(Some(match removed {
            Ok(()) => Pace::Soon,
            Err(error) => {
                tracing::warn!(%error, "member removal failed");
                Pace::Often
            }
        }))
    }

    async fn mark(&self, lease: &Lease, membership: Membership) -> Result<(), ReconcileError> {
        let patch = membership.patch(lease.metadata.resource_version.as_deref());
        let (kind, name) = (ApiResource::erase::<Lease>(&()), lease.name_any());
        let apis = &self.context.apis;
        Ok(apis
            .change(&self.key.namespace, &kind, &name, &patch)
            .await?)
    }

    /// Finishes a scale-in after all surplus members have left etcd. Switches to the new spec, which deletes their
    /// pods, and cleans up after those pods in later reconciles.
    async fn finish_scale_in(
        &mut self,
        members: u16,
        progress: &mut Progress,
    ) -> Result<Option<Pace>, ReconcileError> {
        progress.has_removed_members = self.desired.after_scale_in.is_none();
        let leases = self.member_leases().await?;
        let gone = leases.range(members..).map(|(_, it)| it);
        // If the scale-in was briefly reverted, a member with an unmarked Lease may be about to rejoin.
        let unmarked: Vec<_> = gone.clone().filter(|it| !is_leaving(it)).collect();
        if self.desired.after_scale_in.is_some() && !unmarked.is_empty() {
            for lease in unmarked {
                self.mark(lease, Membership::Leaves).await?;
            }
            return Ok(Some(Pace::Soon));
        }
        if let Some(newest) = self.desired.after_scale_in.take() {
            // A cluster without pods is counted by its Leases, so they must record the removal before the pods are
            // deleted.
            for lease in gone.filter(|it| Membership::of(it.annotations()) != Membership::Left) {
                self.mark(lease, Membership::Left).await?;
            }
            let written = std::mem::replace(&mut self.desired, *newest).etcd;
            self.refresh_etcd(written);
            self.observe_again().await?;
            self.template = self.template()?;
            return Ok(None);
        }
        let leaving: Vec<_> = leases.iter().filter(|(_, it)| is_leaving(it)).collect();
        if leaving.is_empty() {
            progress.scale_in = None;
        }
        for (ordinal, lease) in leaving {
            if *ordinal < members {
                self.mark(lease, Membership::Stays).await?;
            } else if *ordinal >= self.observed.objects.replicas() {
                self.clean_up_member(lease, &self.desired.spec.pod(*ordinal))
                    .await?;
            }
        }
        Ok(None)
    }

    /// Returns the member Leases by ordinal.
    async fn member_leases(&self) -> Result<BTreeMap<u16, Lease>, ReconcileError> {
        let mut all = BTreeMap::new();
        for lease in self.context.apis.leases(self.key).await? {
            let name = lease.name_any();
            let ordinal = (0..MAX_MEMBERS).find(|it| self.desired.spec.member(*it) == name);
            all.extend(ordinal.map(|it| (it, lease)));
        }
        Ok(all)
    }

    /// Deletes a removed member's Lease, and its PVC if the retention policy says so, once its pod is gone.
    async fn clean_up_member(&self, lease: &Lease, pod: &str) -> Result<(), ReconcileError> {
        if self.observed.objects.pods.contains_key(pod) {
            return Ok(());
        }
        let (apis, namespace) = (&self.context.apis, &self.key.namespace);
        if let Some(name) = self
            .observed
            .objects
            .claim_of(pod)
            .filter(|_| self.desired.spec.deletes_volumes)
            && let Some(claim) = apis.claim(namespace, &name).await?
        {
            // This no-op patch fails if the Lease has changed, in which case the PVC may belong to a new member.
            self.mark(lease, Membership::of(lease.annotations()))
                .await?;
            tracing::info!(namespace, name, "deleting the PVC of a removed member");
            apis.delete(&claim).await?;
        }
        Ok(apis.delete(lease).await?)
    }
}

/// Returns whether a Lease marks its member as leaving or removed.
pub(crate) fn is_leaving(lease: &Lease) -> bool {
    Membership::of(lease.annotations()) != Membership::Stays
}

fn member_ids(seen: &Observation) -> BTreeSet<MemberId> {
    match &seen.etcd.membership {
        Answered::Known(listed) => listed.iter().map(|it| it.id).collect(),
        Answered::Unknown(_) => BTreeSet::new(),
    }
}
