//! Access to all members of a cluster under recovery: those of the task's Etcd, and those of an Etcd joined with it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use druid_api::{Etcd, TaskResult};
use druid_etcd::transport::{Probe, call};
use druid_etcd::{Error, Kind};
use druid_etcd_format::call::Call;
use druid_operator_core::etcds::join::are_linked;
use druid_operator_core::ops_task::{
    Deletion, EtcdMembers, Joined, MemberResources, RecoveryCluster, Side, TaskFailure,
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

pub(in crate::ops_task) struct Scope {
    pub(super) own: Handle,
    pub(super) other: Option<Handle>,
    /// The members of linked Etcds that the task may not operate on.
    excluded: BTreeSet<MemberName>,
}

pub(super) struct Handle {
    pub(super) key: ObjectKey,
    pub(super) cluster: Cluster,
    /// The last observation, or `None` if the Etcd does not exist.
    pub(super) found: Option<Survivors>,
}

/// One observation of both Etcds.
pub(in crate::ops_task) struct Observed {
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
            own: Handle::new(apis, namespace, etcd),
            other: other.map(|(namespace, name)| Handle::new(apis, namespace, name)),
            excluded: BTreeSet::new(),
        }
    }

    /// Searches the watched namespaces for linked Etcds, after an observation. Only admission may add one to the scope.
    pub(super) async fn discover(
        &mut self,
        apis: &Apis,
        is_admission: bool,
    ) -> Result<(), TaskFailure> {
        let mut all = Vec::new();
        for namespace in apis.watched.watched() {
            let etcds = api::<DeserializeGuard<Etcd>>(&apis.client, namespace);
            let listed = with_timeout("list the Etcds", etcds.list(&ListParams::default())).await;
            let listed = listed.map_err(|it| TaskFailure::Members(it.to_string()))?;
            all.extend(listed.items.into_iter().filter_map(|it| it.0.ok()));
        }
        let own = all
            .iter()
            .find(|it| ObjectKey::of(&it.metadata) == self.own.key);
        let linked = all
            .iter()
            .filter(|it| own.is_some_and(|own| are_linked(own, it)));
        let mut keys: Vec<_> = linked.map(|it| ObjectKey::of(&it.metadata)).collect();
        keys.retain(|key| self.other.as_ref().is_none_or(|it| it.key != *key));
        for key in keys {
            let mut handle = Handle::new(apis, &key.namespace, &key.name);
            match handle.read().await {
                // An Etcd that has never had a valid spec has no members.
                Err(TaskFailure::EtcdUnreadable(_)) => continue,
                read => read?,
            }
            let Some(members) = handle.members().filter(EtcdMembers::exist) else {
                continue;
            };
            let is_allowed = self
                .own
                .members()
                .is_some_and(|it| it.may_recover_with(&members));
            if is_admission && is_allowed && self.other.is_none() {
                self.other = Some(handle);
            } else {
                self.excluded.extend(members.resources.keys().cloned());
            }
        }
        Ok(())
    }

    pub(super) fn handles(&self) -> impl Iterator<Item = &Handle> {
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

    /// Returns whether the last read found the task's Etcd, but no member in any Etcd.
    pub(in crate::ops_task) fn is_hibernated(&self) -> bool {
        let mut found = self.handles().filter_map(|it| it.found.as_ref());
        self.own.found.is_some() && found.all(|it| it.resources.is_empty())
    }

    /// Returns whether the last read found an instruction of the task.
    pub(in crate::ops_task) fn is_instructed(&self, task: &str) -> bool {
        let found = self.handles().filter_map(|it| it.found.as_ref());
        found
            .flat_map(|it| it.resources.values())
            .any(|it| it.instruction_of(task).is_some())
    }

    /// Completes the last read with a linearizable read on each member.
    pub(in crate::ops_task) async fn observe(&mut self, task: &str, timeout: Duration) -> Observed {
        let mut reads = vec![self.own.serving(timeout)];
        reads.extend(self.other.as_mut().map(|it| it.serving(timeout)));
        let serving = join_all(reads).await.into_iter().flatten().collect();
        let (mut joined, resources) = Joined::of(
            task,
            self.own.members(),
            self.other.as_ref().and_then(Handle::members),
        );
        joined.outside.extend(
            self.excluded
                .iter()
                .filter(|it| !resources.contains_key(it))
                .cloned(),
        );
        let mut etcd = ClusterState {
            members: BTreeMap::new(),
            membership: Answered::Unknown(String::new()),
            alarms: Answered::Unknown(String::new()),
        };
        for found in self.handles().filter_map(|it| it.found.as_ref()) {
            etcd.members.extend(found.etcd.members.clone());
            if let Answered::Unknown(_) = etcd.membership {
                (etcd.membership, etcd.alarms) =
                    (found.etcd.membership.clone(), found.etcd.alarms.clone());
            }
        }
        Observed {
            resources,
            etcd,
            serving,
            joined,
        }
    }

    /// Writes instructions, unless a Lease has changed since the last read.
    pub(in crate::ops_task) async fn instruct(
        &self,
        all: &BTreeMap<MemberName, Option<Instruction>>,
    ) -> Result<(), TaskFailure> {
        for handle in [Some(&self.own), self.other.as_ref()] {
            if let Some(Handle {
                cluster,
                found: Some(found),
                ..
            }) = handle
            {
                let mut part = all.clone();
                part.retain(|name, _| found.resources.contains_key(name));
                cluster.instruct(found, &part).await?;
            }
        }
        Ok(())
    }

    pub(in crate::ops_task) async fn delete(
        &self,
        what: &Deletion,
        joined: &Joined,
    ) -> Result<(), TaskFailure> {
        let (Deletion::Pod(member, _) | Deletion::Claim(member, _)) = what;
        let other = self
            .other
            .as_ref()
            .filter(|_| joined.side_of(member) == Side::Other);
        other.unwrap_or(&self.own).cluster.delete(what).await
    }
}

impl Handle {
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
    async fn serving(&mut self, timeout: Duration) -> Vec<(MemberName, i64)> {
        let (mut reads, mut serving) = (Vec::new(), Vec::new());
        let Some(found) = &mut self.found else {
            return serving;
        };
        for (name, client) in &found.members {
            reads.push(async move { (name.clone(), call(client, Call::ReadProbe, timeout).await) });
        }
        let reads: Vec<(MemberName, Result<Probe, Error>)> = join_all(reads).await;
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

impl Observed {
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
