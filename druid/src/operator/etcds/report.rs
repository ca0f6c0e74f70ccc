//! What is written into the status of an Etcd, and told of it.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use druid_core::api::{EtcdStatus, names};
use druid_core::backup::snapshotter::Schedule;
use druid_core::certificate;
use druid_core::etcd::cluster::Answered;
use druid_core::etcd::member::MemberName;
use druid_core::operator::etcds::{Process, StatusWrite, note, process, ready};
use druid_core::operator::render::SpecError;
use druid_core::operator::rollout::record_history;
use druid_core::operator::status::metrics::EtcdSeries;
use druid_core::operator::status::operation::{Operation, OperationKind, Outcome};
use druid_core::operator::status::{
    Backup, BackupPlan, Lookup, MemberLease, Pod, SnapshotLease, StatefulSet, StatusInputs,
    next_change, not_started, status,
};
use druid_core::sidecar::lease::START;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

use super::cluster_objects;
use super::invalid_spec::{failures, forbidden, run_id};
use super::progress::{Progress, WaitingFor};
use super::reconcile::{Reconcile, ReconcileError};
use super::scale_in::leaves;
use crate::backup::schedule::CronSchedule;
use crate::clock::now;

/// The sidecar's own `--etcd-snapshot-timeout`.
const SNAPSHOT: SignedDuration = SignedDuration::from_mins(15);

/// What came of a report, and for how long it holds.
#[derive(Clone, Copy)]
pub(super) struct Reported {
    pub(super) writing: StatusWrite,
    /// When time alone changes the status.
    pub(super) until: Option<Timestamp>,
    /// The same if members go on renewing their Leases.
    pub(super) idle_until: Option<Timestamp>,
}

impl Reconcile<'_> {
    /// Writes what there is to write, if it is time to.
    pub(super) async fn report(&mut self, progress: &Progress) -> Result<Reported, ReconcileError> {
        let leases = self.context.apis.leases(self.key).await?;
        self.cache.has_leaving_members = leases.iter().any(leaves);
        let inputs = self.status_inputs(&leases, progress);
        drop(leases);
        let (status, until) = self.status(&inputs, progress)?;
        let shown_until = progress.shown.as_ref().and_then(|it| it.next_change);
        let at = now();
        // Nothing tells of a certificate that was renewed.
        let first_expiry = progress.expiries.iter().flat_map(|it| it.values()).min();
        let renewed = first_expiry.map(|it| certificate::recheck_at(*it, at));
        let first =
            |until: Option<Timestamp>| until.into_iter().chain(shown_until).chain(renewed).min();
        let (until, idle_until) = (first(until), first(next_change_if_renewed(inputs)));
        let members = if self.desired.spec.runtime_components {
            self.desired.spec.replicas
        } else {
            0
        };
        let series = EtcdSeries::new(&status, members);
        self.context
            .metrics
            .set_etcd(self.key, series, progress.expiries.clone());
        let since = *self.cache.unwritten.get_or_insert(at);
        let rolling = progress.step.is_some();
        let writing = StatusWrite::of(
            self.desired.etcd.status.as_ref(),
            &status,
            rolling,
            since,
            at,
        );
        let writing = match writing {
            StatusWrite::Nothing if !self.is_written(&status) => StatusWrite::Now,
            StatusWrite::Nothing | StatusWrite::Now | StatusWrite::At(_) => writing,
        };
        match writing {
            StatusWrite::Nothing => self.cache.unwritten = None,
            StatusWrite::Now => Box::pin(self.put(&status, progress)).await?,
            StatusWrite::At(_) => {}
        }
        Ok(Reported {
            writing,
            until,
            idle_until,
        })
    }

    /// Writes everything now: what follows must not be done before it is known.
    pub(super) async fn write_status(&mut self, progress: &Progress) -> Result<(), ReconcileError> {
        let inputs = self.status_inputs(&self.context.apis.leases(self.key).await?, progress);
        let (status, _) = self.status(&inputs, progress)?;
        if !self.is_written(&status) {
            Box::pin(self.put(&status, progress)).await?;
        }
        Ok(())
    }

    /// Whether the state ConfigMap and the status already hold this status, as far as the CRD allows.
    fn is_written(&self, status: &EtcdStatus) -> bool {
        let etcd = &self.desired.etcd;
        etcd.status.as_ref() == Some(status)
            && self.state.is_stored(etcd, status)
            && (self.state.is_mirrored(status) || self.context.status_is_pruned())
    }

    async fn put(
        &mut self,
        status: &EtcdStatus,
        progress: &Progress,
    ) -> Result<(), ReconcileError> {
        let before = self.desired.etcd.status.as_ref();
        let kept_back = before.and_then(not_started).map(str::to_owned);
        let before = before.and_then(|it| it.upgrade.clone());
        let observed = |it: Option<&EtcdStatus>| it.and_then(|it| it.observed_generation);
        let is_new = observed(self.desired.etcd.status.as_ref()) != observed(Some(status));
        let (apis, identity) = (&self.context.apis, &self.desired.spec.identity);
        let written = self.state.write(apis, identity, &self.desired.etcd, status);
        let written = written.await?;
        self.written(written);
        if status.observed_spec.is_some() || status.upgrade.is_some() {
            let is_pruned = !self.state.is_mirrored(status);
            let flag = &self.context.status_is_pruned;
            flag.store(is_pruned, Ordering::Relaxed);
        }
        self.cache.unwritten = None;
        // The record that was written is what is gone on from.
        let stored = self.stored();
        if let Some(unwritten) = &mut self.cache.record {
            unwritten.base = stored;
            unwritten.revisions.clone_from(&self.revisions);
        }
        let event = progress
            .shown
            .as_ref()
            .and_then(|it| it.event(before.as_ref()));
        if let Some(event) = event {
            self.context
                .apis
                .publish_event(&self.desired.etcd, &event)
                .await;
        }
        if let Some(why) = not_started(status).filter(|it| kept_back.as_deref() != Some(it)) {
            let (apis, kind) = (&self.context.apis, super::warning(true));
            apis.report(&self.desired.etcd, "Start", kind, "MemberNotStarted", why)
                .await;
        }
        // Once of each spec: what is hardly meant.
        for notice in self.desired.spec.notices.iter().filter(|_| is_new) {
            let event = druid_core::upgrade::Event {
                warning: true,
                reason: "SpecHardlyMeant".to_owned(),
                message: notice.to_string(),
            };
            self.context
                .apis
                .publish_event(&self.desired.etcd, &event)
                .await;
        }
        Ok(())
    }

    /// The status of now, and until when it holds.
    fn status(
        &self,
        inputs: &StatusInputs,
        progress: &Progress,
    ) -> Result<(EtcdStatus, Option<Timestamp>), ReconcileError> {
        let at = now();
        let computed = status(inputs, at);
        let mut after = computed.status;
        if let Some(shown) = &progress.shown {
            shown.apply(&mut after, at);
        }
        let operation = Operation {
            kind: OperationKind::Reconcile,
            outcome: self.outcome(progress),
        };
        operation.apply(&mut after, &run_id(&self.desired.etcd), at);
        if progress.followed {
            note(
                &mut after,
                &self.desired.etcd.spec,
                self.desired.etcd.metadata.generation,
            )?;
        }
        let revisions = self.revisions.written();
        if !revisions.is_empty() {
            after.upgrade.get_or_insert_default().revisions = Some(revisions);
        }
        if let Some(upgrade) = &mut after.upgrade {
            upgrade.pending_version = self.pending_version().map(|it| it.to_string());
            let rollout = self.context.rollout.as_ref();
            upgrade.awaited_waves = rollout
                .filter(|_| upgrade.pending_version.is_some() || inputs.version_change_pending)
                .and_then(|it| it.awaited_waves(&self.desired.etcd));
            if let Some(gap) = &self.cache.write_gap {
                upgrade.longest_write_gap_milliseconds = Some(gap.milliseconds());
            }
        }
        record_history(&inputs.previous, &mut after, at);
        Ok((after, computed.next_change))
    }

    /// What of the spec cannot be.
    pub(super) fn impossible<'a>(
        &'a self,
        progress: &'a Progress,
    ) -> impl Iterator<Item = &'a SpecError> {
        self.desired.problems.iter().chain(&progress.impossible)
    }

    /// How it is going.
    pub(super) fn outcome(&self, progress: &Progress) -> Outcome {
        let denied = self.context.permissions.missing(&self.key.namespace);
        let denied = denied
            .into_iter()
            .map(forbidden)
            .chain(progress.conflict.clone());
        let mut impossible = failures(self.impossible(progress)).chain(denied).peekable();
        let going = match &progress.waiting_for {
            Some(WaitingFor::Turn(why) | WaitingFor::Others(why))
                if progress.failures.is_empty() =>
            {
                Outcome::Waiting(why.clone())
            }
            Some(_) | None => {
                let failures = progress.failures.clone();
                Outcome::reconciled(failures, progress.shown.as_ref(), self.behind(progress))
            }
        };
        let approved = self.desired.spec.suspended || self.desired.newest && self.desired.applies;
        match going {
            Outcome::Failed(mut all) => {
                all.extend(impossible);
                Outcome::Failed(all)
            }
            Outcome::Processing(_)
            | Outcome::Succeeded
            | Outcome::Approved(_)
            | Outcome::Waiting(_)
                if impossible.peek().is_some() =>
            {
                Outcome::Failed(impossible.collect())
            }
            Outcome::Succeeded if !approved => Outcome::Approved(self.unapproved()),
            Outcome::Succeeded => self.withheld_version().map_or(going, Outcome::Approved),
            Outcome::Processing(_) | Outcome::Approved(_) | Outcome::Waiting(_) => going,
        }
    }

    /// Why the members do not get the etcd version that the operator's configuration specifies, and the remedy.
    fn withheld_version(&self) -> Option<String> {
        if let Some(version) = self.pending_version().filter(|_| self.state.is_pruned()) {
            return Some(format!(
                "the rollout of etcd {version} needs druid's CRDs: install them, or remove `rollout` from the \
                 operator's configuration"
            ));
        }
        let version = self.unapproved_version()?;
        let (name, value) = (names::OPERATION, names::OPERATION_RECONCILE);
        Some(format!(
            "the change to etcd {version} waits for the annotation {name}={value}"
        ))
    }

    /// What nobody has approved, and how that is done.
    pub(super) fn unapproved(&self) -> String {
        let generation = self.desired.etcd.metadata.generation.unwrap_or_default();
        let (name, value) = (names::OPERATION, names::OPERATION_RECONCILE);
        format!(
            "generation {generation} of its spec is not approved: annotate it with {name}={value}"
        )
    }

    /// What pods are not yet as they are wanted.
    fn behind(&self, progress: &Progress) -> Option<String> {
        if let Some(scales) = &progress.scales {
            return Some(scales.to_string());
        }
        if let Some(deferred) = progress.deferred_scale_out {
            return Some(deferred.to_string());
        }
        if let Some(what) = &progress.image_check {
            return Some(what.clone());
        }
        let wanted = usize::from(self.desired.spec.replicas);
        if !self.desired.spec.has_pods() || wanted == 0 {
            return None;
        }
        let ready = self
            .observed
            .objects
            .pods
            .values()
            .filter(|it| ready(it))
            .count();
        if ready < wanted {
            return Some(format!("{ready} of {wanted} members are ready"));
        }
        // Whether members have to go is known once the StatefulSet's controller has seen the template.
        if self.observed.objects.newest().is_none() {
            return Some("the template of its pods has just changed".to_owned());
        }
        let old = self.templates_of_pods().filter(|it| *it != self.template);
        let old = if self.desired.spec.suspended {
            0
        } else {
            old.count()
        };
        (old > 0).then(|| format!("{old} of {wanted} members are not yet as the spec asks for"))
    }

    /// The number of members, without those that have left already.
    fn present(&self) -> u16 {
        let all = self.desired.spec.replicas;
        let membership = &self.observed.survey.etcd.membership;
        let (Some(newest), Answered::Known(listed)) = (&self.desired.fewer, membership) else {
            return all;
        };
        let stays = newest.spec.replicas;
        let is_listed = |it: &u16| {
            listed
                .iter()
                .any(|at| at.name.0 == self.desired.spec.member(*it))
        };
        (stays..all)
            .rev()
            .find(is_listed)
            .map_or(stays, |it| it + 1)
    }

    fn status_inputs(&self, leases: &[Lease], progress: &Progress) -> StatusInputs {
        let (spec, replicas) = (&self.desired.spec, self.present());
        let find = |name: &str| leases.iter().find(|it| it.name_any() == name);
        let members = (0..replicas).filter_map(|ordinal| {
            let name = spec.member(ordinal);
            let lease = find(&name)?;
            let start = lease.annotations().get(START).cloned();
            let lease = lease.spec.clone().unwrap_or_default();
            let known = MemberLease {
                start,
                holder: lease.holder_identity,
                renewed: lease.renew_time.map(|it| it.0),
            };
            Some((MemberName(name), known))
        });
        let snapshot = |name: String| {
            let lease = find(&name)?;
            let renewed = lease.spec.as_ref().and_then(|it| it.renew_time.as_ref());
            Some(SnapshotLease {
                created: lease.creation_timestamp()?.0,
                renewed: renewed.map(|it| it.0),
            })
        };
        let sidecar = spec.pods.as_ref().ok().map(|it| &it.sidecar);
        let duration = |it: druid_core::duration::GoDuration| {
            SignedDuration::try_from(it.0).unwrap_or(SignedDuration::MAX)
        };
        let schedule = sidecar.and_then(|it| it.full_snapshot_schedule.as_deref());
        let schedule = schedule.and_then(|it| CronSchedule::parse(it, now()).ok());
        let plan = BackupPlan {
            delta_period: sidecar
                .and_then(|it| it.delta_snapshot_period)
                .map(duration),
            schedule: schedule.as_ref().map(|it| it as &dyn Schedule),
            timeout: sidecar
                .and_then(|it| it.snapshot_timeout)
                .map_or(SNAPSHOT, duration),
        };
        let store = spec.pods.as_ref().ok().and_then(|it| it.store.as_ref());
        let backup = store.map(|_| {
            let full = snapshot(spec.identity.full_snapshot_lease());
            Backup::new(&plan, full, snapshot(spec.identity.delta_snapshot_lease()))
        });
        // A Lease outlives its pod by a minute. Leases alone count only for members that run where we do not ask.
        let objects = &self.observed.objects;
        let is_surveyed = !objects.pods.is_empty() || spec.has_pods() && !objects.has_orphans;
        StatusInputs {
            namespace: self.key.namespace.clone(),
            name: self.key.name.clone(),
            generation: self.desired.etcd.metadata.generation.unwrap_or_default(),
            replicas,
            scale_in: progress.scales.clone(),
            member_prefix: spec.member_prefix.clone(),
            addresses: spec.addresses.clone(),
            source: spec.source.kept.clone(),
            held: self.held(progress),
            version_change_pending: self.is_changing_version(),
            runtime_components: spec.runtime_components,
            backup,
            leases: members.collect(),
            stateful_set: self.stateful_set_inputs(),
            pods: self.pod_inputs(),
            claims: self.observed.claims.clone(),
            live: is_surveyed.then(|| self.observed.survey.etcd.clone()),
            thresholds: self.context.config.thresholds,
            previous: self.desired.etcd.status.clone().unwrap_or_default(),
        }
    }

    /// What keeps members from joining another cluster.
    fn held(&self, progress: &Progress) -> Option<String> {
        let ends = |(name, pod)| match process(Some(pod), self.template.clone(), 1) {
            Process::Failing { last_words, .. } => Some(format!(
                "{name} ends ({last_words}); see that the peers of both sides reach and trust each other"
            )),
            Process::Absent | Process::NotStarted { .. } | Process::Running { .. } => None,
        };
        let refused = progress.failures.first().map(|it| it.cause.clone());
        refused.or_else(|| self.observed.objects.pods.iter().find_map(ends))
    }

    fn stateful_set_inputs(&self) -> Lookup<StatefulSet> {
        let Some(set) = &self.observed.objects.set else {
            return Lookup::Missing;
        };
        let status = set.status.clone().unwrap_or_default();
        let count = |it: Option<i32>| u16::try_from(it.unwrap_or_default()).unwrap_or_default();
        let same = |(name, member_template): (
            &String,
            &druid_core::etcd::member_template::MemberTemplate,
        )| { (*member_template == self.template).then(|| name.clone()) };
        Lookup::Found(StatefulSet {
            generation: set.metadata.generation.unwrap_or_default(),
            observed_generation: status.observed_generation.unwrap_or_default(),
            wanted: self.observed.objects.wanted(),
            existing: count(Some(status.replicas)),
            ready: count(status.ready_replicas),
            update_revision: status.update_revision.unwrap_or_default(),
            good_revisions: self.revisions.0.iter().filter_map(same).collect(),
        })
    }

    fn pod_inputs(&self) -> BTreeMap<String, Pod> {
        let all = self.observed.objects.pods.iter().map(|(name, pod)| {
            let conditions = pod.status.as_ref().and_then(|it| it.conditions.as_ref());
            let mut conditions = conditions.into_iter().flatten();
            let known = Pod {
                revision: cluster_objects::revision(pod).map(str::to_owned),
                containers_ready: conditions
                    .any(|it| it.type_ == "ContainersReady" && it.status == "True"),
            };
            (name.clone(), known)
        });
        all.collect()
    }
}

/// When time alone changes the status, if members go on renewing their Leases.
fn next_change_if_renewed(mut inputs: StatusInputs) -> Option<Timestamp> {
    for lease in inputs.leases.values_mut() {
        lease.renewed = Some(Timestamp::MAX);
    }
    next_change(&inputs, now())
}
