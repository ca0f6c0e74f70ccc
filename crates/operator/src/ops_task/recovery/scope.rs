//! Access to all members of a cluster under recovery: those of the task's Etcd, and those of an Etcd joined with it.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::{Etcd, TaskResult};
use druid_etcd::transport::{Probe, call};
use druid_etcd::{Error, Kind};
use druid_etcd_format::call::Call;
use druid_operator_core::etcds::join::are_linked;
use druid_operator_core::ops_task::{
    Deletion, EtcdMembers, Joined, MemberResources, QuorumProbe, RecoveryCluster, Side, TaskFailure,
};
use druid_sidecar_core::recovery::Instruction;
use druid_upgrade::etcd::cluster::{Answered, ClusterState};
use druid_upgrade::etcd::member::MemberName;
use futures_util::future::join_all;
use kube::api::ListParams;
use kube::core::DeserializeGuard;

use crate::etcds::{Cluster, Survivors};
use crate::object_key::ObjectKey;
use crate::ops_task::api::Apis;
use crate::request::with_timeout;
use crate::store::api;

/// The Etcds that a task operates on.
pub(in crate::ops_task) struct Scope {
    pub(super) own: EtcdHandle,
    pub(super) other: Option<EtcdHandle>,
    /// The members of linked Etcds that the task may not operate on.
    excluded: BTreeSet<MemberName>,
}

pub(super) struct EtcdHandle {
    pub(super) key: ObjectKey,
    pub(super) cluster: Cluster,
    /// The last observation, or `None` if the Etcd does not exist.
    pub(super) found: Option<Survivors>,
}

/// One observation of both Etcds.
pub(in crate::ops_task) struct ScopeObservation {
    resources: BTreeMap<MemberName, MemberResources>,
    etcd: ClusterState,
    serving: BTreeMap<MemberName, i64>,
    pub(super) joined: Joined,
}

impl Scope {
    /// Returns the scope that the task's status records.
    pub(in crate::ops_task) fn recorded(
        apis: &Apis,
        namespace: &str,
        etcd: &str,
        result: &TaskResult,
    ) -> Self {
        let other = result
            .joined_etcd
            .as_ref()
            .and_then(|it| it.split_once('/'));
        Self {
            own: EtcdHandle::new(apis, namespace, etcd),
            other: other.map(|(namespace, name)| EtcdHandle::new(apis, namespace, name)),
            excluded: BTreeSet::new(),
        }
    }

    /// Searches the watched namespaces for linked Etcds, after an observation. Only admission may add one to the scope.
    pub(super) async fn discover(
        &mut self,
        apis: &Apis,
        is_admission: bool,
    ) -> Result<(), TaskFailure> {
        let mut linked = linked_etcds(apis, &self.own.key).await?;
        if let Some(other) = &self.other {
            linked.retain(|key| *key != other.key);
        }

        for key in linked {
            let mut handle = EtcdHandle::new(apis, &key.namespace, &key.name);
            match handle.read().await {
                // An Etcd that has never had a valid spec has no members.
                Err(TaskFailure::EtcdUnreadable(_)) => continue,
                read => read?,
            }
            let Some(members) = handle.members().filter(EtcdMembers::exist) else {
                continue;
            };

            // A task covers at most two Etcds. The members of any other block it, until the user abandons them.
            let is_allowed = self
                .own
                .members()
                .is_some_and(|own| own.may_recover_with(&members));
            if is_admission && is_allowed && self.other.is_none() {
                self.other = Some(handle);
            } else {
                self.excluded.extend(members.resources.keys().cloned());
            }
        }
        Ok(())
    }

    pub(super) fn handles(&self) -> impl Iterator<Item = &EtcdHandle> {
        std::iter::once(&self.own).chain(&self.other)
    }

    pub(in crate::ops_task) fn namespaces(&self) -> BTreeSet<&str> {
        self.handles().map(|it| it.key.namespace.as_str()).collect()
    }

    /// Reads the objects of all members, and queries the members.
    pub(in crate::ops_task) async fn read(&mut self) -> Result<(), TaskFailure> {
        match &mut self.other {
            Some(other) => tokio::try_join!(self.own.read(), other.read()).map(drop),
            None => self.own.read().await,
        }
    }

    /// Returns the last read of each Etcd that exists.
    fn last_reads(&self) -> impl Iterator<Item = &Survivors> {
        self.handles().filter_map(|handle| handle.found.as_ref())
    }

    /// Returns whether the last read found the task's Etcd, but no member in any Etcd.
    pub(in crate::ops_task) fn is_hibernated(&self) -> bool {
        self.own.found.is_some() && self.last_reads().all(|found| found.resources.is_empty())
    }

    /// Returns whether the last read found an instruction of the task.
    pub(in crate::ops_task) fn is_instructed(&self, task: &str) -> bool {
        self.last_reads()
            .flat_map(|found| found.resources.values())
            .any(|member| member.instruction_of(task).is_some())
    }

    /// Completes the last read with a linearizable read on the members that `probe` includes.
    pub(in crate::ops_task) async fn observe(
        &mut self,
        task: &str,
        probe: QuorumProbe,
    ) -> ScopeObservation {
        let etcd = self.merged_cluster_state();
        let mut reads = vec![self.own.serving(probe, &etcd)];
        reads.extend(self.other.as_mut().map(|other| other.serving(probe, &etcd)));
        let serving = join_all(reads).await.into_iter().flatten().collect();

        let other_members = self.other.as_ref().and_then(EtcdHandle::members);
        let (mut joined, resources) = Joined::from_etcds(task, self.own.members(), other_members);
        for name in &self.excluded {
            if !resources.contains_key(name) {
                joined.outside.insert(name.clone());
            }
        }

        ScopeObservation {
            resources,
            etcd,
            serving,
            joined,
        }
    }

    /// Merges the responses of both Etcds' members. The first Etcd that has returned a member list also provides the alarms.
    fn merged_cluster_state(&self) -> ClusterState {
        let mut merged = ClusterState {
            members: BTreeMap::new(),
            membership: Answered::Unknown(String::new()),
            alarms: Answered::Unknown(String::new()),
            has_new_pod: false,
        };
        for found in self.last_reads() {
            merged.members.extend(found.etcd.members.clone());
            if let Answered::Unknown(_) = merged.membership {
                merged.membership = found.etcd.membership.clone();
                merged.alarms = found.etcd.alarms.clone();
            }
        }
        merged
    }

    /// Writes instructions, unless a Lease has changed since the last read.
    pub(in crate::ops_task) async fn instruct(
        &self,
        instructions: &BTreeMap<MemberName, Option<Instruction>>,
    ) -> Result<(), TaskFailure> {
        for handle in self.handles() {
            let Some(found) = &handle.found else { continue };
            let mut for_this_etcd = instructions.clone();
            for_this_etcd.retain(|name, _| found.resources.contains_key(name));
            handle.cluster.instruct(found, &for_this_etcd).await?;
        }
        Ok(())
    }

    /// Deletes a pod or a PVC of the Etcd to which its member belongs.
    pub(in crate::ops_task) async fn delete(
        &self,
        deletion: &Deletion,
        joined: &Joined,
    ) -> Result<(), TaskFailure> {
        let (Deletion::Pod(member, _) | Deletion::Pvc(member, _)) = deletion;
        let owner = match &self.other {
            Some(other) if joined.side_of(member) == Side::Other => other,
            Some(_) | None => &self.own,
        };
        owner.cluster.delete(deletion).await
    }
}

/// Returns the Etcds in the watched namespaces that are linked with the Etcd `key`. Unparsable Etcds are ignored.
async fn linked_etcds(apis: &Apis, key: &ObjectKey) -> Result<Vec<ObjectKey>, TaskFailure> {
    let mut etcds = Vec::new();
    for namespace in apis.watched.watched() {
        let etcd_api = api::<DeserializeGuard<Etcd>>(&apis.client, namespace);
        let listed = with_timeout("list the Etcds", etcd_api.list(&ListParams::default()))
            .await
            .map_err(|error| TaskFailure::Members(error.to_string()))?;
        etcds.extend(listed.items.into_iter().filter_map(|parsed| parsed.0.ok()));
    }

    let Some(own) = etcds
        .iter()
        .find(|etcd| ObjectKey::of(&etcd.metadata) == *key)
    else {
        return Ok(Vec::new());
    };
    Ok(etcds
        .iter()
        .filter(|etcd| are_linked(own, etcd))
        .map(|etcd| ObjectKey::of(&etcd.metadata))
        .collect())
}

impl EtcdHandle {
    fn new(apis: &Apis, namespace: &str, name: &str) -> Self {
        Self {
            key: ObjectKey {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
            },
            cluster: Cluster::named(apis.client.clone(), namespace, name),
            found: None,
        }
    }

    async fn read(&mut self) -> Result<(), TaskFailure> {
        self.found = match Box::pin(self.cluster.survivors()).await {
            Err(TaskFailure::EtcdMissing { .. }) => None,
            found => Some(found?),
        };
        Ok(())
    }

    pub(super) fn existing(&self) -> Result<&Survivors, TaskFailure> {
        let ObjectKey { namespace, name } = self.key.clone();
        self.found
            .as_ref()
            .ok_or(TaskFailure::EtcdMissing { namespace, name })
    }

    fn members(&self) -> Option<EtcdMembers<'_>> {
        self.found.as_ref().map(|found| EtcdMembers {
            namespace: &self.key.namespace,
            name: &self.key.name,
            resources: &found.resources,
            source: &found.source,
            shared: &found.shared,
        })
    }

    /// Returns the members that serve a linearizable read, with the revision of each read.
    async fn serving(&mut self, probe: QuorumProbe, etcd: &ClusterState) -> Vec<(MemberName, i64)> {
        let Some(found) = &mut self.found else {
            return Vec::new();
        };

        let mut reads = Vec::new();
        for (name, client) in &found.members {
            if probe.includes(etcd, name, client.relay.is_some()) {
                let read = call(client, Call::ReadProbe, probe.timeout());
                reads.push(async move { (name.clone(), read.await) });
            }
        }
        let reads: Vec<(MemberName, Result<Probe, Error>)> = join_all(reads).await;

        let mut serving = Vec::new();
        for (member, read) in reads {
            match read {
                Ok(read) => serving.push((member, read.revision)),
                Err(Error {
                    kind: Kind::NotRelayed(why),
                    ..
                }) => found.note_unreachable(&member, &why),
                Err(_) => {}
            }
        }
        serving
    }
}

impl ScopeObservation {
    pub(in crate::ops_task) fn cluster<'a>(
        &'a self,
        task: &'a str,
        result: &'a TaskResult,
    ) -> RecoveryCluster<'a> {
        RecoveryCluster {
            task,
            result,
            resources: &self.resources,
            etcd: &self.etcd,
            serving: &self.serving,
            joined: &self.joined,
        }
    }
}
