//! Reads Etcds together with the operator's state `ConfigMaps`, so that commands work with either set of CRDs.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::ListParams;

use super::api::FoundEtcds;
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::eprint_line;
use crate::logic::{EtcdObject, StoredStates, Targets};

impl Cluster {
    /// The state `ConfigMaps` in the namespaces of `targets`. Read them after the Etcds: the operator writes a
    /// ConfigMap before the status that mirrors it.
    pub(super) async fn stored_states(
        &self,
        targets: &Targets,
    ) -> Result<StoredStates, KubectlError> {
        let mut states = StoredStates::default();
        for namespace in targets.namespaces() {
            let api = self.of::<ConfigMap>(namespace.as_deref());
            let labelled = ListParams::default().labels(&StoredStates::selector());
            for config_map in self.listed("list ConfigMaps", &api, labelled).await? {
                states.insert(config_map);
            }
        }
        Ok(states)
    }

    /// The same for commands that only read. A failure is a warning, and only if one of `etcds` needs its state.
    pub(super) async fn readable_states(
        &self,
        targets: &Targets,
        etcds: &[EtcdObject],
    ) -> Option<StoredStates> {
        let states = self.stored_states(targets).await;
        if let Err(error) = &states
            && etcds.iter().any(EtcdObject::needs_stored_state)
        {
            eprint_line(format_args!(
                "warning: upgrade progress and pauses may be missing, because the operator stores them in \
                 ConfigMaps: {error}"
            ));
        }
        states.ok()
    }

    /// [`Self::found`], with the fields that the CRD may have pruned.
    pub(super) async fn restored_etcds(
        &self,
        targets: &Targets,
    ) -> Result<FoundEtcds, KubectlError> {
        let FoundEtcds { found, failed } = self.found(targets).await?;
        let states = self.readable_states(targets, &found).await;
        let states = states.unwrap_or_default();
        let found = found.into_iter().map(|it| states.restore(it)).collect();
        Ok(FoundEtcds { found, failed })
    }

    /// [`Self::etcd`], with the fields that the CRD may have pruned.
    pub(super) async fn restored_etcd(&self, name: &str) -> Result<EtcdObject, KubectlError> {
        let etcd = self.etcd(name).await?;
        let targets = Targets::Named(vec![etcd.key()]);
        let states = self.readable_states(&targets, std::slice::from_ref(&etcd));
        Ok(states.await.unwrap_or_default().restore(etcd))
    }

    /// The same without a warning, for commands that work without the state, and do not report it.
    pub(super) async fn etcd_with_optional_state(
        &self,
        name: &str,
    ) -> Result<EtcdObject, KubectlError> {
        let etcd = self.etcd(name).await?;
        if !etcd.needs_stored_state() {
            return Ok(etcd);
        }
        Ok(self.with_stored_state(etcd.clone()).await.unwrap_or(etcd))
    }

    /// The same for commands that write. They fail instead of deciding on incomplete state.
    pub(super) async fn etcd_to_change(&self, name: &str) -> Result<EtcdObject, KubectlError> {
        let etcd = self.etcd(name).await?;
        self.with_stored_state(etcd).await
    }

    /// Fails only if the Etcd needs its state.
    pub(super) async fn with_stored_state(
        &self,
        etcd: EtcdObject,
    ) -> Result<EtcdObject, KubectlError> {
        match self.stored_states(&Targets::Named(vec![etcd.key()])).await {
            Ok(states) => Ok(states.restore(etcd)),
            Err(error) if etcd.needs_stored_state() => Err(error),
            Err(_) => Ok(etcd),
        }
    }
}
