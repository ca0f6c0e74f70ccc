//! Writes the status of an Etcd together with the staged state, and publishes its Events and metrics.

use std::sync::atomic::Ordering;

use druid_api::EtcdStatus;
use druid_common::clock::now;
use druid_operator_core::etcds::StatusWrite;
use druid_operator_core::leases::renew_time;
use druid_operator_core::render::Spec;
use druid_operator_core::status::backup_events;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

use super::StateWriter;
use crate::etcds::apis::warning;
use crate::etcds::desired::DesiredEtcd;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::objects::is_leaving;
use crate::etcds::observe::observer::Observer;
use crate::etcds::observe::versions::stored_record;
use crate::etcds::plan::progress::Progress;
use crate::etcds::report::convergence::progress_deadline;
use crate::etcds::report::inputs::status_inputs;
use crate::etcds::report::status::{AssembledStatus, Reported, assemble_status, metric_series};

impl StateWriter<'_> {
    /// Writes the state and the status now. Call this before an action that must not happen unrecorded.
    pub(crate) async fn write_status(
        &mut self,
        desired: &DesiredEtcd,
        observer: &Observer<'_>,
        progress: Progress<'_>,
    ) -> Result<(), ReconcileError> {
        let leases = self.context.apis.leases(self.key).await?;
        let assembled = self.assemble(desired, observer, progress, &leases)?;
        drop(leases);

        if !self.is_written(&assembled.status) {
            self.persist(&desired.spec, &assembled, progress).await?;
        }
        Ok(())
    }

    /// Reports the end of a reconcile. Updates the metrics, and writes the status unless it is unchanged or the write
    /// is batched.
    pub(crate) async fn report_status(
        &mut self,
        desired: &DesiredEtcd,
        observer: &Observer<'_>,
        progress: Progress<'_>,
        leases: Vec<Lease>,
    ) -> Result<Reported, ReconcileError> {
        self.note_leases(&desired.spec, &leases);
        let assembled = self.assemble(desired, observer, progress, &leases)?;

        let series = metric_series(&self.view(desired, observer), &assembled.status, &leases);
        self.context
            .metrics
            .set_etcd(self.key, series, progress.secrets.expiries.clone());
        // Many reconciles wait for the API server at once.
        drop(leases);

        let at = now();
        let since = *self.cache.unwritten_since.get_or_insert(at);
        let is_rolling = progress.update.step.is_some();
        let mut writing = StatusWrite::of(
            self.etcd.status.as_ref(),
            &assembled.status,
            is_rolling,
            since,
            at,
        );
        if writing == StatusWrite::Nothing && !self.is_written(&assembled.status) {
            writing = StatusWrite::Now;
        }

        match writing {
            StatusWrite::Nothing => self.cache.unwritten_since = None,
            StatusWrite::Now => self.persist(&desired.spec, &assembled, progress).await?,
            StatusWrite::At(_) => {}
        }
        Ok(Reported {
            writing,
            validity: assembled.validity,
        })
    }

    fn note_leases(&mut self, spec: &Spec, leases: &[Lease]) {
        self.cache.has_leaving_members = leases.iter().any(is_leaving);

        // The full snapshot Lease states when its snapshot started, so it says nothing about its writer's clock.
        let full = spec.identity.full_snapshot_lease();
        for lease in leases.iter().filter(|lease| lease.name_any() != full) {
            if let Some(renewed) = renew_time(lease) {
                self.cache.clocks.observe(&lease.name_any(), renewed, now());
            }
        }
    }

    /// Returns the status, and stages the parts of the state that belong to it.
    fn assemble(
        &mut self,
        desired: &DesiredEtcd,
        observer: &Observer<'_>,
        progress: Progress<'_>,
        leases: &[Lease],
    ) -> Result<AssembledStatus, serde_json::Error> {
        self.store.current.progress_deadline =
            progress_deadline(&self.view(desired, observer), progress);

        let view = self.view(desired, observer);
        let inputs = status_inputs(&view, leases, &self.cache.clocks, progress);
        let assembled =
            assemble_status(&view, inputs, progress, observer.write_gap_milliseconds())?;

        self.store.current.restore_bump = assembled.restore_bump;
        Ok(assembled)
    }

    /// Returns whether the state ConfigMap and the status already hold `status`, as far as the CRD allows.
    fn is_written(&self, status: &EtcdStatus) -> bool {
        self.etcd.status.as_ref() == Some(status)
            && self.store.is_stored(&self.etcd, status)
            && (self.store.is_mirrored(status) || self.context.status_is_pruned())
    }

    async fn persist(
        &mut self,
        spec: &Spec,
        assembled: &AssembledStatus,
        progress: Progress<'_>,
    ) -> Result<(), ReconcileError> {
        let apis = &self.context.apis;
        let status = &assembled.status;
        let written = self
            .store
            .write(apis, &spec.identity, &self.etcd, status)
            .await?;
        let before = self.etcd.status.take();
        self.continue_with(written);

        if status.observed_spec.is_some() || status.upgrade.is_some() {
            let is_pruned = !self.store.is_mirrored(status);
            self.context
                .status_is_pruned
                .store(is_pruned, Ordering::Relaxed);
        }

        self.cache.unwritten_since = None;
        // The cached record is now based on the record that was just written.
        if let Some(unwritten) = &mut self.cache.record {
            unwritten.base = stored_record(&self.etcd).cloned();
            unwritten.revisions.clone_from(&self.revisions);
        }

        self.publish_events(spec, before.as_ref(), assembled, progress)
            .await;
        Ok(())
    }

    /// Events follow the write, so that a write that fails and is retried does not repeat them.
    async fn publish_events(
        &self,
        spec: &Spec,
        before: Option<&EtcdStatus>,
        assembled: &AssembledStatus,
        progress: Progress<'_>,
    ) {
        let apis = &self.context.apis;
        let after = &assembled.status;

        if let Some(summary) = &progress.update.summary
            && let Some(event) = summary.event(before.and_then(|status| status.upgrade.as_ref()))
        {
            apis.publish_event(&self.etcd, &event).await;
        }

        if let Some(why) = &assembled.start_warning {
            apis.warn(&self.etcd, "Start", "MemberNotStarted", why)
                .await;
        }

        for (action, event) in backup_events(before, after, assembled.restore_bump) {
            apis.report(
                &self.etcd,
                &action,
                warning(event.warning),
                &event.reason,
                &event.message,
            )
            .await;
        }

        // Suspicious settings are reported once per generation.
        if before.and_then(|status| status.observed_generation) != after.observed_generation {
            for notice in &spec.notices {
                apis.warn(
                    &self.etcd,
                    "Upgrade",
                    "SpecHardlyMeant",
                    &notice.to_string(),
                )
                .await;
            }
        }
    }
}
