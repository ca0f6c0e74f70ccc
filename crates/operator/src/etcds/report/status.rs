//! Writes the status of an Etcd, and publishes its Events and metrics.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use druid_common::clock::now;
use druid_common::schedule::CronSchedule;
use druid_core::api::{EtcdStatus, names};
use druid_core::backup::snapshotter::Schedule;
use druid_core::certificate;
use druid_core::etcd::cluster::Answered;
use druid_core::etcd::member::MemberName;
use druid_core::operator::etcds::{Process, StatusWrite, process, ready, record_applied_spec};
use druid_core::operator::maintenance::Reports;
use druid_core::operator::render::{SpecError, has_source_store};
use druid_core::operator::rollout::record_history;
use druid_core::operator::status::metrics::EtcdSeries;
use druid_core::operator::status::operation::{Operation, OperationKind, Outcome};
use druid_core::operator::status::{
    Backup, BackupPlan, Lookup, MemberLease, Pod, SnapshotLease, StatefulSet, StatusInputs,
    backup_events, next_change, not_started, status,
};
use druid_core::operator::tls::peer_stage::PeerStage;
use druid_core::sidecar::backup_report::{RestoreReport, standing};
use druid_core::sidecar::lease::START;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

use super::failures::{failures, forbidden, run_id};
use crate::etcds::act::scale_in::is_leaving;
use crate::etcds::observe::objects;
use crate::etcds::progress::{Progress, WaitingFor};
use crate::etcds::reconcile::{Reconcile, ReconcileError};

/// The default of the sidecar's `--etcd-snapshot-timeout`.
const DEFAULT_SNAPSHOT_TIMEOUT: SignedDuration = SignedDuration::from_mins(15);

/// Whether the status was written, and how long it stays valid.
#[derive(Clone, Copy)]
pub(crate) struct Reported {
    pub(crate) writing: StatusWrite,
    /// The time at which the status changes even if no event occurs.
    pub(crate) until: Option<Timestamp>,
    /// Like `until`, but assuming that the members keep renewing their Leases.
    pub(crate) idle_until: Option<Timestamp>,
}

impl Reconcile<'_> {
    /// Computes the status and updates the metrics. Writes the status unless it is unchanged or the write is batched.
    pub(crate) async fn report(&mut self, progress: &Progress) -> Result<Reported, ReconcileError> {
        let leases = self.context.apis.leases(self.key).await?;
        self.report_with(leases, progress).await
    }

    /// Like [`Self::report`], with Leases that have just been listed.
    pub(crate) async fn report_with(
        &mut self,
        leases: Vec<Lease>,
        progress: &Progress,
    ) -> Result<Reported, ReconcileError> {
        let compared_at = Reports::of(&self.desired.spec, &leases).compared_at();
        self.cache.has_leaving_members = leases.iter().any(is_leaving);
        let inputs = self.status_inputs(&leases, progress);
        drop(leases);
        Box::pin(self.warn_about_local_store()).await;
        let (status, until) = self.status(&inputs, progress)?;
        let shown_until = progress.shown.as_ref().and_then(|it| it.next_change);
        let at = now();
        // No watch reports that a managed certificate is due for renewal.
        let first_expiry = progress.expiries.iter().flat_map(|it| it.values()).min();
        let renewed = first_expiry.map(|it| certificate::recheck_at(*it, at));
        let first = |until: Option<Timestamp>| {
            until
                .into_iter()
                .chain(shown_until)
                .chain(renewed)
                .chain(progress.maintenance.recheck_at)
                .chain(progress.verification.recheck_at)
                .min()
        };
        let (until, idle_until) = (first(until), first(next_change_if_renewed(inputs)));
        let members = if self.desired.spec.runtime_components {
            self.desired.spec.replicas
        } else {
            0
        };
        let series = EtcdSeries::new(&status, members)
            .with_comparison(compared_at)
            .with_verification(self.verification_series());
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
            StatusWrite::Now => Box::pin(self.persist(&status, progress)).await?,
            StatusWrite::At(_) => {}
        }
        Ok(Reported {
            writing,
            until,
            idle_until,
        })
    }

    /// Writes the state and the status now. Call this before an action that must not happen unrecorded.
    pub(crate) async fn write_status(&mut self, progress: &Progress) -> Result<(), ReconcileError> {
        let inputs = self.status_inputs(&self.context.apis.leases(self.key).await?, progress);
        let (status, _) = self.status(&inputs, progress)?;
        if !self.is_written(&status) {
            Box::pin(self.persist(&status, progress)).await?;
        }
        Ok(())
    }

    /// Returns whether the state ConfigMap and the status already hold `status`, as far as the CRD allows.
    fn is_written(&self, status: &EtcdStatus) -> bool {
        let etcd = &self.desired.etcd;
        etcd.status.as_ref() == Some(status)
            && self.state.is_stored(etcd, status)
            && (self.state.is_mirrored(status) || self.context.status_is_pruned())
    }

    async fn persist(
        &mut self,
        status: &EtcdStatus,
        progress: &Progress,
    ) -> Result<(), ReconcileError> {
        let before = self.desired.etcd.status.as_ref();
        let backup_events = backup_events(before, status);
        let previous_start_problem = before.and_then(not_started).map(str::to_owned);
        let before = before.and_then(|it| it.upgrade.clone());
        let observed = |it: Option<&EtcdStatus>| it.and_then(|it| it.observed_generation);
        let is_new = observed(self.desired.etcd.status.as_ref()) != observed(Some(status));
        let (apis, identity) = (&self.context.apis, &self.desired.spec.identity);
        let written = self.state.write(apis, identity, &self.desired.etcd, status);
        let written = written.await?;
        self.refresh_etcd(written);
        if status.observed_spec.is_some() || status.upgrade.is_some() {
            let is_pruned = !self.state.is_mirrored(status);
            let flag = &self.context.status_is_pruned;
            flag.store(is_pruned, Ordering::Relaxed);
        }
        self.cache.unwritten = None;
        // The cached record is now based on the record that was just written.
        let stored = self.stored_record();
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
        if let Some(why) =
            not_started(status).filter(|it| previous_start_problem.as_deref() != Some(it))
        {
            let (apis, kind) = (&self.context.apis, crate::etcds::warning(true));
            apis.report(&self.desired.etcd, "Start", kind, "MemberNotStarted", why)
                .await;
        }
        for (action, it) in backup_events {
            let (etcd, kind) = (&self.desired.etcd, crate::etcds::warning(it.warning));
            apis.report(etcd, &action, kind, &it.reason, &it.message)
                .await;
        }
        // Warn about suspicious settings once per generation.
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

    /// Computes the status, and the time until which it is valid.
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
        if let Some(sharing) = &progress.sharing {
            sharing.apply(&mut after, at);
        }
        progress.maintenance.apply(&mut after, at);
        progress.verification.apply(&mut after, at);
        progress.handshakes.apply(&mut after, at);
        let operation = Operation {
            kind: OperationKind::Reconcile,
            outcome: self.outcome(progress),
        };
        operation.apply(&mut after, &run_id(&self.desired.etcd), at);
        if progress.is_spec_applied {
            record_applied_spec(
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

    /// Returns the parts of the spec that cannot be applied.
    pub(crate) fn spec_errors<'a>(
        &'a self,
        progress: &'a Progress,
    ) -> impl Iterator<Item = &'a SpecError> {
        self.desired.problems.iter().chain(&progress.spec_errors)
    }

    /// Returns the outcome for `status.lastOperation`.
    pub(crate) fn outcome(&self, progress: &Progress) -> Outcome {
        let denied = self.context.permissions.missing(&self.key.namespace);
        let denied = denied
            .into_iter()
            .map(forbidden)
            .chain(progress.conflict.clone());
        let mut spec_errors = failures(self.spec_errors(progress))
            .chain(denied)
            .peekable();
        let outcome = match &progress.waiting_for {
            Some(WaitingFor::Turn(why) | WaitingFor::Others(why))
                if progress.failures.is_empty() =>
            {
                Outcome::Waiting(why.clone())
            }
            Some(_) | None => {
                let failures = progress.failures.clone();
                Outcome::reconciled(
                    failures,
                    progress.shown.as_ref(),
                    self.pending_work(progress),
                )
            }
        };
        let approved = self.desired.spec.suspended || self.desired.newest && self.desired.applies;
        match outcome {
            Outcome::Failed(mut all) => {
                all.extend(spec_errors);
                Outcome::Failed(all)
            }
            Outcome::Processing(_)
            | Outcome::Succeeded
            | Outcome::Approved(_)
            | Outcome::Waiting(_)
                if spec_errors.peek().is_some() =>
            {
                Outcome::Failed(spec_errors.collect())
            }
            Outcome::Succeeded if !approved => Outcome::Approved(self.unapproved_message()),
            Outcome::Succeeded => self.withheld_version().map_or(outcome, Outcome::Approved),
            Outcome::Processing(_) | Outcome::Approved(_) | Outcome::Waiting(_) => outcome,
        }
    }

    /// Explains why the members do not get the configured etcd version, with the remedy.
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

    /// Returns the message for an unapproved spec change.
    pub(crate) fn unapproved_message(&self) -> String {
        let generation = self.desired.etcd.metadata.generation.unwrap_or_default();
        let (name, value) = (names::OPERATION, names::OPERATION_RECONCILE);
        format!(
            "generation {generation} of the spec is not approved; annotate the Etcd with {name}={value}"
        )
    }

    /// Describes why the pods do not match the spec yet.
    fn pending_work(&self, progress: &Progress) -> Option<String> {
        if let Some(scale_in) = &progress.scale_in {
            return Some(scale_in.to_string());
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
        if self.desired.spec.bootstrap.is_some() {
            return Some("the first member has not restored the source store yet".to_owned());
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
        // Whether members must restart is known only after the StatefulSet controller has observed the template.
        if self.observed.objects.update_revision().is_none() {
            return Some("the pod template has just changed".to_owned());
        }
        if PeerStage::of_spec(&self.desired.spec) == PeerStage::Dial {
            return Some("peer TLS is being switched, which takes two rolling updates".to_owned());
        }
        let old = self.templates_of_pods().filter(|it| *it != self.template);
        let old = if self.desired.spec.suspended {
            0
        } else {
            old.count()
        };
        (old > 0).then(|| format!("{old} of {wanted} members are not yet updated"))
    }

    /// Returns the number of members, excluding those that a scale-in has already removed.
    fn remaining_members(&self) -> u16 {
        let all = self.desired.spec.replicas;
        let membership = &self.observed.survey.etcd.membership;
        let (Some(newest), Answered::Known(listed)) = (&self.desired.after_scale_in, membership)
        else {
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
        let (spec, replicas) = (&self.desired.spec, self.remaining_members());
        let find = |name: &str| leases.iter().find(|it| it.name_any() == name);
        let members = (0..replicas).filter_map(|ordinal| {
            let name = spec.member(ordinal);
            let known = member_lease(find(&name)?);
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
                .map_or(DEFAULT_SNAPSHOT_TIMEOUT, duration),
        };
        let store = spec.pods.as_ref().ok().and_then(|it| it.store.as_ref());
        let backup = store.map(|_| {
            let full = snapshot(spec.identity.full_snapshot_lease());
            Backup::new(&plan, full, snapshot(spec.identity.delta_snapshot_lease()))
        });
        // A Lease outlives its pod by a minute, so Leases alone decide only for members that the operator does not
        // query.
        let objects = &self.observed.objects;
        let is_surveyed = !objects.pods.is_empty() || spec.has_pods() && !objects.has_orphans;
        StatusInputs {
            namespace: self.key.namespace.clone(),
            name: self.key.name.clone(),
            generation: self.desired.etcd.metadata.generation.unwrap_or_default(),
            replicas,
            scale_in: progress.scale_in.clone(),
            member_prefix: spec.member_prefix.clone(),
            addresses: spec.addresses.clone(),
            source: spec.source.kept.clone(),
            held: self.start_blocker(progress),
            bootstrap_pending: progress.deferred_scale_out.is_some()
                || objects.pods.values().any(has_source_store),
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

    /// Returns what blocks the members from joining the source cluster, or from restoring the source store.
    fn start_blocker(&self, progress: &Progress) -> Option<String> {
        let remedy = if self.desired.spec.source.is_empty() {
            "check its log"
        } else {
            "check that the peers on both sides can reach and trust each other"
        };
        let failure_of = |(name, pod)| match process(Some(pod), self.template.clone(), 1) {
            Process::Failing { last_words, .. } => {
                Some(format!("{name} is failing ({last_words}); {remedy}"))
            }
            Process::Absent | Process::NotStarted { .. } | Process::Running { .. } => None,
        };
        let refused = progress.failures.first().map(|it| it.cause.clone());
        refused.or_else(|| self.observed.objects.pods.iter().find_map(failure_of))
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
            wanted: self.observed.objects.replicas(),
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
                revision: objects::revision(pod).map(str::to_owned),
                is_scheduled: pod.spec.as_ref().is_some_and(|it| it.node_name.is_some()),
                containers_ready: conditions
                    .any(|it| it.type_ == "ContainersReady" && it.status == "True"),
            };
            (name.clone(), known)
        });
        all.collect()
    }
}

fn member_lease(lease: &Lease) -> MemberLease {
    let (annotations, spec) = (lease.annotations(), lease.spec.clone().unwrap_or_default());
    MemberLease {
        start: annotations.get(START).cloned(),
        standing: standing(annotations),
        restore: RestoreReport::of(annotations),
        holder: spec.holder_identity,
        renewed: spec.renew_time.map(|it| it.0),
    }
}

/// Returns when time alone changes the status, assuming that the members keep renewing their Leases.
fn next_change_if_renewed(mut inputs: StatusInputs) -> Option<Timestamp> {
    for lease in inputs.leases.values_mut() {
        lease.renewed = Some(Timestamp::MAX);
    }
    next_change(&inputs, now())
}
