//! Members leave a cluster that is to have fewer: each etcd first, its pod after it, its Lease and maybe its volume
//! last. `druid_core::operator::etcds::scale_in` decides.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{self, Break, Continue};

use druid_core::api::conditions::{Kind, find};
use druid_core::api::{self, MOST_MEMBERS};
use druid_core::etcd::cluster::{Answer, Answered, DeepReads, Listed, Observation};
use druid_core::etcd::member::{MemberId, MemberName};
use druid_core::operator::etcds::scale_in::{ScaleInBlocker, ScaleInInputs, Step, decide};
use druid_core::operator::etcds::{Pace, snapshot_task};
use druid_core::operator::ops_task::at_work;
use druid_core::operator::render::Spec;
use druid_core::operator::status::ScaleIn;
use druid_core::sidecar::lease::Membership;
use druid_core::upgrade::Needs;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::ApiResource;

use super::progress::Progress;
use super::reconcile::{Reconcile, ReconcileError};
use crate::clock::now;
use crate::etcd::observe::Members;
use crate::operator::relay::MemberClient;
use crate::operator::workqueue::Next;

impl Reconcile<'_> {
    /// Lets members leave that are asked for no more. While one is on its way nothing else is done.
    pub(super) async fn scale_in(
        &mut self,
        mut progress: Progress,
    ) -> Result<ControlFlow<Next, Progress>, ReconcileError> {
        let Some(pace) = self.let_one_leave(&mut progress).await? else {
            return Ok(Continue(progress));
        };
        self.report(&progress).await?;
        let wait = pace.after().unwrap_or_default();
        Ok(Break(Next::RequeueAfter(wait.unsigned_abs())))
    }

    /// When to go on with it, if one is on its way.
    async fn let_one_leave(
        &mut self,
        progress: &mut Progress,
    ) -> Result<Option<Pace>, ReconcileError> {
        let begun = self.cache.has_leaving_members
            || scaling(&self.desired.etcd).is_some_and(|it| it != "ScalingOut");
        let newest = self.desired.fewer.as_deref();
        let (members, applies) = newest
            .map_or((self.desired.spec.replicas, self.desired.applies), |it| {
                (it.spec.replicas, it.applies)
            });
        let source = &newest.map_or(&self.desired.spec, |it| &it.spec).source;
        let sleeps = members == 0 && source.kept.is_empty();
        let of_source = members > 0 && !source.dropped.is_empty();
        let asked =
            (newest.is_some() || begun || of_source) && applies && self.desired.spec.has_pods();
        // A StatefulSet that is not there is made first.
        if !asked || sleeps || self.observed.objects.set.is_none() {
            return Ok(None);
        }
        let (step, clients) = match self.departure(members).await {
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
        progress.scales = waits(None);
        match step {
            Step::Done => return self.have_left(members, progress).await,
            Step::Wait(why) => progress.scales = waits(Some(why)),
            Step::TakeSnapshot => {
                let name = self.snapshot_name();
                let task = snapshot_task(&self.desired.spec.identity, &name);
                self.context.apis.create_task(&task).await?;
                progress.scales = waits(Some(ScaleInBlocker::SnapshotTaking(name)));
            }
            // From here on nobody may ask for more again; then it is looked at once more.
            Step::Compare | Step::MoveLeader { .. } | Step::Remove(_)
                if scaling(&self.desired.etcd) != progress.scales.as_ref().map(ScaleIn::reason) =>
            {
                self.write_status(progress).await?;
                return Ok(Some(Pace::Soon));
            }
            Step::Compare => return Ok(Some(Pace::Soon)),
            Step::MoveLeader { from, to } => {
                self.move_leader(&clients, &from, &to).await;
                return Ok(Some(Pace::Soon));
            }
            Step::Remove(member) => return self.remove(&member, &clients).await,
        }
        Ok(None)
    }

    fn snapshot_name(&self) -> String {
        format!(
            "scale-in-{}",
            self.desired.etcd.metadata.generation.unwrap_or_default()
        )
    }

    /// Who stays and who leaves. An Etcd that keeps no member leaves the cluster to those that it has joined.
    fn sides(&self, members: u16) -> (BTreeSet<MemberName>, BTreeSet<MemberName>) {
        let source = &self
            .desired
            .fewer
            .as_deref()
            .map_or(&self.desired.spec, |it| &it.spec)
            .source;
        let own =
            |all: std::ops::Range<u16>| all.map(|it| MemberName(self.desired.spec.member(it)));
        let name = |it: &api::JoinedMember| MemberName(it.name.clone());
        if members == 0 {
            return (
                source.kept.iter().map(name).collect(),
                own(0..MOST_MEMBERS).collect(),
            );
        }
        (
            own(0..members).collect(),
            own(members..MOST_MEMBERS)
                .chain(source.dropped.iter().map(name))
                .collect(),
        )
    }

    /// What comes next, by what is seen now, and the members to do it with: those that stay first.
    async fn departure(
        &mut self,
        members: u16,
    ) -> Result<(Step, Vec<(MemberName, MemberClient)>), ReconcileError> {
        let tasks = self.context.apis.tasks(&self.key.namespace).await?;
        let task = at_work(&self.key.name, &tasks).map(str::to_owned);
        let name = self.snapshot_name();
        let mut seen = self.observation(&name, &Needs::Nothing).await?;
        let mut clients = Box::pin(self.with_source(&mut seen)).await;
        self.name_members(&mut seen);
        let (stay, leave) = self.sides(members);
        clients.sort_by_key(|(name, _)| !stay.contains(name));
        let rolling = self.is_halfway();
        let newest = self.desired.fewer.as_deref().map(|it| &it.spec);
        // In a shared cluster the sidecar that could take it may be the source's.
        let snapshot =
            newest.is_some_and(Spec::takes_snapshot_first) && self.desired.spec.source.is_empty();
        let suspended = newest.unwrap_or(&self.desired.spec).suspended;
        let next = |seen: &Observation| {
            decide(&ScaleInInputs {
                seen,
                stay: &stay,
                leave: &leave,
                suspended,
                task: task.as_deref(),
                rolling,
                snapshot,
            })
        };
        if next(&seen) != Step::Compare {
            return Ok((next(&seen), clients));
        }
        if let Some((until, why)) = &self.cache.incomparable
            && now() < *until
        {
            return Ok((Step::Wait(why.clone()), clients));
        }
        let listed = members_of(&seen);
        let votes = |name: &MemberName| {
            let status = seen.etcd.members.get(name).and_then(Answer::status);
            status.is_some_and(|it| listed.contains(&it.id))
        };
        clients.retain(|(name, _)| votes(name));
        let hashes = self.context.network.hashes(&clients, &seen.etcd).await;
        seen.deep_reads = DeepReads::Data(hashes);
        let step = next(&seen);
        self.cache.incomparable = if let Step::Wait(why) = &step {
            why.pace().after().map(|it| (now() + it, why.clone()))
        } else {
            None
        };
        Ok((step, clients))
    }

    /// A member that has never started has no name, and the address of its pod.
    fn name_members(&self, seen: &mut Observation) {
        let Answered::Known(listed) = &mut seen.etcd.membership else {
            return;
        };
        let peers = self.desired.spec.identity.peer_service();
        let urls = self.observed.survey.listed.iter();
        for member in urls.filter(|it| it.name.0.is_empty()) {
            let is_at = |ordinal: &u16| {
                let host = format!("://{}.{peers}.", self.desired.spec.pod(*ordinal));
                let advertised = self
                    .desired
                    .spec
                    .config
                    .peer_urls
                    .get(&self.desired.spec.member(*ordinal));
                member.peer_urls.iter().any(|it| {
                    it.contains(&host) || advertised.is_some_and(|more| more.urls.contains(it))
                })
            };
            let ordinal = (0..MOST_MEMBERS).find(is_at);
            let line = listed.iter_mut().find(|it| it.id == member.id);
            if let (Some(ordinal), Some(line)) = (ordinal, line) {
                line.name = MemberName(self.desired.spec.member(ordinal));
            }
        }
    }

    /// Removes a member from its cluster, once it is told not to join again.
    async fn remove(
        &self,
        member: &Listed,
        clients: &Members<MemberClient>,
    ) -> Result<Option<Pace>, ReconcileError> {
        let leases = self.member_leases().await?;
        match leases.values().find(|it| it.name_any() == member.name.0) {
            Some(lease) if leaves(lease) => {}
            Some(lease) => self.mark(lease, Membership::Leaves).await?,
            // Somebody has deleted it: it is made first.
            None if self.desired.fewer.is_some()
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
            "it leaves the cluster"
        );
        // Whether it was done is seen in the next reconcile. etcd refuses while members have just found each other.
        let removed = self.context.network.remove(client, member.id).await;
        Ok(Some(match removed {
            Ok(()) => Pace::Soon,
            Err(error) => {
                tracing::warn!(%error, "the member was not removed");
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

    /// Follows what is asked for now, once no member is left that it does not have. Then their pods go, and what
    /// was theirs.
    async fn have_left(
        &mut self,
        members: u16,
        progress: &mut Progress,
    ) -> Result<Option<Pace>, ReconcileError> {
        let leases = self.member_leases().await?;
        let gone = leases.range(members..).map(|(_, it)| it);
        // One that was wanted back for a moment may be about to join.
        let untold: Vec<_> = gone.clone().filter(|it| !leaves(it)).collect();
        if self.desired.fewer.is_some() && !untold.is_empty() {
            for lease in untold {
                self.mark(lease, Membership::Leaves).await?;
            }
            return Ok(Some(Pace::Soon));
        }
        if let Some(newest) = self.desired.fewer.take() {
            // Should the pods go before these Leases do, no member is left to say how many there are.
            for lease in gone.filter(|it| Membership::of(it.annotations()) != Membership::Left) {
                self.mark(lease, Membership::Left).await?;
            }
            let written = std::mem::replace(&mut self.desired, *newest).etcd;
            self.written(written);
            self.observe_again().await?;
            self.template = self.template()?;
            return Ok(None);
        }
        let leaving: Vec<_> = leases.iter().filter(|(_, it)| leaves(it)).collect();
        if leaving.is_empty() {
            progress.scales = None;
        }
        for (ordinal, lease) in leaving {
            if *ordinal < members {
                self.mark(lease, Membership::Stays).await?;
            } else if *ordinal >= self.observed.objects.wanted() {
                self.clear(lease, &self.desired.spec.pod(*ordinal)).await?;
            }
        }
        Ok(None)
    }

    /// The Leases of members, by their numbers.
    async fn member_leases(&self) -> Result<BTreeMap<u16, Lease>, ReconcileError> {
        let mut all = BTreeMap::new();
        for lease in self.context.apis.leases(self.key).await? {
            let name = lease.name_any();
            let ordinal = (0..MOST_MEMBERS).find(|it| self.desired.spec.member(*it) == name);
            all.extend(ordinal.map(|it| (it, lease)));
        }
        Ok(all)
    }

    /// Deletes what was a member's, once its pod is gone.
    async fn clear(&self, lease: &Lease, pod: &str) -> Result<(), ReconcileError> {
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
            // This changes nothing, and fails unless the Lease is as it was seen: else the claim may be a new member's.
            self.mark(lease, Membership::of(lease.annotations()))
                .await?;
            tracing::info!(
                namespace,
                name,
                "the volume of a member that has left is deleted"
            );
            apis.delete(&claim).await?;
        }
        Ok(apis.delete(lease).await?)
    }
}

/// What the condition says of the number of members, as long as that is not what it is to be.
fn scaling(etcd: &api::Etcd) -> Option<&str> {
    let condition = find(etcd.status.as_ref()?, Kind::ScaleOperationComplete)?;
    (condition.status == "False").then_some(condition.reason.as_str())
}

/// Whether a member is told to leave.
pub(super) fn leaves(lease: &Lease) -> bool {
    Membership::of(lease.annotations()) != Membership::Stays
}

fn members_of(seen: &Observation) -> BTreeSet<MemberId> {
    match &seen.etcd.membership {
        Answered::Known(listed) => listed.iter().map(|it| it.id).collect(),
        Answered::Unknown(_) => BTreeSet::new(),
    }
}
