//! Access to the members of an Etcd for tasks and compaction.

mod grant;
pub(super) mod replacement;
mod rotation;

use std::collections::{BTreeMap, BTreeSet};

use druid_api as api;
use druid_common::clock::now;
use druid_operator_core::compaction;
use druid_operator_core::etcds::effective_spec;
use druid_operator_core::etcds::in_place::is_restarting;
use druid_operator_core::leases::renew_time;
use druid_operator_core::ops_task::{self, Deletion, MemberResources, Owner, Sidecar, TaskFailure};
use druid_operator_core::render::{HostPaths, Provider, Settings, Source, Spec};
use druid_sidecar_core::recovery::Instruction;
use druid_upgrade::etcd::cluster::{Answer, ClusterState};
use druid_upgrade::etcd::member::MemberName;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{ApiResource, DynamicObject};

use super::apis::Apis;
use super::members::clients::{Clients, certificates};
use super::members::hash_routes::HashRoutes;
use super::members::network::{Network as _, PodNetwork};
use super::observe::objects::{ClusterObjects, cluster_objects};
use crate::host_path_owner::{ReservationError, reserve_for_job};
use crate::object_key::ObjectKey;
use crate::relay::{Channel, MemberClient, Relay, is_serving};

/// A sidecar renews its Lease only while its member knows a leader. A member whose Lease is younger than this may
/// be serving, whatever its pod's readiness. A recovery waits this long after a quorum loss, so it is shorter than
/// the age at which a Lease expires.
const FRESH_LEASE: SignedDuration = SignedDuration::from_secs(30);
/// Within this time, no other operator can have taken over and completed a task, which would leave the Leases without a trace.
const RECENT_OBSERVATION: SignedDuration = SignedDuration::from_secs(15);

/// A handle to an Etcd's members that keeps its connections between queries.
pub(crate) struct Cluster {
    apis: Apis,
    key: ObjectKey,
    clients: Clients,
    /// Whether members answered only through the relay at the last survey.
    is_blocked: bool,
}

impl Cluster {
    /// Creates a handle for the Etcd that the sidecar belongs to.
    pub(crate) fn new(client: kube::Client, of: &Sidecar) -> Self {
        Self::named(client, &of.namespace, &of.etcd)
    }

    pub(crate) fn named(client: kube::Client, namespace: &str, name: &str) -> Self {
        Self {
            apis: Apis::new(client, super::CONTROLLER, None),
            key: ObjectKey {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
            },
            clients: Clients::default(),
            is_blocked: false,
        }
    }

    /// Returns the relay to a member's sidecar, or `None` if that sidecar cannot relay calls.
    ///
    /// # Errors
    /// Fails if the Etcd or its objects cannot be read.
    pub(crate) async fn relay_to(
        &self,
        member: &MemberName,
    ) -> Result<Option<Channel>, TaskFailure> {
        let etcd = self.etcd().await?;
        let (spec, objects) = self.objects(&etcd).await?;
        let ObjectKey { namespace, name } = &self.key;
        let relay = Relay::open(&self.apis.client, namespace, name, PodNetwork.timer()).await;
        let relay = relay.map_err(|error| failed(&error))?;

        let ordinal = (0..spec.replicas).find(|ordinal| spec.member(*ordinal) == member.0);
        let pod = ordinal.and_then(|ordinal| objects.pods.get(&spec.pod(ordinal)));
        Ok(pod
            .map(|pod| relay.channel(pod))
            .filter(|channel| channel.is_connected(now())))
    }

    /// Queries the members, and returns their clients and the cluster state.
    ///
    /// # Errors
    /// Fails if the Etcd or its objects cannot be read.
    pub(crate) async fn ask(
        &mut self,
    ) -> Result<(Vec<(MemberName, MemberClient)>, ClusterState), TaskFailure> {
        let etcd = self.etcd().await?;
        let (spec, objects) = self.objects(&etcd).await?;
        let (members, mut seen) = Box::pin(self.reach(&spec, &objects, false)).await?;
        // An interrupted update may have patched a pod whose etcd has not stopped yet.
        for ordinal in (0..spec.replicas)
            .filter(|it| objects.pods.get(&spec.pod(*it)).is_some_and(is_restarting))
        {
            seen.members.insert(
                MemberName(spec.member(ordinal)),
                Answer::Silent("its pod is restarting".to_owned()),
            );
        }
        Ok((members, seen))
    }

    /// Queries the members that have an address. Falls back to the relay if none responds directly although one may be
    /// serving.
    async fn reach(
        &mut self,
        spec: &Spec,
        objects: &ClusterObjects,
        has_fresh_lease: bool,
    ) -> Result<(Vec<(MemberName, MemberClient)>, ClusterState), TaskFailure> {
        let network = &PodNetwork;
        let certificates = certificates(&self.apis, spec, objects.pods.values()).await;
        let may_serve = has_fresh_lease || objects.pods.values().any(is_serving);
        self.clients.relay = None;
        if !(self.is_blocked && may_serve) {
            let reached = self.clients.for_pods(spec, &objects.pods, &certificates);
            let survey = objects.survey(network, spec, &reached).await;
            if survey.etcd.answers().next().is_some() || !may_serve {
                return Ok((reached.members, survey.etcd));
            }
        }
        let (client, clients) = (&self.apis.client, &mut self.clients);
        let survey = objects.survey_through_relay(network, client, spec, clients, &certificates);
        let survey = survey.await.map_err(|error| failed(&error))?;
        self.is_blocked = survey.etcd.answers().next().is_some();
        let reached = self.clients.for_pods(spec, &objects.pods, &certificates);
        Ok((reached.members, survey.etcd))
    }

    /// Prepares the clients of this Etcd's members for a hash comparison.
    ///
    /// # Errors
    /// Fails if the Etcd or its objects cannot be read.
    pub(crate) async fn route_hashes(
        &self,
        members: &mut [(MemberName, MemberClient)],
        seen: &ClusterState,
    ) -> Result<(), TaskFailure> {
        let etcd = self.etcd().await?;
        let (spec, _) = self.objects(&etcd).await?;
        let routes = HashRoutes::new(
            &self.apis.client,
            ops_task::Cluster::of(&etcd).sidecar,
            &spec,
        );
        Box::pin(routes.apply(members, seen)).await;
        Ok(())
    }

    /// Reads each member's pod, PVC and Lease, and queries the members.
    ///
    /// # Errors
    /// Fails if an object cannot be read.
    pub(crate) async fn survivors(&mut self) -> Result<Survivors, TaskFailure> {
        let etcd = self.etcd().await?;
        let leases_read_at = now();
        let (spec, mut objects) = self.objects(&etcd).await?;
        let (mut resources, mut fresh) = (BTreeMap::new(), BTreeSet::new());
        for ordinal in 0..spec.replicas {
            let (member, pod) = (spec.member(ordinal), spec.pod(ordinal));
            let pvc = match objects.pvc_of(&pod) {
                Some(name) => {
                    let pvc = self.apis.pvc(&self.key.namespace, &name).await;
                    pvc.map_err(|error| failed(&error))?
                }
                None => None,
            };
            let lease = objects.leases.iter().find(|it| it.name_any() == member);
            let owned = MemberResources::from_objects(objects.pods.get(&pod), pvc.as_ref(), lease);
            let renewed = lease.and_then(renew_time);
            let is_fresh = renewed.is_some_and(|it| now().duration_since(it) < FRESH_LEASE);
            if is_fresh && !owned.is_ordered_to_hold() {
                fresh.insert(MemberName(member.clone()));
            }
            // Behind a NetworkPolicy, the query of a stopped etcd would last until its timeout.
            if owned.is_on_hold() {
                objects.pods.remove(&pod);
            }
            resources.insert(MemberName(member), owned);
        }
        let (members, etcd) = Box::pin(self.reach(&spec, &objects, !fresh.is_empty())).await?;
        Ok(Survivors {
            resources,
            members,
            etcd,
            shared: ops_task::EtcdMembers::shared_in(&objects.leases),
            source: spec.source,
            fresh,
            leases_read_at,
        })
    }

    /// Returns the name of a recovery of this Etcd that is in progress and does not have this UID.
    ///
    /// # Errors
    /// Fails if the tasks cannot be listed.
    pub(crate) async fn recovery_other_than(
        &self,
        uid: &str,
    ) -> Result<Option<String>, TaskFailure> {
        let tasks = self
            .apis
            .tasks(&self.key.namespace)
            .await
            .map_err(|error| failed(&error))?;
        let others = tasks.iter().filter(|it| it.recovers && it.uid != uid);
        Ok(ops_task::claims(&self.key.name, others)
            .into_iter()
            .find(|it| it.is_running)
            .and_then(|it| it.task))
    }

    /// Writes recovery instructions into the member Leases, or removes them. `found` is the observation that the
    /// instructions are based on.
    ///
    /// # Errors
    /// Fails if a patch is rejected, for example because its Lease has changed since the observation.
    pub(crate) async fn instruct(
        &self,
        found: &Survivors,
        all: &BTreeMap<MemberName, Option<Instruction>>,
    ) -> Result<(), TaskFailure> {
        let lease = ApiResource::erase::<Lease>(&());
        let namespace = &self.key.namespace;

        let newer = if found.may_use_newer_leases(now()) {
            let leases = self.apis.leases(&self.key).await;
            leases.map_err(|error| failed(&error))?
        } else {
            Vec::new()
        };
        for (member, instruction) in all {
            let owned = found.resources.get(member);
            // The newer resource version stands in while the instruction and the report are unchanged.
            let newer = newer.iter().find(|it| it.name_any() == member.0);
            let newer = newer.map(|it| MemberResources::from_objects(None, None, Some(it)));
            let newer = newer.filter(|new| {
                owned.is_some_and(|old| {
                    old.instruction == new.instruction && old.report == new.report
                })
            });
            let version = newer
                .as_ref()
                .or(owned)
                .and_then(|it| it.version.as_deref());
            let patch = Instruction::patch(instruction.as_ref(), version);
            let changed = self.apis.change(namespace, &lease, &member.0, &patch);
            changed.await.map_err(|error| TaskFailure::Object {
                what: format!("patching Lease {member}"),
                why: error.to_string(),
            })?;
        }
        Ok(())
    }

    /// Deletes a member's pod or PVC. The UID protects a newer object of the same name.
    ///
    /// # Errors
    /// Fails if an API request fails.
    pub(crate) async fn delete(&self, what: &Deletion) -> Result<(), TaskFailure> {
        let etcd = self.etcd().await?;
        let (spec, objects) = self.objects(&etcd).await?;
        let (Deletion::Pod(member, uid) | Deletion::Pvc(member, uid)) = what;
        let pods = (0..spec.replicas).map(|it| (spec.member(it), spec.pod(it)));
        let pod = pods.into_iter().find(|(name, _)| *name == member.0);
        let Some((_, pod)) = pod else { return Ok(()) };
        let (kind, name) = match what {
            Deletion::Pod(..) => (ApiResource::erase::<Pod>(&()), pod),
            Deletion::Pvc(..) => match objects.pvc_of(&pod) {
                Some(pvc) => (ApiResource::erase::<PersistentVolumeClaim>(&()), pvc),
                None => return Ok(()),
            },
        };
        let mut object = DynamicObject::new(&name, &kind);
        object.metadata.uid = Some(uid.clone());
        let deleted = self.apis.delete_child(&self.key.namespace, &kind, &object);
        deleted.await.map_err(|error| TaskFailure::Object {
            what: format!("deleting {} {name}", kind.kind),
            why: error.to_string(),
        })
    }

    /// Returns the result in a task's status, or `None` if the task no longer exists.
    ///
    /// # Errors
    /// Fails if the task cannot be read.
    pub(crate) async fn result(
        &self,
        task: &Owner,
    ) -> Result<Option<api::TaskResult>, TaskFailure> {
        let found = self.apis.task(&self.key.namespace, &task.name).await;
        let found = found.map_err(|error| failed(&error))?;
        let found = found.filter(|it| it.metadata.uid.as_ref() == Some(&task.uid));
        Ok(found.map(|it| it.status.and_then(|it| it.result).unwrap_or_default()))
    }

    /// Renders the compaction Job, which the Etcd owns. `paths` restricts the host paths of Local backup stores.
    ///
    /// # Errors
    /// Fails if the Etcd's objects cannot be read, or the Job cannot be rendered from them.
    pub(crate) async fn compaction_job(
        &self,
        settings: &Settings,
        mut paths: HostPaths,
    ) -> Result<Job, TaskFailure> {
        let etcd = self.etcd().await?;
        let (spec, objects) = self.objects(&etcd).await?;
        let set = objects.set.ok_or_else(|| {
            TaskFailure::PodsUnknown(format!("Etcd {} has no StatefulSet", self.key.name))
        })?;
        let store = spec.pods.as_ref().ok().and_then(|it| it.store.as_ref());
        if let Some(Provider::Local { secret: Some(name) }) = store.map(|it| &it.provider) {
            let secret = self.apis.secret(&self.key.namespace, name).await;
            if let Some(secret) = secret.map_err(|error| failed(&error))? {
                paths.add(name, &secret);
            }
        }

        let leases = self.apis.leases(&self.key).await;
        let leases = leases.map_err(|error| failed(&error))?;
        let job = compaction::job(&spec, &set, &leases, settings, &paths)?;

        let members = set.spec.as_ref().and_then(|it| it.template.spec.as_ref());
        match reserve_for_job(&self.apis.client, &paths.with_mounts_of(members), &job).await {
            Ok(()) => Ok(job),
            Err(ReservationError::Api(error)) => Err(failed(&error)),
            Err(refusal) => Err(TaskFailure::JobNotCreated(refusal.to_string())),
        }
    }

    async fn etcd(&self) -> Result<api::Etcd, TaskFailure> {
        let missing = || TaskFailure::EtcdMissing {
            namespace: self.key.namespace.clone(),
            name: self.key.name.clone(),
        };
        let found = Box::pin(self.apis.restored_etcd(&self.key)).await;
        let found = found.map_err(|error| failed(&error))?;
        let read = found.ok_or_else(missing)?.0;
        read.map_err(|invalid| TaskFailure::EtcdUnreadable(invalid.error))
    }

    async fn objects(&self, etcd: &api::Etcd) -> Result<(Spec, ClusterObjects), TaskFailure> {
        // The members run the last approved spec.
        let found = effective_spec(etcd, false);
        let found = found.map_err(|it| TaskFailure::EtcdUnreadable(it.to_string()))?;
        let objects = Box::pin(cluster_objects(&self.apis, &self.key, &found.spec)).await;
        let objects = objects.map_err(|error| failed(&error))?;
        let mut found = found.with_all_members(objects.replicas());
        // An approved hibernation or scale-out may be waiting for this task.
        if found.replica_change(objects.replicas()).is_some() {
            found.spec.replicas = objects.replicas();
        }
        Ok((found.spec, objects))
    }
}

/// The observed state of a cluster during recovery.
pub(crate) struct Survivors {
    pub(crate) resources: BTreeMap<MemberName, MemberResources>,
    /// The members that have an address.
    pub(crate) members: Vec<(MemberName, MemberClient)>,
    pub(crate) etcd: ClusterState,
    pub(crate) source: Source,
    /// The members of other Etcds that the Leases list.
    pub(crate) shared: Vec<api::JoinedMember>,
    /// The members whose Leases were renewed within [`FRESH_LEASE`].
    fresh: BTreeSet<MemberName>,
    leases_read_at: Timestamp,
}

impl Survivors {
    /// Returns whether an instruction may take its precondition from a newer Lease. The queries of the members change the
    /// resource versions: a relayed call always writes to the Lease, however long it takes, and the wait for an unresponsive
    /// member can outlast a heartbeat. Any other observation keeps its resource versions, which fence a former leader.
    fn may_use_newer_leases(&self, now: Timestamp) -> bool {
        let is_relayed = self.members.iter().any(|(_, it)| it.relay.is_some());
        is_relayed || now.duration_since(self.leases_read_at) < RECENT_OBSERVATION
    }

    /// Records that neither route reaches a member. If its Lease is fresh, its pod counts as ready, so a recovery
    /// does not take its silence for quorum loss.
    pub(crate) fn note_unreachable(&mut self, member: &MemberName, why: &str) {
        let pod = self
            .resources
            .get_mut(member)
            .and_then(|it| it.pod.as_mut());
        if let Some(pod) = pod.filter(|_| self.fresh.contains(member)) {
            tracing::info!(%member, why, "the member may be serving, and neither route reaches it");
            pod.ready = true;
        }
    }
}

fn failed(error: &dyn std::error::Error) -> TaskFailure {
    TaskFailure::Members(error.to_string())
}
