//! Observes a cluster for the replacement of one member, and deletes that member's objects.

use std::collections::BTreeSet;
use std::time::Duration;

use druid_api as api;
use druid_common::clock::now;
use druid_etcd::transport::{Membership, call, status};
use druid_etcd::{Client, Member};
use druid_etcd_format::call::Call;
use druid_operator_core::etcds::RevisionHistory;
use druid_operator_core::ops_task::replacement::{
    Health, MemberPod, MemberPvc, Observed, Peer, PodPhase, ReplacementBlocker, VersionLimit,
};
use druid_operator_core::ops_task::{Owner, Task, TaskFailure};
use druid_operator_core::render::Spec;
use druid_upgrade::etcd::cluster::{AlarmKind, Answered, ClusterState};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::Version;
use futures_util::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, Preconditions};

use super::{Cluster, failed};
use crate::etcds::members::clients::client_tls;
use crate::etcds::observe::objects::ClusterObjects;
use crate::relay::{MemberClient, is_serving};
use crate::request::{ApiError, ignore_not_found, with_timeout};

const CALL_TIMEOUT: Duration = Duration::from_secs(3);

type Clients = Vec<(MemberName, MemberClient)>;

/// An observation, with the clients and objects to act on.
pub(crate) struct ReplacementSurvey {
    pub(crate) observed: Observed,
    pub(crate) members: Clients,
    pub(crate) etcd: ClusterState,
    pod: Option<Pod>,
    pvc: Option<PersistentVolumeClaim>,
}

impl Cluster {
    /// Reads the task from the API server. Fails once it is deleted or finished, which stops a former leader.
    pub(crate) async fn running_task(&self, owner: &Owner) -> Result<Task, TaskFailure> {
        let found = self.apis.task(&self.key.namespace, &owner.name).await;
        let found = found
            .map_err(|error| failed(&error))?
            .as_ref()
            .map(Task::of);
        let is_running =
            |task: &Task| task.uid == owner.uid && !task.deleting && task.is_in_progress();
        found.filter(is_running).ok_or_else(|| TaskFailure::Object {
            what: format!("reading EtcdOpsTask {}", owner.name),
            why: "the task is no longer in progress".to_owned(),
        })
    }

    /// Observes the cluster, in the order that [`Observed`] requires. `name` is the pod name or the member name.
    pub(crate) async fn survey_for_replacement(
        &mut self,
        name: &str,
        task_created: Timestamp,
    ) -> Result<Result<ReplacementSurvey, ReplacementBlocker>, TaskFailure> {
        let object = self.etcd().await?;
        let (spec, objects) = self.objects(&object).await?;

        let ordinal = match replaceable_ordinal(&spec, name) {
            Ok(ordinal) => ordinal,
            Err(blocker) => return Ok(Err(blocker)),
        };
        let member = MemberName(spec.member(ordinal));
        let pod = spec.pod(ordinal);
        let no_set =
            || TaskFailure::PodsUnknown(format!("Etcd {} has no StatefulSet", self.key.name));
        let pvc = objects.pvc_of(&pod).ok_or_else(no_set)?;

        let (mut members, mut etcd) = Box::pin(self.reach(&spec, &objects, false)).await?;
        let membership = Box::pin(self.membership_without(&member, &spec, &members, &etcd)).await;
        let (peers, alarms) = match membership {
            Answered::Known((listed, alarms)) => {
                Box::pin(self.add_foreign_members(&spec, &listed, &mut members, &mut etcd)).await;
                let peers = listed.iter().map(|it| peer(it, &spec, &objects, &etcd));
                (Answered::Known(peers.collect()), alarms)
            }
            Answered::Unknown(why) => (Answered::Unknown(why), Vec::new()),
        };

        let pod = with_timeout("get the pod", self.pod_api().get_opt(&pod)).await;
        let pod = pod.map_err(|error| failed(&error))?;
        let pvc = self.apis.pvc(&self.key.namespace, &pvc).await;
        let pvc = pvc.map_err(|error| failed(&error))?;

        let corrupt = alarms
            .iter()
            .filter(|alarm| alarm.kind == AlarmKind::Corrupt);
        let version_limit = template_version(&object, &objects)
            .and_then(|template| version_limit(template, &member, &spec, &etcd));
        let observed = Observed {
            member,
            peers,
            corrupt: corrupt.map(|alarm| alarm.member).collect(),
            pod: pod.as_ref().map(|pod| MemberPod::from_pod(pod, now())),
            pvc: pvc
                .as_ref()
                .map(|pvc| MemberPvc::from_pvc(pvc, task_created)),
            version_limit,
        };
        Ok(Ok(ReplacementSurvey {
            observed,
            members,
            etcd,
            pod,
            pvc,
        }))
    }

    /// Reads the member list and the alarms from any member but `excluded`, which may have formed another cluster.
    async fn membership_without(
        &self,
        excluded: &MemberName,
        spec: &Spec,
        members: &Clients,
        etcd: &ClusterState,
    ) -> Answered<Membership> {
        let other_voters: BTreeSet<_> = etcd
            .answers()
            .filter(|(name, status)| *name != excluded && !status.learner)
            .map(|(name, _)| name)
            .collect();
        let mut clients: Vec<_> = members
            .iter()
            .filter(|(name, _)| other_voters.contains(name))
            .map(|(_, client)| client.clone())
            .collect();

        // During a move, all other voters may belong to the Etcd that this one has joined.
        if clients.is_empty() && !spec.source.is_empty() {
            clients = self.clients_at(spec, &spec.source.client_endpoints).await;
        }

        let mut why = match &etcd.membership {
            Answered::Unknown(why) => why.clone(),
            Answered::Known(_) => "none of them responds".to_owned(),
        };
        for client in &clients {
            match call(client, Call::Membership, CALL_TIMEOUT).await {
                Ok(membership) => return Answered::Known(membership),
                Err(error) => why = error.to_string(),
            }
        }
        Answered::Unknown(why)
    }

    /// Queries the members of another Etcd at their client URLs, because they count for quorum.
    async fn add_foreign_members(
        &self,
        spec: &Spec,
        listed: &[Member],
        members: &mut Clients,
        etcd: &mut ClusterState,
    ) {
        let mut queries = Vec::new();
        for member in listed {
            if ordinal(member, spec).is_some() {
                continue;
            }
            queries.push(async move {
                let mut last = None;
                for client in self.clients_at(spec, &member.client_urls).await {
                    let answer = status(&client, CALL_TIMEOUT).await;
                    let is_member = answer.status().is_some_and(|it| it.id == member.id);
                    last = Some((member.name.clone(), client, answer));
                    if is_member {
                        break;
                    }
                }
                last
            });
        }

        for (name, client, answer) in join_all(queries).await.into_iter().flatten() {
            members.push((name.clone(), client));
            etcd.members.insert(name, answer);
        }
    }

    async fn clients_at(&self, spec: &Spec, urls: &[String]) -> Vec<MemberClient> {
        let Ok(tls) = client_tls(&self.apis, spec).await else {
            return Vec::new();
        };
        urls.iter()
            .filter_map(|url| Client::new(url.parse().ok()?, tls.as_ref()).ok())
            .map(Into::into)
            .collect()
    }

    fn pod_api(&self) -> Api<Pod> {
        Api::namespaced(self.apis.client.clone(), &self.key.namespace)
    }

    /// Deletes the observed pod, but no successor with the same name.
    pub(crate) async fn delete_replaced_pod(
        &self,
        survey: &ReplacementSurvey,
        params: DeleteParams,
    ) -> Result<(), ApiError> {
        let Some((pod, observed)) = survey.pod.as_ref().zip(survey.observed.pod.as_ref()) else {
            return Ok(());
        };

        // Since the observation, an unscheduled pod may have got the new volume and become the new member. Its UID would be
        // the same, so the deletion also requires that the pod is unchanged.
        let resource_version = if observed.phase == PodPhase::Unscheduled {
            pod.resource_version()
        } else {
            None
        };
        let params = params.preconditions(Preconditions {
            uid: pod.uid(),
            resource_version,
        });

        let deleted = with_timeout(
            "delete the pod",
            self.pod_api().delete(&observed.name, &params),
        )
        .await;
        ignore_not_found(deleted.map(drop))
    }

    pub(crate) async fn delete_replaced_pvc(
        &self,
        survey: &ReplacementSurvey,
    ) -> Result<(), ApiError> {
        match &survey.pvc {
            Some(pvc) => self.apis.delete(pvc).await,
            None => Ok(()),
        }
    }
}

/// Returns the ordinal of the member with this pod name or member name, unless it has the only copy of the data.
fn replaceable_ordinal(spec: &Spec, name: &str) -> Result<u16, ReplacementBlocker> {
    let has_name = |ordinal: &u16| spec.pod(*ordinal) == name || spec.member(*ordinal) == name;
    let Some(ordinal) = (0..spec.replicas).find(has_name) else {
        return Err(ReplacementBlocker::NoSuchMember {
            name: name.to_owned(),
            pods: (0..spec.replicas)
                .map(|ordinal| spec.pod(ordinal))
                .collect(),
        });
    };

    if spec.replicas == 1 && spec.source.is_empty() {
        let member = MemberName(spec.member(ordinal));
        return Err(ReplacementBlocker::OnlyMember(member));
    }
    Ok(ordinal)
}

fn version_limit(
    template: Version,
    replaced: &MemberName,
    spec: &Spec,
    etcd: &ClusterState,
) -> Option<VersionLimit> {
    let others: Vec<_> = etcd
        .answers()
        .filter(|(name, _)| *name != replaced)
        .map(|(_, status)| status)
        .collect();
    let is_held = spec.upgrade.hold_last || spec.upgrade.paused;
    VersionLimit::from_versions(template, &others, is_held)
}

/// Returns the ordinal of one of this Etcd's members. etcd lists a member that has never started without a name.
fn ordinal(member: &Member, spec: &Spec) -> Option<u16> {
    (0..spec.replicas).find(|ordinal| match member.name.0.as_str() {
        "" => spec.has_peer_url(*ordinal, &member.peer_urls),
        name => spec.member(*ordinal) == name,
    })
}

fn peer(member: &Member, spec: &Spec, objects: &ClusterObjects, etcd: &ClusterState) -> Peer {
    let ordinal = ordinal(member, spec);
    let name = match ordinal {
        Some(ordinal) => MemberName(spec.member(ordinal)),
        None if member.name.0.is_empty() => MemberName(member.id.to_string()),
        None => member.name.clone(),
    };

    let is_pod_ready = match ordinal {
        Some(ordinal) => objects.pods.get(&spec.pod(ordinal)).is_some_and(is_serving),
        // The pods of another Etcd are not observed.
        None => true,
    };

    Peer {
        id: member.id,
        learner: member.learner,
        is_configured: ordinal.is_some() || spec.source.members().any(|it| it.name == name.0),
        health: Health::from_answer(member.id, etcd.members.get(&name), is_pod_ready),
        name,
    }
}

/// Returns the etcd version of new pods.
fn template_version(etcd: &api::Etcd, objects: &ClusterObjects) -> Option<Version> {
    let upgrade = etcd.status.as_ref()?.upgrade.as_ref()?;
    let revisions = RevisionHistory::read(upgrade.revisions.as_deref());
    Some(revisions.0.get(objects.update_revision()?)?.version)
}
