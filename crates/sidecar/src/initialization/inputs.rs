//! Gathers the inputs of the start decision.
//!
//! Only the Lease and the cheap checks of the volume are always read. The decision requests every other input as a
//! [`Probe`], so a start depends on the store or on other members only if a rule needs them.

use std::time::{Duration, Instant};

use druid_etcd_format::data_dir::summary::DataSummary;
use druid_sidecar_core::history::PeerHistory;
use druid_sidecar_core::initialize::{
    Decision, LeaseInstruction, LocalData, MembershipStatus, OnDemand, Origin, Probe, StartInputs,
    StoreState, decide,
};
use druid_sidecar_core::metrics::Work;

use super::store_probes::StoreCache;
use super::{InitError, Initializer, StartRequest};
use crate::data::DataError;
use crate::leases::MemberLease;
use crate::mounted_config::MemberConfig;

impl Initializer {
    /// Calls the start decision, and runs the probes that it requests until it decides.
    pub(super) async fn observe_and_decide(
        &self,
        config: &MemberConfig,
        request: StartRequest,
        store_cache: &mut StoreCache,
    ) -> Result<(StartInputs, Decision), InitError> {
        let started_at = Instant::now();
        let lease = self.read_lease(config).await?;
        let mut last_run = lease.last_run;
        let adopted_etcd = lease.adopted_etcd.clone();
        let mut inputs = self.initial_inputs(config, lease, request).await?;

        let mut requested = Vec::new();
        let decision = loop {
            let probe = match decide(&inputs) {
                Ok(decision) => break decision,
                Err(probe) => probe,
            };
            requested.push(probe);

            match probe {
                // An inspection replaces the previous result, so it includes the checks that were requested earlier.
                Probe::Log | Probe::Deep => {
                    inputs.data = self.data.inspect_for_start(&requested).await?;
                }
                Probe::Rebuilt => {
                    inputs.rebuilt_revision = self.data.revision_after_rebuild().await?;
                }
                Probe::Store => {
                    let adopted = adopted_etcd.as_deref();
                    inputs.store = self
                        .probe_store(config, &inputs, adopted, store_cache)
                        .await;
                }
                Probe::History(reached) => {
                    inputs.backup_history = self
                        .probe_backup_history(&inputs.store, reached, store_cache)
                        .await?;
                }
                Probe::PeerData(revision) => {
                    inputs.peer_data = Some(self.probe_peer_data(config, revision).await);
                }
                Probe::Cluster => {
                    Box::pin(self.probe_cluster(config, &mut last_run, &mut inputs)).await?;
                }
                Probe::PeerHistory => inputs.peer_history = self.probe_peer_history(config).await?,
            }
        };

        self.log_and_count(&decision, &inputs, started_at.elapsed());
        Ok((inputs, decision))
    }

    /// Reads the member Lease, and adds what the volume records about a move.
    pub(super) async fn read_lease(&self, config: &MemberConfig) -> Result<MemberLease, DataError> {
        let mut lease = self.leases.member(&config.name).await;
        lease.sharing = lease.sharing.with_record(self.data.shared_cluster().await?);

        // An unreadable Lease may hide that this member was replaced, or that its cluster has moved.
        if self.requires_lease
            && let LeaseInstruction::Unknown(why) = &lease.instruction
        {
            lease.sharing.unknown = Some(why.clone());
        }
        Ok(lease)
    }

    async fn initial_inputs(
        &self,
        config: &MemberConfig,
        lease: MemberLease,
        request: StartRequest,
    ) -> Result<StartInputs, DataError> {
        let volume = self.data.claim().await?;
        let data = self.data.inspect(&[]).await?;

        let is_multi_member = self.is_multi_member(config, &lease).await;

        let inherited_data = if let LocalData::Readable { .. } = data {
            let summary = self.data.inherited_data(lease.identity).await?;
            summary.map(|summary| DataSummary {
                binary_version: request.version,
                ..summary
            })
        } else {
            None
        };

        Ok(StartInputs {
            volume,
            data,
            rebuilt_revision: OnDemand::NotYet,
            order_record: self.data.order_record().await?,
            is_on_hold: self.data.is_held().await?,
            run_history: lease.ran,
            instruction: lease.instruction,
            sharing: lease.sharing,
            store: self
                .backups
                .as_ref()
                .map_or(StoreState::None, |_| StoreState::NotYet),
            backup_history: OnDemand::NotYet,
            cluster: MembershipStatus::NotYet,
            peer_history: PeerHistory::NotYet,
            peer_data: None,
            is_multi_member,
            origin: match config.file.origin() {
                Origin::New if self.bootstrap.is_some() => Origin::SourceStore,
                origin @ (Origin::New | Origin::Existing | Origin::SourceStore) => origin,
            },
            unknown_member: None,
            unlisted_peer: None,
            mode: request.mode,
            accept_empty_store: self.accept_empty_store,
            data_policy: lease.data_policy,
            inherited_data,
        })
    }

    /// An outdated endpoints file must not make a member restore the backup of a cluster that still runs. The member is
    /// therefore alone only if its Lease says so, and neither the file nor its data has another member.
    async fn is_multi_member(&self, config: &MemberConfig, lease: &MemberLease) -> bool {
        if config.file.several() || !config.file.is_discovered() {
            return config.file.several();
        }
        if !lease.is_only_member {
            return true;
        }

        let files = self.data.member_files().await;
        files.is_ok_and(|files| files.database.members().len() > 1)
    }

    fn log_and_count(&self, decision: &Decision, inputs: &StartInputs, took: Duration) {
        let may_start = match decision {
            Decision::Wait(_) => return,
            Decision::Refuse(_) => false,
            Decision::Do(action) | Decision::Obey(_, action) => {
                let corruption = inputs.data.corruption();
                tracing::info!(?action, ?took, cluster = ?inputs.cluster, corruption, "start action chosen");
                true
            }
        };
        self.metrics
            .with(|metrics| metrics.took(Work::Validation, may_start, took));
    }
}
