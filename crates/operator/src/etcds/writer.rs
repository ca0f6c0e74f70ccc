//! [`StateWriter`]: how a reconcile records what it has decided.
//!
//! A record that an action depends on is stored before that action. A step first stages the change, which affects only
//! memory, and [`StateWriter::write_status`] then stores it. [`StateWriter::begin_disruption`] guarantees only that the
//! grant is stored. A staged change that is lost in a crash is decided again from the next observation.
//!
//! Every write is conditional on the resource version that was read, so an operator cannot overwrite the records of its
//! successor. An unchanged record or a recently stored grant causes no write, and therefore detects no successor.

mod status;
pub(super) mod unreadable;
pub(super) mod without_observation;

use std::collections::BTreeSet;
use std::sync::OnceLock;

use druid_api::Etcd;
use druid_common::clock::now;
use druid_operator_core::arbiter::{Grant, Grants};
use druid_operator_core::etcds::data_policy::PolicyDecision;
use druid_operator_core::etcds::evictions::EvictionBlocker;
use druid_operator_core::etcds::{PinnedImages, Predecessor, RevisionHistory, pod_spec_hash};
use druid_operator_core::leases::LeaseClocks;
use druid_operator_core::tls::TlsState;
use druid_operator_core::{maintenance, verification};
use druid_upgrade::Record;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use serde_json::{Map, Value, json};

use super::Context;
use super::cache::{UnwrittenRecord, WriterCache};
use super::desired::DesiredEtcd;
use super::error::ReconcileError;
use super::evictions::block_evictions;
use super::observe::objects::revision;
use super::observe::observer::Observer;
use super::observe::versions::stored_record;
use super::observe::view::EtcdView;
use super::state::{StateError, StateStore, StoredGrant};
use crate::object_key::ObjectKey;
use crate::request::ApiError;

/// Owns the Etcd object and the operator's state during one reconcile. [`EtcdView`] describes the fields.
pub(crate) struct StateWriter<'a> {
    context: &'a Context,
    key: &'a ObjectKey,
    cache: &'a mut WriterCache,
    store: Box<StateStore>,
    etcd: Box<Etcd>,
    revisions: RevisionHistory,
    template: MemberTemplate,
}

/// Everything that a step can change in the operator's records.
pub(crate) enum StateChange<'a> {
    ApprovedVersion(Version),
    TakenOverVersion(Version),
    /// The template that the StatefulSet has now.
    Template(MemberTemplate),
    Revisions(RevisionHistory),
    /// The upgrade engine's record. It reaches the status as a part of the update's summary.
    UpgradeRecord(&'a Record),
    PinnedImage(Version, String),
    PinnedImages(PinnedImages),
    HeldGrant(&'a Grant),
    Grants(Grants),
    DataPolicy(PolicyDecision),
    Predecessor(Option<Box<Predecessor>>),
    Tls(TlsState),
    Maintenance(maintenance::History),
    RestoreTests(Option<Box<verification::History>>),
    ReportedRisks(BTreeSet<String>),
}

impl<'a> StateWriter<'a> {
    pub(super) fn new(
        context: &'a Context,
        key: &'a ObjectKey,
        cache: &'a mut WriterCache,
        store: Box<StateStore>,
        etcd: Box<Etcd>,
        revisions: RevisionHistory,
        template: MemberTemplate,
    ) -> Self {
        Self {
            context,
            key,
            cache,
            store,
            etcd,
            revisions,
            template,
        }
    }

    /// Returns the records, including staged changes, together with the desired state and the latest observation.
    pub(crate) fn view<'v>(
        &'v self,
        desired: &'v DesiredEtcd,
        observer: &'v Observer<'_>,
    ) -> EtcdView<'v> {
        EtcdView {
            settings: &self.context.settings,
            key: self.key,
            desired,
            observed: observer.latest(),
            etcd: &self.etcd,
            state: &self.store.current,
            is_state_hidden: self.store.is_hidden_from_status(),
            unwritten_record: self
                .cache
                .unwritten_record(&self.etcd)
                .map(|unwritten| &unwritten.record),
            revisions: &self.revisions,
            template: &self.template,
            resolved_versions: OnceLock::new(),
        }
    }

    pub(crate) fn key(&self) -> &'a ObjectKey {
        self.key
    }

    pub(crate) fn lease_clocks(&self) -> &LeaseClocks {
        &self.cache.clocks
    }

    pub(crate) fn has_leaving_members(&self) -> bool {
        self.cache.has_leaving_members
    }

    /// Returns whether the last record that was staged names a member that is being restarted.
    pub(crate) fn has_staged_restart(&self) -> bool {
        self.cache
            .record
            .as_ref()
            .is_some_and(|staged| staged.record.current.is_some())
    }

    /// Changes the records in memory. The next write stores the change.
    pub(crate) fn stage(&mut self, change: StateChange<'_>) {
        let state = &mut self.store.current;
        match change {
            StateChange::ApprovedVersion(version) => state.approved_version = Some(version),
            StateChange::TakenOverVersion(version) => state.taken_over_version = Some(version),
            StateChange::Template(template) => self.template = template,
            StateChange::Revisions(revisions) => self.revisions = revisions,
            StateChange::UpgradeRecord(record) => {
                self.cache.record = Some(Box::new(UnwrittenRecord {
                    base: stored_record(&self.etcd).cloned(),
                    record: record.clone(),
                    revisions: self.revisions.clone(),
                }));
            }
            StateChange::PinnedImage(version, image) => state.pinned_images.pin(version, image),
            StateChange::PinnedImages(images) => state.pinned_images = images,
            StateChange::HeldGrant(grant) => state.grants.hold(grant, now()),
            StateChange::Grants(grants) => state.grants = grants,
            StateChange::DataPolicy(decision) => {
                state.data_policy = Some(decision.policy);
                state.is_data_policy_overridden = decision.is_overridden;
            }
            StateChange::Predecessor(predecessor) => state.predecessor = predecessor,
            StateChange::Tls(tls) => state.tls = tls,
            StateChange::Maintenance(history) => state.maintenance = history,
            StateChange::RestoreTests(history) => state.verification = history,
            StateChange::ReportedRisks(codes) => state.reported_risks = codes,
        }
    }

    /// Stages the template as that of the observed update revision, and drops revisions and pinned images that are no
    /// longer used.
    pub(crate) fn stage_update_revision(&mut self, desired: &DesiredEtcd, observer: &Observer<'_>) {
        let objects = &observer.latest().objects;
        let Some(newest) = objects.update_revision() else {
            return;
        };
        let pod_revisions = objects.pods.values().filter_map(revision);
        self.revisions
            .note(newest, self.template.clone(), pod_revisions);

        // The fingerprints change together with the revisions, so that they cause no write of their own.
        let pod_specs = &mut self.store.current.pod_specs;
        if let Some(Ok(hash)) = objects.set.as_ref().map(pod_spec_hash) {
            pod_specs.insert(newest.to_owned(), hash);
        }
        pod_specs.retain(|revision, _| self.revisions.0.contains_key(revision));

        if let Ok(record) = self.view(desired, observer).current_record() {
            self.store
                .current
                .pinned_images
                .retain_used(&self.revisions, &record);
        }
    }

    /// Stores the grant, which excludes other activities, and blocks evictions. Fails if an eviction has made the latest
    /// observation obsolete.
    pub(crate) async fn begin_disruption(
        &mut self,
        observer: &Observer<'_>,
        grant: &Grant,
    ) -> Result<StoredGrant, ReconcileError> {
        let apis = &self.context.apis;
        let stored = self.store.store_grant(apis, &self.etcd, grant).await?;

        if let Some(blocker) = EvictionBlocker::for_activity(grant.claim()) {
            block_evictions(apis, &self.etcd, &observer.latest().objects, &blocker).await?;
        }
        Ok(stored)
    }

    /// Fails if another writer, such as a task that stores its grant, has changed the state since it was read.
    pub(crate) async fn require_current(&self) -> Result<(), StateError> {
        self.store
            .require_current(&self.context.apis, self.key)
            .await
    }

    pub(crate) async fn remove_annotations(&mut self, names: &[&str]) -> Result<(), ApiError> {
        let removals: Map<_, _> = names
            .iter()
            .map(|name| ((*name).to_owned(), Value::Null))
            .collect();
        let metadata = json!({ "annotations": removals });
        let written = self
            .context
            .apis
            .write_metadata(&self.etcd, metadata)
            .await?;
        self.continue_with(written);
        Ok(())
    }

    /// Makes the spec of `etcd` the effective spec. The metadata and the status stay as they were last written.
    pub(crate) fn switch_spec(&mut self, etcd: Box<Etcd>) {
        let written = std::mem::replace(&mut self.etcd, etcd);
        self.continue_with(*written);
    }

    /// Continues with the Etcd that a write returned, which has the new resource version. The effective spec is kept.
    fn continue_with(&mut self, mut written: Etcd) {
        self.store.fill(&mut written);
        self.etcd.metadata = written.metadata;
        self.etcd.status = written.status;
    }
}
