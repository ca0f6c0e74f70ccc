//! Executes the steps of [`druid_sidecar_core::maintenance::divergence`]. `start-etcd` and the poll of the member's role read
//! the mark themselves.

use std::collections::BTreeSet;
use std::time::Duration;

use druid_etcd::data_dir::{DataDir, DataDirError};
use druid_sidecar_core::maintenance::LeaseAnnotation as _;
use druid_sidecar_core::maintenance::comparison::Comparison;
use druid_sidecar_core::maintenance::divergence::{Mark, RESTART_DELAY, Verdict, next_mark};
use druid_sidecar_core::relay::Annotations;
use druid_upgrade::etcd::member::MemberId;
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::JoinError;
use tokio::time::{sleep, timeout};

use super::integrity::{self, ScanError};
use super::{REPEAT_DELAY, REQUEST_TIMEOUT};
use crate::api::Api;
use crate::blocking::blocking;
use crate::defragment::{HealthError, healthy_cluster};
use crate::leadership::Leadership;
use crate::peer_urls::{StopError, stop_etcd, wrapper_port};
use crate::snapshot_error::NoSnapshot;
use crate::transfer::{TransferError, transfer_leadership};

/// How often the members check their role while one of them has diverged.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the mark is read otherwise. A member can start with a mark while its Lease is unreadable.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
pub(crate) enum DivergenceError {
    #[error("an operation may stop another member")]
    OperationRuns,
    #[error("the database is corrupt, so etcd may not start again")]
    Corrupt,
    #[error(transparent)]
    Unhealthy(#[from] HealthError),
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error(transparent)]
    Scan(#[from] ScanError),
    #[error(transparent)]
    Transfer(#[from] TransferError),
    #[error(transparent)]
    Stop(#[from] StopError),
    #[error(transparent)]
    Snapshot(#[from] NoSnapshot),
    #[error(transparent)]
    Volume(#[from] DataDirError),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

/// Follows the verdict in the member Lease until the future is dropped.
pub(crate) async fn follow_verdict(api: &Api, lease: watch::Receiver<Annotations>) {
    let divergence = Divergence {
        api,
        dir: &api.seed().dir,
        lease,
        is_marked: watch::Sender::new(false),
    };
    tokio::join!(
        divergence.keep_mark(),
        divergence.close_connections(),
        divergence.supersede_snapshots()
    );
}

pub(crate) async fn read_mark(dir: &DataDir) -> Result<Option<Mark>, DivergenceError> {
    let dir = dir.clone();
    blocking(move || Ok(dir.divergence_mark()?)).await
}

struct Divergence<'a> {
    api: &'a Api,
    dir: &'a DataDir,
    lease: watch::Receiver<Annotations>,
    is_marked: watch::Sender<bool>,
}

impl Divergence<'_> {
    fn verdict(&self) -> Option<Verdict> {
        Verdict::read(&self.lease.borrow())
    }

    async fn write_mark(&self, mark: Option<Mark>) -> Result<(), DivergenceError> {
        let dir = self.dir.clone();
        blocking(move || Ok(dir.record_divergence_mark(mark.as_ref())?)).await
    }

    async fn keep_mark(&self) {
        let mut lease = self.lease.clone();
        let mut logged_failure = None;
        loop {
            let updated = Box::pin(self.update_mark_and_role()).await;
            let failure = updated.err().map(|error| error.to_string());
            if let Some(why) = &failure
                && failure != logged_failure
            {
                tracing::warn!(why, "following the hash comparison failed; retrying");
            }
            logged_failure = failure;

            if *self.is_marked.borrow() || self.verdict().is_some() {
                sleep(POLL_INTERVAL).await;
            } else {
                // Both the timeout and a verdict lead to the next check.
                let has_verdict = lease.wait_for(|it| it.contains_key(Verdict::NAME));
                drop(timeout(IDLE_INTERVAL, has_verdict).await);
            }
        }
    }

    async fn update_mark_and_role(&self) -> Result<(), DivergenceError> {
        let stored = read_mark(self.dir).await?;
        self.is_marked.send_replace(stored.is_some());
        let newest = self.verdict().map(|verdict| verdict.comparison);
        if stored.is_none() && newest.is_none() {
            return Ok(());
        }

        let local = self.api.clients.local();
        let member = local.status(REQUEST_TIMEOUT).await?.id;
        let listed = local.member_list(REQUEST_TIMEOUT).await?;
        let listed = listed.iter().map(|member| member.id).collect();

        let mark = next_mark(stored.as_ref(), newest.as_ref(), member, &listed);
        if mark != stored {
            self.write_mark(mark.clone()).await?;
            if mark.is_some() {
                tracing::error!(%member, "the data differs from the majority; leaving the client Service");
            } else {
                tracing::info!(%member, "the data no longer differs from a majority; returning to the client Service");
            }
            // The snapshotter follows the role, which depends on the mark.
            self.api.refresh.now().await;
        }

        if let Some(mark) = mark {
            transfer_leadership(&self.api.clients, &mark.comparison.minority()).await?;
        }
        Ok(())
    }

    async fn close_connections(&self) {
        let mut is_marked = self.is_marked.subscribe();
        let mut logged_cause = None;
        while is_marked.wait_for(|is_marked| *is_marked).await.is_ok() {
            sleep(RESTART_DELAY).await;

            let cause = Box::pin(self.restart_once()).await.err();
            let cause = cause.map(|error| error.to_string());
            if let Some(why) = &cause
                && cause != logged_cause
            {
                tracing::warn!(why, "restart of the diverged member postponed");
            }
            logged_cause = cause;
        }
    }

    async fn restart_once(&self) -> Result<(), DivergenceError> {
        let Some(mark) = read_mark(self.dir).await?.filter(|it| !it.has_restarted) else {
            return Ok(());
        };
        let initializer = self.api.initialization.initializer();
        let port = wrapper_port(&initializer.leases, &initializer.source).await;

        // The scan reads the whole database, so it runs only if it can lead to a restart. The cluster may change meanwhile.
        self.require_safe_restart(&mark).await?;
        integrity::scan(&self.api.clients.local(), self.dir).await?;
        self.require_safe_restart(&mark).await?;

        // The record comes first, so that a failure can omit the restart, but cannot repeat it.
        let restarted = Mark {
            has_restarted: true,
            ..mark
        };
        self.write_mark(Some(restarted)).await?;
        tracing::warn!("restarting the diverged member to close its client connections");
        Ok(stop_etcd(&self.api.clients, port).await?)
    }

    async fn require_safe_restart(&self, mark: &Mark) -> Result<(), DivergenceError> {
        if integrity::report(self.dir, mark.member).await?.is_some() {
            return Err(DivergenceError::Corrupt);
        }
        healthy_cluster(&self.api.clients).await?;
        if !self.verdict().is_some_and(|verdict| verdict.allows_restart) {
            return Err(DivergenceError::OperationRuns);
        }
        Ok(())
    }

    /// No record shows which member has taken a snapshot, so each sidecar takes one when it first leads after a verdict.
    async fn supersede_snapshots(&self) {
        let mut lease = self.lease.clone();
        let mut superseded = BTreeSet::new();

        while lease
            .wait_for(|it| it.contains_key(Verdict::NAME))
            .await
            .is_ok()
        {
            sleep(POLL_INTERVAL).await;
            let Some(Verdict { comparison, .. }) = self.verdict() else {
                continue;
            };
            if let Err(error) = self.take_snapshot(&comparison, &mut superseded).await {
                tracing::warn!(%error, "full snapshot after a divergence failed; retrying");
                sleep(REPEAT_DELAY).await;
            }
        }
    }

    /// `superseded` has the diverged members for which this sidecar has taken a full snapshot.
    async fn take_snapshot(
        &self,
        comparison: &Comparison,
        superseded: &mut BTreeSet<MemberId>,
    ) -> Result<(), DivergenceError> {
        let Some(snapshots) = &self.api.snapshots else {
            return Ok(());
        };
        let diverged = comparison.minority();
        let leads = *self.api.leadership.borrow() == Leadership::Leads;
        if !leads || diverged.is_subset(superseded) {
            return Ok(());
        }

        // A diverged leader may not have stored its mark yet.
        let member = self.api.clients.local().status(REQUEST_TIMEOUT).await?.id;
        if !diverged.contains(&member) {
            snapshots.full(false).await?;
            superseded.extend(diverged);
        }
        Ok(())
    }
}
